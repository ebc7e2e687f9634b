//! The fast path for GET and similar reads of one key, which need only the applied state.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use quorate_model_common::panics::contain;
use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime};
use quorate_proto::{Answer, Query};
use quorate_storage::engine::View;

use crate::model::context::ShardState;
use crate::model::services::Services;
use crate::time::Times;

impl Services {
    /// Answers a simple read. Returns `None` for any other read, for an expired key that must be removed first (T2),
    /// and on an error or panic. The caller then takes the ordinary path, which handles these cases.
    #[inline]
    pub(crate) fn read_key(
        &mut self,
        view: &dyn View,
        shard: &ShardState<'_>,
        times: Times,
        query: &Query,
    ) -> Option<Answer> {
        let (Query::Get { key }
        | Query::Exists { key }
        | Query::StrLen { key }
        | Query::GetRange { key, .. }
        | Query::Deadline { key }) = query
        else {
            return None;
        };
        if key.len() > kv::KEY_BYTES_MAX {
            return None;
        }
        let time = ReadTime {
            shard_ms: shard.applied.stamp_ms,
            wall_ms: times.wall_ms,
        };
        let mut counts = KeyCounts::default();
        let Ok(Read::Answer(answer)) =
            contain(|| kv::query_counting(view, shard.descriptor.spaces(), time, query, &mut counts))
        else {
            return None;
        };
        self.key_counts += counts;
        Some(answer)
    }
}
