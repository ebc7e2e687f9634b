//! The Redis model's part in one worker of a store.
//!
//! | file | contents |
//! | --- | --- |
//! | `state` | what it keeps |
//! | `calls` | answers the store's calls, and passes each event to the file that has its subject |
//! | `scripts` | begins and ends the rounds in which a shard's scripts run |
//! | `publishing` | connects publish/subscribe to the replicas |
//! | `coordinating` | drives the coordinators of cross-shard transactions |
//! | `in_doubt` | asks a coordinator about batches that stay prepared |

mod calls;
mod coordinating;
mod in_doubt;
mod publishing;
pub(crate) mod scripts;
pub(crate) mod state;

pub use calls::start_worker;
