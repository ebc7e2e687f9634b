//! [`RedisModel`]: what the store asks of the model of the hash slots, beyond what it asks of any model.
//!
//! A *row* is a key-value pair in the engine, and a *space* a key prefix there. A shard has one for its data, and one for
//! its exactly-once sessions.
//!
//! Codes such as I7 name rules in `docs/internals/rules.md`.

use quorate_model_common::{Space, Spaces, Txn};
use quorate_proto::addressing::{address_of_op, address_of_query, several_slots_of, several_slots_of_query};
use quorate_proto::{
    Answer, Attempt, CommandError, CoordinatorReason, CrossShard, Destination, ForwardBody, Op, Query, Run,
    Unsplittable, UnsplittableSet,
};
use quorate_raft::Index;
use quorate_request::Address;
use quorate_storage::engine::{EngineError, View};

use super::key_space_model::Model;
use crate::api::ClientRequest;
use crate::pending::cost::Demand;
use crate::records::descriptor::Descriptor;

/// The model of the hash slots. It also has the shards of the coordinators, and the rows of shard 0.
///
/// Hash slots differ from an ordered key space in three ways:
///
/// - A request may have *commands* that travel as their words, which only the model can read.
/// - A request may have keys in several shards. It then runs at a *coordinator*, by two-phase commit.
/// - The shard of [`Unsplittable::HOME_SLOT`] also holds the databases 1 to 15, until a split gives one a *dedicated* shard
///   of its own. The former is the *home shard*, which has then *given* the database *away*. Such a database is never
///   divided, so it is called an *unsplittable key space*.
///
/// Every node must give the same answers, since it may route a request that another one runs.
#[allow(clippy::missing_errors_doc, reason = "those of `Model`")]
pub trait RedisModel: Model {
    /// Whether a full store accepts these commands (H1).
    fn frees_space(&self, commands: &Run) -> bool;

    /// A hash that all attempts at a write with commands share, whatever a node has added to one (S4).
    fn fingerprint(&self, op: &Op) -> u64;

    /// Whether the log gets the effects of this write in its place, so that it cannot be retried from its entry.
    fn logs_effects(&self, op: &Op) -> bool;

    /// Builds the request that asks whether a write has been applied, and otherwise forbids it. `None` if there is none.
    fn question_about(&self, op: &Op) -> Option<Op>;

    /// Whether a follower may try this read.
    fn suits_follower(&self, query: &Query) -> bool;

    /// The work of a write with commands. `view` is the applied state, and does not wait for the disk.
    fn demand_of_commands(&self, view: &dyn View, shard: &Descriptor, op: &Op) -> Demand;

    /// The work of a transaction at its coordinator.
    fn demand_of_transaction(&self, request: &CrossShard) -> Demand;

    /// Makes an empty list of the writes that a leader has answered before it has applied them (A12).
    fn unapplied_writes(&self) -> Box<dyn UnappliedWrites>;

    /// Chooses between a shard and the coordinators for a request on several slots. `None` if it has only one form.
    fn route(&self, body: &ForwardBody, attempt: &Attempt<'_>) -> Option<Destination>;

    /// The next destination of a request that was returned. `None` if only its client can send it elsewhere.
    fn route_again(&self, request: &ClientRequest, reason: CoordinatorReason) -> Option<Destination>;

    /// Gives a request the form for a destination. It keeps its session and its target.
    fn readdress(&self, request: &mut ClientRequest, destination: Destination);

    /// The unsplittable key space that a write belongs to, if any. It is routed there once that has a dedicated shard.
    fn database_of_op(&self, op: &Op) -> Option<Unsplittable>;

    /// The unsplittable key space that a read belongs to, if any.
    fn database_of_query(&self, query: &Query) -> Option<Unsplittable>;

    /// Whether a write was made on the assumption that no key space has moved, and needs a coordinator otherwise.
    fn expects_one_shard(&self, body: &ForwardBody) -> bool;

    /// What keeps a request that was made for the home shard from going to a dedicated one as it is (I7).
    fn obstacle(&self, body: &ForwardBody) -> Option<Obstacle>;

    /// The kinds of rows that the model writes.
    fn row_kinds(&self) -> RowKinds;

    /// Reads which key spaces the shard with this session space has given away.
    fn given_away(&self, view: &dyn View, sessions: Space) -> Result<UnsplittableSet, EngineError>;

    /// The only row that [`RedisModel::given_away`] reads.
    fn row_of_given_away(&self, sessions: Space) -> Vec<u8>;

    /// Writes that a shard no longer has a key space.
    fn give_away(&self, txn: &mut Txn<'_>, sessions: Space, moved: Unsplittable) -> Result<(), EngineError>;

    /// Writes the rows with which a dedicated shard without keys begins.
    fn begin_dedicated(&self, txn: &mut Txn<'_>, sessions: Space, moved: Unsplittable);

    /// Whether a split can take a key space out of a shard now. If so, returns whether the shard has staged a copy of it,
    /// on which the new shard begins (I5).
    fn check_move(
        &self,
        view: &dyn View,
        spaces: Spaces,
        moved: Unsplittable,
    ) -> Result<Result<bool, CommandError>, EngineError>;
}

impl dyn RedisModel {
    /// The unsplittable key space that a request belongs to, if any.
    pub(crate) fn database_of(&self, body: &ForwardBody) -> Option<Unsplittable> {
        match body {
            ForwardBody::Write(op) => self.database_of_op(op),
            ForwardBody::Read(query) => self.database_of_query(query),
            ForwardBody::Manage(_) => None,
        }
    }

    /// See [`moved_address_of_op`].
    #[inline]
    pub(crate) fn moved_address_of_op(&self, shard: &Descriptor, op: &Op) -> Option<Address> {
        moved_address_of_op(shard, op, |op| self.database_of_op(op))
    }

    /// Where a read must go instead, if this shard no longer has what it reads.
    #[inline]
    pub(crate) fn moved_address(&self, shard: &Descriptor, query: &Query) -> Option<Address> {
        match several_slots_of_query(query) {
            Some(slots) => moved_slot(shard, slots),
            None => (address_of_query(query).filter(|address| !shard.has(address)))
                .or_else(|| shard.gave_away(|| self.database_of_query(query))),
        }
    }
}

/// An address of a write that a split has given to another shard, if there is one. The write then does not run (C15).
/// `database_of` is [`RedisModel::database_of_op`].
#[inline]
pub fn moved_address_of_op(
    shard: &Descriptor,
    op: &Op,
    database_of: impl FnOnce(&Op) -> Option<Unsplittable>,
) -> Option<Address> {
    match several_slots_of(op) {
        Some(slots) => moved_slot(shard, slots),
        None => (address_of_op(op).filter(|address| !shard.has(address)))
            .or_else(|| shard.gave_away(|| database_of(op))),
    }
}

#[inline]
fn moved_slot(shard: &Descriptor, mut slots: impl Iterator<Item = u16>) -> Option<Address> {
    let moved = slots.find(|slot| !shard.has_slot(*slot));
    moved.map(Address::from_slot)
}

/// Why a request cannot go to a dedicated shard as it is.
pub enum Obstacle {
    /// It refers to something that only the home shard stores. The read fetches that, and the function takes its answer.
    Lacks(ForwardBody, Prerequisite),
    /// It cannot run without the home shard.
    NeedsHome,
}

/// Takes what was fetched for a request. Returns `None` if that is an error.
pub type Prerequisite = Box<dyn FnOnce(&Answer) -> Option<Completion> + Send>;

/// Adds what was fetched to a request that lacks it, and leaves any other as it is.
pub type Completion = Box<dyn Fn(&mut ForwardBody)>;

/// The range of the rows of one kind in a space.
pub type RowKind = fn(Space) -> (Vec<u8>, Vec<u8>);

/// The kinds of a model's rows, by the space that has them.
#[derive(Clone, Copy, Debug)]
pub struct RowKinds {
    /// In a shard's data space.
    pub data: &'static [RowKind],
    /// In its session space, besides the store's own.
    pub own: &'static [RowKind],
    /// In the space in which it stages a database.
    pub staged: &'static [RowKind],
}

/// The keys of consecutive entries that are committed and not applied. Only reads of those keys must wait for them (A12).
pub trait UnappliedWrites: Send {
    /// Whether an operation changes only the keys that it names, and tells nobody of it. No other is added.
    fn is_confined(&self, op: &Op) -> bool;

    /// Adds an operation of the entry at `index`.
    fn add(&mut self, op: &Op, index: Index, applied: Index);

    /// The index that must be applied before a read sees the state after the entry at `position`.
    fn needed_by(&self, query: &Query, position: Index, applied: Index) -> Index;
}
