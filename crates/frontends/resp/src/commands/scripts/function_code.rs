//! Fetches the code of functions for FCALL.
//!
//! Libraries are stored in the shard of slot 0, but a function runs in the shard of its keys. So the node sends the code
//! along with the call. Usually it has a lease on the code in its [`CodeCache`](quorate_store::CodeCache). Otherwise it
//! reads the code first. That read must begin after the FCALL or its EXEC has arrived, or it could miss an acknowledged
//! FUNCTION LOAD (X5). So it serves only consecutive calls that had already arrived in the same pipeline.
//!
//! Codes such as X5 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::commands::functions::{Code, FIND_FUNCTIONS};
use quorate_model_redis::scripts::{ScriptCall, ScriptMode};
use quorate_proto::{Answer, Feature, Token};
use quorate_store::{ClientOutcome, Refusal};

use super::is_read;
use crate::commands::data::Prepared;
use crate::connection::reply::Shape;
use crate::connection::reply_queue::Entry;
use crate::connection::{ClientContext, ClientSession};
use crate::failure::{self, Failure, Handled};

/// More code than this is not kept for the next call.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// The library code that a connection has fetched.
#[derive(Debug, Default)]
pub(crate) struct FunctionCodes {
    /// By function name, with whether it is known to have the flag `no-writes`. The code is empty if the function does not
    /// exist.
    by_function: BTreeMap<Bytes, (Code, bool)>,
    bytes: usize,
    /// The functions of the read in flight.
    asked: BTreeSet<Bytes>,
    /// The id that the next command gets in the connection's reply queue, as of the end of the last call. The cache is
    /// valid only for a call with this id, because any command in between may have changed a library, or waited for a
    /// change.
    next_entry_id: Option<u32>,
    /// Input has arrived since the first read began, so the cached code may be too old for it.
    pub(crate) is_outdated: bool,
}

fn with_code(call: ScriptCall<'_>, code: &Code, has_flag: bool, ctx: &ClientContext<'_>) -> Prepared {
    let call = ScriptCall {
        digest: &code.digest,
        source: Some(&code.text),
        ..call
    };
    Prepared::own(call.keys.to_vec(), call.command(), !is_read(&call, has_flag, ctx))
}

impl ClientSession {
    /// Fetches the code of these functions unless it is cached. Returns whether the command must wait for that.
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
        for name in &names {
            if let Some(leased) = ctx.node.scripts.function(name, self.executing.now_us) {
                codes.bytes += name.len() + size_of::<Code>();
                codes.by_function.insert(name.clone(), leased);
            }
        }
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
        let is_write = false;
        self.ask_for_script(entry_id, command, is_write, ctx);
        true
    }

    /// Caches the code that `fetch_functions` asked for. The reply is an array with a digest and a text for each name.
    /// `found_script` tells the waiting command whether the read has failed; it carries no text for functions.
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
                        codes.by_function.insert(name, (Code { digest, text }, false));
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

    /// In the shard that stores the libraries, a call needs no code from its node. But if the code is known to have the flag
    /// `no-writes`, then with it the call can be a read.
    pub(crate) fn use_read_only_code(&self, command: &mut Prepared, ctx: &ClientContext<'_>) {
        if let Some(call) = ScriptCall::of(command.words())
            && call.mode == ScriptMode::Run
            && let Some(name) = call.function
            && let Some((code, has_flag @ true)) = ctx.node.scripts.function(name, self.executing.now_us)
        {
            *command = with_code(call, &code, has_flag, ctx);
        }
    }

    /// Like [`ClientSession::run`], but inserts the fetched code into each function call.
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
                && let Some((code, has_flag)) = call.function.and_then(|name| codes.by_function.get(name))
            {
                code_bytes += code.text.len();
                *command = with_code(call, code, *has_flag, ctx);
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
                "ERR the request is too long with the library code of each FCALL (frame_bytes_max); nothing was run",
            ));
        }
        let entry_id = self.replies.next();
        self.run(ctx, all, watched, Shape::Plain)?;
        self.replies.add_bytes(entry_id, code_bytes);
        // Keep the code only if more input is waiting, and only after a function call: for that, `fetch_functions` has
        // checked that no other command ran since the code was read.
        if code_bytes > 0 && codes.bytes <= KEPT_BYTES_MAX && !self.input.is_empty() {
            codes.next_entry_id = Some(self.replies.next());
            self.function_codes = Some(codes);
        }
        Ok(())
    }
}
