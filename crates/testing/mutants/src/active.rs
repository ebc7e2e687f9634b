//! Which mutant is active. In the copy of the sources this is a module of `quorate-raft`, which all that can have mutants
//! depend on.

extern crate std;

use core::cell::Cell;

std::thread_local! {
    /// The active mutant, and how often its place was reached.
    static ACTIVE: Cell<(&'static str, u64)> = const { Cell::new(("", 0)) };
}

/// Activates a mutant on this thread, instead of the one before; an empty name is none. Returns how often the place of
/// the one before was reached.
pub fn activate(name: &'static str) -> u64 {
    ACTIVE.replace((name, 0)).1
}

/// Whether the mutant is active on this thread.
pub fn is_active(name: &str) -> bool {
    let (active, reached) = ACTIVE.get();
    let is_active = active == name;
    if is_active {
        ACTIVE.set((active, reached + 1));
    }
    is_active
}
