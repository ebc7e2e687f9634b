//! The parts of the Quorate executable. `main` only calls [`cli::run`]. The rest is a library, so that the integration
//! tests can use the same client as the commands.

// Comes first, because its macros replace those of the standard library in all other modules.
#[macro_use]
mod output;

pub mod archive;
pub mod backup;
pub mod bench;
pub mod cert;
pub mod check;
pub mod cli;
pub mod client;
pub mod credentials;
pub mod ctl;
pub mod debug;
pub mod dev;
mod flags;
pub mod kv;
mod log_level;
mod malformed_calls;
mod manuals;
pub mod migrate;
mod replies;
pub mod serve;
mod shell;
pub mod sim;
mod variables;
