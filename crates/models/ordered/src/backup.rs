//! Reads a raw shard for a backup. Transactional keys need nothing of the kind: any scan reads them at a timestamp.

use bytes::Bytes;
use quorate_model_common::txn::Order;
use quorate_proto::ordered::{Column, OrderedPiece};
use quorate_storage::engine::{EngineError, View};

use crate::Shard;
use crate::rows::layout::Family;

/// Where a piece begins. The default is the beginning of any shard.
#[derive(Clone, Debug, Default)]
pub struct BackupCursor {
    column: Column,
    key: Bytes,
}

impl BackupCursor {
    /// The piece that begins here, which may have no pairs, and where the next one does.
    ///
    /// # Errors
    ///
    /// The engine's.
    pub fn read(
        &self,
        view: &dyn View,
        shard: Shard<'_>,
    ) -> Result<(OrderedPiece, Option<Self>), EngineError> {
        let (column, start) = (self.column, shard.start.max(&self.key));
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        for pair in Family::from(column).pairs(view, Shard { start, ..shard }, Order::Ascending) {
            let (key, value) = pair?;
            bytes += key.len() + value.len();
            let is_full =
                pairs.len() == OrderedPiece::PAIRS_MAX as usize || bytes > OrderedPiece::BYTES_MAX as usize;
            if is_full && !pairs.is_empty() {
                return Ok((
                    OrderedPiece::RawPairs { column, pairs },
                    Some(Self { column, key }),
                ));
            }
            pairs.push((key, value));
        }
        let next = Column::ALL.into_iter().find(|next| *next > column);
        Ok((
            OrderedPiece::RawPairs { column, pairs },
            next.map(|column| Self {
                column,
                key: Bytes::new(),
            }),
        ))
    }
}
