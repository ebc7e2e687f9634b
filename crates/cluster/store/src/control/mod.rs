//! A store's side of the controller, which plays the role of TiKV's Placement Driver and is replicated as shard 0.
//!
//! Every store sends heartbeats and commands to the controller's leader, and carries out its orders. A store with a
//! replica of shard 0 also runs the controller's state machine, and answers the other stores while it leads.
//!
//! | file | purpose |
//! | --- | --- |
//! | `state` | `Control`, the state that the other files share |
//! | `client` | sends this store's commands to the controller |
//! | `heartbeats`, `sent` | sends store heartbeats, and answers them on the controller's leader |
//! | `orders` | issues the schedulers' orders, and carries them out on a shard's leader |
//! | `survey` | measures the sizes of shards |
//! | `key_spaces` | requests the creation of on-demand key spaces |
//! | `switching` | raises the cluster version after a rolling upgrade, or holds it |
//! | `copies` | distributes how recent the archive and the last backup are |

pub(crate) mod client;
mod copies;
pub(crate) mod heartbeats;
mod key_spaces;
pub(crate) mod orders;
pub(crate) mod sent;
mod state;
pub(crate) mod survey;
mod switching;

pub(crate) use state::Control;
pub use switching::UpgradeObstacles;
