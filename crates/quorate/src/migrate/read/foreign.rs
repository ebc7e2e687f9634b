//! Values for which Quorate has no type. An RDB file does not say how long a value is, so they are read to get behind them.

use quorate_store::kv::commands::dump::{Input, Reader};

use super::opcode::KEY_META;
use crate::migrate::item::Reason;

const TIME_BYTES: u64 = 8;

/// Why a value of this encoding is left out.
pub(super) fn reason(encoding: u8) -> Reason {
    match encoding {
        6 | 7 | KEY_META => Reason::Module,
        22 | 24 | 25 => Reason::FieldDeadlines,
        _ => Reason::UnknownType,
    }
}

/// Whether [`skip`] knows where such a value ends. Encoding 22 is Valkey's; Redis had another one in a preview.
pub(super) fn can_skip(encoding: u8, is_valkey: bool) -> bool {
    match encoding {
        7 => true,
        22 => is_valkey,
        24 | 25 => !is_valkey,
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
        _ => reader.from.pass(TIME_BYTES).and_then(|()| strings(reader, 1)),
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

/// As many things as a number in front of them says.
pub(super) fn each<I: Input>(
    reader: &mut Reader<I>,
    one: impl Fn(&mut Reader<I>) -> Option<()>,
) -> Option<()> {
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
