//! The state that the cross-shard client programs share with each other and with the simulator: time, randomness, the
//! history, and what the running program waits for.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::task::Poll;

use quorate_client_core::resp::Reply;

use super::commands::{Command, KeySet, Words};
use super::draw::Draw;
use super::leader_clock::LeaderClock;
use super::serial::{Outcome, Record};
use crate::counts::TransactionCounts;
use crate::plan::{Plan, TransactionPlan};
use crate::rng::Rng;

/// Each write with an unknown outcome multiplies the orders that the checker must try. Clients therefore move to a new
/// key set after this many, or after `COMMANDS_MAX` commands.
const UNKNOWN_MAX: usize = 3;
const COMMANDS_MAX: usize = 120;

/// What a program waits for.
pub(crate) enum Action {
    Sleep {
        us: u64,
    },
    /// A connection to a random node, replacing the current one.
    Connect,
    /// The same, but there is no connection unless the node has the newest cluster version in force, and all members have had
    /// it. Every simulated cluster begins below that version.
    ConnectAtNewestVersion,
    /// The clock of this slot's leader, in [`Shared::leader_clock`].
    ReadClock {
        slot: u16,
    },
    /// The replies to these commands. There are fewer if the connection breaks or `timeout_us` passes.
    Ask {
        lines: Vec<Vec<Vec<u8>>>,
        timeout_us: Option<u64>,
    },
}

impl Action {
    /// [`Action::Ask`], for commands that are text.
    pub(super) fn ask(lines: Vec<Words>, timeout_us: Option<u64>) -> Self {
        let bytes = |line: Words| line.into_iter().map(String::into_bytes).collect();
        let lines = lines.into_iter().map(bytes).collect();
        Self::Ask { lines, timeout_us }
    }
}

pub(super) struct Shared {
    pub(super) now_us: u64,
    pub(super) is_healing: bool,
    pub(super) action: Option<Action>,
    /// For the program that is being resumed, with the times of arrival.
    pub(super) replies: Option<Vec<(u64, Reply)>>,
    pub(super) leader_clock: Option<LeaderClock>,
    pub(super) draw: Draw,
    pub(super) records: Vec<Record>,
    pub(super) counts: TransactionCounts,
    pub(super) set: KeySet,
    /// The number of commands on this set, and of those with an unknown outcome.
    used: (usize, usize),
}

#[derive(Clone)]
pub(crate) struct Harness {
    shared: Rc<RefCell<Shared>>,
    pub(super) plan: TransactionPlan,
    /// The bandwidth of each link per virtual millisecond. Zero for unlimited.
    pub(crate) link_bytes_per_ms: u64,
}

impl Harness {
    pub(super) fn new(seed: u64, plan: &Plan) -> Self {
        let mut rng = Rng::new(seed ^ 0xAC20_5500);
        let shared = Shared {
            now_us: 0,
            is_healing: false,
            action: None,
            replies: None,
            leader_clock: None,
            set: KeySet {
                first_tag: rng.below(1_000) as usize,
                number: 0,
            },
            draw: Draw::new(rng),
            records: Vec::new(),
            counts: TransactionCounts::default(),
            used: (0, 0),
        };
        Self {
            shared: Rc::new(RefCell::new(shared)),
            plan: plan.transactions.unwrap_or_default(),
            link_bytes_per_ms: plan.net.bytes_per_ms,
        }
    }

    pub(super) fn shared(&self) -> RefMut<'_, Shared> {
        self.shared.borrow_mut()
    }

    pub(super) fn now_us(&self) -> u64 {
        self.shared().now_us
    }

    pub(super) fn set(&self) -> KeySet {
        self.shared().set
    }

    pub(super) fn draw<T>(&self, draw: impl FnOnce(&mut Draw) -> T) -> T {
        draw(&mut self.shared().draw)
    }

    pub(crate) fn below(&self, end: u64) -> u64 {
        self.draw(|draw| draw.rng.below(end))
    }

    pub(crate) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(crate) async fn wait(&self, action: Action) -> Vec<(u64, Reply)> {
        self.shared().replies = None;
        self.shared().action = Some(action);
        std::future::poll_fn(|_| self.shared().replies.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Sleeps for up to `us_max`. Returns whether the safety phase is still running.
    pub(crate) async fn think(&self, us_max: u64) -> bool {
        let us = 1 + self.below(us_max);
        self.wait(Action::Sleep { us }).await;
        !self.shared().is_healing
    }

    /// Moves to a new key set if the current one is used up, and returns the old one.
    pub(super) fn change_keys(&self) -> Option<KeySet> {
        let mut shared = self.shared();
        let (old, (commands, unknown)) = (shared.set, shared.used);
        (commands >= COMMANDS_MAX || unknown >= UNKNOWN_MAX).then(|| {
            (shared.set.number, shared.used) = (old.number + 1, (0, 0));
            old
        })
    }

    /// Records a command that is about to be sent, and returns its number.
    pub(super) fn begin(&self, set: KeySet, command: &Command) -> usize {
        let shared = &mut *self.shared();
        shared.used.0 += 1;
        shared.records.push(Record {
            set,
            command: command.clone(),
            sent_us: shared.now_us,
            outcome: Outcome::Unknown,
            watched: Vec::new(),
            follows: Vec::new(),
        });
        shared.records.len() - 1
    }

    pub(super) fn end(&self, number: usize, outcome: Outcome) {
        let Shared {
            records,
            counts,
            set,
            used,
            ..
        } = &mut *self.shared();
        let record = &mut records[number];
        match outcome {
            Outcome::Done(..) if record.command.writes() => {
                counts.writes += 1;
                counts.watches_held += u64::from(!record.watched.is_empty());
                counts.scripts += u64::from(matches!(record.command, Command::Script(..)));
                counts.pops += u64::from(matches!(record.command, Command::Pop(_)));
                counts.flushes += u64::from(record.command == Command::Flush);
            }
            Outcome::Done(_, ref reply) => {
                counts.reads += 1;
                counts.searches += u64::from(
                    record.command == Command::Search
                        && reply.as_ref().is_some_and(|reply| reply.contains("[n ")),
                );
            }
            Outcome::Unknown if record.command.writes() => {
                counts.unknown += 1;
                used.1 += usize::from(record.set == *set);
            }
            Outcome::Unknown | Outcome::NotApplied => {}
        }
        record.outcome = outcome;
    }
}
