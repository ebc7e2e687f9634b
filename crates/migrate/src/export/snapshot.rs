//! Reads the keys of an export from the backup records of a point-in-time snapshot.
//!
//! A *record* holds a key, or some elements of a large one. Each is turned into *items*, which the export writes to a
//! file or a Redis.

use bytes::Bytes;
use quorate_model_redis::DATABASES;
use quorate_model_redis::commands::dump::Value;

use crate::cluster::Shape;
use crate::failure::Failure;
use crate::indexes::Definition;
use crate::item::{Item, Key, Part};
use crate::read::Records;
use crate::restore::Page;
use crate::stream::Piece;
use crate::user_data::UserData;

pub(super) type Take<'t> = dyn FnMut(Item) -> Result<(), Failure> + 't;

/// Redis's keys of a cluster at one moment, as a backup reads them.
pub struct Snapshot {
    /// The records of all keys.
    pub pages: Box<dyn Iterator<Item = Page>>,
    /// The number of keys in each database, by the cluster's own numbers.
    pub keys: [u64; DATABASES as usize],
    /// The libraries of functions in the format of FUNCTION DUMP, if there are any.
    pub functions: Option<Bytes>,
    /// The search indexes.
    pub indexes: Vec<Definition>,
    /// Tells the users' keys from those in which imports and exports keep their own state.
    pub user_data: UserData,
}

impl Snapshot {
    /// Hands over the users' keys in the wanted databases, and calls `count` before each.
    pub(super) fn read(
        self,
        shape: &Shape,
        wanted: impl Fn(&u64) -> bool,
        count: &mut dyn FnMut(),
        take: &mut Take<'_>,
    ) -> Result<(), Failure> {
        let (mut current, mut groups) = (None, Vec::new());
        for page in self.pages {
            let mut page = page.map_err(Failure::new)?;
            self.user_data.extract(&mut page);
            for record in page {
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
                        // A separate last part makes even a small hash be written with commands, which Valkey takes too.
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
