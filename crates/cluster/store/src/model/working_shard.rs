//! The working copy of a shard's metadata (its descriptor and applied position) while log entries are being executed.
//! Also allocates *spaces*: the key prefixes in the engine to which a flush switches a shard.

use std::borrow::Cow;

use quorate_model_common::Space;
use quorate_model_common::layout::FIRST_STAGING_SPACE;

use super::execution::Execution;
use crate::records::descriptor::{Applied, Descriptor};
use crate::shared::Shared;

/// The shard as the entries so far have left it. The replica's own descriptor and applied index stay unchanged, so the
/// entries can still be abandoned.
pub struct WorkingShard<'a> {
    pub(crate) descriptor: Cow<'a, Descriptor>,
    pub(crate) applied: Applied,
    spaces: &'a FreshSpaces,
}

impl<'a> WorkingShard<'a> {
    #[inline]
    pub(crate) fn new(descriptor: &'a Descriptor, applied: Applied, spaces: &'a FreshSpaces) -> Self {
        Self {
            descriptor: Cow::Borrowed(descriptor),
            applied,
            spaces,
        }
    }

    /// The shard's span and key prefixes.
    #[inline]
    #[must_use]
    pub fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    /// The last entry that is completely executed, and the shard's time for the current command.
    #[inline]
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.applied
    }

    /// Empties the shard's data space in constant time, by switching to an unused key prefix.
    #[inline(never)]
    pub fn flush(&mut self, execution: &mut Execution<'_>) {
        execution.dropped.push(self.descriptor.spaces());
        let descriptor = self.descriptor.to_mut();
        (descriptor.space, descriptor.is_shared) = (self.spaces.take(), false);
    }
}

/// The next unused space. Workers and jobs share it.
#[derive(Clone, Debug)]
pub(crate) struct FreshSpaces(pub(crate) Shared<u32>);

impl FreshSpaces {
    /// Returns a space that this engine has never used.
    pub(crate) fn take(&self) -> Space {
        let mut next = self.0.lock();
        assert!(
            *next < FIRST_STAGING_SPACE.0,
            "the store has used up its key prefixes"
        );
        *next += 1;
        Space(*next - 1)
    }
}
