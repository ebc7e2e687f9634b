//! Special cases for databases that have a dedicated shard.
//!
//! Databases 1 to 15 share the shard of slot 0 unless one is moved to its own. The store routes every request
//! that names its database. This module handles the rest: requests that name none, commands on two databases, and
//! FLUSHALL.

use bytes::Bytes;
use quorate_model_redis::commands::{FLUSH_THE_REST, databases_of};
use quorate_model_redis::scripts::ScriptCall;
use quorate_model_redis::{DATABASES, DATABASES_SLOT, dedicated};
use quorate_proto::{
    COORDINATOR_SLOT, CrossShard, Feature, ForwardBody, Op, Query, Run, Unsplittable, UnsplittableSet,
};
use quorate_store::ShardRoute;

use super::Prepared;
use crate::connection::{ClientContext, ClientSession, NodeView, Part};
use crate::wire::parse_i64;

/// The reply to a SWAPDB with database 0, which the node can give without asking a shard.
const NO_SWAP: &str = "ERR one of the databases is spread over the cluster, so it cannot be swapped";

impl NodeView {
    /// The databases that are known to have a dedicated shard, each with that shard.
    pub(crate) fn dedicated_databases(&self) -> impl Iterator<Item = (u8, &ShardRoute)> {
        let unsplittables = self
            .regions
            .iter()
            .take_while(|route| route.span.key_space().is_none());
        unsplittables.filter_map(|route| Some((route.span.database()?, route)))
    }
}

impl ClientSession {
    /// The dedicated shard of the selected database, if it has one.
    pub(crate) fn dedicated_shard<'a>(&self, node: &'a NodeView) -> Option<&'a ShardRoute> {
        node.dedicated_databases()
            .find_map(|(database, route)| (database == self.routing.database).then_some(route))
    }

    /// Whether the selected database is in the shard that also stores script texts and function libraries.
    pub(crate) fn is_in_script_shard(&self, node: &NodeView) -> bool {
        self.routing.database > 0 && self.dedicated_shard(node).is_none()
    }

    /// Whether some database has a dedicated shard, and the coordinator can use it together with others.
    pub(crate) fn reaches_dedicated_shards(&self, ctx: &ClientContext<'_>) -> bool {
        ctx.node.dedicated_databases().next().is_some()
            && ctx.node.knows(Feature::MovableDatabases)
            && self.allows_cross_shard(ctx)
    }

    /// Whether commands have a MOVE, COPY or SWAPDB that is known to need two shards. If this node does not know that yet,
    /// the shard returns them. So it does if they call a script, whose text only the shard may have.
    pub(crate) fn crosses_dedicated_shards(&self, run: &Run, ctx: &ClientContext<'_>) -> bool {
        let is_dedicated = |pair: [u8; 2]| {
            ctx.node
                .dedicated_databases()
                .any(|(database, _)| pair.contains(&database))
        };
        self.routing.database > 0
            && self.reaches_dedicated_shards(ctx)
            && dedicated::pairs_of(self.routing.database, run).any(is_dedicated)
            && run
                .commands
                .iter()
                .all(|command| ScriptCall::of(command).is_none())
    }

    /// Why a MOVE, COPY or SWAPDB cannot work, as far as this node knows. The shard of slot 0 checks this too, unless
    /// an older release has recovered that shard to a state from before the database got its own.
    #[cold]
    pub(crate) fn refusal_between_databases(
        &self,
        words: &[Bytes],
        ctx: &ClientContext<'_>,
    ) -> Option<&'static str> {
        // A retry under ONCE (the exactly-once wrapper) must get the first answer, which only the shard has.
        if self.executing.once.is_some() {
            return None;
        }
        let real = |word: &Bytes| {
            let shown = u8::try_from(parse_i64(word)?).ok()?;
            (shown < DATABASES).then(|| self.routing.numbering.real(shown))
        };
        let (pair, swaps) = match &*databases_of(&mut words.to_vec()) {
            [to] => ([self.routing.database, real(to)?], false),
            [one, other] => ([real(one)?, real(other)?], true),
            _ => return None,
        };
        if pair[0] == pair[1] {
            None
        } else if !self.reaches_dedicated_shards(ctx)
            && ctx
                .node
                .dedicated_databases()
                .any(|(database, _)| pair.contains(&database))
        {
            Some(dedicated::REFUSAL)
        } else {
            (swaps && pair.contains(&0)).then_some(NO_SWAP)
        }
    }

    /// Redirects an ONCE STATUS, or the cancellation of a blocking wait, to the shard of the selected database.
    #[cold]
    pub(crate) fn name_database(&self, body: &mut ForwardBody, node: &NodeView) {
        let database = Unsplittable::Database(self.routing.database);
        match body {
            _ if self.routing.database == 0 || !node.knows(Feature::CrossShard) => {}
            ForwardBody::Write(op @ Op::Settle { .. }) => *op = Op::SettleAt(database.address()),
            ForwardBody::Read(Query::Leave { slot, .. }) if self.dedicated_shard(node).is_some() => {
                *slot = database.slot()
            }
            _ => {}
        }
    }

    /// The requests with which FLUSHALL empties databases 1 to 15, and with `by_coordinator` also database 0. `None` if
    /// no database has a dedicated shard.
    pub(crate) fn flushes_with_dedicated_shards(
        &self,
        node: &NodeView,
        by_coordinator: bool,
    ) -> Option<Vec<Part>> {
        let dedicated = node
            .dedicated_databases()
            .map(|(database, _)| Unsplittable::Database(database))
            .fold(UnsplittableSet::NONE, UnsplittableSet::with);
        if dedicated == UnsplittableSet::NONE {
            return None;
        }
        let run = |words| Prepared::own(Vec::new(), words, true).into_run();
        let rest = run(vec![FLUSH_THE_REST.into(), dedicated.0.to_string().into()]);
        let rest = if by_coordinator {
            Part::to_slot(
                COORDINATOR_SLOT,
                CrossShard::of(self.stream(), 0, rest).into_body(true),
            )
        } else {
            Part::to_slot(DATABASES_SLOT, rest.into_body(1, true))
        };
        let flush = |database| {
            let body = run(vec!["flushdb".into()]).into_body(database, true);
            Part::to_slot(DATABASES_SLOT, body)
        };
        let flushes = dedicated.databases().map(flush);
        Some([rest].into_iter().chain(flushes).collect())
    }
}
