//! Represents a stream as a sequence of pieces, and encodes them as commands or in the RDB format.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read, Seek, Write};

use bytes::Bytes;
use quorate_model_redis::Kind;
use quorate_model_redis::backup::Piece as Stored;
use quorate_model_redis::commands::dump::{self, put_length, put_string};

use crate::item::{PART_BYTES, parse};

/// The first version of Redis's format with all counters of a stream: that of Redis 7.0.
const RDB_VERSION: u16 = 10;
/// The overhead of a piece's commands: names, options, numbers and the temporary key.
const COMMAND_BYTES: usize = 320;
/// The most entries and bytes in one node of an RDB-encoded stream.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

/// An entry id: milliseconds in the upper 64 bits, and the sequence number in the lower.
pub(crate) type Id = u128;

pub(crate) fn id_text(id: Id) -> Bytes {
    format!("{}-{}", id >> 64, id as u64).into()
}

pub(crate) fn parse_id(text: &[u8]) -> Option<Id> {
    let (ms, number) = text.split_at(text.iter().position(|byte| *byte == b'-')?);
    Some(Id::from(parse::<u64>(ms)?) << 64 | Id::from(parse::<u64>(&number[1..])?))
}

/// A stream is its entries in their order, its counters, and then each group, followed by what belongs to it.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Piece {
    /// An entry, with alternating field names and values.
    Entry(Id, Vec<Bytes>),
    Counters(Counters),
    Group {
        name: Bytes,
        last_id: Id,
        /// -1 if it is not known how many entries it has read.
        read: i64,
    },
    Consumer {
        group: Bytes,
        name: Bytes,
        seen_ms: u64,
    },
    Pending {
        group: Bytes,
        consumer: Bytes,
        id: Id,
        at_ms: u64,
        deliveries: u64,
    },
    /// Only in commands: removes an entry that was added so that it could be made pending.
    Gone {
        id: Id,
        is_oldest: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Counters {
    /// The number of entries that have come before.
    pub(crate) length: u64,
    pub(crate) last_id: Id,
    pub(crate) deleted_id: Id,
    pub(crate) added: u64,
}

impl Piece {
    /// Converts a group, a consumer or a pending entry. Commands can set neither a consumer's active time nor what
    /// producers have added, so those are dropped. A released entry goes to the consumer whose name is empty.
    pub(crate) fn of_group(stored: Stored) -> Option<Self> {
        Some(match stored {
            Stored::Group { name, last_id, read } => Self::Group {
                name,
                last_id: last_id.0,
                read: read.unwrap_or(-1),
            },
            Stored::Consumer {
                group, name, seen_ms, ..
            } => Self::Consumer { group, name, seen_ms },
            Stored::Pending { group, id, delivery } => Self::Pending {
                group,
                id: id.0,
                at_ms: delivery.shown_ms(),
                deliveries: delivery.count,
                consumer: delivery.consumer.unwrap_or_default(),
            },
            Stored::History(_) | Stored::Entry(..) | Stored::Idempotence(_) | Stored::Message(..) => {
                return None;
            }
        })
    }

    /// An upper bound on the size of the piece's commands in a transaction.
    pub(crate) fn bytes(&self) -> usize {
        COMMAND_BYTES
            + match self {
                Self::Entry(_, strings) => strings.iter().map(|string| string.len() + 16).sum(),
                Self::Counters(_) => COMMAND_BYTES,
                Self::Gone { .. } => 0,
                Self::Group { name, .. } => name.len(),
                Self::Consumer { group, name, .. }
                | Self::Pending {
                    group,
                    consumer: name,
                    ..
                } => group.len() + name.len(),
            }
    }

    /// Whether the piece fits into a part that already has `bytes` bytes. Any piece fits into an empty part.
    pub(crate) fn fits_after(&self, bytes: usize) -> bool {
        bytes == 0 || bytes + self.bytes() <= PART_BYTES
    }

    /// The group that it is, or belongs to.
    pub(crate) fn group(&self) -> Option<&Bytes> {
        match self {
            Self::Group { name: group, .. } | Self::Consumer { group, .. } | Self::Pending { group, .. } => {
                Some(group)
            }
            Self::Entry(..) | Self::Counters(_) | Self::Gone { .. } => None,
        }
    }

    pub(crate) fn words(&self) -> usize {
        match self {
            Self::Entry(_, strings) => strings.len(),
            _ => 0,
        }
    }

    /// The commands that add this piece to `key`. A consumer's last-seen time is lost, because no command sets it.
    pub(crate) fn commands(&self, key: &Bytes) -> Vec<Vec<Bytes>> {
        // Each `?` stands for the next of `values`.
        let command = |form: &'static str, values: &[&Bytes]| -> Vec<Bytes> {
            let mut values = std::iter::once(key).chain(values.iter().copied());
            let word = |word: &'static str| {
                if word == "?" {
                    values.next().cloned()
                } else {
                    Some(word.into())
                }
            };
            form.split(' ').filter_map(word).collect()
        };
        let text = |number: &dyn ToString| Bytes::from(number.to_string());
        match self {
            Self::Entry(id, strings) => vec![[&command("XADD ? ?", &[&id_text(*id)]), &strings[..]].concat()],
            Self::Counters(counters) => {
                // Only an entry can create a stream that has no group.
                let create = (counters.length == 0).then(|| command("XADD ? MAXLEN 0 0-1 x x", &[]));
                let values = [
                    &id_text(counters.last_id),
                    &text(&counters.added),
                    &id_text(counters.deleted_id),
                ];
                let set = command("XSETID ? ? ENTRIESADDED ? MAXDELETEDID ?", &values);
                create.into_iter().chain([set]).collect()
            }
            // Prefer XTRIM, which unlike XDEL does not change the stream's highest deleted id.
            Self::Gone { id, is_oldest: true } => vec![command("XTRIM ? MINID ?", &[&id_text(id + 1)])],
            Self::Gone { id, .. } => vec![command("XDEL ? ?", &[&id_text(*id)])],
            Self::Group { name, last_id, read } => {
                vec![command(
                    "XGROUP CREATE ? ? ? ENTRIESREAD ?",
                    &[name, &id_text(*last_id), &text(read)],
                )]
            }
            Self::Consumer { group, name, .. } => {
                vec![command("XGROUP CREATECONSUMER ? ? ?", &[group, name])]
            }
            Self::Pending {
                group,
                consumer,
                id,
                at_ms,
                deliveries,
            } => {
                let values = [group, consumer, &id_text(*id), &text(at_ms), &text(deliveries)];
                vec![command(
                    "XCLAIM ? ? ? 0 ? TIME ? RETRYCOUNT ? FORCE JUSTID",
                    &values,
                )]
            }
        }
    }
}

/// A whole stream for RESTORE.
pub(crate) fn payload(pieces: &[Piece]) -> Vec<u8> {
    let mut payload = vec![dump::encoding_of(Kind::Stream)];
    let mut encoder = StreamEncoder::new(Cursor::new(Vec::new()), Cursor::new(Vec::new()));
    let written = encoder.put(pieces).and_then(|()| encoder.finish(&mut payload));
    written.expect("memory can be written");
    dump::seal(payload, RDB_VERSION)
}

/// Writes a stream in the RDB format. The counts of nodes and groups precede them, so both are buffered in an `S`.
pub(crate) struct StreamEncoder<S> {
    nodes: (S, u64),
    groups: (S, u64),
    first_id: Option<Id>,
    counters: Counters,
    group: Option<OpenGroup>,
}

#[derive(Default)]
struct OpenGroup {
    head: Vec<u8>,
    pending: (Vec<u8>, u64),
    /// When each was seen, and its pending entries.
    consumers: BTreeMap<Bytes, (u64, Vec<Id>)>,
}

impl<S: Read + Write + Seek> StreamEncoder<S> {
    pub(crate) fn new(nodes: S, groups: S) -> Self {
        Self {
            nodes: (nodes, 0),
            groups: (groups, 0),
            first_id: None,
            counters: Counters::default(),
            group: None,
        }
    }

    pub(crate) fn put(&mut self, pieces: &[Piece]) -> io::Result<()> {
        let (mut node, mut bytes) = (Vec::new(), 0);
        for piece in pieces {
            match (piece, &mut self.group) {
                (Piece::Entry(id, strings), _) => {
                    self.first_id.get_or_insert(*id);
                    node.push((*id, strings.clone()));
                    bytes += strings.iter().map(Bytes::len).sum::<usize>();
                    if node.len() == NODE_ENTRIES || bytes >= NODE_BYTES {
                        self.end_node(&std::mem::take(&mut node))?;
                        bytes = 0;
                    }
                }
                (Piece::Counters(counters), _) => self.counters = *counters,
                (Piece::Group { name, last_id, read }, _) => {
                    self.end_group()?;
                    let head = &mut self.group.insert(OpenGroup::default()).head;
                    put_string(head, name);
                    put_id(head, *last_id);
                    put_length(head, read.cast_unsigned());
                }
                (Piece::Consumer { name, seen_ms, .. }, Some(group)) => {
                    group.consumers.entry(name.clone()).or_default().0 = *seen_ms;
                }
                (
                    Piece::Pending {
                        consumer,
                        id,
                        at_ms,
                        deliveries,
                        ..
                    },
                    Some(group),
                ) => {
                    let (pending, count) = &mut group.pending;
                    pending.extend(id.to_be_bytes().into_iter().chain(at_ms.to_le_bytes()));
                    put_length(pending, *deliveries);
                    *count += 1;
                    // The consumer may be the one for released entries, or in a live cluster newer than the list.
                    let owner = group
                        .consumers
                        .entry(consumer.clone())
                        .or_insert((*at_ms, Vec::new()));
                    owner.1.push(*id);
                }
                (Piece::Consumer { .. } | Piece::Pending { .. }, None) | (Piece::Gone { .. }, _) => {}
            }
        }
        self.end_node(&node)
    }

    fn end_node(&mut self, entries: &[(Id, Vec<Bytes>)]) -> io::Result<()> {
        let mut node = Vec::new();
        if !entries.is_empty() {
            dump::put_stream_node(&mut node, entries);
            self.nodes.1 += 1;
        }
        self.nodes.0.write_all(&node)
    }

    fn end_group(&mut self) -> io::Result<()> {
        let Some(OpenGroup {
            head: mut out,
            pending,
            consumers,
        }) = self.group.take()
        else {
            return Ok(());
        };
        put_length(&mut out, pending.1);
        out.extend(pending.0);
        put_length(&mut out, consumers.len() as u64);
        for (name, (seen_ms, ids)) in consumers {
            put_string(&mut out, &name);
            out.extend(seen_ms.to_le_bytes());
            put_length(&mut out, ids.len() as u64);
            out.extend(ids.into_iter().flat_map(Id::to_be_bytes));
        }
        self.groups.1 += 1;
        self.groups.0.write_all(&out)
    }

    pub(crate) fn finish(mut self, out: &mut impl Write) -> io::Result<()> {
        self.end_group()?;
        let mut counters = Vec::new();
        put_length(&mut counters, self.counters.length);
        for id in [
            self.counters.last_id,
            self.first_id.unwrap_or(0),
            self.counters.deleted_id,
        ] {
            put_id(&mut counters, id);
        }
        put_length(&mut counters, self.counters.added);
        for (mut before, (mut held, count)) in [(Vec::new(), self.nodes), (counters, self.groups)] {
            put_length(&mut before, count);
            out.write_all(&before)?;
            held.rewind()?;
            io::copy(&mut held, out)?;
        }
        Ok(())
    }
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_length(out, (id >> 64) as u64);
    put_length(out, id as u64);
}
