//! etcd's puts, deletes, transactions and compaction. A put or a delete runs as a transaction with one
//! operation.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorate_model_etcd::messages::etcd::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, Done, PutRequest, PutResponse, RequestOp,
    ResponseOp, TxnRequest, TxnResponse,
};
use quorate_model_etcd::messages::inner::State;
use quorate_model_etcd::{Error, Operation, Read, Write, check_txn};
use quorate_tikv::transport::decode;
use tonic::Status;

use crate::errors::refusal;
use crate::leases;
use crate::session::{Session, revision_of};

/// The most comparisons and operations at all depths of a transaction, unless one list may have more.
const ITEMS_MAX: usize = 1 << 14;
/// The number of the field by which an operation is a transaction.
pub(crate) const NESTED: u32 = 4;

pub(crate) async fn txn(session: &Session, request: TxnRequest) -> Result<TxnResponse, Status> {
    let options = &session.server.options;
    check_txn(&request, options.txn_ops_max).map_err(refusal)?;
    let mut response: TxnResponse = if !request.may_write() {
        let is_serializable =
            |operation: Operation<'_>| matches!(operation, Operation::Range(range) if range.serializable);
        let may_be_stale =
            request.any(&is_serializable) && !request.any(&|operation| !is_serializable(operation));
        match may_be_stale {
            true => {
                session
                    .read_serializable(Read::Txn(request), session.nearest(), |txn: &TxnResponse| {
                        revision_of(&txn.header)
                    })
                    .await?
            }
            false => session.read_linearizable(Read::Txn(request)).await?,
        }
    } else if request.encoded_len() <= options.request_bytes_max {
        let mut attached = BTreeSet::new();
        add_leases(&request, &mut attached);
        // Whoever attaches a key to a lease must be allowed to write the keys that it has already.
        for lease in attached {
            leases::check_keys(session, lease).await?;
        }
        session.write(Write::Txn(request)).await?
    } else {
        return Err(refusal(Error::RequestTooLarge));
    };
    session.complete(&mut response.header);
    Ok(response)
}

/// Adds the leases that the puts of a transaction name.
fn add_leases(txn: &TxnRequest, leases: &mut BTreeSet<i64>) {
    for operation in txn
        .success
        .iter()
        .chain(&txn.failure)
        .flat_map(RequestOp::operation)
    {
        match operation {
            Operation::Put(put) if put.lease != 0 => _ = leases.insert(put.lease),
            Operation::Txn(nested) => add_leases(nested, leases),
            _ => {}
        }
    }
}

/// Counts the operations before it decodes them, because one of two bytes takes hundreds in memory.
pub(crate) async fn encoded_txn(session: &Session, request: Bytes) -> Result<TxnResponse, Status> {
    let mut left = ITEMS_MAX.max(3 * session.server.options.txn_ops_max);
    if request.len() > 2 * left {
        count_items(&request, &mut left).ok_or_else(|| refusal(Error::TooManyOps))?;
    }
    txn(session, decode(request)?).await
}

/// Subtracts the items of an encoded transaction from `left`. `None` if there are more.
fn count_items(txn: &[u8], left: &mut usize) -> Option<()> {
    let mut txns = vec![txn];
    while let Some(txn) = txns.pop() {
        for (number, item) in fields(txn) {
            *left = left.checked_sub(1)?;
            // Field 1 of a transaction has the comparisons. The others have operations, which may be
            // transactions.
            let nested = fields(item).filter(|(inner, _)| number != 1 && *inner == NESTED);
            txns.extend(nested.map(|(_, nested)| nested));
        }
    }
    Some(())
}

/// The operations in both branches of an encoded transaction, each with its field's number in a `RequestOp`. Nested
/// transactions are not entered.
pub(crate) fn operations(txn: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    let items = fields(txn).filter(|(number, _)| *number != 1);
    items.flat_map(|(_, item)| fields(item))
}

/// The fields of a message that have a length, up to the first that is malformed.
pub(crate) fn fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let (number, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((number, message.split_off(..length)?));
            }
            skip_field(kind, number, &mut message, DecodeContext::default()).ok()?;
        }
    })
}

async fn only(session: &Session, operation: impl Into<RequestOp>) -> Result<ResponseOp, Status> {
    let mut response = txn(session, TxnRequest::of(operation)).await?;
    Ok(response.responses.pop().unwrap_or_default())
}

pub(crate) async fn put(session: &Session, request: PutRequest) -> Result<PutResponse, Status> {
    let mut response = only(session, request).await?.response_put.unwrap_or_default();
    session.complete(&mut response.header);
    Ok(response)
}

pub(crate) async fn delete(
    session: &Session,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Status> {
    let mut response = only(session, request)
        .await?
        .response_delete_range
        .unwrap_or_default();
    session.complete(&mut response.header);
    Ok(response)
}

/// `physical` makes no difference: no read can tell whether the old rows are removed yet.
pub(crate) async fn compact(session: &Session, request: CompactionRequest) -> Result<Done, Status> {
    let state: State = session.write(Write::Compact(request)).await?;
    Ok(Done {
        header: session.header(state.revision),
    })
}
