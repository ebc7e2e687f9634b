//! A stream as a sequence of pieces that do not depend on how it is stored. Backups, COPY and RESTORE
//! transfer streams this way. A *row* is a key-value pair in which the stream is stored, and its *name*
//! begins with its kind (see `mod.rs`). An encoded piece begins with a letter too: mostly that of its row, or
//! one of the constants here.

use bytes::Bytes;
use quorate_proto::decode_elements;
use quorate_storage::engine::{EngineError, Pairs};

use super::codec::{BY_AGE, CONSUMER, Decoder, ENTRY, GROUP, PENDING, counted, damaged, entry_name};
use super::queue::first_id_from;
use super::{Consumer, Delivery, Group, History, Id, Idempotence, Message, Stream};
use crate::collections::common::flattened;
use crate::keys::Keys;
use crate::txn::Order;

const HISTORY: u8 = b'a';
// Pieces that need the behavior of Redis 8 begin with a capital letter, by which a node can tell that without decoding them.
const IDEMPOTENCE: u8 = b'I';
const ACTIVE_CONSUMER: u8 = b'K';
const MESSAGE: u8 = b'O';
const RELEASED: u8 = b'P';

/// A piece of a stream. Pieces come in the order of these variants, except that a consumer or a pending entry
/// need only follow the group and consumer that it names.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "docs/internals/formats-backup.md lists them")]
pub enum Piece {
    History(History),
    Idempotence(Idempotence),
    /// An entry with its encoded fields and values.
    Entry(Id, Bytes),
    Group {
        name: Bytes,
        last_id: Id,
        read: Option<i64>,
    },
    Consumer {
        group: Bytes,
        name: Bytes,
        seen_ms: u64,
        active_ms: Option<u64>,
    },
    /// A message that an idempotent producer has added, with the id of its entry.
    Message(Id, Message),
    Pending {
        group: Bytes,
        id: Id,
        delivery: Delivery,
    },
}

impl Piece {
    /// About how many bytes it has on the heap.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Entry(_, fields) => fields.len(),
            _ => size_of::<Self>(),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let bytes = match self {
            Self::History(history) => [&[HISTORY], &history.encode()[..]].concat(),
            Self::Entry(id, fields) => [&[ENTRY], &id.bytes()[..], fields].concat(),
            Self::Group { name, last_id, read } => {
                let read = read.unwrap_or(-1).to_le_bytes();
                [&[GROUP], &counted(name)[..], &last_id.bytes(), &read].concat()
            }
            Self::Idempotence(idempotence) => {
                let mut bytes = vec![IDEMPOTENCE];
                idempotence.encode(&mut bytes);
                bytes
            }
            Self::Consumer {
                group,
                name,
                seen_ms,
                active_ms,
            } => {
                let rest = [&counted(group)[..], &counted(name), &seen_ms.to_le_bytes()].concat();
                if *active_ms == Some(*seen_ms) {
                    [&[CONSUMER], &rest[..]].concat()
                } else {
                    [
                        &[ACTIVE_CONSUMER],
                        &rest[..],
                        &active_ms.unwrap_or(u64::MAX).to_le_bytes(),
                    ]
                    .concat()
                }
            }
            Self::Message(id, message) => [&[MESSAGE], &message.by_age(*id)[1..]].concat(),
            Self::Pending { group, id, delivery } => {
                let kind = if delivery.consumer.is_some() {
                    PENDING
                } else {
                    RELEASED
                };
                [&[kind], &counted(group)[..], &id.bytes(), &delivery.encode()].concat()
            }
        };
        bytes.into()
    }

    /// Decodes a piece; `None` if the bytes are not exactly one piece.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let kind = *bytes.first()?;
        let mut from = Decoder(bytes.slice(1..));
        Self::take(kind, &mut from).ok().filter(|_| from.0.is_empty())
    }

    fn take(kind: u8, from: &mut Decoder) -> Result<Self, EngineError> {
        Ok(match kind {
            HISTORY => Self::History(History::decode(from)?),
            ENTRY => {
                let (id, fields) = (from.id()?, std::mem::take(&mut from.0));
                let count =
                    decode_elements(fields.clone()).try_fold(0u64, |count, one| one.map(|_| count + 1));
                if !count.is_ok_and(|count| count > 0 && count % 2 == 0) {
                    return Err(damaged());
                }
                Self::Entry(id, fields)
            }
            GROUP => Self::Group {
                name: from.name()?,
                last_id: from.id()?,
                read: Group::known(from.signed()?),
            },
            IDEMPOTENCE => Self::Idempotence(Idempotence::decode(from)?),
            CONSUMER | ACTIVE_CONSUMER => {
                let (group, name, seen_ms) = (from.name()?, from.name()?, from.number()?);
                let active_ms = if kind == CONSUMER {
                    Some(seen_ms)
                } else {
                    Consumer::active(from.number()?)
                };
                Self::Consumer {
                    group,
                    name,
                    seen_ms,
                    active_ms,
                }
            }
            MESSAGE => Message::decode(from).map(|(id, message)| Self::Message(id, message))?,
            PENDING | RELEASED => {
                let (group, id, delivery) = (from.name()?, from.id()?, Delivery::decode(from)?);
                if delivery.consumer.is_some() != (kind == PENDING) {
                    return Err(damaged());
                }
                Self::Pending { group, id, delivery }
            }
            _ => return Err(damaged()),
        })
    }

    /// The piece in a row of a large stream; `None` if the row only serves as an index. Fails if the row is corrupt.
    pub fn in_row(name: &Bytes, row: Bytes) -> Result<Option<Self>, EngineError> {
        let is_piece = matches!(name.first(), Some(&(ENTRY | GROUP | CONSUMER | BY_AGE | PENDING)));
        is_piece.then(|| Self::of_row(name, row)).transpose()
    }

    fn of_row(name: &Bytes, row: Bytes) -> Result<Self, EngineError> {
        let (mut rest, mut row) = (Decoder(name.slice(1..)), Decoder(row));
        if name[0] == GROUP {
            let Group {
                name, last_id, read, ..
            } = Group::decode(rest.0, row.0)?;
            return Ok(Self::Group { name, last_id, read });
        }
        if name[0] == CONSUMER {
            let group = rest.name()?;
            let Consumer {
                name,
                seen_ms,
                active_ms,
                ..
            } = Consumer::decode(&group, rest.0, row.0)?;
            return Ok(Self::Consumer {
                group,
                name,
                seen_ms,
                active_ms,
            });
        }
        if name[0] == BY_AGE {
            return Self::take(MESSAGE, &mut rest);
        }
        // All other rows belong to queues, and their values begin with an ordinal.
        row.number()?;
        match name[0] {
            ENTRY => Ok(Self::Entry(rest.id()?, row.0)),
            PENDING => Ok(Self::Pending {
                group: rest.name()?,
                id: rest.id()?,
                delivery: Delivery::decode(&mut row)?,
            }),
            _ => Err(damaged()),
        }
    }
}

impl Stream {
    /// The pieces from the row name `from` on, each with its row name. The first piece has the empty name.
    pub(crate) fn pieces<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        from: &[u8],
    ) -> impl Iterator<Item = Result<(Bytes, Piece), EngineError>> + use<'k> {
        let history = from
            .is_empty()
            .then(|| Ok((Bytes::new(), Piece::History(self.history))));
        let idempotence =
            (from <= &[IDEMPOTENCE][..] && self.idempotence != Idempotence::default()).then(|| {
                Ok((
                    Bytes::from_static(&[IDEMPOTENCE]),
                    Piece::Idempotence(self.idempotence),
                ))
            });
        let first = first_id_from(&[ENTRY], from);
        let entries = first
            .into_iter()
            .flat_map(move |first| self.range(keys, first..=Id::MAX, Order::Ascending));
        let entries: Box<dyn Iterator<Item = _> + 'k> = Box::new(
            entries.map(|entry| entry.map(|(id, fields)| (entry_name(id).into(), Piece::Entry(id, fields)))),
        );
        let has_messages = self.idempotence.producers > 0;
        let (from, end) = (Bytes::copy_from_slice(from), &[CONSUMER + 1][..]);
        let rows: Pairs<'k> = Box::new([GROUP, BY_AGE, PENDING].into_iter().flat_map(
            move |kind| match kind {
                GROUP => self.table.list(keys, (&from[..]).clamp(&[GROUP], end), end),
                BY_AGE if has_messages => {
                    let end = &[BY_AGE + 1][..];
                    self.table.list(keys, (&from[..]).clamp(&[BY_AGE], end), end)
                }
                BY_AGE => Box::new(std::iter::empty()),
                _ => self.pending_from(keys, from.clone()),
            },
        ));
        history
            .into_iter()
            .chain(idempotence)
            .chain(entries)
            .chain(rows.map(|row| {
                let (name, row) = row?;
                Piece::of_row(&name, row).map(|piece| (name, piece))
            }))
    }

    /// The rows of all groups' pending entries, from a name on.
    fn pending_from<'k>(&'k self, keys: &'k Keys<'_, '_>, from: Bytes) -> Pairs<'k> {
        let groups: Result<Vec<Group>, _> = self.groups(keys).collect();
        Box::new(flattened(groups.map(move |mut groups| {
            groups.sort_by_cached_key(|group| counted(&group.name));
            groups
                .into_iter()
                .flat_map(move |group| group.pending.pairs_from(&self.table, keys, &from))
        })))
    }

    /// Adds the next piece. Returns false, and changes nothing, if it is inconsistent with the earlier ones.
    pub(crate) fn add(&mut self, keys: &mut Keys<'_, '_>, piece: Piece) -> Result<bool, EngineError> {
        match piece {
            Piece::History(history) if self.entries.len() == 0 => self.history = history,
            Piece::Entry(id, fields)
                if id > self.entries.last().unwrap_or(Id::ZERO) && id <= self.history.last_id =>
            {
                self.entries.append(&mut self.table, keys, id, &fields)?;
            }
            Piece::Group { name, last_id, read } if self.group(keys, &name)?.is_none() => {
                self.save_group(keys, Group::new(name, last_id, read))?;
            }
            Piece::Idempotence(idempotence) if idempotence.is_valid() && self.idempotence.producers == 0 => {
                self.idempotence = Idempotence {
                    producers: 0,
                    ..idempotence
                };
            }
            Piece::Message(id, message) => self.remember(keys, message, id)?,
            Piece::Consumer {
                group,
                name,
                seen_ms,
                active_ms,
            } => {
                let Some(mut group) = self.group(keys, &group)? else {
                    return Ok(false);
                };
                if self.consumer(keys, &group, &name)?.is_some() {
                    return Ok(false);
                }
                let consumer = Consumer::new(&group, name, seen_ms, active_ms);
                self.save_consumer(keys, &mut group, consumer)?;
                self.save_group(keys, group)?;
            }
            Piece::Pending { group, id, delivery } => {
                let Some(mut group) = self.group(keys, &group)? else {
                    return Ok(false);
                };
                if self.delivery(keys, &group, id)?.is_some() {
                    return Ok(false);
                }
                let state = (delivery.at_ms, delivery.count);
                if let Some(name) = &delivery.consumer {
                    let Some(mut consumer) = self.consumer(keys, &group, name)? else {
                        return Ok(false);
                    };
                    self.deliver(keys, (&mut group, &mut consumer), id, state)?;
                    self.save_consumer(keys, &mut group, consumer)?;
                } else {
                    self.release(keys, &mut group, id, state)?;
                }
                self.save_group(keys, group)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
