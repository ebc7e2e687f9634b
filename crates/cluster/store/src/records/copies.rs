//! This store's note of how recent the cluster's archive and last backup are.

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
