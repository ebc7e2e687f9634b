//! The server's front end for Redis clients: bytes come in, requests for the store go out, and their outcomes become
//! replies.
//!
//! The crate opens no socket and reads no clock. A driver does that and calls a [`ClientSession`] for each connection:
//! `quorate-server` in production, and the simulator and tests with a store in memory.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`wire`] | RESP2 and RESP3: parses requests and encodes replies |
//! | `connection` | what every command goes through: login, ordering, backpressure, requests, replies |
//! | `commands` | the command table, and the handlers by family |
//! | `failure` | error replies |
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

pub use command_stats::{error_replies, last_refusal};
pub use commands::admin::SUBCOMMANDS as QUORATE_SUBCOMMANDS;
pub use commands::client::pause::Pause;
pub use commands::cluster::leader_changes::Leaders;
pub use commands::cluster::sentinel::election::Election;
pub use commands::cluster::sentinel::forgery::is_sentinel_channel;
pub use commands::cluster::sentinel::topology::{Event as SentinelEvent, Topology};
pub use commands::cluster::sentinel::{Sentinel, TopologyChange};
pub use commands::diagnosis::Diagnosis;
pub use commands::diagnosis::latency_monitor::LatencyEvent;
pub use commands::diagnosis::running_functions::RunningFunction;
pub use commands::diagnosis::totals::Totals;
pub use commands::inspect::{Inspected, inspect};
pub use commands::ordered;
pub use commands::pubsub::{Message, describe_audience};
pub use commands::scripts::caller::Caller;
pub use commands::scripts::node_calls::ScriptNode;
pub use commands::search::SearchCursors;
pub use commands::server::command_info::manual::{ArgumentHelp, CommandHelp, manual};
pub use commands::tracking::{Invalidation, Redirect, TrackingPendingAction};
pub use connection::context::{
    ClientContext, ClientLimits, Findings, NodeCommand, NodeStats, NodeView, StoreInfo,
};
pub use connection::numbering::Numbering;
pub use connection::output::Output;
pub use connection::pending_action::PendingAction;
pub use connection::pushes::SUBSCRIBER_BYTES_MAX;
pub use connection::reply::listing::write_field;
pub use connection::session::ClientSession;
pub use connection::{ClientMemory, PipelineOrder};
pub use quorate_api::{Access, Refusal};
