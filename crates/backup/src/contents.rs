//! Validates and summarizes the records of a backup. Both writing and reading pass every record through here, to check
//! that each slot is covered once (B1), each key is within its shard, and each collection is complete.
//!
//! A *record* holds a Redis key, or some elements of a large collection. A *deadline* is an expiry time. A `Moment` says
//! which slots a shard had, and when it was read.
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_migrate::UserData;
use quorate_model_redis::DATABASES;
use quorate_model_redis::backup::{Definition, kind_of_record, slot_of_record};
use quorate_proto::{Content, Field, Moment, Record};
use quorate_request::SLOTS;
use xxhash_rust::xxh3::xxh3_64_with_seed as hash;

/// A number of keys, and a digest of their names, values and deadlines. It does not depend on their order, or on how they are
/// divided into shards and records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Sum {
    pub(super) keys: u64,
    pub(super) digest: u64,
}

/// The most search indexes that a cluster has, and the most bytes of their names.
const INDEXES_MAX: usize = 4096;
const INDEX_NAMES_BYTES_MAX: usize = 1 << 20;

/// The class of keys without a deadline.
const NO_DEADLINE: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct Contents {
    pub(super) shards: Vec<Moment>,
    /// The number of keys in each database.
    pub(super) databases: [u64; DATABASES as usize],
    /// The names of the search indexes, in order.
    pub(super) indexes: Vec<Bytes>,
    /// The slot of the last record.
    pub(super) slot: u16,
    since_ms: u64,
    /// The sums by lifetime class. Keys of class `n` above 0 live for at least `2^n` ms after `since_ms`. A later
    /// comparison can therefore use just the classes that cannot have expired yet.
    sums: [Sum; NO_DEADLINE + 1],
    /// The collection whose last record is still to come: the hash of its key, and the number of its elements so far.
    unfinished: Option<(u64, u64)>,
    /// The lifetime class of the current key, which is the class of its longest-lived element.
    class: usize,
    pub(super) has_field_deadlines: bool,
    /// Whether there is a document or a Bloom filter.
    pub(super) has_module_types: bool,
    /// Whether the keys are those of a cluster with an unfinished `import --follow`.
    pub(super) has_import: bool,
    /// Whether a key looks as it would during such an import.
    pub(super) hints_at_import: bool,
}

impl Contents {
    /// Creates empty contents. `since_ms` must be about the current time if [`Contents::outliving`] is used.
    pub(super) fn new(since_ms: u64) -> Self {
        Self {
            shards: Vec::new(),
            databases: Default::default(),
            indexes: Vec::new(),
            slot: 0,
            since_ms,
            sums: [Sum::default(); NO_DEADLINE + 1],
            unfinished: None,
            class: 0,
            has_field_deadlines: false,
            has_module_types: false,
            has_import: false,
            hints_at_import: false,
        }
    }

    /// The first slot that the shards so far do not cover.
    pub(super) fn next_slot(&self) -> u16 {
        self.shards.last().map_or(0, |last| last.span.slots().end)
    }

    pub(super) fn begin_shard(&mut self, moment: Moment) -> Result<(), String> {
        self.check_finished()?;
        let span = &moment.span;
        if span.key_space().is_some()
            || span.first_slot() != self.next_slot()
            || span.is_empty()
            || !span.is_valid()
        {
            let due = self.next_slot();
            return Err(format!("a shard has {span}, where slot {due} is next"));
        }
        if self
            .shards
            .first()
            .is_some_and(|first| first.cluster != moment.cluster)
        {
            return Err("the shards are of different clusters".into());
        }
        self.slot = span.first_slot();
        self.shards.push(moment);
        Ok(())
    }

    pub(super) fn add_index(&mut self, index: &Definition) -> Result<(), String> {
        self.check_finished()?;
        if self.shards.len() != 1 || self.databases[0] > 0 || self.indexes.last() >= Some(&index.name) {
            return Err("a search index is out of place".into());
        }
        self.indexes.push(Bytes::copy_from_slice(&index.name));
        if self.indexes.len() > INDEXES_MAX
            || self.indexes.iter().map(Bytes::len).sum::<usize>() > INDEX_NAMES_BYTES_MAX
        {
            return Err("there are more search indexes than a cluster can have".into());
        }
        Ok(())
    }

    pub(super) fn add(&mut self, records: &[Record]) -> Result<(), String> {
        records.iter().try_for_each(|record| self.add_one(record))
    }

    fn add_one(&mut self, record: &Record) -> Result<(), String> {
        let slot = slot_of_record(record);
        if !(self.slot..self.next_slot()).contains(&slot) {
            return Err(format!("a key of slot {slot} is out of place"));
        }
        self.slot = slot;
        let name = hash_of_key(record);
        let before = match self.unfinished.take() {
            None if record.is_first => 0,
            Some((unfinished, elements)) if unfinished == name && !record.is_first => elements,
            _ => return Err("the records of a collection do not follow each other".into()),
        };
        if !record.is_last {
            self.unfinished = Some((name, before + record.content.rows() as u64));
        }
        if record.is_first {
            self.class = 0;
        }
        self.has_module_types |= matches!(record.content, Content::Json(_) | Content::Bloom(_));
        self.has_import |= UserData::shows_import(record);
        self.hints_at_import |= UserData::hints_at_import(record);
        let class = self.class_of(record.deadline_ms);
        if let Content::TimedHash(fields) = &record.content {
            self.has_field_deadlines = true;
            for field in fields {
                self.add_term(
                    class.min(self.class_of(field.deadline_ms)),
                    digest_of_field(field, name),
                );
            }
        } else {
            self.add_term(class, digest(&record.content, name, before));
        }
        self.sums[self.class].keys += u64::from(record.is_last);
        self.databases[usize::from(record.database)] += u64::from(record.is_first);
        Ok(())
    }

    fn class_of(&self, deadline_ms: Option<u64>) -> usize {
        deadline_ms.map_or(NO_DEADLINE, |at_ms| {
            at_ms.saturating_sub(self.since_ms).max(1).ilog2() as usize
        })
    }

    fn add_term(&mut self, class: usize, term: u64) {
        self.sums[class].digest = self.sums[class].digest.wrapping_add(term);
        self.class = self.class.max(class);
    }

    /// The sum of all keys, if nothing is missing.
    pub(super) fn end(&self) -> Result<Sum, String> {
        self.check_finished()?;
        match self.next_slot() {
            SLOTS => Ok(self.sum()),
            slot => Err(format!("the slots from {slot} on are missing")),
        }
    }

    fn check_finished(&self) -> Result<(), String> {
        match self.unfinished {
            None => Ok(()),
            Some(_) => Err("a collection lacks its last record".into()),
        }
    }

    pub(super) fn sum(&self) -> Sum {
        total(&self.sums)
    }

    /// The number of keys that have a deadline, or only fields with one.
    pub(super) fn expiring(&self) -> u64 {
        total(&self.sums[..NO_DEADLINE]).keys
    }

    /// The sum of the lifetime classes whose keys all expire after `at_ms`.
    pub(super) fn outliving(&self, at_ms: u64) -> Sum {
        total(&self.sums[self.class_of(Some(at_ms)) + 1..])
    }
}

fn total(sums: &[Sum]) -> Sum {
    Sum {
        keys: sums.iter().map(|sum| sum.keys).sum(),
        digest: wrapping_sum(sums.iter().map(|sum| sum.digest)),
    }
}

fn wrapping_sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::wrapping_add)
}

/// A hash of what all records of a key have in common.
fn hash_of_key(record: &Record) -> u64 {
    let kind = kind_of_record(record);
    let deadline_ms = record.deadline_ms.unwrap_or(u64::MAX);
    hash(&record.key, hash(&[record.database, kind as u8], deadline_ms))
}

/// The digest of some elements of a key. `key` is the key's hash, and `before` the number of preceding elements.
fn digest(content: &Content, key: u64, before: u64) -> u64 {
    let pair = |first: &[u8], second: &[u8]| hash(second, hash(first, key));
    match content {
        Content::String(value) | Content::Json(value) => hash(value, key),
        Content::Bloom(chunks) => wrapping_sum(
            chunks
                .iter()
                .map(|(cursor, bytes)| pair(&cursor.to_le_bytes(), bytes)),
        ),
        Content::List(elements) => wrapping_sum(
            (before..)
                .zip(elements)
                .map(|(at, element)| pair(&at.to_le_bytes(), element)),
        ),
        Content::Set(members) | Content::Stream(members) => {
            wrapping_sum(members.iter().map(|member| hash(member, key)))
        }
        Content::SortedSet(members) => wrapping_sum(
            members
                .iter()
                .map(|(member, score)| pair(member, &score.to_le_bytes())),
        ),
        Content::Hash(fields) => wrapping_sum(fields.iter().map(|(field, value)| pair(field, value))),
        Content::TimedHash(fields) => wrapping_sum(fields.iter().map(|field| digest_of_field(field, key))),
    }
}

/// The digest of a hash field. Without a deadline it is the same as in a plain hash, because the key becomes one when
/// its other fields expire.
fn digest_of_field(field: &Field, key: u64) -> u64 {
    let plain = hash(&field.value, hash(&field.name, key));
    field
        .deadline_ms
        .map_or(plain, |at_ms| hash(&at_ms.to_le_bytes(), plain))
}
