//! Consistent MGET and EXISTS across shards, by optimistic reads with validation (Q4).
//!
//! The node reads every key, and then asks each shard whether those slots have changed since. If none has, all values
//! existed together at a moment between the two rounds. Otherwise the command falls back to a transaction at the
//! coordinator.
//!
//! A transaction's reply has a size limit, which MGET did not have in older releases. So unless the cluster is set to
//! atomic, a reply that is too long for a transaction is served from the unvalidated reads.
//!
//! Codes such as Q4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::slot_of;
use quorate_proto::{
    Answer, COORDINATOR_SLOT, CrossShard, ForwardBody, OptimisticAnswer, OptimisticRead, Query, ReadVersion,
    Token, ValidateRead,
};
use quorate_storage::ShardId;

use super::Prepared;
use crate::commands::table::CommandSpec;
use crate::connection::pipeline::PipelineOrder;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::wire::Args;

/// The state of one MGET or EXISTS.
#[derive(Debug)]
pub(crate) struct ValidatedRead {
    args: Args,
    stream: u64,
    stage: Stage,
    /// For each shard and term: the earliest version that was read, and the slots that were read.
    seen: BTreeMap<(ShardId, u64), (ReadVersion, BTreeSet<u16>)>,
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
    let request = OptimisticRead {
        keys: vec![args.bytes(part + 1)],
        wants_values: args.is(0, "mget"),
    };
    read(
        slot_of(args.get(part + 1)),
        Query::OptimisticRead(Box::new(request)),
    )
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

    /// Takes an answer. For an optimistic read, returns what GET or EXISTS would have answered.
    pub(crate) fn take(&mut self, part: usize, answer: Answer) -> Option<Answer> {
        match self.stage {
            Stage::Read if matches!(answer, Answer::Error(_)) => return Some(answer),
            Stage::Read => {
                let found = self.take_read(part, &answer);
                self.has_changed |= found.is_none();
                self.has_fallback &= found.is_some();
                self.bytes += found.as_ref().map_or(0, Answer::bytes);
                return found;
            }
            Stage::Validation => self.has_changed |= answer != Answer::Ok,
            // MGET and EXISTS can fail only by exceeding a limit.
            Stage::Transaction if self.has_fallback && is_error(&answer) => {}
            Stage::Transaction => self.answer = Some(answer),
        }
        None
    }

    fn take_read(&mut self, part: usize, answer: &Answer) -> Option<Answer> {
        let OptimisticAnswer { mark, mut answers } = OptimisticAnswer::of(answer)?;
        let seen = self.seen.entry((mark.shard, mark.term.0));
        let (earliest, slots) = seen.or_insert((mark, BTreeSet::new()));
        self.has_mixed_versions |= *earliest != mark;
        earliest.index = earliest.index.min(mark.index);
        slots.insert(slot_of(self.args.get(part + 1)));
        answers.pop()?
    }

    /// The requests of the next stage, once all earlier ones are answered. Empty if the reply is final.
    pub(crate) fn next(&mut self) -> Vec<Part> {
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
        let validation = |(mark, slots): (ReadVersion, BTreeSet<u16>)| {
            let slots = Vec::from_iter(slots);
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
}

impl SlotsToValidate {
    pub(crate) fn add(&mut self, entry_id: u32, args: &Args) {
        self.slots.extend(args.iter().skip(1).map(slot_of));
        self.last = entry_id;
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
