//! The controller, from the point of view of a store: its state machine if shard 0 is here, and the messages to and
//! from its leader.
//!
//! | file | duty |
//! | --- | --- |
//! | `atomic` | spreads the setting that makes writes over several slots atomic |
//! | `client` | commands of this store to the controller |
//! | `collector` | old versions of transactional keys, as the controller's leader |
//! | `heartbeats`, `sent` | heartbeats: sending them, and answering them as the controller's leader |
//! | `key_spaces` | has key spaces made |
//! | `orders` | orders of the schedulers: giving them as the controller's leader, and carrying them out |
//! | `survey` | the sizes of shards |
//! | `switching` | switches the cluster to a newer version |

mod atomic;
pub(crate) mod client;
pub(crate) mod collector;
pub(crate) mod heartbeats;
mod key_spaces;
pub(crate) mod orders;
pub(crate) mod sent;
mod state;
pub(crate) mod survey;
mod switching;

pub(crate) use state::Control;
