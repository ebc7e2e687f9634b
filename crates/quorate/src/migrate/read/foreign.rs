//! Values for which Quorate has no type. An RDB file does not say how long a value is, so they are read to get behind them.

use quorate_store::kv::commands::dump::{Input, Reader};

use super::opcode::KEY_META;
use crate::migrate::item::Reason;

const ID_BYTES: u64 = 16;
const TIME_BYTES: u64 = 8;

/// Why a value of this encoding is left out.
pub(super) fn reason(encoding: u8) -> Reason {
    match encoding {
        6 | 7 | KEY_META => Reason::Module,
        15 | 19 | 21 | 26 | 27 => Reason::Stream,
        22 | 24 | 25 => Reason::FieldDeadlines,
        _ => Reason::UnknownType,
    }
}

/// Whether [`skip`] knows where such a value ends. Encoding 22 is Valkey's; Redis had another one in a preview.
pub(super) fn can_skip(encoding: u8, is_valkey: bool) -> bool {
    match encoding {
        7 | 15 | 19 | 21 => true,
        22 => is_valkey,
        24..=27 => !is_valkey,
        _ => false,
    }
}

pub(super) fn skip(reader: &mut Reader<impl Input>, encoding: u8) -> Option<()> {
    match encoding {
        7 => module(reader),
        22 => each(reader, |reader| {
            strings(reader, 2)?;
            reader.from.pass(TIME_BYTES)
        }),
        24 => {
            reader.from.pass(TIME_BYTES)?;
            each(reader, |reader| reader.number().and_then(|_| strings(reader, 2)))
        }
        25 => reader.from.pass(TIME_BYTES).and_then(|()| strings(reader, 1)),
        _ => stream(reader, encoding),
    }
}

/// The id of a module's type, and what the module has saved.
pub(super) fn module(reader: &mut Reader<impl Input>) -> Option<()> {
    reader.number()?;
    tagged(reader)
}

/// What follows [`KEY_META`].
pub(super) fn key_meta(reader: &mut Reader<impl Input>) -> Option<()> {
    each(reader, |reader| reader.from.pass(4).and_then(|()| tagged(reader)))
}

/// Numbers and strings, each behind a tag.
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

/// Each later encoding has added to the one before.
fn stream(reader: &mut Reader<impl Input>, encoding: u8) -> Option<()> {
    // Blocks of entries; the length and the last id; then the first id, the last deleted one, and a count.
    each(reader, |reader| strings(reader, 2))?;
    numbers(reader, if encoding >= 19 { 8 } else { 3 })?;
    // Groups: name and position, entries that are pending, consumers.
    each(reader, |reader| {
        strings(reader, 1)?;
        numbers(reader, if encoding >= 19 { 3 } else { 2 })?;
        each(reader, |reader| {
            reader.from.pass(ID_BYTES + TIME_BYTES)?;
            numbers(reader, 1)
        })?;
        each(reader, |reader| {
            strings(reader, 1)?;
            reader.from.pass(if encoding >= 21 {
                2 * TIME_BYTES
            } else {
                TIME_BYTES
            })?;
            each(reader, |reader| reader.from.pass(ID_BYTES))
        })?;
        if encoding >= 27 {
            // Entries that were handed back.
            each(reader, |reader| reader.from.pass(ID_BYTES))?;
        }
        Some(())
    })?;
    if encoding >= 26 {
        // Two settings, what each producer has added lately, and two counts.
        numbers(reader, 2)?;
        each(reader, |reader| {
            strings(reader, 1)?;
            each(reader, |reader| {
                strings(reader, 1).and_then(|()| numbers(reader, 2))
            })
        })?;
        numbers(reader, 2)?;
    }
    Some(())
}

/// As many things as a number in front of them says.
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
