//! Restores selected keys of a backup into a live cluster.
//!
//! Unlike an import, it keeps no state file. Each key is written atomically, so an interrupted run is simply repeated
//! from the start, whatever clients have done in between.
//!
//! A client may flush the database while a large collection is being built under its temporary name. To detect that,
//! the temporary key has a deadline, and each step begins with PERSIST: if there was no deadline to remove, the earlier
//! parts are gone. The deadline also cleans up after an abandoned run.
//!
//! Keys are written by Redis's commands, so that the user needs no further permission. If those cannot carry a key, because
//! an element is near or beyond the limit on their length, its records are sent as in a restore of the whole backup.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroU32;

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_model_redis::backup::{kind_of_record, slot_of_record};
use quorate_model_redis::commands::dump::checksum;
use quorate_model_redis::{DATABASES, Kind, glob_match};
use quorate_proto::Record;

use crate::cluster::{Cluster, Nodes, Shape};
use crate::content::Content;
use crate::failure::{Cause, Failure};
use crate::import::batch::{BYTES_MAX, ITEMS_MAX};
use crate::import::once::{self, Sessions};
use crate::item::{Item, Key, Part, Reason, has_passed};
use crate::observer::{Observer, Progress};
use crate::pace::Pace;
use crate::placeholders::Placeholders;
use crate::plan::{Choices, Planner, Purpose, Reach, UNFINISHED, Write};
use crate::read::Records;
use crate::tally::{Outcome, Tally, Type};

/// How long an unfinished collection outlives its last part, in seconds.
const UNFINISHED_S: &str = "3600";

/// The next records of a backup, or why they cannot be read.
pub type Page = Result<Vec<Record>, String>;

/// What is restored, and how.
pub struct Restore<'a> {
    /// Databases have the numbers that the cluster's clients see. Keys that exist are kept, unless this says otherwise.
    pub choices: Choices,
    /// Only keys that match one of these, as for KEYS. All if there is none.
    pub patterns: Vec<Vec<u8>>,
    /// The most bytes a second.
    pub rate: Option<NonZeroU32>,
    /// Receives progress and warnings.
    pub observer: &'a dyn Observer,
}

/// The result of a first, read-only pass over a backup. [`Restore::write`] requires it.
pub struct Survey {
    /// The counts if none of the keys is in the cluster.
    pub tally: Tally,
    cluster: Cluster,
    /// The cluster's databases that get a collection of several parts.
    with_parts: BTreeSet<u64>,
    /// The keys that commands cannot carry.
    too_large: BTreeSet<Key>,
}

/// What a pass over a backup finds of a chosen key.
enum Chosen {
    Item(Item),
    /// The key turns out to be too large for commands. Its other records are skipped.
    TooLarge(Key, Kind),
    /// A record of a key that is known to be too large for commands.
    Record(Key, Record),
}

impl Restore<'_> {
    /// Connects, and reads all pages of a backup. It writes nothing, and names what will be left out.
    ///
    /// # Errors
    /// If the cluster does not answer, a page is an error, or no key is chosen.
    pub fn survey(&self, nodes: &Nodes, pages: impl Iterator<Item = Page>) -> Result<Survey, Failure> {
        let mut cluster = Cluster::connect(nodes)?;
        once::check_transactions(&mut cluster)?;
        if let Some(database) = self.choices.database.filter(|_| cluster.shape.spread != 0) {
            let listed = (database + 1) % u64::from(DATABASES);
            self.observer.note(&format!("note: in single mode, the clients' database {database} is the one that a backup lists as {listed}"));
        }
        let (mut tally, mut with_parts, mut databases) = (Tally::default(), BTreeSet::new(), BTreeSet::new());
        let pages = pages.inspect(|page| {
            databases.extend(
                page.iter()
                    .flatten()
                    .map(|record| cluster.shape.shown(record.database)),
            );
            self.observer
                .progress(Progress::default(), "checking the backup".to_owned());
        });
        let mut too_large = BTreeSet::new();
        tally.expired = self.each_chosen(&cluster.shape, pages, &BTreeSet::new(), |chosen| {
            let item = match chosen {
                Chosen::Item(item) => item,
                Chosen::TooLarge(key, kind) => {
                    tally.count(Outcome::Key(kind.into()));
                    with_parts.insert(self.choices.into.unwrap_or(key.database));
                    too_large.insert(key);
                    return Ok(());
                }
                Chosen::Record(..) => unreachable!("no key is known to be too large yet"),
            };
            if let Item::Part(Part {
                key, is_last: false, ..
            })
            | Item::Stream(Part {
                key, is_last: false, ..
            }) = &item
            {
                with_parts.insert(self.choices.into.unwrap_or(key.database));
            }
            match item {
                Item::Part(part) if part.is_last => tally.count(Outcome::Key(part.value.kind().into())),
                Item::Stream(part) if part.is_last => tally.count(Outcome::Key(Type::Stream)),
                Item::LeftOut(left_out) => {
                    tally.count(Outcome::LeftOut(left_out.reason));
                    self.observer.left_out(&left_out.to_string());
                }
                _ => {}
            }
            Ok(())
        })?;
        if tally == Tally::default() {
            return Err(Failure::new(format!(
                "the backup has no such key; its databases with keys are {:?}",
                Vec::from_iter(databases)
            )));
        }
        Ok(Survey {
            tally,
            cluster,
            with_parts,
            too_large,
        })
    }

    /// Reads the same pages again, and writes the keys.
    ///
    /// # Errors
    /// If it has stopped. Some keys may be restored then, each of them whole.
    pub fn write(&self, survey: Survey, pages: impl Iterator<Item = Page>) -> Result<Tally, Failure> {
        let shape = survey.cluster.shape.clone();
        // The upper half of the run id is derived from the arguments, so that a rerun finds the temporary keys of an
        // earlier run.
        let command = checksum(
            0,
            format!("{:?} {:?}", self.choices.database, self.patterns).as_bytes(),
        );
        // Under a rate limit, several batches a second.
        let bytes_max = self.rate.map_or(usize::MAX, |rate| rate.get() as usize / 4);
        let mut writer = Writer {
            cluster: survey.cluster,
            planner: Planner {
                choices: self.choices.clone(),
                sharded: Some(shape.spread),
                run: (command << 32) | (RandomState::new().hash_one(0) >> 32),
            },
            sessions: Sessions::default(),
            sent: 0,
            batch: Vec::new(),
            renames: Vec::new(),
            bytes: 0,
            bytes_max: bytes_max.min(shape.bytes_max).min(BYTES_MAX),
            pace: Pace::new(self.rate),
            tally: Tally::default(),
            keys: survey.tally.keys,
            is_skipping: false,
            observer: self.observer,
        };
        match self.copy(&mut writer, (&survey.with_parts, &survey.too_large), pages) {
            Ok(()) => Ok(writer.tally),
            Err(failure) => {
                let moved = writer.tally.moved();
                let message =
                    format!("{failure}; stopped after {moved}, and the same command can be run again");
                Err(Failure::new(message).because(Cause::UnknownOutcome))
            }
        }
    }

    fn copy(
        &self,
        writer: &mut Writer<'_>,
        (with_parts, too_large): (&BTreeSet<u64>, &BTreeSet<Key>),
        pages: impl Iterator<Item = Page>,
    ) -> Result<(), Failure> {
        with_parts
            .iter()
            .try_for_each(|database| writer.remove_unfinished(*database))?;
        let (shape, mut placeholders) = (writer.cluster.shape.clone(), Placeholders::default());
        let expired = self.each_chosen(&shape, pages, too_large, |chosen| {
            let item = match chosen {
                Chosen::Item(item) => item,
                Chosen::Record(key, record) => return writer.load(key, record),
                Chosen::TooLarge(..) => return Err(Failure::new("the backup has changed while it was read")),
            };
            placeholders
                .push(item)?
                .map_or(Ok(()), |item| writer.take(item))?;
            while let Some(item) = placeholders.pop()? {
                writer.take(item)?;
            }
            Ok(())
        })?;
        writer.tally.expired += expired;
        writer.send_all()
    }

    /// Passes the selected keys to `take`. Returns the number of those that were skipped as expired.
    fn each_chosen(
        &self,
        shape: &Shape,
        pages: impl Iterator<Item = Page>,
        too_large: &BTreeSet<Key>,
        mut take: impl FnMut(Chosen) -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let (mut current, mut expired) = (None, 0);
        for page in pages {
            for record in page.map_err(Failure::new)? {
                let key = Key {
                    database: shape.shown(record.database),
                    name: record.key.clone(),
                };
                if record.is_first {
                    let deadline_ms = record.deadline_ms.map(u64::cast_signed);
                    current = self
                        .is_chosen(&key)
                        .then(|| Records::new(key.clone(), deadline_ms, shape.bytes_max));
                    expired += u64::from(current.take_if(|_| has_passed(deadline_ms)).is_some());
                }
                let Some(records) = &mut current else { continue };
                if too_large.contains(&key) {
                    take(Chosen::Record(key, record))?;
                    continue;
                }
                let kind = kind_of_record(&record);
                for item in records.take(record)? {
                    take(match item {
                        Item::LeftOut(_) if records.has_room_for_key() => Chosen::TooLarge(key.clone(), kind),
                        item => Chosen::Item(item),
                    })?;
                }
            }
        }
        Ok(expired)
    }

    fn is_chosen(&self, key: &Key) -> bool {
        self.choices.database.is_none_or(|only| only == key.database)
            && (self.patterns.is_empty()
                || self.patterns.iter().any(|pattern| glob_match(pattern, &key.name)))
    }
}

/// Sends items in batches. Any refusal of a command ends it.
struct Writer<'a> {
    cluster: Cluster,
    planner: Planner,
    sessions: Sessions,
    /// How many writes the last batch had.
    sent: usize,
    batch: Vec<Write>,
    /// The writes that finish the collections whose last parts are in `batch`. They begin the next batch, because the
    /// replies to all parts must be checked first.
    renames: Vec<Write>,
    /// The size of `batch` and `renames`.
    bytes: usize,
    bytes_max: usize,
    pace: Pace,
    tally: Tally,
    /// The number of keys to restore, for the progress display.
    keys: u64,
    /// Whether the cluster has refused a record of the key that is being [loaded](Self::load).
    is_skipping: bool,
    observer: &'a dyn Observer,
}

impl Writer<'_> {
    /// Deletes the temporary keys of earlier runs of the same command. A run that is still active notices this, and
    /// stops.
    fn remove_unfinished(&mut self, database: u64) -> Result<(), Failure> {
        let prefix = format!("{UNFINISHED}{:08x}", self.planner.run >> 32);
        let mut cursor = Some("0".to_owned());
        while let Some(at) = cursor {
            let (next, keys) = self.cluster.retry(|link| {
                link.expect(&format!("SELECT {database}"))?;
                link.scan(&at)
            })?;
            let left = keys.into_iter().filter(|key| key.starts_with(prefix.as_bytes()));
            self.push(
                left.map(|key| {
                    self.planner
                        .write(database, Purpose::Step, vec!["DEL".into(), key.into()])
                })
                .collect(),
            )?;
            cursor = next;
        }
        Ok(())
    }

    fn take(&mut self, item: Item) -> Result<(), Failure> {
        match item {
            Item::Part(part) if !(part.is_first && part.is_last) => self.part(&part),
            Item::Stream(part) if !(part.is_first && part.is_last) => self.part(&part),
            whole => {
                let mut plan = self.planner.plan(whole);
                // A backup has each key once.
                for write in &mut plan.writes {
                    if matches!(write.purpose, Purpose::Key(_)) {
                        write.reach = Reach::OwnKey;
                    }
                }
                plan.outcome
                    .into_iter()
                    .for_each(|outcome| self.tally.count(outcome));
                self.push(plan.writes)
            }
        }
    }

    fn part(&mut self, part: &Part<impl Content>) -> Result<(), Failure> {
        let database = self.planner.choices.into.unwrap_or(part.key.database);
        self.continue_unfinished(
            database,
            part,
            part.value.kind(),
            self.planner.grow(database, part),
        )
    }

    /// Adds a record to the key's temporary name with QUORATE RESTORE LOAD. The key is left out if the cluster refuses that,
    /// as it does for a user without that permission.
    fn load(&mut self, key: Key, record: Record) -> Result<(), Failure> {
        self.is_skipping &= !record.is_first;
        if self.is_skipping {
            return Ok(());
        }
        let (database, kind) = (
            self.planner.choices.into.unwrap_or(key.database),
            kind_of_record(&record),
        );
        let part = Part {
            deadline_ms: record.deadline_ms.map(u64::cast_signed),
            value: (),
            is_first: record.is_first,
            is_last: record.is_last,
            key,
        };
        let record = Record {
            database: self.cluster.shape.internal(database),
            key: self.planner.unfinished(&part.key.name),
            deadline_ms: None,
            ..record
        };
        let (slot, mut page) = (slot_of_record(&record), Vec::new());
        record.encode(&mut page);
        let words = [
            "QUORATE".into(),
            "RESTORE".into(),
            "LOAD".into(),
            slot.to_string().into(),
            page.into(),
        ];
        // It cannot be part of a transaction, so it is a batch of its own. A flush in between still shows in the next
        // PERSIST, because a key that this creates has no deadline.
        self.send_all()?;
        self.batch.push(Write {
            slot,
            ..self.planner.write(database, Purpose::Step, words.into())
        });
        match self.send() {
            Ok(()) => self.continue_unfinished(database, &part, kind, Vec::new()),
            Err(failure) if failure.cause == Cause::Other => {
                self.is_skipping = true;
                let item = part.key.left_out(Reason::TooLarge);
                if let Item::LeftOut(left_out) = &item {
                    self.observer.left_out(&format!("{left_out} ({failure})"));
                }
                self.take(item)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Sends the writes that `grow` an unfinished key, between the check and the renewal of its deadline. After the last part
    /// the key gets its name.
    fn continue_unfinished<V>(
        &mut self,
        database: u64,
        part: &Part<V>,
        kind: Kind,
        grow: Vec<Write>,
    ) -> Result<(), Failure> {
        let name = self.planner.unfinished(&part.key.name);
        // A hash disappears if all its fields expire, so add a field without a deadline until it is complete.
        let is_hash = kind == Kind::Hash;
        let [anchor, release] = [
            vec!["HSET".into(), name.clone(), name.clone(), Bytes::new()],
            vec!["HDEL".into(), name.clone(), name.clone()],
        ]
        .map(|words| is_hash.then(|| self.planner.write(database, Purpose::Step, words)));
        let [check, renew] = [
            vec!["PERSIST".into(), name.clone()],
            vec!["EXPIRE".into(), name, UNFINISHED_S.into()],
        ]
        .map(|words| self.planner.write(database, Purpose::Step, words));
        let mut writes = Vec::from_iter(if part.is_first {
            anchor
        } else {
            Some(check.clone())
        });
        writes.extend(grow);
        writes.push(renew);
        self.push(writes)?;
        if part.is_last {
            let finish = self.planner.finish(database, part, kind);
            for write in [check].into_iter().chain(release).chain(finish) {
                self.bytes += write.bytes();
                self.renames.push(write);
            }
            // The next collection is built before this one is renamed, so it needs another temporary name.
            let run = self.planner.run;
            self.planner.run = (run >> 32 << 32) | u64::from((run as u32).wrapping_add(1));
        }
        Ok(())
    }

    /// Adds writes to the same batch, so that those of one slot run as one transaction.
    fn push(&mut self, mut writes: Vec<Write>) -> Result<(), Failure> {
        let bytes: usize = writes.iter().map(Write::bytes).sum();
        while !self.batch.is_empty() && (self.batch.len() >= ITEMS_MAX || self.bytes + bytes > self.bytes_max)
        {
            self.send()?;
        }
        // Words are slices of pages. With few chosen keys in each, a batch would keep thousands of pages in memory.
        for word in writes.iter_mut().flat_map(|write| &mut write.words) {
            *word = Bytes::copy_from_slice(word);
        }
        self.batch.extend(writes);
        self.bytes += bytes;
        Ok(())
    }

    fn send_all(&mut self) -> Result<(), Failure> {
        while !self.batch.is_empty() {
            self.send()?;
        }
        Ok(())
    }

    fn send(&mut self) -> Result<(), Failure> {
        let batch = std::mem::replace(&mut self.batch, std::mem::take(&mut self.renames));
        self.bytes = self.batch.iter().map(Write::bytes).sum();
        self.pace
            .wait(batch.iter().flat_map(|write| &write.words).map(Bytes::len).sum());
        self.sessions
            .advance(&mut self.cluster, std::mem::replace(&mut self.sent, batch.len()))?;
        let replies = once::send(&mut self.cluster, &self.sessions, &batch, false)?;
        for (write, reply) in batch.iter().zip(&replies) {
            if write.words[0] == "PERSIST" && *reply == Reply::Int(0) {
                return Err(Failure::new(format!(
                    "an unfinished collection was removed from database {}, by a flush or another restore",
                    write.database
                )));
            }
            let outcome = write
                .outcome(reply)
                .map_err(|why| Failure::new(format!("{}: {why}", write.refused())))?;
            outcome.into_iter().for_each(|outcome| self.tally.count(outcome));
        }
        let (done, all) = (self.tally.keys + self.tally.kept, Some(self.keys));
        self.observer.progress(Progress { done, all }, self.tally.moved());
        Ok(())
    }
}
