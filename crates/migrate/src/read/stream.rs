//! Reads an RDB-encoded stream piece by piece. Each newer encoding adds fields to the previous one.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_model_redis::commands::dump::{Input, Reader};

use super::foreign::{each, numbers, strings};
use crate::stream::{Counters, Id, Piece};

pub(super) const ENCODINGS: [u8; 5] = [
    15,
    WITH_COUNTERS,
    WITH_ACTIVE_TIMES,
    WITH_PRODUCERS,
    WITH_HANDED_BACK,
];
const WITH_COUNTERS: u8 = 19;
const WITH_ACTIVE_TIMES: u8 = 21;
const WITH_PRODUCERS: u8 = 26;
const WITH_HANDED_BACK: u8 = 27;

/// The most pending entries of one group, about 500 MiB. They are buffered, because RDB lists them before the consumers
/// that own them.
const PENDING_MAX: usize = 8_000_000;

/// What is read next.
enum Stage {
    /// The stream's nodes of entries; this many remain.
    Nodes(u64),
    Group,
    Consumer,
    /// A consumer's pending entries; this many remain.
    Owned(Bytes, u64),
    /// What follows the pending entries of the group's last consumer.
    GroupEnd,
    Done,
}

pub(super) struct Pieces {
    encoding: u8,
    stage: Stage,
    /// How many entries were read, and the id of the last one.
    entries: (u64, Id),
    /// The numbers of groups, and of consumers in the current group, that remain.
    groups: u64,
    consumers: u64,
    group: Bytes,
    /// Pending entries whose consumer is not known yet, with the time of the last delivery and the delivery count.
    unowned: BTreeMap<Id, (u64, u64)>,
    ready: VecDeque<Piece>,
    /// Whether something oversized was skipped, so that the pieces are incomplete.
    pub(super) is_too_large: bool,
}

impl Pieces {
    pub(super) fn begin(reader: &mut Reader<impl Input>, encoding: u8) -> Option<Self> {
        Some(Self {
            encoding,
            stage: Stage::Nodes(reader.number()?),
            entries: (0, 0),
            groups: 0,
            consumers: 0,
            group: Bytes::new(),
            unowned: BTreeMap::new(),
            ready: VecDeque::new(),
            is_too_large: false,
        })
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done) && self.ready.is_empty()
    }

    /// The next pieces, as many as make a part.
    pub(super) fn part(&mut self, reader: &mut Reader<impl Input>) -> Option<Vec<Piece>> {
        let (mut part, mut bytes) = (Vec::new(), 0);
        while !self.is_done() {
            match self.ready.front() {
                Some(piece) if piece.fits_after(bytes) => {
                    bytes += piece.bytes();
                    part.extend(self.ready.pop_front());
                }
                Some(_) => break,
                None => {
                    reader.renew();
                    self.stage = self.step(reader)?;
                    self.is_too_large |= reader.held().is_none();
                }
            }
        }
        Some(part)
    }

    fn step(&mut self, reader: &mut Reader<impl Input>) -> Option<Stage> {
        Some(match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Nodes(0) => self.counters(reader)?,
            Stage::Nodes(left) => {
                for (id, strings) in reader.stream_node()? {
                    // Fail on an id that is out of order. The target would refuse only that entry, leaving an
                    // incomplete stream.
                    self.entries = (self.entries.0 + 1, Some(id).filter(|id| *id > self.entries.1)?);
                    self.ready.push_back(Piece::Entry(id, strings));
                }
                Stage::Nodes(left - 1)
            }
            Stage::Group if self.groups == 0 => self.end(reader)?,
            Stage::Group => self.group(reader)?,
            Stage::Consumer if self.consumers == 0 => Stage::GroupEnd,
            Stage::Consumer => {
                self.consumers -= 1;
                let (name, seen_ms) = (reader.string()?, reader.from.little(8)?);
                if self.encoding >= WITH_ACTIVE_TIMES {
                    reader.from.pass(8)?;
                }
                self.consumer(name, seen_ms, reader.number()?)
            }
            Stage::Owned(_, 0) => Stage::Consumer,
            Stage::Owned(consumer, left) => {
                self.pending(&consumer, raw_id(reader)?)?;
                Stage::Owned(consumer, left - 1)
            }
            Stage::GroupEnd => self.end_group(reader)?,
            Stage::Done => Stage::Done,
        })
    }

    fn counters(&mut self, reader: &mut Reader<impl Input>) -> Option<Stage> {
        // Old versions could miscount, and Redis loads such a stream.
        let (stated, length) = (reader.number()?, self.entries.0);
        let mut counters = Counters {
            length,
            last_id: id(reader)?,
            deleted_id: 0,
            added: stated,
        };
        if self.encoding >= WITH_COUNTERS {
            // Skip the first id, which the first entry already gives.
            id(reader)?;
            (counters.deleted_id, counters.added) = (id(reader)?, reader.number()?);
        }
        counters.added = counters.added.max(length);
        self.ready.push_back(Piece::Counters(counters));
        self.groups = reader.number()?;
        Some(Stage::Group)
    }

    fn group(&mut self, reader: &mut Reader<impl Input>) -> Option<Stage> {
        self.groups -= 1;
        self.group = reader.string()?;
        self.ready.push_back(Piece::Group {
            name: self.group.clone(),
            last_id: id(reader)?,
            read: if self.encoding >= WITH_COUNTERS {
                reader.number()?.cast_signed()
            } else {
                -1
            },
        });
        for _ in 0..reader.number()? {
            let (id, delivery) = (raw_id(reader)?, (reader.from.little(8)?, reader.number()?));
            self.is_too_large |= self.unowned.len() == PENDING_MAX;
            if !self.is_too_large {
                self.unowned.insert(id, delivery);
            }
        }
        self.consumers = reader.number()?;
        Some(Stage::Consumer)
    }

    fn consumer(&mut self, name: Bytes, seen_ms: u64, pending: u64) -> Stage {
        self.ready.push_back(Piece::Consumer {
            group: self.group.clone(),
            name: name.clone(),
            seen_ms,
        });
        Stage::Owned(name, pending)
    }

    fn pending(&mut self, consumer: &Bytes, id: Id) -> Option<()> {
        let Some((at_ms, deliveries)) = self.unowned.remove(&id) else {
            return self.is_too_large.then_some(());
        };
        self.ready.push_back(Piece::Pending {
            group: self.group.clone(),
            consumer: consumer.clone(),
            id,
            at_ms,
            deliveries,
        });
        Some(())
    }

    fn end_group(&mut self, reader: &mut Reader<impl Input>) -> Option<Stage> {
        if self.encoding >= WITH_HANDED_BACK {
            // These entries are pending without a consumer. Assign them to one with an empty name, from which they can
            // be claimed.
            for at in 0..reader.number()? {
                if at == 0 {
                    self.consumer(Bytes::new(), 0, 0);
                }
                self.pending(&Bytes::new(), raw_id(reader)?)?;
            }
        }
        (std::mem::take(&mut self.unowned).is_empty() || self.is_too_large).then_some(Stage::Group)
    }

    fn end(&self, reader: &mut Reader<impl Input>) -> Option<Stage> {
        if self.encoding >= WITH_PRODUCERS {
            // Two settings, what each producer has added lately, and two counts.
            numbers(reader, 2)?;
            each(reader, |reader| {
                strings(reader, 1)?;
                each(reader, |reader| {
                    strings(reader, 1).and_then(|()| numbers(reader, 2))
                })
            })?;
            numbers(reader, 2)?;
        }
        Some(Stage::Done)
    }
}

fn id(reader: &mut Reader<impl Input>) -> Option<Id> {
    Some(Id::from(reader.number()?) << 64 | Id::from(reader.number()?))
}

fn raw_id(reader: &mut Reader<impl Input>) -> Option<Id> {
    Some(Id::from(reader.from.big(8)?) << 64 | Id::from(reader.from.big(8)?))
}
