//! Plugs etcd's data model into the generic store: implements [`DataModel`] by decoding each call, and passing it to the
//! functions of `quorate-model-etcd`. `offline_pieces` reads a backup from a shard that was rebuilt from an archive.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_model_etcd::messages::inner::State;
use quorate_model_etcd::{self as etcd, Error, Read, Rows, Write, id_of};
use quorate_proto::ordered::OrderedPiece;
use quorate_proto::{Answer, Call, OpaqueCall};
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, View};
use quorate_store::StoreError;
use quorate_store::plugin::{DataModel, KeyRanges, Leader, ReadAnswer, ShardData};
use quorate_store::replay::Replay;

use crate::leader::EtcdLeader;

/// etcd's model.
#[derive(Debug)]
pub struct Etcd;

fn rows_of(shard: ShardData<'_>) -> Rows {
    Rows::new(shard.prefix(), shard.span.start_key())
}

/// The state of a shard's key space, if it has one.
///
/// # Errors
/// If the engine cannot be read, or the row is damaged.
pub fn stored_state(view: &dyn View, shard: ShardData<'_>) -> Result<Option<State>, EngineError> {
    rows_of(shard).state(view)
}

/// A call, and the id that it names.
fn decode<T>(
    shard: ShardData<'_>,
    call: Call<'_>,
    decode: fn(&OpaqueCall) -> Option<T>,
) -> Result<(T, Option<u64>), Error> {
    match call {
        Call::Opaque(call) if call.at == *shard.span.start() => Ok((
            decode(call).ok_or(Error::Malformed)?,
            id_of(call.kind, &call.data),
        )),
        _ => Err(Error::UnknownKeySpace),
    }
}

/// The pieces of a backup of a shard that an archive's replay has rebuilt. There are none if the shard has no key space, or
/// one whose restore or import was unfinished.
pub fn offline_pieces(
    replay: &Replay,
    shard: ShardId,
) -> impl Iterator<Item = Result<OrderedPiece, StoreError>> {
    let (view, data) = replay.rows(shard);
    let mut cursor = Some(Bytes::new());
    std::iter::from_fn(
        move || match etcd::backup_page(view, &rows_of(data), &cursor.take()?) {
            Ok((page, _)) if page.revision == 0 || page.is_unfinished => None,
            Ok((page, next)) => {
                cursor = next;
                Some(Ok(page.into_piece()))
            }
            Err(error) => Some(Err(error.into())),
        },
    )
}

impl DataModel for Etcd {
    fn apply(
        &self,
        txn: &mut Txn<'_>,
        shard: ShardData<'_>,
        stamp_ms: u64,
        call: Call<'_>,
    ) -> Result<Answer, EngineError> {
        match decode(shard, call, Write::decode) {
            Ok((write, id)) => etcd::apply(txn, &rows_of(shard), id, stamp_ms, &write),
            Err(error) => Ok(error.into()),
        }
    }

    fn read(&self, view: &dyn View, shard: ShardData<'_>, call: Call<'_>) -> Result<ReadAnswer, EngineError> {
        Ok(match decode(shard, call, Read::decode) {
            Ok((read, id)) => match etcd::read(view, &rows_of(shard), id, &read)? {
                (answer, true) => ReadAnswer::AtNextChange(answer),
                (answer, false) => ReadAnswer::Now(answer),
            },
            Err(error) => ReadAnswer::Now(error.into()),
        })
    }

    fn lead(&self) -> Option<Box<dyn Leader>> {
        Some(Box::<EtcdLeader>::default())
    }

    fn describe(&self, call: &OpaqueCall) -> Option<(String, Vec<Bytes>)> {
        let (what, keys) = match Write::decode(call)? {
            Write::Txn(txn) => ("a transaction, put or delete".to_owned(), txn.written_keys()),
            Write::Revoke(revoke) => (format!("the revocation of lease {:016x}", revoke.id), Vec::new()),
            Write::Expire(expire) => {
                let ids = expire.leases.iter().map(|lease| format!("{:016x}", lease.id));
                (
                    format!(
                        "the expiry of leases, such as {}",
                        Vec::from_iter(ids.take(8)).join(", ")
                    ),
                    Vec::new(),
                )
            }
            _ => return None,
        };
        Some((format!("{what} at {}", call.at), keys))
    }

    fn owns_borders(&self) -> bool {
        true
    }

    fn ranges(&self, shard: ShardData<'_>) -> KeyRanges {
        vec![Rows::of_names(
            &shard.prefix(),
            shard.span.start_key(),
            shard.span.end_key(),
        )]
    }

    fn key_of_row(&self, row: &[u8]) -> Option<Vec<u8>> {
        etcd::name_of_row(row)
    }

    /// All rows of a key space have its name, so a split or a merge has nothing to divide or to join.
    fn split(&self, _: &mut Txn<'_>, _: ShardData<'_>, _: ShardData<'_>) -> Result<(), EngineError> {
        Ok(())
    }

    fn merge(&self, _: &mut Txn<'_>, _: ShardData<'_>, _: ShardData<'_>) -> Result<(), EngineError> {
        Ok(())
    }

    fn backup_page(
        &self,
        view: &dyn View,
        shard: ShardData<'_>,
        cursor: &Bytes,
    ) -> Result<(Bytes, Option<Bytes>), EngineError> {
        let (page, next) = etcd::backup_page(view, &rows_of(shard), cursor)?;
        let mut piece = Vec::new();
        page.into_piece().encode(&mut piece);
        Ok((piece.into(), next))
    }
}
