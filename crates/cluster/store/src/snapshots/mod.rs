//! Raft snapshots: transferring a shard's state to a follower whose next entry is no longer in the log.
//!
//! There are no snapshot files. The sender streams chunks from a consistent view of the state engine, and the receiver
//! writes them into its own engine under an unused key prefix (a *space*). Installing the snapshot is then one small
//! atomic batch that points the shard at that space. The Raft core sees only the snapshot's metadata, and only after
//! all data has arrived.
//!
//! ```text
//! leader             up-to-date follower        receiver
//!    -- request -->  takes a view
//!                       ------- chunks ------>  stages them in a new space
//!                                               switches the shard to that space
//!                                               once that is durable, resets its log
//!    <------------- append response ----------  once that is synced
//! ```
//!
//! | file | purpose |
//! | --- | --- |
//! | `source` | lets snapshots take turns, and chooses the sender: an up-to-date follower, or the leader itself |
//! | `send`, `chunking` | sends the chunks, with flow control and retransmission |
//! | `pace` | adapts the rate limit to what disks, links and clients bear (M9) |
//! | `receive`, `excerpt` | stages the chunks, and installs the snapshot (P5) |
//! | `log_hold` | retains the log entries that the receiver needs afterwards |
//! | `state` | the transfers in progress |
//!
//! Codes such as P5 name rules in `docs/internals/rules.md`.

mod chunking;
pub(crate) mod excerpt;
mod log_hold;
mod pace;
mod receive;
mod send;
mod source;
mod state;

use crate::error::StoreError;
use crate::host::Host;
use crate::shards::Shards;
use crate::time::Times;

pub use log_hold::log_held_max;
pub(crate) use log_hold::{SHARE, log_bounds};
pub(crate) use state::Snapshots;

impl Snapshots {
    /// Retransmits lost messages, and abandons snapshots that make no progress.
    pub(crate) fn tick(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
    ) -> Result<(), StoreError> {
        self.now_us = times.mono_us;
        self.sending_tick(host, shards)?;
        self.delegated_tick(host, shards)?;
        self.begin_queued(host, shards)?;
        self.waiting_tick(host, shards)?;
        self.receiving_tick(host, shards);
        Ok(())
    }
}
