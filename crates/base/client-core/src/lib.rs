//! The sans-I/O core of Quorate's client: it decides where a command goes, whether and when to retry it, and under
//! which session and sequence number a write is sent.
//!
//! It uses no sockets, clocks or tasks; times and random numbers are arguments. `quorate-client` runs the [`Machine`]
//! on real connections, and the simulator on simulated ones.
//!
//! ```
//! use std::time::Duration;
//!
//! use quorate_client_core::{AttemptEnd, Effect, Machine, Moment, Settings, Step};
//! use quorate_client_core::resp::Reply;
//!
//! let mut machine = Machine::new(&["127.0.0.1:7001".to_owned()], Settings::default(), 7);
//! let mut read = machine.begin(Effect::Read, None, Moment::ZERO + Duration::from_secs(10));
//! let Step::Send { route, .. } = machine.next(&mut read, Moment::ZERO) else {
//!     panic!("the first node is asked");
//! };
//! machine.attempt_ended(&mut read, AttemptEnd::Reply(Reply::Nil), route, Moment::ZERO);
//! assert!(matches!(machine.next(&mut read, Moment::ZERO), Step::End(Ok(Reply::Nil))));
//! ```

use std::time::Duration;

mod backoff;
mod call;
mod error;
mod machine;
pub mod ordered;
pub mod resp;
mod routes;
mod sessions;
pub mod slots;
mod usage;
mod verdict;

pub use call::{AttemptEnd, Effect};
pub use error::{
    BadSessionId, Error, Outcome, Reason, ServerError, SessionId, TransactionId, WriteId, invalid, unexpected,
};
pub use machine::{BackgroundCall, Command, Machine, Once, Settings, Step};
pub use quorate_request::{Identity, raw_session};
pub use routes::{Mode, Route};
pub use usage::{FOREVER, Usage};

/// A point in time, measured from the client's creation.
pub type Moment = Duration;
