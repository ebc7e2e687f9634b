//! The rows of a snapshot that its installation reads. The engine may have moved them to the disk by then (J5).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::{Space, sessions};
use quorate_proto::SessionTotals;
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, Pair, Pairs, View};

use crate::model::rsm::CONTROLLER;
use crate::model::unsplittables;

/// Two rows of a shard with data, and all of the controller's, which keeps its state in memory anyway.
#[derive(Default)]
pub(crate) struct Excerpt(BTreeMap<Bytes, Bytes>);

impl Excerpt {
    /// Takes what it needs of a chunk that is staged in `space`.
    pub(super) fn add(&mut self, shard: ShardId, space: Space, pairs: &[Pair]) {
        let (totals, _) = sessions::totals_record(space, &SessionTotals::default());
        let given_away = unsplittables::row_of_given_away(space);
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
