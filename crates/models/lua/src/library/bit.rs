//! The Lua library `bit`, which Redis gives to scripts: operations on 32 bits, with signed results.

use crate::raise::{Done, Returned};
use crate::vm::Stack;

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    stack.set_functions(
        library,
        &[
            ("tobit", |stack| unary(stack, |bits| bits)),
            ("bnot", |stack| unary(stack, |bits| !bits)),
            ("bswap", |stack| unary(stack, u32::swap_bytes)),
            ("band", |stack| fold(stack, |one, other| one & other)),
            ("bor", |stack| fold(stack, |one, other| one | other)),
            ("bxor", |stack| fold(stack, |one, other| one ^ other)),
            ("lshift", |stack| shift(stack, u32::wrapping_shl)),
            ("rshift", |stack| shift(stack, u32::wrapping_shr)),
            ("arshift", |stack| {
                shift(stack, |bits, by| (bits as i32).wrapping_shr(by) as u32)
            }),
            ("rol", |stack| shift(stack, u32::rotate_left)),
            ("ror", |stack| shift(stack, u32::rotate_right)),
            ("tohex", tohex),
        ],
    )
}

/// Converts an argument to 32 bits. Adding 2^52 + 2^51 rounds the number and leaves it in the low bits of the double.
fn bits(stack: &Stack<'_>, at: i32) -> Done<u32> {
    Ok((stack.number_argument(at)? + (3u64 << 51) as f64).to_bits() as u32)
}

fn give(stack: &mut Stack<'_>, bits: u32) -> Returned {
    stack.return_number((bits as i32).into())
}

fn unary(stack: &mut Stack<'_>, operation: fn(u32) -> u32) -> Returned {
    give(stack, operation(bits(stack, 1)?))
}

fn shift(stack: &mut Stack<'_>, operation: fn(u32, u32) -> u32) -> Returned {
    give(stack, operation(bits(stack, 1)?, bits(stack, 2)?))
}

fn fold(stack: &mut Stack<'_>, operation: fn(u32, u32) -> u32) -> Returned {
    let mut all = bits(stack, 1)?;
    for at in (2..=stack.top()).rev() {
        all = operation(all, bits(stack, at)?);
    }
    give(stack, all)
}

fn tohex(stack: &mut Stack<'_>) -> Returned {
    let number = bits(stack, 1)?;
    let width = if stack.top() < 2 {
        8
    } else {
        bits(stack, 2)? as i32
    };
    let digits = if width < 0 {
        format!("{number:08X}")
    } else {
        format!("{number:08x}")
    };
    stack.return_text(&digits.as_bytes()[8 - width.unsigned_abs().min(8) as usize..])
}
