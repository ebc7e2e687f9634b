//! Reads a shard of TiKV's `raw` key space piece by piece, for a backup: one column family after the other.
//! Transactional keys need no such support, since an ordinary scan at a fixed timestamp is consistent.

use bytes::Bytes;
use quorate_model_common::txn::Order;
use quorate_proto::ordered::{Column, OrderedPiece};
use quorate_storage::engine::{EngineError, View};

use crate::Shard;
use crate::rows::layout::Family;

/// The position at which the next piece begins. The default is the start of any shard.
#[derive(Clone, Debug, Default)]
pub struct BackupCursor {
    column: Column,
    key: Bytes,
}

impl BackupCursor {
    /// The cursor as bytes, which are never stored.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        [&[self.column as u8], &self.key[..]].concat().into()
    }

    /// The inverse of [`BackupCursor::encode`]. Empty bytes mean the start of a shard.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Self {
        let column = Column::ALL
            .into_iter()
            .find(|column| bytes.first() == Some(&(*column as u8)));
        column.map_or_else(Self::default, |column| Self {
            column,
            key: bytes.slice(1..),
        })
    }

    /// Reads the piece that begins here, which may be empty. Also returns the next cursor, or `None` at the end.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read.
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
