//! For `export --follow`: decides whether a key that differs between two snapshots of the cluster is renamed, changed in
//! place, or written whole on the *target* (the Redis that is kept up to date).
//!
//! The target has the true expiry times, so a key may expire there while its renewal is on the way. A change in place would
//! then leave a fragment. So such a key is *guarded* (see `follow::guard`), and written whole if it has expired.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::Kind;
use quorate_model_redis::backup::KeyValue;

use super::rows::Versions;
use super::transaction::{Sink as _, Transaction};
use super::whole::{create, deadline_ms};
use super::{bloom, list, members, stream, string};
use crate::content::expire;
use crate::export::share::Share;
use crate::failure::Failure;
use crate::item::Key;

/// Up to this size, writing a key whole is cheaper than guarding it.
const UNGUARDED_BYTES_MAX: usize = 1024;
/// The most keys among which renames are looked for.
const REPLACED_MAX: usize = 256;

/// A key's old and new value.
type Change<'a> = (Option<KeyValue<'a>>, Option<KeyValue<'a>>);

pub(super) struct KeyWriter<'a> {
    written: Option<&'a BTreeSet<Bytes>>,
    expired: &'a BTreeSet<(u64, Bytes)>,
    /// The number that the database has on the target before the transaction.
    origin: u64,
    out: &'a mut Transaction,
    /// The keys that have lost or got a large value. They wait, because it may have gone from one to another.
    replaced: Vec<Change<'a>>,
}

impl<'a> KeyWriter<'a> {
    pub(super) fn new(
        written: Option<&'a BTreeSet<Bytes>>,
        expired: &'a BTreeSet<(u64, Bytes)>,
        origin: u64,
        out: &'a mut Transaction,
    ) -> Self {
        Self {
            written,
            expired,
            origin,
            out,
            replaced: Vec::new(),
        }
    }

    pub(super) fn change(
        &mut self,
        old: Option<KeyValue<'a>>,
        new: Option<KeyValue<'a>>,
    ) -> Result<(), Failure> {
        // A large value's rows are stored under a *generation* number, which a rename leaves as it is.
        let generation = |value: &Option<KeyValue<'_>>| Some(value.as_ref()?.rows()?.generation);
        if generation(&old) != generation(&new) && self.replaced.len() < REPLACED_MAX {
            self.replaced.push((old, new));
            return Ok(());
        }
        self.write((old, new))
    }

    pub(super) fn finish(mut self, share: &Share) -> Result<(), Failure> {
        let mut changes = std::mem::take(&mut self.replaced);
        // RENAME would fail if the key had expired on the target.
        let lasts = |old: &&KeyValue<'_>| old.stored.deadline_ms.is_none() && !old.has_field_deadlines();
        let start = |value: Option<&KeyValue<'_>>| Some(value?.rows()?.range.start);
        let olds = changes.iter().enumerate();
        let mut holders = BTreeMap::from_iter(
            olds.filter_map(|(at, (old, _))| Some((start(old.as_ref().filter(lasts))?, at))),
        );
        for to in 0..changes.len() {
            if let Some(from) = start(changes[to].1.as_ref()).and_then(|rows| holders.remove(&rows))
                && let Some(name) = changes[to].1.as_ref().map(|new| new.key.clone())
                && let Some(old) = changes[from].0.take_if(|old| share.can_rename(&old.key, &name))
            {
                self.out.push(vec!["RENAME".into(), old.key.clone(), name])?;
                holders.retain(|_, at| *at != to);
                changes[to].0 = Some(old);
            }
        }
        changes.into_iter().try_for_each(|change| self.write(change))
    }

    fn write(&mut self, (old, new): Change<'_>) -> Result<(), Failure> {
        let Some(new) = new else {
            return old.map_or(Ok(()), |old| self.out.push(vec!["UNLINK".into(), old.key]));
        };
        if let Some(old) = old {
            if self.patch(&old, &new)? {
                return Ok(());
            }
            if new.stored.kind != Kind::String {
                self.out.push(vec!["UNLINK".into(), new.key.clone()])?;
            }
        }
        create(&new, self.out)
    }

    /// Changes a key in place. Returns false, and adds no command, if it has to be written whole.
    fn patch(&mut self, old: &KeyValue<'_>, new: &KeyValue<'_>) -> Result<bool, Failure> {
        let (is_inline, may_expire) = (old.rows().is_none(), old.stored.deadline_ms.is_some());
        if is_inline && old.stored == new.stored {
            return Ok(true);
        }
        let (database, name) = (self.origin, new.key.clone());
        let is_small = is_inline && old.stored.payload.len() <= UNGUARDED_BYTES_MAX;
        if may_expire && (is_small || self.expired.contains(&(database, name.clone()))) {
            return Ok(false);
        }
        let (before, written) = (self.out.bytes(), self.written);
        if !patch_value(&Versions { old, new, written }, self.out)? {
            return Ok(false);
        }
        if self.out.bytes() == before && old.stored.deadline_ms == new.stored.deadline_ms {
            return Ok(true);
        }
        // An unchanged deadline is set too, because the key loses it if it is empty between two commands.
        match deadline_ms(new) {
            Some(at_ms) => self.out.push(expire(&name, at_ms))?,
            None if may_expire => self.out.push(vec!["PERSIST".into(), name.clone()])?,
            None => {}
        }
        self.out
            .guarded
            .extend(deadline_ms(old).map(|at_ms| (Key { database, name }, at_ms)));
        Ok(true)
    }
}

fn patch_value(versions: &Versions<'_>, out: &mut Transaction) -> Result<bool, Failure> {
    let Versions { old, new, .. } = versions;
    match (new.stored.kind, old.rows(), new.rows()) {
        (kind, ..) if kind != old.stored.kind => Ok(false),
        (_, None, None) if old.stored.payload == new.stored.payload => Ok(true),
        (Kind::Set | Kind::SortedSet | Kind::Hash, ..) => members::patch(versions, out),
        (_, None, _) | (_, _, None) => Ok(false),
        (_, Some(from), Some(to)) if from.generation != to.generation => Ok(false),
        (Kind::String, Some(from), Some(to)) => string::patch(versions, versions.elements(&from, &to), out),
        (Kind::Json, Some(from), Some(to)) => {
            Ok(old.stored.payload == new.stored.payload && versions.elements(&from, &to).next().is_none())
        }
        (Kind::Bloom, Some(from), Some(to)) => {
            bloom::patch(versions, &to, versions.elements(&from, &to), out)
        }
        (Kind::List, Some(from), Some(to)) => list::patch(versions, (&from, &to), out),
        (Kind::Stream, Some(from), Some(to)) => stream::patch(versions, versions.elements(&from, &to), out),
    }
}
