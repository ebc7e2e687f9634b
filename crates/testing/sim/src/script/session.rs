//! Exactly-once sessions for the clients of scripted tests, which drive a simulated cluster step by step. A write
//! carries its session's id and a sequence number, and the shard stores its answer, so that a retry does not run
//! again.

use quorate_proto::{Session, SessionTotals};
use quorate_request::{Numbers, session_id};
use quorate_storage::ShardId;

use crate::cluster::WALL_START_MS;
use crate::violation::Violation;
use crate::world::World;

/// An open session of a client that has one write in flight at a time.
#[derive(Clone, Debug)]
pub struct Opened {
    client: u128,
    numbers: Numbers,
}

impl Opened {
    /// The identity of the next write; acknowledges all before it.
    pub fn next_write(&mut self) -> Session {
        self.numbers.end_all();
        let seq = self.numbers.begin();
        self.write(seq, seq)
    }

    /// The identity of a write with a sequence number that the test chooses. The shard may forget the answers below
    /// `lowest`.
    #[must_use]
    pub fn write(&self, seq: u64, lowest: u64) -> Session {
        Session {
            client: self.client,
            seq,
            lowest,
            position: 0,
        }
    }
}

impl World {
    /// Opens a session now.
    pub fn open_session(&mut self) -> Opened {
        let sim = &mut self.cluster.sim;
        let random = u128::from(sim.rng.next_u64()) << 64 | u128::from(sim.rng.next_u64());
        Opened {
            client: session_id(WALL_START_MS as u64 + sim.now_us / 1000, random),
            numbers: Numbers::default(),
        }
    }

    /// The totals that a replica keeps about its table of sessions, such as their number and size. `None` while the
    /// node is down.
    ///
    /// # Errors
    ///
    /// When the engine cannot be read, or the totals are not those of the table.
    pub fn session_totals(&self, node: usize, shard: u64) -> Result<Option<SessionTotals>, Violation> {
        self.cluster.nodes[node].session_totals(ShardId(shard))
    }
}
