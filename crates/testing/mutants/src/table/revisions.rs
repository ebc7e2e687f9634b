//! Mutants (deliberate bugs) in commands whose results have changed with a cluster version. Each behavior is a
//! *revision*, and old log entries must keep theirs.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "versions",
        name: "revision-is-requested-early",
        breaks: "during an upgrade, a node requests a revision of a command that the other replicas lack",
        suite: "revisions",
        check: "each cluster version has its own results",
        file: "crates/models/redis/src/commands/dispatch.rs",
        original: "`*version <= cluster_version`",
        replacement: "*version <= cluster_version + 1",
    },
    Mutant {
        area: "versions",
        name: "old-entries-get-new-results",
        breaks: "a replica runs an entry of an earlier release as Redis 8.8 would, and differs from its peers",
        suite: "revisions",
        check: "each cluster version has its own results",
        file: "crates/models/redis/src/keys/mod.rs",
        original: "`self.revision >= Revision::Redis88`",
        replacement: "true",
    },
    Mutant {
        area: "versions",
        name: "old-paths-get-new-conditions",
        breaks: "a replica selects other values for an entry of an earlier release than its peers",
        suite: "revisions",
        check: "each cluster version has its own results",
        file: "crates/models/redis/src/json/select.rs",
        original: "`path.revision >= Revision::Redis88`",
        replacement: "true",
    },
    Mutant {
        area: "versions",
        name: "condition-tests-a-scalar",
        breaks: "JSON.DEL with a condition deletes more than Redis does",
        suite: "revisions",
        check: "each cluster version has its own results",
        file: "crates/models/redis/src/json/select.rs",
        original: "if `!self.follows_redis_8_8` && !parent.is_container()",
        replacement: "true",
    },
    Mutant {
        area: "versions",
        name: "paths-of-mset-resolve-in-turn",
        breaks: "a path of JSON.MSET sees what an earlier one has written",
        suite: "revisions",
        check: "each cluster version has its own results",
        file: "crates/models/redis/src/commands/json/set_many.rs",
        original: "if `keys.follows_redis_8_8()` {",
        replacement: "false",
    },
];
