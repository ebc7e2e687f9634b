//! Reads an encoded request, and converts it between its two forms.
//!
//! A coordinator takes a [`CrossShard`]. A shard takes a `Run` in database 0, a `RunIn` in other databases, or an `Each`. A
//! session records both forms under the same fingerprints and at the same slots, so a retry may use the other form (C10).
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::{CrossShard, Destination, ForwardBody, Op, Query, Run, RunIn, Work};

use super::marker::gathered_steps;
use crate::commands::Internal;
use crate::request::script::ScriptCall;
use crate::request::step::{Access, StepView};
use crate::request::view::{Scope, View};
pub use quorate_proto::addressing::cross_shard;

/// The [`View`] of an encoded request.
#[derive(Clone, Copy, Debug)]
pub struct BodyView<'a> {
    database: u8,
    access: Access,
    run: Option<&'a Run>,
    pairs: &'a [(Bytes, Option<Bytes>)],
    /// The work, if the request has the form for a coordinator.
    cross_shard: Option<&'a Work>,
}

impl<'a> BodyView<'a> {
    /// `None` for a request that has only a form for a shard, such as a compact operation.
    #[inline]
    #[must_use]
    pub fn of(body: &'a ForwardBody) -> Option<Self> {
        let cross_shard = cross_shard(body).map(|request| &request.work);
        let (commands, pairs): (_, &[_]) = match (cross_shard, body) {
            (Some(Work::Run { database, run, .. }), _) => (Some((*database, run)), &[]),
            (Some(Work::Each(pairs)), _) | (_, ForwardBody::Write(Op::Each(pairs))) => (None, pairs),
            (Some(Work::Settle { .. } | Work::Moment { .. }), _) => (None, &[]),
            (None, ForwardBody::Write(op)) => (Some(op.commands()?), &[]),
            (None, ForwardBody::Read(query)) => (Some(commands_of_read(query)?), &[]),
            (None, ForwardBody::Manage(_)) => return None,
        };
        let (database, run) = commands.unzip();
        let access = Access::of(matches!(body, ForwardBody::Write(_)));
        Some(Self {
            database: database.unwrap_or(0),
            access,
            run,
            pairs,
            cross_shard,
        })
    }

    /// Whether commands that have the form for a coordinator could take that for a shard.
    fn suits_shard(&self, run: &Run) -> bool {
        // A shard runs a gathered pipeline only as a write, and stores no answers for its steps.
        gathered_steps(run).all(|(marker, _)| self.access.writes() && marker.once.is_none())
            // Commands on one slot are sent to a coordinator only if their shard was not enough.
            && Scope::of_steps(self) == Scope::Slots
    }
}

impl View for BodyView<'_> {
    fn database(&self) -> u8 {
        self.database
    }

    fn access(&self) -> Access {
        self.access
    }

    fn scope(&self) -> Scope {
        match self.cross_shard {
            _ if self.pairs.len() > 1 => Scope::EachKey,
            None => Scope::of_steps(self),
            Some(Work::Run {
                watched_in: 0, run, ..
            }) if self.suits_shard(run) => Scope::Slots,
            Some(_) => Scope::Cluster,
        }
    }

    fn is_transaction(&self) -> bool {
        self.run.is_some_and(|run| run.is_transaction)
    }

    fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let declared = self.run.map_or(&[][..], |run| &run.keys);
        declared.iter().chain(self.pairs.iter().map(|(key, _)| key))
    }

    fn watched(&self) -> &[(Bytes, u128)] {
        self.run.map_or(&[], |run| &run.watched)
    }

    fn steps(&self) -> impl Iterator<Item = StepView<'_>> {
        let commands = self.run.map_or(&[][..], |run| &run.commands);
        commands.iter().map(|command| StepView::of(command))
    }
}

/// Gives a request of the connection `stream` the form for a destination that the router has chosen for it.
pub fn readdress(body: &mut ForwardBody, destination: Destination, stream: u64) {
    let writes = matches!(body, ForwardBody::Write(_));
    if let ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) = body
    {
        match (destination, &mut request.work) {
            (Destination::Coordinator(number), _) => request.coordinator = number,
            (_, Work::Run { database, run, .. }) => *body = take(run).into_body(*database, writes),
            (_, Work::Each(pairs)) => *body = ForwardBody::Write(Op::Each(take(pairs))),
            (_, work) => unreachable!("{work:?} has no form for a shard"),
        }
    } else if let Destination::Coordinator(coordinator) = destination {
        let request = match body {
            ForwardBody::Write(Op::Run(run)) => CrossShard::of(stream, 0, take(Arc::make_mut(run))),
            ForwardBody::Read(Query::Run(run)) => CrossShard::of(stream, 0, take(run)),
            ForwardBody::Write(Op::RunIn(run_in)) => without_stored_code(stream, Arc::make_mut(run_in)),
            ForwardBody::Read(Query::RunIn(run_in)) => without_stored_code(stream, run_in),
            ForwardBody::Write(Op::Each(pairs)) => CrossShard::new(stream, Work::Each(take(pairs))),
            body => unreachable!("{body:?} has no form for a coordinator"),
        };
        *body = CrossShard {
            coordinator,
            ..request
        }
        .into_body(writes);
    }
}

/// A coordinator reads stored code by itself. What was added for a dedicated shard may be too long for a message.
fn without_stored_code(stream: u64, RunIn { database, run }: &mut RunIn) -> CrossShard {
    for command in &mut run.commands {
        if let Some(call) = ScriptCall::of(command).filter(ScriptCall::expects_stored_code) {
            *command = ScriptCall { source: None, ..call }.command();
        }
    }
    CrossShard::of(stream, *database, take(run))
}

/// Asks the coordinator of `write` whether the shard of `slot` has recorded it under this fingerprint.
pub(crate) fn status_query(write: &CrossShard, slot: u16, fingerprint: u64) -> Op {
    let work = Work::Settle { slot, fingerprint };
    Op::CrossShard(Box::new(CrossShard { work, ..*write }))
}

/// The database and the commands of a write that only the leader runs: it has a script, or is a gathered pipeline.
#[inline]
#[must_use]
pub fn scripted(op: &Op) -> Option<(u8, &Run)> {
    op.commands().filter(|(_, run)| runs_like_script(run))
}

/// The database and the commands of a read that has a script among them.
#[inline]
#[must_use]
pub fn scripted_read(query: &Query) -> Option<(u8, &Run)> {
    commands_of_read(query).filter(|(_, run)| runs_like_script(run))
}

#[inline]
fn commands_of_read(query: &Query) -> Option<(u8, &Run)> {
    match query {
        Query::Run(run) => Some((0, run)),
        Query::RunIn(run_in) => Some((run_in.database, &run_in.run)),
        _ => None,
    }
}

#[inline]
fn runs_like_script(run: &Run) -> bool {
    use Internal::{AddLibraries, BeginStep, RunFunction, RunScript};
    run.commands.iter().any(|command| {
        matches!(
            Internal::of(command),
            Some(RunScript | RunFunction | AddLibraries | BeginStep)
        )
    })
}
