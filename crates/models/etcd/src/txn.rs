//! etcd's transactions: comparisons that choose between two lists of operations, which may be transactions again.
//!
//! As in etcd, all comparisons and all checks of the chosen operations see the state before the transaction, even nested
//! ones. Only then do the operations run, and each sees the changes of those before it. A *verdict* is whether a
//! transaction's comparisons held. `Room` is the space left in the response, and the *budget* limits a write's memory
//! and work.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::limits;
use quorate_storage::engine::{EngineError, View};

use crate::check::check_key;
use crate::error::{Error, Stop};
use crate::keys::Keys;
use crate::messages::etcd::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};
use crate::messages::inner::State;
use crate::range::{RangeRead, Room, header, live};
use crate::rows::{Record, Rows};
use crate::writer::{DELETES_PER_STEP, Writer, successor};

/// About what the rows of a deleted key take in memory, besides four copies of the key.
const DELETE_BYTES: usize = 512;

/// The most work, in rows, that deleting one key takes. It does not count, since freeing space is never refused.
const ROWS_PER_DELETE: u64 = 64;

/// An item of a transaction's branch.
#[derive(Clone, Copy, Debug)]
pub enum Operation<'a> {
    /// Reads keys.
    Range(&'a RangeRequest),
    /// Sets a key.
    Put(&'a PutRequest),
    /// Deletes keys.
    Delete(&'a DeleteRangeRequest),
    /// A nested transaction.
    Txn(&'a TxnRequest),
}

impl RequestOp {
    /// What it does.
    ///
    /// # Errors
    /// If it is empty.
    pub fn operation(&self) -> Result<Operation<'_>, Error> {
        (self.request_txn.as_ref().map(Operation::Txn))
            .or(self.request_delete_range.as_ref().map(Operation::Delete))
            .or(self.request_put.as_ref().map(Operation::Put))
            .or(self.request_range.as_ref().map(Operation::Range))
            .ok_or(Error::KeyNotFound)
    }
}

macro_rules! operations {
    ($($request:ty => $field:ident,)*) => {$(
        impl From<$request> for RequestOp {
            fn from(request: $request) -> Self {
                Self { $field: Some(request), ..Self::default() }
            }
        }
    )*};
}

operations! {
    RangeRequest => request_range,
    PutRequest => request_put,
    DeleteRangeRequest => request_delete_range,
    TxnRequest => request_txn,
}

impl TxnRequest {
    /// A transaction that only runs one operation.
    pub fn of(operation: impl Into<RequestOp>) -> Self {
        Self {
            success: vec![operation.into()],
            ..Self::default()
        }
    }

    /// Whether any operation meets a condition, in either branch and at any depth.
    pub fn any(&self, condition: &dyn Fn(Operation<'_>) -> bool) -> bool {
        let mut operations = self
            .success
            .iter()
            .chain(&self.failure)
            .flat_map(RequestOp::operation);
        operations.any(|operation| {
            condition(operation) || matches!(operation, Operation::Txn(nested) if nested.any(condition))
        })
    }

    /// Whether it has a put or a delete.
    #[must_use]
    pub fn may_write(&self) -> bool {
        self.any(&|operation| matches!(operation, Operation::Put(_) | Operation::Delete(_)))
    }

    /// The keys that it may put, and the first keys of the ranges that it may delete.
    #[must_use]
    pub fn written_keys(&self) -> Vec<Bytes> {
        let operations = self.success.iter().chain(&self.failure);
        let keys = |operation| match operation {
            Operation::Range(_) => Vec::new(),
            Operation::Put(put) => vec![put.key.clone()],
            Operation::Delete(delete) => vec![delete.key.clone()],
            Operation::Txn(nested) => nested.written_keys(),
        };
        operations.flat_map(RequestOp::operation).flat_map(keys).collect()
    }

    pub(crate) fn names_ranges(&self) -> bool {
        let compares_ranges = |txn: &Self| txn.compare.iter().any(|compare| !compare.range_end.is_empty());
        compares_ranges(self)
            || self.any(&|operation| match operation {
                Operation::Range(range) => !range.range_end.is_empty(),
                Operation::Delete(delete) => !delete.range_end.is_empty(),
                Operation::Put(_) => false,
                Operation::Txn(nested) => compares_ranges(nested),
            })
    }

    fn branch(&self, succeeded: bool) -> &[RequestOp] {
        if succeeded { &self.success } else { &self.failure }
    }
}

/// Runs a transaction that may write.
pub(crate) fn write(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    request: &TxnRequest,
) -> Result<TxnResponse, Stop> {
    let mut verdicts = Vec::new();
    decide(
        (txn, &|| next_operation(txn)),
        rows,
        state,
        request,
        &mut verdicts,
    )?;
    let mut running = Running {
        room: Room::within(txn.budget().map(|budget| budget.bytes)),
        writer: Writer::new(txn, rows, state),
        deleted_bytes: 0,
    };
    let mut response = run(request, &mut verdicts.into_iter(), &mut |operation| {
        next_operation(running.writer.txn)?;
        running.run(operation)
    })?;
    response.header = header(state.revision);
    Ok(response)
}

/// Runs a transaction that only reads.
pub(crate) fn read(
    view: &dyn View,
    rows: &Rows,
    state: &State,
    request: &TxnRequest,
) -> Result<TxnResponse, Stop> {
    let (mut verdicts, mut room) = (Vec::new(), Room::of_read());
    decide((view, &|| Ok(())), rows, state, request, &mut verdicts)?;
    let mut response = run(
        request,
        &mut verdicts.into_iter(),
        &mut |operation| match operation {
            Operation::Range(request) => read_range(RangeRead { view, rows, request }, state, &mut room),
            _ => Err(Error::Malformed.into()),
        },
    )?;
    response.header = header(state.revision);
    Ok(response)
}

/// Adds the verdicts of a transaction and of the nested ones that it reaches, and checks the operations that will run.
fn decide(
    (view, before_each): (&dyn View, &dyn Fn() -> Result<(), EngineError>),
    rows: &Rows,
    state: &State,
    request: &TxnRequest,
    verdicts: &mut Vec<bool>,
) -> Result<(), Stop> {
    let mut succeeded = true;
    for compare in &request.compare {
        before_each()?;
        succeeded = succeeded && holds(view, rows, compare)?;
    }
    verdicts.push(succeeded);
    for op in request.branch(succeeded) {
        match op.operation()? {
            // Only outside of a transaction does etcd take a negative revision for the newest.
            Operation::Range(range) if range.revision < 0 && range.revision < state.compacted => {
                return Err(Error::Compacted.into());
            }
            Operation::Range(range) => state.check_revision(range.revision)?,
            Operation::Put(put) => {
                state.check_room_for(put)?;
                check_put(view, rows, put)?;
            }
            Operation::Delete(_) => {}
            Operation::Txn(nested) => decide((view, before_each), rows, state, nested, verdicts)?,
        }
    }
    Ok(())
}

/// Begins a comparison or an operation of a write, unless the earlier ones have used up its budget.
fn next_operation(txn: &Txn<'_>) -> Result<(), EngineError> {
    txn.next_command()?;
    txn.set_holds_reads(false);
    Ok(())
}

fn check_put(view: &dyn View, rows: &Rows, put: &PutRequest) -> Result<(), Stop> {
    check_key(&put.key)?;
    if put.lease != 0 && rows.lease(view, put.lease)?.is_none() {
        return Err(Error::LeaseNotFound.into());
    }
    if (put.ignore_value || put.ignore_lease)
        && !rows.head(view, &put.key)?.is_some_and(|head| head.is_live())
    {
        return Err(Error::KeyNotFound.into());
    }
    Ok(())
}

/// Whether a comparison holds for all its keys. If there is none, the numbers count as 0, but no value compares.
fn holds(view: &dyn View, rows: &Rows, compare: &Compare) -> Result<bool, EngineError> {
    let holds_for = |record: Record, value: &Bytes| {
        let ordering = match compare.target {
            CompareTarget::VERSION => record.version.cmp(&compare.version),
            CompareTarget::CREATE => record.create_revision.cmp(&compare.create_revision),
            CompareTarget::MOD => record.id.revision.cmp(&compare.mod_revision),
            CompareTarget::VALUE => value.cmp(&compare.value),
            CompareTarget::LEASE => record.lease.cmp(&compare.lease),
            _ => Ordering::Equal,
        };
        match compare.result {
            CompareResult::EQUAL => ordering.is_eq(),
            CompareResult::GREATER => ordering.is_gt(),
            CompareResult::LESS => ordering.is_lt(),
            CompareResult::NOT_EQUAL => ordering.is_ne(),
            _ => true,
        }
    };
    let (needs_value, mut has_keys) = (compare.target == CompareTarget::VALUE, false);
    for found in live(view, rows, Keys::of(&compare.key, &compare.range_end), 0, false) {
        let (key, record) = found?;
        let value = if needs_value {
            rows.version(view, &key, record.id)?.value
        } else {
            Bytes::new()
        };
        if !holds_for(record, &value) {
            return Ok(false);
        }
        has_keys = true;
    }
    Ok(has_keys || !needs_value && holds_for(Record::default(), &Bytes::new()))
}

/// Runs the branches that `verdicts` have chosen. `each` gets all operations but the nested transactions.
fn run(
    request: &TxnRequest,
    verdicts: &mut impl Iterator<Item = bool>,
    each: &mut dyn FnMut(Operation<'_>) -> Result<ResponseOp, Stop>,
) -> Result<TxnResponse, Stop> {
    let succeeded = verdicts
        .next()
        .expect("each transaction that is reached has a verdict");
    let branch = request.branch(succeeded);
    let mut responses = Vec::with_capacity(branch.len());
    for op in branch {
        responses.push(match op.operation()? {
            Operation::Txn(nested) => ResponseOp {
                response_txn: Some(run(nested, verdicts, each)?),
                ..ResponseOp::default()
            },
            operation => each(operation)?,
        });
    }
    // etcd leaves the header of a nested transaction empty.
    Ok(TxnResponse {
        header: header(0),
        succeeded,
        responses,
    })
}

fn read_range(read: RangeRead<'_>, state: &State, room: &mut Room) -> Result<ResponseOp, Stop> {
    Ok(ResponseOp {
        response_range: Some(RangeResponse {
            header: header(state.revision),
            ..read.whole(room)?
        }),
        ..ResponseOp::default()
    })
}

/// A transaction that writes, while its operations run.
struct Running<'a, 'b> {
    writer: Writer<'a, 'b>,
    room: Room,
    deleted_bytes: usize,
}

impl Running<'_, '_> {
    fn run(&mut self, operation: Operation<'_>) -> Result<ResponseOp, Stop> {
        let mut response = ResponseOp::default();
        match operation {
            Operation::Put(put) => response.response_put = Some(self.put(put)?),
            Operation::Delete(delete) => response.response_delete_range = Some(self.delete(delete)?),
            Operation::Range(request) => {
                let read = RangeRead {
                    view: self.writer.txn,
                    rows: self.writer.rows,
                    request,
                };
                return read_range(read, self.writer.state, &mut self.room);
            }
            Operation::Txn(_) => unreachable!("`run` descends into nested transactions"),
        }
        Ok(response)
    }

    fn put(&mut self, put: &PutRequest) -> Result<PutResponse, Stop> {
        let (view, rows) = (&*self.writer.txn, self.writer.rows);
        let old = rows.head(view, &put.key)?.filter(Record::is_live);
        // An earlier operation of the transaction may have deleted the key.
        if old.is_none() && (put.ignore_value || put.ignore_lease) {
            return Err(Error::KeyNotFound.into());
        }
        let needed = old.filter(|_| put.prev_kv || put.ignore_value);
        let previous = needed
            .map(|old| rows.version(view, &put.key, old.id))
            .transpose()?;
        let value = previous
            .as_ref()
            .filter(|_| put.ignore_value)
            .map_or(&put.value, |pair| &pair.value);
        let lease = old
            .filter(|_| put.ignore_lease)
            .map_or(put.lease, |old| old.lease);
        self.writer.put(&put.key, old, value, lease);
        let previous = previous.filter(|_| put.prev_kv);
        Ok(PutResponse {
            header: header(self.writer.state.revision),
            prev_kv: previous.map(|pair| self.room.take_pair(pair)).transpose()?,
        })
    }

    fn delete(&mut self, delete: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Stop> {
        let rows = self.writer.rows;
        let (mut from, mut deleted, mut prev_kvs) = (Some(delete.key.to_vec()), 0_i64, Vec::new());
        // With `prev_kv`, the limit on the response already bounds the keys. They are then all read first, so that a
        // call which exceeds it fails before it has written much.
        let step = if delete.prev_kv {
            usize::MAX
        } else {
            DELETES_PER_STEP
        };
        while let Some(first) = from {
            let (view, mut doomed) = (&*self.writer.txn, Vec::new());
            for found in live(view, rows, Keys::of(&first, &delete.range_end), 0, false).take(step) {
                let (key, record) = found?;
                // Log entries of old cluster versions have no budget. They were applied in memory, and must keep that
                // limit.
                self.deleted_bytes += DELETE_BYTES + 4 * key.len();
                if self.deleted_bytes > limits::current().sources && view.budget().is_none() {
                    return Err(Error::WriteTooLarge.into());
                }
                if delete.prev_kv {
                    prev_kvs.push(self.room.take_pair(rows.version(view, &key, record.id)?)?);
                }
                doomed.push((key, record));
            }
            from = doomed.get(step - 1).map(|(last, _)| successor(last));
            deleted += doomed.len() as i64;
            (doomed.iter()).for_each(|(key, record)| self.writer.delete(key, *record));
        }
        self.writer.txn.refund(deleted.cast_unsigned() * ROWS_PER_DELETE);
        Ok(DeleteRangeResponse {
            header: header(self.writer.state.revision),
            deleted,
            prev_kvs,
        })
    }
}
