//! Where the shards actually are, as reported by their leaders. Where they *should* be is in the replicated config.
//!
//! The controller's leader builds this map in memory from heartbeats, starting empty. No two shards in it overlap.
//! Heartbeats can arrive late, out of order, or from deposed leaders, so a report that is older than the known one is
//! refused, comparing first the epoch and then the term. Slots whose shard has not been reported remain a gap.
//!
//! Codes such as M3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{Epoch, MemberRole, ShardHeartbeat, StoreCounts};
use quorate_raft::{ReplicaId, Term};
use quorate_request::{Address, KeySpace, OnDemand, Span};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

/// A shard as its leader last reported it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Known {
    /// The newest report.
    pub last: ShardHeartbeat,
    /// When it came.
    pub heard_us: u64,
    /// The highest replica id that was ever reported; a new replica has a higher one (M3).
    pub last_replica: ReplicaId,
    /// Operations per second, from the last report that had them.
    pub load: u64,
}

/// All shards that were reported.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ShardMap {
    shards: BTreeMap<ShardId, Known>,
    /// By the start of their spans; without shard 0, which has none.
    by_start: BTreeMap<Address, ShardId>,
}

/// Why a report is refused. The map is unchanged then.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    /// The report is older than what is known of the shard.
    #[error(
        "stale heartbeat of shard {shard}: reported epoch {}.{} in term {}, but epoch {}.{} in term {} is known",
        told.0.version, told.0.conf_ver, told.1, known.0.version, known.0.conf_ver, known.1
    )]
    Stale {
        /// The shard.
        shard: ShardId,
        /// What the heartbeat says.
        told: (Epoch, Term),
        /// What is known.
        known: (Epoch, Term),
    },
    /// Another shard, with the same or a newer version, has a part of the reported span.
    #[error(
        "stale heartbeat of shard {shard}: reported epoch {}.{}, but shard {other} has held {address} since epoch {}.{}",
        told.version, told.conf_ver, known.version, known.conf_ver
    )]
    Overlap {
        /// The shard.
        shard: ShardId,
        /// What the heartbeat says.
        told: Epoch,
        /// The shard that has the address.
        other: ShardId,
        /// The other shard's epoch.
        known: Epoch,
        /// The first address that both claim.
        address: Address,
    },
    /// A new member has a replica id that was used before, which a correct shard never does (M3).
    #[error(
        "heartbeat of shard {shard} reuses replica id {replica} on store {store}; new ids must be above {last}"
    )]
    ReplicaIdUsed {
        /// The shard.
        shard: ShardId,
        /// The replica.
        replica: ReplicaId,
        /// The store on which the replica was reported.
        store: StoreId,
        /// The highest id that was reported.
        last: ReplicaId,
    },
    /// The report is inconsistent in itself.
    #[error("malformed heartbeat of shard {shard}: {what}")]
    Malformed {
        /// The shard.
        shard: ShardId,
        /// What is wrong.
        what: &'static str,
    },
}

impl ShardMap {
    /// Takes a leader's report. Returns whether it says anything new.
    ///
    /// # Errors
    /// The report is older than what is known, or impossible. Nothing changes then.
    pub fn hear(&mut self, now_us: u64, told: ShardHeartbeat) -> Result<bool, Refused> {
        check(&told)?;
        let shard = told.shard;
        self.check_age(&told)?;
        self.check_new_replicas(&told)?;
        let ids = told.members.iter().map(|member| member.replica);
        let before = self.shards.get(&shard).map(|known| known.last_replica);
        let last_replica = ids.chain(before).max().unwrap_or_default();
        let load = told.load.or_else(|| Some(self.shards.get(&shard)?.load));
        if let Some(known) = self.shards.get(&shard)
            && !known.last.span.is_empty()
        {
            self.by_start.remove(known.last.span.start());
        }
        // Drop the shards that overlap this span. They were merged, or were split and will report their new spans.
        for other in self.overlapping(&told.span) {
            if let Some(known) = self.shards.remove(&other) {
                self.by_start.remove(known.last.span.start());
            }
        }
        if !told.span.is_empty() {
            self.by_start.insert(told.span.start().clone(), shard);
        }
        let is_same = |known: &Known| known.last == told;
        let is_news = !self.shards.get(&shard).is_some_and(is_same);
        let known = Known {
            last: told,
            heard_us: now_us,
            last_replica,
            load: load.unwrap_or_default(),
        };
        self.shards.insert(shard, known);
        debug_assert!(self.has_no_overlap(), "{:?}", self.by_start);
        Ok(is_news)
    }

    fn check_age(&self, told: &ShardHeartbeat) -> Result<(), Refused> {
        let age = |word: &ShardHeartbeat| (word.epoch.version, word.epoch.conf_ver, word.term);
        if let Some(known) = self.shards.get(&told.shard).map(|known| &known.last)
            && age(told) < age(known)
        {
            return Err(Refused::Stale {
                shard: told.shard,
                told: (told.epoch, told.term),
                known: (known.epoch, known.term),
            });
        }
        // Every split and merge raises the version. So of two shards that claim a slot, the one with the higher version
        // has it.
        for other in self.overlapping(&told.span) {
            let Some(known) = self.shards.get(&other).filter(|_| other != told.shard) else {
                continue;
            };
            if known.last.epoch.version >= told.epoch.version {
                return Err(Refused::Overlap {
                    shard: told.shard,
                    told: told.epoch,
                    other,
                    known: known.last.epoch,
                    address: told.span.start().max(known.last.span.start()).clone(),
                });
            }
        }
        Ok(())
    }

    /// New members must have replica ids that were never used (M3).
    fn check_new_replicas(&self, told: &ShardHeartbeat) -> Result<(), Refused> {
        let Some(known) = self.shards.get(&told.shard) else {
            return Ok(());
        };
        if told.epoch.conf_ver <= known.last.epoch.conf_ver {
            return Ok(());
        }
        let is_known = |replica, store| {
            let mut members = known.last.members.iter();
            members.any(|member| (member.replica, member.store) == (replica, store))
        };
        let is_used = |replica, store| replica <= known.last_replica && !is_known(replica, store);
        let mut members = told.members.iter();
        match members.find(|member| is_used(member.replica, member.store)) {
            None => Ok(()),
            Some(member) => Err(Refused::ReplicaIdUsed {
                shard: told.shard,
                replica: member.replica,
                store: member.store,
                last: known.last_replica,
            }),
        }
    }

    /// The shards that have a part of this span, from the last to the first.
    #[must_use]
    pub fn overlapping(&self, span: &Span) -> Vec<ShardId> {
        if span.is_empty() {
            return Vec::new();
        }
        let before = self.by_start.range(..span.end()).rev();
        let reaches = |shard: &ShardId| {
            let known = self.shards.get(shard);
            known.is_some_and(|known| known.last.span.overlaps(span))
        };
        before.map(|(_, shard)| *shard).take_while(reaches).collect()
    }

    /// A shard, if it was reported.
    #[must_use]
    pub fn get(&self, shard: ShardId) -> Option<&Known> {
        self.shards.get(&shard)
    }

    /// The shard that has an address, if it was reported.
    #[must_use]
    pub fn at(&self, address: &Address) -> Option<&Known> {
        let (_, shard) = self.by_start.range(..=address).next_back()?;
        self.shards
            .get(shard)
            .filter(|known| known.last.span.contains(address))
    }

    /// The neighbour to the left of the shard that has an address, if both were reported.
    #[must_use]
    pub fn before(&self, address: &Address) -> Option<&Known> {
        let start = self.at(address)?.last.span.start();
        let (_, shard) = self.by_start.range(..start).next_back()?;
        self.shards
            .get(shard)
            .filter(|known| known.last.span.end() == start)
    }

    /// The shards that have this address or later ones, in order. Gaps are skipped.
    pub fn at_and_after<'a>(&'a self, address: &Address) -> impl Iterator<Item = &'a Known> + use<'a> {
        let first = self.at(address).map_or(address, |known| known.last.span.start());
        let behind = self.by_start.range(first..);
        behind.filter_map(|(_, shard)| self.shards.get(shard))
    }

    /// Picks one of the shards that are entirely within a span, using the random number `draw`. Takes linear time.
    #[must_use]
    pub fn pick(&self, span: &Span, draw: u64) -> Option<&Known> {
        if span.is_empty() {
            return None;
        }
        let begins = self.by_start.range(span.start()..span.end());
        let within: Vec<&Known> = begins
            .filter_map(|(_, shard)| self.shards.get(shard))
            .filter(|known| span.covers(&known.last.span))
            .collect();
        let at = draw.checked_rem(within.len() as u64)?;
        within.get(at as usize).copied()
    }

    /// All known shards: the controller's first, then the others in the order of their spans.
    pub fn all(&self) -> impl Iterator<Item = &Known> + '_ {
        let without = self.shards.values().filter(|known| known.last.span.is_empty());
        without.chain(self.by_start.values().filter_map(|shard| self.shards.get(shard)))
    }

    /// The spans for which no shard has been reported, among the slots and in each ordered key space that is partly
    /// known.
    #[must_use]
    pub fn gaps(&self) -> Vec<Span> {
        let ordered = KeySpace::ALL.into_iter().filter(|space| self.has_part_of(*space));
        let all = [Span::ALL_SLOTS].into_iter().chain(ordered.map(Span::whole));
        all.flat_map(|whole| whole.gaps(self.spans())).collect()
    }

    /// Whether a shard of this key space was reported.
    #[must_use]
    pub fn has_part_of(&self, space: impl Into<OnDemand>) -> bool {
        let whole = space.into().span();
        self.by_start.range(whole.start()..whole.end()).next().is_some()
    }

    /// Whether there is no gap, and the controller's own shard was reported.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.gaps().is_empty() && self.get(CONTROLLER).is_some()
    }

    /// Replicas, leaders and bytes of each store. Looks at every replica.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<StoreId, StoreCounts> {
        let mut counts = BTreeMap::<StoreId, StoreCounts>::new();
        for last in self.shards.values().map(|known| &known.last) {
            for member in &last.members {
                let of = counts.entry(member.store).or_default();
                of.replicas += 1;
                of.learners += u32::from(member.role == MemberRole::Learner);
                of.pending += u32::from(member.is_pending);
                of.leads += u32::from(member.replica == last.leader);
                of.bytes = of.bytes.saturating_add(last.bytes.unwrap_or_default());
            }
        }
        counts
    }

    /// The spans of the shards, in order.
    fn spans(&self) -> impl Iterator<Item = &Span> {
        let shards = self.by_start.values().filter_map(|shard| self.shards.get(shard));
        shards.map(|known| &known.last.span)
    }

    fn has_no_overlap(&self) -> bool {
        self.spans().count() == self.by_start.len()
            && self.spans().is_sorted_by(|one, next| one.end() <= next.start())
    }
}

/// Checks that a report is well-formed.
fn check(told: &ShardHeartbeat) -> Result<(), Refused> {
    let refuse = |what| {
        Err(Refused::Malformed {
            shard: told.shard,
            what,
        })
    };
    if !told.span.is_valid() {
        return refuse("invalid span");
    }
    if (told.shard == CONTROLLER) != told.span.is_empty() {
        return refuse("the span must be empty for shard 0, and only for it");
    }
    if told.leader_store().is_none() {
        return refuse("the leader is not a member");
    }
    Ok(())
}
