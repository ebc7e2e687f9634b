//! Chooses the master that all Sentinel ports name (ADR 36).
//!
//! Every node serves all keys, so two masters for a moment lose no write. But client libraries drop their connections at
//! each change, so the choice must be stable. It is made by gossip, and nothing is stored:
//!
//! - Each Sentinel sends a [`SentinelHello`] to its peers, and adopts the highest [`MasterClaim`] that it hears.
//! - A Sentinel is down for another one when its hellos stop. The master is also down if it says that it cannot serve.
//! - The candidate with the lowest id claims the next epoch if it hears a majority of the Sentinels, and the master is
//!   down for all that it hears. So neither one cut link nor a node that is cut off can depose the master.
//!
//! Silence is counted in ticks, so that a pause of this process does not count as silence of the others.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{MasterClaim, SentinelHello};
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

    /// Takes another Sentinel's hello.
    pub fn hear(&mut self, from: StoreId, mut hello: SentinelHello) {
        // Copied, because a slice would keep the connection's input buffer in memory.
        hello.host = Bytes::copy_from_slice(&hello.host);
        self.claim = self.claim.max(hello.claim);
        let silent_ticks = 0;
        self.peers.insert(from, Peer { hello, silent_ticks });
        self.claim_if_due();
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

    /// What this Sentinel tells its clients.
    #[must_use]
    pub fn topology(&self) -> Topology {
        let member = |store, host: &[u8], port, silent_ticks: u64, can_serve| Member {
            store,
            sentinel_host: String::from_utf8_lossy(host).into_owned(),
            sentinel_port: port,
            silent_ms: silent_ticks * self.tick_ms,
            is_heard: silent_ticks < self.down_ticks(),
            can_serve,
        };
        let can_serve = self.serving_ticks.is_some();
        let others = self.peers.iter().map(|(store, Peer { hello, silent_ticks })| {
            member(*store, &hello.host, hello.port, *silent_ticks, hello.can_serve)
        });
        let (heard, counted) = self.heard_and_counted();
        Topology {
            claim: self.claim,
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
        let is_down_for_all = self.heard().all(|(_, hello)| is_down_for(hello));
        let is_first = !self
            .heard()
            .any(|(store, hello)| store < self.own && hello.is_candidate);
        if !self.sees_master() && is_down_for_all && has_majority && self.is_candidate() && is_first {
            let epoch = self.claim.map_or(0, |claim| claim.epoch).saturating_add(1);
            let store = self.own;
            self.claim = self.claim.max(Some(MasterClaim { epoch, store }));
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
                .any(|(store, hello)| Some(store) == master && hello.can_serve),
        }
    }

    /// The other Sentinels that are not down.
    fn heard(&self) -> impl Iterator<Item = (StoreId, &SentinelHello)> {
        let peers = self.peers.iter();
        peers
            .filter(|(_, peer)| peer.silent_ticks < self.down_ticks())
            .map(|(store, peer)| (*store, &peer.hello))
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
