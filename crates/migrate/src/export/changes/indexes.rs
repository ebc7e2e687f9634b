//! For `export --follow`: the commands that take the target's search indexes from those of one *moment* (a consistent snapshot
//! of the cluster) to those of the next. They are part of the transaction that changes the keys.
//!
//! A command that fails there makes the target unusable, so only what the target is known to have is removed. An index whose
//! fields have changed is created anew.

use bytes::Bytes;

use super::Sink;
use crate::failure::Failure;
use crate::indexes::{self, Definition};

/// The indexes of two moments, and the names of those that the target has. All are in the order of their names.
#[derive(Clone, Copy)]
pub(crate) struct IndexChanges<'a> {
    pub(crate) old: &'a [Definition],
    pub(crate) new: &'a [Definition],
    pub(crate) present: &'a [Bytes],
}

impl<'a> IndexChanges<'a> {
    /// The commands before those on keys. `is_flushed` says whether a flush among the latter may drop all indexes.
    pub(super) fn remove(self, is_flushed: bool, out: &mut dyn Sink) -> Result<(), Failure> {
        for name in self.present {
            if let Some((old, new)) = self.kept(name, is_flushed) {
                let mut gone = old.aliases.iter().filter(|alias| !new.aliases.contains(alias));
                gone.try_for_each(|alias| out.push(vec!["FT.ALIASDEL".into(), alias.clone()]))?;
            } else if find(self.old, name).or(find(self.new, name)).is_some() {
                out.push(vec!["FT.DROPINDEX".into(), name.clone()])?;
            }
        }
        Ok(())
    }

    /// The commands after those on keys.
    pub(crate) fn add(self, is_flushed: bool, out: &mut dyn Sink) -> Result<(), Failure> {
        for index in self.new {
            let kept = self.kept(&index.name, is_flushed);
            if kept.is_none() {
                out.push(indexes::create(index))?;
            }
            let is_new = |alias: &&Bytes| kept.is_none_or(|(old, _)| !old.aliases.contains(alias));
            let mut added = index.aliases.iter().filter(is_new);
            added.try_for_each(|alias| out.push(indexes::alias(alias, &index.name, true)))?;
        }
        Ok(())
    }

    /// An index at both moments, if it stays on the target.
    fn kept(self, name: &Bytes, is_flushed: bool) -> Option<(&'a Definition, &'a Definition)> {
        let (old, new) = find(self.old, name).zip(find(self.new, name))?;
        let is_present = !is_flushed && self.present.binary_search(name).is_ok();
        (is_present && old.arguments == new.arguments).then_some((old, new))
    }
}

fn find<'a>(indexes: &'a [Definition], name: &Bytes) -> Option<&'a Definition> {
    let at = indexes.binary_search_by(|index| index.name.cmp(name));
    at.ok().map(|at| &indexes[at])
}
