//! The fast path for Redis reads at a shard's leader: answers a read at once from the applied state.
//!
//! It gives up if the read must wait for a lock or an earlier write, finds an expired key, or needs more than the stored
//! keys. The caller then takes the ordinary path, in `leader`.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use quorate_model_common::panics::contain;
use quorate_model_redis::scripts::scripted_read;
use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime, watches};
use quorate_proto::{Answer, Query, RunIn};
use quorate_storage::engine::View;
use quorate_store::redis_hooks::{Interception, ShardState};

use crate::replica::Redis;

impl Redis {
    /// See [`ShardModel::read_at_once`](quorate_store::redis_hooks::ShardModel::read_at_once).
    #[inline]
    pub(crate) fn read_now(
        &mut self,
        view: &dyn View,
        shard: &ShardState<'_>,
        wall_ms: u64,
        query: &Query,
        counts: &mut KeyCounts,
    ) -> Option<Answer> {
        let must_wait = self.sequencer.interception(shard, query, false) != Interception::No
            || self
                .sequencer
                .logged_write(query, shard.applied.index)
                .is_some_and(|index| index.min(shard.last_taken()) > shard.applied.index);
        match query {
            _ if must_wait => None,
            Query::Run(_) | Query::RunIn(_) => Self::read_commands(view, shard, wall_ms, query, counts),
            _ => Self::read_key(view, shard, wall_ms, query, counts),
        }
    }

    /// Answers a simple read. Returns `None` for any other read, for an expired key that must be removed first (T2),
    /// and on an error or panic. The caller then takes the ordinary path, which handles these cases.
    #[inline]
    fn read_key(
        view: &dyn View,
        shard: &ShardState<'_>,
        wall_ms: u64,
        query: &Query,
        total: &mut KeyCounts,
    ) -> Option<Answer> {
        let (Query::Get { key }
        | Query::Exists { key }
        | Query::StrLen { key }
        | Query::GetRange { key, .. }
        | Query::Deadline { key }) = query
        else {
            return None;
        };
        if key.len() > quorate_proto::limits::current().key {
            return None;
        }
        let time = ReadTime {
            shard_ms: shard.applied.stamp_ms,
            wall_ms,
        };
        let mut counts = KeyCounts::default();
        let Ok(Read::Answer(answer)) =
            contain(|| kv::query_counting(view, shard.descriptor.spaces(), time, query, &mut counts))
        else {
            return None;
        };
        *total += counts;
        Some(answer)
    }

    /// Like [`Self::read_key`], for commands that travel as their words. Also returns `None` for a WATCH, a script,
    /// and a reply that is long enough to be sent in parts.
    fn read_commands(
        view: &dyn View,
        shard: &ShardState<'_>,
        wall_ms: u64,
        query: &Query,
        total: &mut KeyCounts,
    ) -> Option<Answer> {
        let (Query::Run(run) | Query::RunIn(RunIn { run, .. })) = query else {
            return None;
        };
        let needs_leader = watches::asked(query).is_some() || scripted_read(query).is_some();
        if needs_leader
            || run
                .keys
                .iter()
                .any(|key| key.len() > quorate_proto::limits::current().key)
        {
            return None;
        }
        let (spaces, mut counts) = (shard.descriptor.spaces(), KeyCounts::default());
        let time = ReadTime {
            shard_ms: shard.applied.stamp_ms,
            wall_ms,
        };
        let answer = match contain(|| kv::part(view, spaces, time, query, None)).ok()? {
            Some(part) if part.next.is_some() => return None,
            Some(part) => {
                counts = part.counts;
                Answer::Reply(part.tokens)
            }
            None => match contain(|| kv::query_counting(view, spaces, time, query, &mut counts)).ok()? {
                Read::Answer(answer) => answer,
                Read::ExpiredByWall { .. } => return None,
            },
        };
        *total += counts;
        Some(answer)
    }
}
