//! For `export --follow`: changes a large list in place on the *target* (the Redis that is kept up to date).
//!
//! Its elements have consecutive positions, which pushes and pops leave as they are. So the target keeps a range of the
//! positions that both versions have, and the elements around that range are pushed.

use std::ops::Range;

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

    // LINSERT and LREM move all elements on one side. Then only the longest unchanged run is kept.
    let (mut longest, mut run_start, mut replaced) = (0..0, common.start, 0);
    for row in versions.elements(from, to) {
        let position = number(&row?.0);
        if common.contains(&position) {
            (longest, run_start, replaced) =
                (longer(longest, run_start..position), position + 1, replaced + 1);
        }
    }
    let longest = longer(longest, run_start..common.end);
    let uses_lset = length(&common) - length(&longest) > PUSHES_PER_LSET * replaced;
    let kept = if uses_lset { common } else { longest };
    if kept.is_empty() {
        return Ok(false);
    }

    let (key, view) = (&versions.new.key, versions.new.view);
    if kept != old {
        out.push(vec![
            "LTRIM".into(),
            key.clone(),
            text(kept.start - old.start),
            text(kept.end - 1 - old.start),
        ])?;
    }
    for row in versions.elements(from, to).take_while(|_| uses_lset) {
        if let (name, _, Some(element)) = row?
            && kept.contains(&number(&name))
        {
            out.push(vec![
                "LSET".into(),
                key.clone(),
                text(number(&name) - kept.start),
                element,
            ])?;
        }
    }
    let row = |position: u64| [&to.range.start[..], &position.to_be_bytes()].concat();
    let left = view.scan_reverse(&row(new.start), &row(kept.start));
    for (name, pairs) in [
        ("LPUSH", left),
        ("RPUSH", view.scan(&row(kept.end), &row(new.end))),
    ] {
        let mut push = Variadic::new(name, key);
        for pair in pairs {
            push.add(&[pair?.1], out)?;
        }
        push.flush(out)?;
    }
    Ok(true)
}
