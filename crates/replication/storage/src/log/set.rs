//! The Raft logs of a store's workers, which share one directory (P9).
//!
//! The logs form a numbered **set**. To change the number of workers, all records are rewritten into a set with the
//! next number. Removing that set's marker file `unfinished` commits the change, and the committed set with the highest
//! number owns all shards. Older sets are removed only after it has been opened.
//!
//! A log that begins with records is written as a draft, and renamed when it is complete. So even if the marker is
//! lost, a log that lacks some of those records is never taken for a whole one (P10).
//!
//! ```text
//! raft-….log               set 0: one log
//! set2.0of3.raft-….log     set 2: the log of the first of three workers
//! set3.unfinished          set 3 is being written
//! draft.set3.0of2.raft-…   its first log, not yet complete
//! ```
//!
//! Codes such as P9 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::recover::{io_at, open_error};
use super::segment::{self, Kind};
use super::{LogOptions, OpenError, RaftLog, Recovered, chain};
use crate::disk::{Disk, PrefixedDisk, is_full};
use crate::ids::{Identity, ShardId};

const DIRECTORY: &str = "the directory";
/// What the names of a draft's files begin with, before their log's prefix.
const DRAFT: &str = "draft.";

/// A worker's log, and what it held.
pub type OpenLog<D> = (RaftLog<PrefixedDisk<D>>, Recovered);

/// The logs of all workers.
pub struct LogSet<D> {
    disk: Arc<D>,
    identity: Identity,
    options: LogOptions,
    number: u64,
    count: usize,
}

/// What a file is, by its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    Log { set: u64, count: usize },
    Unfinished { set: u64 },
    Draft,
}

fn parse(name: &str) -> Option<Name> {
    if let Some(rest) = name.strip_prefix(DRAFT) {
        return parse(rest).map(|_| Name::Draft);
    }
    let Some(rest) = name.strip_prefix("set") else {
        return (!matches!(segment::kind(name), Kind::Other)).then_some(Name::Log { set: 0, count: 1 });
    };
    let (set, rest) = rest.split_once('.')?;
    let set = u64::from(set.parse::<u32>().ok()?);
    if rest == "unfinished" {
        return Some(Name::Unfinished { set });
    }
    let (worker, rest) = rest.split_once("of")?;
    let (count, rest) = rest.split_once('.')?;
    let (worker, count) = (worker.parse::<u8>().ok()?, count.parse::<u8>().ok()?);
    let is_log = worker < count && !matches!(segment::kind(rest), Kind::Other);
    is_log.then_some(Name::Log {
        set,
        count: count.into(),
    })
}

impl<D: Disk> LogSet<D> {
    /// Finds the current set. The segment size in `options` is divided among its logs.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn find(disk: D, identity: Identity, options: LogOptions) -> Result<Self, OpenError> {
        let names = disk.list().map_err(io_at(DIRECTORY))?;
        let names: BTreeSet<Name> = names.iter().filter_map(|name| parse(name)).collect();
        let finished = names.iter().filter_map(|name| match *name {
            Name::Log { set, count } if !names.contains(&Name::Unfinished { set }) => Some((set, count)),
            _ => None,
        });
        let (number, count) = finished.max().unwrap_or((0, 1));
        Ok(Self {
            disk: Arc::new(disk),
            identity,
            options,
            number,
            count,
        })
    }

    /// For each worker, whether its log has no segment left (P10). A set is committed only with all its logs, so unless
    /// the store is new, they were lost. Opening would replace such a log by one that looks as if it had always been
    /// empty, so [`LogSet::replace_lost`] must come first.
    ///
    /// # Errors
    /// As [`RaftLog::open`], in particular if a log has lost only some of its segments.
    pub fn lost(&self) -> Result<Vec<bool>, OpenError> {
        let is_lost = |worker| {
            let prefix = self.prefix(worker);
            match self.with_files(&prefix, |disk| chain::exists(&disk, &self.identity)) {
                // A crash has interrupted the renaming of a draft.
                Err(OpenError::Damaged { .. }) if !self.files(&format!("{DRAFT}{prefix}"))?.is_empty() => {
                    Ok(true)
                }
                exists => exists.map(|exists| !exists),
            }
        };
        (0..self.count).map(is_lost).collect()
    }

    /// Durably replaces each lost log by one that has its worker's part of `held`. After a crash, a log is either
    /// replaced or still lost.
    ///
    /// # Errors
    /// As [`RaftLog::open`].
    pub fn replace_lost(
        &self,
        held: Recovered,
        worker_of: impl Fn(ShardId) -> usize,
    ) -> Result<(), OpenError> {
        let parts = self.divide(held, worker_of).into_iter().zip(self.lost()?);
        for (worker, (part, is_lost)) in parts.enumerate() {
            if is_lost && !part.shards.is_empty() {
                self.create(worker, &part)?;
            }
        }
        Ok(())
    }

    /// What the names of a worker's files begin with.
    #[must_use]
    pub fn prefix(&self, worker: usize) -> String {
        match self.number {
            0 => String::new(),
            number => format!("set{number}.{worker}of{}.", self.count),
        }
    }

    /// Runs `task` on the files with this prefix, and completes the file's name in an error.
    fn with_files<T>(
        &self,
        prefix: &str,
        task: impl FnOnce(PrefixedDisk<D>) -> Result<T, OpenError>,
    ) -> Result<T, OpenError> {
        task(PrefixedDisk::new(Arc::clone(&self.disk), prefix)).map_err(|mut error| {
            let (OpenError::Io { file, .. }
            | OpenError::WrongStore { file, .. }
            | OpenError::NewerFormat { file, .. }
            | OpenError::Damaged { file, .. }) = &mut error;
            *file = segment::with_prefix(prefix, file);
            error
        })
    }

    /// The names of the files of the log with this prefix.
    fn files(&self, prefix: &str) -> Result<Vec<String>, OpenError> {
        let mut names = self.disk.list().map_err(io_at(DIRECTORY))?;
        let is_of_log = |rest: &str| !matches!(segment::kind(rest), Kind::Other);
        names.retain(|name| name.strip_prefix(prefix).is_some_and(is_of_log));
        Ok(names)
    }

    /// The number of its logs.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Opens the log of one worker. Those of different workers may be opened at the same time.
    ///
    /// # Errors
    /// As [`RaftLog::open`].
    pub fn open(&self, worker: usize) -> Result<OpenLog<D>, OpenError> {
        self.open_files(&self.prefix(worker))
    }

    fn open_files(&self, prefix: &str) -> Result<OpenLog<D>, OpenError> {
        let options = LogOptions {
            segment_bytes: self.options.segment_bytes / self.count as u64,
            ..self.options
        };
        let (log, mut recovered) =
            self.with_files(prefix, |disk| RaftLog::open(disk, self.identity, options))?;
        for note in &mut recovered.notes {
            *note = segment::with_prefix(prefix, note);
        }
        Ok((log, recovered))
    }

    /// Opens all logs, one after the other.
    ///
    /// # Errors
    /// As [`RaftLog::open`].
    pub fn open_each(&self) -> Result<Vec<OpenLog<D>>, OpenError> {
        (0..self.count).map(|worker| self.open(worker)).collect()
    }

    /// Opens the logs for `count` workers, first redistributing the shards by `worker_of` if the number has changed.
    /// `open_each` must behave like [`LogSet::open_each`], but may use several threads.
    ///
    /// If the disk has no space for a new set, the number of logs stays the same, and a note says so.
    ///
    /// # Errors
    /// As [`RaftLog::open`].
    pub fn open_for(
        &self,
        count: usize,
        worker_of: impl Fn(ShardId) -> usize,
        open_each: impl Fn(&Self) -> Result<Vec<OpenLog<D>>, OpenError>,
    ) -> Result<Vec<OpenLog<D>>, OpenError> {
        let open = |set: &Self| open_each(set).and_then(|logs| set.remove_others().map(|()| logs));
        let logs = open(self)?;
        if count == self.count {
            return Ok(logs);
        }
        let mut held = Recovered::joined(logs.into_iter().map(|(_, recovered)| recovered));
        let mut notes = std::mem::take(&mut held.notes);
        let next = Self {
            disk: Arc::clone(&self.disk),
            identity: self.identity,
            options: self.options.clone(),
            number: self.number + 1,
            count,
        };
        let mark = format!("set{}.unfinished", next.number);
        let mut logs = match next.write(&mark, held, worker_of) {
            Ok(()) => {
                self.disk.remove(&mark).map_err(io_at(&mark))?;
                open(&next)?
            }
            Err(OpenError::Io { source, .. }) if is_full(&source) => {
                notes.push(format!(
                    "not enough disk space for the logs of {count} workers: keeping {} until the next start",
                    self.count
                ));
                self.remove_others()?;
                open(self)?
            }
            Err(error) => return Err(error),
        };
        logs[0].1.notes.splice(..0, notes);
        Ok(logs)
    }

    /// Creates the marker file, and then durably writes this set.
    fn write(
        &self,
        mark: &str,
        held: Recovered,
        worker_of: impl Fn(ShardId) -> usize,
    ) -> Result<(), OpenError> {
        self.disk.create(mark, 0).map_err(io_at(mark))?;
        self.sync_dir()?;
        for (worker, part) in self.divide(held, worker_of).iter().enumerate() {
            self.create(worker, part)?;
        }
        Ok(())
    }

    /// Each worker's part of `held`.
    fn divide(&self, held: Recovered, worker_of: impl Fn(ShardId) -> usize) -> Vec<Recovered> {
        // Damage that may have hit shards which no log lists may concern any worker.
        let empty = Recovered {
            unlisted_quarantined: held.unlisted_quarantined,
            ..Recovered::default()
        };
        let mut parts = vec![empty; self.count];
        for (shard, records) in held.shards {
            parts[worker_of(shard)].shards.insert(shard, records);
        }
        parts
    }

    /// Durably creates a worker's log with the records of `held`, in place of whatever is left of an earlier one.
    fn create(&self, worker: usize, held: &Recovered) -> Result<(), OpenError> {
        let prefix = self.prefix(worker);
        let draft = format!("{DRAFT}{prefix}");
        // The files of an earlier draft go last, because they excuse those that were already renamed.
        self.remove_all(&self.files(&prefix)?)?;
        self.remove_all(&self.files(&draft)?)?;
        self.open_files(&draft)?.0.adopt(held).map_err(open_error)?;
        for name in self.files(&draft)? {
            self.disk
                .rename(&name, &name[DRAFT.len()..])
                .map_err(io_at(&name))?;
        }
        self.sync_dir()
    }

    /// Removes drafts, older sets, and newer unfinished ones. Each step is durable before the next: this set's commit,
    /// the removal of the other logs, the removal of their markers.
    fn remove_others(&self) -> Result<(), OpenError> {
        let names = self.disk.list().map_err(io_at(DIRECTORY))?;
        let (mut logs, mut marks) = (Vec::new(), Vec::new());
        for name in names {
            match parse(&name) {
                Some(Name::Log { set, .. }) if set == self.number => {}
                Some(Name::Log { .. } | Name::Draft) => logs.push(name),
                Some(Name::Unfinished { .. }) => marks.push(name),
                None => {}
            }
        }
        self.sync_dir()?;
        // An older set that came back after a power failure would hide the loss of this one.
        self.remove_all(&logs)?;
        self.remove_all(&marks)
    }

    /// Durably removes files.
    fn remove_all(&self, names: &[String]) -> Result<(), OpenError> {
        for name in names {
            self.disk.remove(name).map_err(io_at(name))?;
        }
        if names.is_empty() { Ok(()) } else { self.sync_dir() }
    }

    fn sync_dir(&self) -> Result<(), OpenError> {
        self.disk.sync_dir().map_err(io_at(DIRECTORY))
    }
}
