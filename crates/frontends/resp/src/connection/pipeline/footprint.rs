//! The ordering rules of a pipeline: which request of a connection must wait for which earlier one (rules Q).
//!
//! Codes such as Q3 name rules in `docs/internals/rules.md`.

use quorate_model_redis::commands::announcer_number;
use quorate_model_redis::cross_shard::answer_slot;
use quorate_model_redis::scripts::ScriptCall;
use quorate_model_redis::{DATABASES_SLOT, commands, dedicated};
use quorate_proto::{COORDINATOR_SLOT, ForwardBody, Op, Query, Run, RunIn, Work};
use quorate_store::{ClientRequest, Target};

use crate::commands::scripts::caller::Caller;

/// How strictly the commands of a pipeline keep their order across slots. A command that goes through the coordinator
/// always keeps it, and so does a script that may use undeclared keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PipelineOrder {
    /// Commands keep their order only within each slot.
    Slot,
    /// In addition, a command that announces work, such as a push to a queue, waits for the writes before it, and
    /// scripts keep their position.
    #[default]
    Work,
    /// All commands keep their order.
    Full,
}

/// The slot of requests that have none. Two such requests do not count as being in the same slot.
const NO_SLOT: u16 = u16::MAX;

/// What the ordering rules need to know about a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Footprint {
    pub(super) slot: u16,
    /// For a script or a transaction at the coordinator, the slot of its first key.
    home: u16,
    pub(super) writes: bool,
    /// The request has a script that may turn out to need other slots, or commands that may need a second database's shard.
    pub(super) may_leave_slot: bool,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Plain,
    /// A part of an MGET or an EXISTS.
    OptimisticRead,
    /// The wait of a blocking pop, which writes when it is woken.
    Pop,
    /// A command that announces work to other clients, or its wait if it blocks. The number is its
    /// [`announcer_number`].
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
        home: NO_SLOT,
        writes: true,
        may_leave_slot: false,
        role: Role::Plain,
    };

    #[inline]
    pub(crate) fn of_plain_write(slot: u16) -> Self {
        Self {
            slot,
            ..Self::ANY_WRITE
        }
    }

    #[inline(always)]
    pub(super) fn of(request: &ClientRequest, allows_cross_shard: bool) -> Self {
        let mut home = NO_SLOT;
        let (role, may_leave_slot) = match &request.body {
            ForwardBody::Read(Query::OptimisticRead(_)) => (Role::OptimisticRead, false),
            // The write of a blocking command follows its wait without passing the pipeline, so the wait stands for it.
            ForwardBody::Read(Query::Wait(wait)) => (role_of_wait(&wait.run), false),
            ForwardBody::Read(Query::Run(run)) if has_script(run) => (Role::Program, allows_cross_shard),
            ForwardBody::Write(Op::Run(run)) => (role_of(run), allows_cross_shard && has_script(run)),
            ForwardBody::Read(Query::RunIn(run_in)) if has_crossing_script(&run_in.run) => {
                (Role::Program, allows_cross_shard)
            }
            ForwardBody::Write(Op::RunIn(run_in)) => {
                let role = role_of(&run_in.run);
                (
                    role,
                    allows_cross_shard && role != Role::Plain && may_need_two_shards(run_in),
                )
            }
            ForwardBody::Write(Op::CrossShard(cross_shard)) => match &cross_shard.work {
                Work::Run { run, .. } => {
                    let role = role_of(run);
                    if role == Role::Program && !run.keys.is_empty() {
                        home = answer_slot(&cross_shard.work);
                    }
                    (role, false)
                }
                _ => (Role::Plain, false),
            },
            _ => (Role::Plain, false),
        };
        Self {
            slot: match request.target {
                Target::Slot(slot) => slot,
                Target::Shard(_) | Target::Key { .. } => NO_SLOT,
            },
            writes: matches!(request.body, ForwardBody::Write(_)),
            may_leave_slot,
            home,
            role,
        }
    }

    /// Whether the request may use any slot.
    #[inline]
    pub(super) fn is_barrier(self) -> bool {
        self.slot == COORDINATOR_SLOT || self.may_leave_slot
    }

    /// Whether it is a barrier, or a transaction that those on other slots follow. The databases 1 to 15 have one slot.
    pub(super) fn is_often_awaited(self, order: PipelineOrder) -> bool {
        self.is_barrier()
            || self.role == Role::Program && order != PipelineOrder::Slot && self.slot != DATABASES_SLOT
    }

    /// Whether the request waits only for barriers, unless the order is `Full`.
    #[inline]
    pub(super) fn is_plain(self) -> bool {
        matches!(self.role, Role::Plain | Role::OptimisticRead | Role::Pop) && self.slot != COORDINATOR_SLOT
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

    /// Whether this request must be held while `earlier` is in flight.
    pub(super) fn follows(self, earlier: Self, order: PipelineOrder) -> bool {
        // Any request would overtake a script that its shard returns (Q3).
        if earlier.may_leave_slot || self.shares_slot(earlier) {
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
                    (self.role, earlier.role) != (Role::OptimisticRead, Role::OptimisticRead)
                }
            }
    }

    /// Whether this request must not take effect unless `earlier`, a write to another slot, has (Q1).
    pub(super) fn builds_on(self, earlier: Self, order: PipelineOrder) -> bool {
        let announces = match (order, self.role) {
            (PipelineOrder::Full, Role::Pop | Role::Announces(_)) => true,
            (PipelineOrder::Full, _) => self.writes,
            (PipelineOrder::Slot, _) | (_, Role::Plain | Role::OptimisticRead | Role::Pop) => false,
            (_, Role::Announces(_) | Role::Publishes) => self.role != earlier.role,
            (_, Role::Program) => true,
        };
        announces && earlier.writes && !self.shares_slot(earlier)
    }
}

/// The database and the commands of a request that carries them, unless its commands may change the database.
pub(super) fn run_of(body: &ForwardBody) -> Option<(u8, &Run)> {
    match body {
        ForwardBody::Write(Op::CrossShard(cross_shard))
        | ForwardBody::Read(Query::CrossShard(cross_shard)) => match &cross_shard.work {
            Work::Run { database: 0, run, .. } => Some((0, run)),
            _ => None,
        },
        ForwardBody::Write(op) => op.commands(),
        ForwardBody::Read(Query::Run(run)) => Some((0, run)),
        ForwardBody::Read(Query::RunIn(run_in)) => Some((run_in.database, &run_in.run)),
        ForwardBody::Read(_) | ForwardBody::Manage(_) => None,
    }
}

fn has_script(run: &Run) -> bool {
    run.commands
        .iter()
        .any(|command| ScriptCall::of(command).is_some())
}

fn has_crossing_script(run: &Run) -> bool {
    let mut calls = run.commands.iter().filter_map(|command| ScriptCall::of(command));
    calls.any(|call| Caller::may_cross(&call))
}

/// Whether commands use two databases, or may. One of these may have left the shard when they get there (I4).
fn may_need_two_shards(RunIn { database, run }: &RunIn) -> bool {
    dedicated::pairs_of(*database, run).next().is_some() || has_crossing_script(run)
}

fn role_of_wait(run: &Run) -> Role {
    let name = run.commands.first().and_then(|command| command.first());
    match role_of(run) {
        Role::Plain
            if name
                .and_then(|name| commands::find(name))
                .is_some_and(|spec| spec.writes) =>
        {
            Role::Pop
        }
        role => role,
    }
}

fn role_of(run: &Run) -> Role {
    if run.is_transaction || has_script(run) {
        return Role::Program;
    }
    let name = run.commands.first().and_then(|command| command.first());
    let publishes =
        |name: &[u8]| name.eq_ignore_ascii_case(b"publish") || name.eq_ignore_ascii_case(b"spublish");
    match name.and_then(|name| Some((name, announcer_number(name)?))) {
        None => Role::Plain,
        Some((name, _)) if publishes(name) => Role::Publishes,
        Some((_, number)) => Role::Announces(number),
    }
}
