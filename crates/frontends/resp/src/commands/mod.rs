//! The Redis commands that a session (a connection's state) understands, and Quorate's own.
//!
//! Each file declares its commands with the `commands!` macro, next to their handlers, and `table` collects the
//! declarations. A handler replies or makes requests through its [`CommandContext`]. A command that needs several
//! requests implements the interface in `multi_step`. A family of commands that keeps state per connection, such as
//! transactions, has a type for it whose fields only that family can reach.
//!
//! | module | commands |
//! | --- | --- |
//! | `data`, `blocking` | commands on keys, which the Redis model executes in the shards |
//! | `transactions` | MULTI, EXEC, WATCH |
//! | `pubsub`, `tracking` | subscriptions, and client-side caching |
//! | `scripts` | EVAL, SCRIPT, FCALL, FUNCTION |
//! | `search` | the `FT` commands |
//! | `once` | exactly-once writes |
//! | `ordered` | RAW and TXN, on the ordered key spaces |
//! | `client` | CLIENT, HELLO, AUTH, SELECT, PING |
//! | `server` | INFO, CONFIG, COMMAND, ACL, MEMORY |
//! | `cluster` | CLUSTER and SENTINEL: how clients discover nodes |
//! | `diagnosis` | SLOWLOG, LATENCY, MONITOR |
//! | `admin` | QUORATE: placement, backups, recovery |
//!
//! `permissions` says which ACL permissions a command needs, and `inspect` classifies commands for tools.

pub(crate) mod admin;
pub(crate) mod blocking;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod data;
pub(crate) mod diagnosis;
pub(crate) mod inspect;
pub(crate) mod multi_step;
pub(crate) mod once;
pub mod ordered;
pub(crate) mod permissions;
pub(crate) mod pubsub;
pub(crate) mod scripts;
pub(crate) mod search;
pub(crate) mod server;
pub(crate) mod table;
pub(crate) mod tracking;
pub(crate) mod transactions;

use crate::connection::CommandContext;
use crate::failure::{Failure, Handled};
use crate::wire::{Args, parse_i64};

pub(crate) use quorate_model_redis::commands::spec::commands;

pub(crate) fn integer(text: &[u8]) -> Result<i64, Failure> {
    parse_i64(text).ok_or(Failure::NotAnInteger)
}

/// Redis's hint that a cluster client is to send a command to every node.
pub(crate) const TO_ALL_NODES: &str = "request_policy:all_nodes response_policy:all_succeeded";

/// A command's handler.
pub(crate) type Handler = fn(&mut CommandContext<'_>, &Args) -> Handled;
