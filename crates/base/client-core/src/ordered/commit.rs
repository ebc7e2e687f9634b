//! The client's side of Percolator's two-phase commit: prewrite all keys, then commit the primary, then the others.
//!
//! Keys are locked in ascending order, one batch after the other, so these transactions can wait for each other without
//! deadlock. The lowest key is the primary. The client does not know the shards' boundaries: a shard that gets keys of
//! another one says where to cut the batch.

use std::time::Duration;

use bytes::Bytes;

use super::{Link, Retries, has_code, items, locks, string, timestamp, tuple, txn_command};
use crate::resp::Reply;
use crate::{Effect, Error, Moment, Reason, TransactionId, unexpected};

const BATCH_KEYS: usize = 1024;
/// The byte limit of a batch, unless it has only one key.
const BATCH_BYTES: usize = 256 << 10;

/// What a transaction does to a key.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Put(Bytes),
    Delete,
    Lock,
}

/// Never empty, and sorted.
type Batch = Vec<(Bytes, Change)>;

pub(super) struct Commit<'a, L> {
    link: &'a L,
    start_ts: u64,
    timing: LockTiming,
    /// When the primary key's lock was last taken or extended.
    renewed: Moment,
    /// Sorted.
    batches: Vec<Batch>,
}

/// The timing of a transaction's locks.
#[derive(Clone, Copy)]
pub(super) struct LockTiming {
    /// The start of the transaction, from which shards count a lock's TTL.
    pub(super) begun: Moment,
    /// How long a lock outlives the client's last heartbeat.
    pub(super) ttl: Duration,
}

#[derive(Clone, Copy)]
enum Phase {
    Prewrite,
    Commit { commit_ts: u64 },
    Rollback,
}

impl<'a, L: Link> Commit<'a, L> {
    /// `changes` are sorted. Without any there is nothing to commit.
    pub(super) fn new(
        link: &'a L,
        start_ts: u64,
        timing: LockTiming,
        changes: impl IntoIterator<Item = (Bytes, Change)>,
    ) -> Option<Self> {
        let (mut batches, mut filled) = (Vec::<Batch>::new(), 0);
        for (key, change) in changes {
            let bytes = key.len()
                + if let Change::Put(value) = &change {
                    value.len()
                } else {
                    0
                };
            filled += bytes;
            match batches.last_mut() {
                Some(batch) if batch.len() < BATCH_KEYS && filled <= BATCH_BYTES => batch.push((key, change)),
                _ => {
                    batches.push(vec![(key, change)]);
                    filled = bytes;
                }
            }
        }
        (!batches.is_empty()).then_some(Self {
            link,
            start_ts,
            timing,
            renewed: link.now(),
            batches,
        })
    }

    /// Returns the timestamp of the commit.
    pub(super) async fn run(mut self) -> Result<u64, Error> {
        let commit_ts = match self.prepare().await {
            Ok(commit_ts) => commit_ts,
            Err(error) => return Err(self.abort(error).await),
        };
        match self.send(0, Phase::Commit { commit_ts }).await {
            Ok(()) => {}
            Err(error) if has_code(&error, "ROLLEDBACK") => return Err(self.abort(error).await),
            // Even a refusal may follow an attempt that has committed.
            Err(error) => return Err(self.undecided(&error)),
        }
        self.finish(1, Phase::Commit { commit_ts }).await;
        Ok(commit_ts)
    }

    /// Locks all keys, and only then takes the timestamp: a reader with a later one finds the lock or the new version.
    async fn prepare(&mut self) -> Result<u64, Error> {
        let mut at = 0;
        while at < self.batches.len() {
            if let Err(error) = self.send(at, Phase::Prewrite).await {
                // A batch that conflicted has taken no locks. Rolling it back would only cause more conflicts for
                // others.
                self.batches
                    .truncate(at + usize::from(!has_code(&error, "CONFLICT")));
                return Err(error);
            }
            at += 1;
        }
        timestamp(self.link).await
    }

    /// Rolls the transaction back. Only this client can commit the primary key, so the outcome is certain even if the
    /// rollback is lost.
    async fn abort(&mut self, error: Error) -> Error {
        self.finish(0, Phase::Rollback).await;
        match error {
            _ if has_code(&error, "CONFLICT") || has_code(&error, "ROLLEDBACK") => {
                Error::NotApplied(Reason::Conflict)
            }
            Error::Unavailable(reason) | Error::Unknown { reason, .. } => Error::NotApplied(reason),
            error => error,
        }
    }

    fn undecided(&self, error: &Error) -> Error {
        let transaction = TransactionId {
            start_ts: self.start_ts,
            primary: self.primary(),
        };
        let reason = Reason::Undecided {
            transaction: Box::new(transaction),
            why: error.to_string(),
        };
        Error::Unknown { reason, write: None }
    }

    /// Commits or rolls back the batches from `at` on. Errors are ignored: other clients resolve any locks that are
    /// left.
    async fn finish(&mut self, mut at: usize, phase: Phase) {
        while at < self.batches.len() && self.send(at, phase).await.is_ok() {
            at += 1;
        }
    }

    /// Runs one phase for a batch. Keys that belong to other shards are split off as the next batch.
    async fn send(&mut self, at: usize, phase: Phase) -> Result<(), Error> {
        let mut retries = Retries::new(self.link);
        loop {
            match phase {
                Phase::Prewrite if at == 0 => self.renewed = self.link.now(),
                Phase::Prewrite => self.keep_alive().await?,
                Phase::Commit { .. } | Phase::Rollback => {}
            }
            let reply = self.link.call(Effect::Read, &self.command(at, phase)).await?;
            if matches!(reply, Reply::Simple(_)) {
                return Ok(());
            }
            match tuple(reply)? {
                [Reply::Simple(kind), locks] if kind == "LOCKED" => {
                    locks::clear(self.link, items(locks)?, &mut retries).await?;
                }
                [kind, border] => {
                    let (border, batch) = (string(border)?, &mut self.batches[at]);
                    let inside = batch.partition_point(|(key, _)| *key < border);
                    if inside == 0 || inside == batch.len() {
                        return Err(unexpected(&kind));
                    }
                    let outside = batch.split_off(inside);
                    self.batches.insert(at + 1, outside);
                }
            }
        }
    }

    /// Extends the primary key's lock once a third of its TTL has passed. Others decide by that lock alone whether the
    /// transaction is alive.
    async fn keep_alive(&mut self) -> Result<(), Error> {
        if self.link.now() - self.renewed < self.timing.ttl / 3 {
            return Ok(());
        }
        self.renewed = self.link.now();
        let mut words = txn_command("HEARTBEAT", &[self.start_ts, self.ttl_ms()]);
        words.push(self.primary());
        match self.link.call(Effect::Read, &words).await? {
            Reply::Int(0) => Err(Error::NotApplied(Reason::Conflict)),
            _ => Ok(()),
        }
    }

    /// The TTL for a lock that is taken or extended now.
    fn ttl_ms(&self) -> u64 {
        let ttl = self
            .timing
            .ttl
            .saturating_add(self.link.now() - self.timing.begun);
        u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)
    }

    fn command(&self, at: usize, phase: Phase) -> Vec<Bytes> {
        let mut words = match phase {
            Phase::Prewrite => [
                txn_command("PREWRITE", &[self.start_ts, self.ttl_ms()]),
                vec![self.primary()],
            ]
            .concat(),
            Phase::Commit { commit_ts } => txn_command("COMMIT", &[self.start_ts, commit_ts]),
            Phase::Rollback => txn_command("ROLLBACK", &[self.start_ts]),
        };
        for (key, change) in self.batches[at].iter().cloned() {
            match change {
                _ if !matches!(phase, Phase::Prewrite) => words.push(key),
                Change::Put(value) => words.extend(["PUT".into(), key, value]),
                Change::Delete => words.extend(["DEL".into(), key]),
                Change::Lock => words.extend(["LOCK".into(), key]),
            }
        }
        words
    }

    fn primary(&self) -> Bytes {
        self.batches[0][0].0.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// A mock cluster that takes 600 ms per call, and records each call's first arguments.
    struct Slow {
        calls: Mutex<Vec<String>>,
        heartbeat: i64,
    }

    impl Link for &Slow {
        async fn call(&self, _: Effect, words: &[Bytes]) -> Result<Reply, Error> {
            let call = words[1..words.len().min(4)].join(&b' ');
            self.calls.lock().unwrap().push(String::from_utf8(call).unwrap());
            Ok(match &words[1][..] {
                b"TIMESTAMP" => Reply::Int(9),
                b"HEARTBEAT" => Reply::Int(self.heartbeat),
                _ => Reply::Simple("OK".into()),
            })
        }

        async fn sleep(&self, _: Duration) {}

        fn now(&self) -> Moment {
            Duration::from_millis(600) * self.calls.lock().unwrap().len() as u32
        }

        fn patience(&self) -> Duration {
            Duration::MAX
        }
    }

    #[test]
    fn a_long_commit_prolongs_its_lock_and_ends_when_that_is_gone() {
        for (heartbeat, next, result) in [
            (1, "PREWRITE 5 4800", Ok(9)),
            (0, "ROLLBACK 5 a", Err(Error::NotApplied(Reason::Conflict))),
        ] {
            let link = &Slow {
                calls: Mutex::default(),
                heartbeat,
            };
            let timing = LockTiming {
                begun: Moment::ZERO,
                ttl: Duration::from_secs(3),
            };
            let changes = ["a", "b", "c"].map(|key| (key.into(), Change::Put(vec![0; BATCH_BYTES].into())));
            let commit = std::pin::pin!(Commit::new(&link, 5, timing, changes).unwrap().run());
            assert_eq!(
                commit.poll(&mut Context::from_waker(Waker::noop())),
                Poll::Ready(result)
            );
            assert_eq!(
                link.calls.lock().unwrap()[..4],
                ["PREWRITE 5 3000", "PREWRITE 5 3600", "HEARTBEAT 5 4200", next]
            );
        }
    }
}
