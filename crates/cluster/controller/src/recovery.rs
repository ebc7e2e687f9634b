//! The controller's side of forced recovery, for shards that have permanently lost their majority (docs/adr/0006). It
//! chooses the one replica that continues alone, and ensures that no second one does. The replica's side is in the
//! store's `repair/recovery.rs`.
//!
//! An operator names the stores that are gone for good, and the surviving replicas report their logs. One log entry
//! then records the chosen replicas together with the removal of the lost stores, before any replica acts on it. So two
//! replicas of a shard never both continue alone, even if the controller changes its leader or the command is repeated.
//!
//! The choice: let `c` be the highest index that any survivor knows to be committed. The chosen replica must have the
//! entries up to `c`. Among those that do, the one with the most up-to-date log wins, as in an election (Raft, section
//! 5.4.1). Comparing the logs of *all* survivors would be wrong: a replica that was partitioned in an earlier term may
//! have entries that a later leader has replaced.
//!
//! Codes such as M4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{
    Answer, CommandError, Delta, Epoch, Left, LossRow, MemberRole, RECOVERY_STRIDE, Recovery, Service,
    ShardHeartbeat, ShardMember, StoreState, Survivor, UnsplittableSet, replaces,
};
use quorate_raft::{ReplicaId, Term};
use quorate_request::{Address, Span};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::{CONTROLLER, Leadership, RowChanges};

use crate::liveness::{DOWN_AFTER_US, GAP_US};
use crate::overview::Overview;
use crate::shard_map::Known;
use crate::state::Controller;
use crate::{placement, rows};

/// The minimum time for which each live store must have sent heartbeats without a gap, so that it has reported all its
/// survivors. A store that needs longer says so in its heartbeats. The lost stores must have been silent for equally
/// long.
const STEADY_US: u64 = DOWN_AFTER_US;

/// The reports of replicas that have no leader, by shard and store.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Survivors(BTreeMap<ShardId, BTreeMap<StoreId, (u64, Survivor)>>);

impl Survivors {
    /// Takes a store's report of its replicas that hear no leader.
    pub fn hear(&mut self, now_us: u64, store: StoreId, reported: Vec<Survivor>) {
        for survivor in reported {
            self.0
                .entry(survivor.shard)
                .or_default()
                .insert(store, (now_us, survivor));
        }
    }

    /// A shard's survivors, from recent reports only. Stores repeat their reports with every heartbeat.
    fn of(&self, now_us: u64, shard: ShardId) -> BTreeMap<StoreId, &Survivor> {
        let reported = self.0.get(&shard).into_iter().flatten();
        let fresh = reported.filter(|(_, (at, _))| now_us < at.saturating_add(GAP_US));
        fresh.map(|(store, (_, survivor))| (*store, survivor)).collect()
    }
}

impl Controller {
    /// Every shard that has no majority without the `lost` and the removed stores, with a plan for its recovery. In
    /// ascending order.
    ///
    /// # Errors
    /// A supposedly lost store is up, or too little is known to decide.
    pub(crate) fn losses(
        &self,
        leadership: Leadership,
        overview: &Overview,
        lost: &BTreeSet<StoreId>,
    ) -> Result<Vec<LossRow>, CommandError> {
        let mut gone = lost.clone();
        let first = self.first.as_ref().ok_or(CommandError::NotBootstrapped)?;
        let stores: BTreeSet<StoreId> = first.stores.iter().chain(self.stores.keys()).copied().collect();
        let live = stores
            .difference(lost)
            .filter_map(|store| overview.liveness.last(*store));
        let steady_us = live
            .map(|last| last.tells_after_ms.saturating_mul(1000))
            .max()
            .unwrap_or_default();
        let steady_us = steady_us.max(STEADY_US);
        for store in &stores {
            let state = overview.liveness.state(leadership.now_us, *store);
            let silent_us = overview.liveness.silent_us(leadership.now_us, *store);
            match (self.service(*store), lost.contains(store)) {
                (Service::Removed, _) => {
                    gone.insert(*store);
                }
                (_, true) if state == StoreState::Up => return Err(CommandError::StoreAlive),
                (_, true) if silent_us < steady_us => return Err(CommandError::NotHeardYet),
                // A silent store that was not declared lost may have a better survivor than the others.
                (_, false) if state != StoreState::Up => return Err(CommandError::StoreSilent),
                (_, false) if overview.liveness.steady_us(leadership.now_us, *store) < steady_us => {
                    return Err(CommandError::NotHeardYet);
                }
                _ => {}
            }
        }
        if !lost.is_subset(&stores) {
            return Err(CommandError::UnknownStore);
        }
        let config = self.history.newest();
        let reported = overview.survivors.0.keys().copied();
        let mapped = overview.map.all().map(|known| known.last.shard);
        let shards: BTreeSet<ShardId> = config
            .shards
            .keys()
            .copied()
            .chain(reported)
            .chain(mapped)
            .collect();
        let mut found = Vec::new();
        for shard in shards.into_iter().filter(|shard| *shard != CONTROLLER) {
            found.extend(self.loss(leadership, overview, &gone, shard));
        }
        let lost: BTreeSet<ShardId> = found.iter().map(|loss| loss.shard).collect();
        drop_merged(overview, leadership.now_us, &lost, &mut found);
        trim_overlaps(overview, &lost, &mut found);
        Ok(found)
    }

    /// The recovery plan for a shard, or `None` if it still has its majority.
    fn loss(
        &self,
        leadership: Leadership,
        overview: &Overview,
        gone: &BTreeSet<StoreId>,
        shard: ShardId,
    ) -> Option<LossRow> {
        let mut survivors = overview.survivors.of(leadership.now_us, shard);
        survivors.retain(|store, _| !gone.contains(store));
        // Removed replicas erase themselves as soon as they learn of it (M4).
        let removed: BTreeSet<ReplicaId> = survivors
            .values()
            .flat_map(|of| of.removed.iter().copied())
            .collect();
        survivors.retain(|_, survivor| !removed.contains(&survivor.replica));
        let known = overview.map.get(shard);
        if is_led(known, gone, &removed, &survivors) {
            return None;
        }
        let place = self.history.newest().shards.get(&shard);
        // The survivor that knows the longest committed prefix.
        let most = survivors.values().max_by_key(|survivor| survivor.commit).copied();
        let Some(most) = most else {
            // No store has reported a survivor. Either none is left, or they hear a leader whose heartbeats do not come
            // here.
            if known
                .is_some_and(|known| has_quorum(&known.last.members, |member| !gone.contains(&member.store)))
            {
                return None;
            }
            let place = place?;
            return Some(LossRow {
                recovery: self.recreate_empty(overview, gone, shard, known, &place.span),
                shard,
                span: place.span.clone(),
                survivors: Vec::new(),
                heard: None,
                silent_ms: None,
                sessions: 0,
                conf_ver: None,
                known_conf_ver: known.map(|known| known.last.epoch.conf_ver),
            });
        };
        if could_elect(known, gone, &removed, &survivors) {
            return None;
        }
        let (commit, term) = (most.commit, most.term_at(most.commit));
        let has_history = |survivor: &Survivor| {
            !survivor.is_unfit
                && if survivor.commit >= commit {
                    survivor.commit == commit
                } else {
                    term.is_some() && survivor.term_at(commit) == term
                }
        };
        // An earlier choice stands as long as its store is alive, because that replica may already have continued
        // alone.
        let chosen = self.recoveries.get(&shard);
        let chosen = chosen.filter(|chosen| !gone.contains(&chosen.store) && !is_done(chosen, most.epoch));
        let best = survivors
            .iter()
            .filter(|(store, survivor)| {
                has_history(survivor)
                    && chosen.is_none_or(|of| (of.store, of.replica) == (**store, survivor.replica))
            })
            .max_by_key(|(store, survivor)| {
                (survivor.last_term(), survivor.last, std::cmp::Reverse(**store))
            });
        let recovery = best.map(|(store, survivor)| {
            let all = survivors.values();
            let epochs = all.clone().flat_map(|of| [of.epoch, of.known]);
            let ids = all.clone().map(|of| of.last_replica.max(of.replica));
            let terms = all.map(|of| of.term);
            let fence = Fence::of(known, epochs, ids, terms);
            Recovery {
                shard,
                replica: survivor.replica,
                store: *store,
                span: survivor.span.clone(),
                epoch: fence.epoch,
                term: fence.term,
                last_replica: fence.last_replica,
                left: Some(Left {
                    commit,
                    last: (survivor.last, survivor.last_term()),
                }),
            }
        });
        let kept = best.map(|(_, survivor)| *survivor);
        Some(LossRow {
            recovery,
            shard,
            span: kept.unwrap_or(most).span.clone(),
            survivors: survivors.keys().copied().collect(),
            heard: survivors.values().filter_map(|of| of.heard).max(),
            silent_ms: survivors.values().filter_map(|of| of.silent_ms).min(),
            sessions: kept.map_or(0, |of| of.sessions),
            conf_ver: survivors.values().map(|of| of.epoch.conf_ver).max(),
            known_conf_ver: survivors
                .values()
                .map(|of| of.known.conf_ver.max(of.epoch.conf_ver))
                .chain(known.map(|known| known.last.epoch.conf_ver))
                .max(),
        })
    }

    /// Plans to recreate a shard without survivors, empty, on the store of its group that has the fewest replicas.
    fn recreate_empty(
        &self,
        overview: &Overview,
        gone: &BTreeSet<StoreId>,
        shard: ShardId,
        known: Option<&Known>,
        span: &Span,
    ) -> Option<Recovery> {
        let config = self.history.newest();
        let group = config.shards.get(&shard)?.group?;
        let counts = overview.map.counts();
        let chosen = self.recoveries.get(&shard).filter(|of| !gone.contains(&of.store));
        let stores = config
            .groups
            .get(&group)?
            .iter()
            .filter(|store| !gone.contains(store));
        let least = stores.min_by_key(|store| (counts.get(store).map_or(0, |of| of.replicas), **store));
        if let Some(chosen) = chosen {
            return chosen.left.is_none().then(|| chosen.clone());
        }
        let first_epoch = std::iter::once(Epoch {
            conf_ver: 1,
            version: 1,
        });
        // A new leader may never have heard of the shard, so only an earlier recovery tells how high its term was. A
        // coordinator with a lower term could not abort the batches that it had prepared (C8).
        let earlier = self.recoveries.get(&shard).into_iter();
        let fence = Fence::of(
            known,
            first_epoch.chain(earlier.clone().map(|of| of.epoch)),
            earlier.clone().map(|of| of.last_replica),
            earlier.map(|of| of.term),
        );
        Some(Recovery {
            shard,
            replica: fence.last_replica,
            store: *least?,
            span: span.clone(),
            epoch: fence.epoch,
            term: fence.term,
            last_replica: fence.last_replica,
            left: None,
        })
    }
}

/// Keeps either a merged shard or its parts. The merged shard is newer, and wins unless nothing is left of it while its
/// parts have survived.
fn drop_merged(overview: &Overview, now_us: u64, lost: &BTreeSet<ShardId>, losses: &mut Vec<LossRow>) {
    let survived: Vec<LossRow> = losses
        .iter()
        .filter(|loss| !loss.survivors.is_empty())
        .cloned()
        .collect();
    losses.retain(|loss| {
        let parts = survived
            .iter()
            .filter(|part| replaces((loss.shard, &loss.span), (part.shard, &part.span)));
        !loss.survivors.is_empty() || !loss.span.gaps(parts.map(|part| &part.span)).is_empty()
    });

    let version_of = |shard: ShardId| {
        let survivors = overview
            .survivors
            .of(now_us, shard)
            .into_values()
            .map(|of| of.epoch.version);
        survivors
            .chain(overview.map.get(shard).map(|known| known.last.epoch.version))
            .max()
    };
    let reported = overview
        .survivors
        .0
        .keys()
        .flat_map(|shard| overview.survivors.of(now_us, *shard).into_values());
    let led = overview
        .map
        .all()
        .map(|known| &known.last)
        .filter(|last| !lost.contains(&last.shard));
    let existing: Vec<(ShardId, Span)> = (losses.iter().map(|loss| (loss.shard, loss.span.clone())))
        .chain(reported.map(|of| (of.shard, of.span.clone())))
        .chain(led.map(|last| (last.shard, last.span.clone())))
        .collect();
    losses.retain(|loss| {
        !existing.iter().any(|(shard, span)| {
            replaces((*shard, span), (loss.shard, &loss.span))
                && version_of(*shard).is_none_or(|version| Some(version) > version_of(loss.shard))
        })
    });
}

/// Trims recovered spans so that they do not overlap newer shards. A survivor that has not applied a split still claims
/// the child's part. A shard that overlaps in any other way is not recovered.
fn trim_overlaps(overview: &Overview, lost: &BTreeSet<ShardId>, losses: &mut [LossRow]) {
    let led = overview
        .map
        .all()
        .filter(|known| !lost.contains(&known.last.shard));
    let led: Vec<&Span> = led
        .map(|known| &known.last.span)
        .filter(|span| !span.is_empty())
        .collect();
    let all = led.iter().copied().chain(losses.iter().map(|loss| &loss.span));
    let starts: BTreeSet<Address> = all.map(|span| span.start().clone()).collect();
    for loss in losses {
        if let Some((kept, _)) = starts.iter().find_map(|start| loss.span.split_at(start)) {
            loss.span = kept;
        }
        if led.iter().any(|span| span.contains(loss.span.start())) {
            loss.recovery = None;
        }
        if let Some(recovery) = &mut loss.recovery {
            recovery.span = recovery.span.ending_at(loss.span.end());
        }
    }
}

/// An epoch, a term and a replica id that are higher than any that the lost replicas can have reached.
struct Fence {
    epoch: Epoch,
    term: Term,
    last_replica: ReplicaId,
}

impl Fence {
    fn of(
        known: Option<&Known>,
        epochs: impl Iterator<Item = Epoch>,
        ids: impl Iterator<Item = ReplicaId>,
        terms: impl Iterator<Item = Term>,
    ) -> Self {
        let heard = known.map(|known| known.last.epoch);
        let most = epochs.chain(heard).fold(Epoch::default(), |most, epoch| Epoch {
            conf_ver: most.conf_ver.max(epoch.conf_ver),
            version: most.version.max(epoch.version),
        });
        let id = ids.chain(known.map(|known| known.last_replica)).max();
        let term = terms.chain(known.map(|known| known.last.term)).max();
        Self {
            epoch: Epoch {
                conf_ver: most.conf_ver + RECOVERY_STRIDE,
                version: most.version + RECOVERY_STRIDE,
            },
            term: Term(term.map_or(0, |term| term.0) + RECOVERY_STRIDE),
            last_replica: ReplicaId(id.map_or(0, |id| id.0) + RECOVERY_STRIDE),
        }
    }
}

/// Whether the shard appears to have a leader: its last known leader is on a live store, which has not reported it as
/// leaderless.
fn is_led(
    known: Option<&Known>,
    gone: &BTreeSet<StoreId>,
    removed: &BTreeSet<ReplicaId>,
    survivors: &BTreeMap<StoreId, &Survivor>,
) -> bool {
    let last = known
        .map(|known| &known.last)
        .filter(|last| !removed.contains(&last.leader));
    let leader = last.and_then(ShardHeartbeat::leader_store);
    leader.is_some_and(|store| !gone.contains(&store) && !survivors.contains_key(&store))
}

/// Whether the remaining replicas could still elect a leader.
///
/// This uses the newest membership that a survivor has applied, since a newer one cannot elect anybody (docs/adr/0006).
/// Members that were removed since then do not count: a survivor may lag so far that the majority it knows of erased
/// itself long ago.
fn could_elect(
    known: Option<&Known>,
    gone: &BTreeSet<StoreId>,
    removed: &BTreeSet<ReplicaId>,
    survivors: &BTreeMap<StoreId, &Survivor>,
) -> bool {
    let Some(newest) = survivors.values().max_by_key(|of| (of.epoch.conf_ver, of.commit)) else {
        return false;
    };
    let newer = known.filter(|known| known.last.epoch.conf_ver > newest.epoch.conf_ver);
    // Ids of removed replicas never come back (M3).
    let has_left = |known: &Known, id| known.last.members.iter().all(|member| member.replica != id);
    let is_removed = |id| removed.contains(&id) || newer.is_some_and(|known| has_left(known, id));
    has_quorum(&newest.members, |member| {
        !gone.contains(&member.store) && !is_removed(member.replica)
    })
}

/// Whether the members that live are a majority; in a joint configuration, a majority of both halves.
fn has_quorum(members: &[ShardMember], lives: impl Fn(&ShardMember) -> bool) -> bool {
    let is_majority = |votes: &dyn Fn(MemberRole) -> bool| {
        let voters = members.iter().filter(|member| votes(member.role));
        let (all, live) = voters.fold((0, 0), |(all, live), member| {
            (all + 1, live + usize::from(lives(member)))
        });
        all == 0 || live > all / 2
    };
    is_majority(&|role| matches!(role, MemberRole::Voter | MemberRole::Incoming))
        && is_majority(&|role| matches!(role, MemberRole::Voter | MemberRole::Outgoing))
}

/// Whether a shard with this epoch has completed the recovery.
fn is_done(recovery: &Recovery, epoch: Epoch) -> bool {
    epoch.conf_ver >= recovery.epoch.conf_ver
}

impl Controller {
    /// Checks that the recovery can be carried out now: the lost stores are still silent, and the plan is still the one
    /// that the operator was shown.
    pub(crate) fn precheck_recovery(
        &self,
        leadership: Option<Leadership>,
        lost: &BTreeSet<StoreId>,
        shards: &[Recovery],
    ) -> Result<(), CommandError> {
        // The command was sent again, and has taken effect.
        let is_removed = |store: &StoreId| self.service(*store) == Service::Removed;
        let is_written = |of: &Recovery| self.recoveries.get(&of.shard) == Some(of);
        if lost.iter().all(is_removed) && shards.iter().all(is_written) {
            return Ok(());
        }
        let leadership = leadership.ok_or(CommandError::NotHeardYet)?;
        let overview = self.heard_in(leadership).ok_or(CommandError::NotHeardYet)?;
        let planned = self.losses(leadership, overview, lost)?;
        let is_planned = |recovery: &Recovery| {
            is_written(recovery)
                || planned
                    .iter()
                    .any(|loss| loss.recovery.as_ref() == Some(recovery))
        };
        if shards.iter().all(is_planned) {
            Ok(())
        } else {
            Err(CommandError::ShardChanged)
        }
    }

    /// Removes the lost stores, and records which replicas continue.
    pub(crate) fn recover(
        &mut self,
        lost: &BTreeSet<StoreId>,
        shards: &[Recovery],
        rows: &mut RowChanges,
    ) -> Result<Answer, CommandError> {
        if lost.iter().any(|store| !self.is_known(*store)) {
            return Err(CommandError::UnknownStore);
        }
        for recovery in shards {
            let is_out_of_range = recovery.shard == CONTROLLER
                || recovery.span.is_empty()
                || recovery.replica > recovery.last_replica
                || lost.contains(&recovery.store);
            if is_out_of_range || !self.is_known(recovery.store) {
                return Err(CommandError::OutOfRange);
            }
            self.check_removed(recovery.store)?;
            // Refuse a different replica than the one chosen before, unless that one is gone or the shard has since
            // completed that recovery.
            if let Some(before) = self.recoveries.get(&recovery.shard) {
                let is_same = (before.store, before.replica) == (recovery.store, recovery.replica);
                let is_gone = lost.contains(&before.store) || self.service(before.store) == Service::Removed;
                let is_behind = recovery.epoch.conf_ver >= before.epoch.conf_ver + RECOVERY_STRIDE;
                if !is_same && !is_gone && !is_behind {
                    return Err(CommandError::ShardChanged);
                }
            }
        }
        let mut config = self.history.newest().clone();
        let mut deltas: Vec<Delta> = Vec::new();
        let gone = lost
            .iter()
            .filter(|store| self.service(**store) != Service::Removed);
        let gone: Vec<StoreId> = gone.copied().collect();
        for store in &gone {
            if let Some(delta) = placement::removal(&config, *store)? {
                config.change(&delta);
                deltas.push(delta);
            }
        }
        for delta in deltas {
            self.push_config(delta, rows);
        }
        for store in gone {
            self.forget_addresses(store, rows);
            self.put_service(store, Service::Removed, rows);
        }
        for recovery in shards {
            let (row, value) = rows::recovery_row(recovery);
            rows.push((row, Some(value)));
            self.recoveries.insert(recovery.shard, recovery.clone());
        }
        Ok(Answer::Ok)
    }

    /// The unsplittable key spaces that have a dedicated shard, according to the config, heartbeats or survivor
    /// reports.
    pub(crate) fn unsplittables_known(&self, overview: &Overview) -> UnsplittableSet {
        let placed = self.history.newest().shards.values().map(|place| &place.span);
        let mapped = overview.map.all().map(|known| &known.last.span);
        let survivors = overview.survivors.0.values().flat_map(BTreeMap::values);
        let spans = placed.chain(mapped).chain(survivors.map(|(_, of)| &of.span));
        spans
            .filter_map(Span::as_unsplittable)
            .fold(UnsplittableSet::NONE, UnsplittableSet::with)
    }

    /// Recoveries that a store still has to carry out.
    pub(crate) fn recoveries_on(&self, overview: &Overview, store: StoreId) -> Vec<Recovery> {
        let is_due = |of: &&Recovery| {
            let known = overview.map.get(of.shard);
            // If the shard has since been merged, the one that has its place is newer.
            let is_merged = overview
                .map
                .at(of.span.start())
                .is_some_and(|now| now.last.epoch.version > of.epoch.version && now.last.shard != of.shard);
            of.store == store && !is_merged && !known.is_some_and(|known| is_done(of, known.last.epoch))
        };
        self.recoveries.values().filter(is_due).cloned().collect()
    }
}
