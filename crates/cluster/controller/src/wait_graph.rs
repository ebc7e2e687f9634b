//! The deadlock detector for pessimistic transactions: a graph of which transaction waits for which (ADR 35).
//!
//! A waiter tries to take its locks again and again, and reports each failed attempt. Nobody reports that a wait has ended.
//! An edge that is not reported any more expires, and a new leader of shard 0 learns all edges from the next reports.
//!
//! So the graph has edges that are out of date, and a cycle in it need not be a deadlock. It is one if all its waits were
//! going on at the same moment (D3). To show that without clocks, reports are numbered. The answer to a report has its number, the
//! *ticket*, and the waiter sends that back after its next attempt. This proves that the key was still locked after that
//! report arrived. An edge is thus known to have existed from its first report until its last ticket:
//!
//! ```text
//! report      1        2        3        4        5        6
//! A waits     A->B              A->B(1)           A->B(3)             from 1 until 3
//! B waits              B->A              B->A(2)           B->A(4)    from 2 until 4
//! ```
//!
//! The search for a cycle through an edge follows only edges that existed when that edge was first reported. Here B finds
//! the cycle with report 6, since both edges existed at 2. Only the newest edge of a cycle can find it, so one transaction
//! is aborted: the one that closed the cycle.
//!
//! Codes such as D3 name rules in `docs/internals/rules.md`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_proto::ordered::{LockWait, OrderedAnswer, Ticket, WaitEdge};
use quorate_raft::Term;
use quorate_store::rsm::Leadership;

/// An edge expires if it is not reported for this long. A shorter pause, as between two calls of a client, does not end
/// a wait.
const EXPIRY_US: u64 = 1_000_000;
/// The most memory for edges. Further ones are ignored until there is room, so their deadlocks are found later.
const BYTES_MAX: usize = 8 << 20;
/// About how much memory an edge takes besides its key.
const EDGE_BYTES: usize = 256;
/// The most edges that the searches of one report look at, because they run on the reactor.
const SEARCH_EDGES_MAX: usize = 4096;

/// The start timestamps of a waiter and of the holder of the lock.
type Pair = (u64, u64);

/// The waits that were reported to this leader.
///
/// Invariant: `by_age` has exactly one entry for each edge, and `bytes` is their size.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WaitGraph {
    term: Term,
    /// The number of the last report.
    count: u64,
    edges: BTreeMap<Pair, Edge>,
    /// The edges, by the time of their last report.
    by_age: BTreeSet<(u64, Pair)>,
    bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Edge {
    key: Bytes,
    /// The number of its first report.
    from: u64,
    /// The highest ticket that has come with it; 0 if none has.
    until: u64,
    reported_us: u64,
}

impl WaitGraph {
    /// Takes a report, and answers whether the waiter must give up.
    pub(crate) fn report(&mut self, leadership: Leadership, wait: &LockWait) -> OrderedAnswer {
        let Leadership { term, now_us } = leadership;
        if self.term != term {
            *self = Self {
                term,
                ..Self::default()
            };
        }
        self.count += 1;
        while let Some(&(reported_us, pair)) = self.by_age.first()
            && reported_us + EXPIRY_US <= now_us
        {
            self.remove(pair);
        }
        let ticket = wait.ticket.filter(|ticket| ticket.term == term);
        let until = ticket.map_or(0, |ticket| ticket.count);
        let mut budget = SEARCH_EDGES_MAX;
        for (&holder, key) in &wait.holders {
            self.renew((wait.waiter, holder), key, until, now_us);
            if let Some(cycle) = self.cycle_through((wait.waiter, holder), &mut budget) {
                // The waiter gives up, which also breaks any other cycle through it.
                for pair in Vec::from_iter(self.edges_from(wait.waiter).map(|(pair, _)| *pair)) {
                    self.remove(pair);
                }
                return OrderedAnswer::Deadlock(cycle);
            }
        }
        OrderedAnswer::Waiting(Ticket {
            term,
            count: self.count,
        })
    }

    fn renew(&mut self, pair: Pair, key: &[u8], until: u64, now_us: u64) {
        let old = self.remove(pair);
        let edge = Edge {
            // A copy, because the key is a slice of a larger buffer.
            key: Bytes::copy_from_slice(key),
            from: old.as_ref().map_or(self.count, |old| old.from),
            until: old.map_or(until, |old| old.until.max(until)),
            reported_us: now_us,
        };
        if self.bytes + edge.bytes() <= BYTES_MAX {
            self.bytes += edge.bytes();
            self.by_age.insert((now_us, pair));
            self.edges.insert(pair, edge);
        }
    }

    fn remove(&mut self, pair: Pair) -> Option<Edge> {
        let edge = self.edges.remove(&pair)?;
        assert!(
            self.by_age.remove(&(edge.reported_us, pair)),
            "the wait {pair:?} has no age"
        );
        self.bytes -= edge.bytes();
        Some(edge)
    }

    fn edges_from(&self, waiter: u64) -> impl Iterator<Item = (&Pair, &Edge)> {
        self.edges.range((waiter, 0)..=(waiter, u64::MAX))
    }

    /// Searches breadth-first for a cycle that the edge `first` has closed.
    fn cycle_through(&self, first: Pair, budget: &mut usize) -> Option<Vec<WaitEdge>> {
        let (victim, edge) = (first.0, self.edges.get(&first)?);
        let moment = edge.from;
        if !edge.existed_at(moment) {
            return None;
        }
        // For each transaction that was reached, the one that waits for it.
        let mut waiters = BTreeMap::from([(first.1, victim)]);
        let mut queue = VecDeque::from([first.1]);
        while !waiters.contains_key(&victim) {
            for (&(waiter, holder), edge) in self.edges_from(queue.pop_front()?) {
                *budget = budget.checked_sub(1)?;
                if edge.existed_at(moment)
                    && let Entry::Vacant(entry) = waiters.entry(holder)
                {
                    entry.insert(waiter);
                    queue.push_back(holder);
                }
            }
        }
        let (mut cycle, mut holder) = (Vec::new(), victim);
        while cycle.is_empty() || holder != victim {
            let waiter = waiters[&holder];
            let key = self.edges[&(waiter, holder)].key.clone();
            cycle.push(WaitEdge { waiter, holder, key });
            holder = waiter;
        }
        cycle.reverse();
        Some(cycle)
    }
}

impl Edge {
    fn existed_at(&self, moment: u64) -> bool {
        self.from <= moment && moment <= self.until
    }

    fn bytes(&self) -> usize {
        EDGE_BYTES + self.key.len()
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::ordered::KEY_BYTES_MAX;

    use super::*;

    /// A detector, and the tickets that it has given to each waiter.
    #[derive(Default)]
    struct Waiters {
        graph: WaitGraph,
        term: Term,
        now_us: u64,
        key_bytes: usize,
        tickets: BTreeMap<u64, Ticket>,
    }

    impl Waiters {
        /// Reports each wait once. Returns the waiters of each cycle that was found, beginning with its victim.
        fn round(&mut self, waits: &[Pair]) -> Vec<Vec<u64>> {
            let mut cycles = Vec::new();
            for &(waiter, holder) in waits {
                let wait = LockWait {
                    waiter,
                    holders: [(holder, vec![0; self.key_bytes].into())].into(),
                    ticket: self.tickets.get(&waiter).copied(),
                };
                let (term, now_us) = (self.term, self.now_us);
                match self.graph.report(Leadership { term, now_us }, &wait) {
                    OrderedAnswer::Waiting(ticket) => _ = self.tickets.insert(waiter, ticket),
                    OrderedAnswer::Deadlock(cycle) => {
                        cycles.push(cycle.iter().map(|edge| edge.waiter).collect())
                    }
                    other => panic!("{other:?}"),
                }
            }
            cycles
        }

        fn rounds(&mut self, count: usize, waits: &[Pair]) -> Vec<Vec<u64>> {
            (0..count).flat_map(|_| self.round(waits)).collect()
        }
    }

    #[test]
    fn the_transaction_that_closes_a_cycle_is_its_only_victim() {
        let mut waiters = Waiters::default();
        assert!(waiters.rounds(9, &[(1, 2), (3, 1), (4, 1)]).is_empty());
        assert_eq!(waiters.rounds(3, &[(1, 2), (3, 1), (2, 3), (4, 1)]), [[2, 3, 1]]);
        assert!(waiters.rounds(9, &[(1, 2), (3, 1), (4, 1)]).is_empty());
    }

    #[test]
    fn a_long_cycle_takes_no_more_reports_than_a_short_one() {
        let ring = Vec::from_iter((0..300).map(|waiter| (waiter, (waiter + 1) % 300)));
        let cycles = Waiters::default().rounds(3, &ring);
        assert_eq!(Vec::from_iter(cycles.iter().map(Vec::len)), [300]);
    }

    #[test]
    fn a_wait_that_has_ended_closes_no_cycle_and_is_forgotten() {
        let mut waiters = Waiters::default();
        assert!(waiters.rounds(9, &[(1, 2)]).is_empty());
        assert!(waiters.rounds(9, &[(2, 1)]).is_empty());
        waiters.now_us += EXPIRY_US;
        waiters.round(&[(3, 4)]);
        assert_eq!((waiters.graph.edges.len(), waiters.graph.bytes), (1, EDGE_BYTES));
    }

    #[test]
    fn a_new_leader_finds_the_cycle_and_trusts_no_ticket_of_the_old_one() {
        let mut waiters = Waiters::default();
        waiters.rounds(9, &[(1, 2), (2, 3)]);
        waiters.term = Term(2);
        assert!(waiters.rounds(2, &[(1, 2), (2, 1)]).is_empty());
        assert_eq!(waiters.round(&[(1, 2), (2, 1)]), [[2, 1]]);
    }

    #[test]
    fn a_full_graph_takes_new_waits_when_old_ones_have_expired() {
        let mut waiters = Waiters {
            key_bytes: KEY_BYTES_MAX,
            ..Waiters::default()
        };
        waiters.round(&Vec::from_iter((10..2000).map(|waiter| (waiter, 9))));
        assert!(waiters.rounds(9, &[(1, 2), (2, 1)]).is_empty());
        assert!(waiters.graph.bytes <= BYTES_MAX);
        waiters.now_us += EXPIRY_US;
        assert_eq!(waiters.rounds(3, &[(1, 2), (2, 1)]), [[2, 1]]);
    }
}
