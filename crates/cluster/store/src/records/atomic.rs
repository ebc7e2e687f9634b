//! This store's copy of the setting that makes writes over several slots atomic.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair, View};

use super::descriptor::damaged;

const ROW: &[u8] = b"va";
const FORMAT: u8 = 1;

pub(crate) fn load(view: &dyn View) -> Result<Option<bool>, EngineError> {
    match view.get(ROW)?.as_deref() {
        None => Ok(None),
        Some(&[FORMAT, is_on @ (0 | 1)]) => Ok(Some(is_on == 1)),
        Some(_) => Err(damaged("setting's")),
    }
}

pub(crate) fn record(is_on: bool) -> Pair {
    (Bytes::from_static(ROW), vec![FORMAT, is_on.into()].into())
}
