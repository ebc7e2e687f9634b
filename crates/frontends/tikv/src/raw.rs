//! TiKV's raw calls, apart from those that answer with many pairs, which are in `scan`.
//!
//! Raw keys have no versions and no transactions. A `Scope` checks the region (shard) that a call names, and
//! runs the call's reads and writes.

use bytes::Bytes;
use quorate_proto::KeySpace::Raw;
use quorate_proto::ordered::{Column, KeyRange, OrderedAnswer, OrderedRead, OrderedWrite};

use crate::errors::Error;
use crate::messages::kvrpcpb as pb;
use crate::scope::Scope;
use crate::session::Session;
use crate::status::unexpected_answer;

pub(crate) async fn get(session: &Session, request: pb::RawGetRequest) -> Result<pb::RawGetResponse, Error> {
    let scope = Scope::new(session, Raw, request.context)?;
    let read = OrderedRead::RawGet {
        column: column(&request.cf)?,
        keys: vec![request.key],
    };
    let pair = scope.get(read).await?.pop();
    Ok(pb::RawGetResponse {
        not_found: pair.is_none(),
        value: pair.unwrap_or_default().value,
        ..Default::default()
    })
}

pub(crate) async fn put(session: &Session, request: pb::RawPutRequest) -> Result<(), Error> {
    let changes = vec![(request.key, Some(request.value))];
    write(session, request.context, &request.cf, changes).await
}

pub(crate) async fn batch_put(session: &Session, request: pb::RawBatchPutRequest) -> Result<(), Error> {
    let changes = Vec::from_iter(request.pairs.into_iter().map(|pair| (pair.key, Some(pair.value))));
    write(session, request.context, &request.cf, changes).await
}

pub(crate) async fn delete(session: &Session, request: pb::RawDeleteRequest) -> Result<(), Error> {
    write(session, request.context, &request.cf, vec![(request.key, None)]).await
}

pub(crate) async fn batch_delete(session: &Session, request: pb::RawBatchDeleteRequest) -> Result<(), Error> {
    let changes = Vec::from_iter(request.keys.into_iter().map(|key| (key, None)));
    write(session, request.context, &request.cf, changes).await
}

pub(crate) async fn delete_range(session: &Session, request: pb::RawDeleteRangeRequest) -> Result<(), Error> {
    let (scope, column) = (Scope::new(session, Raw, request.context)?, column(&request.cf)?);
    let range = KeyRange::new(request.start_key, request.end_key);
    scope
        .write_range(range, &|range| OrderedWrite::RawDeleteRange { column, range })
        .await
}

pub(crate) async fn compare_and_swap(
    session: &Session,
    request: pb::RawCASRequest,
) -> Result<pb::RawCASResponse, Error> {
    let scope = Scope::new(session, Raw, request.context)?;
    let write = OrderedWrite::RawCompareAndSwap {
        column: column(&request.cf)?,
        key: request.key,
        expected: (!request.previous_not_exist).then_some(request.previous_value),
        value: (!request.delete).then_some(request.value),
        bytes_max: u32::MAX,
    };
    let OrderedAnswer::Swapped { succeeded, previous } = scope.write(write).await? else {
        return Err(unexpected_answer().into());
    };
    Ok(pb::RawCASResponse {
        succeed: succeeded,
        previous_not_exist: previous.is_none(),
        previous_value: previous.unwrap_or_default(),
        ..Default::default()
    })
}

async fn write(
    session: &Session,
    context: Option<pb::Context>,
    cf: &str,
    changes: Vec<(Bytes, Option<Bytes>)>,
) -> Result<(), Error> {
    let (scope, column) = (Scope::new(session, Raw, context)?, column(cf)?);
    scope
        .write(OrderedWrite::RawWrite { column, changes })
        .await
        .map(drop)
}

pub(crate) fn column(name: &str) -> Result<Column, Error> {
    Column::named(name.as_bytes())
        .ok_or_else(|| Error::invalid("the column families are default, write and lock"))
}
