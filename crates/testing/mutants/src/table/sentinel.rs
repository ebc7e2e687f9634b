//! Mutants of the election of the master that the nodes' Redis Sentinel ports name
//! (`docs/adr/0036-sentinel-master.md`).
//!
//! Sentinels gossip, and adopt the highest *claim* (epoch and master). One makes a new claim only if it hears a
//! majority, and none of those hears the master. They also *probe* each other's client addresses, and replace a
//! master that a majority cannot reach.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`.

use super::Mutant;

const ELECTION: &str = "crates/frontends/resp/src/commands/cluster/sentinel/election.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "sentinel",
        name: "minority-claims-the-master",
        breaks: "ADR 36: a Sentinel that is cut off makes itself the master",
        suite: "sentinel",
        check: "a master that serves stays",
        file: ELECTION,
        original: "let has_majority = `2 * heard > counted`;",
        replacement: "true",
    },
    Mutant {
        area: "sentinel",
        name: "cut-link-deposes-the-master",
        breaks: "ADR 36: a Sentinel replaces a master that another one still hears",
        suite: "sentinel",
        check: "a master that serves stays",
        file: ELECTION,
        original: "hello.claim == self.claim && `!hello.sees_master`;",
        replacement: "true",
    },
    Mutant {
        area: "sentinel",
        name: "cut-off-master-names-itself",
        breaks: "ADR 36: a Sentinel that hears only a minority keeps naming the old master",
        suite: "sentinel",
        check: "all Sentinels name the same master",
        file: ELECTION,
        original: "is_cut_off: !can_serve || `2 * heard < counted`,",
        replacement: "false",
    },
    Mutant {
        area: "sentinel",
        name: "one-failed-probe-deposes-the-master",
        breaks: "ADR 36: a master is replaced because one Sentinel cannot reach its client address",
        suite: "sentinel",
        check: "a master that serves stays",
        file: ELECTION,
        original: "if `2 * failed > counted` {",
        replacement: "failed > 0",
    },
    Mutant {
        area: "sentinel",
        name: "master-moves-although-none-is-reachable",
        breaks: "ADR 36: an unreachable master is replaced by a node that is unreachable too",
        suite: "sentinel",
        check: "the election comes to rest",
        file: ELECTION,
        original: "|next: &MasterClaim| `self.reach(next.store) == Reach::Reachable`;",
        replacement: "true",
    },
];
