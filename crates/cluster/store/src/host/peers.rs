//! The table of connected peers. The driver (the server's event loop, or the simulator) owns the sockets; this is what
//! the store knows about them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_storage::StoreId;

use crate::workers::notes::Path;

/// The peers that are connected.
#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    up: BTreeMap<StoreId, PeerLink>,
    /// The connected peers whose `LeaseTiming` differs from this store's.
    other_timing: BTreeSet<StoreId>,
    /// The connected peers that hold upgrades. Only the first worker knows them.
    holding_upgrades: BTreeSet<StoreId>,
    /// How many connections have come up so far, which gives each its number. All workers assign the same numbers,
    /// since they learn of the same connections in the same order.
    links: u64,
}

/// A peer's connection.
#[derive(Clone, Copy, Debug)]
struct PeerLink {
    number: u64,
    since_us: u64,
    version: u16,
    path: Path,
}

impl PeerTable {
    /// Records a new connection to a peer, which replaces any earlier one.
    pub(crate) fn up(
        &mut self,
        store: StoreId,
        path: Path,
        version: u16,
        has_other_timing: bool,
        since_us: u64,
    ) {
        self.down(store);
        self.other_timing.extend(has_other_timing.then_some(store));
        self.links += 1;
        let link = PeerLink {
            number: self.links,
            since_us,
            version,
            path,
        };
        self.up.insert(store, link);
    }
    pub(crate) fn down(&mut self, store: StoreId) {
        self.up.remove(&store);
        self.other_timing.remove(&store);
        self.holding_upgrades.remove(&store);
    }
    pub(crate) fn note_upgrade_hold(&mut self, store: StoreId) {
        self.holding_upgrades.insert(store);
    }
    pub(crate) fn any_holds_upgrades(&self) -> bool {
        !self.holding_upgrades.is_empty()
    }
    pub(crate) fn agree_on_timing(&self) -> bool {
        self.other_timing.is_empty()
    }
    pub(crate) fn all_up(&self) -> impl Iterator<Item = StoreId> + '_ {
        self.up.keys().copied()
    }
    /// The peers that are connected without a relay.
    pub(crate) fn all_direct(&self) -> impl Iterator<Item = StoreId> + '_ {
        let direct = self.up.iter().filter(|(_, link)| link.path == Path::Direct);
        direct.map(|(store, _)| *store)
    }
    pub(crate) fn is_up(&self, store: StoreId) -> bool {
        self.up.contains_key(&store)
    }
    /// The number of a peer's connection; `None` if it is not connected. Comparing it with an earlier number shows
    /// whether the peer has reconnected, in which case messages may have been lost.
    pub(crate) fn link(&self, store: StoreId) -> Option<u64> {
        self.up.get(&store).map(|link| link.number)
    }

    /// Whether a peer is connected, and each worker has a connection of its own to it.
    pub(crate) fn has_worker_links(&self, store: StoreId) -> bool {
        let link = self.up.get(&store);
        link.is_some_and(|link| link.path == Path::Direct)
    }

    /// The protocol version of a peer's connection; `None` if it is not connected.
    pub(crate) fn version(&self, store: StoreId) -> Option<u16> {
        self.up.get(&store).map(|link| link.version)
    }
    /// Microseconds for which a peer has been connected; zero if it is not.
    pub(crate) fn up_for_us(&self, store: StoreId, now_us: u64) -> u64 {
        self.up
            .get(&store)
            .map_or(0, |link| now_us.saturating_sub(link.since_us))
    }
}
