//! The commands of a connection that are under way, in the order of their replies.
//!
//! Every request has a number, and its place in the ring is `number - head`. A command of several requests keeps its
//! state at the place of the first one. The other places refer to it.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::Answer;

use super::pipeline::Footprint;
use super::reply::Shape;
use super::reply::long::LongReply;
use super::reply::muting::Muting;
use super::scatter_gather::Group;
use crate::command_stats::CommandCounters;
use crate::commands::scripts::text_cache::Fetch;
use crate::latency::{Answered, Call};
use crate::wire::Protocol;

/// One place in the ring.
#[derive(Debug)]
pub(crate) enum Entry {
    /// A command of one request that is under way.
    Single {
        /// How its answer becomes the reply.
        shape: Shape,
        /// The protocol when the command came. A later HELLO must not change its reply.
        protocol: Protocol,
        /// The slot of the key, for MOVED.
        slot: u16,
        write: bool,
    },
    /// A command of one request that has its answer, and waits for earlier replies.
    Answered {
        /// How its answer becomes the reply.
        shape: Shape,
        /// The protocol when the command came.
        protocol: Protocol,
        /// The answer after [`Shape::resolve_time`].
        answer: Answer,
    },
    /// An encoded reply that waits for earlier ones.
    Encoded(Bytes),
    /// A command whose reply comes in parts.
    Long(Box<LongReply>),
    /// A command of several requests. It has the place of the first one.
    Group(Box<Group>),
    /// A later request of a group.
    Member {
        /// The group's number.
        group: u32,
        /// The request's position in the group.
        part: u32,
    },
    /// A command that the node answers.
    Node(Protocol),
    /// A command that blocks the connection.
    Blocked(Protocol),
    /// A request for the text of a script, for the command that waits.
    Fetch(Box<Fetch>),
    /// A read of the code of functions. It has no reply.
    FunctionCodes,
    /// Finished, without a reply of its own.
    Vacant,
}

/// The places, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ReplyQueue {
    /// The number of the oldest place. Numbers wrap around.
    head: u32,
    entries: VecDeque<Item>,
    /// Counts the numbers for requests without a place.
    detached: u32,
    /// The sum of the places' bytes.
    bytes: usize,
    /// Commands that have left the ring, or never needed it, until the driver takes them.
    pub(crate) answered: Answered,
    pub(crate) muting: Muting,
}

#[derive(Debug)]
struct Item {
    entry: Entry,
    /// The memory that its command and its answers take, approximately.
    bytes: usize,
    /// Set in the first place of a command.
    call: Option<Call>,
    counters: Option<CommandCounters>,
    /// Set until its request has an outcome.
    footprint: Option<Footprint>,
}

impl ReplyQueue {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
        self.answered.free_buffer();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The memory of the commands under way, and of the answers that wait for earlier replies.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of the place that is added next.
    pub(crate) fn next(&self) -> u32 {
        self.head.wrapping_add(self.entries.len() as u32)
    }

    /// Adds the newest place; returns its number.
    pub(crate) fn push(&mut self, entry: Entry) -> u32 {
        let entry_id = self.next();
        self.entries.push_back(Item {
            entry,
            bytes: 0,
            call: None,
            counters: None,
            footprint: None,
        });
        entry_id
    }

    /// Counts bytes that are in memory as long as the place is there. Does nothing if it is gone already.
    pub(crate) fn add_bytes(&mut self, entry_id: u32, bytes: usize) {
        if let Some(item) = self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize) {
            item.bytes += bytes;
            self.bytes += bytes;
        }
    }

    /// Times a command until its first place is gone. That place is not there if the command was answered at once.
    #[inline]
    pub(crate) fn time(&mut self, entry_id: u32, call: Call) {
        match self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize) {
            Some(item) => item.call = Some(call),
            None => self.answered.push(call),
        }
    }

    /// Keeps a command's counters in its first place. Returns whether there is that place.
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

    /// Replaces the trace of a place, if that is there.
    #[inline]
    pub(crate) fn swap_footprint(
        &mut self,
        entry_id: u32,
        footprint: Option<Footprint>,
    ) -> Option<Footprint> {
        let item = self.entries.get_mut(entry_id.wrapping_sub(self.head) as usize)?;
        std::mem::replace(&mut item.footprint, footprint)
    }

    /// The traces before a place, the nearest first.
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

    /// Whether a place is there, and not given up.
    pub(crate) fn awaits(&mut self, entry_id: u32) -> bool {
        !matches!(self.get_mut(entry_id), None | Some(Entry::Vacant))
    }

    /// A number for a request without a place. It is far from those of the places, and from the last ones of its kind.
    pub(crate) fn detached_id(&mut self) -> u32 {
        self.detached = (self.detached + 1) % (1 << 30);
        self.head.wrapping_add(1 << 31).wrapping_add(self.detached)
    }

    pub(crate) fn has(&self, entry_id: u32) -> bool {
        (entry_id.wrapping_sub(self.head) as usize) < self.entries.len()
    }

    /// Whether the place is the oldest, so that its reply may be sent.
    pub(crate) fn is_head(&self, entry_id: u32) -> bool {
        entry_id == self.head && !self.entries.is_empty()
    }

    /// The number of the oldest place.
    pub(crate) fn first(&self) -> u32 {
        self.head
    }

    pub(crate) fn head(&self) -> Option<&Entry> {
        self.entries.front().map(|item| &item.entry)
    }

    pub(crate) fn head_mut(&mut self) -> Option<&mut Entry> {
        self.entries.front_mut().map(|item| &mut item.entry)
    }

    /// Removes the oldest place, and returns the counters that it had.
    pub(crate) fn pop(&mut self) -> Option<CommandCounters> {
        let item = self.entries.pop_front()?;
        self.head = self.head.wrapping_add(1);
        self.bytes -= item.bytes;
        if let Some(call) = item.call {
            self.answered.push(call);
        }
        item.counters
    }
}
