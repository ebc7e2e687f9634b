//! Fetches the texts of scripts for EVALSHA.
//!
//! Texts are stored in the shard of slot 0, but a script runs in the shard of its keys. So the node sends the text along
//! with the call, and first fetches it unless it is in the node's [`CodeCache`](quorate_store::CodeCache). For EVAL it
//! makes sure that the text is stored.

use bytes::Bytes;
use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::FIND_SCRIPT;
use quorate_model_redis::commands::functions::Code;
use quorate_model_redis::scripts::ScriptMode;
use quorate_proto::{Answer, Token};
use quorate_store::{ClientOutcome, ReadFrom, Refusal};

use crate::commands::data::Prepared;
use crate::commands::scripts;
use crate::commands::table::CommandSpec;
use crate::connection::reply_queue::Entry;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure;
use crate::wire::Args;

/// A request in flight that looks a script up, or stores it.
#[derive(Debug)]
pub(crate) struct Fetch {
    digest: Bytes,
    /// The text of an EVAL, which runs even if this request fails.
    source: Option<Bytes>,
    /// Whether the text was not found, and has been sent to be stored.
    is_storing: bool,
    asked_us: u64,
}

impl ClientSession {
    /// Looks up the text for an EVALSHA, or makes sure that the text of an EVAL is stored. Returns whether the command
    /// must wait for a request.
    pub(crate) fn fetch_script(
        &mut self,
        spec: &CommandSpec,
        args: &Args,
        ctx: &mut ClientContext<'_>,
    ) -> bool {
        let Ok((digest, source)) = scripts::script_of(spec, args) else {
            return false;
        };
        if let Some(text) = ctx.node.scripts.script(&digest, self.executing.now_us) {
            self.executing.found_script = Some(Ok(Some(Code { digest, text })));
            return false;
        }
        let command = vec![Bytes::from_static(FIND_SCRIPT.as_bytes()), digest.clone()];
        let entry_id = self.replies.push(Entry::Fetch(Box::new(Fetch {
            digest,
            source,
            is_storing: false,
            asked_us: self.executing.now_us,
        })));
        self.ask_for_script(entry_id, command, false, ctx);
        true
    }

    /// Sends an internal command to the leader of the shard that stores scripts and libraries.
    pub(crate) fn ask_for_script(
        &self,
        entry_id: u32,
        command: Vec<Bytes>,
        writes: bool,
        ctx: &mut ClientContext<'_>,
    ) {
        let run = Prepared::own(Vec::new(), command, writes).into_run();
        let request = Part::to_slot(DATABASES_SLOT, run.into_body(1, writes));
        self.send(entry_id, request, None, ctx);
        ctx.forward_last();
        // A lagging replica could supply outdated code of a function, which would then run on the newest data.
        if let Some(request) = ctx.requests.last_mut() {
            request.read_from = ReadFrom::Leader;
        }
    }

    pub(crate) fn complete_fetch(
        &mut self,
        entry_id: u32,
        outcome: ClientOutcome,
        ctx: &mut ClientContext<'_>,
    ) {
        let Some(Entry::Fetch(fetch)) = self.replies.get_mut(entry_id) else {
            return;
        };
        let found = match outcome {
            ClientOutcome::Done(Answer::Reply(reply)) => match (reply.tokens().next(), &fetch.source) {
                // The reply to storing a text is its digest.
                (Some(Token::Bulk(found)), own) => {
                    let (digest, text) = (fetch.digest.clone(), own.clone().unwrap_or(found));
                    ctx.node.scripts.add_script(&digest, &text, fetch.asked_us);
                    Ok(Some(Code { digest, text }))
                }
                (_, Some(source)) if !fetch.is_storing => {
                    let command = scripts::store_command(ScriptMode::Keep, &fetch.digest, Some(source));
                    fetch.is_storing = true;
                    return self.ask_for_script(entry_id, command, true, ctx);
                }
                _ => Ok(None),
            },
            _ if fetch.source.is_some() => Ok(None),
            ClientOutcome::NotApplied(refusal) => Err(failure::not_applied(refusal)),
            _ => Err(failure::not_applied(Refusal::NoShard)),
        };
        self.executing.found_script = Some(found);
        if let Some(entry) = self.replies.get_mut(entry_id) {
            *entry = Entry::Vacant;
        }
    }
}
