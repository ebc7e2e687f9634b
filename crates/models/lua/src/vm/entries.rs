//! The callbacks that Lua's C code calls: the allocator, the instruction hook, and the trampoline to Rust functions.
//!
//! They enforce the script's *budget* of time and memory. A script that exceeds it is *cut off*: aborted in a way that
//! it cannot catch. Lua's errors unwind with `longjmp`, so they may be raised only from frames that own nothing.

use std::alloc::{self, Layout};
use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;

use mlua_sys::{self as ffi, lua_State};

use super::{Native, Shared, Stack};
use crate::CutOff;
use crate::budget::STEPS_PER_POLL;
use crate::raise::{Done, Raise};

/// Instructions between two calls of the hook.
pub(super) const PERIOD: c_int = 256;
/// Instructions between two calls of the hook once a large block exists, since one instruction can then copy or compare
/// megabytes.
const SHORT_PERIOD: c_int = 8;
const LARGE_BYTES: usize = 128 << 10;
/// The alignment that Lua needs: that of a double or a pointer.
const ALIGNMENT: usize = 8;

/// # Safety
/// The state is a living thread of a `Vm`, which outlives `'a`.
unsafe fn shared<'a>(state: *mut lua_State) -> &'a Shared {
    let mut data = ptr::null_mut();
    // SAFETY: `Vm::new` made a `Shared` the allocator's data.
    unsafe {
        ffi::lua_getallocf(state, &raw mut data);
        &*data.cast::<Shared>()
    }
}

/// # Safety
/// The state is alive. Lua allows this call at any moment, even from a signal handler.
pub(super) unsafe fn set_hook(state: *mut lua_State, period: c_int) {
    // SAFETY: guaranteed by the caller.
    unsafe { ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, period) };
}

pub(super) unsafe extern "C" fn allocate(
    data: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    // SAFETY: `Vm::new` passed a `Shared` that outlives the state.
    let shared = unsafe { &*data.cast::<Shared>() };
    let budget = &shared.budget;
    if new > old {
        // Refusing would raise an error across Rust's frames. So while Rust runs, the allocation succeeds, and Rust
        // notices the cut-off at its next step.
        if budget.afford(new - old).is_err() && !shared.is_in_rust.get() {
            return ptr::null_mut();
        }
        budget.saw_block(new);
        if new >= LARGE_BYTES && !shared.main.get().is_null() {
            // SAFETY: `main` is alive unless it is null.
            unsafe { set_hook(shared.main.get(), 1) };
        }
    }
    budget.resized(old, new);
    let layout = |size| Layout::from_size_align(size, ALIGNMENT).expect("a size within the limit");
    // SAFETY: Lua passes a block of ours with its size, or null with size 0.
    let block = unsafe {
        match (block.is_null(), new) {
            (true, 0) => return ptr::null_mut(),
            (false, 0) => {
                alloc::dealloc(block.cast(), layout(old));
                return ptr::null_mut();
            }
            (true, _) => alloc::alloc(layout(new)),
            (false, _) => alloc::realloc(block.cast(), layout(old), layout(new).size()),
        }
    };
    if block.is_null() {
        alloc::handle_alloc_error(layout(new));
    }
    block.cast()
}

/// Runs Rust code inside a callback from Lua. A panic cuts the script off, and is resumed after Lua's frames have
/// returned.
pub(super) fn in_rust<T>(shared: &Shared, work: impl FnOnce() -> Done<T>) -> Done<T> {
    let was_in_rust = shared.is_in_rust.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        shared.panic.set(Some(panic));
        Err(shared.budget.cut(CutOff::ByHost))
    });
    shared.is_in_rust.set(was_in_rust);
    outcome
}

/// Unwinds a script that is cut off, by provoking a failed allocation. For those, Lua calls no `xpcall` handler, which
/// would run with hooks disabled. Code that catches the error meets the hook again at its next instruction.
///
/// # Safety
/// Lua has called the caller, the script is cut off, and no frame up to Lua's owns anything.
unsafe fn unwind(state: *mut lua_State) -> ! {
    // SAFETY: guaranteed by the caller. The allocator refuses a script that is cut off, so nothing is pushed.
    unsafe {
        set_hook(state, 1);
        ffi::lua_newuserdata(state, 1);
    }
    std::process::abort()
}

unsafe extern "C-unwind" fn hook(state: *mut lua_State, _: *mut ffi::lua_Debug) {
    // SAFETY: Lua calls this with a running thread of a `Vm`. Nothing is owned where it unwinds.
    unsafe {
        let shared = shared(state);
        let (period, steps) = if shared.budget.largest() < LARGE_BYTES {
            (PERIOD, PERIOD as usize)
        } else {
            (SHORT_PERIOD, STEPS_PER_POLL)
        };
        let is_over = in_rust(shared, || {
            Stack::new(state, shared).collect_if_needed();
            shared.budget.spend(steps)
        })
        .is_err();
        if is_over {
            unwind(state);
        }
        set_hook(state, period);
    }
}

/// Calls the [`Native`] that is the first upvalue.
pub(super) unsafe extern "C-unwind" fn native(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with a running thread of a `Vm`, as a closure that `Stack::push_closure` has made, whose
    // first upvalue nothing can change. Nothing is owned where it raises.
    unsafe {
        let shared = shared(state);
        let function = ffi::lua_touserdata(state, ffi::lua_upvalueindex(1));
        let function = std::mem::transmute::<*mut c_void, Native>(function);
        let results = in_rust(shared, || {
            let mut stack = Stack::new(state, shared);
            stack.collect_if_needed();
            shared.budget.spend(1)?;
            let count = function(&mut stack).or_else(|raise| stack.push_error(raise).and(Err(Raise::Top)))?;
            assert!((0..=stack.top()).contains(&count));
            Ok(count)
        })
        .ok();
        match results {
            _ if shared.budget.cut_off().is_some() => unwind(state),
            Some(count) => count,
            None => ffi::lua_error(state),
        }
    }
}

/// Redis's `pcall`, which unwraps the message of an error table. It is not a [`Native`], because those keep their
/// arguments on the stack, which cannot hold thousands of them twice.
pub(super) unsafe extern "C-unwind" fn protected_call(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with a running thread and 20 free slots. This frame owns nothing, so any call may raise.
    unsafe {
        ffi::luaL_checkany(state, 1);
        let has_failed = ffi::lua_pcall(state, ffi::lua_gettop(state) - 1, ffi::LUA_MULTRET, 0) != 0;
        if shared(state).budget.cut_off().is_some() {
            unwind(state);
        }
        if has_failed && ffi::lua_type(state, 1) == ffi::LUA_TTABLE {
            ffi::lua_getfield_(state, 1, c"err".as_ptr());
            if ffi::lua_isstring(state, 2) != 0 {
                ffi::lua_replace(state, 1);
            }
        }
        ffi::luaL_checkstack_(state, 1, c"too many results".as_ptr());
        ffi::lua_pushboolean(state, c_int::from(!has_failed));
        ffi::lua_insert(state, 1);
        ffi::lua_gettop(state)
    }
}

/// The operator `<`, with its metamethods and errors.
pub(super) unsafe extern "C-unwind" fn less_than(state: *mut lua_State) -> c_int {
    // SAFETY: as in `protected_call`. Lua answers false for arguments that are missing.
    unsafe { ffi::lua_pushboolean(state, ffi::lua_lessthan(state, 1, 2)) };
    1
}

/// The expression `table[key]`, with its metamethods and errors.
pub(super) unsafe extern "C-unwind" fn index(state: *mut lua_State) -> c_int {
    // SAFETY: as in `protected_call`.
    unsafe {
        ffi::lua_settop(state, 2);
        ffi::lua_gettable_(state, 1);
    }
    1
}
