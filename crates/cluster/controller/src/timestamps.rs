//! The timestamp oracle (TSO): hands out unique, increasing timestamps, even across restarts and leader changes.
//!
//! A timestamp consists of a physical part, roughly the milliseconds since the Unix epoch, and a logical counter
//! ([`TIMESTAMP_COUNT_BITS`]). The log does not record single timestamps but a *window*: a range that is reserved for
//! the leader of one term. The leader counts up in memory, so one log entry lasts for [`WINDOW_MS`], however many
//! timestamps are requested. The unused rest of a deposed leader's window is skipped.
//!
//! Timestamps are unique because a term has one leader and windows do not overlap. They increase because a request is
//! handled like a linearizable read: the leader confirms its leadership before it answers. A higher timestamp that was
//! handed out earlier would have to come from a leader with a higher term, which the confirmation rules out.
//!
//! A window begins at the shard's time (T1), or at the end of the previous window if that is later. Within a window,
//! the physical part follows the monotonic clock.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, CommandError, ControlCommand, TIMESTAMP_COUNT_BITS, TIMESTAMPS_MAX};
use quorate_raft::Term;
use quorate_store::rsm::{Leadership, Response, RowChanges};

use crate::rows;

/// Length of a window in milliseconds.
const WINDOW_MS: u64 = 3_000;
/// Length of a window in timestamps.
const WINDOW: u64 = WINDOW_MS << TIMESTAMP_COUNT_BITS;
/// All timestamps are below this, since answers are signed integers. No correct clock comes near it.
const END: u64 = i64::MAX as u64;

/// Timestamps that the leader of one term may give.
///
/// Invariant: `start` < `end` <= [`END`], and both rise from one window to the next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Window {
    pub(crate) term: Term,
    pub(crate) start: u64,
    /// Exclusive.
    pub(crate) end: u64,
}

/// How much of a window the leader has given out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Cursor {
    window: Window,
    /// When the first timestamp of the window was handed out.
    since_us: u64,
    /// The lowest unused timestamp.
    next: u64,
}

/// The oracle's state. The window is replicated; the position within it is only in the leader's memory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Timestamps {
    window: Option<Window>,
    cursor: Option<Cursor>,
}

impl Timestamps {
    pub(crate) fn loaded(window: Window) -> Self {
        Self {
            window: Some(window),
            cursor: None,
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.window.map_or(0, |window| window.end)
    }

    /// Allocates `count` consecutive timestamps and answers with the first. If this term has no window, or too little
    /// of it is left, returns the command that must be applied first.
    pub(crate) fn give(&mut self, leadership: Leadership, count: u32) -> Response {
        if !(1..=TIMESTAMPS_MAX).contains(&count) {
            return Response::Answer(Answer::Error(CommandError::OutOfRange));
        }
        let more = match self.end() {
            END => Response::Answer(Answer::Error(CommandError::OutOfRange)),
            above => Response::After(ControlCommand::ReserveTimestamps {
                term: leadership.term,
                above,
            }),
        };
        let is_own = |window: &Window| window.term == leadership.term;
        let Some(window) = self.window.filter(is_own) else {
            return more;
        };
        let begun = Cursor {
            window,
            since_us: leadership.now_us,
            next: window.start,
        };
        let cursor = self
            .cursor
            .filter(|cursor| cursor.window == window)
            .unwrap_or(begun);
        let elapsed_ms = leadership.now_us.saturating_sub(cursor.since_us) / 1000;
        let by_clock = window.start + (elapsed_ms.min(WINDOW_MS) << TIMESTAMP_COUNT_BITS);
        let first = cursor.next.max(by_clock);
        let next = first + u64::from(count);
        if next > window.end {
            return more;
        }
        self.cursor = Some(Cursor { next, ..cursor });
        Response::Answer(Answer::Int(first as i64))
    }

    /// Makes all later timestamps greater than `above`. The new window belongs to no term, so the leader has to reserve
    /// another.
    pub(crate) fn raise(&mut self, above: u64, rows: &mut RowChanges) -> Result<Answer, CommandError> {
        // Timestamps never decrease, so a mistaken value must not exhaust them.
        if above >= END / 2 {
            return Err(CommandError::OutOfRange);
        }
        let start = above.max(self.end()).min(END - 1);
        let window = Window {
            term: Term(0),
            start,
            end: start + 1,
        };
        let (row, value) = rows::timestamps_row(&window);
        rows.push((row, Some(value)));
        self.window = Some(window);
        Ok(Answer::Int(window.end as i64))
    }

    /// Gives the leader of a term the window above all earlier ones. If several such commands were proposed at once,
    /// only the first has an effect.
    pub(crate) fn reserve(&mut self, stamp_ms: u64, term: Term, above: u64, rows: &mut RowChanges) -> Answer {
        if above == self.end() {
            let by_clock = stamp_ms.min(END >> TIMESTAMP_COUNT_BITS) << TIMESTAMP_COUNT_BITS;
            let start = above.max(by_clock);
            let end = start.saturating_add(WINDOW).min(END);
            if start < end {
                let window = Window { term, start, end };
                let (row, value) = rows::timestamps_row(&window);
                rows.push((row, Some(value)));
                self.window = Some(window);
            }
        }
        Answer::Int(self.end() as i64)
    }
}
