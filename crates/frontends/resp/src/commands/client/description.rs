//! The line that describes a client in CLIENT LIST, CLIENT INFO and the ACL log.

use std::fmt::{Display, Write as _};

use bytes::Bytes;
use quorate_proto::TopicKind;

use crate::commands::tracking::Tracking;
use crate::connection::identity::Label;
use crate::connection::{Client, NodeView};
use crate::wire::{Args, Protocol};

/// What a connection reports of itself. Sizes are in bytes.
pub(crate) struct ConnectionReport {
    /// The name of the last command, and the wall clock when it arrived.
    pub(crate) last_command: Option<(&'static str, u64)>,
    pub(crate) is_monitor: bool,
    pub(crate) is_blocked: bool,
    pub(crate) input_bytes: usize,
    pub(crate) input_capacity: usize,
    pub(crate) output_bytes: usize,
    pub(crate) output_capacity: usize,
    pub(crate) queued_replies: usize,
    pub(crate) queued_bytes: usize,
    pub(crate) transaction_bytes: usize,
    pub(crate) total_bytes: usize,
}

/// Describes the connection for CLIENT LIST and INFO: the fields of Redis 7.4, in their order. `args` is the command that
/// the connection is executing.
pub(crate) fn describe(
    client: &Client,
    report: &ConnectionReport,
    args: Option<&Args>,
    node: &NodeView,
    wall_ms: u64,
) -> String {
    let age_s = wall_ms.saturating_sub(client.identity.created_ms) / 1000;
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let argument_bytes: usize = args.map_or(0, |args| args.iter().map(<[u8]>::len).sum());
    let (command, active_ms) = report
        .last_command
        .unwrap_or(("NULL", client.identity.created_ms));
    let queued = client.transaction.queued_commands();
    let tracking = client.tracking.as_deref();
    let flags = [
        ('O', report.is_monitor),
        ('P', !client.subscriptions.is_empty()),
        ('x', queued.is_some()),
        ('b', report.is_blocked),
        ('t', client.tracks()),
        ('R', tracking.is_some_and(Tracking::has_broken_redirect)),
        ('B', tracking.is_some_and(Tracking::is_by_prefix)),
    ];
    let flags: String = flags
        .into_iter()
        .filter_map(|(flag, is_set)| is_set.then_some(flag))
        .collect();
    let fields: [(&str, &dyn Display); 31] = [
        ("id", &client.identity.number),
        ("addr", &client.identity.peer),
        ("laddr", &local_address(node)),
        // The session has no socket.
        ("fd", &-1),
        ("name", &text(client.identity.label(Label::Name))),
        ("age", &age_s),
        ("idle", &(wall_ms.saturating_sub(active_ms) / 1000)),
        ("flags", &(if flags.is_empty() { "N" } else { flags.as_str() })),
        ("db", &client.routing.numbering.shown(client.routing.database)),
        ("sub", &client.subscriptions.count(TopicKind::Channel)),
        ("psub", &client.subscriptions.count(TopicKind::Pattern)),
        ("ssub", &client.subscriptions.count(TopicKind::Sharded)),
        ("multi", &queued.map_or(-1, |count| count as i64)),
        ("watch", &client.transaction.watched_keys()),
        ("qbuf", &report.input_bytes),
        ("qbuf-free", &(report.input_capacity - report.input_bytes)),
        ("argv-mem", &argument_bytes),
        ("multi-mem", &report.transaction_bytes),
        ("rbs", &report.output_capacity),
        ("rbp", &report.output_capacity),
        ("obl", &report.output_bytes),
        ("oll", &report.queued_replies),
        ("omem", &(report.output_bytes + report.queued_bytes)),
        ("tot-mem", &(report.total_bytes + argument_bytes)),
        ("events", &(if report.output_bytes == 0 { "r" } else { "rw" })),
        ("cmd", &command),
        ("user", &String::from_utf8_lossy(client.auth.user_name())),
        ("redir", &client.redirect_number()),
        ("resp", &(if client.protocol == Protocol::Resp2 { 2 } else { 3 })),
        ("lib-name", &text(client.identity.label(Label::Library))),
        ("lib-ver", &text(client.identity.label(Label::LibraryVersion))),
    ];
    let mut line = String::new();
    for (name, value) in fields {
        let blank = if line.is_empty() { "" } else { " " };
        // Writing to a string cannot fail.
        let _ = write!(line, "{blank}{name}={value}");
    }
    line.push('\n');
    line
}

/// The address at which clients reach this node.
pub(crate) fn local_address(node: &NodeView) -> String {
    let own = node.store_info(node.store);
    let host = own.map_or("", |own| own.client_host.as_str());
    format!("{host}:{}", node.tcp_port)
}
