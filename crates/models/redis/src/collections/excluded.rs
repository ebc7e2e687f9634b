//! The members that a difference of sets leaves out, as far as they fit into memory. The command must look up the others.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_common::txn::ROW_BYTES;
use quorate_storage::engine::EngineError;

use crate::keys::Keys;

pub(crate) struct Excluded {
    members: BTreeSet<Bytes>,
    bytes: u64,
    bytes_max: u64,
}

impl Excluded {
    pub(crate) fn new(keys: &Keys<'_, '_>) -> Self {
        Self {
            members: BTreeSet::new(),
            bytes: 0,
            bytes_max: keys.one_step_bytes(),
        }
    }

    /// Adds the members of a set, whatever their values are. Returns whether there was room for all.
    pub(crate) fn add<T>(
        &mut self,
        keys: &Keys<'_, '_>,
        mut members: impl Iterator<Item = Result<(Bytes, T), EngineError>>,
    ) -> Result<bool, EngineError> {
        while self.bytes <= self.bytes_max {
            let Some((member, _)) = members.next().transpose()? else {
                return Ok(true);
            };
            let bytes = member.len() + ROW_BYTES;
            if self.members.insert(member) {
                self.bytes += bytes as u64;
                keys.txn.note_buffer(self.bytes as usize);
            }
        }
        Ok(false)
    }

    pub(crate) fn contains(&self, member: &[u8]) -> bool {
        self.members.contains(member)
    }
}
