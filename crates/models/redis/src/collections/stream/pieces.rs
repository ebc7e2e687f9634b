//! A stream as a sequence of pieces that do not depend on how it is stored. Backups, COPY and RESTORE
//! transfer streams this way.

use bytes::Bytes;
use quorate_proto::decode_elements;
use quorate_storage::engine::{EngineError, Pairs};

use super::codec::{CONSUMER, Decoder, ENTRY, GROUP, PENDING, counted, damaged};
use super::{Consumer, Delivery, Group, History, Id, Stream};
use crate::collections::common::flattened;
use crate::keys::Keys;

const HISTORY: u8 = b'a';

/// A piece of a stream. Pieces come in the order of these variants, except that a consumer or a pending entry
/// need only follow the group and consumer that it names.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "docs/internals/formats-backup.md lists them")]
pub enum Piece {
    History(History),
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
    },
    Pending {
        group: Bytes,
        id: Id,
        delivery: Delivery,
    },
}

impl Piece {
    pub(crate) fn encode(&self) -> Bytes {
        let bytes = match self {
            Self::History(history) => [&[HISTORY], &history.encode()[..]].concat(),
            Self::Entry(id, fields) => [&[ENTRY], &id.bytes()[..], fields].concat(),
            Self::Group { name, last_id, read } => {
                let read = read.unwrap_or(-1).to_le_bytes();
                [&[GROUP], &counted(name)[..], &last_id.bytes(), &read].concat()
            }
            Self::Consumer { group, name, seen_ms } => [
                &[CONSUMER],
                &counted(group)[..],
                &counted(name),
                &seen_ms.to_le_bytes(),
            ]
            .concat(),
            Self::Pending { group, id, delivery } => {
                [&[PENDING], &counted(group)[..], &id.bytes(), &delivery.encode()].concat()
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
            CONSUMER => Self::Consumer {
                group: from.name()?,
                name: from.name()?,
                seen_ms: from.number()?,
            },
            PENDING => Self::Pending {
                group: from.name()?,
                id: from.id()?,
                delivery: Delivery::decode(from)?,
            },
            _ => return Err(damaged()),
        })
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
            let (group, seen_ms) = (rest.name()?, row.number()?);
            let name = rest.0;
            return Ok(Self::Consumer { group, name, seen_ms });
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
        let (from, end) = (Bytes::copy_from_slice(from), &[CONSUMER + 1][..]);
        let rows: Pairs<'k> = Box::new([ENTRY, GROUP, PENDING].into_iter().flat_map(
            move |kind| match kind {
                ENTRY => self.entries.pairs_from(&self.table, keys, &from),
                GROUP => self.table.list(keys, (&from[..]).clamp(&[GROUP], end), end),
                _ => self.pending_from(keys, from.clone()),
            },
        ));
        history.into_iter().chain(rows.map(|row| {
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
                self.entries.insert(&mut self.table, keys, (id, None), &fields)?;
            }
            Piece::Group { name, last_id, read } if self.group(keys, &name)?.is_none() => {
                self.save_group(keys, Group::new(name, last_id, read))?;
            }
            Piece::Consumer { group, name, seen_ms } => {
                let Some(mut group) = self.group(keys, &group)? else {
                    return Ok(false);
                };
                if self.consumer(keys, &group, &name)?.is_some() {
                    return Ok(false);
                }
                let consumer = Consumer::new(&group, name, seen_ms);
                self.save_consumer(keys, &mut group, consumer)?;
                self.save_group(keys, group)?;
            }
            Piece::Pending { group, id, delivery } => {
                let Some(mut group) = self.group(keys, &group)? else {
                    return Ok(false);
                };
                let consumer = self.consumer(keys, &group, &delivery.consumer)?;
                let (Some(mut consumer), None) = (consumer, self.delivery(keys, &group, id)?) else {
                    return Ok(false);
                };
                self.deliver(
                    keys,
                    (&mut group, &mut consumer),
                    id,
                    (delivery.at_ms, delivery.count),
                )?;
                self.save_consumer(keys, &mut group, consumer)?;
                self.save_group(keys, group)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
