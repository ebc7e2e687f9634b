//! MONITOR. While any client monitors, each connection appends its commands to the *feed*, a text buffer of the node.
//! The driver (the server's event loop) empties the feed and delivers it to the monitoring clients.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::ClientsQuery;
use quorate_store::RouteMode;

use super::{Diagnosis, redaction};
use crate::commands::{Handler, commands, table};
use crate::connection::CommandContext;
use crate::failure::{Failure, Handled};
use crate::wire::Args;

commands! {
    for Handler { group: "server" }

    /// Listen for all requests received by the server in real time
    "monitor" => monitor {
        arity: 1, flags: "admin noscript loading stale", is_audited: true, since: "1.0.0", complexity: "O(1)",
    }
}

/// A line shows at most this many words of a command, and this many bytes of each.
const WORDS_MAX: usize = 128;
const WORD_BYTES_MAX: usize = 1024;
/// When the feed is this large, further commands are only counted until it is emptied.
const FEED_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Feed {
    is_on: AtomicBool,
    lines: Mutex<Lines>,
}

#[derive(Debug, Default)]
struct Lines {
    text: String,
    dropped: u64,
}

impl Diagnosis {
    /// Sets whether sessions write to the feed.
    pub fn switch_feed(&self, is_on: bool) {
        self.feed.is_on.store(is_on, Relaxed);
    }

    /// Empties the feed and returns its lines, for `ClientSession::show`.
    #[must_use]
    pub fn take_feed(&self, wall_ms: u64) -> Bytes {
        let Lines { mut text, dropped } = std::mem::take(&mut *self.feed.lines.lock());
        if dropped > 0 {
            // The note is formatted like a command, because client libraries parse every line.
            let note = format!("({dropped} commands not shown)").into_bytes();
            text += &line(wall_ms, 0, "0.0.0.0:0", &[note]);
        }
        text.into()
    }

    /// Whether sessions write to the feed.
    #[inline]
    pub(crate) fn is_monitored(&self) -> bool {
        self.feed.is_on.load(Relaxed)
    }

    /// Appends a command to the feed, with its database's number as clients know it.
    /// As in Redis, administrative commands are left out.
    #[cold]
    pub(crate) fn feed_monitors(&self, args: &Args, database: u8, peer: &str, wall_ms: u64) {
        if table::look_up(args).is_ok_and(|spec| spec.has_flag("admin")) {
            return;
        }
        let mut lines = self.feed.lines.lock();
        if lines.text.len() >= FEED_BYTES_MAX {
            lines.dropped += 1;
            return;
        }
        let words = redaction::words(args, WORDS_MAX, WORD_BYTES_MAX);
        lines.text += &line(wall_ms, database, peer, &words);
    }
}

fn line(wall_ms: u64, database: u8, client: &str, words: &[Vec<u8>]) -> String {
    let mut line = format!(
        "{}.{:03}000 [{database} {client}]",
        wall_ms / 1000,
        wall_ms % 1000
    );
    for word in words {
        line.push(' ');
        redaction::quote(word, &mut line);
    }
    line + "\n"
}

/// MONITOR. The reply comes when the nodes have switched their feeds on. In proxy mode the cluster looks like one
/// server, so the client sees the commands of all nodes; otherwise only those of this one.
fn monitor(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    if ctx.is_nested() {
        return Err(Failure::Fixed(
            "ERR MONITOR isn't allowed for DENY BLOCKING client",
        ));
    }
    ctx.client_mut().diagnosis.is_monitor = true;
    let is_for_all_nodes = ctx.routing().mode == RouteMode::Proxy;
    ctx.ask_clients(ClientsQuery::Monitor, is_for_all_nodes);
    Ok(())
}
