//! Replicates the cluster's ACL users to this store, and decides whether its copy is fresh enough to check permissions
//! against (rules U; ADR 10).
//!
//! Once a change such as a revoked password is acknowledged, no node may still accept the old one. But asking the
//! controller for every command would be too slow. So each store has a local copy, and uses it under a short lease:
//!
//! - The controller's log orders the changes. Stores pass the newest edition on to each other.
//! - A store renews its lease when half of the stores, or the controller's leader, confirm that they know of no newer
//!   edition. Without a lease, commands wait and are eventually refused (U1).
//! - A change is acknowledged only when no lease on an older edition can remain (U2).
//! - A store without any users lets every client in, so the stores that have users ignore its messages (U3).
//!
//! Codes such as U1 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{
    Answer, Asked, ControlQuery, Edition, ForwardBody, PeerMessage, Query, UnknownReason, Users,
    UsersMessage, decode_users, encode_users,
};
use quorate_storage::StoreId;
use quorate_storage::engine::{EngineError, View};

use crate::api::{ClientOutcome, ClientRequest, RequestId, Requester, Target};
use crate::host::Host;
use crate::host::durability::Next;
use crate::model::rsm::CONTROLLER;
use crate::records::descriptor::damaged;
use crate::workers::notes::UserLease;

const ROW: &[u8] = b"u";
/// The length of the lease. Not configurable, because all stores must agree on it.
const LEASE_US: u64 = 1_000_000;
const ASK_EVERY_US: u64 = LEASE_US / 4;
/// How long commands wait for a lease: longer than an election, and shorter than the usual client timeouts.
const DOUBT_US: u64 = 1_500_000;

/// Whether a store's copy of the users is fresh enough to check permissions against.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Standing {
    /// The copy is current.
    #[default]
    Current,
    /// Newer users may exist. Commands wait.
    InDoubt,
    /// The copy could not be confirmed for too long. Commands are refused.
    CutOff,
}

/// What a connected store has reported about its users.
#[derive(Debug, Default)]
struct Peer {
    has: Edition,
    durable: Edition,
    /// When the last query was sent to which the peer answered that it has nothing newer.
    agreed_us: Option<u64>,
    /// The edition that was last sent to the peer, and when.
    given: (Edition, u64),
}

/// A change requested through this node that the controller has recorded, but that is not acknowledged yet.
#[derive(Debug)]
struct Pending {
    /// The requesting worker and its request id.
    id: (usize, RequestId),
    change: u64,
    since_us: u64,
    /// Since when a majority of the stores has had the change durably.
    spread_us: Option<u64>,
}

/// A store's copy of the users.
#[derive(Debug, Default)]
pub struct UserCopy {
    users: Users,
    durable: Edition,
    peers: BTreeMap<StoreId, Peer>,
    /// The peer workers that have announced on their worker links (per-worker connections) that they have users.
    vouched: BTreeSet<(StoreId, usize)>,
    lease_end_us: u64,
    /// Since when newer users are known to exist.
    behind_us: Option<u64>,
    /// How long the copy has been unconfirmed. Counted in ticks, so that a pause of this process does not count.
    doubt_us: u64,
    next_ask_us: u64,
    /// When the query to the controller was sent, if one is in flight.
    question_us: Option<u64>,
    pending: Vec<Pending>,
    /// Until this time, only the store that created the cluster's first users hands them out, and stores without users
    /// are not ignored.
    grace_end_us: u64,
    came_late: bool,
}

impl UserCopy {
    /// The users.
    #[must_use]
    pub fn get(&self) -> &Users {
        &self.users
    }

    /// Whether commands that arrived before `now_us` may be checked against this copy (U1).
    #[must_use]
    #[inline]
    pub fn standing(&self, now_us: u64) -> Standing {
        if self.behind_us.is_none() && (self.are_none() || now_us < self.lease_end_us) {
            Standing::Current
        } else if self.doubt_us < DOUBT_US {
            Standing::InDoubt
        } else {
            Standing::CutOff
        }
    }

    /// Whether this process may have admitted clients without a login after the cluster got its first users (U3). If
    /// so, the store has abandoned their requests, and the driver (the server or the simulator) must close their
    /// connections.
    #[must_use]
    pub fn came_late(&self) -> bool {
        self.came_late
    }

    pub(crate) fn load(view: &dyn View) -> Result<Self, EngineError> {
        let users = view.get(ROW)?.map_or(Ok(Users::default()), |row| decode(&row))?;
        Ok(Self {
            durable: users.edition,
            users,
            ..Self::default()
        })
    }

    /// The state to share with the other workers, which do not take part in the exchange between stores.
    pub(crate) fn lease(&self) -> UserLease {
        UserLease {
            users: self.users.clone(),
            end_us: self.lease_end_us,
            behind_us: self.behind_us,
            doubt_us: self.doubt_us,
            grace_end_us: self.grace_end_us,
            came_late: self.came_late,
        }
    }

    /// Whether `lease` still matches what [`UserCopy::lease`] would return.
    pub(crate) fn is_as(&self, lease: &UserLease) -> bool {
        (
            self.users.edition,
            self.lease_end_us,
            self.behind_us,
            self.doubt_us,
        ) == (lease.users.edition, lease.end_us, lease.behind_us, lease.doubt_us)
    }

    pub(crate) fn follow(&mut self, lease: UserLease) {
        UserLease {
            users: self.users,
            end_us: self.lease_end_us,
            behind_us: self.behind_us,
            doubt_us: self.doubt_us,
            grace_end_us: self.grace_end_us,
            came_late: self.came_late,
        } = lease;
    }

    fn are_none(&self) -> bool {
        self.users.edition.change == 0
    }

    /// Whether a store's messages are ignored, because it has no users and so may be serving anybody (U3).
    #[must_use]
    pub fn ignores(&self, store: StoreId, now_us: u64) -> bool {
        !self.are_none()
            && now_us >= self.grace_end_us
            && self.peers.get(&store).is_none_or(|peer| peer.has.change == 0)
    }

    /// Whether to accept a message from a worker link (U3).
    ///
    /// A worker link is not ordered with the first worker's connection. So the sending worker announces on the link
    /// itself that it has users, with a query that is consumed here and not answered.
    pub(crate) fn admits(&mut self, sender: (StoreId, usize), message: &PeerMessage, now_us: u64) -> bool {
        if matches!(message, PeerMessage::Users(_)) {
            self.vouched.insert(sender);
            return false;
        }
        self.are_none() || now_us < self.grace_end_us || self.vouched.contains(&sender)
    }

    /// Announces on this worker's links that it has users: immediately, and then as often as the first worker renews
    /// the lease.
    pub(crate) fn vouch(&mut self, host: &mut Host, now_us: u64) {
        if !self.are_none() && now_us >= self.next_ask_us {
            self.next_ask_us = now_us + ASK_EVERY_US;
            for store in Vec::from_iter(
                host.peers
                    .all_up()
                    .filter(|store| host.peers.has_worker_links(*store)),
            ) {
                self.ask(host, store, now_us);
            }
        }
    }

    /// Asks a store for its edition, which also announces ours. Sent first on a new connection, so that the peer does
    /// not ignore what follows.
    pub(crate) fn ask(&self, host: &mut Host, store: StoreId, at_us: u64) {
        if !self.are_none() {
            let (has, process) = (self.users.edition, host.process.number());
            let asked = Asked { process, at_us };
            send(host, store, UsersMessage::Ask { has, asked });
        }
    }

    fn ask_all(&mut self, host: &mut Host, now_us: u64) {
        self.next_ask_us = now_us + ASK_EVERY_US;
        for store in host.peers.all_up().collect::<Vec<_>>() {
            self.ask(host, store, now_us);
        }
        self.renew(now_us);
    }

    fn tell(&self, host: &mut Host, store: StoreId, asked: Option<Asked>) {
        let (has, durable) = (self.users.edition, self.durable);
        send(host, store, UsersMessage::Tell { has, durable, asked });
    }

    pub(crate) fn peer_down(&mut self, store: StoreId) {
        self.vouched.retain(|(of, _)| *of != store);
        self.peers.remove(&store);
    }

    pub(crate) fn message(
        &mut self,
        host: &mut Host,
        now_us: u64,
        from: StoreId,
        message: UsersMessage,
    ) -> Result<(), EngineError> {
        match message {
            UsersMessage::Ask { has, asked } => {
                self.hear(from, has, now_us);
                self.tell(host, from, Some(asked));
            }
            UsersMessage::Tell { has, durable, asked } => {
                let own = self.users.edition;
                let peer = self.hear(from, has, now_us);
                peer.durable = durable;
                if let Some(asked) =
                    asked.filter(|asked| asked.process == host.process.number() && has <= own)
                {
                    peer.agreed_us = Some(asked.at_us);
                    self.renew(now_us);
                }
                self.give(host, from, now_us);
                self.answer_changes(host, now_us);
            }
            UsersMessage::Give { users, is_timely } => self.adopt(host, now_us, &users, is_timely)?,
        }
        Ok(())
    }

    fn hear(&mut self, from: StoreId, has: Edition, now_us: u64) -> &mut Peer {
        if has > self.users.edition {
            self.behind_us.get_or_insert(now_us);
        }
        let peer = self.peers.entry(from).or_default();
        peer.has = has;
        peer
    }

    /// Extends the lease. It counts from the latest query that half of the stores, including this one, have confirmed
    /// (U1).
    fn renew(&mut self, now_us: u64) {
        let agreed = self
            .users
            .stores
            .iter()
            .filter_map(|store| self.peers.get(store)?.agreed_us);
        let mut agreed: Vec<u64> = agreed.chain([now_us]).collect();
        agreed.sort_unstable();
        if let Some(begin_us) = agreed
            .iter()
            .nth_back(self.users.stores.len().saturating_sub(1) / 2)
        {
            self.lease_end_us = self.lease_end_us.max(begin_us + LEASE_US);
        }
    }

    /// Sends the users to a store that has just reported an older edition, and has served no client since.
    fn give(&mut self, host: &mut Host, to: StoreId, now_us: u64) {
        let own = self.users.edition;
        let Some(peer) = self.peers.get_mut(&to).filter(|peer| peer.has < own) else {
            return;
        };
        let is_young = now_us < self.grace_end_us;
        let is_timely = is_young && self.pending.iter().any(|pending| pending.change == 1);
        let is_on_its_way = peer.given.0 == own && now_us < peer.given.1 + ASK_EVERY_US;
        if is_on_its_way || peer.has.change == 0 && is_young && !is_timely {
            return;
        }
        peer.given = (own, now_us);
        let users = self.users.clone();
        send(host, to, UsersMessage::Give { users, is_timely });
    }

    fn adopt(
        &mut self,
        host: &mut Host,
        now_us: u64,
        users: &Users,
        is_timely: bool,
    ) -> Result<(), EngineError> {
        if users.edition <= self.users.edition {
            return Ok(());
        }
        if self.are_none() {
            self.came_late = !is_timely;
            self.grace_end_us = if is_timely { now_us + LEASE_US } else { 0 };
        }
        let mut row = Vec::new();
        encode_users(&mut row, users);
        let row = Bytes::from(row);
        // Decode from the copy, since slices of the message would keep its whole buffer alive.
        self.users = decode(&row)?;
        let batch = host.write(vec![(Bytes::from_static(ROW), Some(row))])?;
        host.durability
            .after_batch(batch, CONTROLLER, Next::TellOfUsers(users.edition));
        self.clear_behind_if_current();
        self.ask_all(host, now_us);
        Ok(())
    }

    fn clear_behind_if_current(&mut self) {
        if self.peers.values().all(|peer| peer.has <= self.users.edition) {
            self.behind_us = None;
        }
    }

    pub(crate) fn became_durable(&mut self, host: &mut Host, now_us: u64, edition: Edition) {
        self.durable = edition;
        for store in host.peers.all_up().collect::<Vec<_>>() {
            self.tell(host, store, None);
        }
        // This store's disk may be the last one that a change has waited for.
        self.answer_changes(host, now_us);
    }

    /// Handles the controller's answer to a change of the users. The client is answered once the change has spread.
    pub(crate) fn recorded(
        &mut self,
        host: &mut Host,
        now_us: u64,
        id: (usize, RequestId),
        answer: Answer,
    ) -> Result<(), EngineError> {
        let Answer::Bulk(users) = answer else {
            host.reply_at(id, ClientOutcome::Done(answer));
            return Ok(());
        };
        let users = decode(&users)?;
        self.pending.push(Pending {
            id,
            change: users.edition.change,
            since_us: now_us,
            spread_us: None,
        });
        self.adopt(host, now_us, &users, true)
    }

    /// Acknowledges the changes that all stores have durably, or that a majority has had for longer than any lease
    /// (U2).
    fn answer_changes(&mut self, host: &mut Host, now_us: u64) {
        let drift = 1.0 + host.options.clock_drift_max;
        let leases_us = ((LEASE_US + host.options.election_timeout_us()) as f64 * drift) as u64;
        let (own, stores) = (host.id(), &self.users.stores);
        let durable = |store: &StoreId| {
            if *store == own {
                Some(self.durable)
            } else {
                self.peers.get(store).map(|peer| peer.durable)
            }
        };
        self.pending.retain_mut(|pending| {
            let have = stores
                .iter()
                .filter_map(durable)
                .filter(|has| has.change >= pending.change)
                .count();
            if have > stores.len() / 2 {
                pending.spread_us.get_or_insert(now_us);
            }
            let outcome = match pending.spread_us {
                Some(since_us) if have == stores.len() || now_us >= since_us + leases_us => {
                    ClientOutcome::Done(Answer::Ok)
                }
                None if now_us >= pending.since_us + 4 * LEASE_US => {
                    ClientOutcome::Unknown(UnknownReason::Timeout)
                }
                _ => return true,
            };
            host.reply_at(pending.id, outcome);
            false
        });
    }

    /// Renews the lease and acknowledges changes. `recorded` is the users according to a local replica of the
    /// controller. Returns a query to the controller if the other stores are not renewing the lease.
    pub(crate) fn tick(
        &mut self,
        host: &mut Host,
        now_us: u64,
        recorded: Option<&Users>,
    ) -> Result<Option<ClientRequest>, EngineError> {
        let is_current = self.standing(now_us) == Standing::Current;
        self.doubt_us = if is_current {
            0
        } else {
            self.doubt_us + host.options.tick_us
        };
        let recorded = recorded.filter(|users| users.edition > self.users.edition);
        if recorded.is_some() {
            self.behind_us.get_or_insert(now_us);
        }
        // Prefer to get the first users from the store that created them: only it knows that the change is not
        // acknowledged yet, so that clients need not be disconnected.
        if self.are_none() && self.behind_us.is_none_or(|since_us| now_us < since_us + LEASE_US) {
            return Ok(None);
        }
        if let Some(users) = recorded {
            self.adopt(host, now_us, users, false)?;
        }
        if !self.are_none() && now_us >= self.next_ask_us {
            self.clear_behind_if_current();
            self.ask_all(host, now_us);
        }
        self.answer_changes(host, now_us);
        if now_us + LEASE_US / 2 < self.lease_end_us || self.question_us.is_some() || host.is_stopping() {
            return Ok(None);
        }
        self.question_us = Some(now_us);
        let id = Requester::Users.id(0);
        let has = self.users.edition;
        let body = ForwardBody::Read(Query::Control(ControlQuery::Users { has }));
        let (target, timeout_ms) = (Target::Shard(CONTROLLER), (LEASE_US / 2000) as u32);
        Ok(Some(ClientRequest::own(id, target, body, timeout_ms)))
    }

    /// Handles the outcome of the query to the controller.
    pub(crate) fn question_ended(
        &mut self,
        host: &mut Host,
        now_us: u64,
        outcome: &ClientOutcome,
    ) -> Result<(), EngineError> {
        let Some(asked_us) = self.question_us.take() else {
            return Ok(());
        };
        match outcome {
            ClientOutcome::Done(Answer::Bulk(newer)) => self.adopt(host, now_us, &decode(newer)?, false)?,
            ClientOutcome::Done(Answer::Ok) => {}
            _ => return Ok(()),
        }
        self.lease_end_us = self.lease_end_us.max(asked_us + LEASE_US);
        Ok(())
    }
}

fn decode(bytes: &Bytes) -> Result<Users, EngineError> {
    decode_users(bytes).map_err(|_| damaged("users"))
}

fn send(host: &mut Host, to: StoreId, message: UsersMessage) {
    if host.peers.is_up(to) {
        host.send((to, PeerMessage::Users(Box::new(message))));
    }
}
