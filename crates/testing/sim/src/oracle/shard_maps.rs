//! Oracle for the shard map, which the controller's leader builds in memory from heartbeats. The map is sampled at
//! every tick. It must only hold reports received in the leader's current term, and a shard's epoch and term must never
//! decrease.

use std::collections::BTreeMap;

use quorate_proto::ShardRow;
use quorate_raft::Term;
use quorate_storage::ShardId;

use crate::violation::Violation;

const OWN: &str = "the controller's leader knows only what it heard in its term";
const ONWARD: &str = "the shard map never goes back";

/// The version, `conf_ver` and term of a shard's row in the map.
type Age = (u64, u64, Term);

/// A node that leads the controller.
#[derive(Debug)]
struct Lead {
    term: Term,
    since_us: u64,
    known: BTreeMap<ShardId, Age>,
}

/// The nodes that lead the controller.
#[derive(Default, Debug)]
pub(crate) struct ShardMaps {
    leads: BTreeMap<usize, Lead>,
}

impl ShardMaps {
    /// Records, after an event-loop turn, the term in which a node leads the controller, if any, and its monotonic
    /// time.
    pub(crate) fn leads(&mut self, node: usize, term: Option<Term>, mono_us: u64) {
        match term {
            None => {
                self.leads.remove(&node);
            }
            Some(term) if self.leads.get(&node).is_some_and(|lead| lead.term == term) => {}
            Some(term) => {
                let lead = Lead {
                    term,
                    since_us: mono_us,
                    known: BTreeMap::new(),
                };
                self.leads.insert(node, lead);
            }
        }
    }

    /// Checks a node's shard map at its monotonic time `mono_us`.
    pub(crate) fn check(&mut self, node: usize, mono_us: u64, rows: &[ShardRow]) -> Result<(), Violation> {
        let Some(lead) = self.leads.get_mut(&node) else {
            return Ok(());
        };
        let led_us = mono_us.saturating_sub(lead.since_us);
        for row in rows {
            let last = &row.last;
            if row.age_ms * 1000 > led_us {
                let detail = format!(
                    "node {} leads for {led_us} us and heard of shard {} {} ms ago",
                    node + 1,
                    last.shard,
                    row.age_ms
                );
                return Violation::err(OWN, detail);
            }
            let age = (last.epoch.version, last.epoch.conf_ver, last.term);
            let before = lead.known.insert(last.shard, age);
            if let Some(before) = before.filter(|before| *before > age) {
                let detail = format!(
                    "node {}, shard {}: {age:?} after {before:?}",
                    node + 1,
                    last.shard
                );
                return Violation::err(ONWARD, detail);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::{Epoch, ShardHeartbeat};
    use quorate_raft::ReplicaId;
    use quorate_request::Span;

    use super::*;

    fn row(version: u64, term: u64, age_ms: u64) -> ShardRow {
        ShardRow {
            last: ShardHeartbeat {
                shard: ShardId(1),
                span: Span::from_slots(0..10),
                epoch: Epoch { conf_ver: 1, version },
                term: Term(term),
                leader: ReplicaId(1),
                members: Vec::new(),
                bytes: None,
                load: None,
                usage: None,
            },
            age_ms,
        }
    }

    #[test]
    fn word_of_an_earlier_term_of_the_controller_is_found() {
        let mut shard_maps = ShardMaps::default();
        shard_maps.leads(0, Some(Term(5)), 1_000_000);
        assert_eq!(shard_maps.check(0, 1_300_000, &[row(1, 1, 300)]), Ok(()));
        shard_maps.leads(0, None, 1_400_000);
        shard_maps.leads(0, Some(Term(7)), 1_500_000);
        shard_maps.leads(0, Some(Term(7)), 1_550_000);
        let found = shard_maps.check(0, 1_600_000, &[row(1, 1, 600)]).unwrap_err();
        assert_eq!(found.property, OWN);
    }

    #[test]
    fn a_map_that_goes_back_is_found() {
        for (earlier, later) in [((2, 5), (1, 9)), ((2, 5), (2, 4))] {
            let mut shard_maps = ShardMaps::default();
            shard_maps.leads(0, Some(Term(5)), 0);
            let ((version, term), (then, there)) = (earlier, later);
            assert_eq!(shard_maps.check(0, 1_000, &[row(version, term, 0)]), Ok(()));
            let found = shard_maps.check(0, 2_000, &[row(then, there, 0)]).unwrap_err();
            assert_eq!(found.property, ONWARD);
            shard_maps.leads(0, Some(Term(6)), 3_000);
            assert_eq!(
                shard_maps.check(0, 4_000, &[row(then, there, 0)]),
                Ok(()),
                "another term"
            );
        }
    }
}
