//! Simulated clients that create, use and delete named key spaces of etcd again and again, so that their shards are split
//! off and merged under faults.
//!
//! A named key space is a separate etcd for one *tenant*. Each creation gives it a new id. The clients check that it begins
//! empty, lasts until it is deleted, and ignores writes that carry an old id.

use bytes::Bytes;
use prost::Message;
use quorate_client_core::Effect;
use quorate_model_etcd::messages::etcd::{Empty, PutRequest, RangeRequest, TxnRequest, TxnResponse};
use quorate_model_etcd::messages::inner::{Create, State};
use quorate_model_etcd::{Error, Read, Write, decode_answer};
use quorate_proto::ForwardBody;

use super::link::SimLink;
use crate::violation::Violation;

/// The names sort next to each other, and one is a prefix of another, which tests the borders between key spaces.
pub(super) const NAMES: [&str; 3] = ["a", "a.b", "b"];
const THINK_US: u64 = 400_000;

const LASTS: &str = "a key space lasts until it is deleted";
const IS_APART: &str = "a key space has only its own keys";

/// Repeats a call until it is answered. `None` once the load is to end.
async fn ask<M: Message + Default>(link: &SimLink, body: ForwardBody) -> Option<Result<M, Error>> {
    while link.think(THINK_US).await {
        if let Ok(answer) = link.ask(Effect::Plain, &body).await {
            return Some(decode_answer(answer));
        }
    }
    None
}

/// The only client of one name.
pub(super) async fn tenant(link: SimLink, name: &'static str) -> Result<(), Violation> {
    let mut deleted = Vec::new();
    while let Some(id) = one_life(&link, name, &deleted).await {
        deleted.push(id?);
        link.shared().counts.etcd_deletions += 1;
        link.think(8 * THINK_US).await;
    }
    Ok(())
}

/// Returns the id of the key space that it has deleted, or `None` once the load is to end.
async fn one_life(link: &SimLink, name: &str, deleted: &[u64]) -> Option<Result<u64, Violation>> {
    let address = name.as_bytes();
    let id = loop {
        // Other results are not checked, because an earlier attempt may have created the key space.
        if ask::<State>(link, Write::Create(Create::default()).body(address)).await?
            != Err(Error::BeingDeleted)
        {
            match ask::<State>(link, Read::State(Empty {}).body(address)).await? {
                Ok(state) if state.is_unused() && !deleted.contains(&state.id) => break state.id,
                Ok(state) => return Some(Violation::err(IS_APART, format!("{name} begins as {state:?}"))),
                Err(error) => return Some(Violation::err(LASTS, format!("{name}: {error}"))),
            }
        }
    };
    let mut written = Vec::new();
    for nth in 0..link.below(10) {
        let key = Bytes::from(format!("{name}/{id}/{nth}"));
        let put = Write::Txn(TxnRequest::of(PutRequest {
            key: key.clone(),
            ..PutRequest::default()
        }));
        // Sometimes acts as a client that still uses the deleted key space's id. Its put must not show in the new one.
        let old_id = deleted.last().copied().filter(|_| link.one_in(3));
        let _ = ask::<TxnResponse>(link, put.body_with_id(address, old_id.or(Some(id)))).await?;
        written.extend(old_id.is_none().then_some(key));
        let all = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..RangeRequest::default()
        };
        let found = match ask::<TxnResponse>(
            link,
            Read::Txn(TxnRequest::of(all)).body_with_id(address, Some(id)),
        )
        .await?
        {
            Ok(response) => response.responses.into_iter().filter_map(|op| op.response_range),
            Err(error) => return Some(Violation::err(LASTS, format!("{name}: {error}"))),
        };
        let found = Vec::from_iter(found.flat_map(|range| range.kvs).map(|pair| pair.key));
        if found != written {
            return Some(Violation::err(
                IS_APART,
                format!("{found:?} instead of {written:?}"),
            ));
        }
    }
    let _ = ask::<State>(link, Write::Delete(Empty {}).body_with_id(address, Some(id))).await?;
    Some(Ok(id))
}
