//! Snapshots: they bring a shard's state to a follower whose next entry is no longer in the log.
//!
//! | file | duty |
//! | --- | --- |
//! | `source` | chooses the sender: a follower that is up to date, or the leader itself |
//! | `send`, `cutting` | send a snapshot in chunks |
//! | `receive`, `excerpt` | stage the chunks, and install the snapshot (P5) |
//! | `state` | the snapshots under way |
//! | `log_hold` | holds the log that the receiver needs afterwards |

mod cutting;
pub(crate) mod excerpt;
mod log_hold;
mod receive;
mod send;
mod source;
mod state;

use crate::error::StoreError;
use crate::host::Host;
use crate::shards::Shards;

pub(crate) use log_hold::log_bounds;
pub use log_hold::log_held_max;
pub(crate) use state::Snapshots;

impl Snapshots {
    /// Repeats lost messages, and gives up snapshots without progress.
    pub(crate) fn tick(&mut self, host: &mut Host, shards: &mut Shards) -> Result<(), StoreError> {
        self.sending_tick(host, shards)?;
        self.delegated_tick(host, shards)?;
        self.waiting_tick(host, shards)?;
        self.receiving_tick(host, shards);
        Ok(())
    }
}
