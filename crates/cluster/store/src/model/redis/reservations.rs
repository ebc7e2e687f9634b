//! Reservations keep blocked clients first come, first served between their wake-up and their pop (rules W).
//!
//! A woken client has a reservation until its pop is applied. Clients are woken together, and their pops arrive in any
//! order. So each pop waits for those with earlier reservations on the same keys. Otherwise a command that takes
//! several elements could take those meant for others.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::waits::sources;
use quorate_proto::Wait;
use quorate_storage::StoreId;

use crate::pending::waiters::QueuedWrite;
use crate::pending::waiting::Timeouts;

/// A key and its database, which identify a line of blocked clients.
pub(super) type Line = (Bytes, u8);

pub(super) fn lines_of(wait: &Wait) -> impl Iterator<Item = Line> {
    sources(wait).iter().map(|key| (key.clone(), wait.database))
}

#[derive(Debug)]
pub(super) struct Reservation {
    pub(super) wait: Arc<Wait>,
    pub(super) until_us: u64,
    /// The client's node, unless it is this one.
    pub(super) store: Option<StoreId>,
    pop: Pop,
}

#[derive(Debug)]
enum Pop {
    Awaited,
    Waiting(Box<QueuedWrite>),
    Passed,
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

    pub(super) fn given(&self) -> &[Reservation] {
        &self.given
    }

    pub(super) fn give(&mut self, wait: Arc<Wait>, until_us: u64, store: Option<StoreId>) {
        self.given.push(Reservation {
            wait,
            until_us,
            store,
            pop: Pop::Awaited,
        });
    }

    /// Ends the chosen reservations. Returns their lines.
    pub(super) fn end(&mut self, which: impl Fn(&Reservation) -> bool) -> Vec<Line> {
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
                Pop::Passed => {}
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
    pub(super) fn take_expired(&mut self, timeouts: Timeouts) -> impl Iterator<Item = QueuedWrite> + use<> {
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
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = QueuedWrite> + use<> {
        self.end(|_| true);
        std::mem::take(&mut self.freed).into_iter()
    }
}
