//! Requests on TiKV's two key spaces: `raw`, a plain ordered key-value store, and `txn`, with MVCC and Percolator
//! transactions. They correspond to TiKV's raw and transactional APIs. The kind of a request determines its key space.
//!
//! The front ends send these requests for their clients. A request goes to one shard. If it names keys, all must belong
//! to that shard. If it names a range, the shard processes a bounded part and returns the rest, for which the caller
//! repeats the request.

mod answer;
mod backup;
mod limits;
mod range;
mod read;
mod wait;
mod write;

pub use answer::{Found, LockInfo, LockKind, OrderedAnswer, OrderedError, ScanPage, Stop, TxnStatus};
pub use backup::OrderedPiece;
pub use limits::{ANSWER_BYTES_MAX, BATCH_BYTES_MAX, BATCH_KEYS_MAX, KEY_BYTES_MAX, Limit, VALUE_BYTES_MAX};
pub use range::KeyRange;
pub use read::{Column, OrderedRead, ReadAt, Scan};
pub use wait::{LockWait, Ticket, WaitEdge};
pub use write::{
    Assertion, Change, CheckStatus, Guard, LockOptions, Mutation, OnePhase, OrderedWrite, PessimisticLock,
    Prewrite,
};

use bytes::Bytes;

use crate::OracleAnswer;
use crate::codec::{DecodeError, Reader, Wire, only};

macro_rules! encoded_alone {
    ($($type:ident),+) => {$(
        impl $type {
            /// Appends its bytes.
            pub fn encode(&self, out: &mut Vec<u8>) {
                self.put(out);
            }

            /// Reads what `encode` writes. Keys and values are slices of `source`.
            ///
            /// # Errors
            /// Anything but exactly one value.
            pub fn decode(source: &Bytes) -> Result<Self, DecodeError> {
                only(Reader::new(source), stringify!($type))
            }
        }
    )+};
}

encoded_alone!(
    OrderedWrite,
    OrderedRead,
    OrderedAnswer,
    OrderedPiece,
    OracleAnswer
);
