//! The commands of a connection that are under way, in the order of their replies.
//!
//! Every request has a number, and its place in the ring is `number - head`. A command of several requests keeps its
//! state at the place of the first one. The other places refer to it.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::Answer;

use super::gather::Group;
use super::long_reply::LongReply;
use super::muting::Muting;
use super::pipeline::Trace;
use super::reply::Shape;
use super::script_texts::Fetch;
use crate::command_stats::CommandCounters;
use crate::latency::{Answered, Call};
use crate::wire::Protocol;

/// One place in the ring.
#[derive(Debug)]
pub(super) enum Entry {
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
pub(super) struct Ring {
    /// The number of the oldest place. Numbers wrap around.
    head: u32,
    entries: VecDeque<Place>,
    /// Counts the numbers for requests without a place.
    aside: u32,
    /// The sum of the places' bytes.
    bytes: usize,
    /// Commands that have left the ring, or never needed it, until the driver takes them.
    pub(super) answered: Answered,
    pub(super) muting: Muting,
}

#[derive(Debug)]
struct Place {
    entry: Entry,
    /// The memory that its command and its answers take, approximately.
    bytes: usize,
    /// Set in the first place of a command.
    call: Option<Call>,
    counters: Option<CommandCounters>,
    /// Set until its request has an outcome.
    trace: Option<Trace>,
}

impl Ring {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
        self.answered.free_buffer();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The memory of the commands under way, and of the answers that wait for earlier replies.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of the place that is added next.
    pub(super) fn next(&self) -> u32 {
        self.head.wrapping_add(self.entries.len() as u32)
    }

    /// Adds the newest place; returns its number.
    pub(super) fn push(&mut self, entry: Entry) -> u32 {
        let number = self.next();
        self.entries.push_back(Place {
            entry,
            bytes: 0,
            call: None,
            counters: None,
            trace: None,
        });
        number
    }

    /// Counts bytes that are in memory as long as the place is there. Does nothing if it is gone already.
    pub(super) fn add_bytes(&mut self, number: u32, bytes: usize) {
        if let Some(place) = self.entries.get_mut(number.wrapping_sub(self.head) as usize) {
            place.bytes += bytes;
            self.bytes += bytes;
        }
    }

    /// Times a command until its first place is gone. That place is not there if the command was answered at once.
    #[inline]
    pub(super) fn time(&mut self, number: u32, call: Call) {
        match self.entries.get_mut(number.wrapping_sub(self.head) as usize) {
            Some(place) => place.call = Some(call),
            None => self.answered.push(call),
        }
    }

    /// Keeps a command's counters in its first place. Returns whether there is that place.
    pub(super) fn count(&mut self, number: u32, counters: CommandCounters) -> bool {
        let Some(place) = self.entries.get_mut(number.wrapping_sub(self.head) as usize) else {
            return false;
        };
        place.counters = Some(counters);
        true
    }

    pub(super) fn get_mut(&mut self, number: u32) -> Option<&mut Entry> {
        let place = self.entries.get_mut(number.wrapping_sub(self.head) as usize)?;
        Some(&mut place.entry)
    }

    /// Replaces the trace of a place, if that is there.
    #[inline]
    pub(super) fn swap_trace(&mut self, number: u32, trace: Option<Trace>) -> Option<Trace> {
        let place = self.entries.get_mut(number.wrapping_sub(self.head) as usize)?;
        std::mem::replace(&mut place.trace, trace)
    }

    /// The traces before a place, the nearest first.
    pub(super) fn traces_before(&self, number: u32) -> impl Iterator<Item = (u32, Trace)> {
        let before = self
            .entries
            .iter()
            .take(number.wrapping_sub(self.head) as usize)
            .enumerate();
        before
            .rev()
            .filter_map(|(at, place)| Some((self.head.wrapping_add(at as u32), place.trace?)))
    }

    /// Whether a place is there, and not given up.
    pub(super) fn awaits(&mut self, number: u32) -> bool {
        !matches!(self.get_mut(number), None | Some(Entry::Vacant))
    }

    /// A number for a request without a place. It is far from those of the places, and from the last ones of its kind.
    pub(super) fn number_aside(&mut self) -> u32 {
        self.aside = (self.aside + 1) % (1 << 30);
        self.head.wrapping_add(1 << 31).wrapping_add(self.aside)
    }

    pub(super) fn has(&self, number: u32) -> bool {
        (number.wrapping_sub(self.head) as usize) < self.entries.len()
    }

    /// Whether the place is the oldest, so that its reply may be sent.
    pub(super) fn is_head(&self, number: u32) -> bool {
        number == self.head && !self.entries.is_empty()
    }

    /// The number of the oldest place.
    pub(super) fn first(&self) -> u32 {
        self.head
    }

    pub(super) fn head(&self) -> Option<&Entry> {
        self.entries.front().map(|place| &place.entry)
    }

    pub(super) fn head_mut(&mut self) -> Option<&mut Entry> {
        self.entries.front_mut().map(|place| &mut place.entry)
    }

    /// Removes the oldest place, and returns the counters that it had.
    pub(super) fn pop(&mut self) -> Option<CommandCounters> {
        let place = self.entries.pop_front()?;
        self.head = self.head.wrapping_add(1);
        self.bytes -= place.bytes;
        if let Some(call) = place.call {
            self.answered.push(call);
        }
        place.counters
    }
}
