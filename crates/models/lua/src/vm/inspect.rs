//! The methods of [`Stack`], the safe view of Lua's value stack, for calls, compilation, metatables and the garbage
//! collector. The *budget* limits a script's time and memory. Lua's errors must not unwind through Rust, so each call
//! here either cannot raise one or catches it.

use std::ffi::{CStr, CString, c_char, c_void};

use mlua_sys::{self as ffi, lua_State};

use super::{Kind, Shared, Stack, entries};
use crate::raise::{Done, Raise};

/// The compiler is given its text in pieces, so that it can be stopped between them.
const PIECE_BYTES: usize = 1024;
const STEPS_PER_PIECE: usize = 128;
/// The first byte of precompiled bytecode, which Lua would execute without validation.
const ESCAPE: u8 = 27;

/// A function that is written against the C interface.
#[derive(Clone, Copy)]
pub(crate) enum Builtin {
    OpenBase,
    OpenTable,
    OpenString,
    OpenMath,
    ProtectedCall,
    LessThan,
    Index,
}

/// An active call on Lua's call stack.
pub(crate) struct Frame {
    /// The name of the function's chunk.
    pub(crate) source: Vec<u8>,
    /// The chunk's name as abbreviated in error messages.
    pub(crate) short_source: Vec<u8>,
    /// The current line; -1 if there is none.
    pub(crate) line: i32,
    pub(crate) is_native: bool,
    /// The name by which the function was called.
    pub(crate) name: Option<Vec<u8>>,
    pub(crate) is_method: bool,
}

struct Source<'a> {
    shared: &'a Shared,
    rest: &'a [u8],
}

unsafe extern "C-unwind" fn read(_: *mut lua_State, data: *mut c_void, size: *mut usize) -> *const c_char {
    // SAFETY: `compile` passes a `Source` that nothing else uses meanwhile.
    let source = unsafe { &mut *data.cast::<Source<'_>>() };
    let shared = source.shared;
    let goes_on = entries::in_rust(shared, || shared.budget.spend(STEPS_PER_PIECE)).is_ok();
    let length = if goes_on {
        source.rest.len().min(PIECE_BYTES)
    } else {
        0
    };
    let (piece, rest) = source.rest.split_at(length);
    source.rest = rest;
    // SAFETY: Lua passes a place for the size.
    unsafe { *size = length };
    piece.as_ptr().cast()
}

impl Stack<'_> {
    pub(crate) fn push_builtin(&mut self, builtin: Builtin) -> Done {
        let function: ffi::lua_CFunction = match builtin {
            Builtin::OpenBase => ffi::luaopen_base,
            Builtin::OpenTable => ffi::luaopen_table,
            Builtin::OpenString => ffi::luaopen_string,
            Builtin::OpenMath => ffi::luaopen_math,
            Builtin::ProtectedCall => entries::protected_call,
            Builtin::LessThan => entries::less_than,
            Builtin::Index => entries::index,
        };
        // SAFETY: `push` reserves stack space.
        self.push(|state| unsafe { ffi::lua_pushcclosure(state, function, 0) })
    }

    /// Runs a Lua API call that catches its own errors and returns a status. The allocator may refuse during the call.
    fn in_lua(&mut self, work: impl FnOnce(*mut lua_State) -> i32) -> Done {
        self.budget().check()?;
        self.shared.is_in_rust.set(false);
        let status = work(self.state);
        self.shared.is_in_rust.set(true);
        self.budget().check()?;
        if status == 0 { Ok(()) } else { Err(Raise::Top) }
    }

    /// Replaces a function and the arguments above it by its first result, or by its error.
    pub(crate) fn call(&mut self, arguments: i32) -> Done {
        // The callee may be a C function, which the hook cannot interrupt, so charge for the largest block in advance.
        self.budget().spend_bytes(self.budget().largest())?;
        self.call_with_handler(arguments, None)
    }

    /// Like `call`, but an error is passed to the function at `handler` before the stack unwinds.
    pub(crate) fn call_with_handler(&mut self, arguments: i32, handler: Option<i32>) -> Done {
        assert!(arguments >= 0 && handler.is_none_or(|at| self.kind(at) == Kind::Function));
        self.assert_removable(arguments + 1);
        // SAFETY: the values are there, and the one result takes the place of the function.
        self.in_lua(|state| unsafe { ffi::lua_pcall(state, arguments, 1, handler.unwrap_or(0)) })
    }

    /// Compiles source text, and pushes the function or the compiler's error.
    pub(crate) fn compile(&mut self, text: &[u8], name: &[u8]) -> Done {
        let name = CString::new(crate::text::until_nul(name)).unwrap_or_default();
        // Bytecode is refused: after a leading space, Lua parses it as source text and reports a syntax error.
        let rest = if text.first() == Some(&ESCAPE) {
            &[b' ', ESCAPE]
        } else {
            text
        };
        let mut source = Source {
            shared: self.shared,
            rest,
        };
        self.reserve(4)?;
        // SAFETY: there is room, and `read` gets the `Source` that it expects.
        self.in_lua(|state| unsafe { ffi::lua_load(state, read, (&raw mut source).cast(), name.as_ptr()) })
    }

    /// Pushes the metatable of a value, if it has one.
    pub(crate) fn push_metatable(&mut self, at: i32) -> Done<bool> {
        self.reserve(1)?;
        // SAFETY: the index is valid, and there is room.
        Ok(self.kind(at) != Kind::Absent && unsafe { ffi::lua_getmetatable(self.state, at) } != 0)
    }

    /// Pops a table or nil, and makes it the metatable of `table`.
    pub(crate) fn set_metatable(&mut self, table: i32) {
        self.assert_table(table);
        self.assert_removable(1);
        assert!(matches!(self.kind(self.top()), Kind::Table | Kind::Nil));
        // SAFETY: both are there.
        unsafe { ffi::lua_setmetatable(self.state, table) };
    }

    /// Pushes the table in which new functions look up globals, and returns its stack index.
    pub(crate) fn push_environment(&mut self) -> Done<i32> {
        // SAFETY: `push` reserves stack space.
        self.push(|state| unsafe { ffi::lua_pushvalue(state, ffi::LUA_GLOBALSINDEX) })?;
        Ok(self.top())
    }

    /// Pops a table, and makes it the one in which new functions look up globals.
    pub(crate) fn set_environment(&mut self) {
        self.assert_table(self.top());
        self.assert_removable(1);
        // SAFETY: there is a table on top.
        unsafe { ffi::lua_replace(self.state, ffi::LUA_GLOBALSINDEX) };
    }

    /// Frees all garbage.
    pub(crate) fn collect(&mut self) {
        // SAFETY: what is borrowed is on the stack, and by the rules of the module this raises nothing.
        unsafe { ffi::lua_gc(self.state, ffi::LUA_GCCOLLECT, 0) };
        self.budget().collected();
    }

    pub(super) fn collect_if_needed(&mut self) {
        if self.budget().needs_collection() && self.budget().cut_off().is_none() {
            self.collect();
        }
    }

    /// The running function at level 0, its caller at 1, and so on.
    pub(crate) fn frame(&self, level: i32) -> Option<Frame> {
        // SAFETY: the record is plain data, Lua fills it for a level that exists, and its strings are null or end in a
        // zero and live as long as that call.
        unsafe {
            let mut record: ffi::lua_Debug = std::mem::zeroed();
            if ffi::lua_getstack(self.state, level, &raw mut record) == 0 {
                return None;
            }
            ffi::lua_getinfo(self.state, c"nSl".as_ptr(), &raw mut record);
            let text = |start: *const c_char| (!start.is_null()).then(|| CStr::from_ptr(start).to_bytes());
            Some(Frame {
                source: text(record.source)?.to_vec(),
                short_source: text(record.short_src.as_ptr())?.to_vec(),
                line: record.currentline,
                is_native: text(record.what)? == b"C",
                name: text(record.name).map(<[u8]>::to_vec),
                is_method: text(record.namewhat) == Some(b"method"),
            })
        }
    }
}
