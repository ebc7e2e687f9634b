//! [`Models`]: the table of data models, which give requests and rows their meaning: Redis's for the hash slots, and one for
//! each ordered key space. It finds a shard's model, and answers questions about a request that depend on the model.
//!
//! A request for an ordered key space has a `call`. One for Redis has `commands`, unless it is already parsed, as a SET is.
//!
//! Codes such as S4 name rules in `docs/internals/rules.md`.

use quorate_model_common::sessions;
use quorate_proto::addressing::address_of_op;
use quorate_proto::{ForwardBody, Op, properties};
use quorate_request::{KeySpace, Span};

use super::key_space_model::Model;
use super::redis::RedisModel;

/// The model of each key space. All stores of a cluster must have the same.
#[derive(Clone, Copy)]
pub struct Models {
    /// The model of the hash slots.
    pub redis: &'static dyn RedisModel,
    /// Gives the model of an ordered key space.
    pub ordered: fn(KeySpace) -> &'static dyn Model,
}

impl Models {
    /// The model of the shard with this span.
    #[must_use]
    pub fn of(self, span: &Span) -> &'static dyn Model {
        span.key_space().map_or(self.redis, self.ordered)
    }

    /// Whether a store whose disk is full accepts this write (H1).
    pub(crate) fn frees_space(self, op: &Op) -> bool {
        properties::frees_space(op, |commands| self.redis.frees_space(commands))
    }

    /// A hash that the repeats of a write share (S4).
    #[inline]
    pub(crate) fn fingerprint(self, op: &Op) -> u64 {
        match op.commands() {
            Some(_) => self.redis.fingerprint(op),
            None => sessions::fingerprint(op),
        }
    }

    /// Whether a write needs a session even if its leader is local, because it may be sent back without its operation.
    #[inline]
    pub(crate) fn needs_session(self, body: &ForwardBody) -> bool {
        matches!(body, ForwardBody::Write(op)
            if matches!(op, Op::CrossShard(_)) || op.commands().is_some() && self.redis.logs_effects(op))
    }

    /// Builds the request that asks whether a write has been applied. `None` for a write on the whole shard.
    pub(crate) fn question_about(self, op: &Op) -> Option<Op> {
        match op.call() {
            Some(_) => address_of_op(op).map(Op::SettleAt),
            None => self.redis.question_about(op),
        }
    }

    /// Whether a follower may try a request (R6).
    pub(crate) fn suits_follower(self, body: &ForwardBody) -> bool {
        match body {
            ForwardBody::Read(query) if query.call().is_some() => !properties::needs_quorum(query),
            ForwardBody::Read(query) => self.redis.suits_follower(query),
            ForwardBody::Write(_) | ForwardBody::Manage(_) => false,
        }
    }
}

impl std::fmt::Debug for Models {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Models")
    }
}
