//! TiKV's raw calls.

use bytes::Bytes;
use quorate_proto::KeySpace::Raw;
use quorate_proto::ordered::{Column, KeyRange, OrderedAnswer, OrderedRead, OrderedWrite, Scan};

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

pub(crate) async fn batch_get(
    session: &Session,
    request: pb::RawBatchGetRequest,
) -> Result<pb::RawBatchGetResponse, Error> {
    let scope = Scope::new(session, Raw, request.context)?;
    let read = OrderedRead::RawGet {
        column: column(&request.cf)?,
        keys: request.keys,
    };
    Ok(pb::RawBatchGetResponse {
        pairs: scope.get(read).await?,
        region_error: None,
    })
}

pub(crate) async fn put(session: &Session, request: pb::RawPutRequest) -> Result<(), Error> {
    refuse_ttl(request.ttl)?;
    let changes = vec![(request.key, Some(request.value))];
    write(session, request.context, &request.cf, changes).await
}

pub(crate) async fn batch_put(session: &Session, request: pb::RawBatchPutRequest) -> Result<(), Error> {
    refuse_ttl(request.ttls.into_iter().fold(request.ttl, u64::max))?;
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

pub(crate) async fn scan(
    session: &Session,
    request: pb::RawScanRequest,
) -> Result<pb::RawScanResponse, Error> {
    let (mut scope, column) = (Scope::new(session, Raw, request.context)?, column(&request.cf)?);
    let range = KeyRange::new(request.start_key, request.end_key);
    let scan = Scan {
        is_reverse: request.reverse,
        keys_only: request.key_only,
        ..Scan::new(range, request.limit)
    };
    let kvs = scope
        .scan(scan, &|scan| OrderedRead::RawScan { column, scan })
        .await?;
    Ok(pb::RawScanResponse {
        kvs,
        region_error: None,
    })
}

pub(crate) async fn batch_scan(
    session: &Session,
    request: pb::RawBatchScanRequest,
) -> Result<pb::RawBatchScanResponse, Error> {
    let (mut scope, column) = (Scope::new(session, Raw, request.context)?, column(&request.cf)?);
    let (mut kvs, mut ranges) = (Vec::new(), request.ranges.into_iter().peekable());
    while let Some(range) = ranges.next() {
        // As in TiKV, a range without an end stops where the next one starts.
        let end = match ranges.peek() {
            Some(next) if range.end_key.is_empty() => next.start_key.clone(),
            _ => range.end_key,
        };
        let range = KeyRange::new(range.start_key, end);
        let scan = Scan {
            is_reverse: request.reverse,
            keys_only: request.key_only,
            ..Scan::new(range, request.each_limit)
        };
        kvs.extend(
            scope
                .scan(scan, &|scan| OrderedRead::RawScan { column, scan })
                .await?,
        );
    }
    Ok(pb::RawBatchScanResponse {
        kvs,
        region_error: None,
    })
}

pub(crate) async fn compare_and_swap(
    session: &Session,
    request: pb::RawCASRequest,
) -> Result<pb::RawCASResponse, Error> {
    refuse_ttl(request.ttl)?;
    let scope = Scope::new(session, Raw, request.context)?;
    let write = OrderedWrite::RawCompareAndSwap {
        column: column(&request.cf)?,
        key: request.key,
        expected: (!request.previous_not_exist).then_some(request.previous_value),
        value: Some(request.value),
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

fn column(name: &str) -> Result<Column, Error> {
    Column::named(name.as_bytes())
        .ok_or_else(|| Error::invalid("the column families are default, write and lock"))
}

fn refuse_ttl(ttl: u64) -> Result<(), Error> {
    if ttl == 0 {
        Ok(())
    } else {
        Err(Error::invalid("raw keys cannot have a TTL"))
    }
}
