//! Allows the scheduler to merge the shards with which a cluster began (M10 in `docs/internals/rules.md`).
//!
//! A *border* is the slot at which a shard starts. Once the shard's leader has *released* it by a log entry, it counts as
//! *automatic*, and the controller's scheduler may remove it when commands cross it.

use quorate_proto::{MergeStep, Op};

use crate::host::Host;
use crate::records::descriptor::FIRST_EPOCH;
use crate::replica::Replica;
use crate::time::Times;

/// Releases the border of a shard with which the cluster began, unless the user has chosen the number of shards.
///
/// It takes a log entry, because the cluster's first nodes must begin with the same state even if their settings differ. A
/// split, a merge and an operator's request to keep the border all raise the version, so the entry cannot undo any of them.
pub(crate) fn release_first_border(host: &mut Host, replica: &mut Replica, times: Times) {
    let of = replica.descriptor();
    let is_due = host.options.automatic_first_borders
        && !of.merge_state.is_start_automatic
        && of.epoch.version == FIRST_EPOCH.version
        && of.span.has_hash_slots();
    if is_due && replica.takes_requests() && replica.applied().term == replica.raft.term() {
        // Proposes it only once in a term.
        let term = Some(replica.raft.term());
        if std::mem::replace(&mut replica.released_border_in, term) != term {
            replica.take_own_write(host, times, Op::Merge(MergeStep::ReleaseStart));
        }
    }
}
