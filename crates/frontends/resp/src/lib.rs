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

pub mod histogram;
pub mod latency;
pub mod system;
pub mod wire;

mod command_stats;
mod commands;
mod connection;
mod failure;

pub use command_stats::error_replies;
pub use commands::admin::SUBCOMMANDS as QUORATE_SUBCOMMANDS;
pub use commands::client::reply_about_clients;
pub use commands::cluster::leader_changes::Leaders;
pub use commands::cluster::sentinel::Sentinel;
pub use commands::diagnosis::Diagnosis;
pub use commands::diagnosis::latency_monitor::LatencyEvent;
pub use commands::diagnosis::totals::Totals;
pub use commands::inspect::{Inspected, inspect};
pub use commands::ordered;
pub use commands::pubsub::{Message, SUBSCRIBER_BYTES_MAX, describe_audience};
pub use commands::scripts::caller::Caller;
pub use commands::scripts::text_cache::ScriptTexts;
pub use commands::server::command_info::manual::{ArgumentHelp, CommandHelp, manual};
pub use commands::tracking::{Invalidation, Redirect, TrackingPendingAction};
pub use connection::context::{
    ClientContext, ClientLimits, Findings, NodeCommand, NodeStats, NodeView, StoreInfo,
};
pub use connection::numbering::Numbering;
pub use connection::output::Output;
pub use connection::pending_action::PendingAction;
pub use connection::pipeline::PipelineOrder;
pub use connection::reply::listing::write_field;
pub use connection::session::ClientSession;
pub use quorate_api::{Access, Refusal};

#[doc(hidden)]
pub mod client {
    pub use crate::*;
}
