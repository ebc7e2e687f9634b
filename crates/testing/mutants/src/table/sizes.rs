//! Mutants of measuring shards' sizes, of choosing split points, and of the rate of Raft snapshots.
//!
//! A split by load needs two similar samples of requests that agree on the split point (*border*). The rate of
//! snapshots rises while it is the bottleneck, and is halved when it delays other traffic. An idle shard
//! *hibernates*: it gets no ticks.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as M7 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "sizes and loads",
        name: "deletes-are-too-small-to-count",
        breaks: "M7: a shard is measured again only after many bytes of entries, so deletes go unnoticed",
        suite: "sizes",
        check: "reported sizes become true",
        file: "crates/cluster/store/src/replica/size.rs",
        original: "if `written == 0` {",
        replacement: "written < measured.bytes / 4",
    },
    Mutant {
        area: "sizes and loads",
        name: "hibernating-size-is-not-reported",
        breaks: "M7: the size of a shard that is measured while it hibernates never reaches the controller",
        suite: "sizes",
        check: "reported sizes become true",
        file: "crates/cluster/store/src/control/survey.rs",
        original: "`shards.note_unreported(measuring.shard)`;",
        replacement: "()",
    },
    Mutant {
        area: "sizes and loads",
        name: "rising-keys-are-halved",
        breaks: "M7: a shard with ascending keys is split in the middle, which leaves half-empty shards",
        suite: "sizes",
        check: "rising keys leave full regions",
        file: "crates/cluster/store/src/replica/size.rs",
        original: "let lower_bytes = if `is_appended_to` {",
        replacement: "false",
    },
    Mutant {
        area: "sizes and loads",
        name: "border-is-not-confirmed",
        breaks: "M8: a shard with one hot key is split again and again",
        suite: "sizes",
        check: "a border divides the next requests too",
        file: "crates/cluster/store/src/replica/load_sample.rs",
        original: "`4 * below.min(above) >= self.weight_of(|_| true)`",
        replacement: "true",
    },
    Mutant {
        area: "sizes and loads",
        name: "border-may-move",
        breaks: "M8: a shard whose load moves through its keys, like a queue's, is split again and again",
        suite: "sizes",
        check: "a border divides the next requests too",
        file: "crates/cluster/store/src/replica/load_sample.rs",
        original: "&& `self.current.resembles(&self.previous)`",
        replacement: "true",
    },
    Mutant {
        area: "sizes and loads",
        name: "pace-ignores-queues",
        breaks: "M9: snapshots fill a slow link, and clients' writes wait behind them",
        suite: "sizes",
        check: "snapshots spare a slow link",
        file: "crates/cluster/store/src/snapshots/pace.rs",
        original: "|| `period.were_chunks_late == Some(true)`",
        replacement: "false",
    },
    Mutant {
        area: "sizes and loads",
        name: "pace-never-rises",
        breaks: "M9: the rate of snapshots never rises, although the link is free",
        suite: "sizes",
        check: "snapshots use a fast link",
        file: "crates/cluster/store/src/snapshots/pace.rs",
        original: "} else if `period.was_limited` {",
        replacement: "false",
    },
];
