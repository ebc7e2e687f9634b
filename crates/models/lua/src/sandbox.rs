//! The globals of a script, made so that it can leave nothing in them.
//!
//! Lua 5.1 has no read-only tables. Scripts see an empty table in the place of each shared one, whose metatable passes
//! reads on and refuses writes. The functions that go around metatables ask [`contents`] or [`refuse_read_only`].

use crate::library;
use crate::raise::{Done, Raise, Returned};
use crate::text::until_nul;
use crate::vm::{Builtin, Kind, Slot, Stack};

const READ_ONLY: &str = "Attempt to modify a readonly table";

/// What reaches files, the environments of functions, or finalizers.
const REMOVED: [&str; 6] = ["dofile", "loadfile", "print", "getfenv", "setfenv", "newproxy"];

/// Lua makes these for a coroutine that cannot be resumed, outside of any protected call. If the allocator refused
/// that, Lua would end the process.
const PINNED: [&str; 2] = ["C stack overflow", "cannot resume non-suspended coroutine"];

/// Fills a new state.
pub(crate) fn build(stack: &mut Stack<'_>) -> Done {
    for slot in [Slot::Contents, Slot::Scripts] {
        stack.push_table()?;
        stack.set_slot(slot);
    }
    for open in [
        Builtin::OpenBase,
        Builtin::OpenTable,
        Builtin::OpenString,
        Builtin::OpenMath,
    ] {
        stack.push_builtin(open)?;
        stack.call(0)?;
    }
    let pinned = stack.push_table()?;
    for text in PINNED {
        stack.set_field(pinned, text, |stack| stack.push_bool(true))?;
    }
    stack.set_slot(Slot::Pinned);
    stack.push_closure(word_error, &[])?;
    stack.set_slot(Slot::Handler);

    let globals = stack.push_environment()?;
    for name in REMOVED {
        stack.set_field(globals, name, Stack::push_nil)?;
    }
    library::open_base(stack, globals)?;
    for (name, open) in library::LIBRARIES {
        if stack.get_field(globals, name)? == Kind::Nil {
            stack.push_table()?;
        }
        let library = stack.top();
        open(stack, library)?;
        let guard = push_guard(stack, library)?;
        stack.set_field(globals, name, |stack| stack.push_copy(guard))?;
    }

    // Methods of strings come straight from the library. Scripts are shown another metatable.
    let shown = stack.push_table()?;
    stack.set_field(shown, "__index", |stack| {
        stack.get_field(globals, "string").map(drop)
    })?;
    let shown = push_guard(stack, shown)?;
    stack.push_text(b"")?;
    stack.push_metatable(stack.top())?;
    stack.set_field(stack.top(), "__metatable", |stack| stack.push_copy(shown))?;

    let strict = stack.push_table()?;
    stack.set_functions(strict, &[("__index", no_such_global)])?;
    stack.set_metatable(globals);
    stack.push_copy(globals)?;
    stack.set_slot(Slot::Globals);
    let guard = push_guard(stack, globals)?;
    stack.set_field(globals, "_G", |stack| stack.push_copy(guard))?;
    stack.set_environment();
    Ok(())
}

/// Pushes the table that stands for a shared one, and tells its place.
fn push_guard(stack: &mut Stack<'_>, table: i32) -> Done<i32> {
    let guard = stack.push_table()?;
    let metatable = stack.push_table()?;
    stack.set_field(metatable, "__index", |stack| stack.push_copy(table))?;
    stack.set_functions(metatable, &[("__newindex", |_| Err(Raise::placed(READ_ONLY)))])?;
    stack.set_field(metatable, "__metatable", |stack| stack.push_bool(false))?;
    stack.set_metatable(guard);
    let all = stack.push_slot(Slot::Contents)?;
    stack.push_copy(guard)?;
    stack.push_copy(table)?;
    stack.set(all)?;
    stack.pop(1);
    Ok(guard)
}

/// The place of the table that has a table's content. That of a read-only one is pushed, and must not reach the script.
pub(crate) fn contents(stack: &mut Stack<'_>, table: i32) -> Done<i32> {
    if !stack.push_metatable(table)? {
        return Ok(table);
    }
    stack.pop(1);
    let all = stack.push_slot(Slot::Contents)?;
    stack.push_copy(table)?;
    if stack.get(all) == Kind::Table {
        return Ok(stack.top());
    }
    stack.pop(2);
    Ok(table)
}

pub(crate) fn refuse_read_only(stack: &mut Stack<'_>, table: i32) -> Done {
    if contents(stack, table)? == table {
        Ok(())
    } else {
        Err(Raise::Bare(READ_ONLY))
    }
}

fn no_such_global(stack: &mut Stack<'_>) -> Returned {
    Err(Raise::Placed(match stack.text(2) {
        Some(name) => {
            let name = String::from_utf8_lossy(until_nul(name));
            format!("Script attempted to access nonexistent global variable '{name}'")
        }
        None => "Second argument to luaProtectedTableError must be a string or number".to_owned(),
    }))
}

/// Turns the error that ends a script into a list of two: its text, and the place where it was raised.
fn word_error(stack: &mut Stack<'_>) -> Returned {
    let text = if stack.kind(1) != Kind::Table {
        library::push_as_text(stack, 1)?;
        [b"ERR ", until_nul(stack.top_text())].concat()
    } else if stack.get_field(1, "err")? == Kind::String {
        stack.top_text().to_vec()
    } else {
        b"ERR unknown error".to_vec()
    };
    let list = stack.push_table()?;
    stack.push_text(&text)?;
    stack.set_at(list, 1)?;
    let frame = stack.frame(1).and_then(|frame| {
        if frame.is_native {
            stack.frame(2)
        } else {
            Some(frame)
        }
    });
    if let Some(frame) = frame {
        stack.push_text(&[frame.source, format!(":{}", frame.line).into()].concat())?;
        stack.set_at(list, 2)?;
    }
    Ok(1)
}

/// The text of the error on top, which has passed [`Slot::Handler`].
pub(crate) fn error_text(stack: &mut Stack<'_>, digest: &[u8]) -> Done<Vec<u8>> {
    let list = stack.top();
    if stack.kind(list) != Kind::Table {
        // The handler itself had no room on the stack.
        return Ok([b"ERR Error running script ", digest, b", ", stack.top_text()].concat());
    }
    stack.get_at(list, 1)?;
    let mut text = until_nul(stack.top_text()).to_vec();
    if stack.get_at(list, 2)? == Kind::String {
        text.extend([b" script: ", digest, b", on ", stack.top_text(), b"."].concat());
    }
    Ok(text)
}
