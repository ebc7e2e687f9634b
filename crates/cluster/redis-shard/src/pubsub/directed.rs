//! Sends the pub/sub messages of a log entry only to the stores (nodes) and workers (their threads) that have subscribers
//! for them (E13, docs/adr/0053).
//!
//! A receiver detects losses by its shard's chain of publishing entries, so it must learn of those that were left out.
//! The sender remembers them as one *run* (a range of skipped entries) for each receiver and shard, and sends that run ahead
//! of the next message that refers to the chain. Only the receiver can tell whether the sender knew all its subscriptions:
//! see `Listening::take_skipped`.
//!
//! A leader does this for stores. The worker that gets an entry from its leader does the same for the other workers of its
//! store.
//!
//! Codes such as E13 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{EntryMark, PubSubMessage, Publication, Published, SkippedEntries};
use quorate_storage::{ShardId, StoreId};

use super::sending::{send, tell_worker};
use crate::pubsub::audience::Audience;
use crate::pubsub::worker_io::WorkerIo;

/// All runs are sent after this many bytes of messages. A new leader can resend only what it keeps, so a receiver must not
/// fall behind by that much.
pub(super) const UNREPORTED_BYTES_MAX: usize = 512 << 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Receiver {
    Store(StoreId),
    /// Another worker of this store.
    Worker(u8),
}

/// Who needs which entries, and what they have not been sent.
#[derive(Debug, Default)]
pub(super) struct Directions {
    /// The stores that have listed all their subscribers on the present connection. The others get every entry.
    pub(super) listed: BTreeSet<StoreId>,
    /// The stores that this one has told so.
    told: BTreeSet<StoreId>,
    /// The subscribers of this store, by worker.
    pub(super) workers: Audience<u8>,
    /// The entries that were left out, and that their receivers do not know of yet.
    runs: BTreeMap<Receiver, BTreeMap<ShardId, SkippedEntries>>,
    unreported_bytes: usize,
}

/// Whether an entry has something that is not for subscribers. It then goes to everybody.
fn is_for_all(published: &Published) -> bool {
    let mut publications = published.publications.iter();
    publications.any(|publication| matches!(publication, Publication::Read { .. } | Publication::Overdue(_)))
}

fn send_runs(io: &mut impl WorkerIo, to: Receiver, entries: Vec<SkippedEntries>) {
    if entries.is_empty() {
        return;
    }
    let worker = io.place().0;
    let message = PubSubMessage::Skipped { worker, entries };
    match to {
        Receiver::Store(store) => send(io, store, message),
        Receiver::Worker(worker) => tell_worker(io, worker, message),
    }
}

impl Directions {
    /// Returns whether an entry is to be sent to a receiver, after sending the run that precedes it. An entry that is not
    /// `wanted` extends the run instead.
    pub(super) fn admits(
        &mut self,
        io: &mut impl WorkerIo,
        to: Receiver,
        (after, published): (EntryMark, &Published),
        is_wanted: bool,
    ) -> bool {
        let (shard, runs) = (published.shard, self.runs.entry(to).or_default());
        let (after, through) = ((after.term, after.index), (published.term, published.index));
        let is_sent = is_wanted || is_for_all(published);
        let ended = match runs.get_mut(&shard) {
            _ if is_sent => runs.remove(&shard),
            Some(run) if run.through == after => {
                run.through = through;
                None
            }
            _ => runs.insert(
                shard,
                SkippedEntries {
                    shard,
                    after,
                    through,
                },
            ),
        };
        send_runs(io, to, Vec::from_iter(ended));
        is_sent
    }

    /// Tells a receiver of all entries that were left out for it.
    pub(super) fn report_to(&mut self, io: &mut impl WorkerIo, to: Receiver) {
        let runs = self.runs.remove(&to).unwrap_or_default();
        send_runs(io, to, runs.into_values().collect());
    }

    pub(super) fn report_to_all(&mut self, io: &mut impl WorkerIo) {
        self.unreported_bytes = 0;
        for (to, runs) in std::mem::take(&mut self.runs) {
            send_runs(io, to, runs.into_values().collect());
        }
    }

    /// Counts messages that a replica of this worker has applied.
    pub(super) fn count(&mut self, io: &mut impl WorkerIo, bytes: usize) {
        self.unreported_bytes += bytes;
        if self.unreported_bytes >= UNREPORTED_BYTES_MAX {
            self.report_to_all(io);
        }
    }

    /// Starts over with a store whose connection has begun or ended. It may have gained subscribers unnoticed, so nothing
    /// that was left out for it is vouched for any more.
    pub(super) fn forget(&mut self, store: StoreId) {
        self.listed.remove(&store);
        self.told.remove(&store);
        self.runs.remove(&Receiver::Store(store));
    }

    /// Tells new peers that they have all subscribers of this store, which were sent when they connected.
    pub(super) fn tick(&mut self, io: &mut impl WorkerIo) {
        if !io.is_first() {
            return;
        }
        for store in io.peers() {
            if self.told.insert(store) {
                send(io, store, PubSubMessage::SubscribersListed);
            }
        }
    }
}
