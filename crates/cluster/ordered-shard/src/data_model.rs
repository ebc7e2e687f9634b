//! Plugs TiKV's two key spaces, `raw` and `txn`, into the generic store: implements [`DataModel`] by passing each call to
//! the functions of `quorate-model-ordered`.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_model_common::layout::HEADER_BYTES;
use quorate_model_ordered::{self as ordered, BackupCursor, Shard};
use quorate_proto::{Answer, Call};
use quorate_storage::engine::{EngineError, View};
use quorate_store::plugin::{DataModel, KeyRanges, Leader, ReadAnswer, ShardData};

use crate::one_phase::OnePhaseCommits;

/// TiKV's model, for both of its key spaces.
#[derive(Debug)]
pub struct Ordered;

/// A shard as the functions of `quorate-model-ordered` take it.
pub(crate) fn shard_of(data: ShardData<'_>) -> Shard<'_> {
    Shard {
        space: data.space,
        start: data.span.start_key(),
        end: data.span.end_key(),
    }
}

impl DataModel for Ordered {
    fn apply(
        &self,
        txn: &mut Txn<'_>,
        shard: ShardData<'_>,
        _stamp_ms: u64,
        call: Call<'_>,
    ) -> Result<Answer, EngineError> {
        match call {
            Call::Write(write) => ordered::apply(txn, shard_of(shard), write).map(Answer::from),
            Call::Read(_) | Call::Opaque(_) => Ok(Answer::Nil),
        }
    }

    fn read(&self, view: &dyn View, shard: ShardData<'_>, call: Call<'_>) -> Result<ReadAnswer, EngineError> {
        Ok(ReadAnswer::Now(match call {
            Call::Read(read) => ordered::read(view, shard_of(shard), read)?.into(),
            Call::Write(_) | Call::Opaque(_) => Answer::Nil,
        }))
    }

    fn lead(&self) -> Option<Box<dyn Leader>> {
        Some(Box::<OnePhaseCommits>::default())
    }

    fn ranges(&self, shard: ShardData<'_>) -> KeyRanges {
        ordered::ranges(shard_of(shard)).collect()
    }

    fn key_of_row(&self, row: &[u8]) -> Option<Vec<u8>> {
        ordered::is_row_body(row.get(HEADER_BYTES..)?).then(|| ordered::key_of_row(row))?
    }

    fn split(&self, txn: &mut Txn<'_>, left: ShardData<'_>, right: ShardData<'_>) -> Result<(), EngineError> {
        let both = Shard {
            end: right.span.end_key(),
            ..shard_of(left)
        };
        ordered::split(txn, both, right.span.start_key())
    }

    fn merge(&self, txn: &mut Txn<'_>, left: ShardData<'_>, right: ShardData<'_>) -> Result<(), EngineError> {
        ordered::merge(txn, shard_of(left), shard_of(right))
    }

    fn backup_page(
        &self,
        view: &dyn View,
        shard: ShardData<'_>,
        cursor: &Bytes,
    ) -> Result<(Bytes, Option<Bytes>), EngineError> {
        let (piece, next) = BackupCursor::decode(cursor).read(view, shard_of(shard))?;
        let mut page = Vec::new();
        piece.encode(&mut page);
        Ok((page.into(), next.map(|next| next.encode())))
    }
}
