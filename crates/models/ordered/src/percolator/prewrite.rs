//! The first phase of Percolator's two-phase commit: checks for conflicts, then locks each key and stores its new value
//! in the lock. A `History` is the lock and the versions of one key. A mutation's *guard* says from which timestamp on
//! other transactions conflict with it, and whether it expects a pessimistic lock.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{
    Assertion, Change, Guard, LockKind, Mutation, OrderedAnswer, OrderedError, Prewrite,
};
use quorate_storage::engine::View;

use super::history::History;
use super::{check_timestamp, safe_point};
use crate::Shard;
use crate::failure::{Failure, Outcome, all_pass};
use crate::rows::record::{Lock, Value};

/// A prewrite that has passed its checks, and has written nothing yet.
pub(super) struct Checked<'a> {
    call: &'a Prewrite,
    mutations: BTreeMap<&'a Bytes, &'a Mutation>,
    /// The keys that the transaction has not prewritten before.
    pub(super) histories: Vec<History<'a>>,
}

pub(crate) fn prewrite(txn: &mut Txn<'_>, shard: Shard<'_>, call: &Prewrite) -> Outcome {
    Checked::new(txn, shard, call)?.write(txn, History::lock);
    Ok(OrderedAnswer::Done)
}

impl<'a> Checked<'a> {
    pub(super) fn new(txn: &Txn<'_>, shard: Shard<'_>, call: &'a Prewrite) -> Outcome<Self> {
        check_timestamp(call.start_ts)?;
        // Below the safe point, conflicting versions may have been garbage collected.
        safe_point::check(txn, shard, call.start_ts)?;
        let mut mutations = BTreeMap::new();
        for mutation in &call.mutations {
            mutations.insert(&mutation.key, mutation);
        }
        let mut histories = History::load_all(txn, shard.space, mutations.keys().copied())?;
        histories.retain(|history| !history.is_prewritten_by(call.start_ts));
        all_pass(
            histories
                .iter()
                .map(|history| check_mutation(txn, history, call, mutations[history.key])),
        )?;
        // Assertions come last: a conflict or another transaction's lock may be the reason why one is wrong.
        for history in &histories {
            check_assertion(history, mutations[history.key].assertion)?;
        }
        Ok(Self {
            call,
            mutations,
            histories,
        })
    }

    /// Whether the transaction has prewritten one of the keys before.
    pub(super) fn is_repeat(&self) -> bool {
        self.histories.len() < self.mutations.len()
    }

    /// Stores the new values, and passes each key with its new lock to `finish`.
    pub(super) fn write(self, txn: &mut Txn<'_>, finish: impl Fn(History<'a>, &mut Txn<'_>, Lock)) {
        let call = self.call;
        for history in self.histories {
            let (kind, value) = match &self.mutations[history.key].change {
                Change::Put(value) | Change::Insert(value) => {
                    (LockKind::Put, history.put_value(txn, call.start_ts, value))
                }
                Change::Delete => (LockKind::Delete, Value::None),
                Change::Lock => (LockKind::Lock, Value::None),
                Change::CheckAbsent => continue,
            };
            let lock = Lock {
                options: call.options,
                kind,
                start_ts: call.start_ts,
                ttl_ms: call.ttl_ms,
                for_update_ts: call.for_update_ts,
                primary: call.primary.clone(),
                value,
            };
            finish(history, txn, lock);
        }
    }
}

fn check_mutation(
    view: &dyn View,
    history: &History<'_>,
    call: &Prewrite,
    mutation: &Mutation,
) -> Outcome<()> {
    let since_ts = match mutation.guard {
        // A lost pessimistic lock does not matter if nothing has happened to the key since the transaction started.
        Guard::SinceStart | Guard::Locked => call.start_ts,
        Guard::SinceForUpdate => call.for_update_ts.saturating_add(1).max(call.start_ts),
    };
    match history.check_lockable(view, call.start_ts, since_ts) {
        Err(Failure::Refused(_)) if mutation.guard == Guard::Locked => Err(OrderedError::LockNotFound {
            key: mutation.key.clone(),
        }
        .into()),
        Ok(()) if matches!(mutation.change, Change::Insert(_) | Change::CheckAbsent) => {
            history.check_absent()
        }
        verdict => verdict,
    }
}

fn check_assertion(history: &History<'_>, assertion: Assertion) -> Result<(), OrderedError> {
    if assertion == Assertion::None || history.head.has_value() == (assertion == Assertion::Exists) {
        return Ok(());
    }
    let newest = history.head.version.as_ref();
    Err(OrderedError::AssertionFailed {
        key: history.key.clone(),
        assertion,
        start_ts: newest.map_or(0, |version| version.start_ts),
        commit_ts: newest.map_or(0, |version| version.commit_ts),
    })
}
