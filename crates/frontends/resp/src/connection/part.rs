//! A request before the session (a connection's state) has given it an id, a timeout and a routing mode.

use quorate_proto::ForwardBody;
use quorate_storage::ShardId;
use quorate_store::Target;

use crate::wire::Args;

/// What to ask of the store, and where to send it: a command's only request, or one of several.
pub(crate) struct Part {
    pub(crate) target: Target,
    pub(crate) body: ForwardBody,
}

impl Part {
    /// A request for the shard that has this slot.
    #[inline]
    pub(crate) fn to_slot(slot: u16, body: ForwardBody) -> Self {
        Self {
            target: Target::Slot(slot),
            body,
        }
    }

    /// A request for a shard, by its id.
    pub(crate) fn to_shard(shard: ShardId, body: ForwardBody) -> Self {
        Self {
            target: Target::Shard(shard),
            body,
        }
    }
}

/// Builds the request with this index from a command's arguments.
pub(crate) type MakePart = fn(&Args, usize) -> Part;
