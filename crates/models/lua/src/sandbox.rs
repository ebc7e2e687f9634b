//! Builds the sandbox: global variables and libraries that a script can read but not modify, so that it cannot affect
//! later scripts in the same state.
//!
//! Lua 5.1 has no read-only tables. So scripts see an empty proxy in place of each shared table, whose metatable
//! forwards reads and refuses writes. Functions that bypass metatables, such as `rawset` and `next`, are replaced by
//! versions that use [`contents`] or [`refuse_read_only`].

use crate::library;
use crate::raise::{Done, Raise, Returned};
use crate::text::until_nul;
use crate::vm::{Builtin, Kind, Slot, Stack};

const READ_ONLY: &str = "Attempt to modify a readonly table";

/// Globals that give access to files, function environments or finalizers.
const REMOVED: [&str; 6] = ["dofile", "loadfile", "print", "getfenv", "setfenv", "newproxy"];

/// Messages that Lua creates outside of any protected call, when a coroutine cannot be resumed. They are interned in
/// advance, because Lua would end the process if that allocation were refused.
const PINNED: [&str; 2] = ["C stack overflow", "cannot resume non-suspended coroutine"];

/// Sets up the sandbox in a new state.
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
    stack.push_closure(format_error, &[])?;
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
        let proxy = push_proxy(stack, library)?;
        stack.set_field(globals, name, |stack| stack.push_copy(proxy))?;
    }

    // String methods index the real library directly, so `getmetatable("")` must return a read-only substitute.
    let shown = stack.push_table()?;
    stack.set_field(shown, "__index", |stack| {
        stack.get_field(globals, "string").map(drop)
    })?;
    let shown = push_proxy(stack, shown)?;
    stack.push_text(b"")?;
    stack.push_metatable(stack.top())?;
    stack.set_field(stack.top(), "__metatable", |stack| stack.push_copy(shown))?;

    let strict = stack.push_table()?;
    stack.set_functions(strict, &[("__index", no_such_global)])?;
    stack.set_metatable(globals);
    stack.push_copy(globals)?;
    stack.set_slot(Slot::Globals);
    let proxy = push_proxy(stack, globals)?;
    stack.set_field(globals, "_G", |stack| stack.push_copy(proxy))?;
    stack.set_environment();
    Ok(())
}

/// Pushes a read-only proxy for a table, and returns its stack index.
fn push_proxy(stack: &mut Stack<'_>, table: i32) -> Done<i32> {
    let proxy = stack.push_table()?;
    let metatable = stack.push_table()?;
    stack.set_field(metatable, "__index", |stack| stack.push_copy(table))?;
    stack.set_functions(metatable, &[("__newindex", |_| Err(Raise::placed(READ_ONLY)))])?;
    stack.set_field(metatable, "__metatable", |stack| stack.push_bool(false))?;
    stack.set_metatable(proxy);
    let all = stack.push_slot(Slot::Contents)?;
    stack.push_copy(proxy)?;
    stack.push_copy(table)?;
    stack.set(all)?;
    stack.pop(1);
    Ok(proxy)
}

/// The stack index of the table that holds a table's contents. For a read-only proxy, the real table is pushed, and
/// must not be leaked to the script. Any other table is its own contents.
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

/// The error handler of a script. Turns the error into a two-element list: its message, and the source position where
/// it was raised.
fn format_error(stack: &mut Stack<'_>) -> Returned {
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

/// Formats the error on top of the stack, as produced by [`Slot::Handler`], for the client.
pub(crate) fn error_text(stack: &mut Stack<'_>, digest: &[u8]) -> Done<Vec<u8>> {
    let list = stack.top();
    if stack.kind(list) != Kind::Table {
        // The handler itself overflowed the stack.
        return Ok([b"ERR Error running script ", digest, b", ", stack.top_text()].concat());
    }
    stack.get_at(list, 1)?;
    let mut text = until_nul(stack.top_text()).to_vec();
    if stack.get_at(list, 2)? == Kind::String {
        text.extend([b" script: ", digest, b", on ", stack.top_text(), b"."].concat());
    }
    Ok(text)
}
