//! Reservations keep blocked clients first come, first served between their wake-up and their pop (rules W).
//!
//! The leader wakes a client that is blocked in BLPOP or the like by answering its *wait*. The client's node then sends the
//! command as an ordinary write, the *pop*, which is recognized by the command's random *seed*. A woken client has a
//! reservation until its pop is applied. Clients are woken together, and their pops arrive in any order. So each pop waits
//! for those with earlier reservations on the same keys. Otherwise a command that takes several elements could take those
//! meant for others.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::waits::sources;
use quorate_proto::Wait;
use quorate_storage::StoreId;
use quorate_store::redis_hooks::{PendingRead, QueuedWrite, Timeouts, Waiter};

/// A reservation ends after this time, because its client may have gone without notice.
const RESERVATION_US: u64 = 500_000;

/// Identifies a line of blocked clients: a key, its database, and whether they read a stream. Those have their own line,
/// because a missing key ends the wait of an XREADGROUP, while it tells that no pop would find anything.
pub(crate) type Line = (Bytes, u8, bool);

/// All lines for keys of this name.
pub(crate) fn lines_named(key: &Bytes) -> RangeInclusive<Line> {
    (key.clone(), 0, false)..=(key.clone(), u8::MAX, true)
}

pub(crate) fn reads_stream(wait: &Wait) -> bool {
    let name = wait.run.commands.iter().flatten().next();
    name.is_some_and(|name| matches!(name.first(), Some(b'x' | b'X')))
}

pub(crate) fn lines_of(wait: &Wait) -> impl Iterator<Item = Line> {
    sources(wait)
        .iter()
        .map(|key| (key.clone(), wait.database, reads_stream(wait)))
}

/// When a client's first wait reached this leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// The number of waits that had arrived, including this one.
    pub(crate) number: u64,
    pub(crate) at_us: u64,
}

#[derive(Debug)]
pub(crate) struct BlockedClient {
    pub(crate) arrival: Arrival,
    pub(crate) wait: Arc<Wait>,
    pub(crate) read: PendingRead,
}

#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) wait: Arc<Wait>,
    pub(crate) arrival: Arrival,
    pub(crate) until_us: u64,
    /// The client's node, unless it is this one.
    pub(crate) store: Option<StoreId>,
    pop: Pop,
}

impl Reservation {
    pub(crate) fn new(client: &BlockedClient, now_us: u64) -> Self {
        Self {
            wait: Arc::clone(&client.wait),
            arrival: client.arrival,
            until_us: now_us + RESERVATION_US,
            store: match client.read.waiter {
                Waiter::Peer { store, .. } => Some(store),
                _ => None,
            },
            pop: Pop::Awaited,
        }
    }
}

/// How far a reservation's pop has got.
#[derive(Debug)]
enum Pop {
    /// It has not arrived.
    Awaited,
    /// It is kept here, until no earlier reservation holds it up.
    Waiting(Box<QueuedWrite>),
    /// It has left for the leader's main queue or lock queue.
    Passed,
    /// It is in the log.
    Proposed,
}

#[derive(Debug, Default)]
pub(crate) struct Reservations {
    /// The reservations, oldest first.
    given: Vec<Reservation>,
    /// Waiting pops whose reservation has ended.
    freed: Vec<QueuedWrite>,
}

impl Reservations {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.given.is_empty() && self.freed.is_empty()
    }

    pub(crate) fn given(&self) -> &[Reservation] {
        &self.given
    }

    pub(crate) fn give(&mut self, reservation: Reservation) {
        self.given.push(reservation);
    }

    /// The reservations whose pop is not in the log yet.
    pub(crate) fn unserved(&self) -> impl Iterator<Item = &Reservation> {
        self.given
            .iter()
            .filter(|reservation| !matches!(reservation.pop, Pop::Proposed))
    }

    /// Records that the write with this seed goes into the log. Returns whether it is the pop for a reservation.
    pub(crate) fn proposed(&mut self, seed: u64) -> bool {
        let is_its = |reservation: &&mut Reservation| {
            reservation.wait.run.seed == seed && matches!(reservation.pop, Pop::Passed)
        };
        self.given
            .iter_mut()
            .find(is_its)
            .map(|reservation| reservation.pop = Pop::Proposed)
            .is_some()
    }

    /// Ends the chosen reservations. Returns their lines.
    pub(crate) fn end(&mut self, which: impl Fn(&Reservation) -> bool) -> Vec<Line> {
        let mut lines = Vec::new();
        for reservation in self.given.extract_if(.., |reservation| which(reservation)) {
            lines.extend(lines_of(&reservation.wait));
            if let Pop::Waiting(pop) = reservation.pop {
                self.freed.push(*pop);
            }
        }
        lines
    }

    /// Keeps a write if it is the pop for a reservation. Returns any other write.
    pub(crate) fn intercept(&mut self, write: QueuedWrite) -> Option<QueuedWrite> {
        let seed = write.op.commands().map(|(_, run)| run.seed);
        let awaits = |reservation: &&mut Reservation| {
            Some(reservation.wait.run.seed) == seed && matches!(reservation.pop, Pop::Awaited)
        };
        let Some(reservation) = self.given.iter_mut().find(awaits) else {
            return Some(write);
        };
        reservation.pop = Pop::Waiting(Box::new(write));
        None
    }

    /// Takes out the pops that no earlier reservation holds up, in order.
    pub(crate) fn take_due(&mut self) -> Vec<QueuedWrite> {
        let mut due = std::mem::take(&mut self.freed);
        let last = self
            .given
            .iter()
            .rposition(|reservation| matches!(reservation.pop, Pop::Waiting(_)));
        let mut taken_lines = BTreeSet::new();
        for reservation in self.given.iter_mut().take(last.map_or(0, |last| last + 1)) {
            let is_first = |wait| lines_of(wait).all(|line| !taken_lines.contains(&line));
            match std::mem::replace(&mut reservation.pop, Pop::Passed) {
                pop @ (Pop::Passed | Pop::Proposed) => reservation.pop = pop,
                Pop::Waiting(pop) if is_first(&reservation.wait) => due.push(*pop),
                pop => {
                    reservation.pop = pop;
                    taken_lines.extend(lines_of(&reservation.wait));
                }
            }
        }
        due
    }

    /// Takes out the pops that have timed out. Their clients keep their reservations, and may send another pop.
    pub(crate) fn take_expired(&mut self, timeouts: Timeouts) -> impl Iterator<Item = QueuedWrite> + use<> {
        let mut expired: Vec<_> = self
            .freed
            .extract_if(.., |pop| pop.has_expired(timeouts))
            .collect();
        for reservation in &mut self.given {
            match std::mem::replace(&mut reservation.pop, Pop::Awaited) {
                Pop::Waiting(pop) if pop.has_expired(timeouts) => expired.push(*pop),
                pop => reservation.pop = pop,
            }
        }
        expired.into_iter()
    }

    /// Ends all reservations, and takes out the waiting pops.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = QueuedWrite> + use<> {
        self.end(|_| true);
        std::mem::take(&mut self.freed).into_iter()
    }
}
