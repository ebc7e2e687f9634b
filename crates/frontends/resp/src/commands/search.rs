//! The commands of search indexes, as far as a client's node has a part in them. The Redis model declares them.
//!
//! An index has a part in every shard, so the node asks all that are needed itself, also in cluster mode. A [`Gather`] decides
//! what to ask, and this file carries its messages.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_acl::{CheckedCommand, Rights};
use quorate_model_redis::commands::search::ONLY_DATABASE_0;
use quorate_model_redis::commands::spec::Internal;
use quorate_model_redis::request::{self, Access, Work};
use quorate_model_redis::slot_of;
use quorate_model_search::{Cursors, Dropping, Fetched, Gather, Output, Page, Refusal, Request, Step};
use quorate_proto::{Answer, ForwardBody, Op, Query, Reply, SearchQuery, Token};
use quorate_store::ClientOutcome;

use super::multi_step::outcomes::Outcomes;
use super::multi_step::{MultiStep, Next};
use super::table::CommandSpec;
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, NodeView, Part};
use crate::failure::Handled;
use crate::wire::{Args, Protocol};

/// JavaScript's integers have 53 bits.
const CURSOR_ID_END: u128 = 1 << 52;
/// How long a command waits for the shards to drop snapshots that it does not need. They do so on their own after a while.
const CLOSING_MS: u32 = 100;
const READ: Rights = Rights {
    read: true,
    write: false,
};
/// The most documents that FT.DROPINDEX DD deletes at a time.
const DELETED_PER_ROUND: usize = 512;

/// The cursors of a node, which all its workers share.
#[derive(Clone, Debug)]
pub struct SearchCursors(Arc<Mutex<Cursors>>);

impl SearchCursors {
    /// Cursors that take at most so much memory together.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Cursors::new(bytes_max))))
    }

    /// Closes those that have been idle for too long.
    pub fn expire(&self, wall_ms: u64) {
        self.0.lock().expire(wall_ms);
    }
}

impl Default for SearchCursors {
    fn default() -> Self {
        Self::new(64 << 20)
    }
}

/// Sends a command outside of a transaction.
pub(crate) fn send(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args) -> Handled {
    if let Err(text) = spec.check_version(ctx.node.cluster_version) {
        return ctx.reply_error(&text);
    }
    if ctx.routing().database > 0 {
        return ctx.reply_error(ONLY_DATABASE_0.as_bytes());
    }
    match begin(ctx, spec, Vec::from_iter(args.bytes_from(0))) {
        Ok(handled) => handled,
        Err(Refusal(text)) => ctx.reply_error(text.as_bytes()),
    }
}

fn begin(ctx: &mut CommandContext<'_>, spec: &CommandSpec, words: Vec<Bytes>) -> Result<Handled, Refusal> {
    let (user, id) = (
        Bytes::copy_from_slice(ctx.client().auth.user_name()),
        (ctx.unguessable() % CURSOR_ID_END) as u64 + 1,
    );
    let is_resp3 = ctx.client().protocol == Protocol::Resp3;
    let (request, goal) =
        if spec.name == "ft.dropindex" && Dropping::parse(&words[2..])? == Dropping::WithDocuments {
            let rows = DELETED_PER_ROUND.min(ctx.window());
            let request = Request::of_keys(words[1].clone(), rows, prefixes(ctx, spec, Rights::BOTH));
            let goal = Goal::Delete(words[1].clone(), prefixes(ctx, spec, READ));
            (request, goal)
        } else if spec.writes {
            let addressed = ctx.address(0, definition(words, prefixes(ctx, spec, READ)));
            return Ok(addressed
                .map(|(_, request)| ctx.send(Part::routed(request, ctx.node, ctx.stream()), Shape::Plain)));
        } else {
            let request = Request::new(words, is_resp3, prefixes(ctx, spec, READ));
            let fetched = match spec.name {
                "ft.cursor" => ctx.node.cursors.0.lock().fetch(request, &user, ctx.wall_ms)?,
                _ => Fetched::Resume(id, request),
            };
            match fetched {
                Fetched::Resume(id, request) => (request, Goal::Reply(id, user)),
                Fetched::Reply(reply) => {
                    ctx.reply(|writer| Shape::Plain.write(&Answer::Reply(reply), writer));
                    return Ok(Ok(()));
                }
            }
        };
    let mut search = Search {
        gather: Gather::new(request)?,
        goal,
        phase: Phase::Gathering,
        listing: ctx.unguessable() as u64 / 2 + 1,
        has_snapshots: false,
        after_closing: None,
        answers: Vec::new(),
        reply: None,
        outcomes: Outcomes::of_reads(0),
    };
    match search.advance(ctx.node, ctx.wall_ms) {
        Next::Round(parts) => ctx.start(search, parts),
        _ => unreachable!("a search begins with requests"),
    }
    Ok(Ok(()))
}

/// A command that changes the indexes of all shards, for a user who may read the keys with these prefixes.
fn definition(words: Vec<Bytes>, readable: Vec<Bytes>) -> Work {
    Work::Single(if readable.iter().any(Bytes::is_empty) {
        request::Step::command(Vec::new(), words, Access::Write)
    } else {
        let count = Bytes::from(readable.len().to_string());
        request::Step::internal(Internal::DefineIndex, [vec![count], readable, words].concat())
    })
}

/// The prefixes on all of whose keys the client's user has these rights with this command.
fn prefixes(ctx: &CommandContext<'_>, spec: &CommandSpec, rights: Rights) -> Vec<Bytes> {
    let command = CheckedCommand {
        command: spec.name,
        ..CheckedCommand::default()
    };
    match ctx.client().auth.login() {
        Some(login) if login.allows_all() => vec![Bytes::new()],
        Some(login) => login
            .user()
            .prefixes(&command, rights)
            .map(Bytes::copy_from_slice)
            .collect(),
        None => Vec::new(),
    }
}

/// A command that asks the shards in rounds.
#[derive(Debug)]
struct Search {
    gather: Gather,
    goal: Goal,
    phase: Phase,
    /// The id of the snapshots that the shards have taken last for this command.
    listing: u64,
    /// Whether the shards may still hold those snapshots.
    has_snapshots: bool,
    /// Set during the round that tells the shards to drop their snapshots: what the command does after that round.
    after_closing: Option<Next>,
    /// The messages of the round so far. `None` also stands for a snapshot that is gone.
    answers: Vec<Option<Bytes>>,
    /// What a shard has replied in place of a message, with the index of its request. The first one counts.
    reply: Option<(usize, Reply)>,
    outcomes: Outcomes,
}

#[derive(Debug)]
enum Goal {
    /// The reply. A cursor gets this id, and belongs to this user.
    Reply(u64, Bytes),
    /// The keys are deleted, page by page, and then the index of this name is dropped. With the prefixes that the user may read.
    Delete(Bytes, Vec<Bytes>),
}

#[derive(Debug)]
enum Phase {
    Gathering,
    /// The shards take their snapshots.
    Opening,
    /// With the request for the next page.
    Deleting(Option<Request>),
    Dropping,
}

impl MultiStep for Search {
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        if self.after_closing.is_some() {
            return None;
        }
        if self.gather.timeout_ms().is_some()
            && matches!(
                outcome,
                ClientOutcome::NotApplied(
                    quorate_store::Refusal::Delayed(_) | quorate_store::Refusal::Behind
                )
            )
        {
            self.outcomes.refuse("", "Timeout limit was reached".into());
            return None;
        }
        match self.outcomes.record(outcome, node)? {
            _ if matches!(self.phase, Phase::Opening) => {}
            Answer::Reply(reply) if self.reply.as_ref().is_none_or(|(first, _)| index < *first) => {
                self.reply = Some((index, reply))
            }
            Answer::Bulk(message) => *self.answers.get_mut(index)? = Some(message),
            _ => {}
        }
        None
    }

    /// The last round of a query drops the shards' snapshots. If it does not get that far, a further round does, because a
    /// snapshot keeps the engine from freeing memory.
    fn advance(&mut self, node: &NodeView, wall_ms: u64) -> Next {
        if let Some(next) = self.after_closing.take() {
            return next;
        }
        let (listing, had_snapshots) = (self.listing, self.has_snapshots);
        let next = self.next(node, wall_ms);
        let is_abandoned = self.listing != listing || self.has_snapshots && matches!(next, Next::Reply(_));
        let close = |slot| ask(slot, Some(listing), Gather::closing()).within(CLOSING_MS);
        if !(had_snapshots && is_abandoned) || node.routes.is_empty() {
            return next;
        }
        self.after_closing = Some(next);
        Next::Round(
            node.routes
                .iter()
                .map(|route| close(route.span.first_slot()))
                .collect(),
        )
    }
}

/// The request that carries a message to the shard of a slot.
fn ask(slot: u16, listing: Option<u64>, message: Bytes) -> Part {
    let query = Query::Search(Box::new(SearchQuery {
        slot,
        listing,
        message,
    }));
    Part::to_slot(slot, ForwardBody::Read(query))
        .forwarded()
        .at_leader()
}

impl Search {
    fn next(&mut self, node: &NodeView, wall_ms: u64) -> Next {
        if let Some(text) = self.outcomes.error() {
            return Next::error(text);
        }
        let is_missing = |reply: &Reply| matches!(reply.tokens().next(), Some(Token::Error(text)) if text.ends_with(b"no such index"));
        match (
            std::mem::replace(&mut self.phase, Phase::Gathering),
            self.reply.take(),
            &self.goal,
        ) {
            // The index does not exist. FT.DROPINDEX has its own error text for that, so let it reply.
            (Phase::Gathering, Some((_, reply)), Goal::Delete(..)) if is_missing(&reply) => {
                return self.drop_index(node);
            }
            (_, Some((_, reply)), _) => return Next::Reply(Answer::Reply(reply).into()),
            (Phase::Dropping, ..) => return Next::Reply(Answer::Ok.into()),
            (Phase::Deleting(None), ..) => return self.drop_index(node),
            (Phase::Deleting(Some(request)), ..) => match Gather::new(request) {
                Ok(gather) => self.gather = gather,
                Err(Refusal(text)) => return Next::error(text),
            },
            (Phase::Gathering | Phase::Opening, ..) => {}
        }
        let shards = Vec::from_iter(node.routes.iter().map(|route| route.span.first_slot()));
        match self.gather.advance(std::mem::take(&mut self.answers), &shards) {
            Step::TakeSnapshots => {
                (self.phase, self.listing) = (Phase::Opening, self.listing + 1);
                self.has_snapshots = true;
                let work = Work::Snapshot {
                    view: self.listing,
                    databases: Vec::new(),
                };
                // The command runs alone on its connection, so it needs no ordering and any stream will do.
                Next::Round(vec![self.limited(Part::routed(
                    request::Request::of_node(0, work),
                    node,
                    self.listing,
                ))])
            }
            Step::Ask {
                from_snapshots,
                messages,
            } => {
                self.answers = vec![None; messages.len()];
                let listing = from_snapshots.then_some(self.listing);
                let part = |(slot, message)| self.limited(ask(slot, listing, message));
                Next::Round(messages.into_iter().map(part).collect())
            }
            Step::Done(Output::Reply(reply)) => {
                self.has_snapshots &= matches!(reply.tokens().next(), Some(Token::Error(_)));
                Next::Reply(Answer::Reply(reply).into())
            }
            Step::Done(Output::Page(page)) => {
                self.has_snapshots = false;
                self.take_page(page, node, wall_ms)
            }
        }
    }

    fn limited(&self, part: Part) -> Part {
        match self.gather.timeout_ms() {
            Some(timeout_ms) => part.within(timeout_ms),
            None => part,
        }
    }

    fn take_page(&mut self, page: Page, node: &NodeView, wall_ms: u64) -> Next {
        let request = self.gather.request();
        match &mut self.goal {
            Goal::Delete(name, _) => name.clone_from(&page.index),
            Goal::Reply(id, user) => {
                let reply = node
                    .cursors
                    .0
                    .lock()
                    .add((*id, user.clone()), request, page, wall_ms);
                return Next::Reply(Answer::Reply(reply).into());
            }
        }
        let delete =
            |key: Bytes| Part::to_slot(slot_of(&key), ForwardBody::Write(Op::Delete { key })).forwarded();
        let parts = Vec::from_iter(page.keys().map(delete));
        if parts.is_empty() {
            return self.drop_index(node);
        }
        self.phase = Phase::Deleting(request.after(&page));
        self.outcomes = Outcomes::of_writes(0);
        Next::Round(parts)
    }

    fn drop_index(&mut self, node: &NodeView) -> Next {
        let Goal::Delete(name, readable) = &self.goal else {
            unreachable!("only FT.DROPINDEX deletes")
        };
        (self.phase, self.outcomes) = (Phase::Dropping, Outcomes::of_writes(0));
        let work = definition(vec!["FT.DROPINDEX".into(), name.clone()], readable.clone());
        let request = request::Request::of_client(0, work, self.listing);
        Next::Round(vec![Part::routed(request, node, self.listing)])
    }
}
