//! What a node reports about its shards: routes for clients, status for operators, digests for comparison.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_model_common::counts::KeyCounts;
use quorate_model_common::metrics::Counters;
use quorate_model_common::sessions;
use quorate_proto::{Answer, ControlQuery, DiskReport, Feature, Membership, SessionTotals};
use quorate_raft::{Entry, Index, ReplicaId, Role, Term};
use quorate_request::Span;
use quorate_storage::engine::{Engine, EngineError, Pair};
use quorate_storage::{ClusterId, Incarnation, ShardId, StoreId};

use super::Store;
use super::under_replicated::voters;
use crate::api::ShardRoute;
use crate::control::UpgradeObstacles;
use crate::control::heartbeats::leadership;
use crate::error::StoreError;
use crate::host::health::HealthStatus;
use crate::model::rsm::{CONTROLLER, rows};
use crate::pending::saturation::Saturation;
use crate::records::descriptor::{self, Applied, Descriptor};
use crate::repair::rebuild::RebuildStatus;
use crate::replica::Replica;
use crate::replica::steps::is_settled;
use crate::shards::router::ShardLocation;
use crate::time::Times;

/// The status of one replica, for operators.
#[derive(Clone, PartialEq, Debug)]
pub struct ReplicaStatus {
    /// The shard.
    pub shard: ShardId,
    /// This store's replica.
    pub replica: ReplicaId,
    /// The replica's Raft role.
    pub role: Role,
    /// The replica's Raft term.
    pub term: Term,
    /// The store that leads, if known.
    pub leader: Option<StoreId>,
    /// The number of voters, as far as this replica has applied.
    pub voters: usize,
    /// The commit index.
    pub commit: Index,
    /// The applied index.
    pub applied: Index,
    /// The last index of the log.
    pub last: Index,
    /// The position before the first entry kept.
    pub log_base: Index,
    /// Bytes of entries kept.
    pub log_bytes: u64,
    /// Whether the log is held for a follower that gets a snapshot.
    pub log_held: bool,
    /// Whether the replica holds a lease now.
    pub lease: bool,
    /// How far a replica with a damaged log has been rebuilt; it does not vote until then (P3).
    pub rebuild: Option<RebuildStatus>,
    /// The membership's part of the shard's epoch, as applied.
    pub conf_ver: u64,
    /// The range's part of the shard's epoch, as applied.
    pub version: u64,
    /// What the shard holds, as applied; empty for shard 0.
    pub span: Span,
    /// Whether a change of the members is under way, as far as this replica has applied.
    pub changing: bool,
    /// Whether the replica is frozen for a merge (F1).
    pub frozen: bool,
    /// The totals of its exactly-once session table (S3).
    pub sessions: SessionTotals,
    /// Whether the engine has a snapshot to which the log is not yet reset (P5).
    pub installing: bool,
    /// Whether the replica hibernates (rules Z).
    pub asleep: bool,
    /// Whether the replica is a voter that is receiving a snapshot, or has not reached its leader's commit index since
    /// the store was opened or since its last snapshot.
    pub catching_up: bool,
    /// For how long a cross-shard transaction has locked slots here, rounded down to ticks; 0 if none has.
    pub held_ms: u64,
    /// For how long the leader has had expired or deleted data left to remove, in whole ticks; 0 at a follower.
    pub sweep_backlog_ms: u64,
    /// The work that waits here, if the shard is saturated.
    pub saturation: Option<Saturation>,
}

fn stores_of(membership: &Membership) -> Vec<StoreId> {
    let mut stores: Vec<StoreId> = membership.members.iter().map(|(_, store)| *store).collect();
    stores.sort_unstable();
    stores
}

impl Store {
    /// The ranges of slots and the stores that serve them, in slot order.
    #[must_use]
    pub fn routes(&self) -> Vec<ShardRoute> {
        self.shards
            .runs()
            .filter_map(|(span, place)| self.route_of(span, place))
            .collect()
    }

    /// The routes of the key spaces that always consist of one shard.
    #[must_use]
    pub fn unsplittable_routes(&self) -> Vec<ShardRoute> {
        self.shards
            .unsplittables()
            .filter_map(|(whole, place)| self.route_of(whole.span(), place))
            .collect()
    }

    fn route_of(&self, span: Span, place: ShardLocation) -> Option<ShardRoute> {
        let (shard, leader, membership) = match place {
            ShardLocation::Here(replica_index) => {
                let replica = &self.shards[replica_index];
                let descriptor = replica.descriptor();
                (
                    descriptor.shard,
                    replica.leader_for_requests(),
                    &descriptor.membership,
                )
            }
            ShardLocation::Elsewhere(shard) => {
                let info = self.shards.reported(shard)?;
                (shard, self.shards.leader_of(shard), &info.membership)
            }
        };
        Some(ShardRoute {
            shard,
            span,
            leader,
            stores: stores_of(membership),
        })
    }

    /// Every replica of this store, shard 0 included.
    #[must_use]
    pub fn status(&self, times: Times) -> Vec<ReplicaStatus> {
        self.shards
            .iter()
            .enumerate()
            .map(|(replica_index, replica)| {
                let log = replica.raft.log();
                let (term, condition, tick_us) = (
                    replica.raft.term(),
                    replica.condition(),
                    self.host.options.tick_us,
                );
                ReplicaStatus {
                    shard: replica.descriptor().shard,
                    frozen: replica.descriptor().frozen().is_some(),
                    replica: replica.descriptor().replica,
                    role: replica.raft.role(),
                    term,
                    leader: replica.leader_store(),
                    voters: voters(replica.descriptor(), |_| true),
                    commit: replica.raft.commit(),
                    applied: replica.applied().index,
                    last: replica.raft.last_index(),
                    log_base: log.base().0,
                    log_bytes: log.bytes(),
                    log_held: self
                        .snapshots
                        .log_needed_from(&self.host, &self.shards, replica_index)
                        .is_some(),
                    lease: self.host.options.leases
                        && replica.is_leader()
                        && replica.holds_lease(self.host.options.lease_us(), times.mono_us),
                    rebuild: replica.rebuild_status(),
                    conf_ver: replica.descriptor().epoch.conf_ver,
                    version: replica.descriptor().epoch.version,
                    span: replica.descriptor().span.clone(),
                    changing: !replica.is_asleep()
                        && !is_settled(&replica.descriptor().conf_state, &replica.descriptor().membership),
                    sessions: replica.sessions(),
                    installing: replica.is_installing(),
                    asleep: replica.is_asleep(),
                    catching_up: self.is_catching_up(replica),
                    held_ms: condition.lock_ticks.saturating_sub(1) * tick_us / 1000,
                    sweep_backlog_ms: condition.garbage_ticks * tick_us / 1000,
                    saturation: self.saturations.of(replica.descriptor().shard).cloned(),
                }
            })
            .collect()
    }

    /// Whether a voter is still catching up. Learners do not count: their shard does not need them, and their node
    /// serves meanwhile.
    fn is_catching_up(&self, replica: &Replica) -> bool {
        let of = replica.descriptor();
        let conf = &of.conf_state;
        (!replica.lag.has_caught_up() || self.snapshots.is_receiving(of.shard))
            && (conf.voters.contains(&of.replica) || conf.voters_outgoing.contains(&of.replica))
    }

    /// The applied position of a shard and a digest of its content. Replicas with equal positions have equal digests.
    /// Reads the whole shard.
    pub fn digest(&self, shard: ShardId) -> Result<Option<(Applied, u64)>, StoreError> {
        let Some(replica_index) = self.shards.find(shard) else {
            return Ok(None);
        };
        let replica = &self.shards[replica_index];
        Ok(Some((
            replica.applied(),
            self.host
                .models
                .of(&replica.descriptor().span)
                .digest(&*self.host.engine, replica.descriptor())?,
        )))
    }

    /// Like [`Store::digest`], but takes a snapshot and returns the computation, to be run on another thread.
    pub fn digest_later(
        &self,
        shard: ShardId,
    ) -> impl FnOnce() -> Result<Option<(Applied, u64)>, StoreError> + Send + use<> {
        let replica = self.shards.get(shard);
        let state = replica.map(|replica| (replica.applied(), replica.descriptor().clone()));
        let (models, view) = (self.host.models, self.host.engine.snapshot());
        move || match state {
            Some((applied, descriptor)) => Ok(Some((
                applied,
                models.of(&descriptor.span).digest(&*view, &descriptor)?,
            ))),
            None => Ok(None),
        }
    }

    /// The totals of a shard's session table, as stored and as counted anew. Reads the whole table.
    pub fn sessions(&self, shard: ShardId) -> Result<Option<(SessionTotals, SessionTotals)>, StoreError> {
        let Some(replica_index) = self.shards.find(shard) else {
            return Ok(None);
        };
        let replica = &self.shards[replica_index];
        let counted = sessions::count(&*self.host.engine, replica.descriptor().sessions)?;
        Ok(Some((replica.sessions(), counted)))
    }

    /// The term in which the replica here leads a shard, for the simulator's checks.
    #[must_use]
    pub fn leads_in(&self, shard: ShardId) -> Option<Term> {
        let replica = &self.shards[self.shards.find(shard)?];
        replica.is_leader().then(|| replica.raft.term())
    }

    /// What this store's replica of a shard knows of it.
    #[must_use]
    pub fn descriptor(&self, shard: ShardId) -> Option<&Descriptor> {
        self.shards.get(shard).map(Replica::descriptor)
    }

    /// The log entries of a replica, durable or not, for the simulator's checks.
    pub fn log_entries(&self, shard: ShardId) -> impl Iterator<Item = &Entry> {
        let replica = self.shards.get(shard).into_iter();
        replica.flat_map(|replica| replica.raft.log().iter())
    }

    /// The term and vote of a replica, for the simulator's checks.
    #[must_use]
    pub fn vote(&self, shard: ShardId) -> Option<(Term, Option<ReplicaId>)> {
        let replica = &self.shards[self.shards.find(shard)?];
        let state = replica.raft.hard_state();
        Some((state.term, state.vote))
    }

    /// Asserts the order of every replica's log positions.
    pub fn validate(&self) {
        for replica in self.shards.iter() {
            replica.validate();
        }
    }

    /// The state engine.
    pub fn engine(&self) -> &dyn Engine {
        &*self.host.engine
    }

    /// Records a peer's incarnation at the first contact (P7). The caller makes the engine durable before it continues
    /// the handshake.
    pub fn bind_peer(&mut self, store: StoreId, incarnation: Incarnation) -> Result<(), StoreError> {
        let (key, value) = descriptor::binding_record(store, incarnation);
        self.host.write(vec![(key, Some(value))])?;
        Ok(())
    }

    /// The recorded incarnations of peers (P7).
    pub fn bindings(&self) -> Result<BTreeMap<StoreId, Incarnation>, StoreError> {
        Ok(descriptor::load_bindings(&*self.host.engine)?)
    }

    /// Rises whenever the leader or the range of a shard changes.
    #[must_use]
    pub fn routes_version(&self) -> u64 {
        self.host.routes_version()
    }

    /// This store's id.
    #[must_use]
    pub fn id(&self) -> StoreId {
        self.host.id()
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.host.process.identity().cluster
    }

    /// Totals since the store was opened.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.host.counters
    }

    /// Hits, misses and expiries of the requests that were served here, since the store was opened.
    #[must_use]
    pub fn key_counts(&self) -> KeyCounts {
        self.services.key_counts
    }

    /// Whether the controller has logged a version in which this release serves. Until then, [`Self::version`] may only be this
    /// store's assumption.
    #[must_use]
    pub fn is_version_confirmed(&self) -> bool {
        self.host.version.is_confirmed
    }

    /// While `is_held`, this store does not switch the cluster's version unless an operator asks. Unlike
    /// [`StoreOptions::hold_upgrades`](crate::StoreOptions::hold_upgrades), that counts only while it leads the controller.
    pub fn hold_upgrade(&mut self, is_held: bool) {
        self.host.version.is_held_by_driver = is_held;
    }

    /// The version that the cluster has switched to, as far as this store knows. It never falls.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.host.version.in_force()
    }

    /// Whether every store of the cluster knows a feature, so that it may be used.
    #[must_use]
    pub fn knows(&self, feature: Feature) -> bool {
        self.host.knows(feature)
    }

    /// Whether a peer is connected and knows a feature, whatever the cluster's version is.
    #[must_use]
    pub fn peer_knows(&self, store: StoreId, feature: Feature) -> bool {
        self.host.peers.version(store) >= Some(feature.since())
    }

    /// Whether this store supports a newer version than the cluster's, and it or a connected peer holds the upgrade.
    #[must_use]
    pub fn is_upgrade_held(&self) -> bool {
        self.host.version.is_held && self.version() < quorate_proto::CLUSTER_VERSION_MAX
    }

    /// What keeps an upgrade from being finished. `None` unless this worker leads the controller.
    #[must_use]
    pub fn upgrade_obstacles(&self) -> Option<UpgradeObstacles> {
        self.control.upgrade_obstacles(&self.host, &self.shards)
    }

    /// The protocol version of the connection to a peer: the newest that both support.
    #[must_use]
    pub fn peer_version(&self, store: StoreId) -> Option<u16> {
        self.host.peers.version(store)
    }

    /// How recent the cluster's archive and last backup are, as far as is known here.
    #[must_use]
    pub fn copies(&self) -> quorate_proto::Copies {
        self.control.copies
    }

    /// This store's health.
    #[must_use]
    pub fn health(&self) -> HealthStatus {
        self.host.health_status()
    }

    /// How fast this store's disk is, and those of the peers that have recently reported it. Every peer whose disk is
    /// slow or hangs does.
    pub fn disks(&self) -> impl Iterator<Item = (StoreId, DiskReport)> + '_ {
        let health = &self.host.health;
        std::iter::once((self.id(), health.disk())).chain(health.peer_disks())
    }

    /// Microseconds for which the state engine was asked to become durable and wrote nothing; `None` unless that is long.
    /// Meanwhile the logs grow, and a restart would replay them.
    #[must_use]
    pub fn engine_stalled_us(&self) -> Option<u64> {
        self.host.engine_stalled_us()
    }

    /// Whether the controller has registered this store since it was opened.
    #[must_use]
    pub fn is_registered(&self) -> bool {
        self.control.client.is_registered()
    }

    /// The controller's answer to a query, if this store leads it. No quorum confirms that it still does: for the
    /// metrics and the simulator's checks.
    #[must_use]
    pub fn controller_answer(&self, times: Times, query: &ControlQuery) -> Option<Answer> {
        leadership(&self.shards, times).map(|leadership| self.control.unconfirmed_answer(leadership, query))
    }

    /// The controller's rows in the engine; `None` without a replica of shard 0. For the simulator's checks.
    ///
    /// # Errors
    /// When the engine cannot be read.
    pub fn controller_rows(&self) -> Result<Option<Vec<Pair>>, EngineError> {
        let Some(of) = self.descriptor(CONTROLLER) else {
            return Ok(None);
        };
        rows(&*self.host.engine, of.sessions).map(Some)
    }
}
