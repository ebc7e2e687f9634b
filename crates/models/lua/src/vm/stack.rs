//! A safe view of Lua's value stack for one call.
//!
//! Stack indexes (`at`) count from 1. Values up to the *floor*, initially the arguments, cannot be removed, so strings
//! among them can be borrowed for the whole call.

use std::ffi::c_void;

use bytes::Bytes;
use mlua_sys::{self as ffi, lua_State};
use quorate_proto::Reply;

use super::{Native, Shared, entries};
use crate::budget::Budget;
use crate::library::Session;
use crate::raise::{Done, Raise};

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The index is above the top of the stack.
    Absent,
    Nil,
    Boolean,
    /// `cjson.null`, the only userdata that scripts can have.
    Null,
    Number,
    String,
    Table,
    Function,
    Thread,
}

/// An entry of Lua's registry, which scripts cannot reach.
#[derive(Clone, Copy)]
pub(crate) enum Slot {
    /// The table that backs `_G`.
    Globals = 1,
    /// Maps each read-only proxy to the table that has its contents.
    Contents,
    /// The numbers that `tostring` has given to objects.
    Names,
    /// Compiled scripts by digest.
    Scripts,
    /// The error handler that formats a script's error.
    Handler,
    /// Strings that Lua must never have to allocate.
    Pinned,
    /// While the code of a library runs, the functions that it has registered.
    Registered,
}

pub(crate) struct Stack<'a> {
    pub(super) state: *mut lua_State,
    pub(super) shared: &'a Shared,
    floor: i32,
    /// The highest index for which stack space is reserved.
    capacity: i32,
}

impl<'a> Stack<'a> {
    /// # Safety
    /// The thread belongs to `shared`, is the one that runs, and stays in its current call for `'a`. Rust is at work, by
    /// the first rule of the module.
    pub(super) unsafe fn new(state: *mut lua_State, shared: &'a Shared) -> Self {
        // SAFETY: guaranteed by the caller.
        let floor = unsafe { ffi::lua_gettop(state) };
        Self {
            state,
            shared,
            floor,
            capacity: floor + ffi::LUA_MINSTACK,
        }
    }

    pub(crate) fn budget(&self) -> &'a Budget {
        &self.shared.budget
    }

    pub(crate) fn session(&self) -> &'a Session {
        &self.shared.session
    }

    /// Executes a Redis command through the host's callback.
    pub(crate) fn command(&self, words: Vec<Bytes>) -> Option<Reply> {
        let mut host = self.shared.host.take()?;
        // SAFETY: `Vm::enter` holds the unique borrow while the pointer is set, and it is taken out for the call.
        let reply = unsafe { host.as_mut() }(words);
        self.shared.host.set(Some(host));
        reply
    }

    pub(crate) fn top(&self) -> i32 {
        // SAFETY: the thread is alive.
        unsafe { ffi::lua_gettop(self.state) }
    }

    fn has(&self, at: i32) -> bool {
        at >= 1 && at <= self.top()
    }

    /// Raises the floor to the top, so that all current values stay for the rest of the call.
    pub(crate) fn keep(&mut self) {
        self.floor = self.top();
    }

    pub(super) fn assert_removable(&self, count: i32) {
        assert!(count >= 0 && self.top() - count >= self.floor);
    }

    pub(crate) fn pop(&mut self, count: i32) {
        self.assert_removable(count);
        // SAFETY: there are so many values, and nothing borrows them.
        unsafe { ffi::lua_pop(self.state, count) };
    }

    /// Removes what is above the floor.
    pub(crate) fn clear(&mut self) {
        self.pop(self.top() - self.floor);
    }

    /// Reserves stack space for `count` more values.
    pub(crate) fn reserve(&mut self, count: i32) -> Done {
        let needed = self.top().saturating_add(count);
        if needed > self.capacity {
            // SAFETY: the thread is alive, and growing raises nothing.
            if unsafe { ffi::lua_checkstack(self.state, count) } == 0 {
                return Err(Raise::placed("stack overflow"));
            }
            self.capacity = needed;
        }
        Ok(())
    }

    pub(crate) fn kind(&self, at: i32) -> Kind {
        if !self.has(at) {
            return Kind::Absent;
        }
        // SAFETY: the index is valid.
        match unsafe { ffi::lua_type(self.state, at) } {
            ffi::LUA_TNIL => Kind::Nil,
            ffi::LUA_TBOOLEAN => Kind::Boolean,
            ffi::LUA_TNUMBER => Kind::Number,
            ffi::LUA_TSTRING => Kind::String,
            ffi::LUA_TTABLE => Kind::Table,
            ffi::LUA_TFUNCTION => Kind::Function,
            ffi::LUA_TTHREAD => Kind::Thread,
            _ => Kind::Null,
        }
    }

    pub(crate) fn is_true(&self, at: i32) -> bool {
        // SAFETY: the index is valid.
        self.has(at) && unsafe { ffi::lua_toboolean(self.state, at) } != 0
    }

    /// The value as a number, if it is one or is a numeric string.
    pub(crate) fn number(&self, at: i32) -> Option<f64> {
        // SAFETY: the index is valid, and neither call changes its value.
        unsafe {
            (self.has(at) && ffi::lua_isnumber(self.state, at) != 0)
                .then(|| ffi::lua_tonumber(self.state, at))
        }
    }

    /// # Safety
    /// The value stays in its place for `'b`.
    unsafe fn bytes<'b>(&self, at: i32) -> Option<&'b [u8]> {
        if !self.has(at) {
            return None;
        }
        let mut length = 0;
        // SAFETY: the index is valid. A string neither moves nor changes while it is on the stack.
        unsafe {
            let start = ffi::lua_tolstring(self.state, at, &raw mut length);
            (!start.is_null()).then(|| std::slice::from_raw_parts(start.cast(), length))
        }
    }

    /// The value as a string. A number is converted to a string in place.
    pub(crate) fn text(&self, at: i32) -> Option<&[u8]> {
        // SAFETY: whatever removes a value takes `&mut self`.
        unsafe { self.bytes(at) }
    }

    /// Like `text`, but borrowed for the whole call. `None` for an index above the floor.
    pub(crate) fn kept_text(&self, at: i32) -> Option<&'a [u8]> {
        // SAFETY: nothing removes or replaces values up to the floor.
        (at <= self.floor).then(|| unsafe { self.bytes(at) }).flatten()
    }

    /// Pushes one value by a call that raises nothing.
    pub(super) fn push(&mut self, push: impl FnOnce(*mut lua_State)) -> Done {
        self.reserve(1)?;
        push(self.state);
        Ok(())
    }

    pub(crate) fn push_nil(&mut self) -> Done {
        // SAFETY: `push` reserves stack space.
        self.push(|state| unsafe { ffi::lua_pushnil(state) })
    }

    pub(crate) fn push_null(&mut self) -> Done {
        // SAFETY: `push` reserves stack space.
        self.push(|state| unsafe { ffi::lua_pushlightuserdata(state, std::ptr::null_mut()) })
    }

    pub(crate) fn push_bool(&mut self, value: bool) -> Done {
        // SAFETY: `push` reserves stack space.
        self.push(|state| unsafe { ffi::lua_pushboolean(state, value.into()) })
    }

    pub(crate) fn push_number(&mut self, value: f64) -> Done {
        // SAFETY: `push` reserves stack space.
        self.push(|state| unsafe { ffi::lua_pushnumber(state, value) })
    }

    pub(crate) fn push_text(&mut self, text: &[u8]) -> Done {
        self.budget().spend_bytes(text.len())?;
        if self.budget().needs_collection() {
            self.collect();
        }
        self.budget().afford(text.len())?;
        // Lua allocates nothing for a string that is already interned, so the allocator may not see its size.
        self.budget().saw_block(text.len());
        // SAFETY: `push` reserves stack space, and Lua copies the bytes.
        self.push(|state| unsafe {
            ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len());
        })
    }

    /// Pushes an empty table, and returns its stack index.
    pub(crate) fn push_table(&mut self) -> Done<i32> {
        self.budget().spend(1)?;
        // SAFETY: `push` reserves stack space.
        self.push(|state| unsafe { ffi::lua_createtable(state, 0, 0) })?;
        Ok(self.top())
    }

    pub(crate) fn push_copy(&mut self, at: i32) -> Done {
        assert!(self.has(at));
        // SAFETY: `push` reserves stack space, and the index is valid.
        self.push(|state| unsafe { ffi::lua_pushvalue(state, at) })
    }

    /// Pushes a function whose upvalues are copies of the values at these indexes.
    pub(crate) fn push_closure(&mut self, function: Native, upvalues: &[i32]) -> Done {
        // SAFETY: `push` reserves stack space.
        self.push(|state| unsafe { ffi::lua_pushlightuserdata(state, function as *mut c_void) })?;
        upvalues.iter().try_for_each(|&at| self.push_copy(at))?;
        // SAFETY: the upvalues are on top, and the first is what `native` expects.
        unsafe { ffi::lua_pushcclosure(self.state, entries::native, 1 + upvalues.len() as i32) };
        Ok(())
    }

    /// Pushes an upvalue of the running closure, counted from 1, and returns its stack index.
    pub(crate) fn push_upvalue(&mut self, number: u8) -> Done<i32> {
        // SAFETY: `push` reserves stack space. Only closures ask, and Lua gives nil for an upvalue that they lack.
        self.push(|state| unsafe {
            ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1 + i32::from(number)))
        })?;
        Ok(self.top())
    }

    /// Pushes the value of a registry slot, and returns its stack index.
    pub(crate) fn push_slot(&mut self, slot: Slot) -> Done<i32> {
        // SAFETY: `push` reserves stack space, and the registry is a table.
        self.push(|state| unsafe { ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, slot as i32) })?;
        Ok(self.top())
    }

    /// Pops a value into a registry slot.
    pub(crate) fn set_slot(&mut self, slot: Slot) {
        self.assert_removable(1);
        // SAFETY: there is a value, and the registry is a table.
        unsafe { ffi::lua_rawseti_(self.state, ffi::LUA_REGISTRYINDEX, slot as i32) };
    }

    pub(super) fn assert_table(&self, at: i32) {
        assert_eq!(self.kind(at), Kind::Table);
    }

    /// What `#` gives for a table.
    pub(crate) fn length(&self, table: i32) -> i32 {
        self.assert_table(table);
        // SAFETY: the index is valid.
        unsafe { ffi::lua_objlen(self.state, table) as i32 }
    }

    /// Replaces the key on top with its value in `table`. Like all accesses here, this ignores metamethods.
    pub(crate) fn get(&mut self, table: i32) -> Kind {
        self.assert_table(table);
        self.assert_removable(1);
        // SAFETY: there are a table and a key.
        unsafe { ffi::lua_rawget_(self.state, table) };
        self.kind(self.top())
    }

    /// Pushes an element.
    pub(crate) fn get_at(&mut self, table: i32, index: i32) -> Done<Kind> {
        self.assert_table(table);
        // SAFETY: `push` reserves stack space, and there is a table.
        self.push(|state| unsafe { ffi::lua_rawgeti_(state, table, index) })?;
        Ok(self.kind(self.top()))
    }

    /// Pops a value and the key below it, and stores them in `table`.
    pub(crate) fn set(&mut self, table: i32) -> Done {
        self.assert_table(table);
        self.assert_removable(2);
        let key = self.top() - 1;
        match self.kind(key) {
            Kind::Nil => return Err(Raise::Bare("table index is nil")),
            Kind::Number if self.number(key).is_some_and(f64::is_nan) => {
                return Err(Raise::Bare("table index is NaN"));
            }
            _ => {}
        }
        // SAFETY: there are a table, a key that Lua takes, and a value. A table overflows only at 2^26 slots in its
        // hash, which need more memory than `Interpreter::new` allows.
        unsafe { ffi::lua_rawset(self.state, table) };
        self.budget().spend(1)
    }

    /// Pops a value, and stores it at `index` of `table`.
    pub(crate) fn set_at(&mut self, table: i32, index: i32) -> Done {
        self.assert_table(table);
        self.assert_removable(1);
        // SAFETY: as in `set`.
        unsafe { ffi::lua_rawseti_(self.state, table, index) };
        self.budget().spend(1)
    }

    /// Calls `visit` with the stack indexes of each key and its value. `visit` must not modify the key.
    pub(crate) fn for_each(
        &mut self,
        table: i32,
        mut visit: impl FnMut(&mut Self, i32, i32) -> Done,
    ) -> Done {
        self.assert_table(table);
        self.push_nil()?;
        let key = self.top();
        loop {
            self.budget().spend(1)?;
            self.reserve(1)?;
            // SAFETY: there are a table and room, and the key on top is nil or is in the table, so this raises nothing.
            if unsafe { ffi::lua_next(self.state, table) } == 0 {
                return Ok(());
            }
            visit(self, key, key + 1)?;
            self.pop(self.top() - key);
            self.push_copy(key)?;
            if self.get(table) == Kind::Nil {
                return Err(Raise::Bare("invalid key to 'next'"));
            }
            self.pop(1);
        }
    }
}
