//! Collects a leader's new writes into Raft log entries, until `Store::advance` proposes them.
//!
//! Consecutive small writes of clients share an entry, whichever node they come from. Each keeps its own session and gets
//! its own outcome (S8), so nothing but the cost depends on which writes share one.
//!
//! Blind writes (such as plain SETs) of this node's clients have no session and always succeed. Consecutive ones are packed
//! further, into one operation with one outcome, which spares every replica decoding them one by one.
//!
//! So a SET changes its type on the way. The front end parses it into an `Op::Set` (its *compact form*). If that has no
//! condition and returns no value, the fast path views it as a `BlindWrite`, and a *batch* of those is logged as `Op::Sets`.
//!
//! Codes such as S8 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{BlindWrite, Command, Commands, EntryWriter, Op};

use crate::pending::cost::Cost;
use crate::pending::deadline::Deadline;
use crate::pending::routed::Ticket;
use crate::pending::waiters::{NewWrite, Waiter};

/// Limits that usually keep a shared entry small enough to be applied on the reactor thread: its size, and the sum of
/// its writes' [weights](quorate_proto::properties::weight_in_shared_entry).
const BYTES_MAX: usize = 32 << 10;
const WEIGHT_MAX: usize = 128;

/// How much earlier than its own deadline a blind write may time out because it is in a batch.
const DEADLINE_SPREAD_US: u64 = 1_000;

#[derive(Default)]
pub(super) struct NewEntries {
    /// The entries that take no more writes.
    sealed: Vec<Bytes>,
    /// The entry after those, unless it is empty.
    open: EntryWriter,
    /// The `stamp_ms` and `behind_ms` that all writes of the open entry have.
    open_times: (u64, Option<u64>),
    open_weight: usize,
    /// The writes in their order, each with the number of entries before its own.
    writes: Vec<(usize, NewWrite)>,
    /// Their estimated cost, in rows (a row is about a microsecond of work).
    rows: u64,
}

impl NewEntries {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.sealed.len() + usize::from(!self.open.is_empty())
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    #[inline]
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Seals the open entry unless a write with these times can join it. `weight` is `None` if the write needs an entry of
    /// its own. Returns the number of entries before the write's.
    #[inline(always)]
    pub(super) fn make_room(&mut self, times: (u64, Option<u64>), weight: Option<usize>) -> usize {
        let joins = weight.is_some_and(|weight| self.open_weight + weight <= WEIGHT_MAX)
            && self.open.bytes() < BYTES_MAX
            && self.open_times == times;
        if !joins {
            self.seal();
            self.open_times = times;
        }
        self.sealed.len()
    }

    /// Adds a command after [`NewEntries::make_room`].
    #[inline]
    pub(super) fn add(&mut self, command: &Command, weight: Option<usize>, write: NewWrite) {
        let Some(weight) = weight else {
            return self.add_alone(command.encode_to_bytes(), write);
        };
        self.open.add(command);
        self.open_weight += weight;
        self.rows += write.cost.rows();
        self.writes.push((self.sealed.len(), write));
    }

    /// Whether a blind write with this deadline may be packed with those before it, if there are any.
    #[inline]
    pub(super) fn can_add_blind_write(&self, deadline: Deadline) -> bool {
        let is_near = |(_, batch): &(usize, NewWrite)| deadline.is_within(DEADLINE_SPREAD_US, batch.deadline);
        !self.open.ends_with_blind_writes() || self.writes.last().is_some_and(is_near)
    }

    /// Adds a blind write after [`NewEntries::make_room`] for a weight of 1. Returns whether it has joined earlier ones.
    #[inline(always)]
    pub(super) fn add_blind_write(
        &mut self,
        (slot, blind): (u16, BlindWrite<'_>),
        ticket: Ticket,
        deadline: Deadline,
    ) -> bool {
        let (joins, cost) = (
            self.open.ends_with_blind_writes(),
            Cost::of_bytes(blind.key.len() + blind.value.len()),
        );
        self.rows += cost.rows();
        self.open.add_blind_write(slot, blind);
        self.open_weight += 1;
        if !joins {
            self.begin_blind_writes(deadline);
        }
        match self
            .writes
            .last_mut()
            .map(|(_, write)| (&mut write.waiter, &mut write.cost))
        {
            Some((Waiter::BlindWrites(tickets), batch_cost)) => {
                tickets.push(ticket);
                batch_cost.add(cost);
            }
            _ => unreachable!("the last operation is a batch of them"),
        }
        joins
    }

    #[inline(never)]
    fn begin_blind_writes(&mut self, deadline: Deadline) {
        let batch = NewWrite {
            waiter: Waiter::BlindWrites(Vec::with_capacity(8)),
            deadline,
            ..NewWrite::own()
        };
        self.writes.push((self.sealed.len(), batch));
    }

    /// Adds an encoded entry with one write.
    pub(super) fn add_alone(&mut self, entry: Bytes, write: NewWrite) {
        self.seal();
        self.rows += write.cost.rows();
        self.writes.push((self.sealed.len(), write));
        self.sealed.push(entry);
    }

    fn seal(&mut self) {
        if !self.open.is_empty() {
            let (stamp_ms, behind_ms) = self.open_times;
            let behind_ms = behind_ms.expect("a cluster that shares entries logs its wall clocks");
            self.sealed.push(self.open.finish(stamp_ms, behind_ms));
            self.open_weight = 0;
        }
    }

    /// The payloads to propose.
    pub(super) fn payloads(&mut self) -> Vec<Bytes> {
        self.seal();
        self.sealed.clone()
    }

    /// Takes out the writes after they were proposed, each with the number of entries before its own.
    pub(super) fn take_proposed(&mut self) -> impl ExactSizeIterator<Item = (usize, NewWrite)> {
        self.sealed.clear();
        self.rows = 0;
        self.writes.drain(..)
    }

    /// Takes out the writes that will not be proposed, with their operations.
    #[cold]
    pub(super) fn take_refused(&mut self) -> Vec<(NewWrite, Op)> {
        self.seal();
        self.rows = 0;
        let entries = std::mem::take(&mut self.sealed);
        let commands = entries.iter().flat_map(Commands::decode);
        let ops = commands.map(|command| command.expect("this store has encoded it").op);
        self.writes.drain(..).map(|(_, write)| write).zip(ops).collect()
    }

    pub(super) fn free_buffers(&mut self) {
        self.sealed.shrink_to_fit();
        self.open.free_buffer();
        self.writes.shrink_to_fit();
    }
}
