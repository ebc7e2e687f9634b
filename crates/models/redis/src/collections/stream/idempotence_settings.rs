//! What a stream's head stores about idempotent producers (XADD with IDMP). Their messages are rows: see `idempotence`.

use bytes::Buf as _;
use quorate_storage::engine::EngineError;

use super::codec::{Decoder, damaged};
use super::id::Id;

/// A stream's settings and counters for idempotent producers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Idempotence {
    /// For how long a message is remembered.
    pub(crate) duration_s: u32,
    /// How many messages of each producer are remembered.
    pub(crate) messages_max: u32,
    /// How many messages were ever added, and how many were recognized as duplicates.
    pub(crate) added: u64,
    pub(crate) duplicates: u64,
    /// How many producers have rows, including expired ones.
    pub(super) producers: u64,
}

impl Default for Idempotence {
    fn default() -> Self {
        Self {
            duration_s: 100,
            messages_max: 100,
            added: 0,
            duplicates: 0,
            producers: 0,
        }
    }
}

impl Idempotence {
    /// The greatest settings that Redis takes. The least are 1.
    pub(crate) const DURATION_S_MAX: u32 = 86_400;
    pub(crate) const MESSAGES_MAX: u32 = 10_000;

    pub(crate) fn is_valid(&self) -> bool {
        (1..=Self::DURATION_S_MAX).contains(&self.duration_s)
            && (1..=Self::MESSAGES_MAX).contains(&self.messages_max)
    }

    pub(super) fn decode(from: &mut Decoder) -> Result<Self, EngineError> {
        let mut setting = || from.0.try_get_u32_le().map_err(|_| damaged());
        let (duration_s, messages_max) = (setting()?, setting()?);
        Ok(Self {
            duration_s,
            messages_max,
            added: from.number()?,
            duplicates: from.number()?,
            producers: from.number()?,
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(
            [self.duration_s, self.messages_max]
                .map(u32::to_le_bytes)
                .as_flattened(),
        );
        out.extend_from_slice(
            [self.added, self.duplicates, self.producers]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
    }

    /// The lowest id of an entry whose message has not expired.
    pub(super) fn first_live(&self, now_ms: u64) -> Id {
        Id::new((now_ms + 1).saturating_sub(u64::from(self.duration_s) * 1000), 0)
    }
}
