//! Commits the batches of `import --follow` to the cluster (its *target*), each exactly once. The *checkpoint* is a key in
//! the cluster with the import's offsets in the source's replication streams.
//!
//! A batch is one transaction that also replaces the checkpoint, under a WATCH of the checkpoint before it. So the stored
//! offsets always match the data, and neither a delayed attempt nor a second follower can apply anything again. A command
//! can fail while the rest of its transaction commits, so the replies must not get lost either: `ONCE` keeps them.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::resp::Reply;

use super::batch::Batch;
use super::checkpoint::{CHECKPOINT, Checkpoint};
use super::halt::Halt;
use super::suspects::Revealed;
use crate::audit::{Audit, Sample};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::indexes;
use crate::item::{LeftOut, now_ms};
use crate::link::{Link, LinkError, text_of};
use crate::session::{CommitAttempt, Session};

/// An idle follower rewrites the checkpoint this often, which shows others that it is alive.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// A follower whose checkpoint has not changed for this long is replaced. If it was only slow, its next commit fails.
const TAKEOVER_AFTER: Duration = Duration::from_secs(3);

const KEY: &[u8] = CHECKPOINT.as_bytes();

pub(super) struct Target {
    pub(super) cluster: Cluster,
    /// The checkpoint that the next commit writes.
    pub(super) checkpoint: Checkpoint,
    /// The value of the checkpoint's key.
    stored: Option<Vec<u8>>,
    /// The commands on search indexes that the cluster has refused, until they are reported.
    pub(super) left_out: Vec<LeftOut>,
    committed_at: Instant,
    session: Session,
    /// How far the cluster's clock is ahead of this machine's.
    skew_ms: i64,
}

impl Target {
    /// Reads the checkpoint, if there is one. Fails if another follower is at work.
    pub(super) fn open(cluster: Cluster) -> Result<Self, Failure> {
        let mut target = Self {
            cluster,
            checkpoint: Checkpoint::default(),
            stored: None,
            left_out: Vec::new(),
            committed_at: Instant::now(),
            session: Session::default(),
            skew_ms: 0,
        };
        target.stored = target.fetch()?;
        target.roll_back()?;
        if target.has_checkpoint() {
            // A follower that was just killed may have a commit under way, so one change does not show that it is alive.
            if target.changes_soon()? && target.changes_soon()? {
                let source = &target.checkpoint.source;
                return Err(Failure::new(format!(
                    "another import is following {source} into this cluster"
                )));
            }
            target.roll_back()?;
        }
        Ok(target)
    }

    fn changes_soon(&mut self) -> Result<bool, Failure> {
        let since = Instant::now();
        while since.elapsed() < TAKEOVER_AFTER {
            std::thread::sleep(HEARTBEAT / 4);
            let found = self.fetch()?;
            if found != self.stored {
                self.stored = found;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn fetch(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let sharded = self.cluster.shape.spread;
        Ok(self.cluster.retry(|link| watch(link, sharded))?.0)
    }

    pub(super) fn has_checkpoint(&self) -> bool {
        self.stored.is_some()
    }

    /// Drops the changes of the checkpoint since the last commit.
    pub(super) fn roll_back(&mut self) -> Result<(), Failure> {
        let stored = self.stored.as_deref().map(serde_json::from_slice).transpose();
        let unreadable = |_| {
            Failure::new(format!(
                "the key {CHECKPOINT} is damaged, or of another version; flush the cluster to begin anew"
            ))
        };
        self.checkpoint = stored.map_err(unreadable)?.unwrap_or_default();
        Ok(())
    }

    /// Whether all commands of an earlier follower's last transaction are known to have succeeded.
    pub(super) fn last_commit_succeeded(&mut self) -> Result<bool, Failure> {
        let (request, sharded) = (&self.checkpoint.written_by, self.cluster.shape.spread);
        if !self.checkpoint.has_changes {
            return Ok(true);
        }
        let replies = self.cluster.retry(|link| {
            link.expect(&format!("SELECT {sharded}"))?;
            request.replies(link, CHECKPOINT)
        })?;
        Ok(replies.is_some_and(|all| all.iter().filter_map(refusal).all(is_expected)))
    }

    /// The time by the cluster's clock.
    pub(super) fn now_ms(&self) -> i64 {
        now_ms() + self.skew_ms
    }

    pub(super) fn is_heartbeat_due(&self) -> bool {
        self.committed_at.elapsed() >= HEARTBEAT
    }

    /// Sends reads in a pipeline. The only error among the replies can be WRONGTYPE.
    pub(super) fn read(&mut self, database: u64, commands: &[Vec<Bytes>]) -> Result<Vec<Reply>, Failure> {
        self.cluster.retry(|link| {
            link.expect(&format!("SELECT {database}"))?;
            commands.iter().for_each(|words| push(link, words));
            let reply = |_| match link.reply()? {
                Reply::Error(why) if !why.starts_with("WRONGTYPE") => {
                    Err(link.unexpected("a read", &Reply::Error(why)))
                }
                reply => Ok(reply),
            };
            commands.iter().map(reply).collect()
        })
    }

    /// Sends an idempotent command outside a transaction, and returns the error if it is refused.
    pub(super) fn send(&mut self, words: &[Bytes]) -> Result<Option<String>, Failure> {
        self.cluster.retry(|link| {
            push(link, words);
            match link.reply()? {
                Reply::Error(why) if LinkError::is_transient(&why) => Err(LinkError::Transient(why)),
                Reply::Error(why) => Ok(Some(why)),
                _ => Ok(None),
            }
        })
    }

    /// Commits the batch and empties it, unless it has room for `more` bytes.
    pub(super) fn make_room(&mut self, batch: &mut Batch, more: usize) -> Result<(), Halt> {
        if batch.has_room(more, self.cluster.shape.bytes_max) {
            return Ok(());
        }
        self.commit(std::mem::take(batch))
    }

    /// Applies the batch's commands and writes the checkpoint, atomically.
    pub(super) fn commit(&mut self, mut batch: Batch) -> Result<(), Halt> {
        batch.write_scores();
        let (sharded, committed) = (self.cluster.shape.spread, self.checkpoint.written_by.clone());
        self.checkpoint.has_changes = !batch.commands.is_empty();
        if let Some(audit) = &mut self.checkpoint.audit {
            // The checkpoint is set twice.
            audit.own_writes += batch.commands.len() as u64 + 2;
        }
        // Nodes give a large transaction more time, too.
        let timeout = self.cluster.timeout * (1 + (batch.bytes() >> 24) as u32);
        let databases = Vec::from_iter(batch.commands.iter().map(|(database, _)| *database));
        let commands = with_selects(batch.commands, sharded);
        let mut attempts: Vec<(Vec<u8>, CommitAttempt)> = Vec::new();
        let outcome = self.cluster.retry(|link| {
            link.set_timeout(timeout)?;
            let (found, skew_ms) = watch(link, sharded)?;
            self.skew_ms = skew_ms;
            if let Some(attempt) = attempts.iter().find(|(value, _)| Some(value) == found.as_ref()) {
                return Ok(Ok((attempt.clone(), attempt.1.replies(link, CHECKPOINT)?)));
            }
            if found != self.stored {
                return Err(replaced());
            }
            self.checkpoint.written_by = self.session.next_request(link)?;
            self.checkpoint.written_ms = Some(now_ms() + skew_ms);
            let value = serde_json::to_vec(&self.checkpoint)
                .map_err(|error| LinkError::permanent(error.to_string()))?;
            let attempt = (value, self.checkpoint.written_by.clone());
            attempts.push(attempt.clone());
            Ok(execute(link, &attempt, &committed, &commands)?.map(|replies| (attempt, Some(replies))))
        })?;
        let ((value, request), replies) =
            outcome.map_err(|why| Halt::Diverged(format!("the cluster refuses a transaction: {why}")))?;
        self.checkpoint.written_by = request;
        (self.stored, self.committed_at) = (Some(value), Instant::now());
        let replies =
            replies.ok_or_else(|| Halt::CopyAnew("the replies to a transaction were lost".to_owned()))?;
        let answered = commands.iter().zip(replies.iter().skip(1));
        let writes = answered.filter(|(words, _)| words[0] != "SELECT");
        let (mut revealed, lacks_keys) = (Revealed::default(), self.checkpoint.may_lack_filter);
        for (at, (words, reply)) in writes.enumerate() {
            let error = refusal(reply);
            // The keys are right without the index, and a new copy would meet the same refusal.
            if words[0].starts_with(b"FT.") {
                let why = error.filter(|why| !is_expected(why));
                let why = why.map(|why| format!("the cluster refuses {}: {why}", words[0].escape_ascii()));
                self.left_out
                    .extend(why.map(|why| LeftOut::index(&words[1], &why)));
                continue;
            }
            let is_suspect = batch.replayed.binary_search(&at).is_ok()
                && revealed.take(databases[at], words, reply, error, lacks_keys);
            if let Some(why) = error.filter(|_| !is_suspect) {
                let command = words[..words.len().min(2)].join(&b' ').escape_ascii().to_string();
                return Err(Halt::Diverged(format!(
                    "the cluster refuses {command:.200}: {why}"
                )));
            }
        }
        let Some(cause) = revealed.cause.take() else {
            return Ok(());
        };
        // After a crash before this commit, the next run finds the error among the replies, and makes a new copy.
        self.checkpoint.suspicion.get_or_insert(cause);
        self.commit(revealed.marks())
    }

    /// Removes the checkpoint, which ends the import.
    pub(super) fn release(&mut self) -> Result<(), Failure> {
        let sharded = self.cluster.shape.spread;
        self.cluster.retry(|link| {
            while let (Some(found), _) = watch(link, sharded)? {
                if Some(found) != self.stored {
                    return Err(replaced());
                }
                for line in ["MULTI", &format!("DEL {CHECKPOINT}"), "EXEC"] {
                    link.expect(line)?;
                }
            }
            Ok(())
        })?;
        self.stored = None;
        Ok(())
    }

    /// Begins to count other clients' writes from zero.
    pub(super) fn begin_audit(&mut self) -> Result<(), Failure> {
        if self.checkpoint.choices.database.is_none() {
            self.checkpoint.audit = Some(Audit::begin(Sample::of_cluster(&mut self.cluster)?));
        }
        Ok(())
    }

    /// Says why the cluster may differ from the source, if other clients have written to it.
    pub(super) fn audit(&mut self) -> Result<Option<String>, Failure> {
        let Some(audit) = &mut self.checkpoint.audit else {
            return Ok(None);
        };
        audit.update(Sample::of_cluster(&mut self.cluster)?);
        Ok(audit
            .finding()
            .map(|why| format!("the cluster may differ from the source: {why}; see `quorate compare`")))
    }
}

/// The error in a command's reply. BF.MADD and BF.INSERT end their arrays with one if an item has no room. A filter that
/// does not scale was full at the source too: RedisBloom replicates the additions that it refuses.
fn refusal(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Error(why) if why != "ERR non scaling filter is full" => Some(why),
        Reply::Array(all) => refusal(all.last()?),
        _ => None,
    }
}

/// Whether an error is one that commands on search indexes get although nothing is wrong.
fn is_expected(error: &str) -> bool {
    indexes::is_missing(error) || error == "Index already exists"
}

/// Watches the checkpoint. Returns its value, and how far the node's clock is ahead.
pub(super) fn watch(link: &mut Link, sharded: u64) -> Result<(Option<Vec<u8>>, i64), LinkError> {
    link.push(&[b"UNWATCH"]);
    link.push(&[b"SELECT", sharded.to_string().as_bytes()]);
    link.push(&[b"TIME"]);
    let next = |link: &mut Link, name| match link.reply()? {
        error @ Reply::Error(_) => Err(link.unexpected(name, &error)),
        reply => Ok(reply),
    };
    next(link, "UNWATCH")?;
    next(link, "SELECT")?;
    let number = |part| text_of(part).parse::<i64>().unwrap_or_default();
    let time = next(link, "TIME")?;
    let skew_ms = match &time {
        Reply::Array(parts) if parts.len() == 2 => {
            1000 * number(&parts[0]) + number(&parts[1]) / 1000 - now_ms()
        }
        other => return Err(link.unexpected("TIME", other)),
    };
    link.push(&[b"WATCH", KEY]);
    link.push(&[b"GET", KEY]);
    next(link, "WATCH")?;
    match next(link, "GET")? {
        Reply::Bulk(value) => Ok((Some(value), skew_ms)),
        _ => Ok((None, skew_ms)),
    }
}

/// Sends the transaction, and returns its replies. The inner error says why the cluster will never take it.
fn execute(
    link: &mut Link,
    (checkpoint, request): &(Vec<u8>, CommitAttempt),
    committed: &CommitAttempt,
    commands: &[Vec<Bytes>],
) -> Result<Result<Vec<Reply>, String>, LinkError> {
    link.push(&[b"MULTI"]);
    // ONCE STATUS finds a transaction by its first key. The value is written last, because a command may be a flush.
    link.push(&[b"SET", KEY, b""]);
    commands.iter().for_each(|words| push(link, words));
    link.push(&[b"SET", KEY, checkpoint]);
    request.push_exec(link, committed);
    let mut first_error = None;
    for _ in 0..commands.len() + 3 {
        if let error @ Reply::Error(_) = link.reply()? {
            first_error.get_or_insert(error);
        }
    }
    match first_error.unwrap_or(link.reply()?) {
        Reply::Array(replies) => Ok(Ok(replies)),
        Reply::Nil => Err(LinkError::Transient(
            "the watch of the checkpoint was broken".to_owned(),
        )),
        Reply::Error(why) if why.starts_with("ERR") && !LinkError::is_transient(&why) => Ok(Err(why)),
        other => Err(link.unexpected("a transaction", &other)),
    }
}

/// Inserts a SELECT wherever the database changes. The result begins and ends in the sharded database.
fn with_selects(commands: Vec<(u64, Vec<Bytes>)>, sharded: u64) -> Vec<Vec<Bytes>> {
    let (mut all, mut selected) = (Vec::new(), sharded);
    let mut select = |database: u64| {
        let is_other = std::mem::replace(&mut selected, database) != database;
        is_other.then(|| vec!["SELECT".into(), database.to_string().into()])
    };
    for (database, words) in commands {
        all.extend(select(database));
        all.push(words);
    }
    all.extend(select(sharded));
    all
}

fn push(link: &mut Link, words: &[Bytes]) {
    link.push(&Vec::from_iter(words.iter().map(|word| &word[..])));
}

fn replaced() -> LinkError {
    LinkError::permanent(format!(
        "another import has taken over, or a client has changed or flushed the key {CHECKPOINT}"
    ))
}
