//! Skips RDB values of types that Quorate lacks. RDB does not store a value's length, so skipping one means parsing it.

use quorate_model_redis::commands::dump::{Input, Reader};

use super::opcode::KEY_META;
use crate::item::Reason;

/// The array type of Redis 8.8.
const ARRAY: u8 = 28;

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

/// Skips what a module has saved beside its keys: the id of its type, and the data.
pub(super) fn module(reader: &mut Reader<impl Input>) -> Option<()> {
    reader.number()?;
    tagged(reader)
}

/// Skips the data that follows [`KEY_META`].
pub(super) fn key_meta(reader: &mut Reader<impl Input>) -> Option<()> {
    each(reader, |reader| reader.from.pass(4).and_then(|()| tagged(reader)))
}

/// Skips numbers and strings, each preceded by a tag, up to the tag 0.
fn tagged(reader: &mut Reader<impl Input>) -> Option<()> {
    loop {
        match reader.number()? {
            0 => return Some(()),
            1 | 2 => numbers(reader, 1)?,
            3 => reader.from.pass(4)?,
            4 => reader.from.pass(8)?,
            5 => strings(reader, 1)?,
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
