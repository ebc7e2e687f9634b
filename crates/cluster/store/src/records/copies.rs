//! The engine record of how recent the cluster's *copies* are: its archive (a continuous backup of the logs)
//! and its last backup. After a restart, the store knows from it which log entries the archive still needs.
//! `control/copies.rs` keeps it current.

use bytes::Bytes;
use quorate_proto::{Copies, decode_copies, encode_copies};
use quorate_storage::engine::{EngineError, Pair, View};

use super::descriptor::damaged;

const ROW: &[u8] = b"vc";

pub(crate) fn load(view: &dyn View) -> Result<Copies, EngineError> {
    match view.get(ROW)? {
        None => Ok(Copies::default()),
        Some(value) => decode_copies(&value).map_err(|_| damaged("archive's")),
    }
}

pub(crate) fn record(copies: &Copies) -> Pair {
    let mut value = Vec::new();
    encode_copies(&mut value, copies);
    (Bytes::from_static(ROW), value.into())
}
