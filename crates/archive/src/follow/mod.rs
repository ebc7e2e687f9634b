//! The archiver: a client of the cluster that copies the Raft logs of all shards into an archive, and from time to time
//! their *bases* (snapshots). A base of every shard makes a *checkpoint*, from which a restore can begin.
//!
//! It works in *rounds*. A round lists the shards, and reads each log up to what its leader has applied. If the shards
//! that have answered cover all key spaces, the round is complete, and the archive's newest time advances (Y5). Bases
//! are read between the rounds, one shard at a time, so that the logs are followed meanwhile.
//!
//! The archive is written in numbered objects, the *pieces*. Each piece ends with the archiver's state. So after any
//! interruption the next archiver continues with the entries that follow the last piece. If a log no longer has them, it
//! records a *break* (a gap) and takes new bases (Y7).
//!
//! | file | what it does |
//! | --- | --- |
//! | `progress` | turns the cluster's answers into records, without sockets and clocks |
//! | `logs`, `bases` | read the shards' logs in rounds, and their bases in between |
//! | `history`, `stamps` | notice a cluster that was rebuilt with its old id |
//! | `clocks`, `clock_check` | read the leaders' clocks, and decide whether the archiver's is right |
//! | `coverage`, `report` | find the times that can be restored, and tell the cluster |
//! | `users` | decides when the users are dumped |
//! | `source`, `cluster` | declare the requests, and send them |
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

mod bases;
mod clock_check;
mod clocks;
mod cluster;
mod coverage;
mod history;
mod logs;
mod progress;
mod report;
mod source;
mod stamps;
mod users;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_client::Client;
use quorate_storage::{ClusterId, ShardId};

use crate::{Destination, IDLE_INTERVAL, PIECE_BYTES, Reading, Writer};
use bases::OpenBase;
pub use clock_check::ClockCheck;
pub(crate) use cluster::Cluster;
use coverage::Coverage;
use history::History;
pub use progress::{Progress, Round};
pub use source::{Older, Page, Source};
use users::Users;

/// The time from one round to the next while entries come, and while none do.
const ROUND_BUSY: Duration = Duration::from_millis(500);
const ROUND_IDLE: Duration = Duration::from_secs(1);
/// The time from one round to the next while entries come, if an `export --follow` (the writer's *consumer*) waits for
/// each.
const ROUND_CONSUMED: Duration = Duration::from_millis(250);
/// The time from one round to the next while the archiver stops.
const ROUND_STOPPING: Duration = Duration::from_millis(50);
/// The time from one piece to the next while entries come, and while none do.
const PIECE_BUSY: Duration = Duration::from_millis(900);
const PIECE_IDLE: Duration = IDLE_INTERVAL.saturating_sub(Duration::from_millis(1_500));
/// An entry can be restored after the round that has read it, and two more.
const ROUNDS_TO_RESTORE: u32 = 3;
/// How often the archiver looks for missing pieces, and among how many. A listing has a thousand, and is charged for.
const CHECK_EVERY: Duration = Duration::from_secs(30);
const CHECK_PIECES: u64 = 3_000;
/// The number of pieces that a stopping archiver has time to look for.
const CHECK_PIECES_AT_STOP: u64 = 64_000;
/// The least time between two warnings about the cluster.
const WARN_EVERY: Duration = Duration::from_secs(30);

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
    /// The archiver was told to stop while its clock could not be trusted. A running archiver waits instead.
    #[error("the last writes cannot be restored yet, because {0}")]
    Clock(String),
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

/// Tells the cluster that one archive, or each, is given up. Its nodes stop keeping logs for it and showing its age.
pub async fn forget(client: &Client, destination: Option<&Destination>) -> Result<(), Error> {
    let name = destination.map(Destination::full_name);
    forgotten(Cluster::new(client).forget(name).await?)
}

/// Like [`forget`], for the archive or the following export with this id.
pub async fn forget_id(client: &Client, id: u64) -> Result<(), Error> {
    forgotten(Cluster::new(client).forget_id(id).await?)
}

fn forgotten(was_known: bool) -> Result<(), Error> {
    match was_known {
        true => Ok(()),
        false => Err(Error::Refused(
            "the cluster knows no such archive; `quorate ctl status` lists its archives".to_owned(),
        )),
    }
}

/// Archives the cluster until `stop` is set, and all writes that were acknowledged before that can be restored. The
/// future may be dropped at any time.
pub async fn follow(client: &Client, writer: &mut Writer, stop: &AtomicBool) -> Result<(), Error> {
    let mut archiver = Archiver::start(Cluster::new(client), writer).await?;
    while let Some(pause) = archiver.cycle(stop.load(Ordering::SeqCst)).await? {
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

/// An archiver. It never sleeps, and reads the time from its writer's clock.
pub struct Archiver<'a, S> {
    cluster: S,
    writer: &'a mut Writer,
    progress: Progress,
    clock: ClockCheck,
    /// Whether the archive's time may go back to the clock's, once that is confirmed. It takes an operator's request for
    /// new bases, since a cluster that boots with all clocks years behind would otherwise hide its whole history.
    may_set_time_back: bool,
    phase: Phase,
    /// The base that is being read.
    base: Option<OpenBase>,
    users: Users,
    coverage: Coverage,
    history: History,
    /// The rounds since the last record with data.
    quiet_rounds: u32,
    appended: Reading,
    /// When it last looked for missing pieces.
    checked: Reading,
    reported: Option<Reading>,
    warned: Option<Reading>,
}

/// How far an archiver is with stopping (Y11).
#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Running,
    /// It needs a complete round, which has all writes from before the request to stop.
    LastRound,
    /// That round ended at this time, which must become restorable. At an earlier one a leader's clock would decide.
    Until(u64),
}

impl<'a, S: Source> Archiver<'a, S> {
    /// Resumes after the writer's newest piece.
    pub async fn start(cluster: S, writer: &'a mut Writer) -> Result<Self, Error> {
        let mut archiver = Self {
            cluster,
            progress: Progress::resume(writer.resumed(), writer.next()),
            clock: ClockCheck::default(),
            may_set_time_back: writer.options.checkpoint_at_start,
            phase: Phase::Running,
            base: None,
            users: Users::resume(writer.link.user_changes),
            coverage: Coverage::default(),
            history: History::default(),
            quiet_rounds: 0,
            appended: writer.now(),
            checked: writer.now(),
            reported: None,
            warned: None,
            writer,
        };
        archiver.record_checkpoint().await?;
        archiver.writer.check_newest(u64::MAX).await?;
        Ok(archiver)
    }

    /// A round, a piece if one is due, and some of the missing bases. Returns the pause before the next cycle, or `None`
    /// once a stop is complete.
    pub async fn cycle(&mut self, should_stop: bool) -> Result<Option<Duration>, Error> {
        if self.writer.is_consumer_behind() {
            self.report().await?;
            return Ok(Some(ROUND_IDLE));
        }
        let begun = self.writer.now();
        if should_stop && self.phase == Phase::Running {
            self.phase = Phase::LastRound;
            self.writer.check_newest(CHECK_PIECES_AT_STOP).await?;
        } else if begun.since(self.checked) >= CHECK_EVERY {
            self.writer.check_more(CHECK_PIECES).await?;
            self.checked = self.writer.now();
        }
        if self.reported.is_none() {
            self.report().await?;
        }
        let compared = self.compare_clocks().await;
        self.tolerate(compared)?;
        if self.usable_from_ms().is_none() || self.phase == Phase::Running && self.writer.wants_checkpoint() {
            self.begin_checkpoint();
        }
        let last_ended_ms = self.progress.ended_ms();
        let listed = self.round().await;
        let listed = self.tolerate(listed)?.unwrap_or_default();
        if self.phase == Phase::LastRound && self.progress.ended_ms() > last_ended_ms {
            self.phase = Phase::Until(self.progress.ended_ms());
        }
        self.quiet_rounds = self.quiet_rounds.saturating_add(1);
        if self.is_piece_due() {
            self.append().await?;
            self.report().await?;
        }
        if self.has_stopped().await? {
            return Ok(None);
        }
        let bases = self.read_bases(&listed).await;
        self.tolerate(bases)?;
        let period = match self.phase {
            Phase::Running if self.is_busy() && self.writer.consumer.is_some() => ROUND_CONSUMED,
            Phase::Running if self.is_busy() => ROUND_BUSY,
            Phase::Running => ROUND_IDLE,
            Phase::LastRound | Phase::Until(_) => ROUND_STOPPING,
        };
        // A round's end is rounded up to a millisecond, and the next one must begin after it.
        Ok(Some(
            period
                .saturating_sub(self.elapsed(begun))
                .max(Duration::from_millis(2)),
        ))
    }

    fn elapsed(&self, since: Reading) -> Duration {
        self.writer.now().since(since)
    }

    fn is_busy(&self) -> bool {
        self.quiet_rounds <= ROUNDS_TO_RESTORE + 1
    }

    fn is_piece_due(&self) -> bool {
        let interval = match self.phase {
            Phase::Until(time_ms) if self.progress.time_ms() >= time_ms.max(self.writer.time_ms() + 1) => {
                Duration::ZERO
            }
            Phase::Running
                if self.writer.consumer.is_some() && self.progress.time_ms() > self.writer.time_ms() =>
            {
                Duration::ZERO
            }
            Phase::Running if self.restorable_ms().is_some() && self.is_busy() => {
                PIECE_BUSY.max(self.writer.options.interval)
            }
            Phase::Running if !self.is_busy() => PIECE_IDLE.max(self.writer.options.interval),
            _ => PIECE_BUSY,
        };
        self.elapsed(self.appended) >= interval || self.progress.whole_checkpoint().is_some()
    }

    /// The first time of the newest checkpoint, unless a break or a lost piece follows it.
    fn usable_from_ms(&self) -> Option<u64> {
        let from_ms = self.writer.intact_checkpoint()?.from_ms;
        (from_ms >= self.progress.since_ms()?).then_some(from_ms)
    }

    /// The archive's newest time, if the newest checkpoint can restore it.
    fn restorable_ms(&self) -> Option<u64> {
        let time_ms = self.writer.time_ms();
        (self.usable_from_ms()? < time_ms).then_some(time_ms)
    }

    /// Whether a stop is complete. A wrong clock makes a stop fail, and only delays a running archiver.
    async fn has_stopped(&mut self) -> Result<bool, Error> {
        if matches!(self.phase, Phase::Until(time_ms) if self.restorable_ms() >= Some(time_ms)) {
            return Ok(true);
        }
        if let Some(cause) = self.clock_trouble() {
            if self.phase != Phase::Running {
                self.append().await?;
                return Err(Error::Clock(cause));
            }
            if self.may_warn() {
                tracing::warn!("writes are saved, but the archive gets no new times, because {cause}");
            }
        }
        Ok(false)
    }

    async fn shards(&self) -> Result<Vec<ShardId>, Error> {
        let ((now, listed), archived) = (self.cluster.shards().await?, self.writer.cluster());
        if now != archived {
            return Err(Error::OtherCluster { archived, now });
        }
        Ok(listed)
    }

    fn begin_checkpoint(&mut self) {
        if self.progress.begin_checkpoint(self.writer.next()) {
            tracing::info!("taking a new base of every shard");
            self.users.begin_checkpoint();
        }
    }

    /// Bounds the memory, and shows other archivers that this one is alive while a round takes long.
    async fn append_if_due(&mut self) -> Result<(), Error> {
        let silence_max = IDLE_INTERVAL + self.writer.options.interval;
        if self.progress.bytes() >= PIECE_BYTES || self.elapsed(self.appended) >= silence_max {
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
        self.writer.link.clocks_differ = self.clock.difference().is_some();
        self.writer.link.user_changes = self.users.changes;
        self.writer.append(&records, &state, time_ms).await?;
        self.appended = self.writer.now();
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

    fn may_warn(&mut self) -> bool {
        let is_due = self
            .warned
            .is_none_or(|warned| self.elapsed(warned) >= WARN_EVERY);
        if is_due {
            self.warned = Some(self.writer.now());
        }
        is_due
    }

    /// Turns an error that may pass into `None`.
    fn tolerate<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(Error::Unavailable(error)) => {
                if self.may_warn() {
                    tracing::warn!(%error, "the archive falls behind until the cluster answers");
                }
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
