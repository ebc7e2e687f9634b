//! Stores the application's snapshots, sends them to lagging members, and installs those received from the leader.
//!
//! A snapshot is sent in chunks, with a sliding window. If no chunk is acknowledged for some time, sending resumes
//! after the last acknowledged one. After several attempts without progress, the failure is reported to Raft, which
//! decides whether to send another.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quorate_member::{Chunks, LogToken};
use quorate_proto::{NodeMessage, NodeSnapshotAck, NodeSnapshotChunk};
use quorate_raft::{Index, Message, MessageBody, ProgressState, Snapshot, SnapshotMeta, Term};
use quorate_storage::log::LogBatch;

use super::Machine;
use crate::members::SnapshotBody;
use crate::numbers::Numbers;
use crate::{Applied, CommandIndex, FatalError, NodeId, SnapshotError};

/// The most unacknowledged chunks in flight.
const WINDOW_CHUNKS: usize = 4;
/// Attempts without progress after which sending a snapshot has failed.
const ATTEMPTS_MAX: u32 = 10;

/// The newest snapshot, and those that are being made, sent or received.
pub(super) struct Snapshots {
    /// The snapshot that other members get. It is durable, or was received and is about to be.
    newest: Snapshot,
    next_id: u64,
    outgoing: BTreeMap<NodeId, Outgoing>,
    incoming: Option<Incoming>,
    /// Sender and id of the snapshot that was received last. Its chunks are acknowledged again in case the
    /// acknowledgement was lost.
    finished: Option<(NodeId, u64)>,
    /// A received snapshot that is not durable yet: its position, and the item for the application.
    installing: Option<(Index, Applied)>,
    /// A snapshot that was made here and is being written.
    saving: Option<(LogToken, Snapshot)>,
    /// Counters of [`crate::Status`].
    pub(super) sent: u64,
    pub(super) installed: u64,
}

struct Outgoing {
    id: u64,
    term: Term,
    snapshot: Snapshot,
    chunks: Chunks<()>,
    attempts: u32,
}

struct Incoming {
    from: NodeId,
    id: u64,
    term: Term,
    meta: SnapshotMeta,
    bytes_total: u64,
    data: BytesMut,
}

impl Snapshots {
    pub(super) fn new(process: u64, newest: Snapshot) -> Self {
        Self {
            newest,
            // Must differ from the ids of earlier processes, because a receiver may still have a part of their
            // snapshots.
            next_id: process,
            outgoing: BTreeMap::new(),
            incoming: None,
            finished: None,
            installing: None,
            saving: None,
            sent: 0,
            installed: 0,
        }
    }
}

// ---- local snapshots ----

impl Machine {
    /// Takes a snapshot of the application that covers all commands up to `index`. Ignores it if there is a newer one
    /// or another is being written: the next one will come.
    pub(crate) fn snapshot(&mut self, index: CommandIndex, data: Bytes) -> Result<(), SnapshotError> {
        if index.0 > self.commands {
            return Err(SnapshotError::NotApplied {
                index,
                applied: CommandIndex(self.commands),
            });
        }
        let (bytes, max) = (data.len() as u64, self.limits.max_snapshot_bytes);
        if bytes > max {
            return Err(SnapshotError::TooLong { bytes, max });
        }
        if self.removed || self.snapshots.saving.is_some() || index.0 <= self.numbers.in_snapshot() {
            return Ok(());
        }
        // The snapshot can also cover the non-command entries after the last command: they do not change the
        // application's state.
        let position = self.numbers.end_of(index.0).min(self.delivered);
        let Ok(term) = self.member.term_at(position) else {
            return Ok(());
        };
        let version = self.members.at(position);
        let body = SnapshotBody {
            commands: index.0,
            book: version.book.clone(),
            data,
        };
        let snapshot = Snapshot {
            meta: SnapshotMeta {
                index: position,
                term,
                conf_state: version.conf_state.clone(),
            },
            data: body.encode(),
        };
        let token = self.write(Some(snapshot.clone()), LogBatch::default());
        self.snapshots.saving = Some((token, snapshot));
        Ok(())
    }

    /// If the snapshot that was made here is durable now, entries that it covers can be removed from the log.
    pub(super) fn snapshot_written(&mut self, token: LogToken) {
        let Some((_, snapshot)) = self.snapshots.saving.take_if(|(saving, _)| *saving <= token) else {
            return;
        };
        let index = snapshot.meta.index;
        if index <= self.snapshots.newest.meta.index {
            return; // a newer one was received
        }
        *self.member.snapshot_mut() = snapshot.meta.clone();
        self.snapshots.newest = snapshot;
        self.numbers.snapshot_moved(index);
        self.members.forget_before(index);
        let excess = self.member.log().excess(self.limits.log_keep_bytes, u64::MAX);
        if let Some(op) = self.member.compact(excess.min(index)) {
            let batch = LogBatch {
                ops: vec![op],
                sync: false,
            };
            self.write(None, batch);
            self.effects.maintain = true;
        }
    }
}

// ---- sending ----

impl Machine {
    pub(super) fn send_snapshot(&mut self, to: NodeId, term: Term) {
        self.snapshots.next_id = self.snapshots.next_id.wrapping_add(1);
        self.snapshots.sent += 1;
        let outgoing = Outgoing {
            id: self.snapshots.next_id,
            term,
            snapshot: self.snapshots.newest.clone(),
            chunks: Chunks::new((), self.now_us),
            attempts: 0,
        };
        self.snapshots.outgoing.insert(to, outgoing);
        self.send_chunks(to);
    }

    fn send_chunks(&mut self, to: NodeId) {
        let Some(outgoing) = self.snapshots.outgoing.get_mut(&to) else {
            return;
        };
        let data = &outgoing.snapshot.data;
        while outgoing.chunks.in_flight() < WINDOW_CHUNKS
            && let Some((number, ())) = outgoing.chunks.next()
        {
            let offset = number as usize * self.limits.snapshot_chunk_bytes;
            let end = data.len().min(offset + self.limits.snapshot_chunk_bytes);
            let piece = data.slice(offset..end);
            let chunk = NodeSnapshotChunk {
                id: outgoing.id,
                term: outgoing.term,
                meta: outgoing.snapshot.meta.clone(),
                bytes_total: data.len() as u64,
                offset: offset as u64,
                crc: crc32c::crc32c(&piece),
                data: piece,
            };
            outgoing
                .chunks
                .sent((end < data.len()).then_some(()), self.now_us);
            self.effects.sends.push((to, NodeMessage::SnapshotChunk(chunk)));
        }
    }

    pub(super) fn snapshot_ack(&mut self, from: NodeId, ack: NodeSnapshotAck) {
        let outgoing = self.snapshots.outgoing.get_mut(&from);
        let Some(outgoing) = outgoing.filter(|outgoing| outgoing.id == ack.id) else {
            return;
        };
        if ack.done {
            self.snapshots.outgoing.remove(&from);
            self.member.report_snapshot(from, true);
            return;
        }
        let chunks = ack.next.div_ceil(self.limits.snapshot_chunk_bytes as u64);
        let next = u32::try_from(chunks).unwrap_or(u32::MAX);
        if outgoing.chunks.arrived_before(next, self.now_us) {
            outgoing.attempts = 0;
            self.send_chunks(from);
        }
    }

    /// Sends lost chunks again, and drops snapshots that the receiver no longer needs.
    pub(super) fn tick_snapshots(&mut self) {
        let retry_us = self.limits.tick_us * u64::from(self.limits.election_ticks) / 2;
        for to in self.snapshots.outgoing.keys().copied().collect::<Vec<_>>() {
            let progress = self.member.progress(to);
            let is_wanted = progress.is_some_and(|progress| progress.state == ProgressState::Snapshot);
            let Some(outgoing) = self.snapshots.outgoing.get_mut(&to) else {
                continue;
            };
            if !is_wanted || outgoing.term != self.member.term() {
                self.snapshots.outgoing.remove(&to);
            } else if outgoing.chunks.may_be_lost(retry_us, self.now_us) {
                outgoing.attempts += 1;
                outgoing.chunks.rewind();
                if outgoing.attempts > ATTEMPTS_MAX {
                    self.snapshots.outgoing.remove(&to);
                    self.member.report_snapshot(to, false);
                } else {
                    self.send_chunks(to);
                }
            }
        }
    }
}

// ---- receiving ----

impl Machine {
    /// Adopts a received snapshot that Raft has accepted. The log restarts after its index.
    pub(super) fn install(&mut self, snapshot: &Snapshot) -> Result<(), FatalError> {
        let body = SnapshotBody::of(snapshot)?;
        let index = snapshot.meta.index;
        self.numbers = Numbers::new(index, body.commands);
        self.members
            .installed(&snapshot.meta, body.book.clone(), &mut self.effects);
        self.snapshots.installing = Some((index, body.for_application(snapshot.meta.term)));
        self.snapshots.newest = snapshot.clone();
        Ok(())
    }

    /// Delivers a received snapshot once it is durable.
    pub(super) fn deliver_snapshot(&mut self) {
        let applied = self.member.applied();
        let installed = self.snapshots.installing.take_if(|(index, _)| *index <= applied);
        let Some((at, Applied::Snapshot { index, term, data })) = installed else {
            return;
        };
        self.commands = index.0;
        self.delivered = at;
        self.delivered_term = term;
        self.snapshots.installed += 1;
        // The first state of a group covers no commands, so there is nothing to deliver.
        if index > CommandIndex(0) {
            self.deliver([Applied::Snapshot { index, term, data }], at);
        }
    }

    pub(super) fn snapshot_chunk(
        &mut self,
        from: NodeId,
        chunk: NodeSnapshotChunk,
    ) -> Result<(), FatalError> {
        let piece = chunk.data.len() as u64;
        let fits = chunk.bytes_total <= self.limits.max_snapshot_bytes.saturating_add(1 << 20)
            && piece > 0
            && chunk
                .offset
                .checked_add(piece)
                .is_some_and(|end| end <= chunk.bytes_total)
            && crc32c::crc32c(&chunk.data) == chunk.crc;
        if !fits || chunk.term < self.member.term() {
            return Ok(()); // damaged, too large, or from an earlier leader
        }
        if self.snapshots.finished == Some((from, chunk.id)) {
            let ack = NodeSnapshotAck {
                id: chunk.id,
                next: chunk.bytes_total,
                done: true,
            };
            self.effects.sends.push((from, NodeMessage::SnapshotAck(ack)));
            return Ok(());
        }
        let known = self
            .snapshots
            .incoming
            .as_ref()
            .is_some_and(|incoming| (incoming.from, incoming.id) == (from, chunk.id));
        if !known {
            // Only one snapshot is received at a time. A new one replaces it.
            if chunk.offset > 0 {
                return Ok(());
            }
            self.snapshots.incoming = Some(Incoming {
                from,
                id: chunk.id,
                term: chunk.term,
                meta: chunk.meta,
                bytes_total: chunk.bytes_total,
                data: BytesMut::new(),
            });
        }
        let Some(incoming) = &mut self.snapshots.incoming else {
            return Ok(());
        };
        if chunk.offset == incoming.data.len() as u64 {
            incoming.data.extend_from_slice(&chunk.data);
        }
        let done = incoming.data.len() as u64 == incoming.bytes_total;
        let ack = NodeSnapshotAck {
            id: chunk.id,
            next: incoming.data.len() as u64,
            done,
        };
        if done && let Some(incoming) = self.snapshots.incoming.take() {
            let Incoming {
                term, mut meta, data, ..
            } = incoming;
            // The snapshot may predate the addition of this member, and Raft refuses a snapshot whose configuration
            // lacks the receiver. So the member adds itself as a learner. That changes no quorum, and the entry that
            // really adds it follows.
            let (own, conf) = (self.member.id(), &mut meta.conf_state);
            let members = [&conf.voters, &conf.learners, &conf.voters_outgoing];
            if !members.into_iter().flatten().any(|id| *id == own) {
                conf.learners.push(own);
                conf.learners.sort_unstable();
            }
            let snapshot = Snapshot {
                meta,
                data: data.freeze(),
            };
            // A snapshot that cannot be decoded must not replace the state.
            if SnapshotBody::decode(snapshot.data.clone()).is_err() {
                return Ok(());
            }
            self.snapshots.finished = Some((from, chunk.id));
            self.step(Message {
                from,
                to: self.member.id(),
                term,
                body: MessageBody::Snapshot(Box::new(snapshot)),
            })?;
        }
        self.effects.sends.push((from, NodeMessage::SnapshotAck(ack)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::SimDisk;
    use quorate_storage::{ClusterId, Incarnation};

    use super::*;
    use crate::durable::Durable;
    use crate::{Config, Start};

    #[test]
    fn a_snapshot_that_cannot_be_decoded_is_never_acknowledged() {
        let config = Config::new(ClusterId(1), NodeId(1), Start::Join);
        let (_, restored) = Durable::open(SimDisk::new(1), &config, Incarnation(1)).unwrap();
        let mut machine = Machine::new(&config, restored, 1, 0).unwrap();
        let data = Bytes::from_static(b"\xff of a newer version");
        let chunk = NodeSnapshotChunk {
            id: 7,
            term: Term(1),
            meta: SnapshotMeta::default(),
            bytes_total: data.len() as u64,
            offset: 0,
            crc: crc32c::crc32c(&data),
            data,
        };
        // The second copy comes because the first got no answer.
        for _ in 0..2 {
            let message = NodeMessage::SnapshotChunk(chunk.clone());
            machine.message(NodeId(2), message).unwrap();
            assert!(machine.take_effects().sends.is_empty());
        }
    }
}
