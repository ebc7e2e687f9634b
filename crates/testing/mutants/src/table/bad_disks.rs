//! Mutants of the handling of disks that are slow or hang.
//!
//! A store (node) whose syncs take much longer than its peers' transfers its Raft leaderships away. It refuses new
//! ones for a *healthy period*, which grows with each relapse. A store whose disk hangs stops its heartbeats to the
//! controller, which then replaces it like a dead one.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as H2 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "health",
        name: "only-stalls-are-slow",
        breaks: "H2: a slow store keeps its leaderships as long as each sync ends within an election timeout",
        suite: "bad-disks",
        check: "a slow store is reported and leads nothing",
        file: "crates/cluster/store/src/host/slow_disk.rs",
        original: "if is_stalled || `is_lasting` ||",
        replacement: "false",
    },
    Mutant {
        area: "health",
        name: "no-healthy-period",
        breaks: "H2: a slow store accepts leaderships again as soon as its disk is fast",
        suite: "bad-disks",
        check: "leaders return only after the healthy period",
        file: "crates/cluster/store/src/host/slow_disk.rs",
        original: "OUTLIERS_SLOW.. => `PERIOD_US`,",
        replacement: "PERIOD_AFTER_STALL_US",
    },
    Mutant {
        area: "health",
        name: "relapse-is-forgiven",
        breaks: "H2: the healthy period does not grow, so leaders come and go with each stall",
        suite: "bad-disks",
        check: "the healthy period grows with each relapse",
        file: "crates/cluster/store/src/host/slow_disk.rs",
        original: "let is_relapse = `self.healthy_us < PERIOD_US_MAX`;",
        replacement: "false",
    },
    Mutant {
        area: "health",
        name: "slow-without-ratio",
        breaks: "H2: a disk counts as slow although its peers are nearly as slow",
        suite: "bad-disks",
        check: "no store is slow beside peers that are alike",
        file: "crates/cluster/store/src/host/slow_disk.rs",
        original: "`sync_us / OUTLIER_RATIO >= peers_us` &&",
        replacement: "true",
    },
    Mutant {
        area: "health",
        name: "slow-without-margin",
        breaks: "H2: a disk counts as slow although it is only a few milliseconds behind",
        suite: "bad-disks",
        check: "no store is slow beside peers that are alike",
        file: "crates/cluster/store/src/host/slow_disk.rs",
        original: "sync_us.saturating_sub(peers_us) >= `OUTLIER_MARGIN_US`",
        replacement: "0",
    },
    Mutant {
        area: "health",
        name: "idle-log-is-not-probed",
        breaks: "H2: a slow disk counts as healthy once nothing is written to it",
        suite: "bad-disks",
        check: "an idle store is measured",
        file: "crates/cluster/store/src/host/health_checks.rs",
        original: "let every_us = if `is_compared` {",
        replacement: "false",
    },
    Mutant {
        area: "health",
        name: "hung-store-sends-heartbeats",
        breaks: "H4: a store whose disk hangs is never replaced",
        suite: "bad-disks",
        check: "a store whose disk hangs is replaced",
        file: "crates/cluster/store/src/control/heartbeats.rs",
        original: "|| `host.health.is_hung()` {",
        replacement: "false",
    },
    Mutant {
        area: "health",
        name: "hung-replicas-count",
        breaks: "H4: replicas on a disk that hangs are not reported as missing",
        suite: "bad-disks",
        check: "the replicas on a hung disk count as missing",
        file: "crates/cluster/store/src/store/under_replicated.rs",
        original: "&& !`self.host.is_disk_hung(store)`;",
        replacement: "false",
    },
    Mutant {
        area: "health",
        name: "hung-leader-stays",
        breaks: "H4: a leader whose disk hangs cannot transfer to a store that is in its healthy period",
        suite: "bad-disks",
        check: "leaders leave a hung disk for slow ones",
        file: "crates/cluster/store/src/membership/leaders.rs",
        original: "`host.is_disk_hung(from)` && !host.is_disk_hung(to)",
        replacement: "false",
    },
    Mutant {
        area: "health",
        name: "removal-waits-for-slow-store",
        breaks: "H2: a membership change never ends if all remaining members have slow disks",
        suite: "bad-disks",
        check: "a shard gets to where it is wanted",
        file: "crates/cluster/store/src/membership/manage.rs",
        original: "let must_do = `!has_choice` &&",
        replacement: "false",
    },
];
