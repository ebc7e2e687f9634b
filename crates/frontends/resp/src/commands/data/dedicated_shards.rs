//! Special cases for databases that have a dedicated shard.
//!
//! Databases 1 to 15 share the shard of slot 0 unless one is moved to its own. The store routes every request
//! that names its database. This module handles the rest: requests that name none, commands on two databases,
//! and FLUSHALL. These databases are not divided by slots, so the code calls each an `Unsplittable`.
//! `NodeView` is this node's view of the cluster, and `Routing` a connection's settings.

use bytes::Bytes;
use quorate_model_redis::commands::databases_of;
use quorate_model_redis::request::{Access, Internal, Request, SHARED_DATABASE, Step, Work};
use quorate_model_redis::{DATABASES, dedicated};
use quorate_proto::{ForwardBody, Query, Unsplittable, UnsplittableSet};
use quorate_store::ShardRoute;

use crate::connection::routing::Routing;
use crate::connection::{CommandContext, NodeView, Part};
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

    /// The same, as a set.
    pub(crate) fn dedicated(&self) -> UnsplittableSet {
        self.dedicated_databases()
            .map(|(database, _)| Unsplittable::Database(database))
            .fold(UnsplittableSet::NONE, UnsplittableSet::with)
    }
}

impl Routing {
    /// The dedicated shard of the selected database, if it has one.
    pub(crate) fn dedicated_shard<'a>(&self, node: &'a NodeView) -> Option<&'a ShardRoute> {
        node.dedicated_databases()
            .find_map(|(database, route)| (database == self.database).then_some(route))
    }

    /// Whether the selected database is in the shard that also stores script texts and function libraries.
    pub(crate) fn is_in_script_shard(&self, node: &NodeView) -> bool {
        self.database > 0 && self.dedicated_shard(node).is_none()
    }

    /// Whether some database has a dedicated shard, and the coordinator can use it together with others.
    pub(crate) fn reaches_dedicated_shards(&self, node: &NodeView) -> bool {
        node.dedicated_databases().next().is_some() && self.allows_cross_shard()
    }

    /// Redirects the cancellation of a blocking wait to the shard of the selected database.
    pub(crate) fn name_database(&self, body: &mut ForwardBody, node: &NodeView) {
        if let ForwardBody::Read(Query::Leave { slot, .. }) = body
            && self.dedicated_shard(node).is_some()
        {
            *slot = Unsplittable::Database(self.database).slot();
        }
    }
}

/// Why a MOVE, COPY or SWAPDB cannot work, as far as this node knows. The shard of slot 0 checks this too.
#[cold]
pub(crate) fn refusal_between_databases(ctx: &CommandContext<'_>, words: &[Bytes]) -> Option<&'static str> {
    // A retry under ONCE (the exactly-once wrapper) must get the first answer, which only the shard has.
    if ctx.once().is_some() {
        return None;
    }
    let real = |word: &Bytes| {
        let shown = u8::try_from(parse_i64(word)?).ok()?;
        (shown < DATABASES).then(|| ctx.routing().numbering.real(shown))
    };
    let (pair, swaps) = match &*databases_of(&mut words.to_vec()) {
        [to] => ([ctx.routing().database, real(to)?], false),
        [one, other] => ([real(one)?, real(other)?], true),
        _ => return None,
    };
    if pair[0] == pair[1] {
        None
    } else if !ctx.routing().reaches_dedicated_shards(ctx.node)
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

/// The requests with which FLUSHALL empties databases 1 to 15, and with `with_sharded` also database 0. `None` if
/// no database has a dedicated shard.
pub(crate) fn flushes(node: &NodeView, stream: u64, with_sharded: bool) -> Option<Vec<Part>> {
    let dedicated = node.dedicated();
    if dedicated == UnsplittableSet::NONE {
        return None;
    }
    let part = |database, step| Part::routed(Request::of_node(database, Work::Single(step)), node, stream);
    let rest = Step::internal(Internal::FlushTheRest, [dedicated.0.to_string().into()]);
    let rest = part(if with_sharded { 0 } else { SHARED_DATABASE }, rest);
    let flush = |database| {
        part(
            database,
            Step::command(Vec::new(), vec!["flushdb".into()], Access::Write),
        )
    };
    let flushes = dedicated.databases().map(flush);
    Some([rest].into_iter().chain(flushes).collect())
}
