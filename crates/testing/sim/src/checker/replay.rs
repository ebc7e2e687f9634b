//! Replays the shards' logs on one engine, to find out which writes ran and what they answered, also where no client got
//! the answer. `witness` calls it at the end of a simulation, with all entries in the order in which they were first
//! applied.
//!
//! A *space* is a prefix of keys in the engine. A shard's *session table* stores the answers of exactly-once writes, so
//! that a retry does not run again. A *generation* is the number under which a large value's rows are stored.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_model_redis::database_ranges::{elements, expiry, garbage, keys, table};
use quorate_model_redis::sessions::Standing;
use quorate_model_redis::{self as kv, Space, Spaces, Txn, sessions};
use quorate_proto::{self as proto, Command as LogCommand, Epoch, Merge, MergeStep, Op, SessionTotals};
use quorate_request::{Address, Span, Unsplittable, UnsplittableSet};
use quorate_storage::ShardId;
use quorate_storage::engine::{Engine, EngineError, ModelDisk, ModelEngine, View};

/// The state that replaying the writes builds. Shards have disjoint keys, which share one space, but each has its own
/// session table.
pub(super) struct State {
    content: ModelEngine,
    shards: BTreeMap<ShardId, Shard>,
    last_space: Space,
}

/// The space of all shards' Redis keys.
const KEYS: Space = Space(1);

struct Shard {
    /// The space of its session table, its counter of generations, and its databases other than 0.
    sessions: Space,
    totals: SessionTotals,
    /// The shard's time: the highest timestamp of its entries (T1).
    stamp_ms: u64,
    /// The shard's range of slots, as far as splits have narrowed it.
    span: Span,
    epoch: Epoch,
    /// The merge for which the shard is *frozen*, so that it applies no writes (F1).
    frozen: Option<Merge>,
    /// Which of the databases 1 to 15 it has, if it has slot 0.
    databases: UnsplittableSet,
}

impl Shard {
    fn has_databases_of(&self, op: &Op) -> bool {
        let pairs = op
            .commands()
            .into_iter()
            .flat_map(|(selected, run)| kv::dedicated::pairs_of(selected, run));
        let mut used = pairs
            .flatten()
            .map(Unsplittable::Database)
            .chain(kv::dedicated::database_of_op(op));
        used.all(|database| self.databases.contains(database))
    }
}

impl State {
    pub(super) fn new() -> Result<Self, EngineError> {
        Ok(Self {
            content: ModelEngine::open(&ModelDisk::new())?,
            shards: BTreeMap::new(),
            last_space: KEYS,
        })
    }

    fn new_space(&mut self) -> Space {
        self.last_space.0 += 1;
        self.last_space
    }

    /// The initial state of a shard that exists from bootstrap.
    fn first(&mut self) -> Shard {
        Shard {
            sessions: self.new_space(),
            totals: SessionTotals::default(),
            stamp_ms: 0,
            frozen: None,
            span: Span::ALL_SLOTS,
            databases: UnsplittableSet(u16::MAX),
            epoch: Epoch {
                conf_ver: 1,
                version: 1,
            },
        }
    }

    /// Raises the epoch for a membership change. A split that was proposed in an earlier epoch is ignored.
    pub(super) fn members_changed(&mut self, shard: ShardId) {
        let first = self.first();
        self.shards.entry(shard).or_insert(first).epoch.conf_ver += 1;
    }

    /// Applies a write and returns its answer. Returns `None` for a split or merge, for a write to a frozen shard or to
    /// another shard's slot, and for a write that the session table rejects (S4).
    pub(super) fn apply(
        &mut self,
        id: ShardId,
        command: &LogCommand,
    ) -> Result<Option<proto::Answer>, EngineError> {
        let first = self.first();
        let shard = self.shards.entry(id).or_insert(first);
        shard.stamp_ms = shard.stamp_ms.max(command.stamp_ms);
        let op = &command.op;
        if let Op::Merge(step) = op {
            self.merge(id, step)?;
            return Ok(None);
        }
        if shard.frozen.is_some() {
            return Ok(None);
        }
        if let Op::Split(split) = op {
            match Unsplittable::database_at(split.border.slot()) {
                Some(database) => self.split_database(id, split, database)?,
                None => self.split(id, split)?,
            }
            return Ok(None);
        }
        if !shard.has_databases_of(op) {
            return Ok(None);
        }
        if kv::slots_of_op(op).any(|slot| !shard.span.contains(&Address::from_slot(slot))) {
            return Ok(None);
        }
        let (space, totals, stamp_ms) = (shard.sessions, &mut shard.totals, shard.stamp_ms);
        let mut txn = Txn::new(&self.content);
        let mut session = None;
        if let Some(identity) = &command.session {
            let found = sessions::standing(|key| txn.get(key), space, totals, stamp_ms, identity, op)?;
            let Standing::New(place) = found else {
                return Ok(None);
            };
            session = Some((identity, place));
        }
        let (time, generations) = (
            kv::EntryTime::of(stamp_ms, command),
            &mut kv::Generations::new(space),
        );
        let answer = match op {
            Op::ExpireSessions { clients } => {
                proto::Answer::Int(sessions::expire(&mut txn, space, totals, clients)?)
            }
            Op::DropAnswers(answers) => {
                proto::Answer::Int(sessions::drop_answers(&mut txn, space, totals, answers)?)
            }
            Op::Sweep { due } => {
                // Keys that a split has moved to another shard are not swept.
                let own = due
                    .iter()
                    .filter(|(_, key)| shard.span.contains(&Address::hashed(key)));
                let due = own.cloned().collect();
                kv::apply(&mut txn, KEYS, time, generations, &Op::Sweep { due })?
            }
            Op::Ran(ran) => {
                let spaces = Spaces {
                    data: KEYS,
                    sessions: space,
                    only: None,
                };
                kv::scripts::apply(&mut txn, spaces, ran)?
            }
            op => kv::apply(&mut txn, KEYS, time, generations, op)?,
        };
        if let Some((identity, place)) = session {
            sessions::record(
                &mut txn,
                space,
                totals,
                place,
                identity,
                kv::address_of_op(op),
                &answer,
            );
        }
        let batch = txn.into_batch();
        self.content.write(batch)?;
        Ok(Some(answer))
    }

    /// Applies a step of a merge. `Freeze` stops a shard, `Rollback` lets it go on, and `Commit`, in the left shard's log,
    /// creates the merged shard. A step that does not fit the shard's state is ignored.
    fn merge(&mut self, id: ShardId, step: &MergeStep) -> Result<(), EngineError> {
        let open = self.shards[&id]
            .frozen
            .clone()
            .filter(|merge| !self.shards.contains_key(&merge.merged));
        let Some(shard) = self.shards.get_mut(&id) else {
            return Ok(());
        };
        match (step, open) {
            (MergeStep::Freeze(merge), _) if shard.frozen.is_none() => {
                let is_current = |side: &&proto::MergeSide| {
                    side.span.has_hash_slots()
                        && side.epoch.version >= shard.epoch.version
                        && side.epoch.conf_ver >= shard.epoch.conf_ver
                };
                if let Some(side) = merge.side(id).filter(is_current) {
                    (shard.epoch, shard.frozen) = (side.epoch, Some((**merge).clone()));
                }
            }
            (MergeStep::Rollback(merged), Some(merge)) if merge.merged == *merged => {
                shard.frozen = None;
                shard.epoch.version += 1;
            }
            (MergeStep::KeepStart, _) if shard.frozen.is_none() => shard.epoch.version += 1,
            (MergeStep::Commit(merged), Some(merge)) if merge.merged == *merged => {
                let (left, right) = (&self.shards[&id], &self.shards[&merge.right.shard]);
                let mut txn = Txn::new(&self.content);
                for of in [left, right] {
                    sessions::put_totals(&mut txn, of.sessions, &of.totals);
                }
                let batch = txn.into_batch();
                self.content.write(batch)?;
                let mut txn = Txn::new(&self.content);
                let totals = sessions::unite(&mut txn, &self.content, (left.sessions, right.sessions))?;
                let last = kv::Generations::new(right.sessions).last(&txn)?;
                kv::Generations::new(left.sessions).raise(&mut txn, last)?;
                let shard = Shard {
                    sessions: left.sessions,
                    totals,
                    stamp_ms: left.stamp_ms.max(right.stamp_ms),
                    span: merge.span(),
                    epoch: merge.epoch(),
                    databases: left.databases,
                    frozen: None,
                };
                let batch = txn.into_batch();
                self.content.write(batch)?;
                self.shards.insert(*merged, shard);
            }
            _ => {}
        }
        Ok(())
    }

    /// Gives a database a shard of its own. That simply begins with a copy of all rows, so the replay does not depend on how
    /// replicas stage them.
    fn split_database(
        &mut self,
        shard: ShardId,
        split: &proto::Split,
        database: u8,
    ) -> Result<(), EngineError> {
        let (to, own) = (
            self.new_space(),
            UnsplittableSet::NONE.with(Unsplittable::Database(database)),
        );
        let Some(parent) = self
            .shards
            .get_mut(&shard)
            .filter(|parent| parent.epoch == split.epoch)
        else {
            return Ok(());
        };
        parent.databases.0 &= !own.0;
        parent.epoch.version += 1;
        let mut txn = Txn::new(&self.content);
        sessions::copy(&mut txn, &self.content, (parent.sessions, to))?;
        kv::Generations::new(parent.sessions).copy_to(&mut txn, to)?;
        for range in [table, keys, elements, garbage, expiry] {
            let ((start, end), (prefix, _)) = (range(parent.sessions), range(to));
            for pair in self.content.scan(&start, &end) {
                let (row, value) = pair?;
                txn.put([&prefix[..], &row[start.len()..]].concat(), value);
            }
        }
        kv::dedicated::give_away(&mut txn, parent.sessions, database)?;
        let span = Span::from_slots(kv::DATABASES_SLOT..kv::DATABASES_SLOT + 1);
        let child = Shard {
            sessions: to,
            span,
            databases: own,
            frozen: None,
            ..*parent
        };
        let batch = txn.into_batch();
        self.content.write(batch)?;
        self.shards.insert(split.child, child);
        Ok(())
    }

    /// Splits a shard and its session table.
    fn split(&mut self, shard: ShardId, split: &proto::Split) -> Result<(), EngineError> {
        let to = self.new_space();
        let Some(parent) = self.shards.get_mut(&shard) else {
            return Ok(());
        };
        let parts = parent.span.split_at(&split.border);
        let Some((kept, given)) = parts.filter(|_| parent.epoch == split.epoch) else {
            return Ok(());
        };
        parent.span = kept;
        parent.epoch.version += 1;
        let tables = (parent.sessions, to);
        let mut txn = Txn::new(&self.content);
        let totals = sessions::divide(
            &mut txn,
            &self.content,
            tables,
            &mut parent.totals,
            split.border.slot(),
        )?;
        kv::Generations::new(parent.sessions).copy_to(&mut txn, to)?;
        let child = Shard {
            sessions: to,
            totals,
            frozen: None,
            span: given,
            ..*parent
        };
        let batch = txn.into_batch();
        self.content.write(batch)?;
        self.shards.insert(split.child, child);
        Ok(())
    }
}
