//! Adds the code of scripts and functions to a request whose database has moved to another shard (I7).
//!
//! The databases 1 to 15 begin in the *home* shard, the one that has slot 0. A split can move a database to a
//! *dedicated* shard, which holds nothing else. Scripts and libraries are stored only in the home shard, so an
//! EVALSHA or FCALL for one of its databases carries no code: the shard looks it up. If the database moves before the
//! call has run, the client's node must supply the code:
//!
//! 1. [`obstacle`] finds a call without code, and returns a read that fetches the code from the home shard.
//! 2. The node holds the request back, and sends that read.
//! 3. [`FetchedCode::add_to`] patches the code into the request, which the node then sends to the dedicated shard.
//!
//! Codes such as I7 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::commands::cached_code::CodeKind;
use quorate_model_redis::commands::functions::Code;
use quorate_model_redis::request::wire::BodyView;
use quorate_model_redis::request::{ScriptCall, View};
use quorate_proto::{Answer, ForwardBody, Op, Query, Reply, RunIn, Token};
use quorate_store::redis_hooks::{Completion, Obstacle};

/// The most code that is added to one request. A message between nodes has this much room beside the largest request.
const ADDED_BYTES_MAX: usize = 32 << 20;

/// Why a request cannot go to a dedicated shard as it is; `None` if it can. It either lacks code that can be fetched,
/// or needs the home shard itself, because it reads or changes the stored code, or its calls have too much code. In
/// that case it runs as a cross-shard transaction.
pub(crate) fn obstacle(body: &ForwardBody) -> Option<Obstacle> {
    let request = BodyView::of(body)?;
    let calls = || request.scripts().filter(ScriptCall::expects_stored_code);
    let added_bytes: usize = calls().filter_map(|call| call.source).map(Bytes::len).sum();
    if added_bytes > ADDED_BYTES_MAX || request.steps().any(|step| step.is_on_stored_code()) {
        return Some(Obstacle::NeedsHome);
    }
    let mut lacking = calls()
        .filter(|call| call.source.is_none())
        .map(|call| name_of(&call));
    let (kind, first) = lacking.next()?;
    let mut names = BTreeSet::from([first]);
    if kind == CodeKind::Function {
        // All functions of a transaction are read at one moment, so that they are from one version of their library.
        names.extend(lacking.filter_map(|(other, name)| (other == kind).then_some(name)));
    }
    let fetch = CodeFetch { kind, names };
    let read = fetch.request();
    let prerequisite = move |answer: &Answer| -> Option<Completion> {
        let Answer::Reply(reply) = answer else { return None };
        let fetched = fetch.decode(reply)?;
        Some(Box::new(move |body| fetched.add_to(body)))
    };
    Some(Obstacle::Lacks(read, Box::new(prerequisite)))
}

/// A read of the text of one script, or of the libraries of some functions.
#[derive(Debug)]
struct CodeFetch {
    kind: CodeKind,
    /// The digest of the script, or the names of the functions.
    names: BTreeSet<Bytes>,
}

impl CodeFetch {
    /// The request for the shard of slot 0.
    fn request(&self) -> ForwardBody {
        self.kind.fetch(self.names.iter().cloned())
    }

    /// Decodes the reply; `None` if it is an error. For each name in order, the reply has a script's text, or the
    /// digest and the text of a function's library. The text is empty if there is no such code.
    fn decode(self, reply: &Reply) -> Option<FetchedCode> {
        let mut tokens = reply.tokens().peekable();
        if matches!(tokens.peek(), Some(Token::Error(_))) {
            return None;
        }
        let mut strings = tokens.filter_map(|token| match token {
            Token::Bulk(bytes) => Some(bytes),
            _ => None,
        });
        let mut code_of = |name: &Bytes| {
            let digest = match self.kind {
                CodeKind::Script => name.clone(),
                CodeKind::Function => strings.next()?,
            };
            let text = strings.next().filter(|text| !text.is_empty())?;
            Some(Code { digest, text })
        };
        let by_name = self.names.iter().map(|name| (name.clone(), code_of(name)));
        Some(FetchedCode {
            kind: self.kind,
            by_name: by_name.collect(),
        })
    }
}

/// What a [`CodeFetch`] has found.
#[derive(Debug)]
struct FetchedCode {
    kind: CodeKind,
    /// `None` for a script or function that does not exist.
    by_name: BTreeMap<Bytes, Option<Code>>,
}

impl FetchedCode {
    /// Completes those calls of a request that lack this code. The request keeps its fingerprint, so its session still
    /// recognizes an earlier attempt.
    fn add_to(&self, body: &mut ForwardBody) {
        let run_in: &mut RunIn = match body {
            ForwardBody::Write(Op::RunIn(shared)) => Arc::make_mut(shared),
            ForwardBody::Read(Query::RunIn(run_in)) => run_in,
            _ => return,
        };
        for command in &mut run_in.run.commands {
            if let Some(completed) = ScriptCall::of(command).and_then(|call| self.complete(call)) {
                *command = completed;
            }
        }
    }

    fn complete(&self, call: ScriptCall<'_>) -> Option<Vec<Bytes>> {
        let (kind, name) = name_of(&call);
        if kind != self.kind || !call.expects_stored_code() || call.source.is_some() {
            return None;
        }
        if let Some(Code { digest, text }) = self.by_name.get(&name)? {
            let source = Some(text);
            return Some(
                ScriptCall {
                    source,
                    digest,
                    ..call
                }
                .command(),
            );
        }
        // The code does not exist. The first byte of `caller` has the call's flags: without this one, the call is not held
        // back again, but goes to its shard, which replies that the code is unknown.
        let mut caller = call.caller.to_vec();
        caller[0] &= !ScriptCall::EXPECTS_STORED_CODE;
        let caller = &Bytes::from(caller);
        Some(ScriptCall { caller, ..call }.command())
    }
}

fn name_of(call: &ScriptCall<'_>) -> (CodeKind, Bytes) {
    match call.function {
        Some(function) => (CodeKind::Function, function.clone()),
        None => (CodeKind::Script, call.digest.clone()),
    }
}
