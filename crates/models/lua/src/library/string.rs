//! Replacements for the `string` functions whose running time is not bounded by the memory limit, so that they can be
//! interrupted.

use super::pattern::{Capture, Matcher};
use crate::budget::Buffer;
use crate::raise::{Done, Raise, Returned};
use crate::text::until_nul;
use crate::vm::{Builtin, Kind, Stack};

/// The start and end of a match.
type Span = (usize, usize);

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    stack.set_functions(
        library,
        &[
            ("find", |stack| search(stack, true)),
            ("match", |stack| search(stack, false)),
            ("gmatch", gmatch),
            ("gfind", gmatch),
            ("gsub", gsub),
            ("rep", rep),
        ],
    )
}

fn rep(stack: &mut Stack<'_>) -> Returned {
    let text = stack.text_argument(1)?;
    let length = text
        .len()
        .saturating_mul(stack.integer_argument(2)?.max(0) as usize);
    let mut out = Buffer::new(stack.budget());
    if length > 0 {
        out.reserve(length)?;
        out.put(text)?;
        out.repeat_to(length)?;
    }
    stack.return_text(&out)
}

/// In Lua 5.1 a pattern ends at a zero byte.
fn pattern_argument<'a>(stack: &Stack<'a>, at: i32) -> Done<&'a [u8]> {
    let pattern = stack.text_argument(at)?;
    stack.budget().spend_bytes(pattern.len())?;
    Ok(until_nul(pattern))
}

fn without_anchor(pattern: &[u8]) -> (&[u8], bool) {
    pattern
        .strip_prefix(b"^")
        .map_or((pattern, false), |rest| (rest, true))
}

fn search(stack: &mut Stack<'_>, returns_position: bool) -> Returned {
    let text = stack.text_argument(1)?;
    let pattern = pattern_argument(stack, 2)?;
    let from = match stack.integer_or(3, 1)? {
        from @ 0.. => from - 1,
        back => back + text.len() as i64,
    };
    let from = from.clamp(0, text.len() as i64) as usize;
    let is_plain =
        returns_position && (stack.is_true(4) || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)));
    let (pattern, is_anchored) = without_anchor(pattern);
    let mut matcher = Matcher::new(stack.budget(), text, pattern);
    let found = if is_plain {
        find_plain(stack, text, from)?
    } else {
        matcher.search(from, is_anchored)?
    };
    let Some(span) = found else {
        return stack.push_nil().map(|()| 1);
    };
    if !returns_position {
        return push_captures(stack, text, &matcher, span);
    }
    stack.push_number((span.0 + 1) as f64)?;
    stack.push_number(span.1 as f64)?;
    Ok(2 + if matcher.captures.is_empty() {
        0
    } else {
        push_captures(stack, text, &matcher, span)?
    })
}

fn find_plain(stack: &Stack<'_>, text: &[u8], from: usize) -> Done<Option<Span>> {
    let needle = stack.text_argument(2)?;
    let Some(first) = needle.first() else {
        return Ok(Some((from, from)));
    };
    stack.budget().spend_bytes(text.len() - from)?;
    for start in (from..text.len()).filter(|&start| text[start] == *first) {
        stack.budget().spend_bytes(needle.len())?;
        if text[start..].starts_with(needle) {
            return Ok(Some((start, start + needle.len())));
        }
    }
    Ok(None)
}

/// A pattern without captures has the whole match as its first.
fn push_capture(stack: &mut Stack<'_>, text: &[u8], matcher: &Matcher<'_>, index: usize, span: Span) -> Done {
    match matcher.captures.get(index) {
        None if index == 0 => stack.push_text(&text[span.0..span.1]),
        None => Err(Raise::placed("invalid capture index")),
        Some(Capture::Open(_)) => Err(Raise::placed("unfinished capture")),
        Some(&Capture::Position(at)) => stack.push_number((at + 1) as f64),
        Some(&Capture::Text(start, end)) => stack.push_text(&text[start..end]),
    }
}

fn push_captures(stack: &mut Stack<'_>, text: &[u8], matcher: &Matcher<'_>, span: Span) -> Returned {
    let count = matcher.captures.len().max(1);
    (0..count).try_for_each(|index| push_capture(stack, text, matcher, index, span))?;
    Ok(count as i32)
}

fn gmatch(stack: &mut Stack<'_>) -> Returned {
    stack.text_argument(1)?;
    stack.text_argument(2)?;
    let cursor = stack.push_table()?;
    stack.push_closure(next_match, &[1, 2, cursor]).map(|()| 1)
}

fn next_match(stack: &mut Stack<'_>) -> Returned {
    let (text, pattern, cursor) = (
        stack.push_upvalue(1)?,
        stack.push_upvalue(2)?,
        stack.push_upvalue(3)?,
    );
    stack.keep();
    let text = stack.text_argument(text)?;
    let mut matcher = Matcher::new(stack.budget(), text, pattern_argument(stack, pattern)?);
    stack.get_at(cursor, 1)?;
    let from = stack.number(stack.top()).unwrap_or_default() as usize;
    let Some((start, end)) = matcher.search(from, false)? else {
        return Ok(0);
    };
    stack.push_number(end.max(start + 1) as f64)?;
    stack.set_at(cursor, 1)?;
    push_captures(stack, text, &matcher, (start, end))
}

fn gsub(stack: &mut Stack<'_>) -> Returned {
    let text = stack.text_argument(1)?;
    let (pattern, is_anchored) = without_anchor(pattern_argument(stack, 2)?);
    let most = stack.integer_or(4, text.len() as i64 + 1)? as i32;
    if !matches!(
        stack.kind(3),
        Kind::Number | Kind::String | Kind::Function | Kind::Table
    ) {
        return Err(Raise::argument(3, "string/function/table expected"));
    }
    let mut matcher = Matcher::new(stack.budget(), text, pattern);
    let mut out = Buffer::new(stack.budget());
    let (mut from, mut copied, mut count) = (0, 0, 0);
    while count < most {
        let Some((start, end)) = matcher.search(from, is_anchored)? else {
            break;
        };
        out.put(&text[copied..start])?;
        match stack.kept_text(3) {
            Some(template) => expand(stack, template, text, &matcher, (start, end), &mut out)?,
            None => look_up(stack, text, &matcher, (start, end), &mut out)?,
        }
        (from, copied, count) = (end.max(start + 1), end, count + 1);
        if is_anchored {
            break;
        }
    }
    out.put(&text[copied..])?;
    stack.push_text(&out)?;
    stack.push_number(count.into()).map(|()| 2)
}

fn expand(
    stack: &mut Stack<'_>,
    mut template: &[u8],
    text: &[u8],
    matcher: &Matcher<'_>,
    span: Span,
    out: &mut Buffer<'_>,
) -> Done {
    while let Some(percent) = template.iter().position(|&byte| byte == b'%') {
        out.put(&template[..percent])?;
        // After a trailing `%`, Lua reads the string's terminating zero byte.
        match template.get(percent + 1).copied().unwrap_or(0) {
            b'0' => out.put(&text[span.0..span.1])?,
            digit @ b'1'..=b'9' => {
                push_capture(stack, text, matcher, usize::from(digit - b'1'), span)?;
                out.put(stack.top_text())?;
                stack.pop(1);
            }
            byte => out.put(&[byte])?,
        }
        template = template.get(percent + 2..).unwrap_or_default();
    }
    out.put(template)
}

/// Asks the third argument, a function or a table, for the replacement.
fn look_up(
    stack: &mut Stack<'_>,
    text: &[u8],
    matcher: &Matcher<'_>,
    span: Span,
    out: &mut Buffer<'_>,
) -> Done {
    let arguments = if stack.kind(3) == Kind::Function {
        stack.push_copy(3)?;
        push_captures(stack, text, matcher, span)?
    } else {
        stack.push_builtin(Builtin::Index)?;
        stack.push_copy(3)?;
        push_capture(stack, text, matcher, 0, span)?;
        2
    };
    stack.call(arguments)?;
    let value = stack.top();
    match stack.text(value) {
        Some(replacement) => out.put(replacement)?,
        None if !stack.is_true(value) => out.put(&text[span.0..span.1])?,
        None => {
            return Err(Raise::Placed(format!(
                "invalid replacement value (a {})",
                stack.kind(value).name()
            )));
        }
    }
    stack.pop(1);
    Ok(())
}
