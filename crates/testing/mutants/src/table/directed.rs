//! Mutants of sending pub/sub messages, and the changed keys of CLIENT TRACKING, only to the stores (nodes) and
//! workers (their threads) that want them.
//!
//! Each message names its shard's previous publishing log entry, so a receiver notices a loss as a *gap*. The
//! leader must therefore report the entries that it has *skipped* for a receiver: before the next message, and
//! before each *echo*, which is its answer to the receiver's probe.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as E13 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "messages",
        name: "messages-to-every-store",
        breaks: "E13: a store gets entries for which it has no subscriber",
        suite: "scenes",
        check: "a message goes only to the nodes that want it",
        file: "crates/cluster/redis-shard/src/pubsub/fan_out.rs",
        original: "`subscribed.contains(&store)` || !self.directions.listed",
        replacement: "true",
    },
    Mutant {
        area: "messages",
        name: "messages-to-every-worker",
        breaks: "E13: a worker gets entries for which it has no subscriber",
        suite: "scenes",
        check: "a subscriber gets its messages",
        file: "crates/cluster/redis-shard/src/pubsub/fan_out.rs",
        original: "`subscribed.contains(worker)`;",
        replacement: "true",
    },
    Mutant {
        area: "messages",
        name: "skips-cover-a-gap",
        breaks: "E13: a report of skipped entries hides the loss of a message before them",
        suite: "scenes",
        check: "a subscriber gets its messages",
        file: "crates/cluster/redis-shard/src/pubsub/gaps.rs",
        original: "let follows = `run.after <= *known`;",
        replacement: "true",
    },
    Mutant {
        area: "messages",
        name: "skips-of-an-unaware-leader-count",
        breaks: "E13: a receiver accepts skips from a leader that did not know of its confirmed subscription",
        suite: "scenes",
        check: "a subscriber gets its messages",
        file: "crates/cluster/redis-shard/src/pubsub/listening.rs",
        original: "`self.confirmations.answered_us(by) >= self.confirmations.confirmed_us`",
        replacement: "true",
    },
    Mutant {
        area: "messages",
        name: "skips-not-reported-before-echo",
        breaks: "E13: a leader sends an echo without first reporting the entries that it has skipped",
        suite: "scenes",
        check: "a subscriber gets its messages",
        file: "crates/cluster/redis-shard/src/pubsub/mod.rs",
        original: "`self.directions.report_to(io, asker);`",
        replacement: "",
    },
    Mutant {
        area: "messages",
        name: "skipped-entries-are-delivered-later",
        breaks: "E13: a skipped entry that a new leader resends is delivered to a later subscription",
        suite: "scenes",
        check: "a subscriber gets its messages",
        file: "crates/cluster/redis-shard/src/pubsub/mod.rs",
        original: "*last = `run.through.max(*last)`;",
        replacement: "*last",
    },
    Mutant {
        area: "messages",
        name: "skips-outgrow-the-kept-messages",
        breaks: "E13: skips go unreported for more entries than a new leader can resend",
        suite: "scenes",
        check: "subscriptions end only if messages are lost",
        file: "crates/cluster/redis-shard/src/pubsub/directed.rs",
        original: "`self.unreported_bytes >= UNREPORTED_BYTES_MAX`",
        replacement: "false",
    },
    Mutant {
        area: "messages",
        name: "changed-keys-ignore-prefixes",
        breaks: "E6: a store gets the names of keys that none of its clients tracks",
        suite: "scenes",
        check: "what has changed is invalidated, and nothing else",
        file: "crates/cluster/redis-shard/src/pubsub/key_feed.rs",
        original: "`key.starts_with(prefix)`",
        replacement: "true",
    },
    Mutant {
        area: "messages",
        name: "new-prefix-unknown-to-a-late-leader",
        breaks: "E7: client caches stay valid although a leader learned of a tracked prefix too late",
        suite: "scenes",
        check: "no cache stays stale",
        file: "crates/cluster/redis-shard/src/pubsub/listening.rs",
        original: "`was_narrow` && sources.has_leader_on(from)",
        replacement: "false",
    },
    Mutant {
        area: "messages",
        name: "ignored-counts-are-dropped",
        breaks: "E13: a subscription is lost if peers were ignoring its store, which had no ACL users yet",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/redis-shard/src/worker/calls.rs",
        original: "=> `self.pubsub.ignore(from, message)`",
        replacement: "{ let _ = (from, message); }",
    },
];
