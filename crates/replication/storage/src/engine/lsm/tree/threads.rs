//! Runs the key ranges (*parts*) of one flush of the LSM tree, and several compactions, on threads of their own. The
//! threads inherit the priority of the one that starts them. If none can be started, that one does the work.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, ScopedJoinHandle, scope};

use crate::engine::lsm::locks::locked;

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Calls `work` for all parts at once, and returns the results in their order.
pub(super) fn map<'p, Part: Sync, T: Send>(parts: &'p [Part], work: impl Fn(&'p Part) -> T + Sync) -> Vec<T> {
    let Some((first, others)) = parts.split_first() else {
        return Vec::new();
    };
    let work = &work;
    scope(|scope| {
        let start = |part| {
            Builder::new()
                .name("engine-flush".into())
                .spawn_scoped(scope, move || work(part))
        };
        let threads = Vec::from_iter(others.iter().map(start));
        let mut results = vec![work(first)];
        let ended = threads.into_iter().zip(others);
        results.extend(ended.map(|(thread, part)| thread.map_or_else(|_| work(part), join)));
        results
    })
}

/// Makes concurrent compactions choose their tables from the same version of the tree.
///
/// The tree keeps a compaction away from the tables that another one reads, but not from the key range that it will write.
/// A table that has come down a level meanwhile could be moved into a gap of that range. The level would then have tables
/// that overlap, which later compactions overlook. So no compaction changes the tree until all have chosen.
#[derive(Default)]
pub(super) struct Choices {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    is_choosing: bool,
    /// How many compactions have begun to merge.
    merging: usize,
    /// Whether one has returned: it has found nothing to do, has moved tables, or has failed.
    has_ended: bool,
}

/// Records the end of a compaction, even by a panic.
struct Ending<'a>(&'a Choices);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.has_ended = true);
    }
}

impl Choices {
    /// Calls `compact` up to `count` times, each once the earlier calls have chosen tables to merge.
    pub(super) fn run<T: Send>(&self, count: usize, compact: impl Fn() -> T + Sync) -> Vec<T> {
        if count == 1 {
            return vec![compact()];
        }
        *locked(&self.state) = State {
            is_choosing: true,
            ..State::default()
        };
        let work = || {
            let _ending = Ending(self);
            compact()
        };
        let results: Vec<T> = scope(|scope| {
            let mut threads = Vec::new();
            while threads.len() < count
                && let Ok(thread) = Builder::new()
                    .name("engine-compact".into())
                    .spawn_scoped(scope, work)
            {
                threads.push(thread);
                if self
                    .wait_until(|state| state.has_ended || state.merging == threads.len())
                    .has_ended
                {
                    break;
                }
            }
            self.change(|state| state.is_choosing = false);
            threads.into_iter().map(join).collect()
        });
        if results.is_empty() {
            vec![compact()]
        } else {
            results
        }
    }

    /// Called by a compaction that has chosen its tables. It holds the tree's locks until others can see that.
    pub(super) fn merge_chosen(&self) {
        self.change(|state| state.merging += 1);
    }

    /// Called by a compaction before it changes the tree.
    pub(super) fn await_all(&self) {
        drop(self.wait_until(|state| !state.is_choosing));
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut locked(&self.state));
        self.changed.notify_all();
    }

    fn wait_until(&self, holds: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        let waited = self
            .changed
            .wait_while(locked(&self.state), |state| !holds(state));
        waited.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use super::*;

    #[test]
    fn no_merge_ends_before_all_have_chosen_and_none_begins_after_a_move() {
        for (merges, expected) in [
            (9, vec![Some(4); 4]),
            (2, vec![Some(3), Some(3), None]),
            (0, vec![None]),
        ] {
            let (choices, begun) = (Choices::default(), AtomicUsize::new(0));
            let seen = choices.run(4, || {
                (begun.fetch_add(1, SeqCst) < merges).then(|| {
                    choices.merge_chosen();
                    choices.await_all();
                    begun.load(SeqCst)
                })
            });
            assert_eq!(seen, expected);
        }
    }
}
