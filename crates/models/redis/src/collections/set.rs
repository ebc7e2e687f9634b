//! Sets.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::{Collection, Members};
use crate::layout::Kind;

/// A set: members whose values are empty.
#[derive(Default, Debug)]
pub(crate) struct Set(pub(crate) Members);

impl Collection for Set {
    const KIND: Kind = Kind::Set;

    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        Members::decode(payload, slot).map(Self)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn is_empty(&self) -> bool {
        self.0.len() == 0
    }
}
