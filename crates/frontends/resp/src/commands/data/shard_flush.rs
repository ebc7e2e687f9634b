//! Empties database 0 shard by shard, for a flush in cluster mode, and follows splits and merges meanwhile.
//!
//! Each request names the slots that it expects its shard to have, and the store refuses it if they differ. The refused
//! ranges are cut anew and sent again, so that every slot is flushed exactly once. If a flushed shard merges with one that
//! is not, a second flush would remove keys written after the first. The remaining slots are then emptied key by key.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{Answer, ForwardBody, Op, Query, ScanPosition};
use quorate_store::{ClientOutcome, Refusal, Target};

use super::multi_key::write_part;
use crate::commands::cluster::leader_changes::LeaderGuard;
use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{MultiStep, Next};
use crate::connection::{NodeView, Part};

/// The most keys that are deleted at a time.
const DELETED_KEYS_MAX: u32 = 256;

/// The progress of such a flush.
#[derive(Debug)]
pub(crate) struct ShardFlush {
    /// The slots of the requests in flight, by their indexes in the round.
    asked: Vec<Range<u16>>,
    /// The ranges that were refused: their ends, by their starts.
    refused: BTreeMap<u16, u16>,
    /// The ranges that the refusals have reported of the present shards, in the same form.
    reported: BTreeMap<u16, u16>,
    /// The ranges that are emptied key by key: the next position in each, and its end. The last is being read.
    by_key: Vec<(ScanPosition, u16)>,
    /// The keys of the last page, until they are deleted.
    keys: Vec<Bytes>,
    leaders: LeaderGuard,
    outcomes: Outcomes,
}

impl ShardFlush {
    /// A flush that has asked for nothing yet. A MOVED error would name `slot`.
    pub(crate) fn new(slot: u16, leaders: LeaderGuard) -> Self {
        Self {
            asked: Vec::new(),
            refused: BTreeMap::new(),
            reported: BTreeMap::new(),
            by_key: Vec::new(),
            keys: Vec::new(),
            leaders,
            outcomes: Outcomes::of_writes(slot),
        }
    }

    /// A request for each range. They must be the first of their round.
    pub(crate) fn ask(&mut self, ranges: Vec<Range<u16>>) -> Vec<Part> {
        self.asked = ranges;
        let part = |&Range { start, end }: &Range<u16>| {
            Part::new(Target::Slots { start, end }, ForwardBody::Write(Op::Flush))
        };
        self.asked.iter().map(part).collect()
    }

    /// Takes the outcome of a request if a split or a merge has made it fail. Returns whether that is so.
    fn take_refusal(&mut self, part: usize, outcome: &ClientOutcome) -> bool {
        let (Some(slots), ClientOutcome::NotApplied(refusal)) = (self.asked.get(part), outcome) else {
            return false;
        };
        match refusal {
            Refusal::ShardEndsAt(end) => _ = self.reported.insert(slots.start, *end),
            Refusal::ShardSplit => {}
            _ => return false,
        }
        self.refused.insert(slots.start, slots.end);
        true
    }

    /// The requests for the refused slots, once all outcomes are in, where their shards have no flushed
    /// slots. The other ranges go to `by_key`.
    fn ask_again(&mut self) -> Vec<Part> {
        let reported = std::mem::take(&mut self.reported);
        let mut ranges = Vec::new();
        while let Some((start, mut end)) = self.refused.pop_first() {
            while let Some(further) = self.refused.remove(&end) {
                end = further;
            }
            let Some(&border) = reported.get(&start).filter(|border| **border <= end) else {
                self.by_key.push((ScanPosition { slot: start, hash: 0 }, end));
                continue;
            };
            ranges.push(start..border);
            ranges.extend((border < end).then_some(border..end));
        }
        self.ask(ranges)
    }

    /// The deletions of the last page's keys, or else the request for the next page.
    fn delete_by_key(&mut self) -> Vec<Part> {
        match self.by_key.last() {
            Some(&(from, end_slot)) if self.keys.is_empty() => {
                let scan = Query::Scan {
                    from,
                    end_slot,
                    limit: DELETED_KEYS_MAX,
                    pattern: None,
                    count_only: false,
                };
                vec![Part::to_slot(from.slot, ForwardBody::Read(scan)).at_leader()]
            }
            _ => Vec::from_iter(self.keys.drain(..).map(|key| write_part(Op::Delete { key }))),
        }
    }
}

impl MultiStep for ShardFlush {
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        self.leaders.check(node, &mut self.outcomes);
        if let ClientOutcome::Done(Answer::Page { next, keys, .. }) = outcome {
            let (_, end) = self.by_key.pop().expect("only these ranges are read");
            self.by_key
                .extend(next.filter(|next| next.slot < end).map(|next| (next, end)));
            self.keys = keys;
        } else if !self.take_refusal(index, &outcome) {
            self.outcomes.record_status(outcome, node);
        }
        None
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        if self.outcomes.error().is_none() {
            let mut parts = self.ask_again();
            if parts.is_empty() {
                parts = self.delete_by_key();
            }
            if !parts.is_empty() {
                return Next::Round(parts);
            }
        }
        self.outcomes.reply(Answer::Ok)
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::ClientOutcome::Done;

    use super::*;
    use crate::commands::multi_step::testing::{last_page, reply, round, targets};

    /// Flushes two shards, of which the first turns out to end at this slot.
    fn first_round(end: u16) -> (Next, ShardFlush) {
        let mut flush = ShardFlush::new(0, LeaderGuard::default());
        flush.ask(vec![0..10, 10..20]);
        let refusal = ClientOutcome::NotApplied(Refusal::ShardEndsAt(end));
        (round(&mut flush, [refusal, Done(Answer::Ok)]), flush)
    }

    #[test]
    fn both_halves_of_a_split_shard_are_flushed() {
        let (next, mut flush) = first_round(4);
        assert_eq!(
            targets(next),
            [(0, 4), (4, 10)].map(|(start, end)| Target::Slots { start, end })
        );
        assert_eq!(
            reply(round(&mut flush, [Done(Answer::Ok), Done(Answer::Ok)])),
            "+OK"
        );
    }

    #[test]
    fn slots_that_were_merged_with_flushed_ones_are_emptied_key_by_key() {
        let (next, mut flush) = first_round(20);
        assert_eq!(targets(next), [Target::Slot(0)]);
        let next = Some(ScanPosition { slot: 7, hash: 0 });
        let (keys, count) = (Vec::new(), 0);
        let empty_page = Done(Answer::Page { next, keys, count });
        assert_eq!(targets(round(&mut flush, [empty_page])), [Target::Slot(7)]);
        assert_eq!(targets(round(&mut flush, [last_page(&["b", "c"], 2)])).len(), 2);
        let deleted = [1, 0].map(|count| Done(Answer::Int(count)));
        assert_eq!(reply(round(&mut flush, deleted)), "+OK");
    }
}
