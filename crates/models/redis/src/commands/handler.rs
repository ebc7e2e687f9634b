//! The signature of a command's implementation, and how one is called. The most common commands have no function.
//! They are parsed into a compact operation, their *short form*, and that runs instead.

use quorate_proto::ReplyWriter;

use super::spec::{Command, Route};
use super::{Args, Done, short};
use crate::keys::Keys;

/// The function that implements a command.
pub(crate) type Function = fn(&mut Keys<'_, '_>, &Args<'_>, &mut ReplyWriter) -> Done;

impl Command<Function> {
    pub(super) fn call(&self, keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
        match (self.function, self.route) {
            (Some(function), _) => function(keys, args, reply),
            (None, Route::Short(parse)) => short::run(keys, parse(args, keys.now_ms())?, reply),
            (None, _) => unreachable!("{} has neither a function nor a parser", self.name),
        }
    }
}
