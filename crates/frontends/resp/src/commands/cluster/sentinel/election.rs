//! Chooses the master that all Sentinel ports name (ADR 36).
//!
//! Every node serves all keys, so two masters for a moment lose no write. But client libraries drop their connections at
//! each change, so the choice must be stable. It is made by gossip, and nothing is stored:
//!
//! - Each Sentinel sends a [`SentinelHello`] to its peers, and adopts the highest [`MasterClaim`] that it hears.
//! - A Sentinel is down for another one when its hellos stop. The master is also down if it says that it cannot serve.
//! - The candidate with the lowest id claims the next epoch if it hears a majority of the Sentinels, and the master is
//!   down for all that it hears. So neither one cut link nor a node that is cut off can depose the master.
//! - The Sentinels also probe each other's client addresses, and share the results in a [`SentinelReport`]. A master that
//!   a majority cannot reach is replaced, but only by a node that is reachable. So the master stays where the advertised
//!   addresses work only from the clients' network.
//! - A claim names the best candidate: the most reachable, and then the one with the longest uptime. Only the Sentinel
//!   that claims ranks them, so the Sentinels need not agree on the order.
//!
//! Silence is counted in ticks, so that a pause of this process does not count as silence of the others.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{MasterClaim, SentinelHello, SentinelReport};
use quorate_storage::StoreId;

use super::topology::{Member, Topology};

/// A Sentinel is down after this many election timeouts of silence. Its shards have new leaders by then.
const DOWN_TIMEOUTS: u64 = 3;
/// A Sentinel that has been silent for this many election timeouts plus [`FORGET_MS`] does not count towards the
/// majority, so that the last Sentinel of a working cluster can take over. If it is this node that is cut off, it has
/// stopped serving by then: the sum exceeds the transport's timeout and the grace period of `/servez`.
const FORGET_TIMEOUTS: u64 = 10;
const FORGET_MS: u64 = 5000;

/// One Sentinel's part in choosing the master.
///
/// Invariant: `claim` never decreases.
#[derive(Debug)]
pub struct Election {
    own: StoreId,
    host: Bytes,
    port: u16,
    tick_ms: u64,
    election_ticks: u64,
    claim: Option<MasterClaim>,
    peers: BTreeMap<StoreId, Peer>,
    /// For how many ticks this node has been able to serve; `None` while it cannot.
    serving_ticks: Option<u64>,
    reaches_all_stores: bool,
    uptime_ms: u64,
    /// This node's [`SentinelReport::probes`].
    probes: BTreeMap<StoreId, bool>,
    /// The last hello that was sent, and its age in ticks.
    sent: Option<(SentinelHello, u64)>,
    /// The monotonic time of the last tick.
    ticked_us: Option<u64>,
    /// After a pause of this process: the ticks that it takes to hear the others again, or to notice that they are silent.
    doubt_ticks: u64,
}

/// Another Sentinel.
#[derive(Debug)]
struct Peer {
    hello: SentinelHello,
    silent_ticks: u64,
    /// Whether its connection has broken since that hello.
    is_disconnected: bool,
    /// `None` if its release sends no reports. It then ranks last by uptime, since an upgrade is about to restart it.
    uptime_ms: Option<u64>,
    probes: BTreeMap<StoreId, bool>,
}

/// What the Sentinels' probes say about a node's client address, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Reach {
    /// A majority of all Sentinels cannot connect. No node probes itself, so that takes at least two.
    Unreachable,
    Uncertain,
    /// Some Sentinels can connect, and at most as many cannot.
    Reachable,
}

impl Election {
    /// A Sentinel that has just started, with the advertised address of its port.
    #[must_use]
    pub fn new(own: StoreId, (host, port): (&str, u16), tick_ms: u32, election_ticks: u32) -> Self {
        Self {
            own,
            host: Bytes::copy_from_slice(host.as_bytes()),
            port,
            tick_ms: tick_ms.into(),
            election_ticks: election_ticks.into(),
            claim: None,
            peers: BTreeMap::new(),
            serving_ticks: None,
            reaches_all_stores: false,
            uptime_ms: 0,
            probes: BTreeMap::new(),
            sent: None,
            ticked_us: None,
            doubt_ticks: 0,
        }
    }

    /// Advances the time. `stores` has the cluster's stores, each with whether it is connected.
    pub fn tick(&mut self, now_us: u64, can_serve: bool, stores: &BTreeMap<StoreId, bool>) {
        let was_paused = self
            .ticked_us
            .is_some_and(|ticked_us| now_us >= ticked_us + self.pause_us());
        self.ticked_us = Some(now_us);
        self.uptime_ms += self.tick_ms;
        self.doubt_ticks = if was_paused {
            self.down_ticks() + self.hello_ticks()
        } else {
            self.doubt_ticks.saturating_sub(1)
        };
        self.serving_ticks = can_serve.then(|| self.serving_ticks.map_or(0, |ticks| ticks + 1));
        self.reaches_all_stores = stores.values().all(|is_connected| *is_connected);
        if let Some((_, age)) = &mut self.sent {
            *age += 1;
        }
        let forget_ticks = self.forget_ticks();
        self.peers.retain(|store, peer| {
            peer.silent_ticks += 1;
            // A store that was removed, or that is connected and stays silent, is not a Sentinel any longer.
            peer.silent_ticks < forget_ticks || stores.get(store) == Some(&false)
        });
        self.claim_if_due();
    }

    /// Takes the hello of a Sentinel whose release sends no reports.
    pub fn hear(&mut self, from: StoreId, hello: SentinelHello) {
        self.update_peer(from, hello, None, BTreeMap::new());
    }

    /// Takes another Sentinel's report.
    pub fn hear_report(&mut self, from: StoreId, report: SentinelReport) {
        self.update_peer(from, report.hello, Some(report.uptime_ms), report.probes);
    }

    fn update_peer(
        &mut self,
        from: StoreId,
        mut hello: SentinelHello,
        uptime_ms: Option<u64>,
        probes: BTreeMap<StoreId, bool>,
    ) {
        // Copied, because a slice would keep the connection's input buffer in memory.
        hello.host = Bytes::copy_from_slice(&hello.host);
        self.adopt(hello.claim);
        let peer = Peer {
            hello,
            silent_ticks: 0,
            is_disconnected: false,
            uptime_ms,
            probes,
        };
        self.peers.insert(from, peer);
        self.claim_if_due();
    }

    /// Adopts a claim, unless a higher one is known.
    pub fn adopt(&mut self, claim: Option<MasterClaim>) {
        self.claim = self.claim.max(claim);
    }

    /// The nodes whose client addresses are to be probed. Those that are down are left out, so that no failed probe
    /// counts against a node that has just returned.
    pub fn probe_targets(&self) -> impl Iterator<Item = StoreId> {
        self.heard()
            .filter(|(_, peer)| peer.hello.can_serve)
            .map(|(store, _)| store)
    }

    /// Sets whether this node can connect to each of the [`Election::probe_targets`], as far as that is certain.
    pub fn set_probes(&mut self, probes: BTreeMap<StoreId, bool>) {
        self.probes = probes;
    }

    /// Makes a hello due, so that a new peer learns the master before it can serve.
    pub fn peer_up(&mut self) {
        self.sent = None;
    }

    /// A broken connection means a crash, unless it comes back at once. So the peer gets only one more hello interval.
    pub fn peer_down(&mut self, store: StoreId) {
        let almost_down = self.down_ticks() - self.hello_ticks();
        if let Some(peer) = self.peers.get_mut(&store) {
            peer.silent_ticks = peer.silent_ticks.max(almost_down);
            peer.is_disconnected = true;
        }
    }

    /// The hello to send to all peers, if one is due.
    pub fn take_hello(&mut self) -> Option<SentinelHello> {
        let hello = SentinelHello {
            host: self.host.clone(),
            port: self.port,
            can_serve: self.serving_ticks.is_some(),
            is_candidate: self.is_candidate(),
            claim: self.claim,
            sees_master: self.sees_master(),
        };
        if matches!(&self.sent, Some((sent, age)) if *sent == hello && *age < self.hello_ticks()) {
            return None;
        }
        self.sent = Some((hello.clone(), 0));
        Some(hello)
    }

    /// The report that replaces `hello` for the peers that can read it.
    #[must_use]
    pub fn report(&self, hello: SentinelHello) -> SentinelReport {
        SentinelReport {
            hello,
            uptime_ms: self.uptime_ms,
            probes: self.probes.clone(),
        }
    }

    /// What this Sentinel tells its clients.
    #[must_use]
    pub fn topology(&self) -> Topology {
        let master = self.claim.map(|claim| claim.store);
        let master_reach = master.map(|master| self.reach(master));
        let member = |store, host: &[u8], port, silent_ticks: u64, can_serve| Member {
            store,
            sentinel_host: String::from_utf8_lossy(host).into_owned(),
            sentinel_port: port,
            silent_ms: silent_ticks * self.tick_ms,
            is_heard: silent_ticks < self.down_ticks(),
            is_disconnected: self.peers.get(&store).is_some_and(|peer| peer.is_disconnected),
            can_serve,
            is_unreachable: master_reach == Some(Reach::Reachable) && self.reach(store) == Reach::Unreachable,
        };
        let can_serve = self.serving_ticks.is_some();
        let others = self.peers.iter().map(|(store, peer)| {
            let hello = &peer.hello;
            member(
                *store,
                &hello.host,
                hello.port,
                peer.silent_ticks,
                hello.can_serve,
            )
        });
        let (heard, counted) = self.heard_and_counted();
        Topology {
            claim: self.claim,
            successor: self
                .successor()
                .filter(|next| Some(self.reach(next.store)) >= master_reach),
            // With exactly half, the other half cannot have chosen another master.
            is_cut_off: !can_serve || 2 * heard < counted,
            quorum: counted / 2 + 1,
            down_after_ms: self.down_ticks() * self.tick_ms,
            members: others
                .chain([member(self.own, &self.host, self.port, 0, can_serve)])
                .collect(),
        }
    }

    /// The monotonic time from which the topology must not be used. A master that was paused may have been replaced
    /// meanwhile, and would call its clients back if it named itself.
    #[must_use]
    pub fn expires_us(&self) -> u64 {
        match self.ticked_us {
            _ if self.peers.is_empty() || self.claim.is_none_or(|claim| claim.store != self.own) => u64::MAX,
            Some(ticked_us) if self.doubt_ticks == 0 => ticked_us + self.pause_us(),
            _ => 0,
        }
    }

    fn claim_if_due(&mut self) {
        let (heard, counted) = self.heard_and_counted();
        let has_majority = 2 * heard > counted;
        let is_down_for = |hello: &SentinelHello| hello.claim == self.claim && !hello.sees_master;
        let is_down = !self.sees_master() && self.heard().all(|(_, peer)| is_down_for(&peer.hello));
        // Nodes that began to serve together become candidates together, and would all claim before their hellos cross.
        let is_new_candidate =
            self.claim.is_some() && self.serving_ticks < Some(self.down_ticks() + self.hello_ticks());
        let may_be_candidate =
            |hello: &SentinelHello| hello.is_candidate || is_new_candidate && hello.can_serve;
        // A Sentinel that gets no reports replaces only a master that is down.
        let would_claim =
            |peer: &Peer| may_be_candidate(&peer.hello) && (is_down || peer.uptime_ms.is_some());
        let is_first = !self
            .heard()
            .any(|(store, peer)| store < self.own && would_claim(peer));
        if !(has_majority && self.is_candidate() && is_first) {
            return;
        }
        if is_down {
            self.adopt(self.successor());
        } else if self
            .claim
            .is_some_and(|claim| self.reach(claim.store) == Reach::Unreachable)
        {
            let is_reachable = |next: &MasterClaim| self.reach(next.store) == Reach::Reachable;
            self.adopt(self.successor().filter(is_reachable));
        }
    }

    /// The claim that would replace the master by the best other candidate. Uptime counts because clients may still
    /// resolve the name of a restarted node to its former address.
    fn successor(&self) -> Option<MasterClaim> {
        // A peer that has missed a hello may have been lost together with the master.
        let others = self
            .heard()
            .filter(|(_, peer)| peer.hello.is_candidate && peer.silent_ticks <= 2 * self.hello_ticks());
        let (store, _) = others
            .map(|(store, peer)| (store, peer.uptime_ms))
            .chain(self.is_candidate().then_some((self.own, Some(self.uptime_ms))))
            .filter(|(store, _)| self.claim.is_none_or(|claim| claim.store != *store))
            .max_by_key(|&(store, uptime_ms)| {
                let failed = self.count_probes(store, false);
                (self.reach(store), Reverse(failed), uptime_ms, Reverse(store))
            })?;
        let epoch = self.claim.map_or(0, |claim| claim.epoch).saturating_add(1);
        Some(MasterClaim { epoch, store })
    }

    /// How many Sentinels have this result for a store's client address.
    fn count_probes(&self, store: StoreId, result: bool) -> usize {
        let all = self.heard().map(|(_, peer)| &peer.probes).chain([&self.probes]);
        all.filter(|probes| probes.get(&store) == Some(&result)).count()
    }

    fn reach(&self, store: StoreId) -> Reach {
        let [connected, failed] = [true, false].map(|result| self.count_probes(store, result));
        let (_, counted) = self.heard_and_counted();
        if 2 * failed > counted {
            Reach::Unreachable
        } else if connected >= failed.max(1) {
            Reach::Reachable
        } else {
            Reach::Uncertain
        }
    }

    /// A node that has just begun to serve waits: it may not have heard all Sentinels yet, and after an outage the master
    /// may be about to serve again. A cluster that starts has no master to wait for.
    fn is_candidate(&self) -> bool {
        let is_starting = self.claim.is_none() && self.reaches_all_stores;
        self.serving_ticks
            .is_some_and(|ticks| ticks >= self.down_ticks() || is_starting)
    }

    fn sees_master(&self) -> bool {
        match self.claim.map(|claim| claim.store) {
            Some(master) if master == self.own => self.serving_ticks.is_some(),
            master => self
                .heard()
                .any(|(store, peer)| Some(store) == master && peer.hello.can_serve),
        }
    }

    /// The other Sentinels that are not down.
    fn heard(&self) -> impl Iterator<Item = (StoreId, &Peer)> {
        let peers = self.peers.iter();
        peers
            .filter(|(_, peer)| peer.silent_ticks < self.down_ticks())
            .map(|(store, peer)| (*store, peer))
    }

    /// How many Sentinels are not down, and how many count towards the majority. Both include this one.
    fn heard_and_counted(&self) -> (usize, usize) {
        let counts = |peer: &&Peer| peer.silent_ticks < self.forget_ticks();
        (
            self.heard().count() + 1,
            self.peers.values().filter(counts).count() + 1,
        )
    }

    fn hello_ticks(&self) -> u64 {
        self.election_ticks.div_ceil(2)
    }

    fn down_ticks(&self) -> u64 {
        DOWN_TIMEOUTS * self.election_ticks
    }

    /// The others cannot replace this node during a shorter pause.
    fn pause_us(&self) -> u64 {
        (self.down_ticks() - 2 * self.hello_ticks()) * self.tick_ms * 1000
    }

    fn forget_ticks(&self) -> u64 {
        FORGET_TIMEOUTS * self.election_ticks + FORGET_MS / self.tick_ms
    }
}
