//! `cmsgpack`: MessagePack, without its binary and extension types.

use super::table::count_keys;
use crate::budget::Buffer;
use crate::convert::DEPTH_MAX;
use crate::raise::{Done, Raise, Returned};
use crate::text::truncated;
use crate::vm::{Kind, Stack};

/// Tables nested deeper than this are packed as nil, which also terminates cycles.
const NESTING_MAX: usize = 16;

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    stack.set_field(library, "_NAME", |stack| stack.push_text(b"cmsgpack"))?;
    stack.set_field(library, "_VERSION", |stack| {
        stack.push_text(b"lua-cmsgpack 0.4.0")
    })?;
    stack.set_functions(
        library,
        &[
            ("pack", pack),
            ("unpack", |stack| unpack(stack, 0, 0)),
            ("unpack_one", |stack| {
                unpack(stack, 1, stack.integer_or(2, 0)? as i32)
            }),
            ("unpack_limit", |stack| {
                unpack(
                    stack,
                    stack.integer_argument(2)? as i32,
                    stack.integer_or(3, 0)? as i32,
                )
            }),
        ],
    )
}

fn pack(stack: &mut Stack<'_>) -> Returned {
    if stack.top() == 0 {
        return Err(Raise::argument(0, "MessagePack pack needs input."));
    }
    let mut out = Buffer::new(stack.budget());
    (1..=stack.top()).try_for_each(|at| put_value(stack, at, 0, &mut out))?;
    stack.return_text(&out)
}

/// Writes a tag, followed by the low `bytes` bytes of a number in big-endian order.
fn put_tagged(out: &mut Buffer<'_>, tag: u8, number: u64, bytes: usize) -> Done {
    let mut all = [tag; 9];
    all[1..=bytes].copy_from_slice(&number.to_be_bytes()[8 - bytes..]);
    out.put(&all[..=bytes])
}

fn put_number(out: &mut Buffer<'_>, number: f64) -> Done {
    let whole = truncated(number);
    if whole as f64 != number {
        let short = number as f32;
        return if f64::from(short) == number {
            put_tagged(out, 0xca, short.to_bits().into(), 4)
        } else {
            put_tagged(out, 0xcb, number.to_bits(), 8)
        };
    }
    let (tag, bytes) = match whole {
        -32..=0x7f => (whole as u8, 0),
        0x80..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..=-33 => (0xd0, 1),
        -0x8000..=-0x81 => (0xd1, 2),
        -0x8000_0000..=-0x8001 => (0xd2, 4),
        _ => (0xd3, 8),
    };
    put_tagged(out, tag, whole as u64, bytes)
}

fn put_value(stack: &mut Stack<'_>, at: i32, depth: usize, out: &mut Buffer<'_>) -> Done {
    match stack.kind(at) {
        Kind::Boolean => out.put(&[0xc2 + u8::from(stack.is_true(at))]),
        Kind::Number => put_number(out, stack.number(at).unwrap_or_default()),
        Kind::String => {
            let text = stack.text(at).unwrap_or_default();
            let (tag, bytes) = match text.len() {
                length @ 0..32 => (0xa0 | length as u8, 0),
                32..=0xff => (0xd9, 1),
                0x100..=0xffff => (0xda, 2),
                _ => (0xdb, 4),
            };
            put_tagged(out, tag, text.len() as u64, bytes)?;
            out.put(text)
        }
        Kind::Table if depth < NESTING_MAX => put_table(stack, at, depth + 1, out),
        _ => out.put(&[0xc0]),
    }
}

fn put_table(stack: &mut Stack<'_>, table: i32, depth: usize, out: &mut Buffer<'_>) -> Done {
    let (count, highest) = count_keys(stack, table)?;
    let is_array = highest == f64::from(count);
    let (short, long) = if is_array { (0x90, 0xdc) } else { (0x80, 0xde) };
    let (tag, bytes) = match count {
        0..16 => (short | count as u8, 0),
        16..=0xffff => (long, 2),
        _ => (long + 1, 4),
    };
    put_tagged(out, tag, count as u64, bytes)?;
    if !is_array {
        return stack.for_each(table, |stack, key, value| {
            put_value(stack, key, depth, out)?;
            put_value(stack, value, depth, out)
        });
    }
    for index in 1..=count {
        stack.get_at(table, index)?;
        put_value(stack, stack.top(), depth, out)?;
        stack.pop(1);
    }
    Ok(())
}

/// Decodes up to `limit` values from `offset` on, or all if both are 0. Except in that case, the first result is the
/// offset of the remaining input, or -1 if there is none.
fn unpack(stack: &mut Stack<'_>, limit: i32, offset: i32) -> Returned {
    let text = stack.text_argument(1)?;
    let length = text.len();
    if offset < 0 || limit < 0 {
        // Redis's message reports the input length as the limit.
        return Err(Raise::Placed(format!(
            "Invalid request to unpack with offset of {offset} and limit of {length}."
        )));
    }
    let Some(mut rest) = text.get(offset as usize..) else {
        return Err(Raise::Placed(format!(
            "Start offset {offset} greater than input length {length}."
        )));
    };
    let wants_all = limit == 0 && offset == 0;
    let (first, mut count) = (stack.top() + 1, 0);
    while !rest.is_empty() && (wants_all || count < limit) {
        push_value(stack, &mut rest, 0)?;
        count += 1;
    }
    if wants_all {
        return Ok(count);
    }
    stack.push_number(if rest.is_empty() {
        -1.0
    } else {
        (length - rest.len()) as f64
    })?;
    (first..first + count).try_for_each(|at| stack.push_copy(at))?;
    Ok(count + 1)
}

fn take<'a>(rest: &mut &'a [u8], count: u64) -> Done<&'a [u8]> {
    rest.split_off(..count as usize)
        .ok_or_else(|| Raise::placed("Missing bytes in input."))
}

/// A number of 2^`power` bytes.
fn take_number(rest: &mut &[u8], power: u8) -> Done<u64> {
    Ok(take(rest, 1 << power)?
        .iter()
        .fold(0, |number, &byte| number << 8 | u64::from(byte)))
}

fn push_value(stack: &mut Stack<'_>, rest: &mut &[u8], depth: usize) -> Done {
    if depth > DEPTH_MAX {
        return Err(Raise::placed("stack overflow (too many nested tables)"));
    }
    let tag = take(rest, 1)?[0];
    let count = match tag {
        0x80..=0x9f => u64::from(tag & 0xf),
        0xa0..=0xbf => u64::from(tag & 0x1f),
        0xd9..=0xdb => take_number(rest, tag - 0xd9)?,
        0xdc..=0xdf => take_number(rest, 1 + tag % 2)?,
        _ => 0,
    };
    match tag {
        0x00..=0x7f | 0xe0..=0xff => stack.push_number((tag as i8).into()),
        0xc0 => stack.push_nil(),
        0xc2 | 0xc3 => stack.push_bool(tag == 0xc3),
        0xca => stack.push_number(f32::from_bits(take_number(rest, 2)? as u32).into()),
        0xcb => stack.push_number(f64::from_bits(take_number(rest, 3)?)),
        // Redis reads the widest unsigned numbers as signed ones.
        0xcc..=0xcf => stack.push_number(take_number(rest, tag - 0xcc)? as i64 as f64),
        0xd0..=0xd3 => {
            let unused = 64 - (8 << (tag - 0xd0));
            stack.push_number(((take_number(rest, tag - 0xd0)? << unused) as i64 >> unused) as f64)
        }
        0xa0..=0xbf | 0xd9..=0xdb => stack.push_text(take(rest, count)?),
        0x90..=0x9f | 0xdc | 0xdd => {
            let table = stack.push_table()?;
            (1..=count).try_for_each(|index| {
                push_value(stack, rest, depth + 1)?;
                stack.set_at(table, index as i32)
            })
        }
        0x80..=0x8f | 0xde | 0xdf => {
            let table = stack.push_table()?;
            (0..count).try_for_each(|_| {
                push_value(stack, rest, depth + 1)?;
                push_value(stack, rest, depth + 1)?;
                stack.set(table)
            })
        }
        _ => Err(Raise::placed("Bad data format in input.")),
    }
}
