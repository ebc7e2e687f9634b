//! Sends a snapshot in checksummed chunks, with a sliding window and a per-store rate limit.
//!
//! The sender, chosen in `source`, takes a consistent view of the engine when it begins. After a lost chunk or a broken
//! connection it resumes from the last acknowledgement: the view does not change, so the same chunks are produced
//! again. It starts over if the receiver has restarted and lost the staged chunks, or if the leader changes.
//!
//! A follower may send a snapshot on behalf of its leader, which is then the *requester*. Transfers are keyed by the shard
//! and the receiving replica.

use bytes::Bytes;
use quorate_member::Chunks;
use quorate_model_common::Budgeted;
use quorate_proto::{PeerMessage, SnapshotAck, SnapshotChunk, SnapshotHeader, SnapshotState};
use quorate_raft::{ReplicaId, Term};
use quorate_storage::engine::EngineError;
use quorate_storage::{ShardId, StoreId};

use super::chunking::{Chunk, read_chunks};
use super::pace::Observation;
use super::receive::STALL_TICKS;
use super::source::{REPORT_TICKS, follows, report};
use super::state::{Requester, Sending, Snapshots};
use crate::error::StoreError;
use crate::host::Host;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::Search;
use crate::shards::Shards;
use crate::time::Times;

/// The most chunks that may be unacknowledged.
const WINDOW: usize = 16;
/// The most chunks sent in one go. Sending occupies the thread that drives Raft, so the rest follow with later
/// acknowledgements and ticks.
const BURST: usize = 2;
/// Ticks without an acknowledgement after which the chunks in flight are sent again.
const RESEND_TICKS: u64 = 20;
/// Timeouts are extended by one tick for each this many bytes of a chunk, since a large value takes longer to transfer.
const SLOW_LINK_BYTES_PER_TICK: u64 = 16 << 10;
/// Ticks without a chunk after which the receiver gets a keepalive.
const KEEPALIVE_TICKS: u64 = 40;
/// The sequence number of a keepalive, which is an empty chunk. No receiver ever expects this number.
const KEEPALIVE_SEQ: u32 = u32::MAX;

/// Returns the chunk that begins after the key `after`, or `None` while a background job is reading it and some that
/// follow.
fn next_chunk(
    host: &mut Host,
    sending: &mut Sending,
    after: Option<Bytes>,
    wake: Wake,
) -> Result<Option<Chunk>, EngineError> {
    sending
        .ahead
        .extend(sending.reading.take()?.into_iter().flatten());
    // The read-ahead is useless if earlier chunks are being retransmitted.
    if sending.ahead.front().is_some_and(|chunk| chunk.after == after) {
        return Ok(sending.ahead.pop_front());
    }
    sending.ahead.clear();
    if sending.reading.is_under_way() {
        return Ok(None);
    }
    let (models, spaces, span) = (host.models, sending.spaces, sending.header.span.clone());
    let (rows, bytes) = (host.read_budget.rows(), host.options.snapshot_chunk_bytes);
    let view = Budgeted::new(&*sending.view, rows);
    let chunks = read_chunks(models, &view, (spaces, &span), after.clone(), (1, bytes));
    host.read_budget.spend(rows - view.left());
    if !chunks.as_ref().is_err_and(EngineError::is_would_block) {
        return Ok(chunks?.pop());
    }
    let view = sending.view.clone();
    let work = move || read_chunks(models, &*view, (spaces, &span), after, (WINDOW, bytes));
    sending.reading = Search::of(host.begin_job(JobKind::Background, wake, work));
    Ok(None)
}

impl Snapshots {
    /// Begins to send a snapshot to `peer`, as the leader of `term` or for a leader that has requested it.
    pub(super) fn begin_sending(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        replica_index: usize,
        (peer, to): (ReplicaId, StoreId),
        term: Term,
        requester: Option<Requester>,
    ) -> Result<(), StoreError> {
        let replica = &shards[replica_index];
        let shard = replica.descriptor().shard;
        self.last_id = self.last_id.wrapping_add(1);
        host.counters.snapshots_begun += 1;
        let meta = replica.raft.log().snapshot_meta().clone();
        if let Some(Requester { request, .. }) = requester {
            assert!(
                meta.index >= request.index,
                "shard {shard}: a snapshot at {} is fed where one at {} or later was asked for",
                meta.index,
                request.index
            );
        }
        let header = SnapshotHeader {
            meta,
            term,
            leader: requester.map_or(replica.descriptor().replica, |requester| requester.request.from),
            epoch: replica.descriptor().epoch,
            span: replica.descriptor().span.clone(),
            stamp_ms: replica.applied().stamp_ms,
            merge_state: replica.descriptor().merge_state.clone(),
            membership: replica.descriptor().membership.clone(),
        };
        let sending = Sending {
            id: self.last_id,
            to,
            from: replica.descriptor().replica,
            requester,
            view: host.engine.snapshot(),
            spaces: replica.descriptor().spaces(),
            header,
            chunks: Chunks::new(None, host.ticks()),
            ahead: Default::default(),
            reading: Search::default(),
            heard_at: host.ticks(),
            travel_ticks: 0,
            timed: None,
            shortest_trip_us: u64::MAX,
        };
        self.sending.insert((shard, peer), sending);
        self.pump(host, shard, peer)
    }

    /// Sends chunks as far as the window and the rate allow.
    pub(crate) fn pump(
        &mut self,
        host: &mut Host,
        shard: ShardId,
        peer: ReplicaId,
    ) -> Result<(), StoreError> {
        let Some(sending) = self.sending.get_mut(&(shard, peer)) else {
            return Ok(());
        };
        let window = WINDOW.min(sending.chunks.in_flight() + BURST);
        while sending.chunks.in_flight() < window
            && self.allowance > 0
            && let Some((seq, after)) = sending.chunks.next()
        {
            let (after, wake) = (after.clone(), Wake::Snapshot(shard, peer));
            let Some(Chunk { pairs, crc, more, .. }) = next_chunk(host, sending, after, wake)? else {
                break;
            };
            let chunk = SnapshotChunk {
                shard,
                from: sending.from,
                to: peer,
                id: sending.id,
                seq,
                header: sending.header.clone(),
                crc,
                pairs,
                last: more.is_none(),
            };
            if sending.chunks.in_flight() == 0 {
                sending.travel_ticks = 0;
            }
            let travel_ticks = chunk.pairs.len() as u64 / SLOW_LINK_BYTES_PER_TICK;
            sending.travel_ticks = sending.travel_ticks.max(travel_ticks);
            host.counters.snapshot_bytes_sent += chunk.pairs.len() as u64;
            if host.options.snapshot_bytes_per_second != Some(0) && !self.ignores_rate {
                self.allowance -= chunk.pairs.len() as i64;
            }
            sending.timed.get_or_insert((seq, self.now_us));
            sending.chunks.sent(more.map(Some), host.ticks());
            sending.heard_at = host.ticks();
            host.send((sending.to, PeerMessage::SnapshotChunk(chunk)));
        }
        Ok(())
    }

    /// Takes the receiver's acknowledgement. It names the next chunk that it expects; without one the transfer ends.
    pub(crate) fn ack(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
        from: StoreId,
        ack: SnapshotAck,
    ) -> Result<(), StoreError> {
        self.now_us = times.mono_us;
        let key = (ack.shard, ack.from);
        let Some(sending) = self
            .sending
            .get_mut(&key)
            .filter(|s| s.id == ack.id && s.to == from)
        else {
            return Ok(());
        };
        match ack.next {
            Some(next) if !ack.done => {
                sending.chunks.arrived_before(next, host.ticks());
                if let Some((_, sent_us)) = sending.timed.take_if(|(seq, _)| *seq < next) {
                    let took_us = self.now_us.saturating_sub(sent_us);
                    sending.shortest_trip_us = sending.shortest_trip_us.min(took_us);
                    self.pace.chunk_took(took_us, sending.shortest_trip_us);
                }
                if sending.requester.is_some() && sending.chunks.is_done() {
                    // The receiver reports the installation to the leader.
                    self.end_sending(host, shards, key, true);
                    return Ok(());
                }
                if sending.chunks.is_done() {
                    return self.begin_queued(host, shards);
                }
                self.pump(host, ack.shard, ack.from)
            }
            _ => {
                self.end_sending(host, shards, key, ack.done);
                Ok(())
            }
        }
    }

    /// Ends a transfer, and reports whether it has succeeded: to the requester if there is one, and otherwise to the Raft
    /// core.
    fn end_sending(&mut self, host: &mut Host, shards: &mut Shards, key: (ShardId, ReplicaId), ok: bool) {
        let requester = self.sending.remove(&key).and_then(|sending| sending.requester);
        if let Some(requester) = requester {
            host.counters.snapshots_fed += u64::from(ok);
            let state = if ok {
                SnapshotState::Delivered
            } else {
                SnapshotState::Refused
            };
            report(host, requester, state);
            return;
        }
        host.counters.snapshots_sent += u64::from(ok);
        if ok {
            self.hold_log(key.0, key.1);
        }
        if let Some(replica_index) = shards.find(key.0) {
            shards[replica_index].raft.report_snapshot(key.1, ok);
            shards[replica_index].mark_dirty(host);
        }
    }

    /// Retransmits the chunks that may have been lost with the previous connection to a store.
    pub(crate) fn resume(&mut self, host: &mut Host, store: StoreId) -> Result<(), StoreError> {
        self.send_again(host, |sending, _| sending.to == store)
    }

    fn send_again(
        &mut self,
        host: &mut Host,
        which: impl Fn(&Sending, u64) -> bool,
    ) -> Result<(), StoreError> {
        let mut again = Vec::new();
        for (key, sending) in &mut self.sending {
            let may_arrive = sending.chunks.in_flight() > 0 && host.peers.is_up(sending.to);
            if may_arrive && which(sending, host.ticks()) {
                host.counters.snapshot_chunks_resent += sending.chunks.rewind() as u64;
                sending.timed = None;
                self.pace.note_congestion();
                again.push(*key);
            }
        }
        for (shard, peer) in again {
            self.pump(host, shard, peer)?;
        }
        Ok(())
    }

    /// Sends keepalives. After a large chunk, the rate limit may delay the next one for longer than a receiver would
    /// wait.
    fn send_keepalives(&mut self, host: &mut Host) {
        for ((shard, peer), sending) in &mut self.sending {
            let is_new = sending.chunks.next().is_some_and(|(seq, _)| seq == 0);
            if host.ticks() < sending.heard_at + KEEPALIVE_TICKS || is_new || sending.chunks.is_done() {
                continue;
            }
            sending.heard_at = host.ticks();
            let chunk = SnapshotChunk {
                shard: *shard,
                from: sending.from,
                to: *peer,
                id: sending.id,
                seq: KEEPALIVE_SEQ,
                header: sending.header.clone(),
                crc: 0,
                pairs: Bytes::new(),
                last: false,
            };
            host.send((sending.to, PeerMessage::SnapshotChunk(chunk)));
        }
    }

    /// Adapts the rate limit, and returns it in bytes per second.
    fn adapt_rate(&mut self, host: &Host, shards: &Shards) -> u64 {
        let is_receiver = |store| self.sending.values().any(|sending| sending.to == store);
        // A store `compares` its disk with its peers' while that is not healthy.
        let has_troubled_disk = host.engine.is_behind()
            || host.health.disk().compares()
            || (host.health.peer_disks()).any(|(store, report)| report.compares() && is_receiver(store));
        if has_troubled_disk {
            self.pace.note_congestion();
        }
        let led = shards.awake().filter(|replica| replica.serves());
        let oldest_us = led.filter_map(|replica| replica.proposed.oldest_us()).min();
        let waited_us = oldest_us.map_or(0, |since_us| self.now_us.saturating_sub(since_us));
        self.pace.tick(Observation {
            is_sending: self.is_sending(),
            is_limited: self.allowance <= 0,
            latency_us: waited_us.max(host.health.syncs.times().mean_us),
        });
        self.pace.bytes_per_second()
    }

    /// Refills the rate limiter, ends snapshots that are complete or stalled, and retransmits lost chunks.
    pub(super) fn sending_tick(&mut self, host: &mut Host, shards: &mut Shards) -> Result<(), StoreError> {
        // The rate limit is the store's, so the workers (threads) that are sending share it.
        let senders = 1 + host
            .team
            .others()
            .iter()
            .filter(|other| other.sends_snapshots)
            .count() as u64;
        let fixed = host.options.snapshot_bytes_per_second;
        let rate = fixed.unwrap_or_else(|| self.adapt_rate(host, shards)) / senders;
        let each_tick = (u128::from(rate) * u128::from(host.options.tick_us)).div_ceil(1_000_000);
        let each_tick = i64::try_from(each_tick).unwrap_or(i64::MAX).max(1);
        self.allowance = self.allowance.saturating_add(each_tick).min(each_tick);
        self.log_hold_tick(host, shards);
        let ticks = host.ticks();
        let over: Vec<_> = self
            .sending
            .iter()
            .filter_map(|((shard, peer), sending)| {
                let timeout_ticks = STALL_TICKS + sending.travel_ticks;
                let stalls = sending.chunks.is_stalled(timeout_ticks, ticks);
                if let Some(requester) = sending.requester {
                    let given_up = stalls || !follows(shards, requester);
                    return given_up.then_some(((*shard, *peer), false));
                }
                let leader = shards
                    .find(*shard)
                    .map(|replica_index| &shards[replica_index])
                    .filter(|r| r.is_leader());
                let progress = leader.and_then(|leader| leader.raft.progress(*peer));
                let installed =
                    progress.is_some_and(|progress| progress.matched >= sending.header.meta.index);
                let given_up = leader.is_none() || stalls;
                (installed || given_up).then_some(((*shard, *peer), installed))
            })
            .collect();
        for (key, installed) in over {
            self.end_sending(host, shards, key, installed);
        }
        if host.ticks().is_multiple_of(REPORT_TICKS) {
            let requesters: Vec<Requester> = self
                .sending
                .values()
                .filter_map(|sending| sending.requester)
                .collect();
            for requester in requesters {
                report(host, requester, SnapshotState::Sending);
            }
        }
        self.send_again(host, |sending, ticks| {
            let timeout_ticks = RESEND_TICKS + sending.travel_ticks;
            sending.chunks.may_be_lost(timeout_ticks, ticks)
        })?;
        self.send_keepalives(host);
        // Continues snapshots that the rate limit has delayed.
        let waiting: Vec<_> = self.sending.keys().copied().collect();
        for (shard, peer) in waiting {
            self.pump(host, shard, peer)?;
        }
        Ok(())
    }
}
