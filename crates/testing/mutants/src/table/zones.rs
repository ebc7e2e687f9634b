//! Mutants (deliberate bugs) in spreading a shard's replicas over availability zones.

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
        breaks: "only shards with keys are moved apart",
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
