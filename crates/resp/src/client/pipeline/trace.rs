//! Which requests of a connection must wait for which.

use quorate_proto::{COORDINATOR_SLOT, ForwardBody, Op, Query, Run, Work};
use quorate_store::kv::across::home_slot;
use quorate_store::kv::scripts::ScriptCall;
use quorate_store::{ClientRequest, Target};

/// How far the commands of a pipeline keep their order across slots. Those that go through the coordinator always do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PipelineOrder {
    /// Only within each slot.
    Slot,
    /// Also, what announces work follows the writes before it, and scripts keep their place.
    #[default]
    Work,
    /// All of them.
    Full,
}

/// The commands by which applications tell each other of work.
const ANNOUNCING: [&str; 12] = [
    "lpush",
    "rpush",
    "sadd",
    "zadd",
    "xadd",
    "publish",
    "spublish",
    "lpushx",
    "rpushx",
    "linsert",
    "lmove",
    "rpoplpush",
];

/// Stands for the slot of requests that have none. No two of them count as being in the same slot.
const NO_SLOT: u16 = u16::MAX;

/// What later requests need to know of one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::client) struct Trace {
    pub(super) slot: u16,
    /// For a script or a transaction at the coordinator, the slot of its first key.
    home: u16,
    pub(super) writes: bool,
    /// It has a script that may turn out to need other slots.
    pub(super) may_leave: bool,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Plain,
    /// A part of an MGET or an EXISTS.
    Look,
    /// This one of [`ANNOUNCING`].
    Announces(u8),
    /// A script or a transaction, which may do anything.
    Program,
}

impl Trace {
    pub(in crate::client) const ANY_WRITE: Self = Self {
        slot: NO_SLOT,
        home: NO_SLOT,
        writes: true,
        may_leave: false,
        role: Role::Plain,
    };

    #[inline]
    pub(in crate::client) fn of_plain_write(slot: u16) -> Self {
        Self {
            slot,
            ..Self::ANY_WRITE
        }
    }

    #[inline(always)]
    pub(super) fn of(request: &ClientRequest, crosses: bool) -> Self {
        let mut home = NO_SLOT;
        let (role, may_leave) = match &request.body {
            ForwardBody::Read(Query::Look(_)) => (Role::Look, false),
            ForwardBody::Write(Op::Run(run)) => (role_of(run), crosses && has_script(run)),
            ForwardBody::Write(Op::RunIn(run_in)) => (role_of(&run_in.run), false),
            ForwardBody::Write(Op::Across(across)) => match &across.work {
                Work::Run { run, .. } => {
                    let role = role_of(run);
                    if role == Role::Program && !run.keys.is_empty() {
                        home = home_slot(&across.work);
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
            may_leave,
            home,
            role,
        }
    }

    /// Whether it may use any slot.
    #[inline]
    pub(super) fn is_barrier(self) -> bool {
        self.slot == COORDINATOR_SLOT || self.may_leave
    }

    /// Whether it waits only for barriers, unless the order is full.
    #[inline]
    pub(super) fn is_plain(self) -> bool {
        matches!(self.role, Role::Plain | Role::Look) && self.slot != COORDINATOR_SLOT
    }

    /// Whether they differ at most in their slots.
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

    /// Whether it must not be sent while an earlier one is under way.
    pub(super) fn follows(self, earlier: Self, order: PipelineOrder) -> bool {
        if self.shares_slot(earlier) {
            // Q3: a shard sends back only scripts.
            return earlier.may_leave && !self.may_leave;
        }
        if [self.slot, earlier.slot] == [COORDINATOR_SLOT; 2] {
            // The coordinator keeps their order, but would run this one if a shard of the earlier one is down.
            return self.builds_on(earlier, order);
        }
        // Q2
        let is_across = [self.slot, earlier.slot].contains(&COORDINATOR_SLOT);
        is_across
            || match order {
                PipelineOrder::Slot => false,
                PipelineOrder::Work => self.may_leave || earlier.may_leave || self.builds_on(earlier, order),
                PipelineOrder::Full => (self.role, earlier.role) != (Role::Look, Role::Look),
            }
    }

    /// Q1: whether it must not take effect without an earlier write on another slot.
    pub(super) fn builds_on(self, earlier: Self, order: PipelineOrder) -> bool {
        let announces = match (order, self.role) {
            (PipelineOrder::Full, _) => self.writes,
            (PipelineOrder::Slot, _) | (_, Role::Plain | Role::Look) => false,
            (_, Role::Announces(_)) => self.role != earlier.role,
            (_, Role::Program) => true,
        };
        announces && earlier.writes && !self.shares_slot(earlier)
    }
}

fn has_script(run: &Run) -> bool {
    run.commands
        .iter()
        .any(|command| ScriptCall::of(command).is_some())
}

fn role_of(run: &Run) -> Role {
    if run.is_transaction || has_script(run) {
        return Role::Program;
    }
    let name = run.commands.first().and_then(|command| command.first());
    let name = name.map_or(&[][..], |name| quorate_store::kv::commands::unmarked(name));
    let at = ANNOUNCING
        .iter()
        .position(|known| name.eq_ignore_ascii_case(known.as_bytes()));
    at.map_or(Role::Plain, |at| Role::Announces(at as u8))
}
