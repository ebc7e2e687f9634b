//! Lets a background job tell its node how much memory it is about to use.
//!
//! A job cannot know that in advance: a command of three words may read a gigabyte. So the code that allocates reports here as
//! it goes, and the thread's [`Claimant`] makes the job wait until the node has room. That changes no result, only when a job
//! ends. A thread without a claimant, such as a reactor, never waits.
//!
//! The claimant belongs to the thread, because a parameter would have to pass through every command and every read of a table.

use std::cell::RefCell;

/// A job may allocate this many times what it claims, for the copies that it makes: a reply, a memtable or a log entry.
pub const COPIES: u64 = 2;

/// Claims grow in steps of at least this part (1/n) of their size.
const STEP_PART: u64 = 8;

/// Grants memory to the job on one thread. It is dropped when the job ends.
pub trait Claimant {
    /// The most that a read may hold on this node.
    fn read_bytes_max(&self) -> u64;

    /// Returns once the job may hold `bytes` in all, which may be less than before. `entry` describes the log entry that it is applying, if it does.
    fn grow_to(&mut self, bytes: u64, entry: Option<&dyn Fn() -> String>);
}

struct Claim {
    claimant: Box<dyn Claimant>,
    free_bytes: u64,
    granted: u64,
    /// The last figure of [`held`], and the sum of those of [`retain`].
    held: u64,
    retained: u64,
    /// What is granted for [`besides`].
    besides: u64,
    entry: Option<Box<dyn Fn() -> String>>,
}

thread_local! {
    static CLAIM: RefCell<Option<Claim>> = const { RefCell::new(None) };
}

/// Runs a job, whose claims go to `claimant`. The first `free_bytes` need none.
pub fn under<T>(claimant: impl Claimant + 'static, free_bytes: u64, job: impl FnOnce() -> T) -> T {
    struct Restore(Option<Claim>);

    impl Drop for Restore {
        fn drop(&mut self) {
            drop(CLAIM.replace(self.0.take()));
        }
    }

    let _restore = Restore(CLAIM.replace(Some(Claim {
        claimant: Box::new(claimant),
        free_bytes,
        granted: free_bytes,
        held: 0,
        retained: 0,
        besides: 0,
        entry: None,
    })));
    job()
}

/// See [`Claimant::read_bytes_max`]. `None` on a thread without a claimant.
#[must_use]
#[inline]
pub fn read_bytes_max() -> Option<u64> {
    CLAIM.with_borrow(|claim| Some(claim.as_ref()?.claimant.read_bytes_max()))
}

/// Reports that the job holds `bytes` of rows and replies. Returns how many it may hold before it has to report again.
#[must_use]
pub fn held(bytes: u64) -> u64 {
    CLAIM.with_borrow_mut(|claim| {
        claim.as_mut().map_or(u64::MAX, |claim| {
            claim.held = bytes;
            claim.cover(bytes)
        })
    })
}

/// Reports that the job keeps `bytes` until it ends, such as the answer to one of several writes. They were [held] so far.
pub fn retain(bytes: u64) {
    CLAIM.with_borrow_mut(|claim| claim.as_mut().map(|claim| claim.retained += bytes));
}

/// Reports that the job is about to allocate a block of this size, which it will then report as [held] or drop.
pub fn block(bytes: u64) {
    CLAIM.with_borrow_mut(|claim| claim.as_mut().map(|claim| claim.cover(claim.held + bytes)));
}

/// Reports that the job needs `bytes` in all for something else than rows, such as Lua's heap. The highest figure counts.
pub fn besides(bytes: u64) {
    CLAIM.with_borrow_mut(|claim| {
        if let Some(claim) = claim.as_mut().filter(|claim| bytes > claim.besides) {
            claim.besides = with_step(bytes);
            claim.grow();
        }
    });
}

/// Names the log entry that the job is about to apply. The claimant hears of it if that needs more than the free bytes.
pub fn applying(entry: impl Fn() -> String + 'static) {
    CLAIM.with_borrow_mut(|claim| {
        if let Some(claim) = claim {
            claim.entry = Some(Box::new(entry));
            claim.granted = claim.free_bytes;
        }
    });
}

impl Claim {
    fn cover(&mut self, bytes: u64) -> u64 {
        if bytes > self.granted {
            self.granted = with_step(bytes);
            self.grow();
        }
        self.granted
    }

    fn grow(&mut self) {
        let bytes = self.granted.saturating_add(self.retained + self.besides);
        self.claimant.grow_to(bytes, self.entry.as_deref());
    }
}

fn with_step(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / STEP_PART)
}
