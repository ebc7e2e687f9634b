//! Charges a worker for its turns (iterations of its event loop), at the plan's [`Prices`].
//!
//! A worker stands for one core, which also runs its scripts and jobs. It takes its inputs at the start of a turn. The
//! turn's messages, replies and I/O are held back until its cost has passed, and further inputs wait for that too. So a
//! busy worker's batches grow, as those of a real one do.

use std::collections::{BTreeSet, VecDeque};

use quorate_store::{Counters, Input};

use super::disks::payload_bytes;
use super::message::encoded_len;
use super::sessions::Arrival;
use super::turn::{Connection, Turn};
use crate::prices::{Item, Prices};

/// The processor time of one worker.
pub(crate) struct Meter {
    prices: Prices,
    /// The store's counters after the last turn.
    counters: Counters,
    /// The cost of the current turn so far.
    turn_ns: f64,
    /// The cost of all turns, in the order of [`Item::ALL`].
    pub(crate) spent_ns: [f64; Item::ALL.len()],
    /// Whether the cost of the last turn has yet to pass.
    pub(super) is_busy: bool,
}

impl Meter {
    pub(super) fn new(prices: Prices) -> Self {
        Self {
            prices,
            counters: Counters::default(),
            turn_ns: 0.0,
            spent_ns: Default::default(),
            is_busy: false,
        }
    }

    fn charge(&mut self, item: Item, count: u64) {
        let ns = (self.prices)(item) * count as f64;
        self.turn_ns += ns;
        self.spent_ns[item as usize] += ns;
    }

    /// Begins a turn, and charges for its inputs.
    pub(super) fn begin(&mut self, inbox: &VecDeque<Input>, arrivals: &VecDeque<(Connection, Arrival)>) {
        self.charge(Item::Turn, 1);
        let mut last_sender = None;
        for input in inbox {
            match input {
                Input::Peer { from, message } | Input::WorkerLink { from, message, .. } => {
                    // The messages of one packet arrive in a row.
                    let begins_packet = last_sender.replace(from) != Some(from);
                    self.charge(Item::Packet, begins_packet.into());
                    self.charge(Item::Byte, encoded_len(message));
                }
                Input::LogWritten { .. } => self.charge(Item::Sync, 1),
                _ => {}
            }
        }
        for (_, arrival) in arrivals {
            if let Arrival::Bytes(bytes, _) = arrival {
                self.charge(Item::Packet, 1);
                self.charge(Item::Byte, bytes.len() as u64);
            }
        }
    }

    /// Charges for a turn's effects and for what the store has counted in it. Returns the microseconds for which the
    /// worker is busy now.
    pub(super) fn end(&mut self, turn: &Turn, counters: &Counters) -> u64 {
        let peers = BTreeSet::from_iter(turn.sends.iter().map(|(to, _)| to));
        let clients = BTreeSet::from_iter(turn.received.iter().map(|(connection, _)| connection));
        self.charge(Item::Packet, (peers.len() + clients.len()) as u64);
        self.charge(Item::Command, (turn.received.len() + turn.replies.len()) as u64);
        self.charge(Item::Entry, turn.applied.len() as u64);
        self.charge(Item::Job, (turn.jobs.len() + turn.rounds.len()) as u64);
        let sent_bytes: u64 = turn.sends.iter().map(|(_, message)| encoded_len(message)).sum();
        let logged_bytes: u64 = turn.log.iter().map(payload_bytes).sum();
        self.charge(Item::Byte, sent_bytes + logged_bytes + turn.reply_bytes);
        let before = std::mem::replace(&mut self.counters, *counters);
        for ((item, now), (_, earlier)) in counted(counters).into_iter().zip(counted(&before)) {
            self.charge(item, now - earlier);
        }
        self.is_busy = true;
        // Time must pass in every turn, or a worker that always has work would stop the clock.
        ((std::mem::take(&mut self.turn_ns) / 1000.0).round() as u64).max(1)
    }
}

/// The items that the store counts itself.
fn counted(of: &Counters) -> [(Item, u64); 6] {
    let reads = of.reads_by_lease + of.reads_by_round + of.reads_by_follower;
    [
        (Item::Forward, of.forwards),
        (Item::Message, of.messages_sent + of.messages_received),
        (Item::Row, of.rows_written),
        (Item::Read, reads),
        (Item::Script, of.scripts),
        (Item::Transaction, of.batch_transactions),
    ]
}
