//! Assigns shards to the workers of a store, and routes incoming peer messages to the right worker. A *store*
//! is one node, and its *workers* are threads, each with its own shards and Raft log.
//!
//! Codes such as K1 name rules in `docs/internals/rules.md`.

use quorate_proto::{ModelAddressee, Outcome, PeerMessage};
use quorate_storage::ShardId;

use crate::io::BULK_ANSWER_BYTES_MIN;
use crate::pending::waiters::WORKERS_MAX;

/// The worker that handles everything that concerns the store as a whole.
pub(crate) const FIRST_WORKER: usize = 0;

/// The worker that owns a shard, in a store with `count` workers (K1). This also decides which log on disk holds the
/// shard, so it must never change.
///
/// It uses the digit sum of the id in base `count`. A plain remainder would spread the initial shards evenly, but not
/// those created by splits, whose ids are a fixed step apart.
#[must_use]
pub fn worker_of(shard: ShardId, count: usize) -> usize {
    let (base, Some(mut rest)) = (count as u64, shard.0.checked_sub(1).filter(|_| count > 1)) else {
        return FIRST_WORKER;
    };
    let mut sum = 1;
    while rest > 0 {
        sum += rest % base;
        rest /= base;
    }
    (sum % base) as usize
}

/// Whether a message must be sent through the first worker even if the sending worker has its own link to the peer
/// (K5).
pub(crate) fn is_relayed(message: &PeerMessage) -> bool {
    match message {
        // These take the separate connection for snapshots and long answers.
        PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck(_) => true,
        PeerMessage::Response(response) => {
            matches!(&response.outcome, Outcome::Done(answer) if answer.bytes() >= BULK_ANSWER_BYTES_MIN)
        }
        // Pub/sub's probe confirms that a peer has all earlier news of subscribers and settings. The first worker sends
        // those, so the probe must not overtake them (E4).
        message => message.is_model_barrier(),
    }
}

/// One of the workers of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Worker {
    /// Counted from 0.
    pub number: usize,
    /// How many the store has.
    pub count: usize,
}

impl Worker {
    /// Whether this is the first worker, which handles everything that concerns the store as a whole.
    #[must_use]
    pub fn is_first(self) -> bool {
        self.number == FIRST_WORKER
    }

    /// Whether the store has more than one worker.
    #[must_use]
    pub fn has_other_workers(self) -> bool {
        self.count > 1
    }

    /// The numbers of the other workers.
    pub fn others(self) -> impl Iterator<Item = usize> {
        (0..self.count).filter(move |other| *other != self.number)
    }

    pub(crate) fn of(self, shard: ShardId) -> usize {
        worker_of(shard, self.count)
    }

    pub(crate) fn has(self, shard: ShardId) -> bool {
        self.of(shard) == self.number
    }

    /// The first id for this worker's forwarded requests. Ids advance by multiples of [`WORKERS_MAX`], so the id of a
    /// response identifies the worker that it is for.
    pub(crate) fn first_forward(self, near: u64) -> u64 {
        // In the lower half, so that ids do not wrap around and lose their order.
        let near = near / 2;
        near - near % WORKERS_MAX as u64 + self.number as u64
    }

    /// The worker that has forwarded the request with this id.
    pub(crate) fn of_forward(self, id: u64) -> usize {
        (id % WORKERS_MAX as u64) as usize % self.count
    }

    /// The worker that a message is for; `None` if it is for all.
    pub(crate) fn addressee(self, message: &PeerMessage) -> Option<usize> {
        let shard = match message {
            PeerMessage::Raft(envelope) => envelope.shard,
            PeerMessage::Request(request) | PeerMessage::LimitedRead { request, .. } => request.shard,
            PeerMessage::SnapshotChunk(chunk) => chunk.shard,
            PeerMessage::SnapshotAck(ack) => ack.shard,
            PeerMessage::SnapshotRequest(request) => request.shard,
            PeerMessage::SnapshotReport(report) => report.shard,
            PeerMessage::TermQuery(query) => query.shard,
            PeerMessage::TermAnswer(answer) => answer.shard,
            PeerMessage::FirstRegion(first) => first.shard,
            PeerMessage::Merge(message) => message.to,

            PeerMessage::CatchingUp(report) => report.shard,
            PeerMessage::ShardQuery { shard } => *shard,
            PeerMessage::Response(response) => {
                return Some(self.of_forward(response.id));
            }
            PeerMessage::Heartbeat(_)
            | PeerMessage::HeartbeatAnswer(_)
            | PeerMessage::Clients(_)
            | PeerMessage::Circuit(_)
            | PeerMessage::SentinelReport(_)
            | PeerMessage::Survivors(_)
            | PeerMessage::Atomic(_)
            | PeerMessage::Copies(_)
            | PeerMessage::Recover(_)
            | PeerMessage::RecoverWithout { .. }
            | PeerMessage::Users(_) => return Some(FIRST_WORKER),

            PeerMessage::ShardInfo(_)
            | PeerMessage::CancelReads(_)
            | PeerMessage::StoreHealth(_)
            | PeerMessage::DiskReport(_)
            | PeerMessage::Budgets(_)
            | PeerMessage::CoalescedHeartbeat(_) => return None,
            of_model => match of_model
                .model_addressee()
                .expect("all other messages are a model's")
            {
                ModelAddressee::Shard(shard) => shard,
                ModelAddressee::Worker(number) => return Some(usize::from(number) % self.count),
                ModelAddressee::Any => return None,
            },
        };
        Some(self.of(shard))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(ids: impl Iterator<Item = u64>, count: usize) -> Vec<usize> {
        let mut shares = vec![0; count];
        ids.for_each(|id| shares[worker_of(ShardId(id), count)] += 1);
        shares
    }

    #[test]
    fn the_division_is_that_of_the_logs_on_disk() {
        let workers: Vec<usize> = (0..12).map(|id| worker_of(ShardId(id), 3)).collect();
        assert_eq!(workers, [0, 1, 2, 0, 2, 0, 1, 0, 1, 2, 2, 0]);
    }

    #[test]
    fn first_shards_and_those_of_splits_are_divided_evenly() {
        for count in [1, 2, 3, 4, 8, 16] {
            let first = shares(1..=8, count);
            assert!(
                first.iter().all(|share| *share <= 8_usize.div_ceil(count)),
                "{first:?}"
            );
            // A split takes an id for the shard, and one for each replica. With five replicas it is not even (ADR 13).
            for step in [2, 4] {
                let split = shares((0..1024).map(|nth| 40 + step * nth), count);
                assert!(
                    split.iter().all(|share| *share * count <= 1400),
                    "step {step}: {split:?}"
                );
            }
        }
    }
}
