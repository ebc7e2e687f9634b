//! Chooses the node that is named to a TiKV client as the leader of the placement driver (PD). The client then sends all
//! its requests for timestamps there.
//!
//! Any node can play that part, and normally names itself. But applications usually share one list of addresses, and the
//! Go client goes on to ask the first of all members. So a node that already serves many clients names the others in turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use quorate_proto::KeySpace;
use quorate_storage::StoreId;

use crate::map::Map;

/// From this many streams of timestamps on, a node shares new clients with the others.
const STREAMS_ALONE: usize = 8;

/// The clients that use this node as their PD.
#[derive(Debug, Default)]
pub(crate) struct PdClients {
    /// Has a clone for each open stream of timestamps.
    streams: Arc<()>,
    turns: AtomicUsize,
}

impl PdClients {
    /// Counts a stream of timestamps until the result is dropped.
    pub(crate) fn count_stream(&self) -> Arc<()> {
        Arc::clone(&self.streams)
    }

    /// The node to name on a connection that was last told `before`. Clients reconnect when the leader changes, so it stays
    /// while it is up.
    pub(crate) fn leader(&self, map: &Map, space: KeySpace, before: Option<StoreId>) -> StoreId {
        let serves = |store: &StoreId| map.address(*store, space).is_some() && map.stores[store].is_up;
        before.filter(serves).unwrap_or_else(|| {
            let stores = Vec::from_iter(map.stores.keys().copied().filter(serves));
            if Arc::strong_count(&self.streams) <= STREAMS_ALONE || stores.is_empty() {
                return map.own;
            }
            stores[self.turns.fetch_add(1, Relaxed) % stores.len()]
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::Reach;

    #[test]
    fn a_busy_node_names_those_that_are_up_in_turn_and_keeps_to_its_choice() {
        let reach = |store| Reach {
            addresses: [(KeySpace::Txn, format!("node{store}:1"))].into(),
            is_up: store != 3,
        };
        let stores = (1..=4).map(|store| (StoreId(store), reach(store))).collect();
        let (map, clients) = (Map::new(1, StoreId(2), stores, Vec::new()), PdClients::default());
        let named = |before: [Option<u64>; 3]| {
            before.map(|before| clients.leader(&map, KeySpace::Txn, before.map(StoreId)).0)
        };
        let mut streams = Vec::from_iter((1..STREAMS_ALONE).map(|_| clients.count_stream()));
        assert_eq!(named([None, Some(3), Some(4)]), [2, 2, 4]);
        streams.push(clients.count_stream());
        assert_eq!(named([None; 3]), [1, 2, 4]);
        assert_eq!(named([Some(2), Some(2), Some(3)]), [2, 2, 1]);
        streams.pop();
        assert_eq!(named([None; 3]), [2; 3]);
    }
}
