//! Lets the simulator's checkers find the writes of a *gathered pipeline* in a shard's log. That is several commands of one
//! connection, its *steps*, which the server's session sends to the shard as one request.
//!
//! The log has only the pipeline's effects and replies, which do not say whose they are. So on its way from the session
//! to the store the pipeline gets a first step that echoes a unique tag, and on the way back that reply is removed.
//!
//! A coordinator of cross-shard transactions logs no replies. So a pipeline for a coordinator is refused, as it is while a
//! shard is down, and the session sends its steps one by one. All this concerns only the connections of `requests`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_redis::request::wire::Marker;
use quorate_model_redis::scripts::gathered::{self, Replies};
use quorate_proto::{Answer, ForwardBody, Op, Query, Reply, Run, Token, Work};
use quorate_store::{ClientOutcome, ClientRequest, Refusal, RequestId};

pub(super) const REFUSED: ClientOutcome = ClientOutcome::NotApplied(Refusal::Busy);

/// The tagged pipelines of one connection.
#[derive(Default)]
pub(super) struct Tags {
    given: u64,
    in_flight: BTreeSet<RequestId>,
}

impl Tags {
    /// Tags a request if it is a gathered pipeline for a shard. Returns the tag, and the pipeline as it was.
    pub(super) fn add(&mut self, request: &mut ClientRequest) -> Option<(Bytes, Run)> {
        let ForwardBody::Write(op) = &mut request.body else {
            return None;
        };
        let run = op.run_mut()?;
        let untagged = is_gathered(run).then(|| run.clone())?;
        self.given += 1;
        self.in_flight.insert(request.id);
        let tag = Bytes::from(format!("pipeline {} of {}", self.given, request.stream));
        run.commands.splice(
            ..0,
            [Marker::default().command(), vec!["echo".into(), tag.clone()]],
        );
        Some((tag, untagged))
    }

    /// The outcome of a request as its session expects it.
    pub(super) fn remove(&mut self, id: RequestId, outcome: ClientOutcome) -> ClientOutcome {
        let tagged = match (self.in_flight.remove(&id), &outcome) {
            (true, ClientOutcome::Done(answer)) => tag_and_replies(answer),
            _ => None,
        };
        match tagged {
            None => outcome,
            Some((_, replies)) if replies.is_empty() => REFUSED,
            Some((_, replies)) => ClientOutcome::Done(Answer::Reply(Reply::of(|answer| {
                answer.array(1 + replies.len());
                // The changed keys, which are listed only for clients that track keys.
                answer.array(0);
                replies.iter().for_each(|reply| answer.reply(reply));
            }))),
        }
    }
}

/// Reads an answer as that of a tagged pipeline: the tag, and the replies of the steps that have run.
pub(crate) fn tag_and_replies(answer: &Answer) -> Option<(Bytes, Vec<Reply>)> {
    let Answer::Reply(answer) = answer else {
        return None;
    };
    let mut replies = Replies::of(answer)?.replies;
    let Token::Bulk(tag) = replies.next()?.tokens().next()? else {
        return None;
    };
    Some((tag, replies.collect()))
}

pub(super) fn is_gathered(run: &Run) -> bool {
    gathered::steps(run).next().is_some()
}

/// Whether a request is a gathered pipeline with several slots or with `ONCE`, which may need a coordinator.
pub(super) fn is_across_slots(body: &ForwardBody) -> bool {
    match body {
        ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) => {
            matches!(&request.work, Work::Run { run, .. } if is_gathered(run))
        }
        _ => false,
    }
}
