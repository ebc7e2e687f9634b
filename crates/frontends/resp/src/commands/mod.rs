//! Numbers in arguments.

pub(crate) mod admin;
pub(crate) mod blocking;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod data;
pub(crate) mod diagnosis;
pub(crate) mod inspect;
pub(crate) mod once;
pub mod ordered;
pub(crate) mod permissions;
pub(crate) mod pubsub;
pub(crate) mod scripts;
pub(crate) mod server;
pub(crate) mod table;
pub(crate) mod tracking;
pub(crate) mod transactions;

use crate::connection::{ClientContext, ClientSession};
use crate::failure::{Failure, Handled};
use crate::wire::{Args, parse_i64};

pub(crate) use quorate_model_redis::commands::spec::commands;

pub(crate) fn integer(text: &[u8]) -> Result<i64, Failure> {
    parse_i64(text).ok_or(Failure::NotAnInteger)
}

/// A command's handler.
pub(crate) type Handler = fn(&mut ClientSession, &Args, &mut ClientContext<'_>) -> Handled;
