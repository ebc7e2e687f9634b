//! SLOWLOG. Unlike in Redis, a command is timed as its client sees it, including the waits for the leader, the disks
//! and earlier replies.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::SURVEY_ROWS_MAX;
use quorate_proto::SlowCommand;

use super::{Diagnosis, Setting, redaction};
use crate::commands::{Handler, commands};
use crate::connection::{ClientSession, CommandContext};
use crate::failure::{self, Failure, Handled};
use crate::latency::Slow;
use crate::wire::{Args, parse_i64};

commands! {
    for Handler { group: "server", since: "2.2.12", flags: "admin loading stale", complexity: "O(1)" }

    /// A container for slow log commands
    "slowlog" {
        arity: -2, flags: "", complexity: "Depends on subcommand.",
    }

    /// Get the slow log's entries
    "slowlog|get" "[count:int]" => get {
        arity: -2, tips: "request_policy:all_nodes nondeterministic_output",
        complexity: "O(N), N being the number of entries returned",
    }

    /// Show helpful text about the different subcommands
    "slowlog|help" => help {
        arity: 2, flags: "loading stale", since: "6.2.0",
    }

    /// Get the slow log's length
    "slowlog|len" => length {
        arity: 2, tips: "request_policy:all_nodes response_policy:agg_sum nondeterministic_output",
    }

    /// Clear all entries from the slow log
    "slowlog|reset" => reset {
        arity: 2, tips: "request_policy:all_nodes response_policy:all_succeeded",
        complexity: "O(N), N being the number of entries",
    }
}

/// An entry keeps at most this many words of a command, and this many bytes of each, as in Redis.
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;

#[derive(Debug)]
pub(super) struct SlowLog {
    pub(super) threshold_us: Setting,
    pub(super) length_max: Setting,
    entries: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    next_id: u64,
    /// The entries with their commands' words, newest first.
    kept: VecDeque<(SlowCommand, Vec<Vec<u8>>)>,
}

impl Default for SlowLog {
    fn default() -> Self {
        Self {
            threshold_us: Setting {
                name: "slowlog-log-slower-than",
                range: -1..=i64::MAX,
                value: 10_000.into(),
            },
            length_max: Setting {
                name: "slowlog-max-len",
                range: 0..=10_000,
                value: 128.into(),
            },
            entries: Mutex::default(),
        }
    }
}

impl SlowLog {
    pub(super) fn newest(&self) -> Vec<SlowCommand> {
        let entries = self.entries.lock();
        entries
            .kept
            .iter()
            .take(SURVEY_ROWS_MAX)
            .map(|(command, _)| command.clone())
            .collect()
    }
}

impl Diagnosis {
    /// The duration from which a command counts as slow. The setting -1 (off) becomes `u64::MAX`.
    #[inline]
    #[must_use]
    pub fn slow_us(&self) -> u64 {
        self.slow_log.threshold_us.get().cast_unsigned()
    }

    /// Logs a slow command. `session` is `None` if its connection is gone.
    #[cold]
    pub fn log_slow(&self, slow: Slow<'_>, session: Option<&ClientSession>, wall_ms: u64) {
        let Some(args) = Args::of_frame(slow.frame) else {
            return;
        };
        let text = |of: fn(&ClientSession) -> &[u8]| {
            Bytes::from(redaction::cut(
                session.map(of).unwrap_or_default(),
                WORD_BYTES_MAX,
            ))
        };
        let (words, outline) = (
            redaction::words(&args, WORDS_MAX, WORD_BYTES_MAX),
            redaction::outline(&args).into(),
        );
        let command = SlowCommand {
            id: 0,
            wall_ms,
            took_us: slow.took_us,
            client: text(|session| session.peer().as_bytes()),
            name: text(ClientSession::name),
            outline,
        };
        self.keep_slow(command, words);
    }

    /// Logs a slow gRPC call, with the client name `grpc`, its first key, and for etcd's calls the name of their key space.
    #[cold]
    pub fn log_slow_call(
        &self,
        (method, key_space): (&str, Option<&str>),
        key: Option<&[u8]>,
        client: String,
        took_us: u64,
        wall_ms: u64,
    ) {
        let shown = key.map(redaction::key);
        let outline =
            Vec::from_iter([Some(method), key_space, shown.as_deref()].into_iter().flatten()).join(" ");
        let command = SlowCommand {
            id: 0,
            wall_ms,
            took_us,
            client: client.into(),
            name: Bytes::from_static(b"grpc"),
            outline: outline.into(),
        };
        let words = [Some(method.as_bytes()), key_space.map(str::as_bytes), key]
            .into_iter()
            .flatten();
        self.keep_slow(
            command,
            words.map(|word| redaction::cut(word, WORD_BYTES_MAX)).collect(),
        );
    }

    /// Gives an entry the next id, and keeps it.
    fn keep_slow(&self, mut command: SlowCommand, words: Vec<Vec<u8>>) {
        let mut entries = self.slow_log.entries.lock();
        command.id = entries.next_id;
        entries.next_id += 1;
        entries.kept.push_front((command, words));
        entries.kept.truncate(self.slow_log.length_max.get() as usize);
    }
}

/// `SLOWLOG GET [count]`
fn get(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() > 3 {
        return ctx.reply_error(&failure::malformed_subcommand("slowlog", args.get(1)));
    }
    let count = args
        .iter()
        .nth(2)
        .map_or(Some(10), parse_i64)
        .filter(|count| *count >= -1);
    let count = count.ok_or(Failure::Fixed("ERR count should be greater than or equal to -1"))?;
    let entries = ctx.node.diagnosis.slow_log.entries.lock();
    let newest = entries
        .kept
        .iter()
        .take(usize::try_from(count).unwrap_or(usize::MAX));
    ctx.reply(|writer| {
        writer.array(newest.len());
        for (command, words) in newest {
            writer.array(6);
            for number in [command.id, command.wall_ms / 1000, command.took_us] {
                writer.int(number as i64);
            }
            writer.array(words.len());
            words.iter().for_each(|word| writer.bulk(word));
            writer.bulk(&command.client);
            writer.bulk(&command.name);
        }
    });
    Ok(())
}

/// SLOWLOG LEN
fn length(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    let length = ctx.node.diagnosis.slow_log.entries.lock().kept.len();
    ctx.reply(|writer| writer.int(length as i64));
    Ok(())
}

/// SLOWLOG RESET
fn reset(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.node.diagnosis.slow_log.entries.lock().kept.clear();
    ctx.reply_ok()
}

/// SLOWLOG HELP
fn help(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply_help(
        "SLOWLOG",
        &[
            (
                "GET [<count>]",
                "Return the newest entries of this node (default: 10, -1 for all).",
            ),
            ("LEN", "Return the number of entries."),
            ("RESET", "Remove all entries."),
        ],
    );
    Ok(())
}
