//! Skips RDB values of types that Quorate lacks. RDB does not store a value's length, so skipping one means parsing it.

use bytes::Bytes;
use quorate_model_redis::commands::dump::{Input, Reader};

use super::opcode::KEY_META;
use crate::item::{LeftOut, Reason};

/// The array type of Redis 8.8.
const ARRAY: u8 = 28;
/// The type under which RediSearch saves its indexes: their number, and each one beginning with its name.
const SEARCH_INDEXES: &str = "ft_index0";

/// Why a value of this encoding is left out.
pub(super) fn reason(encoding: u8) -> Reason {
    match encoding {
        6 | KEY_META => Reason::Module,
        _ => Reason::UnknownType,
    }
}

/// Whether [`skip`] knows where such a value ends.
pub(super) fn can_skip(encoding: u8, is_valkey: bool) -> bool {
    encoding == ARRAY && !is_valkey
}

pub(super) fn skip(reader: &mut Reader<impl Input>) -> Option<()> {
    // The index of the next insertion, if there is one; then each element after its index and a tag.
    let (count, has_place) = (reader.number()?, reader.number()? != 0);
    numbers(reader, has_place.into())?;
    (0..count).try_for_each(|_| match (reader.number()?, reader.number()?) {
        (_, 0 | 3) => strings(reader, 1),
        (_, 1 | 2) => reader.from.pass(8),
        _ => None,
    })
}

/// Skips what a module has saved beside its keys, and describes it. The inner value is `None` if the record holds
/// nothing: some modules always save one, with a count of zero.
pub(super) fn module(reader: &mut Reader<impl Input>) -> Option<Option<LeftOut>> {
    let name = type_name(reader.number()?);
    // A tagged number says whether the record was saved before or after the keys.
    numbers(reader, 2)?;
    let data = tagged(reader)?;
    Some(match (data.number, data.string) {
        (None, None) if !data.has_float => None,
        (Some(count), Some(first)) if name == SEARCH_INDEXES => {
            let first = String::from_utf8_lossy(first.strip_suffix(b"\0").unwrap_or(&first)).into_owned();
            Some(LeftOut::index(&match count {
                1 => format!("{first:?}"),
                _ => format!("{first:?} and {} more, which FT._LIST names", count - 1),
            }))
        }
        _ => Some(LeftOut::other(
            Reason::Module,
            format!("a record of the type {name}"),
        )),
    })
}

/// The id of a module's type has nine characters of six bits each, and then ten bits for a version.
fn type_name(id: u64) -> String {
    const CHARACTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let character = |at: u64| char::from(CHARACTERS[((id >> (58 - 6 * at)) & 63) as usize]);
    (0..9).map(character).collect()
}

/// Skips the data that follows [`KEY_META`].
pub(super) fn key_meta(reader: &mut Reader<impl Input>) -> Option<()> {
    each(reader, |reader| {
        reader.from.pass(4).and_then(|()| tagged(reader)).map(drop)
    })
}

/// What is remembered of a module's data.
#[derive(Default)]
struct Skipped {
    /// The first number other than zero.
    number: Option<u64>,
    /// The first string.
    string: Option<Bytes>,
    has_float: bool,
}

/// Skips numbers and strings, each preceded by a tag, up to the tag 0.
fn tagged(reader: &mut Reader<impl Input>) -> Option<Skipped> {
    let mut data = Skipped::default();
    loop {
        match reader.number()? {
            0 => return Some(data),
            1 | 2 => {
                data.number = data
                    .number
                    .or(Some(reader.number()?).filter(|number| *number != 0))
            }
            tag @ (3 | 4) => {
                reader.from.pass(if tag == 3 { 4 } else { 8 })?;
                data.has_float = true;
            }
            5 => {
                reader.renew();
                data.string.get_or_insert(reader.string()?);
            }
            _ => return None,
        }
    }
}

/// Reads a count, and calls `one` that many times.
fn each<I: Input>(reader: &mut Reader<I>, one: impl Fn(&mut Reader<I>) -> Option<()>) -> Option<()> {
    (0..reader.number()?).try_for_each(|_| one(reader))
}

pub(super) fn numbers(reader: &mut Reader<impl Input>, count: usize) -> Option<()> {
    (0..count).try_for_each(|_| reader.number().map(drop))
}

pub(super) fn strings(reader: &mut Reader<impl Input>, count: usize) -> Option<()> {
    (0..count).try_for_each(|_| {
        reader.renew();
        reader.string().map(drop)
    })
}
