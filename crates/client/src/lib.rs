//! A client for Quorate, a replicated key-value store.
//!
//! - **Every write runs once.** The client opens sessions by itself and sends every write under one. So it can send a
//!   write again after a broken connection or a change of leader, and `increment` and `append` are as safe as `set`.
//! - **Every read is linearizable**, whichever node answers it.
//! - **A write ends in one of three ways**: applied, not applied, or unknown. [`Client::status`] settles an unknown
//!   one.
//! - **Commands go straight to leaders.** The client keeps the map of shards and follows redirections. While a leader
//!   is away, it asks another node, which forwards the command.
//! - **There is one connection to each node**, on which many commands can be under way.
//! - **Scripts, blocking pops, streams and messages** run once, too: [`Client::eval`], [`Client::pop`],
//!   [`Client::stream_add`], [`Client::publish`]. A [`Subscription`] moves to another node when its own fails.
//! - **[Ordered keys](ordered)** have ranges, and transactions over any keys.
//! - **JSON documents** are read and written through serde, with the feature `json`.
//!
//! [`Client`] has the commands. It needs a [tokio](https://docs.rs/tokio) runtime with I/O and time drivers.
//! [`blocking::Client`] has the same commands for programs without one.
//!
//! ```no_run
//! use quorate_client::{Client, Error, Outcome};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Error> {
//! let client = Client::connect(["127.0.0.1:7001"]).await?;
//! match client.append("log", "line\n").await.into() {
//!     Outcome::Applied(bytes) => println!("{bytes} bytes now"),
//!     Outcome::NotApplied(error) => println!("not applied: {error}"),
//!     Outcome::Unknown(Error::Unknown { write: Some(write), .. }) => {
//!         println!("it {:?}", client.status(&write).await?);
//!     }
//!     Outcome::Unknown(error) => println!("{error}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # How long things take
//!
//! Each command has a deadline: 10 s, unless [`Options::deadline`] or [`Client::within`] set another. It ends within
//! that time, whatever happens in the cluster. When a leader dies, commands for its shards wait for the next leader,
//! which takes about a second. Commands for other shards are not affected. For a command that blocks, the deadline
//! counts from the end of its [`Wait`].
//!
//! # What it costs
//!
//! Under a session a write is about 60 bytes longer. Each shard that gets writes stores a row of about 100 bytes for
//! the session, until it forgets the session. A client that sends one write after the other uses one session. A client
//! with many writes under way uses up to 64, normally with at most 16 writes each.

pub mod blocking;
mod client;
mod command;
mod commands;
mod counters;
mod endpoint;
#[cfg(feature = "json")]
mod json;
mod lookups;
mod net;
mod options;
pub mod ordered;
pub mod plain;
mod queues;
mod replies;
mod scan;
mod script;
mod streams;
mod subscription;
mod transaction;
mod watch;

pub use client::Client;
pub use command::Command;
pub use commands::{Expiry, MultiError, SetOptions, Status, Swapped, When};
pub use counters::Counters;
pub use endpoint::{Credentials, Endpoint, Login};
pub use lookups::{Shard, Store};
pub use options::Options;
pub use queues::{End, Wait};
#[doc(inline)]
pub use quorate_client_core::{
    BadSessionId, Error, Outcome, Reason, ServerError, SessionId, TransactionId, WriteId, resp, slots,
};
pub use quorate_tls::ClientFiles as Tls;
pub use scan::Scan;
pub use script::{Script, ScriptCall};
pub use streams::{Consumer, Entry, EntryId};
pub use subscription::{Event, Message, Subscription, Topic};
pub use watch::Watch;
