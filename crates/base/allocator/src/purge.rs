//! Makes the allocator return free memory to the operating system.
//!
//! mimalloc keeps a heap for each thread, and cleans it up only while that thread allocates. An idle node would
//! therefore keep its threads' peak usage: a quarter of its memory after `scripts/ordinary-life`. Threads call [`tidy`]
//! to move their empty pages to mimalloc's shared arenas.
//!
//! mimalloc purges those arenas (returns their pages to the system) on whichever thread happens to allocate. After a
//! large job that takes tens of milliseconds, too long for a reactor, so the [`Purger`] thread does it first.

#![allow(unsafe_code, reason = "mimalloc's crate has no safe functions for it")]

use std::ffi::c_long;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use libmimalloc_sys::{mi_collect, mi_option_set, mi_option_t, mi_thread_init};

/// `mi_option_purge_delay`, which the crate does not name.
const PURGE_DELAY: mi_option_t = 15;
/// Other threads purge only memory that has been free for this long.
const PURGE_DELAY_MS: c_long = 60_000;
const PURGE_EVERY: Duration = Duration::from_secs(1);
/// A heap keeps an empty page for up to this many unforced collections. A forced collection would also purge.
const COLLECTIONS: usize = 16;

/// Hands the calling thread's empty pages to the [`Purger`].
pub fn tidy() {
    (0..COLLECTIONS).for_each(|_| collect(false));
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
    /// Starts the thread.
    ///
    /// # Errors
    /// If the system refuses another thread.
    pub fn start() -> io::Result<Self> {
        let (alive, dropped) = channel();
        // SAFETY: it stores one aligned word, and other threads work with the old delay as well as with the new one.
        unsafe { mi_option_set(PURGE_DELAY, PURGE_DELAY_MS) };
        std::thread::Builder::new().name("purge".into()).spawn(move || {
            // SAFETY: any thread may call it at any time. Without a heap of its own, a thread collects nothing.
            unsafe { mi_thread_init() };
            while dropped.recv_timeout(PURGE_EVERY) == Err(RecvTimeoutError::Timeout) {
                collect(true);
            }
        })?;
        Ok(Self { _alive: alive })
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use libmimalloc_sys::{mi_free, mi_malloc, mi_option_get};

    use super::*;

    fn is_resident(address: usize) -> bool {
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
            unsafe { mi_option_get(PURGE_DELAY) },
            1000,
            "another option has this number"
        );
        drop(Purger::start().unwrap());
        // SAFETY: the block is written within its size, and only its address is used after it is freed.
        let middles = SIZES.map(|bytes| unsafe {
            let block = mi_malloc(bytes);
            assert!(!block.is_null());
            block.cast::<u8>().write_bytes(1, bytes);
            mi_free(block);
            block.addr() + bytes / 2
        });
        // Longer than mimalloc's default delay.
        std::thread::sleep(2 * PURGE_EVERY);
        tidy();
        assert_eq!(middles.map(is_resident), [true; 2]);
        let _purger = Purger::start().unwrap();
        assert!((0..100).any(|_| {
            std::thread::sleep(PURGE_EVERY);
            middles.map(is_resident) == [false; 2]
        }));
    }
}
