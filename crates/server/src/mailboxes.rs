//! The mailboxes through which a node's workers send each other messages and share their connection counts.
//!
//! One lock covers all mailboxes, so the messages that a worker sends together reach all receivers at the same moment.
//! That gives causal order: no consequence of a message can overtake it on the way to a third worker (K4). The lock is
//! held only to move the messages of one event-loop turn.
//!
//! Codes such as K4 name rules in `docs/internals/rules.md`.

use std::sync::Arc;

use mio::Waker;
use parking_lot::{Mutex, MutexGuard};
use quorate_store::Worker;

/// A worker counts as stuck if a message has waited in its mailbox for this long.
const STUCK_US: u64 = 1_000_000;

/// The most connections beyond the node's limit that may be in transit to one worker.
const BEYOND_MAX: u64 = 16;

/// Declares the fields of a `Tally`, and how two are added.
macro_rules! tally {
    ($($(#[doc = $text:literal])* $field:ident,)+) => {
        /// The counters of one worker, or the sum for several.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub(crate) struct Tally {
            $($(#[doc = $text])* pub(crate) $field: u64,)+
        }

        impl Tally {
            pub(crate) fn plus(self, other: &Self) -> Self {
                Self { $($field: self.$field + other.$field,)+ }
            }
        }
    };
}

tally! {
    /// Connections that are open; open and not refused; waiting in a blocking command.
    open,
    served,
    blocked,
    /// Connections that track keys for client-side caching.
    tracking,
    /// Connections that may not have logged in.
    newcomers,
    /// Totals since the start.
    accepted,
    refused,
    commands,
    bytes_in,
    bytes_out,
    /// During shutdown: workers that still lead a shard; that wait only for other workers; that have ended.
    leading,
    done,
    ended,
}

struct Mailbox<M> {
    messages: Vec<M>,
    /// When the oldest waiting message was sent.
    since_us: u64,
    /// The worker is blocked in its poll, so the next message must wake it.
    is_asleep: bool,
    tally: Tally,
    /// The total number of connections that were assigned to the worker.
    assigned: u64,
}

impl<M> Mailbox<M> {
    fn in_transit(&self) -> u64 {
        self.assigned
            .saturating_sub(self.tally.accepted + self.tally.refused)
    }
}

struct State<M> {
    boxes: Vec<Mailbox<M>>,
    is_closed: bool,
}

impl<M> State<M> {
    fn others(&self, of: Worker) -> Tally {
        of.others()
            .fold(Tally::default(), |sum, other| sum.plus(&self.boxes[other].tally))
    }
}

/// What a worker finds when it checks its mailbox before polling.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MailboxState {
    Empty,
    HasMessages,
    /// The node is ending.
    Closed,
}

/// The worker that gets a new connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Assigned {
    pub(crate) worker: usize,
    /// If false, the worker must close an unauthenticated connection or refuse the new one.
    pub(crate) has_capacity: bool,
}

pub(crate) struct Mailboxes<M> {
    state: Mutex<State<M>>,
    wakers: Vec<Arc<Waker>>,
}

impl<M> Mailboxes<M> {
    /// Creates a mailbox for each worker, given its waker.
    pub(crate) fn new(wakers: Vec<Arc<Waker>>) -> Self {
        let empty = |_| Mailbox {
            messages: Vec::new(),
            since_us: 0,
            is_asleep: false,
            tally: Tally::default(),
            assigned: 0,
        };
        Self {
            state: Mutex::new(State {
                boxes: wakers.iter().map(empty).collect(),
                is_closed: false,
            }),
            wakers,
        }
    }

    /// Sends messages, each paired with the number of the receiving worker.
    pub(crate) fn send(&self, messages: impl Iterator<Item = (usize, M)>, now_us: u64) {
        let mut to_wake = 0_u64;
        let mut state = self.lock();
        for (to, message) in messages {
            let mailbox = &mut state.boxes[to];
            if mailbox.messages.is_empty() {
                mailbox.since_us = now_us;
                to_wake |= u64::from(std::mem::take(&mut mailbox.is_asleep)) << to;
            }
            mailbox.messages.push(message);
        }
        drop(state);
        self.wake(to_wake);
    }

    /// Moves a worker's messages into an empty list. Returns the sum of the other workers' tallies.
    pub(crate) fn take(&self, worker: Worker, into: &mut Vec<M>) -> Tally {
        let mut state = self.lock();
        let mailbox = &mut state.boxes[worker.number];
        mailbox.is_asleep = false;
        std::mem::swap(&mut mailbox.messages, into);
        state.others(worker)
    }

    /// Publishes a worker's tally and checks its mailbox. If the worker `sleeps` next, a new message wakes it.
    pub(crate) fn check(&self, worker: Worker, tally: Tally, sleeps: bool) -> MailboxState {
        let mut state = self.lock();
        let is_closed = state.is_closed;
        let mailbox = &mut state.boxes[worker.number];
        (mailbox.tally, mailbox.is_asleep) = (tally, sleeps);
        match mailbox.messages[..] {
            _ if is_closed => MailboxState::Closed,
            [] => MailboxState::Empty,
            _ => MailboxState::HasMessages,
        }
    }

    /// Finds another worker that has not taken its messages for a long time.
    pub(crate) fn stuck(&self, worker: Worker, now_us: u64) -> Option<usize> {
        let state = self.lock();
        let is_stuck = |mailbox: &Mailbox<M>| {
            !mailbox.messages.is_empty() && mailbox.tally.ended == 0 && now_us > mailbox.since_us + STUCK_US
        };
        worker
            .others()
            .find(|other| !state.is_closed && is_stuck(&state.boxes[*other]))
    }

    /// Chooses the worker for a new connection: the one with the fewest connections or, if the node already has `most`,
    /// one that may have an unauthenticated connection to evict. Called by the first worker, with its current tally.
    pub(crate) fn assign(&self, own: Tally, most: u64) -> Assigned {
        let boxes = &mut self.lock().boxes;
        boxes[0].tally = own;
        let load = |worker: &usize| boxes[*worker].tally.served + boxes[*worker].in_transit();
        let has_capacity = (0..boxes.len()).map(|worker| load(&worker)).sum::<u64>() < most;
        let may_evict = |worker: &usize| {
            let mailbox = &boxes[*worker];
            mailbox.tally.newcomers > 0 && mailbox.in_transit() < BEYOND_MAX
        };
        // In a tie the first worker loses, since it also handles the peers.
        let workers = (0..boxes.len()).rev();
        let worker = if has_capacity {
            workers.min_by_key(load)
        } else {
            workers
                .filter(may_evict)
                .max_by_key(|worker| boxes[*worker].tally.newcomers)
        };
        let worker = worker.unwrap_or(0);
        boxes[worker].assigned += 1;
        Assigned { worker, has_capacity }
    }

    /// Makes all workers end when they next check their mailbox.
    pub(crate) fn close(&self) {
        self.lock().is_closed = true;
        self.wake(u64::MAX);
    }

    /// Wakes the workers whose bits are set.
    fn wake(&self, workers: u64) {
        for (_, waker) in self
            .wakers
            .iter()
            .enumerate()
            .filter(|(at, _)| workers >> at & 1 == 1)
        {
            // If this fails, the worker finds its messages at its next tick.
            let _ = waker.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<M>> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mio::{Events, Poll, Token};

    use super::*;

    fn mailboxes() -> (Mailboxes<u8>, [Poll; 3]) {
        let polls = [(); 3].map(|()| Poll::new().unwrap());
        let wakers = polls
            .iter()
            .map(|poll| Arc::new(Waker::new(poll.registry(), Token(0)).unwrap()));
        (Mailboxes::new(wakers.collect()), polls)
    }

    fn worker(number: usize) -> Worker {
        Worker { number, count: 3 }
    }

    fn is_woken(poll: &mut Poll) -> bool {
        let mut events = Events::with_capacity(1);
        poll.poll(&mut events, Some(Duration::ZERO)).unwrap();
        !events.is_empty()
    }

    #[test]
    fn messages_keep_their_order_and_wake_only_a_sleeping_worker() {
        let (mailboxes, mut polls) = mailboxes();
        assert_eq!(
            mailboxes.check(worker(1), Tally::default(), true),
            MailboxState::Empty
        );
        mailboxes.send([(1, 7), (2, 8), (1, 9)].into_iter(), 0);
        assert_eq!(polls.each_mut().map(is_woken), [false, true, false]);
        assert_eq!(
            mailboxes.check(worker(2), Tally::default(), true),
            MailboxState::HasMessages
        );
        let mut messages = Vec::new();
        mailboxes.take(worker(1), &mut messages);
        assert_eq!(messages, [7, 9]);

        assert_eq!(mailboxes.stuck(worker(0), STUCK_US), None);
        assert_eq!(mailboxes.stuck(worker(0), STUCK_US + 1), Some(2));
        mailboxes.close();
        assert_eq!(mailboxes.stuck(worker(0), STUCK_US + 1), None);
        assert_eq!(
            mailboxes.check(worker(2), Tally::default(), true),
            MailboxState::Closed
        );
    }

    #[test]
    fn connections_in_transit_count_against_the_limit() {
        let (mailboxes, _polls) = mailboxes();
        let assign = || {
            let Assigned { worker, has_capacity } = mailboxes.assign(Tally::default(), 4);
            (worker, has_capacity)
        };
        assert_eq!(
            [(); 4].map(|()| assign()),
            [(2, true), (1, true), (0, true), (2, true)]
        );
        let with_a_stranger = Tally {
            accepted: 1,
            served: 1,
            newcomers: 1,
            ..Tally::default()
        };
        mailboxes.check(worker(1), with_a_stranger, false);
        assert!((0..BEYOND_MAX).all(|_| assign() == (1, false)));
        assert_eq!(assign(), (0, false));
    }
}
