//! Appends *pieces* (numbered objects) to an archive, one writer at a time. It also records *checkpoints*, where the
//! pieces have a *base* (snapshot) of every shard, and has the archive pruned.
//!
//! There is no lock that could outlive its holder. Each piece is written under the next number, on the condition that
//! this name is free. Of two writers only one gets the number; the other is fenced, and stops. This needs no clock.
//! Clocks only keep a live writer from being displaced: a new writer that finds a recent piece waits, and gives up if
//! another piece follows.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_storage::ClusterId;
use tokio::task::JoinSet;

use crate::clock::SystemClock;
use crate::consumer::Consumer;
use crate::format::{self, IDENTITY, Link, Stored, piece_name};
use crate::{Archive, Catalog, Checkpoint, Clock, Error, Piece, Reading, Settings, prune};

/// The longest time between two appends of a healthy archiver, unless it was given an interval.
pub const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The log after a checkpoint may grow to this size even if the bases are smaller.
const LOG_BYTES_MIN: u64 = 64 << 20;
/// The most checkpoints that a growing log causes within the retention, because the catalog reads each.
const CHECKPOINTS_MAX: u64 = 1000;
const PRUNE_RETRY: Duration = Duration::from_secs(60);
const DAY_MS: u64 = 24 * 3600 * 1000;
const DEFAULT_RETENTION_MS: u64 = 7 * DAY_MS;

/// The settings of a [`Writer`].
#[derive(Clone, Debug)]
pub struct WriterOptions {
    /// How far back times stay restorable. By default as far as with the last writer, or 7 days in a new archive.
    pub retention: Option<Duration>,
    /// Whether the users are archived, which needs the right to `ACL SAVE`. By default as with the last writer.
    pub users: Option<bool>,
    /// Whether the cluster is in single mode.
    pub is_single_mode: bool,
    /// The least time between two pieces that are not full.
    pub interval: Duration,
    /// The clocks of the writer and of its archiver.
    pub clock: Arc<dyn Clock>,
    /// How long a failed request is retried, once the writer has started.
    pub retry_for: Duration,
    /// Whether to want a checkpoint at once, as after damage to the archive.
    pub checkpoint_at_start: bool,
    /// An earlier writer counts as dead when it has written nothing for this long, beyond its interval.
    pub takeover_after: Duration,
    /// How often the writer checks that its newest piece still exists.
    pub check_every: Duration,
}

impl WriterOptions {
    /// Completes the options from the archive, so that a forgotten flag changes nothing.
    fn settings(&self, catalog: &Catalog) -> Settings {
        let millis = |duration: Duration| duration.as_millis().try_into().unwrap_or(u64::MAX);
        let last = catalog.settings();
        let retention_ms = self.retention.map(millis).or(last.map(|last| last.retention_ms));
        Settings {
            retention_ms: retention_ms.unwrap_or_else(|| retention_that_keeps_all(catalog, self.clock.now())),
            interval_ms: millis(self.interval),
            has_users: self.users.unwrap_or(last.is_some_and(|last| last.has_users)),
            is_single_mode: self.is_single_mode,
        }
    }
}

/// The retention for an archive that records none.
fn retention_that_keeps_all(catalog: &Catalog, now: Reading) -> u64 {
    let Some(earliest_ms) = catalog.earliest_ms() else {
        return DEFAULT_RETENTION_MS;
    };
    let age_ms = catalog.time_ms.max(now.wall_ms).saturating_sub(earliest_ms);
    let days = age_ms.max(DEFAULT_RETENTION_MS).div_ceil(DAY_MS);
    tracing::warn!(
        days,
        "the archive records no retention; taking one that keeps all its times. Set another with --retention"
    );
    days.saturating_mul(DAY_MS)
}

fn warn_of_loss(object: &str) {
    tracing::warn!(
        object,
        "a part of the archive is lost; `quorate backup verify` lists the times that are left"
    );
}

impl Default for WriterOptions {
    fn default() -> Self {
        Self {
            retention: None,
            users: None,
            is_single_mode: false,
            interval: Duration::ZERO,
            clock: Arc::new(SystemClock(Instant::now())),
            retry_for: Duration::from_secs(300),
            checkpoint_at_start: false,
            takeover_after: IDLE_INTERVAL + Duration::from_secs(2),
            check_every: Duration::from_secs(30),
        }
    }
}

/// The writer of an archive. It prunes in the background. Every error is final: drop the writer then.
pub struct Writer {
    pub(crate) archive: Archive,
    cluster: ClusterId,
    pub(crate) options: WriterOptions,
    settings: Settings,
    /// The number of the next piece.
    next: u64,
    /// The header of the next piece.
    pub(crate) link: Link,
    /// The time and state of the newest piece.
    time_ms: u64,
    state: Bytes,
    /// The piece whose upload has begun, and its object.
    pending: Option<(Stored, Bytes)>,
    /// When the newest piece was last seen to exist.
    checked: Instant,
    /// The retained checkpoints, oldest first.
    pub(crate) checkpoints: Vec<Checkpoint>,
    /// Pieces that are known to be lost. No checkpoint up to the newest of them can restore the present.
    pub(crate) lost: BTreeSet<u64>,
    /// The pieces before this one are still to be checked in the current pass, which runs backwards.
    unchecked: u64,
    /// The first needed piece, as the latest run of pruning was told.
    pruned_to: Option<u64>,
    pruning: JoinSet<()>,
    /// Set if the archive only serves an `export --follow`, which reads the pieces as they come.
    pub(crate) consumer: Option<Arc<Consumer>>,
}

impl Archive {
    /// Makes the archive if the destination is empty, and becomes its writer. It fails if the archive is another
    /// cluster's, or if another writer is alive.
    pub async fn writer(&self, cluster: ClusterId, options: WriterOptions) -> Result<Writer, Error> {
        let mut archive = self.clone();
        archive.objects.retry_for = self.objects.retry_for.min(options.retry_for);
        archive.establish(cluster).await?;
        let catalog = archive.catalog().await?;
        archive.outwait_writer(&catalog, &options).await?;
        archive.objects.delete_unfinished().await?;
        let settings = options.settings(&catalog);
        let mut link = Link {
            writer: RandomState::new().hash_one(std::process::id()),
            settings: Some(settings),
            ..Link::default()
        };
        let mut state = Bytes::new();
        if let Some(newest) = catalog.newest {
            link.offset = newest.link.offset.saturating_add(newest.weight());
            link.user_changes = newest.link.user_changes;
            link.archive_id = newest.link.archive_id;
            link.is_tracked = newest.link.is_tracked;
            if newest.piece.number == catalog.last {
                (link.previous, state) = (newest.checksum, newest.piece.state);
            }
        }
        if link.archive_id == 0 {
            link.archive_id = link.writer;
        }
        archive.objects.retry_for = options.retry_for;
        let mut writer = Writer {
            archive,
            cluster,
            options,
            settings,
            next: catalog.last + 1,
            link,
            time_ms: catalog.time_ms,
            state,
            pending: None,
            checked: Instant::now(),
            checkpoints: catalog.checkpoints,
            lost: BTreeSet::new(),
            unchecked: 0,
            pruned_to: None,
            pruning: JoinSet::new(),
            consumer: None,
        };
        if catalog.last > 0 && link.previous == 0 {
            writer.note_loss(catalog.last);
        }
        Ok(writer)
    }

    /// Makes sure that this is an archive of the cluster, on a storage that has conditional writes.
    async fn establish(&self, cluster: ClusterId) -> Result<(), Error> {
        let identity = format::encode_identity(cluster);
        // The root is listed only for a new archive, because that is slow among many delete markers.
        if !self.exists().await? {
            let names = self.objects.list("", None).await?;
            let is_foreign =
                |name: &String| !name.starts_with('.') && name != "lost+found" && name != IDENTITY;
            if let Some(name) = names.into_iter().find(is_foreign) {
                return Err(Error::NotEmpty { name });
            }
            self.objects.prepare().await?;
            self.objects.create(IDENTITY, &identity).await?;
        }
        let archive = self.identity().await?.ok_or(Error::NoArchive)?;
        if archive != cluster {
            return Err(Error::OtherCluster {
                archive,
                nodes: cluster,
            });
        }
        self.objects.prepare().await?;
        // This write must be refused. If it is not, it has stored the same bytes again.
        if self.objects.create(IDENTITY, &identity).await? {
            return Err(Error::NoConditionalWrites);
        }
        Ok(())
    }

    /// Waits until the last writer counts as dead. It fails if another piece appears.
    async fn outwait_writer(&self, catalog: &Catalog, options: &WriterOptions) -> Result<(), Error> {
        let Some(newest) = catalog.newest.as_ref().filter(|newest| !newest.link.is_closing) else {
            return Ok(());
        };
        let interval_ms = newest.link.settings.map_or(0, |settings| settings.interval_ms);
        let silence = options.takeover_after + Duration::from_millis(interval_ms);
        let age = Duration::from_millis(options.clock.now().wall_ms.saturating_sub(newest.link.written_ms));
        let deadline = Instant::now() + silence.saturating_sub(age);
        if age < silence {
            tracing::info!(
                "the last archiver did not close the archive; waiting to see whether it still runs"
            );
        }
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            tokio::time::sleep(left.min(Duration::from_millis(500))).await;
            if self.objects.exists(&piece_name(catalog.last + 1)).await? {
                return Err(Error::OtherWriter);
            }
        }
        Ok(())
    }
}

impl Writer {
    /// The state of the newest piece. There is none if the archive is new or that piece is lost.
    pub fn resumed(&self) -> Option<Bytes> {
        Some(self.state.clone()).filter(|state| !state.is_empty())
    }

    /// The cluster whose archive this is.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The settings that this writer records.
    pub fn settings(&self) -> Settings {
        self.settings
    }

    pub(crate) fn now(&self) -> Reading {
        self.options.clock.now()
    }

    /// The number that the next piece gets.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// [`Piece::time_ms`] of the newest piece.
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// Writes one piece durably, and returns its number. If the future is dropped, the next append completes it.
    pub async fn append(&mut self, records: &[Bytes], state: &[u8], time_ms: u64) -> Result<u64, Error> {
        self.upload().await?;
        self.stage(records.to_vec(), Bytes::copy_from_slice(state), time_ms)?;
        self.upload().await?;
        self.prune_if_due();
        Ok(self.next - 1)
    }

    /// Records that the pieces from `first` up to the newest hold a whole base of every shard, from which all times
    /// from `from_ms` on can be restored. It does nothing if this is recorded already, or if one of them is lost.
    pub async fn checkpoint(&mut self, first: u64, from_ms: u64) -> Result<(), Error> {
        // An archive's time is later than that of new bases only if a clock was ahead.
        self.time_ms = self.time_ms.min(from_ms);
        if self
            .checkpoints
            .last()
            .is_some_and(|newest| newest.first >= first)
        {
            return Ok(());
        }
        if let Some(missing) = self.archive.first_missing(first..self.next).await? {
            self.note_loss(missing);
            return Ok(());
        }
        let begin_offset = match self.archive.piece(self.cluster, first).await {
            Ok(stored) => stored.link.offset,
            Err(error) if error.is_loss() => {
                tracing::warn!(%error, "the new bases are unusable");
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let checkpoint = Checkpoint {
            first,
            whole: self.next - 1,
            from_ms,
            bytes: self.link.offset.saturating_sub(begin_offset),
            end_offset: self.link.offset,
        };
        let (name, object) = (format::checkpoint_name(first), checkpoint.encode(self.cluster));
        // If the name is taken, it may be by a damaged object, on which pruning must not rely.
        if self.archive.objects.claim(&name, &object).await? {
            tracing::info!(
                first_piece = first,
                bytes = checkpoint.bytes,
                "all shards have a new base"
            );
            self.checkpoints.push(checkpoint);
            self.options.checkpoint_at_start = false;
        }
        Ok(())
    }

    /// The newest checkpoint, unless a piece that it needs is known to be lost.
    pub(crate) fn intact_checkpoint(&self) -> Option<Checkpoint> {
        self.checkpoints
            .last()
            .copied()
            .filter(|newest| self.lost.last() < Some(&newest.first))
    }

    /// Checks that the newest `count` retained pieces and their checkpoints exist.
    pub(crate) async fn check_newest(&mut self, count: u64) -> Result<(), Error> {
        self.unchecked = self.next;
        self.check_more(count).await
    }

    /// Continues that check with `count` older pieces, or begins it again.
    pub(crate) async fn check_more(&mut self, count: u64) -> Result<(), Error> {
        let is_under_way = self
            .checkpoints
            .first()
            .is_some_and(|oldest| oldest.first < self.unchecked);
        let mut end = if is_under_way { self.unchecked } else { self.next };
        self.unchecked = end.saturating_sub(count);
        // A checkpoint's times end at the first missing piece after it, so each needs a search of its own.
        for Checkpoint { first, .. } in self.checkpoints.clone().into_iter().rev() {
            let pieces = first.max(self.unchecked)..end;
            if pieces.is_empty() {
                continue;
            }
            end = pieces.start;
            if let Some(missing) = self.archive.first_missing(pieces).await? {
                self.note_loss(missing);
            }
            let name = format::checkpoint_name(first);
            if !self.archive.objects.exists(&name).await? {
                warn_of_loss(&name);
                self.checkpoints.retain(|checkpoint| checkpoint.first != first);
            }
        }
        Ok(())
    }

    fn note_loss(&mut self, piece: u64) {
        if self.lost.insert(piece) {
            warn_of_loss(&piece_name(piece));
        }
    }

    /// Whether it is time for new bases. It is when the log after the newest ones is larger than they are, so that
    /// bases at most double what is written. It also is when they are older than the retention, because only newer
    /// ones let them be pruned.
    pub fn wants_checkpoint(&self) -> bool {
        let Some(newest) = self.intact_checkpoint() else {
            return true;
        };
        let (age_ms, retention_ms) = (
            self.time_ms.saturating_sub(newest.from_ms),
            self.settings.retention_ms,
        );
        let is_log_long =
            self.link.offset.saturating_sub(newest.end_offset) > newest.bytes.max(LOG_BYTES_MIN);
        self.options.checkpoint_at_start
            || age_ms > retention_ms
            || (is_log_long && age_ms >= retention_ms / CHECKPOINTS_MAX)
    }

    /// Whether so much is unread by the consumer that the archiver must wait, to bound the archive's size.
    pub(crate) fn is_consumer_behind(&self) -> bool {
        let bases_bytes = self.checkpoints.last().map_or(0, |newest| newest.bytes);
        (self.consumer.as_ref()).is_some_and(|consumer| consumer.is_behind(self.link.offset, bases_bytes))
    }

    /// Appends a last piece, which lets the next writer start without waiting.
    pub async fn close(&mut self) -> Result<(), Error> {
        self.upload().await?;
        self.link.is_closing = true;
        self.stage(Vec::new(), self.state.clone(), self.time_ms)?;
        self.upload().await
    }

    fn stage(&mut self, records: Vec<Bytes>, state: Bytes, time_ms: u64) -> Result<(), Error> {
        let piece = Piece {
            number: self.next,
            time_ms: time_ms.max(self.time_ms),
            records,
            state,
        };
        self.link.written_ms = self.now().wall_ms;
        self.pending = Some(Stored::encode(self.cluster, piece, self.link)?);
        Ok(())
    }

    /// Writes the pending piece, if there is one.
    async fn upload(&mut self) -> Result<(), Error> {
        let Some((stored, object)) = &self.pending else {
            return Ok(());
        };
        // A free name proves little if the archive was emptied, or if this process was paused while another writer
        // took over and pruned. In both cases the piece before is gone, too.
        if self.link.previous != 0 && self.checked.elapsed() >= self.options.check_every {
            let name = piece_name(self.next - 1);
            if !self.archive.objects.exists(&name).await? {
                return Err(Error::Missing { name });
            }
            self.checked = Instant::now();
        }
        if !self.archive.objects.claim(&piece_name(self.next), object).await? {
            return Err(Error::OtherWriter);
        }
        self.next += 1;
        self.link.previous = stored.checksum;
        self.link.offset = self.link.offset.saturating_add(stored.weight());
        (self.time_ms, self.state) = (stored.piece.time_ms, stored.piece.state.clone());
        self.pending = None;
        if let Some(consumer) = &self.consumer {
            consumer.announce(self.next - 1, self.time_ms);
        }
        Ok(())
    }

    /// Starts to prune if more can go than the last time. A failure to delete does not stop the archiving.
    fn prune_if_due(&mut self) {
        // With the earlier of two clocks, one that jumps ahead deletes nothing.
        let horizon_ms = self
            .time_ms
            .min(self.now().wall_ms)
            .saturating_sub(self.settings.retention_ms);
        let horizon_ms = self.consumer.as_deref().map_or(horizon_ms, Consumer::horizon_ms);
        let needed = prune::first_needed(&self.checkpoints, horizon_ms);
        self.pruning.try_join_next();
        if self.checkpoints.is_empty() || self.pruned_to == Some(needed) || !self.pruning.is_empty() {
            return;
        }
        self.pruned_to = Some(needed);
        self.checkpoints.retain(|checkpoint| checkpoint.first >= needed);
        self.lost.retain(|piece| *piece >= needed);
        let archive = self.archive.clone();
        self.pruning.spawn(async move {
            while let Err(error) = archive.prune(needed).await {
                tracing::warn!(%error, "cannot prune the archive, so it grows beyond its retention");
                tokio::time::sleep(PRUNE_RETRY).await;
            }
        });
    }

    /// Waits for the pruning that is under way.
    #[cfg(test)]
    pub(crate) async fn pruned(&mut self) {
        self.pruning.join_next().await;
    }
}
