//! The messages that wait for a congested *link* (a connection to another node), and the choice of which goes next (rules N4
//! to N6; ADR 65).
//!
//! | where a message waits | what | when it goes |
//! | --- | --- | --- |
//! | the control queue | votes, heartbeats and the like | first |
//! | the short queue | other short messages | next, in the order of arrival |
//! | a *stream* | longer messages of one ordering key, and what must follow them | in the stream's turns |
//!
//! Streams take turns of equal bytes (deficit round robin). No message of a stream overtakes one of the two queues, and
//! none of the short queue overtakes one of the control queue. So a short message needs no ordering key to stay ahead of
//! later ones.
//!
//! The senders' windows bound what waits. Where their sum can still be too much, messages whose loss is noticed are
//! dropped: see [`Class`].
//!
//! Codes such as N4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use crate::encoded::Encoded;
use crate::frame_buffer::FrameBuffer;
use crate::order::{Class, Handling, Order};
use crate::pieces::{LONG_BYTES_MIN, PIECE_BYTES, UnderWay};

/// The memory that a waiting message takes besides its bytes, roughly.
const OVERHEAD_BYTES: usize = 256;

/// The thresholds of a link's queues. Nodes use the defaults. The simulator lowers them, so that its small messages meet
/// all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueLimits {
    /// A message of up to this many bytes does not wait for the turn of its stream.
    pub short_bytes: usize,
    /// The bytes of a stream's turn, and of a piece. Messages of half as many or more travel in pieces.
    pub piece_bytes: usize,
    /// With more than this waiting in messages whose loss is noticed, further ones may be dropped.
    pub backlog_bytes: usize,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            short_bytes: 4 << 10,
            piece_bytes: PIECE_BYTES,
            backlog_bytes: 256 << 20,
        }
    }
}

impl QueueLimits {
    /// How many bytes a socket should hold that it has not sent yet. Nothing can overtake those, but they keep the link
    /// busy while the event loop does other work.
    #[must_use]
    pub const fn socket_bytes(&self) -> usize {
        2 * self.piece_bytes
    }

    pub(crate) const fn long_bytes_min(&self) -> usize {
        self.piece_bytes / 2
    }
}

/// A message that waits, or is partly sent.
struct Waiting {
    /// Counts the link's messages.
    number: u64,
    handling: Handling,
    bytes: Encoded,
    /// What it counts towards [`QueueLimits::backlog_bytes`]: at most a quarter, so that a few of the longest messages
    /// leave room for others.
    weight: usize,
    is_in_pieces: bool,
}

/// Sums over some waiting messages.
#[derive(Default)]
struct Totals {
    /// The bytes that are not in frames yet.
    bytes: usize,
    /// The weight of the messages that may be dropped.
    droppable: usize,
    /// The weight of the other messages of circuits.
    on_circuits: usize,
}

impl Totals {
    fn weight_of(&mut self, handling: &Handling) -> Option<&mut usize> {
        if handling.class.is_droppable() {
            Some(&mut self.droppable)
        } else {
            handling.circuit_end.map(|_| &mut self.on_circuits)
        }
    }

    fn add(&mut self, message: &Waiting) {
        self.bytes += message.bytes.left();
        if let Some(weight) = self.weight_of(&message.handling) {
            *weight += message.weight;
        }
    }

    /// Notes that `length` further bytes of a message are in a frame.
    fn sent(&mut self, message: &Waiting, length: usize) {
        self.bytes -= length;
        if message.bytes.left() == 0
            && let Some(weight) = self.weight_of(&message.handling)
        {
            *weight -= message.weight;
        }
    }
}

/// Messages that are sent one after the other.
#[derive(Default)]
struct Queue {
    messages: VecDeque<Waiting>,
    totals: Totals,
}

impl Queue {
    /// Notes that `length` further bytes of the first message are in a frame. Returns whether they were its last.
    fn sent(&mut self, length: usize, link: &mut Totals) -> bool {
        let first = &self.messages[0];
        self.totals.sent(first, length);
        link.sent(first, length);
        first.bytes.left() == 0 && self.messages.pop_front().is_some()
    }

    /// Frames about `bytes` of whole messages with numbers below `before`. Returns the number below which the next queue
    /// may send without overtaking this one.
    fn put(&mut self, before: u64, bytes: usize, frames: &mut FrameBuffer, link: &mut Totals) -> u64 {
        let mut sent = 0;
        while let Some(first) = self.messages.front_mut() {
            if sent >= bytes || first.number >= before {
                return before.min(first.number);
            }
            let length = first.bytes.left();
            frames.put_whole(&mut first.bytes);
            self.sent(length, link);
            sent += length;
        }
        before
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StreamKey {
    Ordered(u64),
    /// Messages without an ordering key, by the logarithm of their length. So each waits only for others of about its
    /// size, and a thousand long responses do not get a thousand turns.
    Unordered(u32),
}

#[derive(Default)]
struct Stream {
    queue: Queue,
    /// The number of the first message, if some of its pieces are sent.
    id: Option<u32>,
    /// By how much its last turn was too long.
    debt: usize,
    /// A recoverable message was dropped. The receiver would refuse those that follow, so they are dropped too, until
    /// the ones before the gap have gone.
    has_gap: bool,
}

impl Stream {
    fn may_send(&self, before: u64, under_way: &UnderWay, piece_bytes: usize) -> bool {
        self.queue.messages.front().is_some_and(|first| {
            let needs_place = first.is_in_pieces && self.id.is_none() && first.bytes.left() > piece_bytes;
            first.number < before && (!needs_place || under_way.has_place_for(first.bytes.left()))
        })
    }
}

/// Where a message waits.
enum WaitingIn {
    Control,
    Short,
    Stream(StreamKey),
}

/// All messages that wait for one connection.
///
/// Invariants: no stream is empty, and `round` has the key of each once.
pub(crate) struct Backlog {
    limits: QueueLimits,
    control: Queue,
    short: Queue,
    streams: BTreeMap<StreamKey, Stream>,
    /// The streams in the order of their next turns.
    round: VecDeque<StreamKey>,
    under_way: UnderWay,
    last_number: u64,
    totals: Totals,
}

impl Backlog {
    pub(crate) fn new(limits: QueueLimits) -> Self {
        Self {
            limits,
            control: Queue::default(),
            short: Queue::default(),
            streams: BTreeMap::new(),
            round: VecDeque::new(),
            under_way: UnderWay::default(),
            last_number: 0,
            totals: Totals::default(),
        }
    }

    pub(crate) fn limits(&self) -> &QueueLimits {
        &self.limits
    }

    /// The bytes that are not in frames yet.
    pub(crate) fn pending(&self) -> usize {
        self.totals.bytes
    }

    /// Whether circuits' messages that cannot be dropped have reached the limit.
    pub(crate) fn is_full_for_circuits(&self) -> bool {
        self.totals.on_circuits > self.limits.backlog_bytes
    }

    /// The messages that wait or are partly sent.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &Handling> {
        let streams = self.streams.values().map(|stream| &stream.queue);
        let queues = [&self.control, &self.short].into_iter().chain(streams);
        queues.flat_map(|queue| queue.messages.iter().map(|message| &message.handling))
    }

    /// Adds a message, or drops it and returns false.
    pub(crate) fn push(&mut self, handling: Handling, bytes: Encoded) -> bool {
        let length = bytes.left();
        let place = self.place_of(&handling, length);
        if self.drops(&place, &handling) {
            return false;
        }
        self.last_number += 1;
        let message = Waiting {
            number: self.last_number,
            handling,
            bytes,
            weight: (length + OVERHEAD_BYTES).min(self.limits.backlog_bytes / 4),
            is_in_pieces: length >= self.limits.long_bytes_min(),
        };
        let queue = match place {
            WaitingIn::Control => &mut self.control,
            WaitingIn::Short => &mut self.short,
            WaitingIn::Stream(key) => {
                let stream = self.streams.entry(key).or_insert_with(|| {
                    self.round.push_back(key);
                    Stream::default()
                });
                &mut stream.queue
            }
        };
        self.totals.add(&message);
        queue.totals.add(&message);
        queue.messages.push_back(message);
        true
    }

    fn place_of(&self, handling: &Handling, length: usize) -> WaitingIn {
        let (key, follows) = match handling.order {
            Order::Free => (StreamKey::Unordered(length.max(1).ilog(4)), false),
            Order::Before(key) => (StreamKey::Ordered(key), false),
            Order::Behind(key) => (StreamKey::Ordered(key), true),
        };
        // A flood of short messages with one key is bulk data too.
        let is_flood = follows && self.short.totals.bytes >= self.limits.piece_bytes;
        match handling.class {
            _ if length >= LONG_BYTES_MIN || follows && self.streams.contains_key(&key) => {
                WaitingIn::Stream(key)
            }
            Class::Control => WaitingIn::Control,
            Class::Short => WaitingIn::Short,
            _ if length <= self.limits.short_bytes && !is_flood => WaitingIn::Short,
            _ => WaitingIn::Stream(key),
        }
    }

    /// Decides whether a new message is dropped (N6). The first of a stream never is, however long it is.
    fn drops(&mut self, place: &WaitingIn, handling: &Handling) -> bool {
        let (limit, streams) = (self.limits.backlog_bytes, self.streams.len());
        let stream = match place {
            WaitingIn::Control => return self.control.totals.droppable >= limit / 4,
            WaitingIn::Short => None,
            WaitingIn::Stream(key) => self.streams.get_mut(key),
        };
        let Some(Stream { queue, has_gap, .. }) = stream else {
            return false;
        };
        let is_same = |waiting: &Waiting| waiting.handling.identity == handling.identity;
        if handling.identity.is_some() && queue.messages.iter().any(is_same) {
            return true;
        }
        let own = queue.totals.droppable;
        match handling.class {
            Class::Short | Class::Windowed => false,
            Class::Control | Class::Feed => own >= limit / 4,
            Class::Recoverable => {
                let exceeds_share = self.totals.droppable > limit && own >= limit / streams;
                *has_gap = own > 0 && (*has_gap || exceeds_share);
                *has_gap
            }
        }
    }

    /// Moves the next messages into frames: about a piece's bytes at most from each queue, and one stream's turn.
    pub(crate) fn fill(&mut self, frames: &mut FrameBuffer) {
        let piece_bytes = self.limits.piece_bytes;
        let before = self.control.put(u64::MAX, piece_bytes, frames, &mut self.totals);
        let before = self.short.put(before, piece_bytes, frames, &mut self.totals);
        // A stream that cannot send stays at the front, and so is the first to get a place that becomes free.
        let may_send = |key: &StreamKey| self.streams[key].may_send(before, &self.under_way, piece_bytes);
        let next = self.round.iter().position(may_send);
        if let Some(key) = next.and_then(|at| self.round.remove(at)) {
            self.take_turn(key, before, frames);
        }
    }

    fn take_turn(&mut self, key: StreamKey, before: u64, frames: &mut FrameBuffer) {
        let piece_bytes = self.limits.piece_bytes;
        let Some(stream) = self.streams.get_mut(&key) else {
            unreachable!("a turn of no stream");
        };
        let mut sent = stream.debt;
        while sent < piece_bytes && stream.may_send(before, &self.under_way, piece_bytes) {
            let first = &mut stream.queue.messages[0];
            let mut length = first.bytes.left();
            if first.is_in_pieces {
                let id = (stream.id).unwrap_or_else(|| self.under_way.begin(length, piece_bytes));
                stream.id = (length > piece_bytes).then_some(id);
                length = length.min(piece_bytes);
                frames.put_piece(id, &mut first.bytes, length);
                sent += length;
                // The turn ends with the message, so that its place goes to the stream that has waited longest.
                if stream.queue.sent(length, &mut self.totals) && self.under_way.end(id) {
                    break;
                }
            } else {
                frames.put_whole(&mut first.bytes);
                sent += length;
                stream.queue.sent(length, &mut self.totals);
            }
        }
        stream.debt = sent.saturating_sub(piece_bytes).min(piece_bytes - 1);
        if stream.queue.messages.is_empty() {
            self.streams.remove(&key);
        } else {
            self.round.push_back(key);
        }
    }

    /// Frees the memory that the queues do not need now.
    pub(crate) fn free(&mut self) {
        self.control.messages.shrink_to_fit();
        self.short.messages.shrink_to_fit();
        self.round.shrink_to_fit();
    }
}
