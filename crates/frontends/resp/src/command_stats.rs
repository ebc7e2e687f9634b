//! Process-wide counters of commands and error replies, for INFO commandstats, errorstats and latencystats.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize};

use parking_lot::{Mutex, MutexGuard};
use quorate_proto::{CommandError, Delay};
use quorate_text::phrases::{SCRIPT_REPLY_TOO_LONG, SCRIPT_TOO_LARGE, SCRIPT_TOO_SLOW};

use crate::histogram::{BUCKETS, Histogram};

/// The most commands and subcommands that can have counters.
const COMMANDS_MAX: usize = 512;
/// Each thread counts in a stripe of its own, so that workers do not contend for the cache line of GET.
const STRIPES: usize = 32;
/// A command has one counter for each [`Counter`], followed by the buckets of its latency histogram.
const COUNTERS: usize = 4;
/// Limits on the number and length of error codes, because scripts can invent them. Codes beyond the limits count as
/// ERR.
const CODES_MAX: usize = 128;
const CODE_BYTES_MAX: usize = 32;
/// Only this much of a refusal is kept, for the same reason.
const REFUSAL_BYTES_MAX: usize = 256;

static COUNTS: [[[AtomicU64; COUNTERS + BUCKETS]; COMMANDS_MAX]; STRIPES] =
    [const { [const { [const { AtomicU64::new(0) }; COUNTERS + BUCKETS] }; COMMANDS_MAX] }; STRIPES];

/// What is counted of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Counter {
    Calls,
    /// The total time from the beginning of each call until its reply was ready.
    Microseconds,
    /// Commands that were refused before they could run. They are not among the calls.
    Rejected,
    /// Calls whose reply was an error.
    Failed,
}

/// The counters of one command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CommandCounters(u16);

impl CommandCounters {
    /// Allocates counters for one more command.
    pub(crate) fn allocate() -> Self {
        static ALLOCATED: AtomicU16 = AtomicU16::new(0);
        let number = ALLOCATED.fetch_add(1, Relaxed);
        assert!(
            usize::from(number) < COMMANDS_MAX,
            "the tables have outgrown COMMANDS_MAX"
        );
        Self(number)
    }

    /// A small index that is unique to the command.
    pub(crate) fn number(self) -> usize {
        self.0.into()
    }

    #[inline]
    fn of_thread(self) -> &'static [AtomicU64; COUNTERS + BUCKETS] {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static STRIPE: usize = THREADS.fetch_add(1, Relaxed) % STRIPES);
        STRIPE.with(|stripe| &COUNTS[*stripe][self.number()])
    }

    #[inline]
    pub(crate) fn add(self, counter: Counter, count: u64) {
        self.of_thread()[counter as usize].fetch_add(count, Relaxed);
    }

    /// Records `times` calls that took `us` each. `bucket` is the histogram bucket of that duration.
    #[inline]
    pub(crate) fn took(self, us: u64, bucket: usize, times: u64) {
        let counts = self.of_thread();
        counts[Counter::Microseconds as usize].fetch_add(us * times, Relaxed);
        counts[COUNTERS + bucket].fetch_add(times, Relaxed);
    }

    /// Counts a call that has ended.
    pub(crate) fn ran(self, has_failed: bool) {
        self.add(Counter::Calls, 1);
        if has_failed {
            self.add(Counter::Failed, 1);
        }
    }

    pub(crate) fn get(self, counter: Counter) -> u64 {
        self.sum(counter as usize)
    }

    fn sum(self, at: usize) -> u64 {
        COUNTS
            .iter()
            .map(|stripe| stripe[self.number()][at].load(Relaxed))
            .sum()
    }

    /// The command's latency histogram. `None` if no call was timed.
    pub(crate) fn durations(self) -> Option<Histogram> {
        let all = (self.get(Counter::Calls) > 0).then(|| Histogram {
            counts: std::array::from_fn(|bucket| self.sum(COUNTERS + bucket)),
            sum_us: self.get(Counter::Microseconds),
        });
        all.filter(|all| all.count() > 0)
    }

    pub(crate) fn reset(self) {
        let counts = COUNTS.iter().flat_map(|stripe| &stripe[self.number()]);
        // Skip the zeros, because memory pages that were never written are not resident.
        counts
            .filter(|count| count.load(Relaxed) > 0)
            .for_each(|count| count.store(0, Relaxed));
    }
}

/// Counts of error replies.
pub(crate) struct Errors {
    total: u64,
    /// By their first word, since CONFIG RESETSTAT.
    pub(crate) by_code: BTreeMap<String, u64>,
    /// The last error for a command that ran into a limit, with the value of `total` at that time.
    last_refusal: Option<(u64, String)>,
}

pub(crate) fn errors() -> MutexGuard<'static, Errors> {
    static ERRORS: Mutex<Errors> = Mutex::new(Errors {
        total: 0,
        by_code: BTreeMap::new(),
        last_refusal: None,
    });
    ERRORS.lock()
}

/// How many error replies the process has given.
#[must_use]
pub fn error_replies() -> u64 {
    errors().total
}

/// The last error for a command that ran into a limit on its time or size, with a number that differs for each.
#[must_use]
pub fn last_refusal() -> Option<(u64, String)> {
    errors().last_refusal.clone()
}

/// Whether an error reply says that a command has run into a limit on its time or size. Applications often ignore those, so
/// operators must hear of them. Another node may have made the reply, so only its text is known here. That is compared
/// with the errors' own definitions.
fn is_for_limit(reply: &str) -> bool {
    static TEXTS: LazyLock<Vec<String>> = LazyLock::new(|| {
        let of_model = quorate_model_redis::limit_errors().map(String::from_utf8_lossy_owned);
        let of_scripts = [SCRIPT_TOO_SLOW, SCRIPT_TOO_LARGE, SCRIPT_REPLY_TOO_LONG].map(str::to_owned);
        let of_budgets =
            [CommandError::OverMemoryBudget, CommandError::OverWorkBudget].map(|error| error.to_string());
        let of_timeouts = Delay::ALL.iter().map(Delay::to_string);
        of_timeouts
            .chain(of_model)
            .chain(of_scripts)
            .chain(of_budgets)
            .collect()
    });
    TEXTS.iter().any(|text| reply.contains(text))
}

/// Counts an error reply by its text.
#[cold]
pub(crate) fn count_error(text: &[u8]) {
    let word = text.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    let is_code = (1..=CODE_BYTES_MAX).contains(&word.len())
        && word
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    let start = String::from_utf8_lossy(&text[..text.len().min(REFUSAL_BYTES_MAX)]);
    let refusal = is_for_limit(&start).then(|| start.replace(char::is_control, " "));
    let Errors {
        total,
        by_code,
        last_refusal,
    } = &mut *errors();
    if let Some(refusal) = refusal {
        *last_refusal = Some((*total, refusal));
    }
    let code = std::str::from_utf8(word)
        .ok()
        .filter(|code| is_code && (by_code.len() < CODES_MAX || by_code.contains_key(*code)));
    *by_code.entry(code.unwrap_or("ERR").to_owned()).or_default() += 1;
    *total += 1;
}

#[cfg(test)]
mod tests {
    use quorate_api::error_replies::{not_applied, not_read};
    use quorate_store::Refusal;

    use super::*;

    #[test]
    fn operators_hear_of_budgets_sizes_and_timeouts_and_of_no_other_errors() {
        let is_reported = |reply: &[u8]| {
            is_for_limit(&String::from_utf8_lossy(
                &reply[..reply.len().min(REFUSAL_BYTES_MAX)],
            ))
        };
        let budgets = [CommandError::OverMemoryBudget, CommandError::OverWorkBudget];
        let timeouts = Delay::ALL.iter().map(|delay| Refusal::Delayed(*delay));
        for reply in timeouts
            .flat_map(|refusal| [not_applied(refusal), not_read(refusal)])
            .chain(budgets.map(|error| error.to_string().into_bytes()))
            .chain(quorate_model_redis::limit_errors())
        {
            assert!(is_reported(&reply), "{}", reply.escape_ascii());
        }
        for reply in [
            "ERR Script killed by user with SCRIPT KILL; it has changed nothing",
            "ERR syntax error",
            &CommandError::Internal.to_string(),
        ] {
            assert!(!is_reported(reply.as_bytes()), "{reply}");
        }
    }
}
