//! Makes the allocator return free memory to the operating system.
//!
//! mimalloc keeps a heap for each thread, and cleans it up only while that thread allocates. An idle node would
//! therefore keep its threads' peak usage: a quarter of its memory after `scripts/ordinary-life`. Threads call [`tidy`]
//! to move their empty pages to mimalloc's shared arenas.
//!
//! mimalloc purges those arenas (returns their pages to the system) on whichever thread happens to allocate. After a
//! large job that takes tens of milliseconds, too long for a reactor, so the [`Purger`] thread does it first.
//!
//! Under a bulk load, a second's worth of freed pages and those of all job threads can exceed 150 MiB. That gets a small
//! node killed, so the purger works ten times as often while memory is short.

#![allow(unsafe_code, reason = "mimalloc's crate has no safe functions for it")]

use std::cell::Cell;
use std::ffi::c_long;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use libmimalloc_sys::{mi_collect, mi_option_purge_delay, mi_option_set, mi_thread_init};

use crate::huge::HUGE;

/// Other threads purge only memory that has been free for this long.
const PURGE_DELAY_MS: c_long = 60_000;
/// The purger asks this often whether memory is short.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// While memory is not short, it purges after this many checks. Memory that is used again in between needs no page fault.
const CHECKS_PER_PURGE: u64 = 10;
/// A heap keeps an empty page for up to this many unforced collections. A forced collection would also purge.
const COLLECTIONS: usize = 32;

/// How often a [`Purger`] has run.
static PURGES: AtomicU64 = AtomicU64::new(0);

/// Empties the calling thread's [`BlockCache`](crate::BlockCache), and hands its empty pages to the [`Purger`].
pub fn tidy() {
    crate::cache::empty();
    (0..COLLECTIONS).for_each(|_| collect(false));
}

/// Calls [`tidy`] if the [`Purger`] has run since the calling thread last did so here. For threads without a timer.
pub fn tidy_if_due() {
    thread_local!(static SEEN: Cell<u64> = const { Cell::new(0) });
    let purges = PURGES.load(Relaxed);
    if SEEN.replace(purges) != purges {
        tidy();
    }
}

fn collect(is_forced: bool) {
    // SAFETY: it takes no pointer and touches no block that is in use. Any thread may call it, also in a program with
    // another allocator.
    unsafe { mi_collect(is_forced) }
}

/// The thread that returns free memory to the system. It ends when this is dropped.
#[derive(Debug)]
pub struct Purger {
    _alive: Sender<()>,
}

impl Purger {
    /// Starts the thread. `is_short` tells whether the process is near its limit of memory.
    ///
    /// # Errors
    /// If the system refuses another thread.
    pub fn start(is_short: impl Fn() -> bool + Send + 'static) -> io::Result<Self> {
        let (alive, dropped) = channel();
        // SAFETY: it stores one aligned word, and other threads work with the old delay as well as with the new one.
        unsafe { mi_option_set(mi_option_purge_delay, PURGE_DELAY_MS) };
        std::thread::Builder::new().name("purge".into()).spawn(move || {
            // SAFETY: any thread may call it at any time. Without a heap of its own, a thread collects nothing.
            unsafe { mi_thread_init() };
            let mut checks = 0;
            while dropped.recv_timeout(CHECK_EVERY) == Err(RecvTimeoutError::Timeout) {
                checks += 1;
                let is_short = is_short();
                HUGE.is_short.store(is_short, Relaxed);
                if checks % CHECKS_PER_PURGE == 0 || is_short {
                    collect(true);
                    PURGES.fetch_add(1, Relaxed);
                }
            }
        })?;
        Ok(Self { _alive: alive })
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
pub(crate) mod tests {
    use std::os::unix::fs::FileExt as _;

    use libmimalloc_sys::{mi_free, mi_malloc, mi_option_get};

    use super::*;

    pub(crate) fn is_resident(address: usize) -> bool {
        let (mut entry, page) = ([0; 8], address / rustix::param::page_size());
        let pages = std::fs::File::open("/proc/self/pagemap").unwrap();
        pages.read_exact_at(&mut entry, 8 * page as u64).unwrap();
        u64::from_ne_bytes(entry) >> 63 == 1
    }

    /// The tests of this crate have another allocator, so nothing else uses mimalloc.
    #[test]
    fn only_the_purger_returns_memory_to_the_system() {
        // The large block goes straight to an arena. The small one's page stays with its thread until that tidies.
        const SIZES: [usize; 2] = [512, 1 << 20];
        // SAFETY: it reads a number.
        assert_eq!(
            unsafe { mi_option_get(mi_option_purge_delay) },
            1000,
            "another option has this number"
        );
        drop(Purger::start(|| false).unwrap());
        // SAFETY: the block is written within its size, and only its address is used after it is freed.
        let middles = SIZES.map(|bytes| unsafe {
            let block = mi_malloc(bytes);
            assert!(!block.is_null());
            block.cast::<u8>().write_bytes(1, bytes);
            mi_free(block);
            block.addr() + bytes / 2
        });
        // Longer than mimalloc's default delay.
        std::thread::sleep(Duration::from_secs(2));
        tidy();
        assert_eq!(middles.map(is_resident), [true; 2]);
        let purger = Purger::start(|| false).unwrap();
        assert!((0..1000).any(|_| {
            std::thread::sleep(CHECK_EVERY);
            middles.map(is_resident) == [false; 2]
        }));
        drop(purger);

        // While memory is short, each check is followed by a purge.
        let (checked, checks) = channel();
        let _purger = Purger::start(move || checked.send(PURGES.load(Relaxed)).is_ok()).unwrap();
        let purges = Vec::from_iter(checks.iter().take(3));
        assert!(purges.is_sorted_by(|a, b| a < b), "{purges:?}");
    }
}
