//! Maintains expiry times (*deadlines*) during `import --follow`. Those before a moving *horizon* are *withheld*: stored far
//! in the future, so that only the source Redis expires keys.
//!
//! This walks the [index of deadlines](super::deadlines): to withhold those that come near, to release those that a nearer
//! horizon no longer covers, and to install all true ones at the *cutover*, which ends the import.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use quorate_client::resp::Reply;

use super::batch::{Batch, INDEX};
use super::deadlines::{Deadlines, FIELDS_TAG, KEY_TAG, member, true_deadline, true_field_deadline};
use super::halt::Halt;
use super::target::Target;
use crate::content::expire;
use crate::failure::Failure;
use crate::item::parse;

/// How many members of an index are read at once.
const PAGE_MEMBERS: usize = 2000;
/// How many hashes are scanned at once, and how many fields of each.
const PAGE_HASHES: usize = 200;
const PAGE_FIELDS: &str = "500";

/// Withholds the deadlines that the horizon has reached. Returns the state with the new earliest deadline, which holds
/// only if the old one has not passed meanwhile.
pub(super) fn review(target: &mut Target, databases: Range<u64>) -> Result<Deadlines, Halt> {
    let mut deadlines = target.checkpoint.deadlines.clone();
    deadlines.earliest_ms = None;
    for database in indexed(target, databases)? {
        while let Some(members) = due(target, database, deadlines.horizon_ms)? {
            let keys = key_deadlines(target, database, &members)?;
            rewrite(target, database, keys, i64::MIN)?;
        }
        let first = target.read(
            database,
            &[words(&format!(
                "ZRANGEBYSCORE {INDEX} 1 +inf WITHSCORES LIMIT 0 1"
            ))],
        )?;
        if let [_, score] = &strings(&first[0])[..] {
            deadlines.lower_earliest(parse::<f64>(score).unwrap_or_default() as i64);
        }
    }
    Ok(deadlines)
}

/// Stores the deadlines of these keys as the horizon requires, and updates their scores. Those that have expired at the
/// source before `expired_ms` are deleted.
fn rewrite(target: &mut Target, database: u64, keys: Vec<(Bytes, i64)>, expired_ms: i64) -> Result<(), Halt> {
    let mut batch = Batch::default();
    for (key, stored_ms) in keys {
        target.make_room(&mut batch, key.len())?;
        if stored_ms < 0 {
            batch.set_score(database, member(KEY_TAG, &key), None);
            continue;
        }
        let deadlines = &mut target.checkpoint.deadlines;
        if true_deadline(stored_ms) < expired_ms {
            deadlines.removed(&mut batch, database, &key);
            batch.push(database, vec!["DEL".into(), key]);
            continue;
        }
        let at_ms = deadlines.of_key(&mut batch, database, &key, true_deadline(stored_ms))?;
        if at_ms != stored_ms {
            batch.push(database, expire(&key, at_ms));
        }
    }
    target.commit(batch)
}

/// One pass over the withheld deadlines, which leaves only those that the cutover must install. Keys beyond the horizon get
/// their true deadlines back. Keys that have expired at the source are deleted, because Redis can take minutes to do so.
///
/// It works page by page, so that changes are applied in between. Those can make it miss a key, which then stays withheld.
pub(super) struct Release {
    /// The databases that are left. The pass is in the last one.
    databases: Vec<u64>,
    /// How many members it has left in place there.
    kept: usize,
    /// No change is on its way for a key whose deadline is before this time.
    pub(super) expired_ms: i64,
}

impl Release {
    pub(super) fn begin(
        target: &mut Target,
        databases: Range<u64>,
        expired_ms: i64,
    ) -> Result<Self, Failure> {
        Ok(Self {
            databases: indexed(target, databases)?,
            kept: 0,
            expired_ms,
        })
    }

    pub(super) fn is_done(&self) -> bool {
        self.databases.is_empty()
    }

    /// Handles one page.
    pub(super) fn step(&mut self, target: &mut Target) -> Result<(), Halt> {
        let Some(&database) = self.databases.last() else {
            return Ok(());
        };
        let mut pages = Pages::of(target, database, 0..=0)?;
        pages.ranks.start += self.kept;
        let members = pages.next(target)?.unwrap_or_default();
        let stays = self.expired_ms.max(0)..=target.checkpoint.deadlines.horizon_ms;
        let mut keys = key_deadlines(target, database, &members)?;
        keys.retain(|(_, stored_ms)| !stays.contains(&true_deadline(*stored_ms)));
        self.kept += members.len() - keys.len();
        if !keys.is_empty() {
            rewrite(target, database, keys, self.expired_ms)?;
        }
        if pages.ranks.is_empty() {
            self.databases.pop();
            self.kept = 0;
        }
        Ok(())
    }
}

/// About how many keys the cutover would have to write now.
pub(super) fn count_withheld(target: &mut Target, databases: Range<u64>) -> Result<usize, Failure> {
    let indexed = indexed(target, databases)?.into_iter();
    indexed
        .map(|database| Ok(Pages::of(target, database, 0..=0)?.ranks.len()))
        .sum()
}

/// Gives all keys and fields their true deadlines, and removes the indexes. It can be repeated after a crash.
pub(super) fn install(target: &mut Target, databases: Range<u64>) -> Result<(), Halt> {
    let horizon_ms = target.checkpoint.deadlines.horizon_ms;
    let mut removals = Batch::default();
    for database in indexed(target, databases)? {
        let mut pages = Pages::of(target, database, 0..=horizon_ms)?;
        while let Some(members) = pages.next(target)? {
            let mut batch = Batch::default();
            for (key, stored_ms) in key_deadlines(target, database, &members)? {
                if true_deadline(stored_ms) != stored_ms {
                    target.make_room(&mut batch, key.len())?;
                    batch.push(database, expire(&key, true_deadline(stored_ms)));
                }
            }
            for hashes in tagged(&members, FIELDS_TAG).chunks(PAGE_HASHES) {
                install_fields(target, &mut batch, database, hashes)?;
            }
            target.commit(batch)?;
        }
        removals.push(database, vec!["DEL".into(), INDEX.into()]);
    }
    target.commit(removals)
}

fn install_fields(
    target: &mut Target,
    batch: &mut Batch,
    database: u64,
    hashes: &[Bytes],
) -> Result<(), Halt> {
    let scan = |key: &Bytes, cursor: Bytes| -> Vec<Bytes> {
        vec![
            "HSCAN".into(),
            key.clone(),
            cursor,
            "COUNT".into(),
            PAGE_FIELDS.into(),
            "NOVALUES".into(),
        ]
    };
    let mut scans = Vec::from_iter(hashes.iter().map(|key| scan(key, "0".into())));
    while !scans.is_empty() {
        let (pages, mut questions) = (target.read(database, &scans)?, Vec::new());
        for (asked, page) in std::mem::take(&mut scans).iter().zip(&pages) {
            // The reply is an error if the key has another type by now.
            let [Reply::Bulk(cursor), fields] = elements(page) else {
                continue;
            };
            let (key, fields) = (&asked[1], strings(fields));
            if cursor != b"0" {
                scans.push(scan(key, cursor.clone().into()));
            }
            if !fields.is_empty() {
                let head = vec![
                    "HPEXPIRETIME".into(),
                    key.clone(),
                    "FIELDS".into(),
                    fields.len().to_string().into(),
                ];
                questions.push([head, fields].concat());
            }
        }
        for (asked, times) in questions.iter().zip(target.read(database, &questions)?) {
            for (field, time) in asked[4..].iter().zip(elements(&times)) {
                if let Reply::Int(stored_ms) = *time
                    && true_field_deadline(stored_ms) != stored_ms
                {
                    let (key, at_ms) = (asked[1].clone(), true_field_deadline(stored_ms).to_string());
                    target.make_room(batch, key.len() + field.len())?;
                    let words = vec![
                        "HPEXPIREAT".into(),
                        key,
                        at_ms.into(),
                        "FIELDS".into(),
                        "1".into(),
                        field.clone(),
                    ];
                    batch.push(database, words);
                }
            }
        }
    }
    Ok(())
}

/// Reads the members of an index whose scores are in a range. No member before its end may be added or removed meanwhile.
pub(super) struct Pages {
    database: u64,
    /// The ranks of the members that are left.
    ranks: Range<usize>,
}

impl Pages {
    pub(super) fn of(
        target: &mut Target,
        database: u64,
        scores: RangeInclusive<i64>,
    ) -> Result<Self, Failure> {
        let counts =
            [scores.start() - 1, *scores.end()].map(|high| words(&format!("ZCOUNT {INDEX} -inf {high}")));
        let [Reply::Int(start), Reply::Int(end)] = target.read(database, &counts)?[..] else {
            return Err(Failure::new(format!("the key {INDEX} is not a sorted set")));
        };
        Ok(Self {
            database,
            ranks: start as usize..end as usize,
        })
    }

    pub(super) fn next(&mut self, target: &mut Target) -> Result<Option<Vec<Bytes>>, Failure> {
        let first = self.ranks.start;
        let Some(last) = self.ranks.by_ref().take(PAGE_MEMBERS).last() else {
            return Ok(None);
        };
        let range = words(&format!("ZRANGE {INDEX} {first} {last}"));
        Ok(Some(strings(&target.read(self.database, &[range])?[0])))
    }
}

/// The databases that have an index.
pub(super) fn indexed(target: &mut Target, databases: Range<u64>) -> Result<Vec<u64>, Failure> {
    let ask = |database| {
        [
            words(&format!("SELECT {database}")),
            words(&format!("EXISTS {INDEX}")),
        ]
    };
    let replies = target.read(databases.start, &Vec::from_iter(databases.clone().flat_map(ask)))?;
    let found = databases
        .zip(replies.chunks(2))
        .filter(|(_, pair)| pair[1] == Reply::Int(1));
    Ok(found.map(|(database, _)| database).collect())
}

/// The first members whose times the horizon has reached, unless there are none.
fn due(target: &mut Target, database: u64, horizon_ms: i64) -> Result<Option<Vec<Bytes>>, Failure> {
    let range = words(&format!(
        "ZRANGEBYSCORE {INDEX} 1 {horizon_ms} LIMIT 0 {PAGE_MEMBERS}"
    ));
    let members = strings(&target.read(database, &[range])?[0]);
    Ok((!members.is_empty()).then_some(members))
}

/// The keys among these members, each with its deadline in the cluster. That is negative if it has none.
fn key_deadlines(
    target: &mut Target,
    database: u64,
    members: &[Bytes],
) -> Result<Vec<(Bytes, i64)>, Failure> {
    let keys = tagged(members, KEY_TAG);
    let questions = Vec::from_iter(keys.iter().map(|key| vec!["PEXPIRETIME".into(), key.clone()]));
    let pair = |(key, reply)| match reply {
        Reply::Int(at_ms) => Ok((key, at_ms)),
        _ => Err(Failure::new("the cluster's reply to PEXPIRETIME is not a number")),
    };
    keys.into_iter()
        .zip(target.read(database, &questions)?)
        .map(pair)
        .collect()
}

pub(super) fn tagged(members: &[Bytes], tag: u8) -> Vec<Bytes> {
    let found = members.iter().filter(|member| member.first() == Some(&tag));
    found.map(|member| member.slice(1..)).collect()
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

fn elements(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Array(all) => all,
        _ => &[],
    }
}

fn strings(reply: &Reply) -> Vec<Bytes> {
    let string = |element: &Reply| match element {
        Reply::Bulk(bytes) => Some(bytes.clone().into()),
        _ => None,
    };
    elements(reply).iter().filter_map(string).collect()
}
