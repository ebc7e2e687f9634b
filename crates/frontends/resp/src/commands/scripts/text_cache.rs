//! Fetches and caches the texts of scripts for EVALSHA.
//!
//! Texts are stored in the shard of slot 0, but a script runs in the shard of its keys. So the node fetches the text
//! and sends it along with the call, and caches it for a second. For EVAL it makes sure that the text is stored.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::FIND_SCRIPT;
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

/// How long the cache is used. For this long a node may miss a SCRIPT FLUSH on another node.
const KEPT_US: u64 = 1_000_000;
const KEPT_BYTES_MAX: usize = 16 << 20;

/// A node's cache of the script texts that it has fetched in the last second.
#[derive(Clone, Debug, Default)]
pub struct ScriptTexts(Arc<Mutex<Texts>>);

#[derive(Debug, Default)]
struct Texts {
    by_digest: HashMap<Bytes, Bytes>,
    bytes: usize,
    until_us: u64,
}

impl ScriptTexts {
    fn at(&self, now_us: u64) -> MutexGuard<'_, Texts> {
        let mut texts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if now_us >= texts.until_us || texts.bytes > KEPT_BYTES_MAX {
            *texts = Texts {
                until_us: now_us.saturating_add(KEPT_US),
                ..Texts::default()
            };
        }
        texts
    }

    pub(crate) fn clear(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Texts::default();
    }
}

/// A request in flight that looks a script up, or stores it.
#[derive(Debug)]
pub(crate) struct Fetch {
    digest: Bytes,
    /// The text of an EVAL, until it is sent to be stored.
    source: Option<Bytes>,
    /// The command carries its own text, so it runs even if this request fails.
    is_eval: bool,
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
        if let Some(source) = ctx.node.scripts.at(self.executing.now_us).by_digest.get(&digest) {
            self.executing.found_script = Some(Ok(Some(source.clone())));
            return false;
        }
        let command = vec![Bytes::from_static(FIND_SCRIPT.as_bytes()), digest.clone()];
        let is_eval = source.is_some();
        let entry_id = self.replies.push(Entry::Fetch(Box::new(Fetch {
            digest,
            source,
            is_eval,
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
            ClientOutcome::Done(Answer::Reply(reply)) => match (reply.tokens().next(), fetch.source.take()) {
                // The reply to storing a text is its digest, which must not be mistaken for the text.
                (Some(Token::Bulk(source)), _) if source != fetch.digest => {
                    let mut texts = ctx.node.scripts.at(self.executing.now_us);
                    texts.bytes += source.len() + fetch.digest.len();
                    texts
                        .by_digest
                        .insert(fetch.digest.clone(), Bytes::copy_from_slice(&source));
                    Ok(Some(source))
                }
                (_, Some(source)) => {
                    let command = scripts::store_command(ScriptMode::Keep, &fetch.digest, Some(&source));
                    return self.ask_for_script(entry_id, command, true, ctx);
                }
                _ => Ok(None),
            },
            _ if fetch.is_eval => Ok(None),
            ClientOutcome::NotApplied(refusal) => Err(failure::not_applied(refusal)),
            _ => Err(failure::not_applied(Refusal::NoShard)),
        };
        self.executing.found_script = Some(found);
        if let Some(entry) = self.replies.get_mut(entry_id) {
            *entry = Entry::Vacant;
        }
    }
}
