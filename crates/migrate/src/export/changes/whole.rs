//! For `export --follow`: makes the commands that create a key from scratch. A large value is read and sent page by page.

use quorate_model_redis::backup::{KeyValue, Piece};
use quorate_model_redis::commands::dump::Value;
use quorate_proto::{Content as Page, Record};

use super::stream::note_losses;
use super::transaction::Sink;
use crate::content::{Content as _, expire};
use crate::failure::Failure;
use crate::item::{Item, Key};
use crate::placeholders::Placeholders;
use crate::read::Records;

/// Creates a key that the target does not have. A string also replaces an existing key.
pub(crate) fn create(value: &KeyValue<'_>, out: &mut dyn Sink) -> Result<(), Failure> {
    let key = &value.key;
    let mut records = Records::new(
        Key {
            database: 0,
            name: key.clone(),
        },
        None,
        usize::MAX,
    );
    let mut placeholders = Placeholders::for_all_streams();
    for (number, page) in value.pages().enumerate() {
        let (content, is_last) = page?;
        match &content {
            Page::String(string) => {
                return out.push(Value::String(string.clone()).whole(key.clone(), deadline_ms(value), true));
            }
            Page::Stream(pieces) => pieces
                .iter()
                .filter_map(Piece::decode)
                .for_each(|piece| note_losses(&piece, out)),
            _ => {}
        }
        let record = Record {
            database: 0,
            key: key.clone(),
            deadline_ms: None,
            is_first: number == 0,
            is_last,
            content,
        };
        for item in records.take(record)? {
            placeholders.push(item)?.map_or(Ok(()), |item| add(item, out))?;
            while let Some(item) = placeholders.pop()? {
                add(item, out)?;
            }
        }
    }
    // The deadline comes last, so that a key cannot expire between two transactions of a copy.
    deadline_ms(value).map_or(Ok(()), |at_ms| out.push(expire(key, at_ms)))
}

/// A key's deadline as commands accept it.
pub(super) fn deadline_ms(value: &KeyValue<'_>) -> Option<i64> {
    value
        .stored
        .deadline_ms
        .map(|at_ms| i64::try_from(at_ms.max(1)).unwrap_or(i64::MAX))
}

fn add(item: Item, out: &mut dyn Sink) -> Result<(), Failure> {
    let commands = match item {
        Item::Part(part) => part.value.add(&part.key.name),
        Item::Stream(part) => part.value.add(&part.key.name),
        _ => {
            return Err(Failure::new(
                "a key has an element that is too large for a command",
            ));
        }
    };
    commands.into_iter().try_for_each(|words| out.push(words))
}
