//! Load over Redis's protocol, RESP2.
//!
//! `codec` has the bytes, and `connection` reads replies from a socket. `slots` knows which node of a Redis Cluster has a key.
//! `client` uses them to send pipelines of GET and SET.

mod client;
mod codec;
mod connection;
mod slots;

pub use client::client;
pub use codec::Reply;
pub use connection::{Conn, timed_out};
pub use slots::{Cluster, discover};
