//! The switch that activates one mutant per thread. In the mutated copy of the sources, this file becomes a module of
//! `quorate-raft`, on which every crate with mutants depends.

extern crate std;

use core::cell::Cell;

std::thread_local! {
    /// The active mutant's name, and how often its code was reached.
    static ACTIVE: Cell<(&'static str, u64)> = const { Cell::new(("", 0)) };
}

/// Activates a mutant on this thread, or none if `name` is empty. Returns how often the previous mutant's code was
/// reached.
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
