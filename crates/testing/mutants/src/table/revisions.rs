//! Mutants of commands whose results have changed with a cluster version.
//!
//! Each behavior is a *revision*. A log entry names the one that it needs, so that replicas of different releases
//! apply it alike.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`.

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
        breaks: "a replica evaluates an old entry's JSONPath as Redis 8.8 would, and differs from its peers",
        suite: "revisions",
        check: "each cluster version has its own results",
        file: "crates/models/redis/src/json/select.rs",
        original: "`path.revision >= Revision::Redis88`",
        replacement: "true",
    },
    Mutant {
        area: "versions",
        name: "condition-tests-a-scalar",
        breaks: "a JSONPath filter also matches scalars, so JSON.DEL deletes more than in Redis 8.8",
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
