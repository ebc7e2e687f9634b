//! Mutants of commands on several slots of one shard.
//!
//! They run at that shard's leader, without the *coordinator* of cross-shard transactions. So the leader must check
//! every key against the locks of such transactions, and against splits. If a key has moved, the request goes to
//! the coordinator under the same exactly-once *session*.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`; empty backquotes insert
//! it. `suite` must then fail, usually with a message that begins with `check`. Codes such as C15 name rules in
//! `docs/internals/rules.md`.

use super::Mutant;

const AREA: &str = "several slots of one shard";
const REPLY: &str = "a command has the reply that the scene expects";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: AREA,
        name: "split-checked-for-the-first-key",
        breaks: "C15: a write runs in the old shard although a split has taken one of its later keys",
        suite: "batches",
        check: REPLY,
        file: "crates/cluster/store/src/model/redis.rs",
        original: "let moved = `slots.find(|slot| !shard.has_slot(*slot))`;",
        replacement: "slots.next().filter(|slot| !shard.has_slot(*slot))",
    },
    Mutant {
        area: AREA,
        name: "watched-slots-not-checked",
        breaks: "C15: a transaction ignores the lock on a key that it only watches",
        suite: "batches",
        check: REPLY,
        file: "crates/cluster/redis-shard/src/participant/footprint.rs",
        original: "of_keys(run.keys.iter().chain(`run.watched.iter()`.map(",
        replacement: "run.watched[..0].iter()",
    },
    Mutant {
        area: AREA,
        name: "lock-checked-for-the-first-key",
        breaks: "C15: a read checks only its first key against locks",
        suite: "batches",
        check: REPLY,
        file: "crates/cluster/redis-shard/src/participant/footprint.rs",
        original: "of_keys(`run.keys.iter()`.chain(",
        replacement: "run.keys[..run.keys.len().min(1)].iter()",
    },
    Mutant {
        area: AREA,
        name: "coordinator-retry-has-a-new-session",
        breaks: "C10: a write that the shard has run runs again at the coordinator after a split",
        suite: "batches",
        check: REPLY,
        file: "crates/cluster/store/src/requests/ordering_queues/cross_shard.rs",
        original: "``host.models.redis.readdress(&mut self.request,",
        replacement: "self.request.session.take_if(|_| destination.is_coordinator() && self.own_session.take().is_some());",
    },
    Mutant {
        area: AREA,
        name: "answers-of-an-mset-stay-with-its-first-key",
        breaks: "S5: after a split, the retry of an MSET writes the keys of the new shard again",
        suite: "batches",
        check: REPLY,
        file: "crates/cluster/redis-shard/src/execution.rs",
        original: "address_of_op(`&single.op`)",
        replacement: "&command.op",
    },
    Mutant {
        area: AREA,
        name: "shard-attempt-is-overtaken",
        breaks: "C15: a connection's next request is sent while the previous may still go to the coordinator",
        suite: "batches",
        check: REPLY,
        file: "crates/cluster/store/src/requests/ordering_queues/cross_shard.rs",
        original: "&& `std::mem::replace(&mut self.is_exclusive, tries_shard)` != tries_shard",
        replacement: "false",
    },
    Mutant {
        area: AREA,
        name: "follower-reads-several-slots",
        breaks: "C15: a follower's read of several slots shows a later write, but not a prepared transaction",
        suite: "batches",
        check: REPLY,
        file: "crates/cluster/redis-shard/src/reads/follower.rs",
        original: "Query::Run(run) if `kv::has_several_slots(run)` => false,",
        replacement: "false",
    },
    Mutant {
        area: AREA,
        name: "read-passes-a-parked-write",
        breaks: "R8: a read does not wait for a write that waits for the lock on another slot",
        suite: "batches",
        check: REPLY,
        file: "crates/cluster/redis-shard/src/participant/locks.rs",
        original: "`conflict(&self.queue.written, &footprint)`",
        replacement: "false",
    },
    Mutant {
        area: AREA,
        name: "script-uses-a-locked-slot",
        breaks: "C16: a script uses an undeclared key whose slot is prepared",
        suite: "batches",
        check: REPLY,
        file: "crates/models/redis/src/scripts/scope.rs",
        original: "`!self.free.locked.contains(&slot)`",
        replacement: "true",
    },
    Mutant {
        area: "scripts",
        name: "shard-stores-foreign-rows",
        breaks: "X7: effects with a row of another shard's slot are proposed",
        suite: "scenes",
        check: "a shard stores no row of another",
        file: "crates/cluster/redis-shard/src/scripts/run_round.rs",
        original: "if `!is_within(&ran, &self.descriptor.span.slots())` {",
        replacement: "false",
    },
];
