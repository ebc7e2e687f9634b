//! What a worker does between two polls for input. A worker is an event loop with one store and some of the node's client
//! connections, and one iteration of it is a *turn*.
//!
//! The order of a turn's steps carries promises: a subscription is registered before the `PUBLISH` behind it runs, and an
//! invalidation is delivered before the reply to its write. So the server and the simulator run this one copy of the steps. Each is a
//! [`Driver`], which supplies the sockets, clocks, threads and disks. A driver's loop is:
//!
//! ```text
//! wait for input, unless has_work()
//! read the input, then the clocks, and hand the input to the store
//! process() each connection that has commands
//! Clients::resume_replies(), Store::begin_turn(), turn()
//! tick() and another turn, if it is time
//! ```
//!
//! | module | purpose |
//! | --- | --- |
//! | `turn` | the order of the steps |
//! | `driver` | what the steps need from their surroundings |
//! | `clients` | the state that is kept between steps |
//! | `sessions` | carries requests from sessions to the store, and replies back |
//! | `messages`, `subscribers` | delivers published messages; the table of subscribers |
//! | `tracking`, `trackers` | delivers invalidations for client-side caching; the table of tracked keys |
//! | `slice` | limits how long one client is served at a stretch |

mod clients;
mod driver;
mod messages;
mod sessions;
mod slice;
mod subscribers;
mod trackers;
mod tracking;
mod turn;

pub use clients::Clients;
pub use driver::Driver;
pub use messages::announce;
pub use sessions::{process, reply, submit_requests};
pub use slice::TimeSlice;
pub use tracking::{RedirectMessage, receive_redirect};
pub use turn::{has_work, tick, turn, work};
