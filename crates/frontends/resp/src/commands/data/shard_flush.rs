//! Empties database 0 shard by shard, for a flush that is not atomic, and follows splits and merges meanwhile.
//!
//! Each request names the slots that it expects its shard to have, and the store refuses it if they differ. The refused
//! ranges are cut anew and sent again, so that every slot is flushed exactly once. That is impossible if a flushed shard
//! merges with one that is not, and then the command fails: a second flush would remove keys written after the first.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_proto::{Answer, ForwardBody, Op};
use quorate_store::{ClientOutcome, Refusal, Target};

use crate::commands::cluster::leader_changes::LeaderGuard;
use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{MultiStep, Next};
use crate::connection::{NodeView, Part};
use crate::failure;

/// The progress of such a flush.
#[derive(Debug)]
pub(crate) struct ShardFlush {
    /// The slots of the requests in flight, by their indexes in the round.
    asked: Vec<Range<u16>>,
    /// The ranges that were refused: their ends, by their starts.
    refused: BTreeMap<u16, u16>,
    /// The ranges that the refusals have reported of the present shards, in the same form.
    reported: BTreeMap<u16, u16>,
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

    /// The requests for the refused slots, once all outcomes are in. `None` if a shard has flushed slots too.
    fn ask_again(&mut self) -> Option<Vec<Part>> {
        let reported = std::mem::take(&mut self.reported);
        let mut ranges = Vec::new();
        while let Some((start, mut end)) = self.refused.pop_first() {
            while let Some(further) = self.refused.remove(&end) {
                end = further;
            }
            let border = *reported.get(&start).filter(|border| **border <= end)?;
            ranges.push(start..border);
            ranges.extend((border < end).then_some(border..end));
        }
        Some(self.ask(ranges))
    }
}

impl MultiStep for ShardFlush {
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        self.leaders.check(node, &mut self.outcomes);
        if !self.take_refusal(index, &outcome) {
            self.outcomes.record_status(outcome, node);
        }
        None
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        if self.outcomes.error().is_none() && !self.refused.is_empty() {
            match self.ask_again() {
                Some(parts) => return Next::Round(parts),
                None => self.outcomes.refuse(
                    "shards were merged meanwhile",
                    failure::not_applied(Refusal::ShardSplit),
                ),
            }
        }
        self.outcomes.reply(Answer::Ok)
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::ClientOutcome::Done;

    use super::*;
    use crate::commands::multi_step::testing::{reply, round, targets};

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
    fn slots_are_not_flushed_again_after_a_merge() {
        assert!(reply(first_round(20).0).contains("shards were merged meanwhile"));
    }
}
