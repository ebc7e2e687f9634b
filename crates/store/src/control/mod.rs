//! The controller, from the point of view of a store: its state machine if shard 0 is here, and the messages to and
//! from its leader.
//!
//! | file | duty |
//! | --- | --- |
//! | `rsm` | the interface of the state machine that shard 0 runs |
//! | `client` | commands of this store to the controller |
//! | `heartbeats`, `sent` | heartbeats: sending them, and answering them as the controller's leader |
//! | `orders` | orders of the schedulers: giving them as the controller's leader, and carrying them out |
//! | `survey` | the sizes of shards |
//! | `versions`, `switching` | the version that the cluster has switched to |

pub(crate) mod client;
pub(crate) mod heartbeats;
pub(crate) mod orders;
pub mod rsm;
pub(crate) mod sent;
mod state;
pub(crate) mod survey;
mod switching;
pub(crate) mod versions;

pub(crate) use state::Control;
