//! Redis's commands, as functions of the keys and the arguments.
//!
//! The same function runs for a write in the log, for a read on the leader, and in a transaction or a script.
//! Its arguments are those that the client sent. Each file of commands begins with their
//! [declarations](spec). `table` collects all declarations, and `dispatch` looks a command up there and runs
//! it.

mod args;
mod bits;
mod blocking;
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
mod key;
mod lcs;
mod limits;
mod list;
pub mod listing;
mod memory;
mod object;
mod parts;
mod publish;
mod read_all;
mod scan;
mod scripts;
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
pub use connection::NODE_TEXT;
pub(crate) use corrected::unmark;
pub use corrected::unmarked;
pub use database::{FLUSH_THE_REST, STORED_SPREAD};
pub(crate) use dispatch::pair_of_databases;
pub(crate) use dispatch::too_new;
pub use dispatch::{correct, databases_of, feature_of, frees_space, reaches_further, run, run_all};
pub(crate) use handler::Function;
pub use key::FINGERPRINT;
pub(crate) use limits::is_too_long;
pub use parts::{Part, part};
pub use publish::{CHANNEL_BYTES_MAX, Receivers, count_receivers};
pub use scripts::{BEGIN_STEP, FAIL, FIND_SCRIPT, FORGET_SCRIPTS, RUN_SCRIPT, SCRIPTS_EXIST};
pub(crate) use scripts::{keep_script, stored_script, use_script};
pub(crate) use spec::commands;
pub use spec::{Form, Parsed, Parser, Request, Spec, Words};
pub use stream::{LAST_IDS, StreamRead, stream_read};
pub use table::{all, announcer_number, find};
