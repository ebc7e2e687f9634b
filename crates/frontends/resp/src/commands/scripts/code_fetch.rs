//! Fetches the text of a script or the libraries of functions from the shard of slot 0, which stores them.
//!
//! The command that needs the code is postponed meanwhile. An EVAL has its text, and only makes sure that it is stored, so that
//! a later EVALSHA finds it through any node. It also stores the texts of the EVALs that follow it in a pipeline.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::cached_code::CodeKind;
use quorate_model_redis::commands::functions::Code;
use quorate_model_redis::request::{SHARED_DATABASE, ScriptMode, Step, wire};
use quorate_proto::{Answer, ForwardBody, Reply, Token};
use quorate_store::{ClientOutcome, Refusal};

use crate::commands::multi_step::{MultiStep, Next};
use crate::connection::{NodeView, Part};
use crate::failure::{self, Text};

/// A fetch in flight. Its first round reads the code, and a second one may store scripts.
#[derive(Debug)]
pub(super) struct CodeFetch {
    wanted: Wanted,
    /// The outcome of the read, until it is used.
    outcome: Option<ClientOutcome>,
    /// The scripts of the second round, one for each request.
    to_store: Vec<Code>,
    /// The result so far. Set during the second round.
    result: Option<Fetched>,
}

#[derive(Debug)]
enum Wanted {
    Script {
        digest: Bytes,
        /// The text of an EVAL, which runs even if the fetch fails.
        source: Option<Bytes>,
        /// When the fetch began, by the monotonic clock. The node's cache counts the text's age from then.
        asked_us: u64,
    },
    Functions(BTreeSet<Bytes>),
}

/// The result of a fetch.
#[derive(Debug)]
pub(crate) enum Fetched {
    Script(Code),
    /// The script is not known to be stored. The command goes on with what it has.
    NoScript,
    /// Each function's name with its library, whose text is empty if the function does not exist.
    Functions(Vec<(Bytes, Code)>),
    /// The command fails with this error.
    Failed(Text),
}

impl CodeFetch {
    /// A fetch of a script, with its first request. `source` is the text if the command has it.
    pub(super) fn script(digest: Bytes, source: Option<Bytes>, asked_us: u64) -> (Self, Part) {
        let read = request(CodeKind::Script.fetch([digest.clone()]));
        let wanted = Wanted::Script {
            digest,
            source,
            asked_us,
        };
        (Self::new(wanted), read)
    }

    /// A fetch of the libraries of these functions, with its only request.
    pub(super) fn functions(names: BTreeSet<Bytes>) -> (Self, Part) {
        let read = request(CodeKind::Function.fetch(names.iter().cloned()));
        (Self::new(Wanted::Functions(names)), read)
    }

    fn new(wanted: Wanted) -> Self {
        Self {
            wanted,
            outcome: None,
            to_store: Vec::new(),
            result: None,
        }
    }

    /// Sets further scripts for the second round to store, and to put into the node's cache.
    pub(super) fn also_store(&mut self, scripts: Vec<Code>) {
        self.to_store = scripts;
    }

    /// Begins the second round, or ends with `result` if there is nothing to store.
    fn store(&mut self, result: Fetched) -> Next {
        if self.to_store.is_empty() {
            return Next::Resume(result);
        }
        self.result = Some(result);
        let write = |code: &Code| {
            let step = Step::store_script(ScriptMode::Keep, &code.digest, Some(&code.text));
            request(wire::encode_step(SHARED_DATABASE, step))
        };
        match &self.to_store[..] {
            [only] => Next::Retry(write(only)),
            several => Next::Round(several.iter().map(write).collect()),
        }
    }
}

impl MultiStep for CodeFetch {
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        let (Some(result), Wanted::Script { digest, asked_us, .. }) = (&mut self.result, &self.wanted) else {
            self.outcome = Some(outcome);
            return None;
        };
        // The reply to storing a text is its digest.
        if let ClientOutcome::Done(Answer::Reply(reply)) = outcome
            && let Some(Token::Bulk(_)) = reply.tokens().next()
        {
            let code = &self.to_store[index];
            node.scripts.add_script(&code.digest, &code.text, *asked_us);
            if code.digest == *digest {
                *result = Fetched::Script(code.clone());
            }
        }
        None
    }

    fn advance(&mut self, node: &NodeView, _wall_ms: u64) -> Next {
        if let Some(result) = self.result.take() {
            return Next::Resume(result);
        }
        let reply = match self.outcome.take() {
            Some(ClientOutcome::Done(Answer::Reply(reply))) => Ok(reply),
            Some(ClientOutcome::NotApplied(refusal)) => Err(refusal),
            _ => Err(Refusal::NoShard),
        };
        Next::Resume(match (&mut self.wanted, reply) {
            (Wanted::Script { source: Some(_), .. }, Err(_)) => Fetched::NoScript,
            (_, Err(refusal)) => Fetched::Failed(failure::not_applied(refusal)),
            (Wanted::Functions(names), Ok(reply)) => libraries(std::mem::take(names), &reply),
            (
                Wanted::Script {
                    digest,
                    source,
                    asked_us,
                },
                Ok(reply),
            ) => {
                let digest = digest.clone();
                self.to_store.retain(|code| code.digest != digest);
                let result = if let Some(Token::Bulk(found)) = reply.tokens().next() {
                    let text = source.take().unwrap_or(found);
                    node.scripts.add_script(&digest, &text, *asked_us);
                    Fetched::Script(Code { digest, text })
                } else {
                    self.to_store
                        .extend(source.take().map(|text| Code { digest, text }));
                    Fetched::NoScript
                };
                return self.store(result);
            }
        })
    }
}

fn request(body: ForwardBody) -> Part {
    // A lagging replica could supply outdated code of a function, which would then run on the newest data.
    Part::to_slot(DATABASES_SLOT, body).forwarded().at_leader()
}

/// Reads the shard's reply, which is an array with a digest and a text for each name.
fn libraries(names: BTreeSet<Bytes>, reply: &Reply) -> Fetched {
    let mut tokens = reply.tokens();
    if let Some(Token::Error(text)) = tokens.next() {
        return Fetched::Failed(text.to_vec());
    }
    let library = |name| match (tokens.next(), tokens.next()) {
        (Some(Token::Bulk(digest)), Some(Token::Bulk(text))) => Some((name, Code { digest, text })),
        _ => None,
    };
    Fetched::Functions(names.into_iter().filter_map(library).collect())
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::commands::multi_step::testing::{BUSY, error, replied, round};

    fn script(source: Option<&'static str>) -> CodeFetch {
        CodeFetch::script("digest".into(), source.map(Bytes::from), 0).0
    }

    #[test]
    fn an_unknown_text_is_stored_before_it_runs() {
        let mut fetch = script(Some("return 1"));
        let next = round(&mut fetch, [replied(|reply| reply.token(&Token::Nil))]);
        assert!(matches!(next, Next::Retry(part) if matches!(part.body, ForwardBody::Write(_))));
        let next = round(&mut fetch, [replied(|reply| reply.bulk(b"digest"))]);
        assert!(matches!(next, Next::Resume(Fetched::Script(code)) if code.text == "return 1"));
    }

    #[test]
    fn a_failure_stops_only_a_command_without_the_text() {
        assert!(matches!(
            round(&mut script(None), [BUSY]),
            Next::Resume(Fetched::Failed(_))
        ));
        assert!(matches!(
            round(&mut script(Some("return 1")), [BUSY]),
            Next::Resume(Fetched::NoScript)
        ));
    }

    #[test]
    fn a_function_gets_its_library_or_the_error_of_the_shard() {
        let fetch = |outcome| round(&mut CodeFetch::functions(["f".into()].into()).0, [outcome]);
        let next = fetch(replied(|reply| {
            reply.array(2);
            reply.bulk(b"digest");
            reply.bulk(b"text");
        }));
        assert!(
            matches!(next, Next::Resume(Fetched::Functions(all)) if all[0].0 == "f" && all[0].1.text == "text")
        );
        assert!(matches!(fetch(error("ERR no")), Next::Resume(Fetched::Failed(text)) if text == b"ERR no"));
    }
}
