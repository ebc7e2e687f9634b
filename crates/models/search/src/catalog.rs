//! A shard's list of indexes, and their definitions.
//!
//! One cross-shard transaction writes these rows to all shards, so each can index its documents without asking another. They
//! lie among the shard's keys, and a flush removes them too. An index exists if all shards have it. They can differ only
//! after a client in cluster mode has flushed some of them.
//!
//! ```text
//! 'i' space:u32 slot:u16 (the shard's prefix in the engine, and its first slot), followed by:
//!
//! 'c'            ->  the catalog
//! 'd' index:u64  ->  the arguments of FT.CREATE after the name, with the fields of FT.ALTER appended
//! 't' index:u64  ->  the task that fills or removes the index
//! ```
//!
//! Codes such as IX5 name rules in `docs/internals/rules.md`.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_common::layout::{malformed, prefix_of};
use quorate_model_common::{Space, Txn};
use quorate_storage::engine::{EngineError, View};
use serde::{Deserialize, Serialize};

use crate::error::{Refusal, refuse, shown};
use crate::rounds::{decode, encode};
use crate::rows::{GROUP_TOTALS, Rows, end_of};
use crate::schema::Schema;
use crate::tasks::{self, Task};
use crate::totals::{self, Totals};

/// First byte of a row of the catalog.
pub const CATALOG: u8 = b'i';

const LIST: u8 = b'c';
const DEFINITION: u8 = b'd';
const TASK: u8 = b't';

/// A shard's indexes, in the order of their names.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Catalog(pub(crate) Vec<Listed>);

/// What it takes to tell whether a name or a key concerns an index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) name: Bytes,
    /// A random number, which the rows of the index begin with.
    pub(crate) id: u64,
    /// How often FT.ALTER has changed it.
    pub(crate) revision: u32,
    pub(crate) prefixes: Vec<Bytes>,
    pub(crate) aliases: Vec<Bytes>,
}

/// An index as the commands that create it anew.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Definition {
    /// The name of the index.
    pub name: Bytes,
    /// The arguments of FT.CREATE that follow the name.
    pub arguments: Vec<Bytes>,
    /// Its other names, each from an FT.ALIASADD.
    pub aliases: Vec<Bytes>,
}

impl Definition {
    /// Parses the arguments as FT.CREATE does, but for their JSON paths.
    ///
    /// # Errors
    ///
    /// If FT.CREATE would refuse them.
    pub fn check(&self) -> Result<(), Refusal> {
        Schema::parse(&self.arguments).map(drop)
    }

    /// One of a shard's [`definitions`], for callers that must not hold them all. `None` after the last.
    ///
    /// # Errors
    ///
    /// If the storage engine fails or holds corrupt data.
    pub fn nth(
        view: &dyn View,
        space: Space,
        slots: &Range<u16>,
        nth: usize,
    ) -> Result<Option<Self>, EngineError> {
        let rows = CatalogRows::new(space, slots);
        let index = rows.catalog(view)?.0.into_iter().nth(nth);
        index.map(|index| rows.definition_of(view, index)).transpose()
    }
}

/// The part of an index that one shard holds.
#[derive(Clone, PartialEq, Debug)]
pub struct IndexStatus {
    /// The name of the index.
    pub name: Bytes,
    /// The documents in it.
    pub documents: u64,
    /// The documents that could not be indexed.
    pub failures: u64,
    /// About the size of its rows, before compression.
    pub bytes: u64,
    /// How many of the shard's slots still have to be filled in.
    pub unfilled_slots: u16,
}

/// Makes the keys of one shard's rows of the catalog.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatalogRows {
    pub(crate) space: Space,
    pub(crate) first_slot: u16,
}

impl CatalogRows {
    pub(crate) fn new(space: Space, slots: &Range<u16>) -> Self {
        Self {
            space,
            first_slot: slots.start,
        }
    }

    fn at(self, rest: &[&[u8]]) -> Vec<u8> {
        let mut row = prefix_of(CATALOG, self.space);
        row.extend_from_slice(&self.first_slot.to_be_bytes());
        rest.iter().for_each(|part| row.extend_from_slice(part));
        row
    }

    pub(crate) fn list(self) -> Vec<u8> {
        self.at(&[&[LIST]])
    }

    pub(crate) fn definition(self, index: u64) -> Vec<u8> {
        self.at(&[&[DEFINITION], &index.to_be_bytes()])
    }

    pub(crate) fn task(self, index: u64) -> Vec<u8> {
        self.at(&[&[TASK], &index.to_be_bytes()])
    }

    pub(crate) fn tasks(self) -> Vec<u8> {
        self.at(&[&[TASK]])
    }

    pub(crate) fn catalog(self, view: &dyn View) -> Result<Catalog, EngineError> {
        view.get(&self.list())?
            .map_or(Ok(Catalog::default()), |row| decode(&row))
    }

    pub(crate) fn arguments(self, view: &dyn View, index: u64) -> Result<Vec<Bytes>, EngineError> {
        decode(
            &view
                .get(&self.definition(index))?
                .ok_or_else(|| malformed("search index without a definition"))?,
        )
    }

    fn definition_of(self, view: &dyn View, index: Listed) -> Result<Definition, EngineError> {
        Ok(Definition {
            arguments: self.arguments(view, index.id)?,
            name: index.name,
            aliases: index.aliases,
        })
    }

    /// Replaces the catalog `old`, and has the indexes removed that are no longer in it.
    pub(crate) fn replace(self, txn: &mut Txn<'_>, old: &Catalog, new: &Catalog) {
        for gone in old.0.iter().filter(|index| !new.has(index)) {
            txn.delete(self.definition(gone.id));
            txn.put(self.task(gone.id), encode(&Task::Remove(Bytes::new())));
        }
        txn.change(self.list().into(), (!new.0.is_empty()).then(|| encode(new)));
    }
}

impl Listed {
    pub(crate) fn check_readable(&self, readable: &[Bytes]) -> Result<(), Refusal> {
        check_readable(&self.name, &self.prefixes, readable)
    }
}

/// Even a count or a score tells of the documents, so a user needs the right to read all keys with the `prefixes` of an index
/// (IX5). `readable` are the prefixes for which it has that right.
pub(crate) fn check_readable(index: &[u8], prefixes: &[Bytes], readable: &[Bytes]) -> Result<(), Refusal> {
    let is_readable = |prefix: &Bytes| readable.iter().any(|own| prefix.starts_with(own));
    if !prefixes.iter().all(is_readable) {
        refuse!(
            "NOPERM this user lacks permissions for some keys with the prefixes of the index {}",
            shown(index)
        );
    }
    Ok(())
}

impl Catalog {
    /// Where the index of this name is, or else where it belongs.
    pub(crate) fn position(&self, name: &[u8]) -> Result<usize, usize> {
        self.0.binary_search_by(|index| index.name[..].cmp(name))
    }

    pub(crate) fn position_of_alias(&self, alias: &[u8]) -> Option<usize> {
        self.0
            .iter()
            .position(|index| index.aliases.iter().any(|own| own == alias))
    }

    /// Where the index with this name or alias is.
    pub(crate) fn find(&self, name: &[u8]) -> Option<usize> {
        self.position(name).ok().or_else(|| self.position_of_alias(name))
    }

    fn has(&self, index: &Listed) -> bool {
        self.position(&index.name)
            .is_ok_and(|at| self.0[at].id == index.id)
    }

    /// The indexes that both have.
    pub(crate) fn intersection(mut self, other: &Self) -> Self {
        self.0.retain(|index| other.has(index));
        self
    }
}

/// The indexes that all these shards have, and the catalog of each.
pub(crate) fn catalogs(
    view: &dyn View,
    (space, shards): (Space, &[Range<u16>]),
) -> Result<(Catalog, Vec<Catalog>), EngineError> {
    // All are asked for before any error is returned, so that a coordinator fetches them in one round trip.
    let each = Vec::from_iter(
        shards
            .iter()
            .map(|slots| CatalogRows::new(space, slots).catalog(view)),
    );
    let each: Vec<Catalog> = each.into_iter().collect::<Result<_, _>>()?;
    Ok((
        each.iter()
            .fold(each.first().cloned().unwrap_or_default(), Catalog::intersection),
        each,
    ))
}

/// The names of the indexes that all these shards have, in order.
///
/// # Errors
///
/// If the storage engine fails or holds corrupt data.
pub fn names(view: &dyn View, shards: (Space, &[Range<u16>])) -> Result<Vec<Bytes>, EngineError> {
    Ok(catalogs(view, shards)?
        .0
        .0
        .into_iter()
        .map(|index| index.name)
        .collect())
}

/// Parses arguments that a shard has stored.
pub(crate) fn stored_schema(arguments: &[Bytes]) -> Result<Schema, EngineError> {
    Schema::parse(arguments).map_err(|_| malformed("definition of a search index"))
}

/// The indexes of the shard with these slots, in the order of their names.
///
/// # Errors
///
/// If the storage engine fails or holds corrupt data.
pub fn definitions(
    view: &dyn View,
    space: Space,
    slots: &Range<u16>,
) -> Result<Vec<Definition>, EngineError> {
    let rows = CatalogRows::new(space, slots);
    let define = |index| rows.definition_of(view, index);
    rows.catalog(view)?.0.into_iter().map(define).collect()
}

/// The size and the progress of each index in the shard with these slots.
///
/// # Errors
///
/// If the storage engine fails or holds corrupt data.
pub fn statuses(view: &dyn View, space: Space, slots: &Range<u16>) -> Result<Vec<IndexStatus>, EngineError> {
    let status = |index: Listed| {
        let totals = Totals::sum(&totals::read(
            view,
            Rows::new(space, index.id),
            GROUP_TOTALS,
            slots,
        )?);
        Ok(IndexStatus {
            unfilled_slots: tasks::unfilled_slots(view, space, slots, index.id)?,
            name: index.name,
            documents: totals.documents,
            failures: totals.failures,
            bytes: totals.posting_bytes + totals.entry_bytes + totals.vector_bytes,
        })
    };
    CatalogRows::new(space, slots)
        .catalog(view)?
        .0
        .into_iter()
        .map(status)
        .collect()
}

/// Gives the shard that is split off at `border` a copy of the catalog and of the tasks.
///
/// # Errors
///
/// If the storage engine fails or holds corrupt data.
pub fn split(txn: &mut Txn<'_>, space: Space, slots: &Range<u16>, border: u16) -> Result<(), EngineError> {
    let (left, right) = (slots.start..border, border..slots.end);
    let (from, to) = (CatalogRows::new(space, &left), CatalogRows::new(space, &right));
    for (rest, value) in all_rows(txn, from)? {
        txn.put(to.at(&[&rest]), value);
    }
    for index in from.catalog(txn)?.0 {
        totals::regroup(txn, Rows::new(space, index.id), &left, border - 1)?;
        totals::regroup(txn, Rows::new(space, index.id), &right, border)?;
    }
    Ok(())
}

/// Joins the catalogs of two shards whose rows are now in one space. A task of either starts again for the merged shard.
///
/// # Errors
///
/// If the storage engine fails or holds corrupt data.
pub fn merge(txn: &mut Txn<'_>, space: Space, slots: &Range<u16>, border: u16) -> Result<(), EngineError> {
    let (kept, gone) = (
        CatalogRows::new(space, slots),
        CatalogRows::new(space, &(border..slots.end)),
    );
    let parts = [kept.catalog(txn)?, gone.catalog(txn)?];
    for (index, task) in [tasks::all(txn, kept)?, tasks::all(txn, gone)?].concat() {
        txn.put(kept.task(index), encode(&task.restarted()));
    }
    for (rest, _) in all_rows(txn, gone)? {
        txn.delete(gone.at(&[&rest]));
    }
    let merged = parts[0].clone().intersection(&parts[1]);
    for part in parts.iter().filter(|part| **part != merged) {
        kept.replace(txn, part, &merged);
    }
    (merged.0.iter()).try_for_each(|index| totals::regroup(txn, Rows::new(space, index.id), slots, border))
}

/// All of a shard's rows of the catalog, without their common prefix.
fn all_rows(view: &dyn View, rows: CatalogRows) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
    let prefix = rows.at(&[]);
    let pairs = view.scan(&prefix, &end_of(&prefix));
    pairs
        .map(|pair| pair.map(|(row, value)| (row.slice(prefix.len()..), value)))
        .collect()
}
