//! Put, Range and Txn of etcd's service `etcdserverpb.KV`, with the fields that the load needs.

use crate::channel::Channel;
use crate::work::add;
use bytes::Bytes;
use prost::Message;
use tonic::Status;

#[derive(Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    range_end: Bytes,
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(int64, optional, tag = "6")]
    mod_revision: Option<i64>,
}

#[derive(Message)]
struct RequestOp {
    #[prost(message, tag = "1")]
    range: Option<RangeRequest>,
    #[prost(message, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    responses: Vec<ResponseOp>,
}

#[derive(Message)]
struct ResponseOp {
    #[prost(message, tag = "1")]
    range: Option<RangeResponse>,
}

/// The target of a comparison of `mod_revision`.
const MOD: i32 = 2;

pub async fn put(channel: &mut Channel, key: Bytes, value: Bytes) -> Result<(), Status> {
    channel
        .call("/etcdserverpb.KV/Put", PutRequest { key, value })
        .await
}

/// How many pairs there are. Without an end it is one key.
pub async fn range(
    channel: &mut Channel,
    key: Bytes,
    range_end: Bytes,
    serializable: bool,
) -> Result<usize, Status> {
    let request = RangeRequest {
        key,
        range_end,
        serializable,
    };
    let found: RangeResponse = channel.call("/etcdserverpb.KV/Range", request).await?;
    Ok(found.kvs.len())
}

/// Reads both accounts in one call, and writes them in another unless they have changed.
pub async fn transfer(channel: &mut Channel, from: Bytes, to: Bytes) -> Result<(), Status> {
    let get = |key: &Bytes| RequestOp {
        range: Some(RangeRequest {
            key: key.clone(),
            ..Default::default()
        }),
        put: None,
    };
    let read = TxnRequest {
        compare: Vec::new(),
        success: vec![get(&from), get(&to)],
    };
    let read: TxnResponse = channel.call("/etcdserverpb.KV/Txn", read).await?;
    let mut write = TxnRequest::default();
    for (response, (key, amount)) in read.responses.into_iter().zip([(from, -1), (to, 1)]) {
        let found = response.range.unwrap_or_default().kvs.pop().unwrap_or_default();
        write.compare.push(Compare {
            target: MOD,
            key: key.clone(),
            mod_revision: Some(found.mod_revision),
        });
        write.success.push(RequestOp {
            range: None,
            put: Some(PutRequest {
                key,
                value: add(&found.value, amount),
            }),
        });
    }
    let written: TxnResponse = channel.call("/etcdserverpb.KV/Txn", write).await?;
    if written.succeeded {
        Ok(())
    } else {
        Err(Status::aborted("conflict"))
    }
}
