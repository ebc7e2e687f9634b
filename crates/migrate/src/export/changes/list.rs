//! For `export --follow`: changes a large list in place on the *target* (the Redis that is kept up to date).
//!
//! Its elements have consecutive positions, which pushes and pops leave as they are. So the target keeps a range of the
//! positions that both versions have, and the elements around that range are pushed.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::Order;
use quorate_model_redis::backup::ElementRows;

use super::rows::{Versions, number};
use super::transaction::{Sink, Variadic, text};
use crate::failure::Failure;

/// An LSET walks the list, so it is taken to cost as much as pushing this many elements.
const PUSHES_PER_LSET: u64 = 4;

/// Returns false if no element stays.
pub(super) fn patch(
    versions: &Versions<'_>,
    (from, to): (&ElementRows, &ElementRows),
    out: &mut dyn Sink,
) -> Result<bool, Failure> {
    let (old, new) = (versions.old.list_positions()?, versions.new.list_positions()?);
    let common = old.start.max(new.start)..old.end.min(new.end);
    let length = |range: &Range<u64>| range.end.saturating_sub(range.start);
    let longer = |one, other| std::cmp::max_by_key(one, other, length);

    // LINSERT and LREM change the positions of all elements on one side. Then only the longest unchanged run is kept.
    let (mut longest, mut run_start, mut replaced) = (0..0, common.start, 0);
    visit_changes(versions, (from, to), |position, _| {
        (longest, run_start, replaced) = (
            longer(longest.clone(), run_start..position),
            position + 1,
            replaced + 1,
        );
        Ok(())
    })?;
    let longest = longer(longest, run_start..common.end);
    let uses_lset = length(&common) - length(&longest) > PUSHES_PER_LSET * replaced;
    let kept = if uses_lset { common } else { longest };
    if kept.is_empty() {
        return Ok(false);
    }

    let key = &versions.new.key;
    if kept != old {
        out.push(vec![
            "LTRIM".into(),
            key.clone(),
            text(kept.start - old.start),
            text(kept.end - 1 - old.start),
        ])?;
    }
    if uses_lset {
        visit_changes(versions, (from, to), |position, element| {
            out.push(vec![
                "LSET".into(),
                key.clone(),
                text(position - kept.start),
                element,
            ])
        })?;
    }
    for (name, pushed) in [
        ("LPUSH", (new.start..kept.start, Order::Descending)),
        ("RPUSH", (kept.end..new.end, Order::Ascending)),
    ] {
        let mut push = Variadic::new(name, key);
        versions
            .new
            .visit_elements(pushed, |element| push.add(&[element], out))?;
        push.flush(out)?;
    }
    Ok(true)
}

/// Passes `visitor` the new elements at the positions where the old version has others, in ascending order.
fn visit_changes(
    versions: &Versions<'_>,
    (from, to): (&ElementRows, &ElementRows),
    mut visitor: impl FnMut(u64, Bytes) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let unpacked = versions.new.visit_changed_elements(versions.old, &mut visitor)?;
    if unpacked.is_empty() {
        return Ok(());
    }
    versions.elements(from, to).try_for_each(|row| match row? {
        (name, _, Some(element)) if unpacked.contains(&number(&name)) => visitor(number(&name), element),
        _ => Ok(()),
    })
}
