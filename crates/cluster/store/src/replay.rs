//! Rebuilds shards without a cluster: loads their snapshots into an engine, and applies the committed entries after them.
//! A restore from an archive does that, and then reads the result as a backup.
//!
//! Entries run through the code that replicas use, so the result is the state that the replicas had. The controller's
//! shard cannot be replayed. Nothing is made durable, and flushed data stays in the engine.
//!
//! Codes such as F4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_common::{Space, sessions};
use quorate_proto::{Base, Command, Op, decode_pairs, encode_pair};
use quorate_raft::{Entry, Index, Payload, ReplicaId};
use quorate_storage::engine::{Engine, View, WriteBatch};
use quorate_storage::{ShardId, StoreId};

use crate::error::StoreError;
use crate::host::spaces::SpaceList;
use crate::membership::split;
use crate::model::data_model::ShardData;
use crate::model::row_copy::RowCopy;
use crate::model::{Models, garbage, merge};
use crate::records::descriptor::{Applied, Descriptor, damaged};
use crate::replica::detached::Detached;
use crate::replica::execute::data_of;
use crate::replica::merge::unite;
use crate::shared::Shared;
use crate::workers::undeleted::Undeleted;

/// Shards that are being replayed into one engine. Methods that name a shard panic unless it is among
/// [`Replay::shards`]; those that return a result fail if the engine does, or if rows or entries are malformed.
pub struct Replay {
    models: Models,
    engine: Box<dyn Engine>,
    spaces: SpaceList,
    shards: BTreeMap<ShardId, Detached>,
    /// The bases whose rows are being loaded, each with its key prefix.
    loading: BTreeMap<ShardId, (Base, Space)>,
    /// The shards that merges have ended, each with its last entry.
    ended: BTreeMap<ShardId, Index>,
    /// The shards that have applied an operation which is not in their log.
    amended: BTreeSet<ShardId>,
}

/// Loading and applying.
#[allow(clippy::missing_errors_doc, reason = "the type's documentation has them")]
impl Replay {
    /// `engine` must be empty.
    #[must_use]
    pub fn new(models: Models, engine: Box<dyn Engine>) -> Self {
        Self {
            models,
            engine,
            spaces: SpaceList::new(Shared::new(1), Undeleted::default()),
            shards: BTreeMap::new(),
            loading: BTreeMap::new(),
            ended: BTreeMap::new(),
            amended: BTreeSet::new(),
        }
    }

    /// Begins to load a shard's state. An unfinished base of that shard is dropped.
    pub fn begin_base(&mut self, base: Base) {
        self.loading.insert(base.shard, (base, self.spaces.take()));
    }

    /// Loads the next chunk of a base. With the last one, the base replaces any earlier state of its shard.
    pub fn load(&mut self, shard: ShardId, pairs: Bytes, is_last: bool) -> Result<(), StoreError> {
        let (base, space) = self.loading.remove(&shard).ok_or_else(|| damaged("base"))?;
        let rows = decode_pairs(pairs).map(|pair| {
            let (key, value) = pair.ok()?;
            Some((
                self.models.of(&base.span).import_key(space, &key)?.into(),
                Some(value),
            ))
        });
        let changes = rows.collect::<Option<_>>().ok_or_else(|| damaged("base"))?;
        self.engine.write(WriteBatch { changes })?;
        if !is_last {
            self.loading.insert(shard, (base, space));
            return Ok(());
        }
        let state = Detached {
            descriptor: Descriptor {
                epoch: base.epoch,
                conf_state: base.meta.conf_state,
                membership: base.membership,
                given_away: self.models.redis.given_away(&*self.engine, space)?,
                ..Descriptor::initial((shard, ReplicaId(0)), base.span, Vec::new(), space)
            },
            applied: Applied {
                index: base.meta.index,
                term: base.meta.term,
                stamp_ms: base.stamp_ms,
            },
            sessions: sessions::totals(&*self.engine, space)?,
        };
        self.shards.insert(shard, state);
        Ok(())
    }

    /// Forgets a shard.
    pub fn remove(&mut self, shard: ShardId) {
        self.shards.remove(&shard);
        self.loading.remove(&shard);
    }

    /// Applies the entries that a shard has not applied yet. A split adds its child to the shards, unless that has a
    /// base of its own.
    pub fn apply(&mut self, shard: ShardId, entries: &[Entry]) -> Result<(), StoreError> {
        loop {
            let Some(state) = self.shards.get_mut(&shard) else {
                unreachable!("shard {shard} is not replayed")
            };
            let rest = &entries[entries.partition_point(|entry| entry.index <= state.applied.index)..];
            let Some(next) = rest.first() else {
                return Ok(());
            };
            let unreadable = |reason: String| StoreError::Entry {
                shard,
                index: next.index,
                reason,
            };
            if next.index != state.applied.index.next() {
                return Err(unreadable(format!("it follows entry {}", state.applied.index)));
            }
            let data = match &next.payload {
                Payload::ConfChange(change) => {
                    state.change_members(self.models, next, change)?;
                    continue;
                }
                Payload::Normal(_) if data_of(next).is_some() => {
                    let batch = state.execute(self.models, &*self.engine, self.spaces.fresh(), rest)?;
                    self.engine.write_prepared(batch, WriteBatch::default())?;
                    continue;
                }
                Payload::Normal(data) => data,
            };
            let command = Command::decode(data).map_err(|error| unreadable(error.to_string()))?;
            let Op::Split(split) = &command.op else {
                return Err(unreadable("a split was expected".into()));
            };
            state.applied = Applied {
                index: next.index,
                term: next.term,
                stamp_ms: state.applied.stamp_ms.max(command.stamp_ms),
            };
            let (parent, table) = ((state.descriptor.clone(), state.sessions), self.spaces.take());
            if let Ok(halves) = split::execute(self.models, &*self.engine, parent, split, StoreId(0), table)?
            {
                let child = state.split_off(&halves);
                self.engine.write_prepared(halves.rows, WriteBatch::default())?;
                self.shards.entry(split.child).or_insert(child);
            }
        }
    }

    /// Replaces two shards by their merge, if both have applied their logs up to where it froze them. Returns whether they
    /// have.
    pub fn merge(&mut self, (left, right): (ShardId, ShardId), merged: ShardId) -> Result<bool, StoreError> {
        let frozen = |shard| {
            let of = &self.shards.get(&shard)?.descriptor;
            (of.frozen()?.merge.merged == merged).then_some(of)
        };
        let Some((of_left, of_right)) = frozen(left).zip(frozen(right)) else {
            return Ok(false);
        };
        let (of_left, of_right) = (of_left.clone(), of_right.clone());
        let mut space = of_left.space;
        if of_left.space != of_right.space {
            let (copied, kept) = match merge::smaller(
                self.models.of(&of_left.span),
                &*self.engine,
                (&of_left, &of_right),
                u64::MAX,
            )? {
                Some(smaller) if smaller.shard == left => (&of_left, &of_right),
                _ => (&of_right, &of_left),
            };
            space = kept.space;
            let mut copy = RowCopy::new(self.models, copied, space);
            // F4: the space may still have flushed rows of the copied span.
            let removals = garbage::removals(&*self.engine, copy.written())?;
            self.engine.write(removals)?;
            while !copy.has_ended() {
                let rows = copy.step(&*self.engine, &mut BTreeSet::new(), usize::MAX)?;
                self.engine.write(rows)?;
            }
        }
        let united = unite(
            self.models,
            &*self.engine,
            (&of_left, &of_right),
            space,
            StoreId(0),
        )?;
        self.engine.write_prepared(united.rows, WriteBatch::default())?;
        for shard in [left, right] {
            self.ended.extend(
                self.shards
                    .remove(&shard)
                    .map(|state| (shard, state.applied.index)),
            );
        }
        let state = Detached {
            descriptor: united.descriptor,
            applied: united.applied,
            sessions: united.sessions,
        };
        self.shards.entry(merged).or_insert(state);
        Ok(true)
    }

    /// The engine that holds the rows of all shards.
    pub fn engine(&mut self) -> &mut dyn Engine {
        &mut *self.engine
    }

    /// Runs `work`, and then forgets its calls of [`Replay::apply_extra`], so that the logs can go on. The caller must
    /// restore the rows that they have changed.
    pub fn tentatively<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = (self.shards.clone(), self.amended.clone());
        let result = work(self);
        (self.shards, self.amended) = before;
        result
    }

    /// Applies an operation that is not in the shard's log, to complete a transaction. The shard's applied index stays
    /// as it is, but no entry of the log may follow.
    pub fn apply_extra(&mut self, shard: ShardId, op: Op) -> Result<(), StoreError> {
        let applied = self.shards[&shard].applied;
        self.amended.insert(shard);
        // The cut may lie between the freeze for a merge and its end.
        self.shards
            .entry(shard)
            .and_modify(|state| state.descriptor.merge_state.frozen = None);
        let command = Command {
            behind_ms: Some(0),
            ..Command::new(applied.stamp_ms, None, op)
        };
        let entry = Entry {
            term: applied.term,
            index: applied.index.next(),
            payload: Payload::Normal(command.encode_to_bytes()),
        };
        self.apply(shard, &[entry])?;
        self.shards
            .entry(shard)
            .and_modify(|state| state.applied = applied);
        Ok(())
    }
}

/// Reading.
#[allow(clippy::missing_errors_doc, reason = "the type's documentation has them")]
impl Replay {
    /// The shards that have a state, in the order of their ids.
    pub fn shards(&self) -> impl Iterator<Item = &Descriptor> {
        self.shards.values().map(|state| &state.descriptor)
    }

    /// The last entry that a shard has applied; `None` if it has never had a state.
    #[must_use]
    pub fn applied(&self, shard: ShardId) -> Option<Index> {
        let applied = self.shards.get(&shard).map(|state| state.applied.index);
        applied.or_else(|| self.ended.get(&shard).copied())
    }

    /// The digest that a replica has after the same entry. `None` after [`Replay::apply_extra`].
    pub fn digest(&self, shard: ShardId) -> Result<Option<(Applied, u64)>, StoreError> {
        if self.amended.contains(&shard) {
            return Ok(None);
        }
        let state = &self.shards[&shard];
        Ok(Some((
            state.applied,
            self.models
                .of(&state.descriptor.span)
                .digest(&*self.engine, &state.descriptor)?,
        )))
    }

    /// The inverse of [`Replay::load`]: all rows of a shard as one chunk. Only for small shards, as in tests.
    pub fn export(&self, shard: ShardId) -> Result<Bytes, StoreError> {
        let of = &self.shards[&shard].descriptor;
        let (mut chunk, mut after) = (Vec::new(), None);
        loop {
            let rows = self.models.of(&of.span).export(
                &*self.engine,
                (of.spaces(), &of.span),
                after.as_deref(),
                1 << 20,
            )?;
            rows.pairs
                .iter()
                .for_each(|(key, value)| encode_pair(&mut chunk, key, value));
            after = rows.more;
            if after.is_none() {
                return Ok(chunk.into());
            }
        }
    }

    /// The engine, and where it has the rows of an ordered shard, so that the shard's model can read them.
    #[must_use]
    pub fn rows(&self, shard: ShardId) -> (&dyn View, ShardData<'_>) {
        let of = &self.shards[&shard].descriptor;
        (
            &*self.engine,
            ShardData {
                space: of.space,
                span: &of.span,
            },
        )
    }

    /// The rows, and a shard's state among them.
    #[must_use]
    pub fn state(&self, shard: ShardId) -> (&dyn View, &Descriptor, Applied) {
        let state = &self.shards[&shard];
        (&*self.engine, &state.descriptor, state.applied)
    }
}
