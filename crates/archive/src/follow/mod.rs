//! The archiver: copies the logs of all shards into an archive, and from time to time their bases.
//!
//! It works in *rounds*. A round lists the shards, and reads each log up to what its leader has applied. If the shards
//! that have answered cover all key spaces, the round is complete, and the archive's newest time advances (Y5). Bases
//! are read between the rounds, one shard at a time, so that the logs are followed meanwhile.
//!
//! Each piece ends with the archiver's state. So after any interruption the next archiver continues with the entries
//! that follow the last piece. If a log no longer has them, it records a break and takes new bases (Y7).
//!
//! | file | what it does |
//! | --- | --- |
//! | `progress` | turns the cluster's answers into records, without sockets and clocks |
//! | `cluster` | sends the requests |
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

mod cluster;
mod progress;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::Client;
use quorate_storage::{ClusterId, ShardId};
use tokio::task::JoinSet;

use crate::writer::now_ms;
use crate::{IDLE_INTERVAL, PIECE_BYTES, Writer};
use cluster::{Cluster, Page};
pub use progress::{Progress, Round};

/// The time from one round to the next while entries come, and while none do.
const ROUND_BUSY: Duration = Duration::from_millis(500);
const ROUND_IDLE: Duration = Duration::from_secs(1);
/// The time from one piece to the next while entries come, and while none do.
const PIECE_BUSY: Duration = Duration::from_millis(900);
const PIECE_IDLE: Duration = IDLE_INTERVAL.saturating_sub(Duration::from_millis(1_500));
/// An entry can be restored after the round that has read it, and two more.
const ROUNDS_TO_RESTORE: u32 = 3;
/// The least time between two reports to the controller, each of which is an entry in its log.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// The most logs that are read at once.
const READS_MAX: usize = 16;
/// How long it may take until a change of the users has reached the node that dumps them.
const USERS_SETTLE: Duration = Duration::from_secs(5);
/// The least time between two warnings about the cluster.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// What is archived besides the data.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The users with their password hashes, which needs the right to `ACL SETUSER`.
    pub users: bool,
}

/// Why an archiver has stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The archive cannot be written.
    #[error(transparent)]
    Archive(#[from] crate::Error),
    /// The cluster does not answer. A running archiver waits for it instead.
    #[error("{0}")]
    Unavailable(String),
    /// The cluster has refused a request, or sent something that this release cannot read.
    #[error("{0}")]
    Refused(String),
    /// The addresses lead to another cluster than they did at the start.
    #[error("the nodes are of cluster {now}, and the archive is of cluster {archived}")]
    OtherCluster {
        /// The archive's cluster.
        archived: ClusterId,
        /// The cluster that answers.
        now: ClusterId,
    },
}

/// Asks which cluster the client is connected to.
pub async fn cluster_id(client: &Client) -> Result<ClusterId, Error> {
    Cluster::new(client).id().await
}

/// Tells the cluster that it has no archive any more. Its nodes stop keeping logs for it and showing its age.
pub async fn forget(client: &Client) -> Result<(), Error> {
    Cluster::new(client).forget().await
}

/// Archives the cluster until an error. The future may be dropped at any time.
pub async fn follow(client: &Client, writer: &mut Writer, options: Options) -> Result<Infallible, Error> {
    let progress = Progress::resume(writer.resumed(), writer.next());
    let mut archiver = Archiver {
        cluster: Cluster::new(client),
        writer,
        progress,
        options,
        base: None,
        users: Users::default(),
        quiet_rounds: 0,
        appended: Instant::now(),
        reported: None,
        warned: None,
    };
    archiver.record_checkpoint().await?;
    loop {
        archiver.cycle().await?;
    }
}

struct Archiver<'a> {
    cluster: Cluster,
    writer: &'a mut Writer,
    progress: Progress,
    options: Options,
    /// The base that is being read.
    base: Option<OpenBase>,
    users: Users,
    /// The rounds since the last record with data.
    quiet_rounds: u32,
    appended: Instant,
    reported: Option<Instant>,
    warned: Option<Instant>,
}

#[derive(Clone, Copy)]
struct OpenBase {
    shard: ShardId,
    view: i64,
    /// The next page.
    page: u64,
}

/// The users that the newest checkpoint has.
#[derive(Default)]
struct Users {
    /// Their number of changes.
    change: Option<u64>,
    dump: Bytes,
    /// When to dump them once more, because the node may not have had that change.
    again: Option<Instant>,
}

impl Archiver<'_> {
    /// A round, a piece if one is due, and bases until the next round.
    async fn cycle(&mut self) -> Result<(), Error> {
        let begun = Instant::now();
        if self.reported.is_none() || self.progress.needs_checkpoint() {
            let reported = self.report().await;
            self.tolerate(reported)?;
        }
        if self.progress.needs_checkpoint() || self.writer.wants_checkpoint() {
            self.begin_checkpoint();
        }
        let listed = self.round().await;
        let listed = self.tolerate(listed)?.unwrap_or_default();
        self.quiet_rounds = self.quiet_rounds.saturating_add(1);
        let is_busy = self.quiet_rounds <= ROUNDS_TO_RESTORE + 1;
        let interval = if is_busy { PIECE_BUSY } else { PIECE_IDLE };
        if self.appended.elapsed() >= interval || self.progress.whole_checkpoint().is_some() {
            self.append().await?;
            let reported = self.report().await;
            self.tolerate(reported)?;
        }
        let bases = self.read_bases(&listed).await;
        self.tolerate(bases)?;
        let pause = if is_busy { ROUND_BUSY } else { ROUND_IDLE }.saturating_sub(begun.elapsed());
        // A round's end is rounded up to a millisecond, and the next one must begin after it.
        tokio::time::sleep(pause.max(Duration::from_millis(2))).await;
        Ok(())
    }

    fn begin_checkpoint(&mut self) {
        if self.progress.begin_checkpoint(self.writer.next()) {
            tracing::info!("taking a new base of every shard");
            self.users = Users::default();
        }
    }

    /// Reads the logs of all shards. Returns the shards that the node has listed.
    async fn round(&mut self) -> Result<Vec<ShardId>, Error> {
        let mut round = self.progress.begin_round(now_ms());
        let (cluster, listed) = self.cluster.shards().await?;
        if cluster != self.writer.cluster() {
            return Err(Error::OtherCluster {
                archived: self.writer.cluster(),
                now: cluster,
            });
        }
        // Without the controller no round is complete, but the entries are saved all the same.
        let controller = self.cluster.controller().await;
        let controller = self.tolerate(controller)?;
        let key_spaces = controller.as_ref().map(|(key_spaces, _)| &key_spaces[..]);
        loop {
            let shards = self.progress.next_shards(&mut round, &listed, key_spaces);
            if !shards.is_empty() {
                self.read_logs(&mut round, shards.into()).await?;
            } else if let Some(shard) = self.progress.next_ended(&mut round, &listed) {
                self.read_ended(&mut round, shard).await?;
            } else {
                break;
            }
        }
        if let Some((key_spaces, users)) = &controller {
            if self.options.users {
                self.read_users(*users).await?;
            }
            self.progress.end_round(round, &listed, key_spaces, now_ms() + 1);
        }
        Ok(listed)
    }

    async fn read_logs(&mut self, round: &mut Round, mut waiting: VecDeque<ShardId>) -> Result<(), Error> {
        let mut reads = JoinSet::new();
        loop {
            while reads.len() < READS_MAX
                && let Some(shard) = waiting.pop_front()
            {
                let (cluster, after) = (self.cluster.clone(), self.progress.position(shard));
                reads.spawn(async move { (shard, cluster.log(shard, after).await) });
            }
            let Some(read) = reads.join_next().await else {
                return Ok(());
            };
            let (shard, page) = read.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
            let Some(page) = self.tolerate(page)? else {
                continue;
            };
            if page.as_ref().is_none_or(|page| !page.entries.is_empty()) {
                self.quiet_rounds = 0;
            }
            // A leader that has begun with a snapshot, as after a move, lacks entries that other replicas may have.
            if page.is_none()
                && let Some(older) = self.cluster.older_log(shard, self.progress.position(shard)).await
            {
                waiting.extend(self.progress.take_entries(shard, older)?.then_some(shard));
            } else if self.progress.take_log(round, shard, page)? {
                waiting.push_back(shard);
            }
            self.append_if_due().await?;
        }
    }

    /// Reads the last entries of a shard that a merge has ended, if any node has them.
    async fn read_ended(&mut self, round: &mut Round, shard: ShardId) -> Result<(), Error> {
        while let Some((page, merge)) = self.cluster.ended_log(shard, self.progress.position(shard)).await {
            self.quiet_rounds = 0;
            let has_more = self.progress.take_ended(round, shard, page, &merge)?;
            self.append_if_due().await?;
            if !has_more {
                break;
            }
        }
        Ok(())
    }

    async fn read_users(&mut self, change: u64) -> Result<(), Error> {
        let is_changed = self.users.change != Some(change);
        if !is_changed && self.users.again.is_none_or(|again| Instant::now() < again) {
            return Ok(());
        }
        let dump = self.cluster.users().await?;
        if dump != self.users.dump {
            self.progress.take_users(now_ms(), dump.clone());
        }
        self.users = Users {
            change: Some(change),
            dump,
            again: is_changed.then(|| Instant::now() + USERS_SETTLE),
        };
        Ok(())
    }

    /// Reads the missing bases for as long as a round takes at least, however late the next one is.
    async fn read_bases(&mut self, listed: &[ShardId]) -> Result<(), Error> {
        let begun = Instant::now();
        // A break or a merge has made the rows useless.
        if let Some(base) = self
            .base
            .take_if(|base| !self.progress.is_reading_base(base.shard))
        {
            self.cluster.close(base.shard, base.view).await;
        }
        let mut shards = listed.iter().copied();
        while begun.elapsed() < ROUND_BUSY {
            if let Some(base) = self.base {
                self.read_page(base).await?;
            } else if let Some(shard) = shards.find(|shard| self.progress.lacks_base(*shard)) {
                let opened = self.cluster.open(shard).await;
                if let Some((view, base)) = self.tolerate(opened)? {
                    self.progress.begin_base(base);
                    self.base = Some(OpenBase { shard, view, page: 0 });
                }
            } else {
                break;
            }
            self.quiet_rounds = 0;
            self.append_if_due().await?;
        }
        Ok(())
    }

    async fn read_page(&mut self, base: OpenBase) -> Result<(), Error> {
        let OpenBase { shard, view, page } = base;
        match self.cluster.page(shard, view, page).await? {
            Page::Rows(pairs) => {
                self.progress.take_rows(pairs);
                self.base = Some(OpenBase {
                    page: page + 1,
                    ..base
                });
            }
            Page::End => {
                self.progress.end_base();
                self.base = None;
                self.cluster.close(shard, view).await;
            }
            Page::Lost => {
                tracing::info!(%shard, "the shard has another leader, so its base is read again");
                self.base = None;
            }
        }
        Ok(())
    }

    /// Bounds the memory, and shows other archivers that this one is alive while a round takes long.
    async fn append_if_due(&mut self) -> Result<(), Error> {
        if self.progress.bytes() >= PIECE_BYTES || self.appended.elapsed() >= IDLE_INTERVAL {
            self.append().await?;
        }
        Ok(())
    }

    async fn append(&mut self) -> Result<(), Error> {
        // The state of a piece with a break must already say where the new bases begin.
        if self.progress.needs_checkpoint() {
            self.begin_checkpoint();
        }
        let (records, state, time_ms) = self.progress.take_piece();
        self.writer.append(&records, &state, time_ms).await?;
        self.appended = Instant::now();
        self.record_checkpoint().await
    }

    /// Adds a checkpoint to the catalog if the last piece has made it whole.
    async fn record_checkpoint(&mut self) -> Result<(), Error> {
        if let Some((first, from_ms)) = self.progress.whole_checkpoint() {
            self.writer.checkpoint(first, from_ms).await?;
            self.progress.end_checkpoint();
        }
        Ok(())
    }

    /// Tells the cluster how far the archive is durable, so that its nodes keep the later entries.
    async fn report(&mut self) -> Result<(), Error> {
        if self
            .reported
            .is_some_and(|reported| reported.elapsed() < REPORT_EVERY)
        {
            return Ok(());
        }
        match self.writer.time_ms() {
            0 if self.reported.is_some() => return Ok(()),
            0 => self.cluster.begin().await?,
            time_ms => self.cluster.reached(time_ms).await?,
        }
        self.reported = Some(Instant::now());
        Ok(())
    }

    /// Turns an error that may pass into `None`.
    fn tolerate<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(Error::Unavailable(error)) => {
                if self.warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY) {
                    tracing::warn!(%error, "the archive falls behind until the cluster answers");
                    self.warned = Some(Instant::now());
                }
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
