//! The encoding of ordered keys in a backup. Files hold these bytes for years: read `docs/internals/formats-backup.md`
//! before changing them.

use bytes::Bytes;

use super::{Column, KeyRange, Scan};
use crate::Moment;
use crate::codec::{Fixed, wire};

wire! {
    /// A piece of the ordered keys of a backup.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum OrderedPiece {
        /// A shard of `raw` begins.
        RawShard(Moment) = 1,
        /// Pairs of that shard.
        RawPairs {
            /// Their column family.
            column: Column,
            /// In ascending order.
            pairs: Vec<(Bytes, Bytes)>,
        } = 2,
        /// The snapshot of `txn` at this timestamp begins.
        Snapshot(u64 as Fixed) = 3,
        /// Pairs of that snapshot, in ascending order.
        TxnPairs(Vec<(Bytes, Bytes)>) = 4,
        /// The last piece.
        End {
            /// The number of all pairs.
            keys: u64,
            /// Their digest.
            digest: u64 as Fixed,
        } = 5,
        /// A page of etcd's key space, in the encoding of its model.
        EtcdPage(Bytes) = 6,
    }
}

impl OrderedPiece {
    /// The most pairs of a piece.
    pub const PAIRS_MAX: u32 = 1024;
    /// The most bytes of its keys and values, unless it has only one pair.
    pub const BYTES_MAX: u32 = 256 << 10;

    /// The scan that finds the pairs of one piece.
    #[must_use]
    pub fn scan(range: KeyRange) -> Scan {
        Scan {
            bytes_max: Self::BYTES_MAX,
            ..Scan::new(range, Self::PAIRS_MAX)
        }
    }
}

// A restore writes a piece in one call, in which the primary key counts once for each pair.
const _: () = assert!(
    OrderedPiece::BYTES_MAX as usize + OrderedPiece::PAIRS_MAX as usize * super::KEY_BYTES_MAX
        <= super::BATCH_BYTES_MAX
        && OrderedPiece::PAIRS_MAX as usize <= super::BATCH_KEYS_MAX
);
