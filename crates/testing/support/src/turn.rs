//! Limits how many tests with running nodes execute at once, by a first-come, first-served semaphore.
//!
//! Such tests mostly wait, so three of them run for each core. With too many, nodes miss heartbeats. A test holds its
//! permits ("places") until its thread ends.

use std::cell::OnceCell;
use std::sync::{Condvar, Mutex, PoisonError};

/// How many places have been requested, and how many released, since the process started.
static COUNTS: Mutex<(usize, usize)> = Mutex::new((0, 0));
static GIVEN_BACK: Condvar = Condvar::new();

thread_local! {
    static TURN: OnceCell<Turn> = const { OnceCell::new() };
}

/// Waits until this test may run in parallel with others. Returns at once if it holds a place already.
pub fn beside_others() {
    take(1);
}

/// Waits until no other test has nodes running. A test that keeps all cores busy calls this before anything else.
pub fn alone() {
    assert_eq!(
        take(all_places()),
        all_places(),
        "this test has begun beside others"
    );
}

fn all_places() -> usize {
    3 * std::thread::available_parallelism().map_or(1, usize::from)
}

fn take(places: usize) -> usize {
    TURN.with(|turn| turn.get_or_init(|| Turn::wait(places)).places)
}

struct Turn {
    places: usize,
}

impl Turn {
    fn wait(places: usize) -> Self {
        let mut counts = COUNTS.lock().unwrap_or_else(PoisonError::into_inner);
        counts.0 += places;
        let needed = counts.0.saturating_sub(all_places());
        drop(GIVEN_BACK.wait_while(counts, |(_, given_back)| *given_back < needed));
        Self { places }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        COUNTS.lock().unwrap_or_else(PoisonError::into_inner).1 += self.places;
        GIVEN_BACK.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    #[test]
    fn no_more_tests_run_than_there_are_places() {
        let running = &AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for nth in 0..10 * super::all_places() {
                scope.spawn(move || {
                    let is_alone = nth % 7 == 0;
                    if is_alone {
                        super::alone();
                    }
                    super::beside_others();
                    running.fetch_add(1, SeqCst);
                    std::thread::sleep(std::time::Duration::from_millis(2));
                    let most = if is_alone { 1 } else { super::all_places() };
                    assert!(running.fetch_sub(1, SeqCst) <= most);
                });
            }
        });
    }
}
