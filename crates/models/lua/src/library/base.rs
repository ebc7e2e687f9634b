//! Replacements for Lua's global functions, which respect read-only tables and the script's budget. The *budget* is
//! its limit on time and memory. A read-only table is an empty proxy, and `contents` gives the stack index of the
//! real one. As in Lua's C API, numbers are stack indexes, and a function returns how many results it has pushed.

use crate::budget::Buffer;
use crate::raise::{Done, Raise, Returned};
use crate::sandbox::{contents, refuse_read_only};
use crate::text::general;
use crate::vm::{Builtin, Kind, Native, Slot, Stack};

pub(crate) fn open(stack: &mut Stack<'_>, globals: i32) -> Done {
    stack.get_field(globals, "next")?;
    let own_next = stack.top();
    let over_next: [(&str, Native); 2] = [("next", next), ("pairs", pairs)];
    for (name, function) in over_next {
        stack.set_field(globals, name, |stack| stack.push_closure(function, &[own_next]))?;
    }
    stack.set_field(globals, "pcall", |stack| {
        stack.push_builtin(Builtin::ProtectedCall)
    })?;
    stack.set_functions(
        globals,
        &[
            ("rawget", rawget),
            ("rawset", rawset),
            ("setmetatable", setmetatable),
            ("unpack", unpack),
            ("tostring", tostring),
            ("loadstring", loadstring),
            ("load", load),
            ("collectgarbage", collectgarbage),
            ("gcinfo", |stack| stack.return_number(0.0)),
        ],
    )
}

fn next(stack: &mut Stack<'_>) -> Returned {
    stack.expect(1, Kind::Table)?;
    let has_key = stack.is_given(2);
    let table = contents(stack, 1)?;
    // Lua's own `next` raises an error for an invalid key, so it must go through a protected call.
    stack.push_upvalue(1)?;
    stack.push_copy(table)?;
    if has_key {
        stack.push_copy(2)
    } else {
        stack.push_nil()
    }?;
    stack.call(2)?;
    if !stack.is_given(stack.top()) {
        return Ok(1);
    }
    stack.push_copy(stack.top())?;
    stack.get(table);
    Ok(2)
}

/// Returns Lua's own `next`, which is faster than ours. The script also gets the table to iterate, so a read-only one
/// is copied.
fn pairs(stack: &mut Stack<'_>) -> Returned {
    stack.expect(1, Kind::Table)?;
    let table = contents(stack, 1)?;
    stack.push_upvalue(1)?;
    if table == 1 {
        stack.push_copy(1)?;
    } else {
        let copy = stack.push_table()?;
        stack.for_each(table, |stack, key, value| {
            stack.push_copy(key)?;
            stack.push_copy(value)?;
            stack.set(copy)
        })?;
    }
    stack.push_nil().map(|()| 3)
}

fn rawget(stack: &mut Stack<'_>) -> Returned {
    stack.expect(1, Kind::Table)?;
    stack.expect_any(2)?;
    let table = contents(stack, 1)?;
    stack.push_copy(2)?;
    stack.get(table);
    Ok(1)
}

fn rawset(stack: &mut Stack<'_>) -> Returned {
    stack.expect(1, Kind::Table)?;
    stack.expect_any(2)?;
    stack.expect_any(3)?;
    refuse_read_only(stack, 1)?;
    (1..=3).try_for_each(|at| stack.push_copy(at))?;
    stack.set(1).map(|()| 1)
}

fn setmetatable(stack: &mut Stack<'_>) -> Returned {
    stack.expect(1, Kind::Table)?;
    if !matches!(stack.kind(2), Kind::Nil | Kind::Table) {
        return Err(Raise::argument(2, "nil or table expected"));
    }
    refuse_read_only(stack, 1)?;
    if stack.push_metatable(1)? && stack.get_field(stack.top(), "__metatable")? != Kind::Nil {
        return Err(Raise::placed("cannot change a protected metatable"));
    }
    stack.push_copy(2)?;
    stack.set_metatable(1);
    stack.push_copy(1).map(|()| 1)
}

/// Replaces Lua's `unpack`, which overflows an `int` when it counts a wide range.
fn unpack(stack: &mut Stack<'_>) -> Returned {
    stack.expect(1, Kind::Table)?;
    let first = stack.integer_or(2, 1)? as i32;
    let last = stack.integer_or(3, stack.length(1).into())? as i32;
    let count = (i64::from(last) - i64::from(first) + 1).clamp(0, i32::MAX.into()) as i32;
    stack
        .reserve(count)
        .map_err(|_| Raise::placed("too many results to unpack"))?;
    stack.budget().spend(count as usize)?;
    (first..=last).try_for_each(|index| stack.get_at(1, index).map(drop))?;
    Ok(count)
}

fn tostring(stack: &mut Stack<'_>) -> Returned {
    stack.expect_any(1)?;
    push_as_text(stack, 1).map(|()| 1)
}

/// Pushes the result of `tostring` for a value.
pub(crate) fn push_as_text(stack: &mut Stack<'_>, at: i32) -> Done {
    match stack.kind(at) {
        Kind::String => stack.push_copy(at),
        Kind::Number => stack.push_text(general(stack.number(at).unwrap_or_default(), 14).as_bytes()),
        Kind::Absent | Kind::Nil => stack.push_text(b"nil"),
        Kind::Boolean => stack.push_text(if stack.is_true(at) { b"true" } else { b"false" }),
        Kind::Null => stack.push_text(b"userdata: (nil)"),
        kind @ (Kind::Table | Kind::Function | Kind::Thread) => {
            if stack.push_metatable(at)? && stack.get_field(stack.top(), "__tostring")? != Kind::Nil {
                stack.push_copy(at)?;
                return stack.call(1);
            }
            let number = number_of(stack, at)?;
            stack.push_text(format!("{}: {number:#014x}", kind.name()).as_bytes())
        }
    }
}

/// A deterministic substitute for an object's address, which would differ from run to run.
fn number_of(stack: &mut Stack<'_>, object: i32) -> Done<u32> {
    let mut names = stack.push_slot(Slot::Names)?;
    if stack.kind(names) == Kind::Nil {
        names = stack.push_table()?;
        crate::convert::push_tagged(stack, "__mode", |stack| stack.push_text(b"k"))?;
        stack.set_metatable(names);
        stack.push_copy(names)?;
        stack.set_slot(Slot::Names);
    }
    stack.push_copy(object)?;
    stack.get(names);
    if let Some(number) = stack.number(stack.top()) {
        return Ok(number as u32);
    }
    let number = stack.session().named.get().wrapping_add(1);
    stack.session().named.set(number);
    stack.push_copy(object)?;
    stack.push_number(number.into())?;
    stack.set(names).map(|()| number)
}

fn loadstring(stack: &mut Stack<'_>) -> Returned {
    let text = stack.text_argument(1)?;
    let name = if stack.is_given(2) {
        stack.text_argument(2)?
    } else {
        text
    };
    let outcome = stack.compile(text, name);
    function_or_error(stack, outcome)
}

fn load(stack: &mut Stack<'_>) -> Returned {
    let name = if stack.is_given(2) {
        stack.text_argument(2)?
    } else {
        b"=(load)"
    };
    stack.expect(1, Kind::Function)?;
    let outcome = read_pieces(stack).and_then(|text| stack.compile(&text, name));
    function_or_error(stack, outcome)
}

fn read_pieces<'a>(stack: &mut Stack<'a>) -> Done<Buffer<'a>> {
    let mut text = Buffer::new(stack.budget());
    loop {
        stack.push_copy(1)?;
        stack.call(0)?;
        match stack.text(stack.top()) {
            None if stack.is_given(stack.top()) => {
                return Err(Raise::placed("reader function must return a string"));
            }
            None | Some(b"") => return Ok(text),
            Some(piece) => text.put(piece)?,
        }
        stack.pop(1);
    }
}

fn function_or_error(stack: &mut Stack<'_>, outcome: Done) -> Returned {
    let Err(raise) = outcome else { return Ok(1) };
    stack.budget().check()?;
    stack.push_error(raise)?;
    stack.push_nil()?;
    stack.push_copy(stack.top() - 1).map(|()| 2)
}

/// The collector is shared with other scripts, so a script can neither tune it nor read its figures.
fn collectgarbage(stack: &mut Stack<'_>) -> Returned {
    let option = if stack.is_given(1) {
        stack.text_argument(1)?
    } else {
        b"collect"
    };
    match option {
        b"collect" => {
            // A full collection is slow, so it is charged as much as anything can be.
            stack.budget().spend_bytes(usize::MAX)?;
            stack.collect();
            stack.return_number(0.0)
        }
        b"step" => stack.push_bool(true).map(|()| 1),
        b"count" | b"stop" | b"restart" => stack.return_number(0.0),
        b"setpause" | b"setstepmul" => stack.return_number(200.0),
        _ => Err(Raise::argument(
            1,
            format!("invalid option '{}'", String::from_utf8_lossy(option)),
        )),
    }
}
