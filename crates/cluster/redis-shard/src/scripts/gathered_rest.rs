//! Tracks how long the commands of a pipeline have really waited at a shard's leader, for the reports of overloaded shards.
//!
//! A node *gathers* consecutive commands of a pipeline into one request, in which each is a *step*. The leader ends that
//! request after a few milliseconds of scripts, and the node sends the remaining steps as a new one. Measured from the
//! arrival of that new request, their wait would always look short. So the time of their first arrival is kept here.

use std::collections::BTreeMap;

use quorate_model_redis::scripts::gathered::{self, Replies};
use quorate_proto::Ran;
use quorate_store::redis_hooks::{Client, QueuedWrite};

/// Steps that are not sent again within this time have gone elsewhere, or their client has.
const RETURN_US: u64 = 1_000_000;

/// The oldest steps that each client has to send again.
#[derive(Default)]
pub(crate) struct Leftovers(BTreeMap<Client, Leftover>);

struct Leftover {
    steps: usize,
    /// When they first arrived.
    since_us: u64,
    /// When they were last sent back.
    returned_us: u64,
}

/// How many steps a write has; 0 unless it is a gathered pipeline.
pub(crate) fn steps_of(queued: &QueuedWrite) -> usize {
    (queued.op.commands()).map_or(0, |(_, run)| gathered::steps(run).count())
}

impl Leftovers {
    /// Records how many of its client's oldest steps are left after a write with scripts has run.
    pub(crate) fn note(&mut self, queued: &QueuedWrite, ran: &Ran, now_us: u64) {
        let Some(client) = queued.write.client else {
            return;
        };
        let (earlier, steps) = (self.0.remove(&client), steps_of(queued));
        if steps == 0 {
            return;
        }
        let done = Replies::of(&ran.reply).map_or(steps, |answer| answer.replies.count());
        let (steps, since_us) = match earlier {
            Some(earlier) if earlier.steps > done => (earlier.steps - done, earlier.since_us),
            _ => (steps.saturating_sub(done), queued.since_us),
        };
        if steps > 0 {
            let leftover = Leftover {
                steps,
                since_us,
                returned_us: now_us,
            };
            self.0.insert(client, leftover);
        }
    }

    /// Since when the oldest steps of a client have waited, if they were sent back.
    pub(crate) fn since_us(&self, client: Client) -> Option<u64> {
        self.0.get(&client).map(|leftover| leftover.since_us)
    }

    pub(crate) fn tick(&mut self, now_us: u64) {
        (self.0).retain(|_, leftover| now_us < leftover.returned_us + RETURN_US);
    }
}
