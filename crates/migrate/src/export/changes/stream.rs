//! For `export --follow`: makes the commands that turn the old version of a large stream into the new one, in place.
//!
//! The order of the commands matters. XCLAIM can make only an existing entry pending, so entries are added first and
//! removed last, and one that has come and gone but is still pending gets a placeholder. The counters are set after that,
//! because XADD and XDEL change them, and the groups' positions at the very end, because Redis limits them by the counters.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::backup::{Piece as Stored, StreamHead};
use quorate_proto::decode_elements;

use super::rows::{Rows, Versions};
use super::transaction::{Sink, text};
use crate::failure::Failure;
use crate::stream::{Counters, Id, Piece, id_text};

struct Patch<'a> {
    versions: &'a Versions<'a>,
    old: StreamHead,
    new: StreamHead,
    /// The new entries and the placeholders, with their fields and values.
    added: BTreeMap<Id, Vec<Bytes>>,
    /// The removed entries and placeholders, except those before the first entry, which are trimmed.
    deleted: BTreeSet<Id>,
    destroyed_groups: BTreeSet<Bytes>,
    /// The commands on groups, consumers and pending entries, in the order of their rows.
    of_groups: Vec<Vec<Bytes>>,
    positions: Vec<Vec<Bytes>>,
}

/// Returns false if commands cannot make the change, as after an XSETID to a lower id.
pub(super) fn patch(
    versions: &Versions<'_>,
    rows: Rows<'_, Bytes>,
    out: &mut dyn Sink,
) -> Result<bool, Failure> {
    let (old, new) = (versions.old.stream_head()?, versions.new.stream_head()?);
    if new.history.last_id < old.history.last_id || new.history.deleted_id < old.history.deleted_id {
        return Ok(false);
    }
    let mut patch = Patch {
        versions,
        old,
        new,
        added: BTreeMap::new(),
        deleted: BTreeSet::new(),
        destroyed_groups: BTreeSet::new(),
        of_groups: Vec::new(),
        positions: Vec::new(),
    };
    let mut is_possible = true;
    versions.new.visit_changed_entries(versions.old, |id, fields| {
        match fields {
            Some(fields) => is_possible &= patch.put_entry(id, &fields)?,
            None => patch.remove_entry(id)?,
        }
        Ok::<_, Failure>(())
    })?;
    if !is_possible {
        return Ok(false);
    }
    for row in rows {
        let (name, old, new) = row?;
        let piece = |row: Option<Bytes>| row.map_or(Ok(None), |row| Stored::in_row(&name, row));
        match (piece(old)?, piece(new)?) {
            (Some(old), None) => patch.remove(old)?,
            (old, Some(new)) if old.as_ref() != Some(&new) => {
                note_losses(&new, out);
                if !patch.put(old.as_ref(), new)? {
                    return Ok(false);
                }
            }
            _ => {}
        }
    }
    patch.send(out).map(|()| true)
}

/// Reports what the target will lack of a piece.
pub(super) fn note_losses(piece: &Stored, out: &mut dyn Sink) {
    match piece {
        Stored::Idempotence(_) | Stored::Message(..) => {
            out.note_loss("what streams remember for XADD IDMP is not exported, so the target would accept a message again");
        }
        Stored::Pending { delivery, .. } if delivery.consumer.is_none() => {
            out.note_loss(
                "entries that XNACK has released belong to a consumer with an empty name on the target",
            );
        }
        _ => {}
    }
}

impl Patch<'_> {
    fn command<const N: usize>(&self, name: &'static str, arguments: [Bytes; N]) -> Vec<Bytes> {
        name.split(' ')
            .map(Bytes::from)
            .chain([self.versions.new.key.clone()])
            .chain(arguments)
            .collect()
    }

    fn remove(&mut self, piece: Stored) -> Result<(), Failure> {
        let command = match piece {
            Stored::Entry(id, _) => return self.remove_entry(id.0),
            Stored::Group { name, .. } => {
                self.destroyed_groups.insert(name.clone());
                self.command("XGROUP DESTROY", [name])
            }
            Stored::Consumer { group, .. } | Stored::Pending { group, .. }
                if self.destroyed_groups.contains(&group) =>
            {
                return Ok(());
            }
            Stored::Consumer { group, name, .. } => self.command("XGROUP DELCONSUMER", [group, name]),
            Stored::Pending { group, id, .. } => self.command("XACK", [group, id_text(id.0)]),
            Stored::History(_) | Stored::Idempotence(_) | Stored::Message(..) => return Ok(()),
        };
        self.of_groups.push(command);
        Ok(())
    }

    /// Takes an entry that has left its place. It may only have been packed, by the conversion of an old stream.
    fn remove_entry(&mut self, id: Id) -> Result<(), Failure> {
        if self.new.first_id.is_some_and(|first| id > first) && self.versions.new.entry(id)?.is_none() {
            self.deleted.insert(id);
        }
        Ok(())
    }

    /// Takes an entry that is new in its place. Returns false if the target lacks it, and it cannot be appended.
    fn put_entry(&mut self, id: Id, fields: &Bytes) -> Result<bool, Failure> {
        if id <= self.old.history.last_id.0 {
            return Ok(self.versions.old.entry(id)?.as_ref() == Some(fields));
        }
        let fields = decode_elements(fields.clone()).collect::<Result<_, _>>();
        self.added.insert(
            id,
            fields.map_err(|_| Failure::new("an entry of a stream cannot be read"))?,
        );
        Ok(true)
    }

    /// Takes a new or changed piece. Returns false if it needs an entry that cannot be appended.
    fn put(&mut self, old: Option<&Stored>, new: Stored) -> Result<bool, Failure> {
        match &new {
            Stored::Entry(id, fields) => return self.put_entry(id.0, fields),
            Stored::Group { name, last_id, read } => {
                let position = [
                    name.clone(),
                    id_text(last_id.0),
                    "ENTRIESREAD".into(),
                    text(read.unwrap_or(-1)),
                ];
                self.positions.push(self.command("XGROUP SETID", position));
            }
            Stored::Pending { id, .. }
                if !self.added.contains_key(&id.0) && self.versions.old.entry(id.0)?.is_none() =>
            {
                if *id <= self.old.history.last_id {
                    return Ok(false);
                }
                self.added.insert(id.0, vec!["x".into(), "x".into()]);
                self.remove_entry(id.0)?;
            }
            _ => {}
        }
        if (old.is_none() || matches!(new, Stored::Pending { .. }))
            && let Some(piece) = Piece::of_group(new)
        {
            self.of_groups.extend(piece.commands(&self.versions.new.key));
        }
        Ok(true)
    }

    fn send(self, out: &mut dyn Sink) -> Result<(), Failure> {
        let (key, StreamHead { history, length, .. }) = (&self.versions.new.key, &self.new);
        let mut removals = Vec::from_iter(self.deleted.iter().map(|id| self.command("XDEL", [id_text(*id)])));
        if self.old.length + self.added.len() as u64 > length + removals.len() as u64 {
            removals.push(self.command("XTRIM", ["MAXLEN".into(), text(length)]));
        }
        // With a length, the counters' commands do not create the stream.
        let counters = Counters {
            length: 1,
            last_id: history.last_id.0,
            deleted_id: history.deleted_id.0,
            added: history.added.cast_unsigned(),
        };
        let has_new_counters =
            *history != self.old.history || !self.added.is_empty() || !self.deleted.is_empty();
        (self
            .added
            .into_iter()
            .flat_map(|(id, fields)| Piece::Entry(id, fields).commands(key)))
        .chain(self.of_groups)
        .chain(removals)
        .chain(
            Piece::Counters(counters)
                .commands(key)
                .into_iter()
                .filter(|_| has_new_counters),
        )
        .chain(self.positions)
        .try_for_each(|words| out.push(words))
    }
}
