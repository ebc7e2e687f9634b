//! How far this store is from its peers, measured by the Raft heartbeats of the shards that it leads.
//!
//! A follower echoes a heartbeat's send time at once, without waiting for its disk. Queues and busy reactors only ever
//! add to the time, so the shortest recent one is the distance. A hibernating shard sends no heartbeats, and the last
//! figure stays.

use std::collections::BTreeMap;

use quorate_storage::StoreId;

use crate::workers::notes::RoundTrip;

/// The round trip is the shortest of the current and the previous period of this many microseconds.
const PERIOD_US: u64 = 2_000_000;

/// The round trips to one peer.
#[derive(Clone, Copy, Debug)]
struct Peer {
    period_began_us: u64,
    current_us: u64,
    previous_us: u64,
}

/// The round trips that one worker has measured.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips(BTreeMap<StoreId, Peer>);

impl RoundTrips {
    /// Records that a peer has echoed this send time.
    pub(crate) fn echoed(&mut self, store: StoreId, sent_us: u64, now_us: u64) {
        let trip_us = now_us.saturating_sub(sent_us);
        let first = Peer {
            period_began_us: now_us,
            current_us: trip_us,
            previous_us: trip_us,
        };
        let peer = self.0.entry(store).or_insert(first);
        *peer = match now_us.saturating_sub(peer.period_began_us) / PERIOD_US {
            0 => Peer {
                current_us: peer.current_us.min(trip_us),
                ..*peer
            },
            1 => Peer {
                previous_us: peer.current_us,
                ..first
            },
            _ => first,
        };
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = RoundTrip> + '_ {
        self.0.iter().map(|(store, peer)| RoundTrip {
            to: *store,
            took_us: peer.current_us.min(peer.previous_us),
            measured_us: peer.period_began_us,
        })
    }
}
