//! The reply queue: a connection's commands in flight, in the order in which their replies must be sent.
//!
//! Requests complete in any order, but RESP replies must follow the order of the commands. So each request gets an
//! entry at the tail of this queue, and replies leave from its head. Entries have consecutive ids; an entry's id is the
//! lower half of its request's id, and its index is `id - head`. A command with several requests keeps its state in the
//! entry of the first, to which the other entries refer.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::Answer;

use super::pipeline::Footprint;
use super::reply::Shape;
use super::reply::long::LongReply;
use super::reply::muting::Muting;
use super::sending::Running;
use crate::command_stats::CommandCounters;
use crate::latency::{Answered, Call};
use crate::wire::Protocol;

/// The state of one request, or a reply that waits for earlier ones.
#[derive(Debug)]
pub(crate) enum Entry {
    /// A command with one request, which is in flight.
    Single {
        /// How its answer becomes the reply.
        shape: Shape,
        /// The protocol when the command arrived. A later HELLO must not change its reply.
        protocol: Protocol,
        /// The slot of the key, for MOVED.
        slot: u16,
        write: bool,
    },
    /// A command with one request, which has its answer and waits for earlier replies.
    Answered {
        /// How its answer becomes the reply.
        shape: Shape,
        /// The protocol when the command arrived.
        protocol: Protocol,
        answer: Answer,
    },
    /// An encoded reply that waits for earlier ones.
    Encoded(Bytes),
    /// A command whose reply is streamed in parts.
    Long(Box<LongReply>),
    /// The answers of a multi-step command that replies with an array, while they wait for earlier replies.
    Array(Protocol, Vec<Answer>),
    /// A command with several requests. This is also the entry of the first request.
    MultiStep(Box<Running>),
    /// A later request of a multi-step command.
    Part {
        /// The id of the command's entry.
        command_id: u32,
        /// The index by which the command knows the request.
        index: u32,
    },
    /// A command that the driver (the server's event loop) answers.
    Node(Protocol),
    /// A command that blocks the connection.
    Blocked(Protocol),
    /// Finished, without a reply of its own.
    Vacant,
}

/// The entries, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ReplyQueue {
    /// The id of the oldest entry. Ids wrap around.
    head: u32,
    entries: VecDeque<Item>,
    /// A counter for the ids of requests that have no entry.
    detached: u32,
    /// How many reads were served at once and written straight to the output, without an entry. Wraps around.
    pub(super) bypassed: u32,
    /// The sums of the entries' fields of the same names.
    bytes: usize,
    parsed: usize,
    reserved: usize,
    /// How many entries had their reply from the start, such as QUEUED.
    immediate: usize,
    /// Commands whose replies are ready, until the driver takes them for the latency metrics.
    pub(crate) answered: Answered,
    pub(crate) muting: Muting,
}

#[derive(Debug)]
struct Item {
    entry: Entry,
    /// The length of the entry's command and answers.
    bytes: usize,
    /// The further memory of a command with many arguments, or of the transaction behind an EXEC.
    parsed: u32,
    /// The memory that is reserved for the answer, until that arrives.
    reserved: u32,
    is_immediate: bool,
    /// Set in the first entry of a command that is timed.
    call: Option<Call>,
    counters: Option<CommandCounters>,
    /// Set until the entry's request has an outcome.
    footprint: Option<Footprint>,
}

impl ReplyQueue {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The number of entries whose replies come from elsewhere, and may be long.
    pub(crate) fn requests(&self) -> usize {
        self.entries.len() - self.immediate
    }

    pub(crate) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
        self.answered.free_buffer();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The length of the commands in flight, and of the answers that wait for earlier replies.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// [`ReplyQueue::bytes`], and the memory of the parsed commands.
    pub(crate) fn memory(&self) -> usize {
        self.bytes + self.parsed
    }

    /// What each entry holds or has reserved.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = usize> {
        self.entries
            .iter()
            .map(|item| item.bytes + item.reserved as usize)
    }

    /// The memory of the queue itself.
    pub(crate) fn overhead(&self) -> usize {
        self.entries.capacity() * size_of::<Item>()
    }

    /// The memory that is reserved for answers.
    pub(crate) fn reserved(&self) -> usize {
        self.reserved
    }

    /// The length of the long answer that is being moved to the output, if there is one.
    pub(crate) fn streamed_bytes(&self) -> usize {
        let streamed = self
            .entries
            .front()
            .filter(|item| matches!(item.entry, Entry::Long(_)));
        streamed.map_or(0, |item| item.bytes)
    }

    /// The id that the next entry will get.
    pub(crate) fn next(&self) -> u32 {
        self.head.wrapping_add(self.entries.len() as u32)
    }

    /// Appends an entry, and returns its id.
    pub(crate) fn push(&mut self, entry: Entry) -> u32 {
        let entry_id = self.next();
        let is_immediate = matches!(entry, Entry::Encoded(_));
        self.immediate += usize::from(is_immediate);
        self.entries.push_back(Item {
            entry,
            is_immediate,
            bytes: 0,
            parsed: 0,
            reserved: 0,
            call: None,
            counters: None,
            footprint: None,
        });
        entry_id
    }

    /// Appends the entry for a later request of a multi-step command, and returns its id.
    pub(crate) fn push_part(&mut self, command_id: u32, index: usize) -> u32 {
        self.push(Entry::Part {
            command_id,
            index: index as u32,
        })
    }

    /// Replaces an entry's state. Does nothing if the entry is gone.
    pub(crate) fn replace(&mut self, entry_id: u32, new: Entry) {
        if let Some(entry) = self.get_mut(entry_id) {
            *entry = new;
        }
    }

    /// Whether one of the commands blocks the connection.
    pub(crate) fn has_blocked(&self) -> bool {
        self.entries
            .iter()
            .any(|item| matches!(item.entry, Entry::Blocked(_)))
    }

    /// Accounts for memory that is used as long as the entry exists. Does nothing if the entry is gone.
    pub(crate) fn add_bytes(&mut self, entry_id: u32, bytes: usize) {
        if let Some(item) = self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize) {
            item.bytes += bytes;
            self.bytes += bytes;
        }
    }

    /// Like [`ReplyQueue::add_bytes`], for the memory of parsed commands.
    pub(crate) fn add_parsed(&mut self, entry_id: u32, bytes: usize) {
        if let Some(item) = self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize) {
            let bytes = bytes.min((u32::MAX - item.parsed) as usize);
            item.parsed += bytes as u32;
            self.parsed += bytes;
        }
    }

    /// Replaces the reservation for an entry's answer. Does nothing if the entry is gone.
    pub(crate) fn set_reserved(&mut self, entry_id: u32, bytes: u32) {
        if let Some(item) = self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize) {
            self.reserved -= std::mem::replace(&mut item.reserved, bytes) as usize;
            self.reserved += bytes as usize;
        }
    }

    /// Times a command until its first entry leaves the queue. A command that was answered at once has no entry.
    #[inline]
    pub(crate) fn time(&mut self, entry_id: u32, call: Call) {
        match self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize) {
            Some(item) => item.call = Some(call),
            None => self.answered.push(call),
        }
    }

    /// Stores a command's counters in its first entry. Returns whether that entry exists.
    pub(crate) fn count(&mut self, entry_id: u32, counters: CommandCounters) -> bool {
        let Some(item) = self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize) else {
            return false;
        };
        item.counters = Some(counters);
        true
    }

    pub(crate) fn get_mut(&mut self, entry_id: u32) -> Option<&mut Entry> {
        let item = self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize)?;
        Some(&mut item.entry)
    }

    /// Replaces the footprint of an entry, if the entry exists, and returns the old one.
    #[inline]
    pub(crate) fn swap_footprint(
        &mut self,
        entry_id: u32,
        footprint: Option<Footprint>,
    ) -> Option<Footprint> {
        let item = self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize)?;
        std::mem::replace(&mut item.footprint, footprint)
    }

    /// The footprint of an entry whose request has no outcome yet.
    #[inline]
    pub(crate) fn footprint(&self, entry_id: u32) -> Option<Footprint> {
        self.entries
            .get(entry_id.wrapping_sub(self.head) as usize)?
            .footprint
    }

    /// Like [`Self::footprint`], if that request is the only one of its command.
    #[inline]
    pub(crate) fn footprint_of_command(&self, entry_id: u32) -> Option<Footprint> {
        let item = self.entries.get(entry_id.wrapping_sub(self.head) as usize)?;
        item.footprint
            .filter(|_| matches!(item.entry, Entry::Single { .. }))
    }

    /// The id of the first entry of the command that has this one.
    pub(crate) fn command_of(&self, entry_id: u32) -> u32 {
        match self.entries.get(entry_id.wrapping_sub(self.head) as usize) {
            Some(Item {
                entry: Entry::Part { command_id, .. },
                ..
            }) => *command_id,
            _ => entry_id,
        }
    }

    /// The footprints of this entry and the later ones with their ids, in order.
    pub(crate) fn footprints_from(&self, entry_id: u32) -> impl Iterator<Item = (u32, Footprint)> {
        let all = self.entries.iter().enumerate();
        all.skip(entry_id.wrapping_sub(self.head) as usize)
            .filter_map(|(at, item)| Some((self.head.wrapping_add(at as u32), item.footprint?)))
    }

    /// The footprints of the earlier entries with their ids, nearest first.
    pub(crate) fn footprints_before(&self, entry_id: u32) -> impl Iterator<Item = (u32, Footprint)> {
        let before = self
            .entries
            .iter()
            .take(entry_id.wrapping_sub(self.head) as usize)
            .enumerate();
        before
            .rev()
            .filter_map(|(at, item)| Some((self.head.wrapping_add(at as u32), item.footprint?)))
    }

    /// Whether an entry exists and is not vacant.
    pub(crate) fn awaits(&mut self, entry_id: u32) -> bool {
        !matches!(self.get_mut(entry_id), None | Some(Entry::Vacant))
    }

    /// An id for a request that has no entry. It is far from the ids of the entries, and differs from recent ids of
    /// this kind.
    pub(crate) fn detached_id(&mut self) -> u32 {
        self.detached = (self.detached + 1) % (1 << 30);
        self.head.wrapping_add(1 << 31).wrapping_add(self.detached)
    }

    pub(crate) fn has(&self, entry_id: u32) -> bool {
        (entry_id.wrapping_sub(self.head) as usize) < self.entries.len()
    }

    /// Whether the entry is the oldest, so that its reply may be sent.
    pub(crate) fn is_head(&self, entry_id: u32) -> bool {
        entry_id == self.head && !self.entries.is_empty()
    }

    /// The id of the oldest entry.
    pub(crate) fn first(&self) -> u32 {
        self.head
    }

    pub(crate) fn head(&self) -> Option<&Entry> {
        self.entries.front().map(|item| &item.entry)
    }

    pub(crate) fn head_mut(&mut self) -> Option<&mut Entry> {
        self.entries.front_mut().map(|item| &mut item.entry)
    }

    /// Removes the oldest entry, and returns its command's counters.
    pub(crate) fn pop(&mut self) -> Option<CommandCounters> {
        let item = self.entries.pop_front()?;
        self.head = self.head.wrapping_add(1);
        self.bytes -= item.bytes;
        self.parsed -= item.parsed as usize;
        self.reserved -= item.reserved as usize;
        self.immediate -= usize::from(item.is_immediate);
        if let Some(call) = item.call {
            self.answered.push(call);
        }
        item.counters
    }
}
