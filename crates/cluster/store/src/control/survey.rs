//! Measures the sizes of the shards that this worker leads, one at a time (M7). Sizes are used only for splits,
//! placement and monitoring.
//!
//! A small shard is scanned on the reactor. A larger one is sampled in a background job, at a cost that does not depend
//! on its size. All measurements of a worker share a budget of about half a percent of one processor. Shards that are
//! being written use it only while none of it is borrowed, so that it is there when their writes stop.
//!
//! Codes such as M7 name rules in `docs/internals/rules.md`.

use quorate_storage::ShardId;

use crate::error::StoreError;
use crate::host::Host;
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::membership::split_checker::split_if_too_large;
use crate::model::Measurement;
use crate::pending::search::{Rows, Search};
use crate::replica::Replica;
use crate::replica::size::{Begun, Urgency};
use crate::shards::Shards;
use crate::time::Times;

/// The rows that measurements may read per tick in the long run.
const ROWS_PER_TICK: u64 = 250;
/// How far measurements that are wanted [soon](Urgency::Soon) may run ahead of that.
const BORROWED_ROWS_MAX: u64 = 1_000_000;

/// A measurement under way.
#[derive(Debug)]
struct Measuring {
    shard: ShardId,
    begun: Begun,
    search: Search<Measurement>,
}

/// The measurements of one worker.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    measuring: Option<Measuring>,
    /// Rows that were read ahead of the budget.
    borrowed_rows: u64,
}

impl Survey {
    /// Begins or completes a measurement.
    pub(crate) fn tick(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
    ) -> Result<(), StoreError> {
        self.borrowed_rows = self.borrowed_rows.saturating_sub(ROWS_PER_TICK);
        for replica in shards.awake_mut() {
            replica.size.keep_only(replica.size_subject());
            if host.ticks().is_multiple_of(HEARTBEAT_EVERY_TICKS) {
                replica.size.beat();
            }
        }
        let Some(mut measuring) = self.measuring.take().or_else(|| self.next(host, shards)) else {
            return Ok(());
        };
        let is_same =
            |replica: &Replica| replica.serves() && replica.size_subject() == measuring.begun.subject;
        let Some(replica_index) = shards
            .find(measuring.shard)
            .filter(|replica_index| is_same(&shards[*replica_index]))
        else {
            return Ok(());
        };
        let (models, descriptor) = (host.models, shards[replica_index].descriptor().clone());
        let work = move |rows: &Rows<'_>| Measurement::take(models, rows, &descriptor);
        let Some(found) = measuring.search.run(host, work)? else {
            self.measuring = Some(measuring);
            return Ok(());
        };
        let size = &mut shards[replica_index].size;
        // A first measurement is free: there is only one for each election, split or flush.
        if size.bytes().is_some() {
            self.borrowed_rows += found.rows_read;
        }
        size.measured(measuring.begun, &found, host.options.split_bytes);
        shards.note_unreported(measuring.shard);
        split_if_too_large(host, shards, times, replica_index)
    }

    /// Chooses the shard with the oldest measurement among those that the budget allows.
    fn next(&self, host: &Host, shards: &Shards) -> Option<Measuring> {
        let tick = host.ticks();
        let is_due = |replica: &&Replica| match replica.size.urgency(
            tick,
            replica.is_asleep(),
            host.options.split_bytes,
        ) {
            None => false,
            Some(Urgency::Routine) => self.borrowed_rows == 0,
            Some(Urgency::Soon) => self.borrowed_rows < BORROWED_ROWS_MAX,
            Some(Urgency::Now) => true,
        };
        let led = shards.awake().chain(shards.visit_hibernating(tick));
        let due = led.filter(|replica| replica.serves()).filter(is_due);
        let replica = due.min_by_key(|replica| replica.size.measured_tick())?;
        Some(Measuring {
            shard: replica.descriptor().shard,
            begun: replica.size.begin(replica.size_subject(), tick),
            search: Search::default(),
        })
    }
}
