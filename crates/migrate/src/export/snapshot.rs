//! Reads the keys of an export from the backup records of a point-in-time snapshot.

use quorate_model_redis::commands::dump::Value;

use super::walk::Take;
use crate::cluster::Shape;
use crate::failure::Failure;
use crate::item::{Item, Key, Part};
use crate::read::Records;
use crate::restore::Page;
use crate::stream::Piece;

/// Hands over the keys of the wanted databases, and calls `count` before each.
pub(super) fn read(
    pages: impl Iterator<Item = Page>,
    shape: &Shape,
    wanted: impl Fn(&u64) -> bool,
    count: &mut dyn FnMut(),
    take: &mut Take<'_>,
) -> Result<(), Failure> {
    let (mut current, mut groups) = (None, Vec::new());
    for page in pages {
        for record in page.map_err(Failure::new)? {
            if record.is_first {
                let key = Key {
                    database: shape.shown(record.database),
                    name: record.key.clone(),
                };
                current = wanted(&key.database).then(|| {
                    count();
                    Records::new(key, record.deadline_ms.map(u64::cast_signed), usize::MAX)
                });
            }
            let Some(records) = &mut current else { continue };
            for mut item in records.take(record)? {
                match &mut item {
                    Item::Stream(part) => put_groups_last(part, &mut groups),
                    // As in `timed_hash`, a separate last part makes even a small hash be written with commands.
                    Item::Part(part)
                        if matches!(part.value, Value::TimedHash(_)) && part.is_first && part.is_last =>
                    {
                        let value = std::mem::replace(&mut part.value, Value::TimedHash(Vec::new()));
                        take(Item::Part(Part {
                            key: part.key.clone(),
                            value,
                            is_last: false,
                            ..*part
                        }))?;
                        part.is_first = false;
                    }
                    Item::LeftOut(key) => {
                        return Err(Failure::new(format!("a snapshot cannot be exported: {key}")));
                    }
                    _ => {}
                }
                take(item)?;
            }
        }
    }
    Ok(())
}

/// Reorders a stream's pieces. A backup lists all groups before the first consumer, whereas RDB follows each group with
/// its consumers and pending entries.
fn put_groups_last(part: &mut Part<Vec<Piece>>, held: &mut Vec<Piece>) {
    held.extend(part.value.extract_if(.., |piece| piece.group().is_some()));
    if part.is_last {
        held.sort_by(|one, other| one.group().cmp(&other.group()));
        part.value.append(held);
    }
}
