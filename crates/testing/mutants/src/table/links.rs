//! Mutants of the transport between stores (nodes) when a link is cut or slow.
//!
//! Two stores without a direct connection use a *circuit* through a third. A circuit has no *worker links*, the
//! extra connections of a store's threads. On a slow link, heartbeats and short messages go first. Long messages
//! are cut into *pieces*, and their *streams* take turns.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`; empty backquotes insert
//! it. `suite` must then fail, usually with a message that begins with `check`. Codes such as N1 name rules in
//! `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "links",
        name: "no-relay-is-asked",
        breaks: "N1: a store whose link to another is cut never asks a third one to relay",
        suite: "everything",
        check: "every shard accepts a write once faults have ended",
        file: "crates/replication/transport/src/circuits.rs",
        original: "if `search.due_us <= self.now_us` {",
        replacement: "false",
    },
    Mutant {
        area: "links",
        name: "circuit-with-worker-links",
        breaks: "N2: workers send on worker links of their own, which a circuit does not have",
        suite: "transactions",
        check: "every node serves commands over shards while one link is cut",
        file: "crates/cluster/store/src/host/peers.rs",
        original: "|link| `link.path == Path::Direct`)",
        replacement: "true",
    },
    Mutant {
        area: "links",
        name: "write-forwarded-until-its-deadline",
        breaks: "O3: a write is forwarded with no time in reserve, so its refusal arrives after its deadline",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/store/src/requests/forwarding.rs",
        original: "let reserve_us = if `is_here` { 0 }",
        replacement: "true",
    },
    Mutant {
        area: "links",
        name: "full-connection-is-closed",
        breaks: "N4: a connection is closed when its send queue is long, although its peer is reading",
        suite: "slow-links",
        check: "a slow link closes no connection",
        file: "crates/replication/transport/src/outbox.rs",
        original: "let mut total = 0; ``let bytes_max",
        replacement: "if self.pending() > self.backlog.limits().backlog_bytes { return Err(io::ErrorKind::OutOfMemory.into()); }",
    },
    Mutant {
        area: "links",
        name: "medium-messages-in-arrival-order",
        breaks: "N5: messages that are too short for pieces bypass the priorities, and delay heartbeats",
        suite: "slow-links",
        check: "a slow link causes no election",
        file: "crates/replication/transport/src/outbox.rs",
        original: "let bytes_below = if `is_idle` {",
        replacement: "true",
    },
    Mutant {
        area: "links",
        name: "streams-take-no-turns",
        breaks: "N5: a stream keeps the link until it is empty",
        suite: "slow-links",
        check: "small appends do not wait for large ones",
        file: "crates/replication/transport/src/backlog.rs",
        original: "} else { `self.round.push_back(key);` }",
        replacement: "self.round.push_front(key);",
    },
    Mutant {
        area: "links",
        name: "long-messages-take-all-places",
        breaks: "N5: very long messages occupy all streams, so a much shorter one waits until one ends",
        suite: "slow-links",
        check: "small appends do not wait for large ones",
        file: "crates/replication/transport/src/pieces.rs",
        original: "STREAMS_MAX - 1 && `is_far_shorter()`",
        replacement: "true",
    },
    Mutant {
        area: "links",
        name: "short-message-passes-its-stream",
        breaks: "N5: a short request overtakes a long one of its pipeline",
        suite: "slow-links",
        check: "a pipeline keeps its order on a slow link",
        file: "crates/replication/transport/src/backlog.rs",
        original: "follows && `self.streams.contains_key(&key)`",
        replacement: "false",
    },
    Mutant {
        area: "links",
        name: "retransmissions-pile-up",
        breaks: "N6: each repeated probe is queued behind its original",
        suite: "slow-links",
        check: "a link holds one copy of an entry",
        file: "crates/replication/transport/src/backlog.rs",
        original: "if `handling.identity.is_some()` &&",
        replacement: "false",
    },
    Mutant {
        area: "links",
        name: "backlog-without-limit",
        breaks: "N6: the messages that may be dropped queue up for a slow peer without a limit",
        suite: "slow-links",
        check: "the backlog for a slow follower is bounded",
        file: "crates/replication/transport/src/backlog.rs",
        original: "let exceeds_share = `self.totals.droppable > limit` &&",
        replacement: "false",
    },
];
