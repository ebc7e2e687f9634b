//! An in-memory copy of the few rows that are needed to install a snapshot. The received rows are *staged* in the engine,
//! under a new key prefix (*space*). By the installation it may have flushed them, and the event loop must not wait for the
//! disk (J5).
//!
//! Codes such as J5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::{Space, sessions};
use quorate_proto::SessionTotals;
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, Pair, Pairs, View};

use crate::model::Models;
use crate::model::rsm::CONTROLLER;

/// For a data shard, two rows: the totals of its exactly-once sessions, and the list of the databases that have moved to
/// shards of their own. For the controller (the shard that manages the cluster), all rows, since it keeps its state in
/// memory anyway.
#[derive(Default)]
pub(crate) struct Excerpt(BTreeMap<Bytes, Bytes>);

impl Excerpt {
    /// Copies the needed rows from a chunk that is being staged in `space`.
    pub(super) fn add(&mut self, models: Models, shard: ShardId, space: Space, pairs: &[Pair]) {
        let (totals, _) = sessions::totals_record(space, &SessionTotals::default());
        let given_away = models.redis.row_of_given_away(space);
        let needed = pairs
            .iter()
            .filter(|(key, _)| shard == CONTROLLER || *key == totals || *key == given_away);
        self.0.extend(needed.cloned());
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Vec<Pair> {
        let pairs = self
            .0
            .iter()
            .filter(|(key, _)| start <= &key[..] && (end.is_empty() || &key[..] < end));
        pairs.map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

impl View for Excerpt {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        Box::new(self.range(start, end).into_iter().map(Ok))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        Box::new(self.range(start, end).into_iter().rev().map(Ok))
    }
}
