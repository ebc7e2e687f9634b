//! Redis's commands, as functions of the keys and the arguments.
//!
//! The same function runs for a write in the log, for a read on the leader, and in a transaction or a script.
//! Its arguments are those that the client sent. Each file of commands begins with their
//! [declarations](spec). `table` collects all declarations, and `dispatch` looks a command up there and runs
//! it.

mod args;
mod bits;
mod blocking;
mod bloom;
pub mod cached_code;
mod compare;
mod connection;
mod corrected;
mod database;
mod dispatch;
pub mod dump;
pub mod functions;
mod geo;
mod handler;
mod hash;
mod hyperloglog;
mod json;
mod key;
pub mod key_sampler;
mod lcs;
pub(crate) mod limits;
mod list;
pub mod listing;
mod memory;
mod object;
mod parts;
mod publish;
mod random_key;
mod read_all;
mod scan;
mod scripts;
pub mod search;
mod set;
mod short;
mod sort;
mod sorted_set;
pub mod spec;
mod stream;
mod string;
mod table;
mod time;

pub(crate) use crate::error::Done;
pub use crate::error::{Failure, Stop};
pub(crate) use args::Args;
pub use blocking::timeout_ms;
pub(crate) use corrected::unmark;
pub use corrected::unmarked;
pub use database::STORED_SPREAD;
pub(crate) use dispatch::newest_addition;
pub(crate) use dispatch::pair_of_databases;
pub use dispatch::{
    NEEDS_UPGRADE, correct, correct_as_of, databases_of, frees_space, reaches_further, run, run_all,
};
pub(crate) use dispatch::{is_newer_than, is_refused_in_read, refusal_for_script};
pub(crate) use handler::Function;
pub(crate) use limits::is_too_long;
pub use parts::{Part, part};
pub use publish::{CHANNEL_BYTES_MAX, Receivers, count_receivers, publishes};
pub(crate) use scripts::{keep_script, stored_script, use_script};
pub(crate) use spec::commands;
pub use spec::{Compact, Form, Internal, Parsed, Parser, Spec, Words};
pub use stream::{StreamRead, stream_read};
pub use table::{all, announcer_number, find};
