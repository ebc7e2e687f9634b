//! What a store must know of a request to admit, order and retry it, without knowing what it does.
//!
//! An `Op` is a write and a `Query` a read. The *session table* stores the answers of exactly-once writes. A *coordinator*
//! commits cross-shard transactions in *batches*, by two-phase commit. A write's *budget* limits its memory and work.
//! Commands *travel as their words* if they are sent as Redis arguments, not as an `Op` of their own.
//!
//! Codes such as A7 name rules in `docs/internals/rules.md`.

use bytes::Bytes;

use crate::addressing::longest_key;
use crate::{Call, Command, ForwardBody, Op, Query, Run, limits};

/// Whether a read needs a quorum even under a leader lease. Transactions and MVCC garbage collection write data based
/// on these answers, and stored data must never depend on clocks.
#[inline]
pub fn needs_quorum(query: &Query) -> bool {
    match query {
        Query::TxnTimestamps { .. } => true,
        Query::Release(release) => release.batch_writes,
        query => query.call().is_some_and(Call::needs_quorum),
    }
}

/// Whether a request has a key that is too long for the engine.
#[inline]
pub fn has_too_long_key(body: &ForwardBody) -> bool {
    longest_key(body) > limits::current().key
}

/// Whether a write bypasses the session table. These are harmless to repeat, and some change the table themselves,
/// which would interfere with recording their own answer.
#[inline]
pub fn is_never_recorded(op: &Op) -> bool {
    matches!(op, Op::ForgetSessions { .. } | Op::ForgetSessionsAt(_)) || is_step_of_batch(op)
}

/// Whether a write is refused if it exceeds the budget in its entry (A13). The others are bounded where they are made, or by the
/// size of one value.
#[inline]
pub fn has_budget(op: &Op) -> bool {
    match op {
        Op::Run(_) | Op::RunIn(_) | Op::Opaque(_) => true,
        Op::Ordered(_) => op
            .call()
            .is_some_and(|call| !call.frees_space() && !call.is_urgent()),
        _ => false,
    }
}

/// Whether a write is a step of the two-phase commit, which the coordinator retries itself.
#[inline]
pub fn is_step_of_batch(op: &Op) -> bool {
    matches!(op, Op::Stage(_) | Op::Prepare(_) | Op::Finish(_))
}

/// Whether a request is a read that can be deferred if its answer is too long.
#[inline]
pub fn may_be_limited(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Read(query) if !matches!(query, Query::Rest(_) | Query::Listing { .. } | Query::Backup(_) | Query::RawBackup { .. } | Query::Archive(_) | Query::TxnTimestamps { .. }))
}

/// Whether a write cannot be retried from its log entry, because the leader has replaced the tokens that WATCH gave out
/// with its own verdicts on those keys (V3).
#[inline]
pub fn is_changed_by_leader(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Write(op) if !op.watched().is_empty())
}

/// Whether a full store accepts this write. After log compaction, such writes leave the disk hardly fuller than it was.
/// Scripts pass, and are checked again once they have run. `of_commands` says it for commands that travel as their words,
/// which only their model can read.
pub fn frees_space(op: &Op, of_commands: impl Fn(&Run) -> bool) -> bool {
    match op {
        Op::Delete { .. }
        | Op::GetDelete { .. }
        | Op::Flush
        | Op::Sweep { .. }
        | Op::SweepElements { .. }
        | Op::FlushDatabases
        | Op::SweepDatabases { .. }
        | Op::ExpireSessions { .. }
        | Op::DropAnswers(_)
        | Op::ForgetSessions { .. }
        | Op::ForgetSessionsAt(_)
        | Op::Split(_) | Op::Merge(_)
        | Op::CountKeys
        | Op::Noop
        // Small, and without it a write that was sent twice could not be told why it is refused.
        | Op::Settle { .. }
        | Op::SettleAt(_)
        // These are small, and something that frees space may wait for them.
        | Op::Control(_) => true,
        Op::Ordered(_) | Op::Opaque(_) => op.call().is_some_and(Call::frees_space),
        Op::Stage(_) => false,
        Op::IndexStep { fills } => !fills,
        Op::Prepare(prepare) => prepare.frees_space,
        // Refusing these would leave slots locked, even against deletes.
        Op::Finish(_) | Op::Decide(_) => true,
        // Locked slots or withheld answers wait for these.
        Op::DecideAndPublish { .. } | Op::Overdue(_) => true,
        // The shards that the transaction writes make their own check.
        Op::CrossShard(_) => true,
        Op::Each(pairs) => pairs.iter().all(|(_, value)| value.is_none()),
        Op::Run(run) => of_commands(run),
        Op::RunIn(run_in) => of_commands(&run_in.run),
        // A deadline is small, and frees space later.
        Op::Expire { .. } | Op::GetExpire { .. } | Op::Persist { .. } => true,
        Op::Set { .. }
        | Op::Sets { .. }
        | Op::Append { .. }
        | Op::SetRange { .. }
        | Op::Increment { .. }
        | Op::IncrementFloat { .. }
        | Op::SetAllIfAbsent { .. }
        | Op::CompareAndSet { .. }
        | Op::BeginPacking
        | Op::ConversionProgress { .. }
        | Op::Convert { .. }
        | Op::MoveDatabase { .. }
        | Op::Ran(_)
        | Op::Load { .. } => false,
    }
}

/// Whether a write names keys, rather than being meant for its shard as a whole.
pub fn is_on_keys(op: &Op) -> bool {
    op.keys().next().is_some() || op.call().is_some()
}

/// A rough measure of the work of applying a write that may share a log entry; 1 for a SET. `None` for a write that
/// needs its own entry: one on the whole shard, or one so large that sharing would gain nothing.
#[inline(always)]
pub fn weight_in_shared_entry(op: &Op) -> Option<usize> {
    const BYTES_MAX: usize = 8 << 10;
    const COMMAND: usize = 4;
    let weight = match (op, op.commands()) {
        // These answer with a stored value of any size, and the answers of an entry are all in memory at once.
        (Op::GetExpire { .. } | Op::GetDelete { .. } | Op::Set { get: true, .. }, _) => 4 * COMMAND,
        (Op::Set { .. }, _) => 1,
        (Op::Each(pairs), _) => pairs.len(),
        (Op::Ran(_), _) => COMMAND,
        _ if op.call().is_some() => COMMAND,
        _ if !is_on_keys(op) => return None,
        (_, Some((_, run))) => COMMAND * run.commands.len(),
        (_, None) => 1,
    };
    (op.bytes() <= BYTES_MAX).then_some(weight)
}

/// Adds commands for prefetching. Together they read the rows that `command` will, and they can be dry-run in parallel
/// on any state.
pub fn add_prefetches(command: Command, prefetches: &mut Vec<Command>) {
    let of_op = |op| Command::new(command.stamp_ms, None, op);
    // PERSIST reads what an overwrite does. DEL would also update the counts of keys.
    let of_key = |key: &Bytes| of_op(Op::Persist { key: key.clone() });
    match &command.op {
        Op::Sets { sets, .. } => {
            prefetches.extend(sets.iter().map(|set| of_key(&sets.bytes().slice_ref(set.key))))
        }
        Op::Sweep { due } => {
            prefetches.extend(due.iter().map(|(_, key)| of_op(Op::Delete { key: key.clone() })))
        }
        op @ (Op::Run(_) | Op::Each(_) | Op::SetAllIfAbsent { .. }) => {
            prefetches.push(command.clone());
            prefetches.extend(op.keys().skip(1).map(of_key));
        }
        op if is_on_keys(op) => prefetches.push(command),
        _ => {}
    }
}

/// Whether a write that has not run is routed again. Others were meant for their shard as it was.
#[must_use]
pub fn follows_its_keys(op: &Op) -> bool {
    is_on_keys(op) || matches!(op, Op::Sets { .. })
}

/// Whether other work may be waiting for a write, which therefore does not wait for its client's turn (A7).
#[must_use]
pub fn is_urgent(op: &Op) -> bool {
    matches!(
        op,
        Op::Stage(_) | Op::Prepare(_) | Op::Finish(_) | Op::Control(_) | Op::Settle { .. } | Op::SettleAt(_)
    ) || op.call().is_some_and(Call::is_urgent)
}

/// How many keys or rows a write has, unless it has commands or is a [`Call`].
#[inline]
#[must_use]
pub fn item_count(op: &Op) -> usize {
    match op {
        Op::Ran(ran) => ran.changes.len(),
        Op::Stage(stage) => stage.changes.len(),
        Op::Prepare(prepare) => prepare.changes.len(),
        Op::Each(pairs) => pairs.len(),
        Op::Sweep { due } => due.len(),
        _ => 1,
    }
}

/// Whether a write has the effects of a request that its leader has run, in place of that request.
#[inline]
#[must_use]
pub fn is_effects(op: &Op) -> bool {
    matches!(op, Op::Ran(_))
}

/// Whether a write's session has an answer for each of its keys, rather than one for all.
#[inline]
#[must_use]
pub fn has_answer_per_key(op: &Op) -> bool {
    matches!(op, Op::Each(_))
}

/// Whether a write answers OK whenever it runs.
#[must_use]
pub fn always_succeeds(op: &Op) -> bool {
    matches!(op, Op::Sets { .. }) || crate::BlindWrite::of(op).is_some()
}

/// Whether a read has commands that travel as their words. Those may read any number of rows.
#[inline]
#[must_use]
pub fn has_commands(query: &Query) -> bool {
    matches!(query, Query::Run(_) | Query::RunIn(_))
}

/// Whether a request is a read whose answer says nothing about any key, so that earlier writes may still follow it.
#[inline]
#[must_use]
pub fn shows_no_data(body: &ForwardBody) -> bool {
    matches!(
        body,
        ForwardBody::Read(Query::Wait(_) | Query::Leave { .. } | Query::Replicas { .. } | Query::KillScript)
    )
}

/// Whether the leader of a coordinator's shard answers a request from its memory or through a batch, and not from its log.
#[must_use]
pub fn is_coordinated(body: &ForwardBody) -> bool {
    matches!(
        body,
        ForwardBody::Write(Op::CrossShard(_))
            | ForwardBody::Read(Query::CrossShard(_) | Query::Decision(_) | Query::KillScript)
    )
}

/// Whether a write may change the value of a key, as far as its form shows.
#[must_use]
pub fn may_change(op: &Op, key: &[u8]) -> bool {
    match op {
        Op::Sets { sets, .. } => sets.iter().any(|set| set.key == key),
        op => *op == Op::Flush || op.keys().any(|own| own == key),
    }
}
