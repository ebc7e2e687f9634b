//! Consistent MGET and EXISTS across shards, by optimistic reads with validation (Q4).
//!
//! The node reads every key, and then asks each shard whether those slots have changed since. If none has, all values
//! existed together at a moment between the two rounds. Otherwise the command falls back to a transaction at the
//! coordinator.
//!
//! The keys of a shard are read in one request, so a command whose keys lie in one shard needs no validation. But the
//! store orders a connection's requests by slot. While other commands of the connection are in flight, each key therefore
//! gets a request of its own, which follows those on its slot.
//!
//! A transaction's reply has a size limit, which MGET did not have in older releases. So unless the cluster is set to
//! atomic, a reply that is too long for a transaction is served from the unvalidated reads.
//!
//! Codes such as Q4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::slot_of;
use quorate_proto::{
    Answer, COORDINATOR_SLOT, CommandError, CrossShard, ForwardBody, OptimisticAnswer, OptimisticRead, Query,
    ReadVersion, Token, ValidateRead,
};
use quorate_storage::ShardId;

use super::Prepared;
use crate::commands::table::CommandSpec;
use crate::connection::pipeline::PipelineOrder;
use crate::connection::reply_queue::ReplyQueue;
use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, NodeView, Part};
use crate::wire::Args;

/// The state of one MGET or EXISTS.
#[derive(Debug)]
pub(crate) struct ValidatedRead {
    args: Args,
    stream: u64,
    stage: Stage,
    /// The slot of each key.
    slots: Vec<u16>,
    /// For each read of several keys in flight, the indexes of these keys. Empty if each key has a read of its own.
    shares: Vec<Vec<u32>>,
    /// The keys that such a read has left out, because of a split or because its answer was full.
    unread: Vec<u32>,
    /// For each shard and term: the earliest version that was read, and the slots that were read.
    seen: BTreeMap<(ShardId, u64), (ReadVersion, Vec<u16>)>,
    /// Whether some shard was read at more than one version.
    has_mixed_versions: bool,
    has_changed: bool,
    /// Whether the unvalidated values may be returned if they are too long for a transaction.
    has_fallback: bool,
    /// The total length of the values read.
    bytes: usize,
    /// The answer of the fallback transaction.
    pub(crate) answer: Option<Answer>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Read,
    Validation,
    Transaction,
}

/// The optimistic read of one key.
pub(crate) fn read_key(args: &Args, part: usize) -> Part {
    read_keys(args, slot_of(args.get(part + 1)), &[part as u32])
}

/// The optimistic read of the keys with these indexes, the first of which has `slot`.
fn read_keys(args: &Args, slot: u16, keys: &[u32]) -> Part {
    let request = OptimisticRead {
        keys: keys.iter().map(|key| args.bytes(*key as usize + 1)).collect(),
        wants_values: args.is(0, "mget"),
    };
    read(slot, Query::OptimisticRead(Box::new(request)))
}

fn read(slot: u16, query: Query) -> Part {
    Part::to_slot(slot, ForwardBody::Read(query))
}

fn is_error(answer: &Answer) -> bool {
    matches!(answer, Answer::Reply(reply) if matches!(reply.tokens().next(), Some(Token::Error(_))))
}

impl ValidatedRead {
    pub(crate) fn new(args: &Args, stream: u64, is_atomic: bool) -> Self {
        Self {
            args: args.clone(),
            stream,
            stage: Stage::Read,
            slots: args.iter().skip(1).map(slot_of).collect(),
            shares: Vec::new(),
            unread: Vec::new(),
            seen: BTreeMap::new(),
            has_mixed_versions: false,
            has_changed: false,
            has_fallback: !is_atomic,
            bytes: 0,
            answer: None,
        }
    }

    pub(crate) fn is_reading(&self) -> bool {
        self.stage == Stage::Read
    }

    /// One read for each shard that has some of the keys. `None` if these are more than `parts_max`.
    pub(crate) fn read_by_shard(&mut self, node: &NodeView, parts_max: usize) -> Option<Vec<Part>> {
        self.unread = (0..self.slots.len() as u32).collect();
        let parts = self.read_unread(node);
        if parts.len() > parts_max {
            self.shares.clear();
            return None;
        }
        Some(parts)
    }

    fn read_unread(&mut self, node: &NodeView) -> Vec<Part> {
        let route_of = |key: u32| {
            let slot = self.slots[key as usize];
            (node.routes).partition_point(|route| route.span.slots().end <= slot)
        };
        let mut keys = Vec::from_iter(self.unread.drain(..).map(|key| (route_of(key), key)));
        keys.sort_unstable();
        let shares = keys.chunk_by(|one, other| one.0 == other.0);
        self.shares = Vec::from_iter(shares.map(|share| share.iter().map(|(_, key)| *key).collect()));
        self.shares.sort_unstable_by_key(|share| share[0]);
        let read = |share: &Vec<u32>| read_keys(&self.args, self.slots[share[0] as usize], share);
        self.shares.iter().map(read).collect()
    }

    /// Takes an answer, and puts the values of an optimistic read into `reply`. Returns an error that fails the command.
    pub(crate) fn take(&mut self, part: usize, answer: Answer, reply: &mut Gather) -> Option<Answer> {
        match self.stage {
            Stage::Read if matches!(answer, Answer::Error(_)) => return Some(answer),
            Stage::Read => match OptimisticAnswer::of(&answer) {
                Some(found) => return self.take_read(part, found, reply),
                None => (self.has_changed, self.has_fallback) = (true, false),
            },
            Stage::Validation => self.has_changed |= answer != Answer::Ok,
            // MGET and EXISTS can fail only by exceeding a limit.
            Stage::Transaction if self.has_fallback && is_error(&answer) => {}
            Stage::Transaction => self.answer = Some(answer),
        }
        None
    }

    fn take_read(&mut self, part: usize, found: OptimisticAnswer, reply: &mut Gather) -> Option<Answer> {
        let OptimisticAnswer { mark, answers } = found;
        let seen = self.seen.entry((mark.shard, mark.term.0));
        let (earliest, slots) = seen.or_insert((mark, Vec::new()));
        self.has_mixed_versions |= *earliest != mark;
        earliest.index = earliest.index.min(mark.index);
        let (only, mut answers) = ([part as u32], answers.into_iter());
        let keys = self.shares.get(part).map_or(&only[..], Vec::as_slice);
        for (nth, key) in keys.iter().enumerate() {
            let Some(answer) = answers.next().flatten() else {
                // A shard always answers for the key by which the read was routed, so the reads make progress.
                if nth > 0 {
                    self.unread.push(*key);
                } else {
                    (self.has_changed, self.has_fallback) = (true, false);
                }
                continue;
            };
            slots.push(self.slots[*key as usize]);
            self.bytes += answer.bytes();
            match answer {
                // MGET replies null for a key of another type.
                Answer::Error(CommandError::WrongType) => {}
                Answer::Error(_) => return Some(answer),
                answer => reply.put(*key as usize, answer),
            }
        }
        None
    }

    /// The requests of the next stage, once all earlier ones are answered. Empty if the reply is final.
    pub(crate) fn next(&mut self, node: &NodeView) -> Vec<Part> {
        if !self.unread.is_empty() {
            return self.read_unread(node);
        }
        if self.has_fallback && self.bytes > quorate_model_redis::VALUE_BYTES_MAX as usize {
            return Vec::new();
        }
        if std::mem::take(&mut self.has_changed) {
            self.stage = Stage::Transaction;
            return vec![self.transaction()];
        }
        let is_one_state = self.seen.len() == 1 && !self.has_mixed_versions;
        if !self.is_reading() || is_one_state {
            return Vec::new();
        }
        self.stage = Stage::Validation;
        let validation = |(mark, mut slots): (ReadVersion, Vec<u16>)| {
            slots.sort_unstable();
            slots.dedup();
            read(
                slots[0],
                Query::ValidateRead(Box::new(ValidateRead { slots, mark })),
            )
        };
        std::mem::take(&mut self.seen)
            .into_values()
            .map(validation)
            .collect()
    }

    fn transaction(&self) -> Part {
        let words: Vec<Bytes> = self.args.bytes_from(0).collect();
        let run = Prepared::own(words[1..].to_vec(), words, false).into_run();
        if !quorate_model_redis::cross_shard::is_needed(0, &run) {
            return read(slot_of(self.args.get(1)), Query::Run(run));
        }
        Part::to_slot(
            COORDINATOR_SLOT,
            CrossShard::of(self.stream, 0, run).into_body(false),
        )
    }
}

/// The slots that validated reads in flight may read again.
#[derive(Debug, Default)]
pub(crate) struct SlotsToValidate {
    slots: BTreeSet<u16>,
    /// The entry id of the newest of these reads.
    last: u32,
    /// The latest consecutive entries of the reply queue that all belong to validated reads.
    entries: Range<u32>,
}

impl SlotsToValidate {
    /// Adds a read that has just got these entries.
    pub(crate) fn add(&mut self, entries: Range<u32>, read: &ValidatedRead) {
        self.slots.extend(&read.slots);
        self.last = entries.start;
        self.add_entries(entries);
    }

    /// Adds the entries that a read has just got for further requests.
    pub(crate) fn add_entries(&mut self, entries: Range<u32>) {
        if self.entries.end != entries.start {
            self.entries.start = entries.start;
        }
        self.entries.end = entries.end;
    }

    /// Whether no other commands than validated reads are in flight. None of these shares a slot with a new read, which
    /// would have been postponed.
    pub(crate) fn are_all_in_flight(&self, replies: &ReplyQueue) -> bool {
        let Range { start, end } = self.entries;
        replies.is_empty() || end == replies.next() && replies.len() <= end.wrapping_sub(start) as usize
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}

impl ClientSession {
    /// Postpones a command that may use a slot of an unfinished validated read. That read may still be repeated, and
    /// must not see the later command's effects. Returns whether the command waits.
    pub(crate) fn awaits_validation(
        &mut self,
        spec: &CommandSpec,
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> bool {
        if !self.replies.has(self.slots_to_validate.last) {
            self.slots_to_validate.slots.clear();
            return false;
        }
        let names_its_keys = spec.handler.is_none() && !spec.keys.is_empty() && spec.reach.is_none();
        let mut waits = !names_its_keys || self.pipeline_order(ctx) == PipelineOrder::Full;
        spec.each_key(args, |at, _| {
            waits |= self.slots_to_validate.slots.contains(&slot_of(args.get(at)))
        });
        if waits {
            self.order.postpone(args);
        }
        waits
    }
}
