//! Reads of one key that need nothing but the applied state.

use quorate_model_common::panics::contain;
use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime};
use quorate_proto::{Answer, Query};
use quorate_storage::engine::View;

use crate::model::context::ShardState;
use crate::model::services::Services;
use crate::time::Times;

impl Services {
    /// `None` for any other read, for a key that must be removed first (T2), and if the read fails or panics. The ordinary way then
    /// meets the same, and knows what to do.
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
