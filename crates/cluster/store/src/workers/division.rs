//! Which worker has a shard, and which one a message is for.

use quorate_proto::{Outcome, PeerMessage, PubSubMessage};
use quorate_storage::ShardId;

use crate::io::BULK_ANSWER_BYTES_MIN;

/// The most workers of a store.
pub const WORKERS_MAX: usize = 32;

/// The worker that speaks for the whole store.
pub(crate) const FIRST_WORKER: usize = 0;

/// The worker that has a shard, in a store of `count` workers (K1). The logs on disk are divided by this.
///
/// It goes by the sum of the id's digits. A remainder would divide the first shards evenly, too, but not those that splits
/// make: their ids are a fixed step apart.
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

/// K5: whether a worker leaves a message to the first one, although it has a connection of its own.
pub(crate) fn is_relayed(message: &PeerMessage) -> bool {
    match message {
        // These take the bulk connection.
        PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck(_) => true,
        PeerMessage::Response(response) => {
            matches!(&response.outcome, Outcome::Done(answer) if answer.bytes() >= BULK_ANSWER_BYTES_MIN)
        }
        // E4: it must come behind what the first worker tells of subscribers and settings.
        PeerMessage::PubSub(message) => matches!(**message, PubSubMessage::Probe(_)),
        _ => false,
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
    /// Whether it speaks for the whole store.
    #[must_use]
    pub fn is_first(self) -> bool {
        self.number == FIRST_WORKER
    }

    /// Whether the store has others.
    #[must_use]
    pub fn has_company(self) -> bool {
        self.count > 1
    }

    /// The numbers of the others.
    pub fn others(self) -> impl Iterator<Item = usize> {
        (0..self.count).filter(move |other| *other != self.number)
    }

    pub(crate) fn of(self, shard: ShardId) -> usize {
        worker_of(shard, self.count)
    }

    pub(crate) fn has(self, shard: ShardId) -> bool {
        self.of(shard) == self.number
    }

    /// The id from which this worker counts its forwards, in steps of [`WORKERS_MAX`]. So a response shows whose it is.
    pub(crate) fn first_forward(self, near: u64) -> u64 {
        near - near % WORKERS_MAX as u64 + self.number as u64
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
            PeerMessage::ShardQuery { shard } => *shard,
            PeerMessage::Response(response) => {
                return Some((response.id % WORKERS_MAX as u64) as usize % self.count);
            }
            PeerMessage::Heartbeat(_)
            | PeerMessage::HeartbeatAnswer(_)
            | PeerMessage::Clients(_)
            | PeerMessage::Circuit(_)
            | PeerMessage::Survivors(_)
            | PeerMessage::Atomic(_)
            | PeerMessage::Recover(_)
            | PeerMessage::RecoverWithout { .. }
            | PeerMessage::Users(_) => return Some(FIRST_WORKER),
            PeerMessage::PubSub(message) => {
                return match &**message {
                    PubSubMessage::Echo(echo) | PubSubMessage::EchoWithLease(echo) => {
                        Some(usize::from(echo.probe.worker) % self.count)
                    }
                    PubSubMessage::Receipt(receipt) => Some(usize::from(receipt.asker) % self.count),
                    _ => None,
                };
            }
            PeerMessage::ShardInfo(_) | PeerMessage::StoreHealth(_) | PeerMessage::CoalescedHeartbeat(_) => {
                return None;
            }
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
