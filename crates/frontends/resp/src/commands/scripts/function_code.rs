//! The code of functions for database 0. It lies in another shard than their keys, so the node reads it and sends it along.
//!
//! X5: that read begins after the FCALL or its EXEC has arrived. So nothing is cached, except for the rest of a pipeline.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::commands::functions::{Code, FIND_FUNCTIONS};
use quorate_model_redis::scripts::ScriptCall;
use quorate_proto::{Answer, Feature, Token};
use quorate_store::{ClientOutcome, Refusal};

use crate::commands::data::Prepared;
use crate::connection::reply::Shape;
use crate::connection::reply_queue::Entry;
use crate::connection::{ClientContext, ClientSession};
use crate::failure::{self, Failure, Handled};

/// More code than this is not kept for the next call.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// What a connection has read of libraries.
#[derive(Debug, Default)]
pub(crate) struct FunctionCodes {
    /// Empty for a function that does not exist.
    by_function: BTreeMap<Bytes, Code>,
    bytes: usize,
    /// Those of the read that is under way.
    asked: BTreeSet<Bytes>,
    /// The place in the ring behind the last call. Any other command between two calls may change a library, or wait for that.
    next_entry_id: Option<u32>,
    /// Input has arrived since the first read began.
    pub(crate) is_outdated: bool,
}

impl ClientSession {
    /// Sees to it that the code of these functions is at hand. Returns whether the command must wait for a request.
    pub(crate) fn fetch_functions(
        &mut self,
        mut names: BTreeSet<Bytes>,
        ctx: &mut ClientContext<'_>,
    ) -> bool {
        let entry_id = Some(self.replies.next());
        self.function_codes
            .take_if(|codes| codes.is_outdated || codes.next_entry_id != entry_id);
        if names.is_empty() || !ctx.node.knows(Feature::Functions) {
            return false;
        }
        let codes = self.function_codes.get_or_insert_default();
        names.retain(|name| !codes.by_function.contains_key(name));
        if names.is_empty() {
            return false;
        }
        let command = [FIND_FUNCTIONS.into()]
            .into_iter()
            .chain(names.iter().cloned())
            .collect();
        codes.asked = names;
        let entry_id = self.replies.push(Entry::FunctionCodes);
        self.ask_for_script(entry_id, command, false, ctx);
        true
    }

    pub(crate) fn complete_function_codes(&mut self, entry_id: u32, outcome: ClientOutcome) {
        let codes = self.function_codes.get_or_insert_default();
        self.executing.found_script = Some(match outcome {
            ClientOutcome::Done(Answer::Reply(reply)) => {
                let mut tokens = reply.tokens();
                let head = tokens.next();
                for name in std::mem::take(&mut codes.asked) {
                    if let (Some(Token::Bulk(digest)), Some(Token::Bulk(text))) =
                        (tokens.next(), tokens.next())
                    {
                        codes.bytes += name.len() + text.len() + size_of::<Code>();
                        codes.by_function.insert(name, Code { digest, text });
                    }
                }
                match head {
                    Some(Token::Error(text)) => Err(text.to_vec()),
                    _ => Ok(None),
                }
            }
            ClientOutcome::NotApplied(refusal) => Err(failure::not_applied(refusal)),
            _ => Err(failure::not_applied(Refusal::NoShard)),
        });
        if let Some(entry) = self.replies.get_mut(entry_id) {
            *entry = Entry::Vacant;
        }
    }

    /// [`ClientSession::run`], with its code in each call of a function.
    pub(crate) fn run_with_fetched(
        &mut self,
        ctx: &mut ClientContext<'_>,
        mut all: Vec<Prepared>,
        watched: Option<Vec<(Bytes, u128)>>,
    ) -> Handled {
        let Some(mut codes) = self.function_codes.take() else {
            return self.run(ctx, all, watched, Shape::Plain);
        };
        if let Some(Err(text)) = self.executing.found_script.take() {
            return self.reply_error(&text);
        }
        let (mut code_bytes, mut bytes) = (0, 0);
        for command in &mut all {
            if let Some(call) = ScriptCall::of(command.words())
                && let Some(Code { digest, text }) =
                    call.function.and_then(|name| codes.by_function.get(name))
            {
                code_bytes += text.len();
                let call = ScriptCall {
                    digest,
                    source: Some(text),
                    ..call
                };
                *command = Prepared::own(call.keys.to_vec(), call.command(), true);
            }
            bytes += command.key_bytes() + command.words().iter().map(Bytes::len).sum::<usize>();
        }
        bytes += watched
            .iter()
            .flatten()
            .map(|(key, mark)| key.len() + size_of_val(mark))
            .sum::<usize>();
        if code_bytes > 0 && bytes > ctx.node.config.wire.frame_bytes_max {
            return Err(Failure::Fixed(
                "ERR with a library for each FCALL the request is too long (frame_bytes_max); nothing was run",
            ));
        }
        let entry_id = self.replies.next();
        self.run(ctx, all, watched, Shape::Plain)?;
        self.replies.add_bytes(entry_id, code_bytes);
        // Only a call has made sure that nothing came between it and the last one.
        if code_bytes > 0 && codes.bytes <= KEPT_BYTES_MAX && !self.input.is_empty() {
            codes.next_entry_id = Some(self.replies.next());
            self.function_codes = Some(codes);
        }
        Ok(())
    }
}
