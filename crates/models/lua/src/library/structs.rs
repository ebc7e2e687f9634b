//! The Lua library `struct`, which Redis gives to scripts: packs and unpacks values in the layouts of C, with the
//! sizes and the byte order of x86-64. A format string has a letter for each field. The `Budget` limits the script's
//! time and memory.

use crate::budget::{Budget, Buffer};
use crate::raise::{Done, Raise, Returned};
use crate::text::{truncated, until_nul};
use crate::vm::Stack;

const INTEGER_BYTES_MAX: usize = 32;

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    stack.set_functions(library, &[("pack", pack), ("unpack", unpack), ("size", size)])
}

/// A format that is being read.
struct Format<'a> {
    budget: &'a Budget,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

/// A format item that stands for a value or a padding byte.
struct Field {
    letter: u8,
    /// The size in bytes; 0 if it depends on the value.
    size: usize,
    /// The bytes to skip before it.
    padding: usize,
}

impl<'a> Format<'a> {
    fn new(stack: &Stack<'a>) -> Done<Self> {
        let format = stack.text_argument(1)?;
        stack.budget().spend_bytes(format.len())?;
        Ok(Self {
            budget: stack.budget(),
            rest: until_nul(format),
            is_big_endian: false,
            alignment: 1,
        })
    }

    fn number_or(&mut self, default: usize) -> Done<usize> {
        let count = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        match String::from_utf8_lossy(digits).parse::<i32>() {
            _ if count == 0 => Ok(default),
            Ok(number) => Ok(number as usize),
            Err(_) => Err(Raise::placed("integral size overflow")),
        }
    }

    /// Parses the next field, which starts after `offset` bytes. With `is_lenient`, as for `struct.size`, unknown
    /// letters are skipped.
    fn next(&mut self, offset: usize, is_lenient: bool) -> Done<Option<Field>> {
        while let Some(&letter) = self.rest.split_off_first() {
            self.budget.spend(1)?;
            let size = match letter {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b's' => 0,
                b'c' => self.number_or(1)?,
                b'i' | b'I' => match self.number_or(4)? {
                    size @ ..=INTEGER_BYTES_MAX => size,
                    size => {
                        let text =
                            format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}");
                        return Err(Raise::Placed(text));
                    }
                },
                _ if is_lenient && letter.is_ascii_alphanumeric() => continue,
                _ => {
                    self.control(letter)?;
                    continue;
                }
            };
            let unit = if letter == b'c' {
                1
            } else {
                size.clamp(1, self.alignment)
            };
            let padding = (unit - (offset & (unit - 1))) & (unit - 1);
            return Ok(Some(Field {
                letter,
                size,
                padding,
            }));
        }
        Ok(None)
    }

    fn control(&mut self, letter: u8) -> Done {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = letter == b'>',
            b'!' => {
                self.alignment = self.number_or(8)?;
                if !self.alignment.is_power_of_two() {
                    return Err(Raise::Placed(format!(
                        "alignment {} is not a power of 2",
                        self.alignment
                    )));
                }
            }
            _ => {
                return Err(Raise::argument(
                    1,
                    format!("invalid format option '{}'", char::from(letter)),
                ));
            }
        }
        Ok(())
    }

    fn put(&self, bits: u64, size: usize, out: &mut Buffer<'_>) -> Done {
        let mut bytes = [0; INTEGER_BYTES_MAX];
        bytes[..8].copy_from_slice(&bits.to_le_bytes());
        if self.is_big_endian {
            bytes[..size].reverse();
        }
        out.put(&bytes[..size])
    }

    fn bits(&self, bytes: &[u8]) -> u64 {
        let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        if self.is_big_endian {
            bytes.iter().fold(0, append)
        } else {
            bytes.iter().rfold(0, append)
        }
    }
}

/// The cast to an unsigned integer as x86-64 does it.
fn unsigned(number: f64) -> u64 {
    match number {
        _ if number >= u64::MAX as f64 => 0,
        0.0.. => number as u64,
        _ => truncated(number) as u64,
    }
}

fn pack(stack: &mut Stack<'_>) -> Returned {
    let mut format = Format::new(stack)?;
    let mut out = Buffer::new(stack.budget());
    // As in Redis, the first missing argument is reported as nil.
    stack.push_nil()?;
    let mut at = 1;
    while let Some(Field {
        letter,
        size,
        padding,
    }) = format.next(out.len(), false)?
    {
        format.put(0, padding, &mut out)?;
        at += i32::from(letter != b'x');
        match letter {
            b'x' => out.put(&[0])?,
            b'f' => format.put(
                (stack.number_argument(at)? as f32).to_bits().into(),
                size,
                &mut out,
            )?,
            b'd' => format.put(stack.number_argument(at)?.to_bits(), size, &mut out)?,
            b'c' | b's' => {
                let text = stack.text_argument(at)?;
                let text = if size == 0 { Some(text) } else { text.get(..size) };
                out.put(text.ok_or_else(|| Raise::argument(at + 1, "string too short"))?)?;
                out.put(if letter == b's' { &[0] } else { &[] })?;
            }
            _ => format.put(unsigned(stack.number_argument(at)?), size, &mut out)?,
        }
    }
    stack.return_text(&out)
}

fn unpack(stack: &mut Stack<'_>) -> Returned {
    let mut format = Format::new(stack)?;
    let data = stack.text_argument(2)?;
    let mut offset = (stack.integer_or(3, 1)? as usize)
        .checked_sub(1)
        .ok_or_else(|| Raise::argument(3, "offset must be 1 or greater"))?;
    let arguments = stack.top();
    let too_short = || Raise::argument(2, "data string too short");
    while let Some(Field {
        letter,
        mut size,
        padding,
    }) = format.next(offset, false)?
    {
        offset = offset.saturating_add(padding);
        let rest = data.get(offset..).ok_or_else(too_short)?;
        if letter == b'c' && size == 0 {
            let last = stack.number(stack.top()).filter(|_| stack.top() > arguments);
            size = unsigned(last.ok_or_else(|| Raise::placed("format 'c0' needs a previous size"))?) as usize;
            stack.pop(1);
        } else if letter == b's' {
            size = 1 + until_nul(rest).len();
            if size > rest.len() {
                return Err(Raise::placed("unfinished string in data"));
            }
        }
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        offset += size;
        match letter {
            b'x' => {}
            b'c' => stack.push_text(bytes)?,
            b's' => stack.push_text(&bytes[..size - 1])?,
            b'f' => stack.push_number(f32::from_bits(format.bits(bytes) as u32).into())?,
            b'd' => stack.push_number(f64::from_bits(format.bits(bytes)))?,
            b'a'..=b'z' => {
                let unused = 64 - 8 * size.clamp(1, 8);
                stack.push_number(((format.bits(bytes) << unused) as i64 >> unused) as f64)?;
            }
            _ => stack.push_number(format.bits(bytes) as f64)?,
        }
    }
    stack.push_number(offset as f64 + 1.0)?;
    Ok(stack.top() - arguments)
}

fn size(stack: &mut Stack<'_>) -> Returned {
    let mut format = Format::new(stack)?;
    let mut total = 0;
    while let Some(field) = format.next(total, true)? {
        match (field.letter, field.size) {
            (b's', _) => return Err(Raise::argument(1, "option 's' has no fixed size")),
            (b'c', 0) => return Err(Raise::argument(1, "option 'c0' has no fixed size")),
            _ => total += field.padding + field.size,
        }
    }
    stack.return_number(total as f64)
}
