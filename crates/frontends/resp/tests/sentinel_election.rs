//! The election of the master that Sentinel ports name, on a simulated network. Each seed picks a cluster and a series of
//! faults, one node at a time. Then it blocks client addresses, and asks for failovers.
//!
//! Every node serves all keys, so the master is only the address that clients are given, and it should rarely change.
//! The Sentinels (the nodes with a Sentinel port) choose it by gossip:
//!
//! - A *claim* names a master and an epoch. Each Sentinel adopts the highest claim that it hears.
//! - A *hello* is a Sentinel's periodic message: its claim, whether it can serve, and whether it hears the master.
//! - A *probe* is an attempt to connect to another Sentinel's client address.
//! - A *report* is a hello plus the sender's uptime and probe results. Older releases send only hellos.
//!
//! The candidate with the lowest id claims the next epoch if it hears a majority, and the master is down for all of
//! those. A master that a majority's probes cannot reach is replaced too, but only by a reachable node. The new claim
//! names the most reachable candidate, and among equals the one with the longest uptime.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_proto::{MasterClaim, SentinelReport};
use quorate_random::Rng;
use quorate_resp::Election;
use quorate_storage::StoreId;

/// The default settings.
const TICK_MS: u32 = 50;
const ELECTION_TICKS: u32 = 10;
/// A connection breaks after this much silence.
const SILENCE_TICKS: u64 = 60;
/// A node without a majority keeps serving for this long after its connections have broken.
const GRACE_TICKS: u64 = 40;
/// The time for a failover while a majority of the Sentinels is left, and without one.
const FAILOVER_TICKS: u64 = 40;
const SLOW_FAILOVER_TICKS: u64 = 210;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    Crash,
    Hang,
    /// The node stops serving, and keeps its connections.
    Stop,
    Partition,
    /// The link to one other node is cut.
    CutLink,
    /// All its connections break and come back at once.
    Reset,
}

struct Node {
    /// `None` without a Sentinel port.
    election: Option<Election>,
    fault: Option<Fault>,
    inbox: VecDeque<(usize, SentinelReport)>,
    /// The connected peers, each with the ticks since it was last reachable.
    connected: BTreeMap<usize, u64>,
    /// Ticks until a node without a majority stops serving.
    grace_ticks: u64,
}

struct Cluster {
    nodes: Vec<Node>,
    sentinels: usize,
    cut: BTreeSet<(usize, usize)>,
    /// The pairs of a Sentinel and a store whose client address it cannot reach.
    blocked: BTreeSet<(usize, StoreId)>,
    /// A node that neither probes nor exchanges reports, like one of an older release.
    older: Option<usize>,
    rng: Rng,
    now_us: u64,
}

fn id(at: usize) -> StoreId {
    StoreId(at as u64 + 1)
}

impl Node {
    fn start(at: usize, sentinels: usize) -> Self {
        let election = || Election::new(id(at), ("host", 1), TICK_MS, ELECTION_TICKS);
        Self {
            election: (at < sentinels).then(election),
            fault: None,
            inbox: VecDeque::new(),
            connected: BTreeMap::new(),
            grace_ticks: 0,
        }
    }

    fn runs(&self) -> bool {
        !matches!(self.fault, Some(Fault::Crash | Fault::Hang))
    }

    fn disconnect(&mut self, peer: usize) {
        self.inbox.retain(|(from, _)| *from != peer);
        if let (Some(_), Some(election)) = (self.connected.remove(&peer), &mut self.election) {
            election.peer_down(id(peer));
        }
    }
}

impl Cluster {
    fn election(&mut self, at: usize) -> &mut Election {
        self.nodes[at].election.as_mut().unwrap()
    }

    /// Adds the pairs that `is_blocked` picks to `blocked`, and waits for a failover.
    fn block(&mut self, is_blocked: impl Fn(usize, StoreId) -> bool) {
        let pairs = (0..self.sentinels).flat_map(|from| (0..self.sentinels).map(move |to| (from, id(to))));
        let pairs = Vec::from_iter(pairs.filter(|(from, to)| is_blocked(*from, *to)));
        self.blocked.extend(pairs);
        self.run(FAILOVER_TICKS);
    }

    /// SENTINEL FAILOVER at the last Sentinel. Returns the new master, unless the command is refused.
    fn request_failover(&mut self) -> Option<MasterClaim> {
        let election = self.election(self.sentinels - 1);
        let next = election.topology().successor?;
        election.adopt(Some(next));
        self.run(FAILOVER_TICKS);
        assert!(self.master() == next, "a requested failover lasts");
        Some(next)
    }

    fn is_open(&self, from: usize, to: usize) -> bool {
        let is_cut_off = |at: usize| self.nodes[at].fault == Some(Fault::Partition);
        from != to
            && !is_cut_off(from)
            && !is_cut_off(to)
            && !self.cut.contains(&(from.min(to), from.max(to)))
    }

    fn disconnect(&mut self, one: usize, other: usize) {
        self.nodes[one].disconnect(other);
        self.nodes[other].disconnect(one);
    }

    /// Breaks the silent connections of a node, and makes new ones after a random delay.
    fn dial(&mut self, at: usize) {
        for peer in 0..self.nodes.len() {
            let is_reachable = self.is_open(at, peer) && self.nodes[peer].runs();
            match self.nodes[at].connected.get_mut(&peer) {
                Some(silent) if is_reachable => *silent = 0,
                Some(silent) if *silent < SILENCE_TICKS => *silent += 1,
                Some(_) => self.disconnect(at, peer),
                None if is_reachable && self.rng.one_in(8) => self.connect(at, peer),
                None => {}
            }
        }
    }

    fn connect(&mut self, one: usize, other: usize) {
        self.nodes[one].connected.insert(other, 0);
        self.nodes[other].connected.insert(one, 0);
        for at in [one, other] {
            self.nodes[at].election.iter_mut().for_each(Election::peer_up);
            self.send(at);
        }
    }

    fn send(&mut self, at: usize) {
        let Some(hello) = self.nodes[at].election.as_mut().and_then(Election::take_hello) else {
            return;
        };
        let report = self.election(at).report(hello);
        for peer in Vec::from_iter(self.nodes[at].connected.keys().copied()) {
            if self.is_open(at, peer) && peer < self.sentinels {
                self.nodes[peer].inbox.push_back((at, report.clone()));
            }
        }
    }

    fn tick(&mut self, at: usize) {
        self.dial(at);
        // Each claim causes reports, and each report may cause a claim. The test must end even if that never stops.
        assert!(self.nodes[at].inbox.len() < 10_000, "the election comes to rest");
        while let Some((from, report)) = self.nodes[at].inbox.pop_front() {
            if self.older == Some(at) || self.older == Some(from) {
                self.election(at).hear(id(from), report.hello);
            } else {
                self.election(at).hear_report(id(from), report);
            }
            self.send(at);
        }
        let stores = self.nodes.len();
        let node = &mut self.nodes[at];
        let has_majority = 2 * (node.connected.len() + 1) > stores;
        node.grace_ticks = if has_majority {
            GRACE_TICKS
        } else {
            node.grace_ticks.saturating_sub(1)
        };
        let stores = (0..stores).map(|peer| (id(peer), peer == at || node.connected.contains_key(&peer)));
        if let Some(election) = &mut node.election {
            let targets = election.probe_targets().filter(|_| self.older != Some(at));
            let probes = targets
                .map(|to| (to, !self.blocked.contains(&(at, to))))
                .collect();
            election.set_probes(probes);
            election.tick(
                self.now_us,
                node.grace_ticks > 0 && node.fault != Some(Fault::Stop),
                &stores.collect(),
            );
        }
        self.send(at);
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now_us += u64::from(TICK_MS) * 1000;
            let first = self.rng.below(self.nodes.len() as u64) as usize;
            for at in (first..self.nodes.len()).chain(0..first) {
                if self.nodes[at].runs() {
                    self.tick(at);
                }
            }
        }
    }

    /// The master on which the healthy Sentinels agree. Any other that runs must agree too, or know that it is cut off.
    fn master(&self) -> MasterClaim {
        let mut claims = BTreeSet::new();
        for node in self.nodes[..self.sentinels].iter().filter(|node| node.runs()) {
            let topology = node.election.as_ref().unwrap().topology();
            assert!(
                !topology.is_cut_off || node.fault.is_some(),
                "a healthy Sentinel answers"
            );
            claims.extend((!topology.is_cut_off).then_some(topology.claim));
        }
        assert!(
            claims.len() == 1,
            "all Sentinels name the same master: {claims:?}"
        );
        claims.first().unwrap().expect("a master is chosen")
    }

    fn inject(&mut self, fault: Fault, at: usize) {
        let others = (0..self.nodes.len()).filter(|peer| *peer != at);
        match fault {
            Fault::Crash => others.for_each(|peer| self.disconnect(at, peer)),
            Fault::Reset => {
                others.clone().for_each(|peer| self.disconnect(at, peer));
                self.run(2);
                return others.for_each(|peer| self.connect(at, peer));
            }
            Fault::CutLink => {
                let peer = *self.rng.pick(&Vec::from_iter(others));
                self.cut.insert((at.min(peer), at.max(peer)));
                return;
            }
            Fault::Hang | Fault::Stop | Fault::Partition => {}
        }
        self.nodes[at].fault = Some(fault);
    }

    fn heal(&mut self, at: usize) {
        self.cut.clear();
        if matches!(self.nodes[at].fault.take(), Some(Fault::Crash | Fault::Stop)) {
            (0..self.nodes.len()).for_each(|peer| self.disconnect(at, peer));
            self.nodes[at] = Node::start(at, self.sentinels);
        }
    }
}

pub(crate) fn run(seed: u64) {
    use Fault::{Crash, CutLink, Hang, Partition, Reset, Stop};
    let mut rng = Rng::new(seed);
    let (stores, sentinels) = *rng.pick(&[(3, 3), (3, 3), (5, 5), (5, 4), (3, 2)]);
    let mut cluster = Cluster {
        nodes: (0..stores).map(|at| Node::start(at, sentinels)).collect(),
        sentinels,
        cut: BTreeSet::new(),
        blocked: BTreeSet::new(),
        older: (sentinels == 5 && rng.one_in(2)).then_some(0),
        rng: rng.fork(),
        now_us: 0,
    };
    cluster.run(100);
    for _ in 0..6 {
        let before = cluster.master();
        let fault = *rng.pick(&[Crash, Hang, Stop, Partition, CutLink, Reset]);
        // Two Sentinels have no third one to tell them that the other lives.
        if sentinels == 2 && fault == CutLink {
            continue;
        }
        let any = rng.below(stores as u64) as usize;
        let at = *rng.pick(&[before.store.0 as usize - 1, any]);
        cluster.inject(fault, at);
        cluster.run(if sentinels > 2 {
            FAILOVER_TICKS
        } else {
            SLOW_FAILOVER_TICKS
        });
        let after = cluster.master();
        if id(at) == before.store && !matches!(fault, CutLink | Reset) {
            assert!(
                after.store != before.store,
                "a lost master is replaced: {fault:?}"
            );
            assert!(
                after.epoch == before.epoch + 1,
                "the master changes once: {fault:?}"
            );
        } else {
            assert!(after == before, "a master that serves stays: {fault:?} of {at}");
        }
        cluster.run(rng.below(300));
        cluster.heal(at);
        for _ in 0..100 {
            if let Some(election) = cluster.nodes[at].election.as_ref().filter(|_| fault == Hang) {
                let topology = election.topology();
                let answers = !topology.is_cut_off && cluster.now_us < election.expires_us();
                assert!(
                    !answers || topology.claim == Some(after),
                    "a master that resumes does not name itself"
                );
            }
            cluster.run(1);
        }
        assert!(
            cluster.master() == after,
            "a master that serves stays: after {fault:?} of {at}"
        );
    }
    if sentinels > 2 {
        restart_before_a_failover(&mut cluster);
    }
    block_client_addresses(&mut cluster);
}

fn restart_before_a_failover(cluster: &mut Cluster) {
    let master = cluster.master().store.0 as usize - 1;
    // The replica with the lowest id, which will make the claim.
    let restarted = usize::from(master == 0);
    if cluster.older == Some(restarted) {
        return;
    }
    for at in [restarted, master] {
        cluster.inject(Fault::Crash, at);
        cluster.run(FAILOVER_TICKS);
        cluster.heal(at);
        cluster.run(100);
    }
    assert!(cluster.master().store != id(restarted), "the longest uptime wins");
}

fn block_client_addresses(cluster: &mut Cluster) {
    let first = cluster.master();
    let any = cluster.rng.below(cluster.sentinels as u64) as usize;
    cluster.block(|from, to| from == any && to == first.store);
    cluster.block(|from, _| from == any);
    assert!(
        cluster.master() == first,
        "a master that serves stays: the probes of {any} fail"
    );
    cluster.blocked.clear();
    cluster.run(FAILOVER_TICKS);

    let blocked = id(any);
    cluster.block(|_, to| to == first.store || to == blocked);
    let second = cluster.master();
    if cluster.sentinels > 2 {
        assert!(
            ![first.store, blocked].contains(&second.store),
            "a reachable node replaces an unreachable master"
        );
        assert!(second.epoch == first.epoch + 1, "the master changes once");
        cluster.block(|_, to| to != second.store);
        assert!(
            cluster.request_failover().is_none(),
            "no unreachable node is promoted"
        );
    } else {
        assert!(
            second == first,
            "a master that serves stays: only one Sentinel probes it"
        );
    }

    cluster.block(|_, _| true);
    assert!(
        cluster.election(0).topology().claim == Some(second),
        "the master stays if no node is reachable"
    );
    let third = cluster.request_failover().expect("a failover needs no probes");
    assert!(
        third.store != second.store,
        "a requested failover moves the master"
    );
    cluster.inject(Fault::Crash, third.store.0 as usize - 1);
    cluster.run(SLOW_FAILOVER_TICKS);
    assert!(
        cluster.master().store != third.store,
        "a lost master is replaced: no node is reachable"
    );
}

#[test]
fn all_name_one_master_which_changes_only_when_it_stops_serving() {
    for seed in 0..30 {
        println!("seed {seed}");
        run(seed);
    }
}

#[test]
fn sentinels_that_become_candidates_in_the_same_tick_make_one_claim() {
    let mut pair = [1, 2].map(|at| Election::new(id(at), ("host", 1), TICK_MS, ELECTION_TICKS));
    let claim = |epoch, at| Some(MasterClaim { epoch, store: id(at) });
    pair.iter_mut().for_each(|election| election.adopt(claim(1, 0)));
    let stores = BTreeMap::from_iter((0..3).map(|at| (id(at), at > 0)));
    let mut claims = BTreeSet::new();
    for tick in 0..FAILOVER_TICKS {
        let reports = pair.each_mut().map(|election| {
            election.tick(tick * u64::from(TICK_MS) * 1000, true, &stores);
            claims.insert(election.topology().claim);
            election.take_hello().map(|hello| election.report(hello))
        });
        for (from, report) in reports.into_iter().enumerate() {
            if let Some(report) = report {
                pair[1 - from].hear_report(id(from + 1), report);
            }
        }
    }
    assert_eq!(claims, [claim(1, 0), claim(2, 1)].into());
}
