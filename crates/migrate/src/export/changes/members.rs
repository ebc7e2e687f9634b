//! For `export --follow`: changes a set, a sorted set or a hash in place on the *target* (the Redis that is kept up to date).
//! The changes are found from the *rows* (key-value pairs of the storage engine) that differ between two snapshots.
//!
//! The changed rows only name candidates, since a rehash moves members between rows. Each candidate is looked up in both
//! versions, and sent as it is now. So it does no harm that one may come twice, or that a field has expired on the target.

use std::collections::BTreeSet;

use bytes::{Buf as _, Bytes};
use quorate_model_redis::Kind;
use quorate_model_redis::backup::{KeyValue, MemberTable};
use quorate_model_redis::commands::dump::Value;

use super::rows::Versions;
use super::transaction::{Sink, Variadic};
use crate::content::Content as _;
use crate::failure::Failure;

type Visit<'a> = dyn FnMut(Bytes) -> Result<(), Failure> + 'a;

/// Returns false if the collection was built anew.
pub(super) fn patch(versions: &Versions<'_>, out: &mut dyn Sink) -> Result<bool, Failure> {
    let Versions { old, new, .. } = versions;
    let (olds, news) = (old.member_tables()?, new.member_tables()?);
    match (&olds[0], &news[0]) {
        (MemberTable::Inline(_), MemberTable::Inline(_)) => {}
        (MemberTable::Rows(from), MemberTable::Rows(to)) if from.generation == to.generation => {}
        _ => return Ok(false),
    }
    let names = match new.stored.kind {
        Kind::Set => ["SADD", "SREM"],
        Kind::SortedSet => ["ZADD", "ZREM"],
        _ => ["HSET", "HDEL"],
    };
    let [mut added, mut removed] = names.map(|name| Variadic::new(name, &new.key));
    let mut send = |name: Bytes| match (new.member(&name)?, new.stored.kind) {
        (member, _) if member == old.member(&name)? => Ok(()),
        (None, _) => removed.add(&[name], out),
        (Some(_), Kind::Set) => added.add(&[name], out),
        (Some(mut member), Kind::SortedSet) => {
            added.add(&[format!("{:?}", member.value.get_f64_le()).into(), name], out)
        }
        // HSET also removes a field's deadline.
        (Some(field), _) if field.deadline_ms.is_none() => added.add(&[name, field.value], out),
        (Some(field), _) => Value::TimedHash(vec![field])
            .add(&new.key)
            .into_iter()
            .try_for_each(|words| out.push(words)),
    };
    olds.into_iter()
        .zip(news)
        .try_for_each(|tables| candidates(versions, tables, &mut send))?;
    added.flush(out)?;
    removed.flush(out)?;
    Ok(true)
}

fn candidates(
    versions: &Versions<'_>,
    tables: (MemberTable, MemberTable),
    visit: &mut Visit<'_>,
) -> Result<(), Failure> {
    match tables {
        (MemberTable::Inline(old), MemberTable::Inline(new)) => {
            let (old, new) = (BTreeSet::from_iter(old), BTreeSet::from_iter(new));
            let names = BTreeSet::from_iter(old.symmetric_difference(&new).map(|(name, _)| name.clone()));
            names.into_iter().try_for_each(visit)
        }
        (MemberTable::Rows(from), MemberTable::Rows(to)) => {
            versions.elements(&from, &to).try_for_each(|row| {
                let ((name, old, new), mut names) = (row?, BTreeSet::new());
                for value in old.into_iter().chain(new) {
                    names.extend(MemberTable::members_in(&name, value)?);
                }
                names.into_iter().try_for_each(&mut *visit)
            })
        }
        (old, new) => all(versions.old, old, visit).and_then(|()| all(versions.new, new, visit)),
    }
}

fn all(value: &KeyValue<'_>, table: MemberTable, visit: &mut Visit<'_>) -> Result<(), Failure> {
    match table {
        MemberTable::Inline(members) => members.into_iter().try_for_each(|(name, _)| visit(name)),
        MemberTable::Rows(rows) => value
            .view
            .scan(&rows.range.start, &rows.range.end)
            .try_for_each(|pair| {
                let (row, members) = pair?;
                let names = MemberTable::members_in(&row.slice(rows.range.start.len()..), members)?;
                names.into_iter().try_for_each(&mut *visit)
            }),
    }
}
