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
//! Codes such as Q4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::request::{Access, Request, Step, Work};
use quorate_model_redis::slot_of;
use quorate_proto::{
    Answer, CommandError, ForwardBody, OptimisticAnswer, OptimisticRead, Query, ReadVersion, ValidateRead,
};
use quorate_storage::ShardId;
use quorate_store::ClientOutcome;

use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{MultiStep, Next};
use crate::connection::{NodeView, Part};
use crate::wire::Args;

/// The state of one MGET or EXISTS. `R` is the command without validation, which makes a reply of the answers for the keys.
#[derive(Debug)]
pub(crate) struct ValidatedRead<R> {
    unvalidated: R,
    outcomes: Outcomes,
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
    /// The answer of the fallback transaction.
    answer: Option<Answer>,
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

impl<R: MultiStep> ValidatedRead<R> {
    pub(crate) fn new(unvalidated: R, args: &Args, stream: u64) -> Self {
        let slots = Vec::from_iter(args.iter().skip(1).map(slot_of));
        Self {
            unvalidated,
            outcomes: Outcomes::of_reads(slots[0]),
            args: args.clone(),
            stream,
            stage: Stage::Read,
            slots,
            shares: Vec::new(),
            unread: Vec::new(),
            seen: BTreeMap::new(),
            has_mixed_versions: false,
            has_changed: false,
            answer: None,
        }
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

    /// Takes the answer to a request of the present stage. Returns an error that fails the command.
    fn take_answer(&mut self, part: usize, answer: Answer, node: &NodeView) -> Option<Answer> {
        match self.stage {
            Stage::Read if matches!(answer, Answer::Error(_)) => return Some(answer),
            Stage::Read => match OptimisticAnswer::of(&answer) {
                Some(found) => return self.take_read(part, found, node),
                None => self.has_changed = true,
            },
            Stage::Validation => self.has_changed |= answer != Answer::Ok,
            Stage::Transaction => self.answer = Some(answer),
        }
        None
    }

    fn take_read(&mut self, part: usize, found: OptimisticAnswer, node: &NodeView) -> Option<Answer> {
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
                    self.has_changed = true;
                }
                continue;
            };
            slots.push(self.slots[*key as usize]);
            match answer {
                // MGET replies null for a key of another type.
                Answer::Error(CommandError::WrongType) => {}
                Answer::Error(_) => return Some(answer),
                answer => {
                    _ = self
                        .unvalidated
                        .take(*key as usize, ClientOutcome::Done(answer), node)
                }
            }
        }
        None
    }

    /// The requests of the next stage, once all earlier ones are answered. Empty if the reply is final.
    fn next_round(&mut self, node: &NodeView) -> Vec<Part> {
        if !self.unread.is_empty() {
            return self.read_unread(node);
        }
        if std::mem::take(&mut self.has_changed) {
            self.stage = Stage::Transaction;
            return vec![self.transaction(node)];
        }
        let is_one_state = self.seen.len() == 1 && !self.has_mixed_versions;
        if self.stage != Stage::Read || is_one_state {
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

    fn transaction(&self, node: &NodeView) -> Part {
        let words: Vec<Bytes> = self.args.bytes_from(0).collect();
        let command = Step::command(words[1..].to_vec(), words, Access::Read);
        Part::routed(Request::of_node(0, Work::Single(command)), node, self.stream)
    }
}

impl<R: MultiStep> MultiStep for ValidatedRead<R> {
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        let failed = match outcome {
            ClientOutcome::Done(answer) => self.take_answer(index, answer, node).map(ClientOutcome::Done),
            failed => Some(failed),
        };
        if let Some(failed) = failed {
            self.outcomes.record(failed, node);
        }
        None
    }

    fn advance(&mut self, node: &NodeView, wall_ms: u64) -> Next {
        if let Some(text) = self.outcomes.error() {
            return Next::error(text);
        }
        if let Some(answer) = self.answer.take() {
            return Next::Reply(answer.into());
        }
        let parts = self.next_round(node);
        if parts.is_empty() {
            self.unvalidated.advance(node, wall_ms)
        } else {
            Next::Round(parts)
        }
    }

    fn deferrable_values(&self) -> Option<usize> {
        self.unvalidated
            .deferrable_values()
            .filter(|_| self.stage == Stage::Read)
    }

    fn slots_to_reread(&self) -> &[u16] {
        &self.slots
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft::{Index, Term};
    use quorate_store::ClientOutcome::Done;

    use super::*;
    use crate::commands::multi_step::fan_out::Sum;
    use crate::commands::multi_step::testing::{BUSY, node, reply, round, targets};

    /// An EXISTS that has found a key in each of two shards, and is validating that.
    fn validating() -> ValidatedRead<Sum> {
        let args = Args::of(&["exists", "b", "a"].map(Bytes::from));
        let mut read = ValidatedRead::new(Sum::new(Outcomes::of_reads(0)), &args, 1);
        assert_eq!(read.read_by_shard(&node(), 2).unwrap().len(), 2);
        let found = |shard| {
            let mark = ReadVersion {
                shard: ShardId(shard),
                term: Term(1),
                index: Index(1),
            };
            let answers = vec![Some(Answer::Int(1))];
            Done(OptimisticAnswer { mark, answers }.to_answer())
        };
        assert_eq!(targets(round(&mut read, [found(1), found(2)])).len(), 2);
        read
    }

    #[test]
    fn values_count_only_if_every_shard_confirms_them() {
        assert_eq!(
            reply(round(&mut validating(), [Done(Answer::Ok), Done(Answer::Ok)])),
            ":2"
        );
        assert!(reply(round(&mut validating(), [Done(Answer::Ok), BUSY])).starts_with('-'));
    }

    #[test]
    fn after_a_change_one_transaction_reads_all_keys() {
        let mut read = validating();
        assert_eq!(
            targets(round(&mut read, [Done(Answer::Ok), Done(Answer::Nil)])).len(),
            1
        );
        assert_eq!(reply(round(&mut read, [Done(Answer::Int(1))])), ":1");
    }
}
