//! Mutants of spreading a shard's replicas over availability zones, so that the loss of one zone leaves a majority.
//!
//! The controller's schedulers move replicas apart, and keep them apart when they balance or *drain* (empty)
//! stores. The controller is itself a shard, without user keys.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "schedulers",
        name: "replicas-stay-in-one-zone",
        breaks: "replicas that share a zone are not moved apart",
        suite: "zones",
        check: "no shard depends on a zone",
        file: "crates/cluster/controller/src/schedule/spread_zones.rs",
        original: "(`there < neighbors`).then",
        replacement: "false",
    },
    Mutant {
        area: "schedulers",
        name: "controller-stays-in-one-zone",
        breaks: "the replicas of the controller's own shard are not moved apart",
        suite: "zones",
        check: "no shard depends on a zone",
        file: "crates/cluster/controller/src/schedule/spread_zones.rs",
        original: ".filter(|_| `load.has_zones`)",
        replacement: "load.has_zones && shard != CONTROLLER",
    },
    Mutant {
        area: "schedulers",
        name: "balance-ignores-zones",
        breaks: "a move for balance brings two replicas into one zone",
        suite: "zones",
        check: "replicas stay apart",
        file: "crates/cluster/controller/src/schedule/movable.rs",
        original: "`view.same_zone(*store, &others) <= view.same_zone(from, &others)`",
        replacement: "true",
    },
    Mutant {
        area: "schedulers",
        name: "drain-into-a-used-zone",
        breaks: "a drain does not wait for the store that would keep the replicas apart",
        suite: "zones",
        check: "replicas stay apart",
        file: "crates/cluster/controller/src/schedule/replicas.rs",
        original: "if `can_wait` && is_worth_waiting",
        replacement: "false",
    },
    Mutant {
        area: "schedulers",
        name: "zone-needed-only-if-it-has-all",
        breaks: "a zone with two replicas of three is not reported",
        suite: "zones",
        check: "the risk is reported",
        file: "crates/cluster/controller/src/zones.rs",
        original: "if `2 * lost` >= of.count",
        replacement: "lost",
    },
];
