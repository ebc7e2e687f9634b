//! The ordering rules of a pipeline: which request of a connection must wait for which earlier one (rules Q).
//!
//! Requests to different shards run concurrently. So after `HSET job ...` and `LPUSH queue job`, a worker could pop the job
//! before its hash exists. A command like this LPUSH *announces* work. [`Footprint::follows`] says whether a request must
//! wait for an earlier one, and [`Footprint::builds_on`] whether it must be refused if that one fails.
//!
//! The store keeps the order within a slot, and on request within a shard (O8). Requests for the coordinator of cross-shard transactions have the pseudo-slot
//! `COORDINATOR_SLOT`. A shard *returns* a script that needs other slots: it applies nothing, and the coordinator runs it.
//!
//! Codes such as Q3 name rules in `docs/internals/rules.md`.

use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::announcer_number;
use quorate_model_redis::request::wire::BodyView;
use quorate_model_redis::request::{Access, Request, StepView, View};
use quorate_proto::{COORDINATOR_SLOT, Destination, ForwardBody, Query, Run};
use quorate_store::{ClientRequest, ReadFrom, Target};

/// How strictly the commands of a pipeline keep their order across slots. A command that goes through the coordinator
/// always keeps it, and so does a script that may use undeclared keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PipelineOrder {
    /// Commands keep their order only within each slot.
    Slot,
    /// In addition, a command that announces work, such as a push to a queue, waits for the writes before it, and
    /// scripts keep their position.
    Work,
    /// All commands keep their order, as in Redis.
    #[default]
    Full,
}

/// The slot of requests that have none. Two such requests do not count as being in the same slot.
const NO_SLOT: u16 = u16::MAX;

/// What the ordering rules need to know about a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Footprint {
    /// The slot by which it is routed. May be `COORDINATOR_SLOT` or `NO_SLOT`.
    pub(super) slot: u16,
    /// The first slot of the request's shard, if the store keeps it in order with the connection's others for that shard.
    pub(super) shard: Option<u16>,
    /// For a script or a transaction at the coordinator, the slot of its first key. Otherwise `NO_SLOT`.
    home: u16,
    pub(super) writes: bool,
    /// The request has a script that may turn out to need other slots, or commands that may need a second database's shard.
    pub(super) may_leave_slot: bool,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Plain,
    /// A read whose answer may be of any age, so that its order among other such reads means nothing.
    StaleRead,
    /// A command that announces work to other clients, or its wait if it blocks. The number is its
    /// [`announcer_number`], which identifies the command: one LPUSH does not build on another.
    Announces(u8),
    /// PUBLISH or SPUBLISH. With every order it follows the commands before it, so that a subscriber finds what they wrote.
    Publishes,
    /// A script or a transaction, which may do anything.
    Program,
}

impl Footprint {
    /// A write to an unknown slot.
    pub(crate) const ANY_WRITE: Self = Self {
        slot: NO_SLOT,
        shard: None,
        home: NO_SLOT,
        writes: true,
        may_leave_slot: false,
        role: Role::Plain,
    };

    /// The footprint of a request that announces nothing, and stays in its slot.
    #[inline]
    pub(crate) fn plain(slot: u16, access: Access) -> Self {
        Self {
            slot,
            writes: access.writes(),
            ..Self::ANY_WRITE
        }
    }

    /// The footprint of a command's only request.
    #[inline]
    pub(crate) fn of(request: &Request, destination: Destination, allows_cross_shard: bool) -> Self {
        let mut footprint = Self::plain(destination.slot(), request.access());
        if footprint.writes {
            footprint.role = role_of(request);
        }
        if destination.is_coordinator() {
            if footprint.role == Role::Program {
                footprint.home = home_of(request);
            }
        } else if request
            .scripts()
            .any(|call| request.database() == 0 || call.may_cross())
        {
            (footprint.role, footprint.may_leave_slot) = (Role::Program, allows_cross_shard);
        } else if request.database() > 0 && footprint.role != Role::Plain {
            // One of two databases may have left the shard when the request gets there (I4).
            footprint.may_leave_slot = allows_cross_shard && request.database_pairs().next().is_some();
        }
        footprint
    }

    /// The footprint of a request that its command has addressed and encoded. Such a request runs no script.
    #[inline]
    pub(super) fn of_part(request: &ClientRequest) -> Self {
        let (role, access) = match &request.body {
            // The write of a blocking command follows its wait without passing the pipeline, so the wait stands for it.
            ForwardBody::Read(Query::Wait(wait)) => (role_of_wait(&wait.run), Access::Read),
            ForwardBody::Read(_) | ForwardBody::Manage(_) => (Role::Plain, Access::Read),
            body @ ForwardBody::Write(_) => (
                BodyView::of(body).map_or(Role::Plain, |write| role_of(&write)),
                Access::Write,
            ),
        };
        let slot = match request.target {
            Target::Slot(slot) => slot,
            Target::Slots { .. } | Target::Shard(_) | Target::Key { .. } => NO_SLOT,
        };
        let footprint = Self {
            role,
            ..Self::plain(slot, access)
        };
        footprint.read_from(request.read_from)
    }

    /// The same footprint, for a request that these replicas may answer if it is a read.
    #[inline]
    pub(crate) fn read_from(mut self, replicas: ReadFrom) -> Self {
        if replicas == ReadFrom::Stale && !self.writes && self.role == Role::Plain {
            self.role = Role::StaleRead;
        }
        self
    }

    /// The same footprint, for a request that the store is to keep in order within its shard, if it can. `first_slot_of`
    /// finds the shard of a slot.
    ///
    /// Slot 0 keeps its own order, because it also stands for databases that may be in other shards.
    #[inline]
    pub(crate) fn in_shard(mut self, first_slot_of: impl FnOnce(u16) -> Option<u16>) -> Self {
        if !self.is_barrier() && self.slot != DATABASES_SLOT && self.role != Role::Publishes {
            self.shard = first_slot_of(self.slot);
        }
        self
    }

    /// The request's *stream*, the number under which the store keeps requests in order. That is the number of its
    /// connection, with a flag if the order is to cover all slots of the shard.
    #[inline]
    pub(crate) fn stream(self, connection: u64) -> u64 {
        match self.shard {
            Some(_) => connection | ClientRequest::ACROSS_SLOTS,
            None => connection,
        }
    }

    /// Whether the request only reads.
    #[inline]
    pub(crate) fn is_read(self) -> bool {
        !self.writes
    }

    /// Whether the request may use any slot.
    #[inline]
    pub(super) fn is_barrier(self) -> bool {
        self.slot == COORDINATOR_SLOT || self.may_leave_slot
    }

    /// Whether the next commands are likely to wait for this one, so that it pays to send them together. That is so for a
    /// barrier, and for a script or transaction unless it is in `DATABASES_SLOT`, which the databases 1 to 15 all share.
    pub(super) fn is_often_awaited(self, order: PipelineOrder) -> bool {
        self.is_barrier()
            || self.role == Role::Program && order != PipelineOrder::Slot && self.slot != DATABASES_SLOT
    }

    /// Whether the request waits only for barriers, unless the order is `Full`.
    #[inline]
    pub(super) fn is_plain(self) -> bool {
        matches!(self.role, Role::Plain | Role::StaleRead) && self.slot != COORDINATOR_SLOT
    }

    /// Whether the request only reads, and runs no script or transaction.
    pub(super) fn is_plain_read(self) -> bool {
        !self.writes && self.role != Role::Program
    }

    /// Whether two footprints differ at most in their slots.
    pub(super) fn is_like(self, other: Self) -> bool {
        other
            == Self {
                slot: other.slot,
                ..self
            }
    }

    fn shares_slot(self, other: Self) -> bool {
        match (self.slot, other.slot) {
            (COORDINATOR_SLOT, COORDINATOR_SLOT) => self.home == other.home && self.home != NO_SLOT,
            (slot, other) => slot == other && slot != NO_SLOT,
        }
    }

    /// Whether the store, or the coordinator, keeps the two requests in order.
    #[inline]
    pub(super) fn shares_queue(self, other: Self) -> bool {
        self.shard == other.shard && (self.shard.is_some() || self.shares_slot(other))
    }

    /// Under `Full`, whether this request follows all that the `previous` command's has waited for.
    #[inline]
    pub(super) fn continues(self, previous: Self) -> bool {
        self.shares_queue(previous) && previous.role != Role::StaleRead
    }

    /// Whether this request must be held while `earlier` is in flight.
    pub(super) fn follows(self, earlier: Self, order: PipelineOrder) -> bool {
        // Any request would overtake a script that its shard returns (Q3). Otherwise, one in the same slot need not wait,
        // because the store keeps their order.
        if earlier.may_leave_slot || self.shares_slot(earlier) && self.shares_queue(earlier) {
            return earlier.may_leave_slot;
        }
        if [self.slot, earlier.slot] == [COORDINATOR_SLOT; 2] {
            // The coordinator keeps their order, but would still run this request if the earlier one fails because a
            // shard is down.
            return self.builds_on(earlier, order);
        }
        // A request to the coordinator and a request to a shard are never in flight together (Q2).
        let is_cross_shard = [self.slot, earlier.slot].contains(&COORDINATOR_SLOT);
        is_cross_shard
            || self.role == Role::Publishes && earlier.role != Role::Publishes
            || match order {
                PipelineOrder::Slot => self.may_leave_slot,
                PipelineOrder::Work => self.may_leave_slot || self.builds_on(earlier, order),
                PipelineOrder::Full => {
                    let are_stale = [self.role, earlier.role] == [Role::StaleRead; 2];
                    !self.shares_queue(earlier) && !are_stale || self.builds_on(earlier, order)
                }
            }
    }

    /// Whether this request must not take effect unless `earlier`, a write to another slot, has (Q1).
    pub(super) fn builds_on(self, earlier: Self, order: PipelineOrder) -> bool {
        let announces = match (order, self.role) {
            (PipelineOrder::Slot, _) | (_, Role::Plain | Role::StaleRead) => false,
            (_, Role::Announces(_) | Role::Publishes) => self.role != earlier.role,
            (_, Role::Program) => true,
        };
        announces && earlier.writes && !self.shares_slot(earlier)
    }
}

/// The slot of a request's first key. A script without keys that a shard has returned keeps that shard's slot.
fn home_of(request: &Request) -> u16 {
    match request.slots().next() {
        Some(slot) if request.database() == 0 => slot,
        None if request.last_refusal.is_none() || !request.has_script() => NO_SLOT,
        _ => DATABASES_SLOT,
    }
}

fn role_of_wait(run: &Run) -> Role {
    (run.commands.first()).map_or(Role::Plain, |command| role_of_step(StepView::of(command)))
}

#[inline]
fn role_of(write: &impl View) -> Role {
    if write.is_transaction() {
        return Role::Program;
    }
    write.steps().next().map_or(Role::Plain, role_of_step)
}

#[inline]
fn role_of_step(step: StepView<'_>) -> Role {
    let name = match step {
        StepView::Command([name, ..]) => name,
        StepView::Script(_) => return Role::Program,
        StepView::Command([]) | StepView::Internal(..) => return Role::Plain,
    };
    match announcer_number(name) {
        None => Role::Plain,
        Some(_) if name.eq_ignore_ascii_case(b"publish") || name.eq_ignore_ascii_case(b"spublish") => {
            Role::Publishes
        }
        Some(number) => Role::Announces(number),
    }
}
