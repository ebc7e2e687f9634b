//! The node's one account of working memory: all that comes and goes with its clients' requests.
//!
//! Clients' buffers, gRPC messages, SQL, jobs and unapplied log entries each have a limit of their own, and those add up to
//! more than a small node has. So they also share this account. Once it is used up the node is *short* of memory, and work waits:
//!
//! | what | waits for |
//! | --- | --- |
//! | a large command of a client | its turn, before its arguments are read |
//! | a leader's writes | the shard's earlier ones to be applied |
//! | a follower's appends | its committed entries to be applied |
//! | a job or script that grows large | memory, on its own thread |
//!
//! Jobs claim memory as they grow, so two of them could wait for each other. Therefore they share only a quarter of the account.
//! One at a time may take more, and that one waits only as long as others are giving memory back.
//!
//! A script may keep its memory for seconds while it computes. So scripts leave some of the shared part to other jobs,
//! read-only ones most, and a job that must wait passes all but one of the scripts before it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use quorate_storage::claims::{self, COPIES, Claimant};

use super::applying::Applying;
use crate::platform;

/// A job may hold this much without a claim.
const FREE_BYTES: u64 = 1 << 20;
/// The part (1/n) of the account that jobs may take together, besides the largest.
const SHARED_PART: u64 = 4;
/// Only jobs signal that they have given memory back, so the other parts are looked at this often.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The largest job goes on once nothing has been given back for this long. Nobody can make a client finish its transaction.
const PATIENCE: Duration = Duration::from_secs(2);

/// Says how many bytes a part of the node is using.
pub(crate) type Gauge = Box<dyn Fn() -> usize + Send + Sync>;

pub(crate) struct Account {
    bytes_max: u64,
    read_bytes_max: u64,
    /// The resident memory that is taken not to be working memory.
    other_bytes: u64,
    gauges: OnceLock<Vec<Gauge>>,
    /// What the workers' stores [hold](quorate_store::Store::held_bytes).
    store_bytes: AtomicU64,
    /// The resident memory beyond `other_bytes`. It shows what nobody counts, such as copies in transit.
    measured_bytes: AtomicU64,
    /// A copy of the sum of all claims.
    job_bytes: AtomicU64,
    jobs: Mutex<Jobs>,
    given_back: Condvar,
    pub(crate) applying: Applying,
}

#[derive(Default)]
struct Jobs {
    /// The claims of all jobs but the first of `large`.
    shared_bytes: u64,
    /// The jobs that have outgrown the shared part, in the order of their turns. Only the first one runs.
    large: VecDeque<(u64, Claimer)>,
    last_id: u64,
}

/// What kind of job has a claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Claimer {
    /// One that applies entries or reads.
    Store,
    /// Its shard's writes wait for it.
    Script,
    ReadOnlyScript,
}

impl Jobs {
    /// The place in `large` of the last job that is no script.
    fn last_of_store(&self) -> Option<usize> {
        (self.large.iter()).rposition(|(_, claimer)| *claimer == Claimer::Store)
    }

    /// Gives a job a turn at outgrowing the shared part, unless it has one.
    fn queue(&mut self, job: (u64, Claimer)) {
        if self.large.contains(&job) {
            return;
        }
        let at = match job.1 {
            Claimer::Store => self.last_of_store().map_or(1, |last| last + 2),
            Claimer::Script | Claimer::ReadOnlyScript => usize::MAX,
        };
        self.large.insert(at.min(self.large.len()), job);
    }
}

impl Account {
    pub(crate) fn new(
        bytes_max: u64,
        read_bytes_max: u64,
        other_bytes: u64,
        applying: Applying,
    ) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            read_bytes_max,
            other_bytes,
            gauges: OnceLock::new(),
            store_bytes: AtomicU64::new(0),
            measured_bytes: AtomicU64::new(0),
            job_bytes: AtomicU64::new(0),
            jobs: Mutex::default(),
            given_back: Condvar::new(),
            applying,
        })
    }

    /// Names the parts that count their memory themselves. Only the first call has an effect.
    pub(crate) fn count(&self, gauges: Vec<Gauge>) {
        let _ = self.gauges.set(gauges);
    }

    /// Replaces a worker's figure for its store, which is in `reported`.
    pub(crate) fn report_store(&self, reported: &mut u64, bytes: u64) {
        let before = std::mem::replace(reported, bytes);
        self.store_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }

    /// Looks at the memory that the process really has.
    pub(crate) fn measure(&self) {
        let resident = platform::anonymous_bytes();
        self.measured_bytes
            .store(resident.saturating_sub(self.other_bytes), Relaxed);
    }

    pub(crate) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    pub(crate) fn used(&self) -> u64 {
        let counted: usize = self.gauges.get().into_iter().flatten().map(|gauge| gauge()).sum();
        let counted = counted as u64 + self.store_bytes.load(Relaxed) + self.job_bytes.load(Relaxed);
        counted.max(self.measured_bytes.load(Relaxed))
    }

    /// The longest command that may be read now.
    pub(crate) fn room_for_command(&self) -> usize {
        usize::try_from(self.bytes_max.saturating_sub(self.used()) / COPIES).unwrap_or(usize::MAX)
    }

    /// Whether the stores must slow down their logs. A job that applies an entry cannot wait for those to shrink, so they leave room
    /// for the largest.
    pub(crate) fn are_stores_short(&self) -> bool {
        self.store_bytes.load(Relaxed) > self.bytes_max / SHARED_PART || self.used() > self.bytes_max
    }

    /// Whether a job waits for the largest one to end.
    pub(crate) fn do_jobs_wait(&self) -> bool {
        self.jobs.lock().large.len() > 1
    }

    /// Runs a job, which waits whenever it needs more memory than there is. `waited` gets the length of each wait. The job's
    /// memory stays claimed until the [`Claim`] is dropped.
    pub(crate) fn run<T>(
        self: &Arc<Self>,
        claimer: Claimer,
        waited: impl FnMut(Duration) + 'static,
        job: impl FnOnce() -> T,
    ) -> (T, Option<Claim>) {
        let claim = std::rc::Rc::default();
        let claimant = RunningJob {
            account: Arc::clone(self),
            claimer,
            claim: std::rc::Rc::clone(&claim),
            waited,
        };
        let result = claims::under(claimant, FREE_BYTES, job);
        (result, claim.take().inspect(|claim| self.applying.end(claim.id)))
    }
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Account({} of {} bytes)", self.used(), self.bytes_max)
    }
}

struct RunningJob<F> {
    account: Arc<Account>,
    claimer: Claimer,
    claim: std::rc::Rc<std::cell::RefCell<Option<Claim>>>,
    waited: F,
}

impl<F: FnMut(Duration)> Claimant for RunningJob<F> {
    fn read_bytes_max(&self) -> u64 {
        self.account.read_bytes_max
    }

    fn grow_to(&mut self, bytes: u64, entry: Option<&dyn Fn() -> String>) {
        let (began, mut claim) = (Instant::now(), self.claim.borrow_mut());
        let claim = claim.get_or_insert_with(|| Claim::new(&self.account, self.claimer));
        claim.grow_to(bytes.saturating_mul(COPIES));
        if let Some(entry) = entry {
            self.account.applying.note(claim.id, entry, claim.bytes);
        }
        (self.waited)(began.elapsed());
    }
}

/// The memory that one job has claimed. Dropping it gives that back.
pub(crate) struct Claim {
    account: Arc<Account>,
    id: u64,
    claimer: Claimer,
    bytes: u64,
    /// Whether it is the first of [`Jobs::large`].
    is_large: bool,
    /// Whether it has once waited for [`PATIENCE`] in vain. It does not wait again at each further step.
    is_out_of_patience: bool,
}

impl Claim {
    fn new(account: &Arc<Account>, claimer: Claimer) -> Self {
        let mut jobs = account.jobs.lock();
        jobs.last_id += 1;
        Self {
            account: Arc::clone(account),
            id: jobs.last_id,
            claimer,
            bytes: 0,
            is_large: false,
            is_out_of_patience: false,
        }
    }

    fn grow_to(&mut self, bytes: u64) {
        let (account, more) = (&*self.account, bytes.saturating_sub(self.bytes));
        if more == 0 {
            return;
        }
        let quarters = match self.claimer {
            Claimer::Store => 4,
            Claimer::Script => 3,
            Claimer::ReadOnlyScript => 2,
        };
        let shared_max = account.bytes_max / SHARED_PART / 4 * quarters;
        let (job, mut jobs) = ((self.id, self.claimer), account.jobs.lock());
        while !self.is_large {
            if jobs.shared_bytes + more <= shared_max && account.used() + more <= account.bytes_max {
                jobs.large.retain(|other| *other != job);
                jobs.shared_bytes += more;
                break;
            }
            jobs.queue(job);
            self.is_large = jobs.large.front() == Some(&job);
            if self.is_large {
                jobs.shared_bytes -= self.bytes;
            } else {
                account.given_back.wait_for(&mut jobs, LOOK_EVERY);
            }
        }
        // It counts while it waits, so that no further work is let in.
        account.job_bytes.fetch_add(more, Relaxed);
        self.bytes = bytes;
        let (mut least, mut since) = (u64::MAX, Instant::now());
        while self.is_large && !self.is_out_of_patience {
            // The stores keep the entries of earlier scripts until the jobs that apply them have had their turn.
            let is_in_the_way = self.claimer != Claimer::Store && jobs.last_of_store().is_some();
            let kept = u64::from(is_in_the_way) * account.store_bytes.load(Relaxed);
            let used = account.used().saturating_sub(kept);
            // Jobs that wait for this one give nothing back.
            if used <= account.bytes_max || used - account.job_bytes.load(Relaxed).min(used) <= FREE_BYTES {
                break;
            }
            if used < least {
                (least, since) = (used, Instant::now());
            }
            account.given_back.wait_for(&mut jobs, LOOK_EVERY);
            self.is_out_of_patience = since.elapsed() >= PATIENCE;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut jobs = self.account.jobs.lock();
        if self.is_large {
            jobs.large.pop_front();
        } else {
            jobs.shared_bytes -= self.bytes;
        }
        self.account.job_bytes.fetch_sub(self.bytes, Relaxed);
        self.account.given_back.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn account() -> (Arc<Account>, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        (
            Account::new(256 * MIB, 96 * MIB, 0, Applying::new(dir.path())),
            dir,
        )
    }

    #[test]
    fn jobs_that_grow_at_once_all_end_within_the_account() {
        let (account, _dir) = account();
        let peak = AtomicU64::new(0);
        let grow = || {
            for mib in 1..=80 {
                let _ = claims::held(mib * MIB);
                peak.fetch_max(account.used(), Relaxed);
                std::thread::yield_now();
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..16 {
                scope.spawn(|| account.run(Claimer::Store, |_| {}, grow));
            }
        });
        assert!((160 * MIB..=256 * MIB).contains(&peak.into_inner()));
        assert_eq!(account.used(), 0);
    }

    #[test]
    fn a_job_is_seen_to_wait_for_the_largest_although_memory_is_left() {
        let (account, _dir) = account();
        let grow = || account.run(Claimer::Store, |_| {}, || claims::held(40 * MIB));
        let largest = grow();
        assert!(!account.do_jobs_wait());
        std::thread::scope(|scope| {
            let next = scope.spawn(grow);
            while !account.do_jobs_wait() {
                assert!(!next.is_finished());
                std::thread::yield_now();
            }
            assert!(!account.are_stores_short());
            drop(largest);
        });
        assert!(!account.do_jobs_wait());
    }

    #[test]
    fn read_only_scripts_leave_room_for_other_scripts_and_jobs() {
        let (account, _dir) = account();
        let script = || {
            account.run(
                Claimer::ReadOnlyScript,
                |_| {},
                || (1..=40).for_each(|mib| claims::besides(mib * MIB)),
            )
        };
        let largest = script();
        std::thread::scope(|scope| {
            (0..4).for_each(|_| _ = scope.spawn(|| drop(script())));
            while account.jobs.lock().large.len() < 5 {
                std::thread::yield_now();
            }
            let small = |claimer| drop(account.run(claimer, |_| {}, || claims::held(6 * MIB)));
            let others = scope.spawn(move || [Claimer::Script, Claimer::Store].into_iter().for_each(small));
            let do_others_wait = || account.jobs.lock().large.len() > 5;
            while !others.is_finished() && !do_others_wait() {
                std::thread::yield_now();
            }
            let had_to_wait = do_others_wait();
            drop(largest);
            assert!(!had_to_wait);
        });
    }

    #[test]
    fn a_script_does_not_wait_for_entries_whose_job_waits_for_it() {
        let (account, _dir) = account();
        let mut script = Claim::new(&account, Claimer::Script);
        script.grow_to(100 * MIB);
        account.report_store(&mut 0, 200 * MIB);
        account.jobs.lock().queue((u64::MAX, Claimer::Store));
        script.grow_to(120 * MIB);
        assert!(!script.is_out_of_patience);
    }

    #[test]
    fn a_job_waits_in_vain_only_once() {
        let (account, _dir) = account();
        let looks = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&looks);
        account.count(vec![Box::new(move || {
            counted.fetch_add(1, Relaxed);
            200 << 20
        })]);
        let mut claim = Claim::new(&account, Claimer::Store);
        claim.grow_to(100 * MIB);
        assert!(looks.swap(0, Relaxed) > 0);
        claim.grow_to(120 * MIB);
        assert_eq!(looks.load(Relaxed), 0);
    }

    #[test]
    fn large_jobs_and_large_scripts_take_turns() {
        let mut jobs = Jobs::default();
        (0..3).for_each(|id| jobs.queue((id, Claimer::Script)));
        (10..14).for_each(|id| jobs.queue((id, Claimer::Store)));
        assert!(jobs.large.iter().map(|(id, _)| *id).eq([0, 10, 1, 11, 2, 12, 13]));
    }

    #[test]
    fn a_large_job_waits_while_other_parts_give_memory_back() {
        let (account, _dir) = account();
        let clients = Arc::new(AtomicUsize::new(200 << 20));
        let gauge = Arc::clone(&clients);
        // Each look finds less.
        account.count(vec![Box::new(move || gauge.fetch_sub(1 << 20, Relaxed))]);
        let (_, claim) = account.run(Claimer::Store, |_| {}, || claims::held(64 * MIB));
        assert!(clients.load(Relaxed) as u64 + claim.unwrap().bytes <= 256 * MIB);
    }
}
