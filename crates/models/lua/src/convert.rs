//! Converts command replies to Lua values, and a script's result to a reply, by Redis's rules.

use quorate_proto::{Reply, ReplyWriter, Resp, Token, double};

use crate::CutOff;
use crate::budget::MemoryCharge;
use crate::raise::{Done, Raise};
use crate::text::{one_line, trimmed, truncated};
use crate::vm::{Kind, Stack};

/// A reply may be this long, or half as long as the memory limit if that is more.
const REPLY_BYTES: usize = 64 << 20;
/// The deepest nesting of tables that Rust code follows recursively.
pub(crate) const DEPTH_MAX: usize = 1000;

/// Pushes a command's reply. It is encoded as RESP and parsed again, so that a script sees the same shapes as a client.
/// Returns whether it is an error, which can depend on the version.
pub(crate) fn push_reply(stack: &mut Stack<'_>, reply: &Reply, version: Resp) -> Done<bool> {
    let mut held = MemoryCharge::new(stack.budget());
    held.add(2 * reply.as_bytes().len())?;
    let mut wire = Vec::with_capacity(reply.as_bytes().len() + 32);
    reply.write(version, &mut wire);
    push_next(stack, &mut &wire[..])?;
    Ok(wire.starts_with(b"-"))
}

fn push_next(stack: &mut Stack<'_>, wire: &mut &[u8]) -> Done {
    let broken = || Raise::Bare("the reply of a command cannot be read");
    let end = wire
        .windows(2)
        .position(|pair| pair == b"\r\n")
        .ok_or_else(broken)?;
    let (&kind, line) = wire[..end].split_first().ok_or_else(broken)?;
    *wire = &wire[end + 2..];
    let number = || {
        std::str::from_utf8(line)
            .ok()
            .and_then(|it| it.parse::<f64>().ok())
            .ok_or_else(broken)
    };
    match kind {
        b':' => stack.push_number(number()?),
        b'_' => stack.push_nil(),
        b'#' => stack.push_bool(line == b"t"),
        b'+' => push_tagged(stack, "ok", |stack| stack.push_text(line)),
        b',' => push_tagged(stack, "double", |stack| stack.push_number(number()?)),
        b'-' => {
            push_tagged(stack, "err", |stack| stack.push_text(line))?;
            stack.set_field(stack.top(), "ignore_error_stats_update", |stack| {
                stack.push_bool(true)
            })
        }
        _ if line == b"-1" => stack.push_bool(false),
        b'$' | b'=' => {
            let (text, rest) = wire.split_at_checked(number()? as usize).ok_or_else(broken)?;
            *wire = rest.get(2..).ok_or_else(broken)?;
            if kind == b'$' {
                return stack.push_text(text);
            }
            let (format, text) = text.split_at_checked("txt:".len()).ok_or_else(broken)?;
            push_tagged(stack, "verbatim_string", |stack| {
                push_tagged(stack, "string", |stack| stack.push_text(text))?;
                stack.set_field(stack.top(), "format", |stack| stack.push_text(&format[..3]))
            })
        }
        b'*' => {
            let table = stack.push_table()?;
            (1..=number()? as i32).try_for_each(|index| {
                push_next(stack, wire)?;
                stack.set_at(table, index)
            })
        }
        b'%' | b'~' => push_tagged(stack, if kind == b'%' { "map" } else { "set" }, |stack| {
            let table = stack.push_table()?;
            (0..number()? as u32).try_for_each(|_| {
                push_next(stack, wire)?;
                if kind == b'%' {
                    push_next(stack, wire)
                } else {
                    stack.push_bool(true)
                }?;
                stack.set(table)
            })
        }),
        _ => Err(broken()),
    }
}

/// Pushes a table with one field.
pub(crate) fn push_tagged<'a>(
    stack: &mut Stack<'a>,
    tag: &str,
    push: impl FnOnce(&mut Stack<'a>) -> Done,
) -> Done {
    let table = stack.push_table()?;
    stack.set_field(table, tag, push)
}

/// An error reply with this text, reduced to one line.
pub(crate) fn error_reply(text: &[u8]) -> Reply {
    let mut writer = ReplyWriter::default();
    writer.error(&one_line(trimmed(text)));
    writer.finish()
}

/// Converts the value on top of the stack to a reply.
pub(crate) fn to_reply(stack: &mut Stack<'_>) -> Done<Reply> {
    let mut writer = ReplyWriter::default();
    write(stack, stack.top(), 0, &mut writer)?;
    Ok(writer.finish())
}

fn check_size(stack: &Stack<'_>, out: &ReplyWriter, bytes: usize) -> Done {
    if out.len() + bytes > REPLY_BYTES.max(stack.budget().allowance / 2) {
        return Err(stack.budget().cut(CutOff::ReplyTooLong));
    }
    stack.budget().claim(out.len() + bytes)?;
    stack.budget().spend_bytes(bytes)
}

fn write(stack: &mut Stack<'_>, at: i32, depth: usize, out: &mut ReplyWriter) -> Done {
    match stack.kind(at) {
        _ if depth >= DEPTH_MAX => out.error(b"ERR reached lua stack limit"),
        Kind::String => {
            let text = stack.text(at).unwrap_or_default();
            check_size(stack, out, text.len())?;
            out.bulk(text);
        }
        Kind::Number => out.int(truncated(stack.number(at).unwrap_or_default())),
        Kind::Boolean if stack.session().version.get() == Resp::Three => {
            out.token(&Token::Bool(stack.is_true(at)))
        }
        Kind::Boolean if stack.is_true(at) => out.int(1),
        Kind::Table => {
            let top = stack.top();
            if !write_text(stack, at, out)? {
                stack.pop(stack.top() - top);
                write_collection(stack, at, depth + 1, out)?;
            }
            stack.pop(stack.top() - top);
        }
        _ => out.nil(),
    }
    check_size(stack, out, 0)
}

/// If the table represents a scalar reply (`err`, `ok`, `double`, `big_number` or `verbatim_string`), writes it and
/// returns true.
fn write_text(stack: &mut Stack<'_>, table: i32, out: &mut ReplyWriter) -> Done<bool> {
    let before = out.len();
    if stack.get_field(table, "err")? == Kind::String {
        out.error(&one_line(trimmed(crate::text::until_nul(stack.top_text()))));
    } else if stack.get_field(table, "ok")? == Kind::String {
        out.token(&Token::Status(one_line(stack.top_text()).into()));
    } else if stack.get_field(table, "double")? == Kind::Number {
        out.number(&double(stack.number(stack.top()).unwrap_or_default()));
    } else if stack.get_field(table, "big_number")? == Kind::String {
        out.token(&Token::BigNumber(one_line(stack.top_text()).into()));
    } else if stack.get_field(table, "verbatim_string")? == Kind::Table {
        let inner = stack.top();
        if stack.get_field(inner, "format")? == Kind::String {
            let letters = crate::text::until_nul(stack.top_text())
                .iter()
                .chain(b"   ")
                .take(3);
            let format: Vec<u8> = letters.chain(b":").copied().collect();
            if stack.get_field(inner, "string")? == Kind::String {
                out.token(&Token::Verbatim([&format, stack.top_text()].concat().into()));
            }
        }
    }
    stack.budget().spend_bytes(out.len() - before)?;
    Ok(out.len() > before)
}

fn write_collection(stack: &mut Stack<'_>, table: i32, depth: usize, out: &mut ReplyWriter) -> Done {
    for (tag, has_values) in [("map", true), ("set", false)] {
        if stack.get_field(table, tag)? == Kind::Table {
            let (inner, mut count) = (stack.top(), 0);
            stack.for_each(inner, |_, _, _| {
                count += 1;
                Ok(())
            })?;
            out.token(&if has_values {
                Token::Map(count)
            } else {
                Token::Set(count)
            });
            return write_entries(stack, inner, has_values, count, depth, out);
        }
        stack.pop(1);
    }
    let (array, mut count) = (out.open_array(), 0);
    while stack.get_at(table, count + 1)? != Kind::Nil {
        write(stack, stack.top(), depth, out)?;
        stack.pop(1);
        count += 1;
    }
    out.close(array, count as usize);
    Ok(())
}

fn write_entries(
    stack: &mut Stack<'_>,
    table: i32,
    has_values: bool,
    mut left: u32,
    depth: usize,
    out: &mut ReplyWriter,
) -> Done {
    stack.for_each(table, |stack, key, value| {
        left -= 1;
        write(stack, key, depth, out)?;
        if has_values {
            write(stack, value, depth, out)
        } else {
            Ok(())
        }
    })?;
    // The collector may have removed entries of a weak table since they were counted. Pad to the announced length.
    (0..left * (1 + u32::from(has_values))).for_each(|_| out.nil());
    Ok(())
}
