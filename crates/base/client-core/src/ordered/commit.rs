//! The client's side of Percolator's two-phase commit: prewrite all keys, then commit the primary, then the others.
//!
//! Keys are locked in ascending order, one batch after the other, so these transactions can wait for each other without
//! deadlock. The lowest key is the primary. The client does not know the shards' boundaries: a shard that gets keys of
//! another one says where to cut the batch.
//!
//! A transaction of one batch first asks for a one-phase commit, which succeeds if one shard has all its keys.

use std::time::Duration;

use bytes::Bytes;

use super::{Link, Retries, has_code, items, locks, number, string, timestamp, tuple, txn_command};
use crate::resp::Reply;
use crate::{Effect, Error, Moment, Reason, TransactionId, unexpected};

const BATCH_KEYS: usize = 1024;
/// The byte limit of a batch, unless it has only one key.
const BATCH_BYTES: usize = 256 << 10;
/// An older transaction commits in two phases. This is far below the usual retention of old versions.
const ONE_PHASE_AGE_MAX: Duration = Duration::from_secs(10);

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
    /// Whether a request for a one-phase commit may have succeeded unnoticed, or may still arrive and succeed.
    may_commit_unasked: bool,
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
    /// Both phases at once. The shard may do only the first.
    Both,
    Prewrite,
    Commit {
        commit_ts: u64,
    },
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
            may_commit_unasked: false,
        })
    }

    /// Returns the timestamp of the commit.
    pub(super) async fn run(mut self) -> Result<u64, Error> {
        let prepared = match self.begin().await {
            Ok(Some(commit_ts)) => return Ok(commit_ts),
            Ok(None) => self.prepare().await,
            Err(error) => Err(error),
        };
        let commit_ts = match prepared {
            Ok(commit_ts) => commit_ts,
            Err(error) => return Err(self.abort(error).await),
        };
        match self.send(0, Phase::Commit { commit_ts }).await {
            Ok(_) => {}
            Err(error) if has_code(&error, "ROLLEDBACK") => return Err(self.abort(error).await),
            // Even a refusal may follow an attempt that has committed.
            Err(error) => return Err(self.undecided(&error)),
        }
        self.finish(1, Phase::Commit { commit_ts }).await;
        Ok(commit_ts)
    }

    /// Prewrites the first batch, or commits it if it is the only one. Returns the timestamp of such a commit.
    async fn begin(&mut self) -> Result<Option<u64>, Error> {
        // A one-phase commit that is refused as too old has an unknown outcome. An old transaction avoids that.
        let is_young = self.link.now() - self.timing.begun < ONE_PHASE_AGE_MAX;
        self.may_commit_unasked = self.batches.len() == 1 && is_young;
        let phase = if self.may_commit_unasked {
            Phase::Both
        } else {
            Phase::Prewrite
        };
        let result = self.send(0, phase).await;
        match &result {
            // No shard commits in one phase once the primary key is locked.
            Ok(_) => self.may_commit_unasked = false,
            Err(error) => {
                let is_clean = has_code(error, "CONFLICT") && !self.may_commit_unasked;
                self.batches.truncate(usize::from(!is_clean));
            }
        }
        result
    }

    /// Locks the other keys, and only then takes the timestamp: a reader with a later one finds the lock or the new version.
    async fn prepare(&mut self) -> Result<u64, Error> {
        let mut at = 1;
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
    /// rollback is lost, unless it has asked for a one-phase commit.
    async fn abort(&mut self, error: Error) -> Error {
        if !self.may_commit_unasked {
            self.finish(0, Phase::Rollback).await;
        } else if let Err(failure) = self.send(0, Phase::Rollback).await {
            // A user without permission, or a key that is too long, has never reached the shard.
            let stops_both = |code| has_code(&error, code) && has_code(&failure, code);
            if !stops_both("NOPERM") && !stops_both("ERR") {
                return self.undecided(&error);
            }
        }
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

    /// Runs one phase for a batch. Keys that belong to other shards are split off as the next batch. Returns the
    /// timestamp of a one-phase commit.
    async fn send(&mut self, at: usize, mut phase: Phase) -> Result<Option<u64>, Error> {
        let mut retries = Retries::new(self.link);
        loop {
            match phase {
                Phase::Both | Phase::Prewrite if at == 0 => self.renewed = self.link.now(),
                Phase::Both | Phase::Prewrite => self.keep_alive().await?,
                Phase::Commit { .. } | Phase::Rollback => {}
            }
            let reply = match (
                self.link.call(Effect::Read, &self.command(at, phase)).await,
                phase,
            ) {
                (Ok(Reply::Simple(_)), _) => return Ok(None),
                (Ok(reply @ Reply::Int(_)), Phase::Both) => return number(&reply).map(Some),
                (Err(error), Phase::Both) if has_code(&error, "CONFLICT") => {
                    // No earlier attempt has committed, and any that is still on its way meets the same conflict.
                    self.may_commit_unasked = false;
                    return Err(error);
                }
                (reply, _) => reply?,
            };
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
                    if matches!(phase, Phase::Both) {
                        phase = Phase::Prewrite;
                    }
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
        let with_primary = |name| {
            [
                txn_command(name, &[self.start_ts, self.ttl_ms()]),
                vec![self.primary()],
            ]
            .concat()
        };
        let mut words = match phase {
            Phase::Both => with_primary("WRITE"),
            Phase::Prewrite => with_primary("PREWRITE"),
            Phase::Commit { commit_ts } => txn_command("COMMIT", &[self.start_ts, commit_ts]),
            Phase::Rollback => txn_command("ROLLBACK", &[self.start_ts]),
        };
        for (key, change) in self.batches[at].iter().cloned() {
            match change {
                _ if !matches!(phase, Phase::Both | Phase::Prewrite) => words.push(key),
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

    /// A mock cluster that expects these commands in their order, and gives each its reply.
    struct Scripted(Mutex<Vec<(&'static str, Result<Reply, Error>)>>);

    impl Link for &Scripted {
        async fn call(&self, _: Effect, words: &[Bytes]) -> Result<Reply, Error> {
            let (name, reply) = self.0.lock().unwrap().remove(0);
            assert_eq!(words[1], name);
            reply
        }

        async fn sleep(&self, _: Duration) {}

        fn now(&self) -> Moment {
            Moment::ZERO
        }

        fn patience(&self) -> Duration {
            Duration::MAX
        }
    }

    #[test]
    fn a_small_commit_tries_one_phase_and_reports_an_abort_only_if_it_is_certain() {
        let refused = |name, text: &str| (name, Err(Error::Refused(crate::ServerError::new(text.into()))));
        let ok = |name| (name, Ok(Reply::Simple("OK".into())));
        let lost = |name| (name, Err(Error::Unavailable(Reason::NoTime)));
        let number = |name| (name, Ok(Reply::Int(9)));
        let outside = (
            "WRITE",
            Ok(Reply::Array(vec![
                Reply::Simple("OUTSIDE".into()),
                Reply::Bulk("b".into()),
            ])),
        );
        let prewritten = [ok("PREWRITE"), number("TIMESTAMP"), ok("COMMIT")];
        for (script, expected) in [
            (vec![number("WRITE")], "Ok(9)"),
            (vec![ok("WRITE"), number("TIMESTAMP"), ok("COMMIT")], "Ok(9)"),
            (
                [&[outside, ok("PREWRITE")], &prewritten[..], &[ok("COMMIT")]].concat(),
                "Ok(9)",
            ),
            (vec![refused("WRITE", "CONFLICT")], "Err(NotApplied(Conflict))"),
            (vec![lost("WRITE"), ok("ROLLBACK")], "Err(NotApplied(NoTime))"),
            (vec![lost("WRITE"), lost("ROLLBACK")], "Err(Unknown"),
            (
                vec![lost("WRITE"), refused("ROLLBACK", "COMMITTED")],
                "Err(Unknown",
            ),
            (
                vec![refused("WRITE", "NOPERM"), refused("ROLLBACK", "NOPERM")],
                "Err(Refused",
            ),
        ] {
            let link = &Scripted(Mutex::new(script));
            let timing = LockTiming {
                begun: Moment::ZERO,
                ttl: Duration::from_secs(3),
            };
            let changes = ["a", "b"].map(|key| (key.into(), Change::Delete));
            let commit = std::pin::pin!(Commit::new(&link, 5, timing, changes).unwrap().run());
            let result = format!("{:?}", commit.poll(&mut Context::from_waker(Waker::noop())));
            assert!(result.starts_with(&format!("Ready({expected}")), "{result}");
            assert!(link.0.lock().unwrap().is_empty(), "{result}");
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
