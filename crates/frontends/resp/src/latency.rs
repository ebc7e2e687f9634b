//! Measures how long commands take, by command group.
//!
//! To keep commands cheap, no clock is read for a single one. A command begins at the time of the event loop iteration
//! that parses it. When its reply is ready it is recorded as [`Answered`], and it ends at the event loop's next reading
//! of the clock. Until then its request bytes are kept, without a copy, in case it has to go to the slow log.

use bytes::Bytes;

use crate::command_stats::CommandCounters;
use crate::histogram::Histogram;

/// Redis's groups of commands, and the other protocols.
const FAMILIES: [&str; 21] = [
    "server",
    "bitmap",
    "cluster",
    "connection",
    "generic",
    "geo",
    "hash",
    "hyperloglog",
    "list",
    "pubsub",
    "scripting",
    "set",
    "sorted-set",
    "stream",
    "string",
    "transactions",
    "json",
    "bloom",
    "search",
    "etcd",
    "tikv",
];
/// The names of the kinds of [`Access`].
pub const ACCESSES: [&str; 3] = ["read", "write", "other"];
/// The capacity that an idle session (a connection's state) keeps for answered commands.
const CALLS_KEPT: usize = 16;
/// How many calls of one command [`Throttle`] lets into the slow log each second.
const SLOW_PER_SECOND: u32 = 10;

/// What a command does to keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// It only reads them.
    Read,
    /// It may change them.
    Write,
    /// It is not about keys.
    Other,
}

/// The histogram that a command is counted in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Class {
    family: u8,
    access: Access,
}

impl Class {
    /// `None` if the family is not known.
    pub(crate) fn of(family: &str, access: Access) -> Option<Self> {
        let family = FAMILIES.iter().position(|name| *name == family)? as u8;
        Some(Self { family, access })
    }
}

/// A command that has begun.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Begun {
    pub(crate) class: Class,
    pub(crate) counters: CommandCounters,
    pub(crate) at_us: u64,
}

/// A command that is being timed.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) begun: Begun,
    pub(crate) connection: u32,
    /// The request in RESP.
    pub(crate) frame: Bytes,
}

/// A command for the slow log.
#[derive(Clone, Copy, Debug)]
pub struct Slow<'a> {
    /// The id of the connection that sent the command.
    pub connection: u32,
    pub(crate) frame: &'a Bytes,
    pub(crate) took_us: u64,
}

/// Commands whose replies are ready.
#[derive(Debug, Default)]
pub struct Answered {
    calls: Vec<Call>,
}

impl Answered {
    #[inline]
    pub(crate) fn push(&mut self, call: Call) {
        self.calls.push(call);
    }

    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Moves all commands from `other` here.
    #[inline]
    pub fn take(&mut self, other: &mut Self) {
        if !other.calls.is_empty() {
            self.calls.append(&mut other.calls);
        }
    }

    /// Frees the memory that a burst of commands has taken.
    pub fn free_buffer(&mut self) {
        self.calls.shrink_to(CALLS_KEPT);
    }

    /// Records all commands as ended at `now_us`, and logs those that took at least `slow_us` and pass the throttle.
    /// Returns the longest duration.
    #[inline]
    pub fn end(
        &mut self,
        now_us: u64,
        latencies: &mut Latencies,
        (slow_us, throttle): (u64, &mut Throttle),
        mut log: impl FnMut(Slow<'_>),
    ) -> u64 {
        let mut longest_us = 0;
        // Consecutive calls of one command with the same start, as in a pipeline, are recorded together.
        for run in self.calls.chunk_by(|one, next| one.begun == next.begun) {
            let Begun {
                class,
                counters,
                at_us,
            } = run[0].begun;
            let (took_us, times) = (now_us.saturating_sub(at_us), run.len() as u64);
            let bucket = latencies.0[usize::from(class.family)][class.access as usize].record(took_us, times);
            counters.took(took_us, bucket, times);
            longest_us = longest_us.max(took_us);
            if took_us >= slow_us {
                // A threshold of 0 asks for every command, so it bypasses the throttle.
                for call in run
                    .iter()
                    .take_while(|_| slow_us == 0 || throttle.admits(counters, took_us, now_us))
                {
                    log(Slow {
                        connection: call.connection,
                        frame: &call.frame,
                        took_us,
                    });
                }
            }
        }
        self.calls.clear();
        longest_us
    }
}

/// Rate-limits the slow log.
///
/// One long command, or an overload, makes thousands of others slow. Logging them all would add to the load, and push
/// the culprit out of the log. So only a few calls of each command pass per second, and further ones only if they took
/// twice as long as those.
#[derive(Debug, Default)]
pub struct Throttle {
    until_us: u64,
    /// By command index: how many calls have passed in this second, and the longest duration among them.
    passed: Vec<(u32, u64)>,
}

impl Throttle {
    fn admits(&mut self, command: CommandCounters, took_us: u64, now_us: u64) -> bool {
        if now_us >= self.until_us {
            self.until_us = now_us + 1_000_000;
            self.passed.clear();
        }
        if self.passed.len() <= command.number() {
            self.passed.resize(command.number() + 1, (0, 0));
        }
        let (count, longest_us) = &mut self.passed[command.number()];
        let admits = *count < SLOW_PER_SECOND || took_us / 2 >= *longest_us;
        if admits {
            (*count, *longest_us) = (*count + 1, took_us.max(*longest_us));
        }
        admits
    }
}

/// The durations of all commands since the process started.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Latencies([[Histogram; ACCESSES.len()]; FAMILIES.len()]);

impl Latencies {
    /// Each histogram with its family and access. Empty ones are left out, except for reads and writes of strings, so
    /// that a query on an unused node finds zero instead of nothing.
    pub fn used(&self) -> impl Iterator<Item = (&'static str, &'static str, &Histogram)> {
        let all = FAMILIES.into_iter().zip(&self.0).flat_map(|(family, of)| {
            let accesses = ACCESSES.into_iter().zip(of);
            accesses.map(move |(access, histogram)| (family, access, histogram))
        });
        all.filter(|(family, access, of)| of.count() > 0 || *family == "string" && *access != "other")
    }

    /// Records a call of another protocol than Redis's, whose name is its family.
    pub fn record(&mut self, family: &str, access: Access, took_us: u64) {
        if let Some(class) = Class::of(family, access) {
            self.0[usize::from(class.family)][access as usize].record(took_us, 1);
        }
    }

    /// Adds the histograms of another worker.
    pub fn add(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().flatten().zip(other.0.iter().flatten()) {
            *own = own.plus(other);
        }
    }

    /// The histogram of one kind of access, summed over all families.
    pub fn of(&self, access: Access) -> Histogram {
        let each = self.0.iter().map(|of| &of[access as usize]);
        each.fold(Histogram::default(), Histogram::plus)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_answered_command_is_counted_once_in_its_class() {
        let counters = CommandCounters::allocate();
        let begun = |family, access, at_us| Call {
            connection: 0,
            frame: Bytes::new(),
            begun: Begun {
                counters,
                class: Class::of(family, access).unwrap(),
                at_us,
            },
        };
        let (mut session, mut node) = (Answered::default(), Answered::default());
        let mut latencies = Latencies::default();
        for at_us in [100, 100, 400] {
            session.push(begun("hash", Access::Write, at_us));
        }
        session.push(begun("list", Access::Write, 400));
        for _ in 0..2 {
            node.take(&mut session);
            node.end(500, &mut latencies, (u64::MAX, &mut Throttle::default()), |_| ());
        }
        let used = latencies.used();
        let used: Vec<_> = used
            .map(|(family, access, of)| (family, access, of.count(), of.sum_us))
            .collect();
        let wanted = [
            ("hash", "write", 3, 900),
            ("list", "write", 1, 100),
            ("string", "read", 0, 0),
            ("string", "write", 0, 0),
        ];
        assert_eq!(used, wanted);
        assert_eq!(latencies.of(Access::Write).count(), 4);
    }
}
