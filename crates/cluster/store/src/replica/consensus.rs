//! Creates and configures the Raft core of a replica: the consensus state machine of `quorate_raft`, inside a
//! `Member` that also has its log and its waiting reads. A replica's `Descriptor` is its stored record of the
//! shard's range and members.

use quorate_member::{Log, Member};
use quorate_raft::{Config, Entry, HardState, Index, SnapshotMeta, Term};

use crate::error::StoreError;
use crate::options::StoreOptions;
use crate::pending::waiters::PendingRead;
use crate::records::descriptor::{Applied, Descriptor, FIRST};

/// A leader refuses writes while this many bytes are proposed but not applied, which bounds the memory of a
/// stuck shard. Admission control keeps clients' writes far below this limit, so it stops only the store's
/// own writes. It has room for several writes of the largest size.
const UNAPPLIED_BYTES_MAX: u64 = 512 << 20;

/// Creates the consensus core of a replica with this log. `base` is the position just before the first of
/// `entries`.
pub(crate) fn new_core(
    options: &StoreOptions,
    descriptor: &Descriptor,
    applied: Applied,
    hard_state: HardState,
    base: (Index, Term),
    entries: Vec<Entry>,
) -> Result<Member<PendingRead>, StoreError> {
    let shard = descriptor.shard;
    let log = Log::new(hard_state, snapshot_meta(descriptor, applied), base, entries);
    Member::new(shard, config(options, descriptor, applied), log)
        .map_err(|source| StoreError::Start { shard, source })
}

/// Describes the snapshot that a follower would get. Snapshots are made on demand, so that is always the applied state.
pub(crate) fn snapshot_meta(descriptor: &Descriptor, applied: Applied) -> SnapshotMeta {
    SnapshotMeta {
        index: applied.index,
        term: applied.term,
        conf_state: descriptor.conf_state.clone(),
    }
}

pub(crate) fn config(options: &StoreOptions, descriptor: &Descriptor, applied: Applied) -> Config {
    Config {
        id: descriptor.replica,
        election_ticks: options.election_ticks,
        heartbeat_ticks: options.heartbeat_ticks,
        priority: 0,
        applied: applied.index,
        max_bytes_per_message: options.append_bytes_max,
        max_committed_bytes_per_ready: 4 << 20,
        max_uncommitted_bytes: UNAPPLIED_BYTES_MAX,
        max_inflight_messages: 256,
        max_inflight_bytes: 16 << 20,
        pre_vote: true,
        check_quorum: true,
        read_only: quorate_raft::ReadOnlyOption::Safe,
        async_storage_writes: true,
        gather_appends: true,
        disable_proposal_forwarding: true,
        disable_conf_change_validation: false,
        step_down_on_removal: true,
        // Differs between replicas, so that their randomized election timeouts do.
        seed: options.seed ^ descriptor.replica.0.wrapping_mul(0x9E37_79B9_7F4A_7C15),
    }
}

/// The initial hard state of a new shard's replica. Keeps a vote that it may have cast before its data
/// arrived. Every shard's log begins at the position `FIRST`.
pub(crate) fn first_state(before: HardState) -> HardState {
    HardState {
        term: before.term.max(FIRST.1),
        commit: before.commit.max(FIRST.0),
        ..before
    }
}
