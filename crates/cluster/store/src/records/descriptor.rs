//! The metadata that the engine holds for each replica, and for the store as a whole.
//!
//! Each replica has two records. Its [`Descriptor`] changes rarely: on a membership change, a split, a snapshot or a
//! flush. Its [`Applied`] position is written with every batch of applied entries. The store has a marker that the
//! engine is formatted, and the incarnation of each peer.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use bytes::{Buf, BufMut, Bytes};
use quorate_model_common::{Space, Spaces};
use quorate_proto::{
    Epoch, Frozen, Membership, MergeState, ShardInfo, decode_conf_state, decode_membership,
    decode_merge_state, decode_span, encode_conf_state, encode_membership, encode_merge_state, encode_span,
};
use quorate_raft::{ConfState, Index, ReplicaId, Term};
use quorate_request::{Address, Span, Unsplittable, UnsplittableSet};
use quorate_storage::engine::{EngineError, Pair, View};
use quorate_storage::{ShardId, StoreId};

/// The log position of every shard's first state.
pub const FIRST: (Index, Term) = (Index(1), Term(1));
/// The epoch of a shard that has never been split or changed its members.
pub(crate) const FIRST_EPOCH: Epoch = Epoch {
    conf_ver: 1,
    version: 1,
};

const DESCRIPTOR_PREFIX: u8 = b'm';
const APPLIED_PREFIX: u8 = b'a';
const BINDING_PREFIX: u8 = b'b';
const FORMATTED: &[u8] = b"f";
const FORMAT: u8 = 1;
const DESCRIPTOR_FORMAT: u8 = 4;
/// Length of a descriptor without its membership and configuration.
const DESCRIPTOR_HEADER_BYTES: usize = 42;
const FLAG_SHARED: u8 = 1;
const FLAG_NEW: u8 = 2;
/// The span is a key range. It follows the flags with a length prefix, and the slot fields are unused.
const FLAG_ORDERED: u8 = 4;
const FLAG_GIVEN: u8 = 8;
/// The state of merges follows the span, with a length prefix.
const FLAG_MERGE_STATE: u8 = 16;

/// A shard's range, members and storage location, as of the last entry that this store's replica has applied.
#[derive(Clone, PartialEq, Debug)]
pub struct Descriptor {
    /// The shard.
    pub shard: ShardId,
    /// This store's replica.
    pub replica: ReplicaId,
    /// The range of slots or keys. Empty for shard 0, and before the first snapshot.
    pub span: Span,
    /// Raised by membership changes, splits and merges.
    pub epoch: Epoch,
    /// The Raft configuration in effect.
    pub conf_state: ConfState,
    /// The current and the wanted members, with their stores.
    pub membership: Membership,
    /// The key prefix of the shard's data in this store's engine.
    pub space: Space,
    /// The key prefix of the shard's exactly-once session table. The same as `space` until the shard is flushed or
    /// split.
    pub sessions: Space,
    /// Whether `space` may also contain keys of other shards, because a split copies no data.
    pub is_shared: bool,
    /// Whether the replica was just created, for example by a split, and its first log records may not be durable yet
    /// (P4).
    pub is_new: bool,
    /// The unsplittable key spaces that have moved from this shard to dedicated ones. Mirrors a row of the shard's
    /// data.
    pub given_away: UnsplittableSet,
    /// Whether the shard may be merged, comes from a merge, or is frozen for one.
    pub merge_state: MergeState,
}

/// The position up to which a replica has applied entries. It is written in the batch with the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Applied {
    /// The last entry applied.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The shard's time in milliseconds (T1).
    pub stamp_ms: u64,
}

pub(crate) fn key_of(prefix: u8, id: u64) -> Bytes {
    let mut key = Vec::with_capacity(9);
    key.push(prefix);
    key.put_u64(id);
    key.into()
}

/// The error for a row that cannot be decoded.
pub fn damaged(what: &'static str) -> EngineError {
    EngineError {
        action: "reading shard metadata",
        reason: format!("{what} record is damaged or of a newer format"),
    }
}

impl Descriptor {
    /// The descriptor of a newly created shard, in its first epoch. All members are voters, and the data and the session
    /// table share `space`.
    pub(crate) fn initial(
        (shard, replica): (ShardId, ReplicaId),
        span: Span,
        members: Vec<(ReplicaId, StoreId)>,
        space: Space,
    ) -> Self {
        Self {
            shard,
            replica,
            span,
            epoch: FIRST_EPOCH,
            conf_state: ConfState {
                voters: members.iter().map(|(id, _)| *id).collect(),
                ..ConfState::default()
            },
            membership: members_only(members),
            space,
            sessions: space,
            is_shared: false,
            is_new: true,
            given_away: UnsplittableSet::NONE,
            merge_state: MergeState::default(),
        }
    }

    /// The spaces of its state in this store's engine.
    #[must_use]
    pub fn spaces(&self) -> Spaces {
        Spaces {
            data: self.space,
            sessions: self.sessions,
            only: (self.is_shared && self.span.key_space().is_none())
                .then_some((self.span.slots().start, self.span.slots().end)),
        }
    }

    /// Whether keys at this address belong to the shard. Shard 0 accepts every address. A database's dedicated shard
    /// also accepts the slot of the unsharded databases.
    #[inline]
    #[must_use]
    pub fn has(&self, address: &Address) -> bool {
        self.shard == ShardId(0)
            || self.span.contains(address)
            || address.slot() == Unsplittable::HOME_SLOT && self.span.database_space().is_some()
    }

    /// The address of a request's unsplittable key space, if that has moved from this shard to a dedicated one.
    #[inline]
    pub(crate) fn gave_away(&self, unsplittable: impl FnOnce() -> Option<Unsplittable>) -> Option<Address> {
        if self.given_away == UnsplittableSet::NONE {
            return None;
        }
        unsplittable()
            .filter(|unsplittable| self.given_away.contains(*unsplittable))
            .map(Unsplittable::address)
    }

    /// Whether keys of this slot belong to the shard.
    #[inline]
    #[must_use]
    pub fn has_slot(&self, slot: u16) -> bool {
        self.has(&Address::from_slot(slot))
    }

    /// The merge for which the shard is frozen, if any (F1).
    #[inline]
    #[must_use]
    pub fn frozen(&self) -> Option<&Frozen> {
        self.merge_state.frozen.as_deref()
    }

    /// The report that a merge has ended this shard.
    pub(crate) fn ended(&self) -> ShardInfo {
        ShardInfo {
            shard: self.shard,
            span: self.span.clone(),
            epoch: self.epoch,
            membership: Membership::default(),
            leader: None,
            term: Term(0),
            session_ms: 0,
        }
    }

    /// The store that holds `replica`.
    #[must_use]
    pub fn store_of(&self, replica: ReplicaId) -> Option<StoreId> {
        let mut members = self.membership.members.iter();
        members.find(|(id, _)| *id == replica).map(|(_, store)| *store)
    }

    /// The replica on `store`.
    #[must_use]
    pub fn replica_on(&self, store: StoreId) -> Option<ReplicaId> {
        let mut members = self.membership.members.iter();
        members.find(|(_, on)| *on == store).map(|(id, _)| *id)
    }

    pub(crate) fn record(&self) -> Pair {
        let mut out = vec![DESCRIPTOR_FORMAT];
        out.put_u64_le(self.replica.0);
        out.put_u16_le(self.span.slots().start);
        out.put_u16_le(self.span.slots().end);
        out.put_u64_le(self.epoch.conf_ver);
        out.put_u64_le(self.epoch.version);
        out.put_u32_le(self.space.0);
        out.put_u32_le(self.sessions.0);
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let has_given = self.given_away != UnsplittableSet::NONE;
        let is_ordered = self.span.key_space().is_some();
        let has_merge_state = self.merge_state != MergeState::default();
        out.push(
            flag(self.is_shared, FLAG_SHARED)
                | flag(self.is_new, FLAG_NEW)
                | flag(is_ordered, FLAG_ORDERED)
                | flag(has_given, FLAG_GIVEN)
                | flag(has_merge_state, FLAG_MERGE_STATE),
        );
        if has_given {
            out.put_u16_le(self.given_away.0);
        }
        if is_ordered {
            let mut span = Vec::new();
            encode_span(&mut span, &self.span);
            out.put_u32_le(span.len() as u32);
            out.extend_from_slice(&span);
        }
        if has_merge_state {
            let mut state = Vec::new();
            encode_merge_state(&mut state, &self.merge_state);
            out.put_u32_le(state.len() as u32);
            out.extend_from_slice(&state);
        }
        let mut membership = Vec::new();
        encode_membership(&mut membership, &self.membership);
        out.put_u32_le(membership.len() as u32);
        out.extend_from_slice(&membership);
        encode_conf_state(&mut out, &self.conf_state);
        (key_of(DESCRIPTOR_PREFIX, self.shard.0), out.into())
    }

    fn decode(shard: ShardId, mut from: Bytes) -> Result<Self, EngineError> {
        let bad = || damaged("descriptor");
        if from.len() < DESCRIPTOR_HEADER_BYTES || from.get_u8() != DESCRIPTOR_FORMAT {
            return Err(bad());
        }
        let replica = ReplicaId(from.get_u64_le());
        let mut span = Span::from_slots(from.get_u16_le()..from.get_u16_le());
        let epoch = Epoch {
            conf_ver: from.get_u64_le(),
            version: from.get_u64_le(),
        };
        let space = Space(from.get_u32_le());
        let sessions = Space(from.get_u32_le());
        let flags = from.get_u8();
        if flags & !(FLAG_SHARED | FLAG_NEW | FLAG_ORDERED | FLAG_GIVEN | FLAG_MERGE_STATE) != 0 {
            return Err(bad());
        }
        let given_away = match flags & FLAG_GIVEN {
            0 => UnsplittableSet::NONE,
            _ => UnsplittableSet(from.try_get_u16_le().map_err(|_| bad())?),
        };
        let mut part = || {
            let bytes = from.try_get_u32_le().map_err(|_| bad())? as usize;
            (bytes <= from.len())
                .then(|| from.split_to(bytes))
                .ok_or_else(bad)
        };
        if flags & FLAG_ORDERED != 0 {
            span = decode_span(&part()?).map_err(|_| bad())?;
        }
        let merge_state = match flags & FLAG_MERGE_STATE {
            0 => MergeState::default(),
            _ => decode_merge_state(&part()?).map_err(|_| bad())?,
        };
        let membership = decode_membership(&part()?).map_err(|_| bad())?;
        let conf_state = decode_conf_state(&from).map_err(|_| bad())?;
        Ok(Self {
            shard,
            replica,
            span,
            epoch,
            conf_state,
            membership,
            space,
            sessions,
            is_shared: flags & FLAG_SHARED != 0,
            is_new: flags & FLAG_NEW != 0,
            given_away,
            merge_state,
        })
    }

    pub(crate) fn load(view: &dyn View, shard: ShardId) -> Result<Option<Self>, EngineError> {
        let value = view.get(&key_of(DESCRIPTOR_PREFIX, shard.0))?;
        value.map(|value| Self::decode(shard, value)).transpose()
    }

    /// Loads the descriptors of all shards, in order of their ids.
    pub(crate) fn load_all(view: &dyn View) -> Result<Vec<Self>, EngineError> {
        let mut found = Vec::new();
        for pair in view.scan(&[DESCRIPTOR_PREFIX], &[DESCRIPTOR_PREFIX + 1]) {
            let (key, value) = pair?;
            if key.len() != 9 {
                return Err(damaged("descriptor"));
            }
            found.push(Self::decode(ShardId((&key[1..]).get_u64()), value)?);
        }
        Ok(found)
    }
}

/// A membership with no change in progress.
pub(crate) fn members_only(members: Vec<(ReplicaId, StoreId)>) -> Membership {
    Membership {
        last_replica: members.iter().map(|(id, _)| *id).max().unwrap_or_default(),
        wanted: members.clone(),
        before: members.clone(),
        members,
    }
}

/// The batch change that deletes a record.
pub(crate) fn removed(key: Pair) -> (Bytes, Option<Bytes>) {
    (key.0, None)
}

impl Applied {
    /// The position of a shard's initial state.
    pub(crate) fn first(stamp_ms: u64) -> Self {
        let (index, term) = FIRST;
        Self {
            index,
            term,
            stamp_ms,
        }
    }

    pub(crate) fn record(&self, shard: ShardId) -> Pair {
        let mut out = Vec::with_capacity(25);
        out.push(FORMAT);
        out.put_u64_le(self.index.0);
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.stamp_ms);
        (key_of(APPLIED_PREFIX, shard.0), out.into())
    }

    pub(crate) fn load(view: &dyn View, shard: ShardId) -> Result<Self, EngineError> {
        let value = view.get(&key_of(APPLIED_PREFIX, shard.0))?;
        let mut from = value.ok_or_else(|| damaged("applied"))?;
        if from.len() != 25 || from.get_u8() != FORMAT {
            return Err(damaged("applied"));
        }
        Ok(Self {
            index: Index(from.get_u64_le()),
            term: Term(from.get_u64_le()),
            stamp_ms: from.get_u64_le(),
        })
    }
}

/// The record that marks the engine as formatted, even if it has no shard.
pub(crate) fn formatted_record() -> Pair {
    (Bytes::from_static(FORMATTED), Bytes::from_static(&[FORMAT]))
}

pub(crate) fn is_formatted(view: &dyn View) -> Result<bool, EngineError> {
    Ok(view.get(FORMATTED)?.is_some())
}

/// The record of the incarnation that a peer presented at first contact (P7).
pub(crate) fn binding_record(store: StoreId, incarnation: quorate_storage::Incarnation) -> Pair {
    (
        key_of(BINDING_PREFIX, store.0),
        Bytes::copy_from_slice(&incarnation.0.to_le_bytes()),
    )
}

/// Loads the recorded incarnations of all peers.
pub(crate) fn load_bindings(
    view: &dyn View,
) -> Result<std::collections::BTreeMap<StoreId, quorate_storage::Incarnation>, EngineError> {
    let mut found = std::collections::BTreeMap::new();
    for pair in view.scan(&[BINDING_PREFIX], &[BINDING_PREFIX + 1]) {
        let (key, mut value) = pair?;
        if key.len() != 9 || value.len() != 16 {
            return Err(damaged("binding"));
        }
        found.insert(
            StoreId((&key[1..]).get_u64()),
            quorate_storage::Incarnation(value.get_u128_le()),
        );
    }
    Ok(found)
}
