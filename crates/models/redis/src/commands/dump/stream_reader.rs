//! Reads streams in the RDB format, for RESTORE and for imports. Each newer encoding adds fields to the previous one;
//! `stream.rs` draws the nodes.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::cursor::Input;
use super::packed;
use super::reader::Reader;
use super::stream::{ENCODING as WITH_COUNTERS, HAS_SAME_NAMES, OLD_ENCODING};
use crate::collections::stream::{Consumer, Delivery, Group, History, Id, Idempotence, Message, Piece};
use crate::text::integer;

const WITH_ACTIVE_TIMES: u8 = 21;
const WITH_PRODUCERS: u8 = 26;
const WITH_RELEASED: u8 = 27;

/// A flag of an entry.
const IS_DELETED: i64 = 1;

/// The most pending entries of one group, about 500 MiB. They are buffered, because RDB lists them before the consumers
/// that own them.
const PENDING_MAX: usize = 8_000_000;

/// A part of a stream, in the order in which RDB has them.
#[derive(Clone, PartialEq, Debug)]
pub enum StreamItem {
    /// An entry's id, and its alternating field names and values.
    Entry(u128, Vec<Bytes>),
    /// The counters, which follow the entries.
    Counters {
        /// The length that the stream claims. Old versions of Redis could miscount.
        length: u64,
        /// The other counters.
        history: History,
    },
    /// Anything else. A group is followed by what belongs to it. The settings for producers come last.
    Piece(Piece),
}

/// What is read next. A number says how many of those remain.
#[derive(Debug)]
enum Stage {
    Nodes(u64),
    Group,
    Consumer,
    /// The pending entries of a consumer, or those without one.
    Owned(Option<Bytes>, u64),
    GroupEnd,
    Producers(u64),
    /// The messages of a producer, and the producers after it.
    Messages(Bytes, u64, u64),
    Done,
}

/// Reads a stream in steps of bounded size. Its methods return `None` if the input is corrupt.
#[derive(Debug)]
pub struct StreamReader {
    encoding: u8,
    stage: Stage,
    last_id: u128,
    /// The numbers of groups, and of consumers in the current group, that remain.
    groups: u64,
    consumers: u64,
    group: Bytes,
    /// Pending entries whose consumer is not known yet, with the time of the last delivery and the delivery count.
    unowned: BTreeMap<Id, (u64, u64)>,
    /// How many pending entries without a consumer were read.
    released: u64,
    idempotence: Idempotence,
    is_too_large: bool,
}

impl StreamReader {
    /// The RDB types of streams.
    pub const ENCODINGS: [u8; 5] = [
        OLD_ENCODING,
        WITH_COUNTERS,
        WITH_ACTIVE_TIMES,
        WITH_PRODUCERS,
        WITH_RELEASED,
    ];

    /// Starts reading a stream in one of the [`Self::ENCODINGS`].
    pub fn begin(reader: &mut Reader<impl Input>, encoding: u8) -> Option<Self> {
        Some(Self {
            encoding,
            stage: Stage::Nodes(reader.number()?),
            last_id: 0,
            groups: 0,
            consumers: 0,
            group: Bytes::new(),
            unowned: BTreeMap::new(),
            released: 0,
            idempotence: Idempotence::default(),
            is_too_large: false,
        })
    }

    /// Whether the whole stream was read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    /// Whether something oversized was skipped, so that the items are incomplete.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        self.is_too_large
    }

    /// Reads the next items, which may be none.
    pub fn step(&mut self, reader: &mut Reader<impl Input>) -> Option<Vec<StreamItem>> {
        let mut items = Vec::new();
        let mut push = |piece| items.push(StreamItem::Piece(piece));
        self.stage = match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Nodes(0) => {
                items.push(self.counters(reader)?);
                self.groups = reader.number()?;
                Stage::Group
            }
            Stage::Nodes(left) => {
                for (id, strings) in reader.stream_node()? {
                    self.last_id = Some(id).filter(|id| *id > self.last_id)?;
                    items.push(StreamItem::Entry(id, strings));
                }
                Stage::Nodes(left - 1)
            }
            Stage::Group if self.groups > 0 => {
                push(self.group(reader)?);
                Stage::Consumer
            }
            Stage::Group if self.encoding >= WITH_PRODUCERS => {
                self.idempotence.duration_s = reader.number()?.try_into().ok()?;
                self.idempotence.messages_max = reader.number()?.try_into().ok()?;
                Stage::Producers(reader.number()?)
            }
            Stage::Group | Stage::Done => Stage::Done,
            Stage::Consumer if self.consumers > 0 => {
                let name = reader.string()?;
                push(self.consumer(reader, name.clone())?);
                Stage::Owned(Some(name), reader.number()?)
            }
            Stage::Consumer if self.encoding >= WITH_RELEASED => Stage::Owned(None, reader.number()?),
            Stage::Owned(Some(_), 0) => Stage::Consumer,
            Stage::Consumer | Stage::Owned(None, 0) => Stage::GroupEnd,
            Stage::Owned(consumer, left) => {
                match self.pending(raw_id(reader)?, consumer.clone()) {
                    Some(piece) => push(piece),
                    None => self.is_too_large.then_some(())?,
                }
                Stage::Owned(consumer, left - 1)
            }
            Stage::GroupEnd => {
                (std::mem::take(&mut self.unowned).is_empty() || self.is_too_large).then_some(Stage::Group)?
            }
            Stage::Producers(0) => {
                (self.idempotence.added, self.idempotence.duplicates) = (reader.number()?, reader.number()?);
                push(Piece::Idempotence(self.idempotence));
                Stage::Done
            }
            Stage::Producers(left) => Stage::Messages(reader.string()?, reader.number()?, left - 1),
            Stage::Messages(_, 0, producers) => Stage::Producers(producers),
            Stage::Messages(producer, left, producers) => {
                let message = Message::named(&producer, &reader.string()?);
                push(Piece::Message(id(reader)?, message));
                Stage::Messages(producer, left - 1, producers)
            }
        };
        self.is_too_large |= reader.held().is_none();
        Some(items)
    }

    fn counters(&self, reader: &mut Reader<impl Input>) -> Option<StreamItem> {
        let length = reader.number()?;
        let mut history = History {
            last_id: id(reader)?,
            deleted_id: Id::ZERO,
            added: length.cast_signed(),
        };
        if self.encoding >= WITH_COUNTERS {
            // Skip the first id, which the first entry has too.
            id(reader)?;
            (history.deleted_id, history.added) = (id(reader)?, reader.number()?.cast_signed());
        }
        Some(StreamItem::Counters { length, history })
    }

    fn group(&mut self, reader: &mut Reader<impl Input>) -> Option<Piece> {
        self.groups -= 1;
        self.group = reader.string()?;
        let (name, last_id, mut read) = (self.group.clone(), id(reader)?, None);
        if self.encoding >= WITH_COUNTERS {
            read = Group::known(reader.number()?.cast_signed());
        }
        for _ in 0..reader.number()? {
            let (id, delivery) = (raw_id(reader)?, (reader.from.little(8)?, reader.number()?));
            self.is_too_large |= self.unowned.len() == PENDING_MAX;
            if !self.is_too_large {
                self.unowned.insert(id, delivery).is_none().then_some(())?;
            }
        }
        self.consumers = reader.number()?;
        Some(Piece::Group { name, last_id, read })
    }

    fn consumer(&mut self, reader: &mut Reader<impl Input>, name: Bytes) -> Option<Piece> {
        self.consumers -= 1;
        let (group, seen_ms) = (self.group.clone(), reader.from.little(8)?);
        let mut active_ms = Some(seen_ms);
        if self.encoding >= WITH_ACTIVE_TIMES {
            active_ms = Consumer::active(reader.from.little(8)?);
        }
        Some(Piece::Consumer {
            group,
            name,
            seen_ms,
            active_ms,
        })
    }

    /// `None` if the group has no such pending entry, or it has an owner already.
    fn pending(&mut self, id: Id, consumer: Option<Bytes>) -> Option<Piece> {
        let (mut at_ms, count) = self.unowned.remove(&id)?;
        if consumer.is_none() {
            (at_ms, self.released) = (self.released, self.released + 1);
        }
        let (group, delivery) = (
            self.group.clone(),
            Delivery {
                at_ms,
                count,
                consumer,
            },
        );
        Some(Piece::Pending { group, id, delivery })
    }
}

fn id(reader: &mut Reader<impl Input>) -> Option<Id> {
    Some(Id::new(reader.number()?, reader.number()?))
}

fn raw_id(reader: &mut Reader<impl Input>) -> Option<Id> {
    Some(Id::new(reader.from.big(8)?, reader.from.big(8)?))
}

impl<I: Input> Reader<I> {
    /// Reads the entries of a stream's next node, each as its id and its alternating field names and values.
    /// A skipped node yields no entries.
    pub fn stream_node(&mut self) -> Option<Vec<(u128, Vec<Bytes>)>> {
        let base = Id(u128::from_be_bytes(self.string()?[..].try_into().ok()?));
        let node = self.packed(packed::listpack)?;
        let mut entries = Vec::new();
        if self.held().is_none() {
            return Some(entries);
        }
        let rest = &mut &node[..];
        let number = |rest: &mut &[Bytes]| integer::parse(rest.split_off_first()?);
        let count = |rest: &mut &[Bytes]| usize::try_from(number(rest)?).ok();
        // The counts of entries are not needed.
        rest.split_off(..2)?;
        let names = count(rest).and_then(|count| rest.split_off(..count))?;
        rest.split_off_first()?;
        while !rest.is_empty() {
            let flags = number(rest)?;
            let ms = base.ms().wrapping_add_signed(number(rest)?);
            let id = Id::new(ms, base.number().wrapping_add_signed(number(rest)?));
            let strings: Vec<Bytes> = if flags & HAS_SAME_NAMES == 0 {
                let count = count(rest)?.checked_mul(2)?;
                rest.split_off(..count)?.to_vec()
            } else {
                let fields = names.iter().zip(rest.split_off(..names.len())?);
                fields
                    .flat_map(|(name, value)| [name.clone(), value.clone()])
                    .collect()
            };
            rest.split_off_first()?;
            if flags & IS_DELETED == 0 {
                entries.push((id.0, Some(strings).filter(|strings| !strings.is_empty())?));
            }
        }
        Some(entries)
    }
}
