//! The memory budget that all client connections of a node share: the setting `clients_bytes_max`.
//!
//! Each connection has an [`Account`], in which it reports what it holds, and reserves memory for the answer to a read
//! before the read is sent. The fuller the budget, the less a connection may do:
//!
//! | in use | beyond that |
//! | --- | --- |
//! | 1/4 | Empty buffers are freed, and a read reserves only what its answer is expected to take. |
//! | 3/8 | Long answers wait in a first-in, first-out queue, which may fill the budget up to 5/8. |
//! | 3/4 | Connections have very little in flight and unsent. Their allowance shrinks gradually up to here. |
//! | 7/8 | Large commands wait for their turn before they are read. Those that cannot, such as the parts of a transaction, are refused. |
//! | all | The server closes the connection that holds the most. |
//!
//! The gaps keep one kind of load from starving another. Small commands with short replies always run.
//!
//! A *huge* reply may overdraw the budget without closing a connection. The reply to a write cannot wait for memory, and a
//! client that reads it has done nothing wrong. The allocator can keep such a block in a file. Other huge commands and
//! answers wait until it is sent. For shorter ones, all huge replies together count as at most a quarter of the budget.
//!
//! A reservation or a large command that must wait gets a *ticket*: its number in its queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::{Mutex, MutexGuard};

/// Accounts round down to a multiple of this, so that small commands do not write to counters that all workers share.
pub(super) const UNIT_BYTES: usize = 2 << 10;
/// What a connection may have in flight, and unsent, however full the budget is.
const ALLOWANCE_MIN: usize = 16 << 10;
/// A reply is huge if it takes more than this part (1/n) of the budget.
const HUGE_PART: usize = 16;
/// Huge replies may overdraw the budget by so many times its size.
const OVERDRAFT_TIMES: usize = 8;

/// The memory budget of a node's client connections.
#[derive(Debug)]
pub struct ClientMemory {
    max: usize,
    /// The sum of all accounts, and of the grants that they have not collected yet.
    used: AtomicUsize,
    /// The part of `used` that is freed as soon as clients read their replies.
    replies: AtomicUsize,
    /// The part of `used` that is huge replies, or reservations for them.
    huge: AtomicUsize,
    /// See [`ClientMemory::crowded_out`].
    crowded_out: AtomicUsize,
    queue: Mutex<Queue>,
    /// The part of `used` that only clients can free: their open transactions.
    lasting: AtomicUsize,
    /// See [`ClientMemory::set_node_room`].
    node_room: AtomicUsize,
    commands: Mutex<Commands>,
}

/// The large commands that wait until they may be read.
#[derive(Debug, Default)]
struct Commands {
    /// With the bytes that each needs.
    tickets: BTreeMap<u64, usize>,
    last_ticket: u64,
    /// Commands with this ticket or a lower one have waited too long. They are refused unless they fit at their next try.
    refused_through: u64,
}

/// What becomes of a large command whose arguments have not been read yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Turn {
    Read,
    Wait,
    Refuse,
}

/// The reservations that wait for memory.
#[derive(Debug, Default)]
struct Queue {
    /// The bytes by ticket. A ticket that is no longer here has been granted.
    waiting: BTreeMap<u64, usize>,
    last_ticket: u64,
}

impl ClientMemory {
    /// A budget of `max` bytes.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            used: AtomicUsize::new(0),
            replies: AtomicUsize::new(0),
            huge: AtomicUsize::new(0),
            crowded_out: AtomicUsize::new(0),
            queue: Mutex::default(),
            lasting: AtomicUsize::new(0),
            node_room: AtomicUsize::new(usize::MAX),
            commands: Mutex::default(),
        })
    }

    /// The size of the budget in bytes.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        self.max
    }

    /// The bytes that are held or reserved.
    #[must_use]
    #[inline]
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    #[inline]
    pub(super) fn is_plentiful(&self) -> bool {
        self.used() < self.max / 4
    }

    /// Whether connections must make do with the least memory that lets them progress.
    #[must_use]
    #[inline]
    pub fn is_scarce(&self) -> bool {
        self.used() >= self.max / 4 * 3
    }

    /// Whether more than the budget is in use, so that no client may leave its replies unread.
    #[must_use]
    #[inline]
    pub fn is_overdrawn(&self) -> bool {
        self.used() > self.max
    }

    /// Whether connections must be closed at once.
    #[must_use]
    #[inline]
    pub fn is_exceeded(&self) -> bool {
        let overdraft = || (self.huge.load(Relaxed)).min(self.max.saturating_mul(OVERDRAFT_TIMES));
        self.is_overdrawn() && self.used().saturating_sub(overdraft()) > self.max
    }

    #[inline]
    pub(super) fn is_huge(&self, reply_bytes: usize) -> bool {
        reply_bytes > self.max / HUGE_PART
    }

    /// The bytes in use that a command or an answer of this length need not reckon with.
    fn disregarded_by(&self, bytes: usize) -> usize {
        match self.is_huge(bytes) {
            true => 0,
            false => self.huge.load(Relaxed).saturating_sub(self.max / 4),
        }
    }

    /// Tells how many bytes of large commands the node as a whole has room for. Further ones wait. Returns what was left of the last figure.
    #[inline]
    pub fn set_node_room(&self, bytes: usize) -> usize {
        self.node_room.swap(bytes, Relaxed)
    }

    /// The ticket of the large command that is next, if any waits. Commands with this or a lower ticket may try again.
    #[must_use]
    pub fn next_command(&self) -> Option<u64> {
        let commands = self.commands.lock();
        (commands.tickets.keys().next()).map(|first| commands.refused_through.max(*first))
    }

    /// The bytes that the next large command waits for, or 0.
    #[must_use]
    pub fn next_command_bytes(&self) -> usize {
        self.commands.lock().tickets.values().next().copied().unwrap_or(0)
    }

    /// Ends the wait of all large commands, because the memory is held by clients that do not go on.
    pub fn refuse_waiting_commands(&self) {
        let mut commands = self.commands.lock();
        commands.refused_through = commands.last_ticket;
    }

    /// How often a command was refused while unsent replies took a considerable part of the budget.
    #[must_use]
    pub fn crowded_out(&self) -> usize {
        self.crowded_out.load(Relaxed)
    }

    /// The bytes that one connection may have in flight, and unsent.
    #[inline]
    pub(super) fn allowance(&self) -> usize {
        ((self.max / 4 * 3).saturating_sub(self.used()) / 8).max(ALLOWANCE_MIN)
    }

    /// The length up to which an answer with `ahead` requests before it needs no reservation.
    pub(super) fn short_answer_bytes(&self, ahead: u32) -> usize {
        ((self.max >> 15) / (1 + ahead as usize)).max(512)
    }

    /// What a read reserves although no such answer is expected. This spends idle memory to save a second attempt.
    pub(super) fn margin(&self, ahead: u32) -> usize {
        match ahead {
            _ if !self.is_plentiful() => 0,
            0 => ((self.max / 8).saturating_sub(self.used()) / 8).max(self.max >> 13),
            _ => self.max >> 13,
        }
    }

    /// Takes memory for an answer, if `fits` agrees when it is told the bytes in use and the replies' part of them.
    fn take(&self, bytes: usize, fits: impl Fn(usize, usize) -> bool) -> bool {
        let add = |used: usize| {
            let counted = used.saturating_sub(self.disregarded_by(bytes));
            fits(counted, self.replies.load(Relaxed)).then_some(used + bytes)
        };
        // Counted first, or another worker could find the budget exceeded.
        if self.is_huge(bytes) {
            self.huge.fetch_add(bytes, Relaxed);
        }
        let is_taken = self.used.try_update(Relaxed, Relaxed, add).is_ok();
        if is_taken {
            self.replies.fetch_add(bytes, Relaxed);
        } else if self.is_huge(bytes) {
            self.huge.fetch_sub(bytes, Relaxed);
        }
        is_taken
    }

    /// Whether this usage is within what reservations may reach without queueing. Replies have a share of their own,
    /// because memory that holds something else, such as an open transaction, may never be freed.
    fn is_low(&self, used: usize, replies: usize) -> bool {
        used <= self.max / 8 * 3 || replies <= self.max / 16
    }

    /// Grants the waiting reservations that fit, in their order. Returns the first ticket that still waits.
    pub fn grant(&self) -> Option<u64> {
        let mut queue = self.queue();
        loop {
            let first = queue.waiting.first_entry()?;
            let bytes = *first.get();
            // At low usage any size is granted, so reservations that do not queue cannot starve a large one.
            let fits = |used, replies| self.is_low(used, replies) || used + bytes <= self.max / 8 * 5;
            if !self.take(bytes, fits) {
                return Some(*first.key());
            }
            first.remove();
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

/// One connection's part of the budget. Dropping it gives all of that back.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) memory: Arc<ClientMemory>,
    /// What this account has added to the counters of the same names.
    used: usize,
    replies: usize,
    huge: usize,
    /// The ticket and the bytes of a reservation in the queue.
    waiting: Option<(u64, usize)>,
    /// The bytes that the queue has granted, until reads take them.
    granted: usize,
    lasting: usize,
    /// The ticket of a large command that waits.
    command: Option<u64>,
}

impl Account {
    pub(super) fn new(memory: Arc<ClientMemory>) -> Self {
        Self {
            memory,
            used: 0,
            replies: 0,
            huge: 0,
            waiting: None,
            granted: 0,
            lasting: 0,
            command: None,
        }
    }

    /// Replaces the account's balance. `replies`, `lasting` and `huge` are the parts of `used` that [`ClientMemory`] also
    /// counts by themselves. Returns the bytes that now count against the budget.
    #[inline]
    pub(super) fn report(&mut self, used: usize, replies: usize, lasting: usize, huge: usize) -> usize {
        debug_assert!(replies <= used, "replies take {replies} of {used} bytes");
        let set = |counter: &AtomicUsize, own: &mut usize, bytes: usize| {
            let bytes = bytes / UNIT_BYTES * UNIT_BYTES;
            if bytes != *own {
                let before = counter.fetch_add(bytes.wrapping_sub(*own), Relaxed);
                debug_assert!(before >= *own, "an account has {own} of {before} bytes");
                *own = bytes;
            }
        };
        let huge = huge
            + if self.memory.is_huge(self.granted) {
                self.granted
            } else {
                0
            };
        // `huge` rises before `used` and falls after it, so that other workers never find the budget exceeded in between.
        if huge > self.huge {
            set(&self.memory.huge, &mut self.huge, huge);
        }
        set(&self.memory.used, &mut self.used, used + self.granted);
        set(&self.memory.huge, &mut self.huge, huge);
        set(&self.memory.replies, &mut self.replies, replies + self.granted);
        set(&self.memory.lasting, &mut self.lasting, lasting);
        self.used
    }

    /// Reserves memory for a large command, if it fits. The caller includes it in its further reports.
    pub(super) fn admit(&mut self, bytes: usize) -> bool {
        let memory = &*self.memory;
        let used_max = memory.max / 8 * 7 + memory.disregarded_by(bytes);
        let add = |used: usize| Some(used + bytes).filter(|used| *used <= used_max);
        let fits = memory.used.try_update(Relaxed, Relaxed, add).is_ok();
        if fits {
            self.used += bytes;
        } else if memory.replies.load(Relaxed) > memory.max / 4 {
            memory.crowded_out.fetch_add(1, Relaxed);
        }
        fits
    }

    /// Like [`Self::admit`], for a connection that holds so little that it can wait. It asks again when it is
    /// [next](ClientMemory::next_command).
    pub(super) fn admit_in_turn(&mut self, bytes: usize) -> Turn {
        let memory = Arc::clone(&self.memory);
        let mut commands = memory.commands.lock();
        let is_next = commands
            .tickets
            .keys()
            .next()
            .is_none_or(|first| Some(*first) == self.command);
        let is_overdue = self
            .command
            .is_some_and(|ticket| ticket <= commands.refused_through);
        let is_futile = memory.lasting.load(Relaxed) + bytes > memory.max / 8 * 7;
        let room = memory.node_room.load(Relaxed);
        let turn = if (is_overdue || is_next && bytes <= room) && self.admit(bytes) {
            memory.node_room.store(room.saturating_sub(bytes), Relaxed);
            Turn::Read
        } else if is_overdue || is_futile {
            Turn::Refuse
        } else {
            Turn::Wait
        };
        if turn != Turn::Wait {
            self.command.take().map(|ticket| commands.tickets.remove(&ticket));
        } else if self.command.is_none() {
            commands.last_ticket += 1;
            let ticket = *self.command.insert(commands.last_ticket);
            commands.tickets.insert(ticket, bytes);
        }
        turn
    }

    /// The ticket of the large command that waits.
    #[inline]
    pub(super) fn command_ticket(&self) -> Option<u64> {
        self.command
    }

    /// Gives up the place of the large command that waits.
    pub(super) fn leave_commands(&mut self) {
        if let Some(ticket) = self.command.take() {
            self.memory.commands.lock().tickets.remove(&ticket);
        }
    }

    /// Reserves memory for an answer, if it was granted or needs no queueing. The caller includes it in its further reports.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        if let Some(left) = self.granted.checked_sub(bytes) {
            self.granted = left;
            return true;
        }
        let fits = |used, replies| self.memory.is_low(used + bytes, replies + bytes);
        let is_reserved = self.memory.take(bytes, fits);
        if is_reserved {
            self.collect(bytes);
        }
        is_reserved
    }

    /// Makes memory that was [taken](ClientMemory::take) a part of this account.
    #[inline]
    fn collect(&mut self, bytes: usize) {
        self.used += bytes;
        self.replies += bytes;
        if self.memory.is_huge(bytes) {
            self.huge += bytes;
        }
    }

    /// Puts a reservation into the queue. What is left of an earlier grant is given up, because others may wait for it.
    pub(super) fn wait_for(&mut self, bytes: usize) {
        assert!(self.waiting.is_none(), "an account has one place in the queue");
        self.granted = 0;
        let mut queue = self.memory.queue();
        queue.last_ticket += 1;
        let ticket = queue.last_ticket;
        queue.waiting.insert(ticket, bytes);
        self.waiting = Some((ticket, bytes));
    }

    #[inline]
    pub(super) fn ticket(&self) -> Option<u64> {
        self.waiting.map(|(ticket, _)| ticket)
    }

    /// Leaves the queue, and collects the reservation if it has been granted.
    pub(super) fn stop_waiting(&mut self) {
        if let Some((ticket, bytes)) = self.waiting.take()
            && self.memory.queue().waiting.remove(&ticket).is_none()
        {
            self.collect(bytes);
            self.granted = bytes;
        }
    }

    /// Gets the waiting reservation out of turn, if it fits into a further 16th of the budget.
    pub(super) fn overtake(&mut self) -> bool {
        let Some((ticket, bytes)) = self.waiting else {
            return false;
        };
        let (memory, mut queue) = (&self.memory, self.memory.queue());
        let fits = |used, _| bytes <= memory.max / 16 && used + bytes <= memory.max / 16 * 11;
        if queue.waiting.contains_key(&ticket) && !memory.take(bytes, fits) {
            return false;
        }
        queue.waiting.remove(&ticket);
        drop(queue);
        self.stop_waiting();
        true
    }

    /// Gives up a reservation that was put into the queue, granted or not.
    pub(super) fn cancel(&mut self) {
        self.stop_waiting();
        self.granted = 0;
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.cancel();
        self.leave_commands();
        self.report(0, 0, 0, 0);
    }
}
