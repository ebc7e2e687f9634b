//! Connects the simulated archiver, which copies the shards' Raft logs for point-in-time restores, to the simulator's event
//! loop. The archiver is an async program. To wait, it leaves an `Action` in the shared state, and the simulator resumes it
//! when that is done.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use quorate_archive::replay::MemoryArchive;
use quorate_client_core::resp::Reply;

use crate::cluster::WALL_START_MS;
use crate::rng::Rng;

/// What the program waits for.
pub(super) enum Action {
    Sleep {
        us: u64,
    },
    /// The reply to a command.
    Ask(Vec<String>),
    /// The checker notes what the next round must read.
    BeginRound,
    /// The checker reads the records of a new piece.
    Check(Vec<Bytes>),
}

pub(super) struct Shared {
    pub(super) now_us: u64,
    /// Whether the archiver restarts and takes new bases at random.
    pub(super) has_mishaps: bool,
    pub(super) action: Option<Action>,
    pub(super) reply: Option<Reply>,
    pub(super) archive: MemoryArchive,
    /// The number of pages that a shard's leader lacked, and another store had.
    pub(super) older_pages: u64,
    pub(super) rng: Rng,
}

impl Shared {
    /// Whether the last command got an error or no reply.
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.reply, None | Some(Reply::Error(_)))
    }
}

#[derive(Clone)]
pub(super) struct Link(Rc<RefCell<Shared>>);

impl Link {
    pub(super) fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(Shared {
            now_us: 0,
            has_mishaps: false,
            action: None,
            reply: None,
            archive: MemoryArchive::default(),
            older_pages: 0,
            rng: Rng::new(seed ^ 0xA2C4_17E1),
        })))
    }

    pub(super) fn shared(&self) -> RefMut<'_, Shared> {
        self.0.borrow_mut()
    }

    pub(super) fn now_ms(&self) -> u64 {
        wall_ms(self.shared().now_us)
    }

    pub(super) fn newest_ms(&self) -> Option<u64> {
        self.shared().archive.times().last().map(|times| *times.end())
    }

    pub(super) fn has_mishap(&self, one_in: u64) -> bool {
        let mut shared = self.shared();
        shared.has_mishaps && shared.rng.one_in(one_in)
    }

    pub(super) async fn wait(&self, action: Action) {
        self.shared().action = Some(action);
        std::future::poll_fn(|_| match self.shared().action {
            Some(_) => Poll::Pending,
            None => Poll::Ready(()),
        })
        .await;
    }

    /// Sleeps for a random time, and at least until the clock has passed the end of the last round.
    pub(super) async fn sleep(&self, us_max: u64) {
        let us = self.shared().rng.range(2_000, us_max);
        self.wait(Action::Sleep { us }).await;
    }

    /// Sends a subcommand of `QUORATE ARCHIVE` once. `None` if it fails.
    pub(super) async fn ask(&self, step: String) -> Option<Reply> {
        let words = ["QUORATE", "ARCHIVE"].into_iter().chain(step.split(' '));
        self.wait(Action::Ask(words.map(str::to_owned).collect())).await;
        let mut shared = self.shared();
        if shared.has_failed() {
            None
        } else {
            shared.reply.take()
        }
    }
}

/// What a right wall clock shows at a virtual time.
pub(crate) fn wall_ms(now_us: u64) -> u64 {
    WALL_START_MS as u64 + now_us / 1000
}
