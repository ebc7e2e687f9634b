//! The checks of an etcd request that do not depend on stored data. They run before it is sent to the shard.

use std::collections::BTreeSet;

use quorate_proto::limits;
use quorate_proto::ordered::Limit;

use crate::error::Error;
use crate::keys::Keys;
use crate::messages::etcd::{
    KeyValue, PutRequest, RangeRequest, RequestOp, SortOrder, SortTarget, TxnRequest,
};
use crate::txn::Operation;

/// The most transactions within each other, besides the outermost. The response to a deeper one could not be decoded.
const DEPTH_MAX: usize = 48;

pub(crate) fn require(condition: bool, error: Error) -> Result<(), Error> {
    condition.then_some(()).ok_or(error)
}

/// Checks a request for a range.
///
/// # Errors
/// The first rule that it breaks.
pub fn check_range(request: &RangeRequest) -> Result<(), Error> {
    require(!request.key.is_empty(), Error::EmptyKey)?;
    let is_known = (SortOrder::NONE..=SortOrder::DESCEND).contains(&request.sort_order)
        && (SortTarget::KEY..=SortTarget::VALUE).contains(&request.sort_target);
    require(is_known, Error::InvalidSort)
}

/// Checks that a key can be stored.
pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    require(!key.is_empty(), Error::EmptyKey)?;
    require(key.len() <= limits::current().ordered_key, Error::KeyTooLong)
}

/// Checks the sizes of a pair that comes from elsewhere.
pub(crate) fn check_pair(pair: &KeyValue) -> Result<(), Error> {
    check_key(&pair.key)?;
    Limit::Value
        .check(pair.value.len())
        .map_err(|_| Error::RequestTooLarge)
}

fn check_put(request: &PutRequest) -> Result<(), Error> {
    check_key(&request.key)?;
    require(
        !request.ignore_value || request.value.is_empty(),
        Error::ValueProvided,
    )?;
    require(!request.ignore_lease || request.lease == 0, Error::LeaseProvided)
}

/// Checks a transaction. Each of its three lists may have `ops_max` items, and a nested transaction what the longest of
/// them leaves.
///
/// # Errors
/// The first rule that it breaks.
pub fn check_txn(txn: &TxnRequest, ops_max: usize) -> Result<(), Error> {
    check_operations(txn, ops_max, DEPTH_MAX)?;
    for branch in [&txn.success, &txn.failure] {
        if branch.len() > 1 || branch.iter().any(|op| op.request_txn.is_some()) {
            changes_of(branch)?;
        }
    }
    Ok(())
}

fn check_operations(txn: &TxnRequest, ops_max: usize, depth_max: usize) -> Result<(), Error> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = ops_max.checked_sub(longest).ok_or(Error::TooManyOps)?;
    require(
        txn.compare.iter().all(|compare| !compare.key.is_empty()),
        Error::EmptyKey,
    )?;
    (txn.success.iter().chain(&txn.failure)).try_for_each(|op| match op.operation()? {
        Operation::Range(range) => check_range(range),
        Operation::Put(put) => check_put(put),
        Operation::Delete(delete) => require(!delete.key.is_empty(), Error::EmptyKey),
        Operation::Txn(nested) => {
            check_operations(nested, left, depth_max.checked_sub(1).ok_or(Error::TooManyOps)?)
        }
    })
}

/// What a branch may put and delete.
#[derive(Default)]
struct Changes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<Keys<'a>>,
}

impl<'a> Changes<'a> {
    fn put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        let is_deleted = self.deletes.iter().any(|keys| keys.contains(key));
        require(!is_deleted && self.puts.insert(key), Error::DuplicateKey)
    }
}

/// Fails if a branch may put a key twice, or put and delete it.
///
/// etcd lets two such cases pass, and applications may rely on that: a range without an end, and a nested transaction
/// that deletes what an earlier one has put. So one revision can have several events of a key.
fn changes_of(branch: &[RequestOp]) -> Result<Changes<'_>, Error> {
    let operations = || branch.iter().flat_map(RequestOp::operation);
    let mut all = Changes::default();
    for operation in operations() {
        if let Operation::Delete(delete) = operation {
            let keys = Keys::of(&delete.key, &delete.range_end);
            all.deletes
                .extend(Some(keys).filter(|keys| !matches!(keys, Keys::From(_))));
        }
    }
    for operation in operations() {
        if let Operation::Txn(nested) = operation {
            // Only one of its branches runs, so they may put the same keys.
            let (success, failure) = (changes_of(&nested.success)?, changes_of(&nested.failure)?);
            success
                .puts
                .union(&failure.puts)
                .try_for_each(|key| all.put(key))?;
            all.deletes
                .extend(success.deletes.into_iter().chain(failure.deletes));
        }
    }
    for operation in operations() {
        if let Operation::Put(put) = operation {
            all.put(&put.key)?;
        }
    }
    Ok(all)
}
