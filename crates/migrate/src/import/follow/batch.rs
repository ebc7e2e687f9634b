//! The writes that `import --follow` commits to the cluster in one transaction: commands replayed from the source Redis,
//! and updates of the *index*, a sorted set in which the import lists keys that have expiry times or need a later check.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::import::batch::{BYTES_MAX, ITEMS_MAX};
use crate::item::weight;

/// The sorted set that lists a database's keys with deadlines; see [`super::deadlines`]. Each database has its own, so
/// that flushes and SWAPDB keep it right.
pub(super) const INDEX: &str = "quorate-import:deadlines";

#[derive(Default)]
pub(super) struct Batch {
    /// The commands, each with its database.
    pub(super) commands: Vec<(u64, Vec<Bytes>)>,
    /// The positions of those that repeat a command of the source, in order.
    pub(super) replayed: Vec<usize>,
    /// FUNCTION commands. A transaction cannot run them atomically, so they are sent before it, and must be idempotent.
    pub(super) functions: Vec<Vec<Bytes>>,
    /// Whether it has a change that the source cannot have made by itself, as it does when a key or a field expires.
    pub(super) shows_writer: bool,
    /// Whether it has a removal, which a client or expiry may have caused.
    pub(super) has_removal: bool,
    /// The new scores in each database's index; `None` removes a member. One ZADD for all costs a third of one for each.
    scores: BTreeMap<u64, BTreeMap<Bytes, Option<i64>>>,
    bytes: usize,
}

impl Batch {
    pub(super) fn push(&mut self, database: u64, words: Vec<Bytes>) {
        self.bytes += weight(words.len(), words.iter().map(Bytes::len).sum());
        self.commands.push((database, words));
    }

    /// Adds a command that the source has run.
    pub(super) fn replay(&mut self, database: u64, words: Vec<Bytes>) {
        self.replayed.push(self.commands.len());
        self.push(database, words);
    }

    pub(super) fn set_score(&mut self, database: u64, member: Bytes, score: Option<i64>) {
        self.bytes += weight(2, member.len());
        self.scores.entry(database).or_default().insert(member, score);
    }

    /// Turns the scores into commands. This must precede the commit, and any command on whole databases.
    pub(super) fn write_scores(&mut self) {
        for (database, scores) in std::mem::take(&mut self.scores) {
            let [mut add, mut remove] = ["ZADD", "ZREM"].map(|name| vec![Bytes::from(name), INDEX.into()]);
            for (member, score) in scores {
                match score {
                    Some(score) => add.extend([score.to_string().into(), member]),
                    None => remove.push(member),
                }
            }
            let needed = [add, remove].into_iter().filter(|words| words.len() > 2);
            self.commands.extend(needed.map(|words| (database, words)));
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether about `more` bytes may be added, in a cluster that takes commands of `bytes_max`. An empty batch takes any.
    pub(super) fn has_room(&self, more: usize, bytes_max: usize) -> bool {
        // A transaction's keys count twice, and the index and the checkpoint need room too.
        self.bytes == 0
            || self.commands.len() < ITEMS_MAX && self.bytes + more <= BYTES_MAX.min(bytes_max / 4)
    }
}
