//! The front end for Redis's clients: bytes come in, requests for the store go out, and their outcomes become replies.
//!
//! It opens no socket or file and reads no clock. `quorate-server` drives it, and so do tests, with a store in memory.
//!
//! | module | duty |
//! | --- | --- |
//! | [`wire`] | RESP2 and RESP3: parses requests and encodes replies |
//! | [`client`] | a client's session: runs commands and replies in their order |
//! | [`latency`], [`histogram`], `command_stats` | how often commands run, and how long they take |
//! | [`system`] | what a few commands need from the operating system, which the driver provides |

pub mod client;
pub mod histogram;
pub mod latency;
pub mod system;
pub mod wire;

mod command_stats;

pub use command_stats::error_replies;
