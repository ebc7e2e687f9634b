//! The encodings of the controller's answers: a version byte, followed by a list.

use bytes::Bytes;

use crate::codec::{DecodeError, Reader, Usual, Wire, only, put_list, put_varint};
use crate::stored::META_VERSION;
use crate::{
    CLUSTER_VERSION_FIRST, LossRow, MoveRow, OperationRow, PlannedMove, Registered, ShardRow, StoreRecord,
    StoreRow,
};

macro_rules! answers {
    ($($query:ident: $row:ident, $what:literal, $encode:ident, $decode:ident;)+) => {$(
        #[doc = concat!(
            "The bytes of an answer to [`", stringify!($query), "`](crate::ControlQuery::", stringify!($query), ").",
        )]
        #[must_use]
        pub fn $encode(rows: &[$row]) -> Bytes {
            encode_list(rows)
        }

        #[doc = concat!("Reads what [`", stringify!($encode), "`] wrote; byte strings in it are slices of `source`.")]
        ///
        /// # Errors
        /// Anything but exactly one list, of a version this build knows.
        pub fn $decode(source: &Bytes) -> Result<Vec<$row>, DecodeError> {
            let mut reader = Reader::new(source);
            reader.version("version of an answer", META_VERSION)?;
            only(reader, $what)
        }
    )+};
}

answers! {
    Stores: StoreRow, "stores", encode_store_rows, decode_store_rows;
    Shards: ShardRow, "shards", encode_shards, decode_shards;
    Plan: PlannedMove, "plan", encode_plan, decode_plan;
    Moves: MoveRow, "moves", encode_moves, decode_moves;
    Operations: OperationRow, "operations", encode_operations, decode_operations;
    Losses: LossRow, "losses", encode_losses, decode_losses;
}

fn encode_list<T: Wire>(rows: &[T]) -> Bytes {
    let mut out = vec![META_VERSION];
    put_list::<T, Usual>(&mut out, rows.iter());
    out.into()
}

/// Version byte of a list of stores with the cluster's version and the number of replicas before it.
const STORES_AND_VERSION: u8 = META_VERSION + 1;

/// The bytes of an answer to [`ControlCommand::Register`](crate::ControlCommand::Register) in a cluster of the first version.
#[must_use]
pub fn encode_stores(stores: &[StoreRecord]) -> Bytes {
    encode_list(stores)
}

/// Encodes an answer to [`ControlCommand::Register`](crate::ControlCommand::Register). Sessions store it, so
/// before the first switch it keeps the encoding of [`encode_stores`].
#[must_use]
pub fn encode_registered(registered: &Registered) -> Bytes {
    if registered.version <= CLUSTER_VERSION_FIRST {
        return encode_stores(&registered.stores);
    }
    let mut out = vec![STORES_AND_VERSION];
    put_varint(&mut out, u64::from(registered.version));
    put_varint(&mut out, u64::from(registered.replicas.unwrap_or(0)));
    put_list::<StoreRecord, Usual>(&mut out, registered.stores.iter());
    out.into()
}

/// Reads what [`encode_registered`] wrote; byte strings in it are slices of `source`.
///
/// # Errors
/// Anything but exactly one answer, of a version this build knows.
pub fn decode_registered(source: &Bytes) -> Result<Registered, DecodeError> {
    let mut reader = Reader::new(source);
    let (version, replicas) = match reader.version("stores version", STORES_AND_VERSION)? {
        STORES_AND_VERSION => {
            let version = reader.varint("version of the cluster")?;
            let replicas: u8 = reader.varint("replicas")?;
            (version, Some(replicas).filter(|replicas| *replicas > 0))
        }
        _ => (CLUSTER_VERSION_FIRST, None),
    };
    Ok(Registered {
        version,
        replicas,
        stores: only(reader, "stores")?,
    })
}

/// Like [`decode_registered`], but returns only the stores.
///
/// # Errors
/// As [`decode_registered`].
pub fn decode_stores(source: &Bytes) -> Result<Vec<StoreRecord>, DecodeError> {
    decode_registered(source).map(|registered| registered.stores)
}
