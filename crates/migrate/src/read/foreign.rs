//! Skips RDB values of types that Quorate lacks. RDB does not store a value's length, so skipping one means parsing it.

use quorate_model_redis::commands::dump::{Input, Reader};

use super::opcode::KEY_META;
use crate::indexes::saved::{self, Saved};
use crate::item::{Item, LeftOut, Reason, weight};

/// The array type of Redis 8.8.
const ARRAY: u8 = 28;
/// The type under which RediSearch saves the definitions of its indexes.
const SEARCH_INDEXES: &str = "ft_index0";
/// The most memory for that record. The indexes beyond it are left out.
const SEARCH_BYTES_MAX: usize = 64 << 20;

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

/// Reads what a module has saved beside its keys. There is no item if the record holds nothing: some modules always save one,
/// with a count of zero.
pub(super) fn module(reader: &mut Reader<impl Input>) -> Option<Vec<Item>> {
    let id = reader.number()?;
    let name = type_name(id);
    // A tagged number says whether the record was saved before or after the keys.
    numbers(reader, 2)?;
    let (mut values, mut bytes, mut is_empty) = (Vec::new(), 0, true);
    tagged(reader, |value| {
        is_empty &= value == Saved::Number(0);
        bytes += match &value {
            Saved::String(string) => weight(2, string.len()),
            _ => weight(1, 0),
        };
        if name == SEARCH_INDEXES && bytes <= SEARCH_BYTES_MAX {
            values.push(value);
        }
    })?;
    Some(match &name[..] {
        _ if is_empty => Vec::new(),
        SEARCH_INDEXES => saved::decode(&values, id & 1023),
        _ => vec![Item::LeftOut(LeftOut::other(
            Reason::Module,
            format!("a record of the type {name}"),
        ))],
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
        reader.from.pass(4).and_then(|()| tagged(reader, drop))
    })
}

/// Passes numbers and strings to `take`. Each is preceded by a tag, and the tag 0 ends them.
fn tagged(reader: &mut Reader<impl Input>, mut take: impl FnMut(Saved)) -> Option<()> {
    loop {
        take(match reader.number()? {
            0 => return Some(()),
            1 | 2 => Saved::Number(reader.number()?),
            3 => Saved::Float(f32::from_bits(reader.from.little(4)? as u32).into()),
            4 => Saved::Float(f64::from_bits(reader.from.little(8)?)),
            5 => {
                reader.renew();
                Saved::String(reader.string()?)
            }
            _ => return None,
        });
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
