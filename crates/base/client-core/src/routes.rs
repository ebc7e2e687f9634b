//! Routing: chooses the node for a command, from the slot map and from recent connection failures.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Moment;
use crate::resp::Reply;
use crate::slots::SlotMap;

/// The time for which a node is not asked after it could not be reached. It doubles with each further failure.
const DOWN_FIRST: Duration = Duration::from_millis(100);
const DOWN_MAX: Duration = Duration::from_secs(3);
/// The shortest time between two readings of the map.
const REREAD: Duration = Duration::from_millis(100);

/// How a node treats commands for shards that it does not lead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Mode {
    /// The node names the leader. For commands that are sent to the presumed leader.
    Direct,
    /// The node forwards the command. For commands whose leader is not known or cannot be reached.
    #[default]
    Proxy,
}

/// Where to send a command.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Route {
    /// `host:port`.
    pub addr: String,
    /// How the node should treat the command if it does not lead the shard.
    pub mode: Mode,
}

#[derive(Debug)]
struct Down {
    failures: u32,
    until: Moment,
}

/// What the client knows about the nodes.
#[derive(Debug)]
pub(crate) struct Routes {
    map: SlotMap,
    down: BTreeMap<String, Down>,
    /// The node to ask first when any will do.
    next_node: usize,
    /// Whether the map seems to be out of date.
    is_stale: bool,
    read_at: Option<Moment>,
}

impl Routes {
    /// Starts with the nodes in `seeds`. More are learned from them.
    pub(crate) fn new(seeds: &[String], next_node: usize) -> Self {
        let mut map = SlotMap::default();
        for seed in seeds {
            map.intern(seed);
        }
        Self {
            map,
            down: BTreeMap::new(),
            next_node,
            is_stale: true,
            read_at: None,
        }
    }

    /// All nodes that the client knows.
    pub(crate) fn addrs(&self) -> &[String] {
        self.map.addrs()
    }

    /// The node that leads the slot, or another one that forwards. `avoid` has just failed. `None` if the client knows
    /// no node.
    pub(crate) fn route(&mut self, slot: Option<u16>, avoid: Option<&str>, now: Moment) -> Option<Route> {
        let is_down = |addr: &String| self.down.get(addr).is_some_and(|down| now < down.until);
        if let Some(slot) = slot {
            let leader = self.map.node_of_slot(slot).map(|node| &self.map.addrs()[node]);
            if let Some(addr) = leader.filter(|addr| !is_down(addr) && avoid != Some(addr)) {
                return Some(Route {
                    addr: addr.clone(),
                    mode: Mode::Direct,
                });
            }
            self.is_stale = true;
        }
        let addrs = self.map.addrs();
        let in_turn = |step: usize| &addrs[(self.next_node + step) % addrs.len()];
        let up = (0..addrs.len())
            .map(in_turn)
            .find(|addr| !is_down(addr) && avoid != Some(addr));
        // All seem to be down, so the one whose pause ends first is asked.
        let longest = || {
            addrs
                .iter()
                .min_by_key(|addr| self.down.get(*addr).map(|down| down.until))
        };
        let addr = up.or_else(longest)?.clone();
        let mode = Mode::Proxy;
        Some(Route { addr, mode })
    }

    /// A node could not be reached, or its connection broke. Others are asked for a while, and it leads no slot until
    /// the map or a redirection says so.
    pub(crate) fn failed(&mut self, addr: &str, now: Moment) {
        let node = self.map.intern(addr);
        self.map.forget(node);
        self.is_stale = true;
        self.next_node = (node + 1) % self.map.addrs().len();
        let down = self.down.entry(addr.to_owned()).or_insert(Down {
            failures: 0,
            until: now,
        });
        // Several commands may fail when one connection breaks. They count as one failure.
        if down.until <= now {
            let pause = DOWN_FIRST.saturating_mul(1 << down.failures.min(8)).min(DOWN_MAX);
            down.failures += 1;
            down.until = now + pause;
        }
    }

    /// Notes that a node answered.
    pub(crate) fn answered(&mut self, addr: &str) {
        if !self.down.is_empty() {
            self.down.remove(addr);
        }
    }

    /// Notes that `from` named the leader of a slot.
    pub(crate) fn moved(&mut self, slot: u16, addr: &str, from: &str) {
        self.map.moved(slot, addr, from);
        self.is_stale = true;
    }

    /// Whether the caller must read the map now. Returns false for a while after it returned true.
    pub(crate) fn take_stale(&mut self, now: Moment) -> bool {
        let due = self.is_stale && self.read_at.is_none_or(|at| at + REREAD <= now);
        if due {
            self.read_at = Some(now);
        }
        due
    }

    /// Takes the reply of `from` to CLUSTER SLOTS. A map with gaps stays stale, because an election is under way.
    pub(crate) fn read(&mut self, reply: &Reply, from: &str) {
        let is_map = self.map.take(reply, from);
        self.is_stale = !is_map || !self.map.is_complete();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALF: u16 = 8192;

    fn slots(first_half: &str, second_half: &str) -> Reply {
        let run = |first: i64, last: i64, addr: &str| {
            let (host, port) = addr.split_once(':').unwrap();
            Reply::Array(vec![
                Reply::Int(first),
                Reply::Int(last),
                Reply::Array(vec![Reply::Bulk(host.into()), Reply::Int(port.parse().unwrap())]),
            ])
        };
        Reply::Array(vec![
            run(0, i64::from(HALF) - 1, first_half),
            run(i64::from(HALF), 16383, second_half),
        ])
    }

    fn direct(addr: &str) -> Option<Route> {
        let (addr, mode) = (addr.to_owned(), Mode::Direct);
        Some(Route { addr, mode })
    }

    fn proxy(addr: &str) -> Option<Route> {
        let (addr, mode) = (addr.to_owned(), Mode::Proxy);
        Some(Route { addr, mode })
    }

    #[test]
    fn commands_go_to_leaders_or_to_other_nodes_while_those_are_away() {
        let now = Moment::ZERO;
        let mut routes = Routes::new(&["a:1".into()], 0);
        assert_eq!(
            routes.route(Some(5), None, now),
            proxy("a:1"),
            "nothing is known yet"
        );
        assert!(
            routes.take_stale(now) && !routes.take_stale(now),
            "one caller reads the map"
        );
        routes.read(&slots("a:1", "b:2"), "a:1");
        assert!(!routes.take_stale(now + REREAD));
        assert_eq!(routes.route(Some(HALF), None, now), direct("b:2"));
        assert_eq!(routes.route(None, None, now), proxy("a:1"), "no slot, any node");

        routes.failed("b:2", now);
        assert_eq!(routes.route(Some(HALF), None, now), proxy("a:1"));
        assert_eq!(
            routes.route(Some(5), None, now),
            direct("a:1"),
            "other slots are not affected"
        );
        assert!(routes.take_stale(now + REREAD));
        routes.moved(HALF, ":3", "b:2");
        assert_eq!(
            routes.route(Some(HALF), None, now),
            direct("b:3"),
            "as a node said"
        );
        routes.read(&slots("a:1", "b:2"), "a:1");
        assert_eq!(
            routes.route(Some(HALF), None, now),
            proxy("a:1"),
            "it failed just now, and the map may be old"
        );
        let later = now + DOWN_FIRST;
        assert_eq!(routes.route(Some(HALF), None, later), direct("b:2"));
    }

    #[test]
    fn pauses_for_failed_nodes_grow_and_end_with_an_answer() {
        let mut now = Moment::ZERO;
        let mut routes = Routes::new(&["a:1".into(), "b:2".into()], 0);
        let mut pause = DOWN_FIRST;
        for _ in 0..8 {
            routes.failed("a:1", now);
            routes.failed("a:1", now);
            for next_node in 0..2 {
                routes.next_node = next_node;
                assert_eq!(
                    routes.route(None, None, now + pause - Duration::from_millis(1)),
                    proxy("b:2")
                );
            }
            routes.next_node = 0;
            now += pause;
            assert_eq!(routes.route(None, None, now), proxy("a:1"));
            pause = (pause * 2).min(DOWN_MAX);
        }
        routes.failed("a:1", now);
        routes.failed("b:2", now + Duration::from_millis(1));
        let all_down = routes.route(None, None, now + Duration::from_millis(2));
        assert!(all_down.is_some(), "a node is asked even so");
        routes.answered("a:1");
        routes.next_node = 0;
        assert_eq!(
            routes.route(None, None, now + Duration::from_millis(2)),
            proxy("a:1")
        );
        assert_eq!(Routes::new(&[], 0).route(None, None, now), None);
    }

    #[test]
    fn a_map_with_gaps_is_read_again() {
        let now = Moment::ZERO;
        let mut routes = Routes::new(&["a:1".into()], 0);
        let Reply::Array(mut runs) = slots("a:1", "b:2") else {
            unreachable!()
        };
        runs.pop();
        routes.read(&Reply::Array(runs), "a:1");
        assert!(routes.take_stale(now));
        routes.read(&Reply::Error("ERR no".into()), "a:1");
        assert!(routes.take_stale(now + REREAD));
    }
}
