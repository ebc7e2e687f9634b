//! Appends pieces to an archive, one writer at a time.
//!
//! There is no lock that could outlive its holder. Each piece is written under the next number, on the condition that
//! this name is free. Of two writers only one gets the number; the other is fenced, and stops. This needs no clock.
//! Clocks only serve courtesy: a new writer that finds a recent piece waits to see whether another follows, and if so
//! it gives up instead of taking over.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_storage::ClusterId;
use tokio::task::JoinSet;

use crate::format::{self, IDENTITY, Link, Stored, piece_name};
use crate::{Archive, Catalog, Checkpoint, Error, Piece, prune};

/// The longest time between two appends of a healthy archiver.
pub const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The log after a checkpoint may grow to this size even if the bases are smaller.
const LOG_BYTES_MIN: u64 = 64 << 20;
/// The most checkpoints that a growing log causes within the retention, because the catalog reads each.
const CHECKPOINTS_MAX: u64 = 1000;
const PRUNE_RETRY: Duration = Duration::from_secs(60);

/// The settings of a [`Writer`].
#[derive(Clone, Debug)]
pub struct WriterOptions {
    /// How far back times stay restorable.
    pub retention: Duration,
    /// How long a failed request is retried, once the writer has started.
    pub retry_for: Duration,
    /// Whether to want a checkpoint at once, as after damage to the archive.
    pub checkpoint_at_start: bool,
    /// An earlier writer counts as dead when it has written nothing for this long.
    pub takeover_after: Duration,
    /// How often the writer checks that its newest piece still exists.
    pub check_every: Duration,
}

impl Default for WriterOptions {
    fn default() -> Self {
        Self {
            retention: Duration::from_secs(7 * 24 * 3600),
            retry_for: Duration::from_secs(300),
            checkpoint_at_start: false,
            takeover_after: IDLE_INTERVAL + Duration::from_secs(2),
            check_every: Duration::from_secs(30),
        }
    }
}

/// The writer of an archive. It prunes in the background. Every error is final: drop the writer then.
pub struct Writer {
    archive: Archive,
    cluster: ClusterId,
    options: WriterOptions,
    /// The number of the next piece.
    next: u64,
    /// The header of the next piece.
    link: Link,
    /// The time and state of the newest piece.
    time_ms: u64,
    state: Bytes,
    /// The piece whose upload has begun, and its object.
    pending: Option<(Stored, Bytes)>,
    /// When the newest piece was last seen to exist.
    checked: Instant,
    /// The retained checkpoints, oldest first.
    checkpoints: Vec<Checkpoint>,
    /// The first needed piece, as the latest run of pruning was told.
    pruned_to: Option<u64>,
    pruning: JoinSet<()>,
}

impl Archive {
    /// Makes the archive if the destination is empty, and becomes its writer. It fails if the archive is another
    /// cluster's, or if another writer is alive.
    pub async fn writer(&self, cluster: ClusterId, options: WriterOptions) -> Result<Writer, Error> {
        self.establish(cluster).await?;
        let catalog = self.catalog().await?;
        self.outwait_writer(&catalog, options.takeover_after).await?;
        self.objects.delete_unfinished().await?;
        let mut link = Link {
            writer: RandomState::new().hash_one(std::process::id()),
            ..Link::default()
        };
        let mut state = Bytes::new();
        if let Some(newest) = catalog.newest {
            link.offset = newest.link.offset.saturating_add(newest.weight());
            if newest.piece.number == catalog.last {
                (link.previous, state) = (newest.checksum, newest.piece.state);
            }
        }
        let mut archive = self.clone();
        archive.objects.retry_for = options.retry_for;
        let mut writer = Writer {
            archive,
            cluster,
            options,
            next: catalog.last + 1,
            link,
            time_ms: catalog.time_ms,
            state,
            pending: None,
            checked: Instant::now(),
            checkpoints: catalog.checkpoints,
            pruned_to: None,
            pruning: JoinSet::new(),
        };
        if catalog.last > 0 && link.previous == 0 {
            tracing::warn!(
                piece = piece_name(catalog.last),
                "the newest piece is lost; taking new bases"
            );
            writer.options.checkpoint_at_start = true;
        }
        Ok(writer)
    }

    /// Makes sure that this is an archive of the cluster, on a storage that has conditional writes.
    async fn establish(&self, cluster: ClusterId) -> Result<(), Error> {
        let identity = format::encode_identity(cluster);
        let names = self.objects.list("").await?;
        if !names.iter().any(|name| name == IDENTITY) {
            if let Some(name) = names
                .into_iter()
                .find(|name| !name.starts_with('.') && name != "lost+found")
            {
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

    /// Waits until the newest piece is `silence` old. It fails if another one appears.
    async fn outwait_writer(&self, catalog: &Catalog, silence: Duration) -> Result<(), Error> {
        let Some(newest) = catalog.newest.as_ref().filter(|newest| !newest.link.is_closing) else {
            return Ok(());
        };
        let age = Duration::from_millis(now_ms().saturating_sub(newest.link.written_ms));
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
    /// from `from_ms` on can be restored. It does nothing if this is recorded already, or if the piece `first` is lost.
    pub async fn checkpoint(&mut self, first: u64, from_ms: u64) -> Result<(), Error> {
        if self
            .checkpoints
            .last()
            .is_some_and(|newest| newest.first >= first)
        {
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

    /// Whether it is time for new bases. It is when the log after the newest ones is larger than they are, so that
    /// bases at most double what is written. It also is when they are older than the retention, because only newer
    /// ones let them be pruned.
    pub fn wants_checkpoint(&self) -> bool {
        let Some(newest) = self.checkpoints.last() else {
            return true;
        };
        let (age_ms, retention_ms) = (self.time_ms.saturating_sub(newest.from_ms), self.retention_ms());
        let is_log_long =
            self.link.offset.saturating_sub(newest.end_offset) > newest.bytes.max(LOG_BYTES_MIN);
        self.options.checkpoint_at_start
            || age_ms > retention_ms
            || (is_log_long && age_ms >= retention_ms / CHECKPOINTS_MAX)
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
        self.link.written_ms = now_ms();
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
        Ok(())
    }

    /// Starts to prune if more can go than the last time. A failure to delete does not stop the archiving.
    fn prune_if_due(&mut self) {
        // With the earlier of two clocks, one that jumps ahead deletes nothing.
        let horizon_ms = self.time_ms.min(now_ms()).saturating_sub(self.retention_ms());
        let needed = prune::first_needed(&self.checkpoints, horizon_ms);
        self.pruning.try_join_next();
        if self.checkpoints.is_empty() || self.pruned_to == Some(needed) || !self.pruning.is_empty() {
            return;
        }
        self.pruned_to = Some(needed);
        self.checkpoints.retain(|checkpoint| checkpoint.first >= needed);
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

    fn retention_ms(&self) -> u64 {
        self.options.retention.as_millis().try_into().unwrap_or(u64::MAX)
    }
}

pub(crate) fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as u64)
}
