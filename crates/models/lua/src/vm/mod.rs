//! A safe wrapper around Lua's C API. All of the crate's unsafe code is in this module.
//!
//! mlua's safe interface is not enough for untrusted scripts. It panics when Rust holds 8,000 strings or tables, which
//! `redis.call(unpack(list))` can reach. It cannot raise a plain Lua value. And its allocator does not report that it
//! has refused an allocation, so `pcall` could swallow the error.
//!
//! Lua raises errors with `longjmp`, which must not cross a Rust frame that has anything to drop. Three rules ensure
//! that:
//!
//! 1. While Rust code runs, the allocator never refuses. Instead it cuts the script off, which Rust notices at its next
//!    step.
//! 2. [`Stack`] uses only calls that can raise no other error: raw accesses with checked keys, and `lua_pcall`. Scripts
//!    cannot create userdata, so the collector runs no `__gc`.
//! 3. Errors are raised only by the functions in `entries`, from frames that own nothing.

#![allow(unsafe_code)]

mod entries;
mod inspect;
mod stack;

use std::any::Any;
use std::cell::Cell;
use std::ptr::{self, NonNull};
use std::rc::Rc;

use bytes::Bytes;
use mlua_sys as ffi;
use quorate_proto::Reply;

pub(crate) use self::inspect::Builtin;
pub(crate) use self::stack::{Kind, Slot, Stack};
use crate::budget::Budget;
use crate::library::Session;
use crate::raise::Returned;

/// A function that scripts can call.
pub(crate) type Native = fn(&mut Stack<'_>) -> Returned;

/// The callback that executes a Redis command. `None` aborts the script.
pub(crate) type Host<'a> = dyn FnMut(Vec<Bytes>) -> Option<Reply> + 'a;

/// What the allocator, the hook and all functions of one state share.
struct Shared {
    budget: Budget,
    session: Session,
    /// Null while the state is being made or closed.
    main: Cell<*mut ffi::lua_State>,
    is_in_rust: Cell<bool>,
    /// Set only within [`Vm::enter`], and taken out while it is called.
    host: Cell<Option<NonNull<Host<'static>>>>,
    /// A caught panic, to be resumed after Lua's frames have returned.
    panic: Cell<Option<Box<dyn Any + Send>>>,
}

/// A Lua state.
pub(crate) struct Vm {
    state: NonNull<ffi::lua_State>,
    /// The state holds a pointer to this, so it must neither move nor be borrowed mutably.
    shared: Rc<Shared>,
}

impl Vm {
    /// A state without any library.
    pub(crate) fn new(budget: Budget) -> Self {
        let shared = Rc::new(Shared {
            budget,
            session: Session::default(),
            main: Cell::new(ptr::null_mut()),
            is_in_rust: Cell::new(true),
            host: Cell::new(None),
            panic: Cell::new(None),
        });
        // SAFETY: the allocator gets the `Shared` that it expects, which outlives the state.
        let state = unsafe { ffi::lua_newstate(entries::allocate, Rc::as_ptr(&shared).cast_mut().cast()) };
        shared.main.set(state);
        let state = NonNull::new(state).expect("the allocator does not refuse Rust");
        Self { state, shared }
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.shared.budget
    }

    /// Runs `work` on an empty stack. The script's commands go to `host`.
    pub(crate) fn enter<T>(&mut self, host: &mut Host<'_>, work: impl FnOnce(&mut Stack<'_>) -> T) -> T {
        struct Leave<'a>(&'a Shared);
        impl Drop for Leave<'_> {
            fn drop(&mut self) {
                self.0.host.set(None);
            }
        }

        let (state, shared) = (self.state.as_ptr(), &*self.shared);
        let _leave = Leave(shared);
        // SAFETY: only the lifetime changes, and `Leave` removes the pointer before the borrow ends.
        let host = unsafe { std::mem::transmute::<NonNull<Host<'_>>, NonNull<Host<'static>>>(host.into()) };
        shared.host.set(Some(host));
        // SAFETY: the state is alive, and `&mut self` says that nothing runs on it.
        let mut stack = unsafe {
            ffi::lua_settop(state, 0);
            entries::set_hook(state, entries::PERIOD);
            Stack::new(state, shared)
        };
        let outcome = work(&mut stack);
        // SAFETY: what `work` borrowed from the stack cannot be part of `T`.
        unsafe { ffi::lua_settop(state, 0) };
        if let Some(panic) = shared.panic.take() {
            std::panic::resume_unwind(panic);
        }
        outcome
    }
}

impl Drop for Vm {
    fn drop(&mut self) {
        self.shared.main.set(ptr::null_mut());
        // SAFETY: the state is alive and is not used again. `shared` is dropped after it.
        unsafe { ffi::lua_close(self.state.as_ptr()) };
    }
}
