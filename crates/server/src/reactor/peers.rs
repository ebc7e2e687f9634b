//! The other nodes: handles their messages, sends to them, and follows their addresses.

use quorate_proto::{Answer, Outcome, PeerMessage, Response};
use quorate_storage::StoreId;
use quorate_storage::engine::Engine;
use quorate_store::{Input, StoreError};
use quorate_transport::{Channel, PeerEvent};

use super::Reactor;
use crate::run::RunError;

/// Responses with a value from this size on use the connection for bulk data.
const BULK_BYTES_MIN: usize = 256 << 10;
/// While more than this waits to be sent on a connection, further ones are held back. A connection with too much
/// waiting is closed, and many clients would lose their answers with it.
const BULK_BYTES_WAITING_MAX: usize = 64 << 20;

impl Reactor {
    pub(super) fn take_peer_events(&mut self) -> Result<(), RunError> {
        let mut events = std::mem::take(&mut self.peer_events);
        for event in events.drain(..) {
            match event {
                PeerEvent::Message { from, message } => {
                    self.store.handle(self.times, Input::Peer { from, message })?;
                }
                PeerEvent::Up {
                    store,
                    client_address,
                    http_address,
                    version,
                    ..
                } => {
                    self.view.peer_up(store, &client_address, &http_address);
                    self.learn_address(store)?;
                    self.store.handle(self.times, Input::PeerUp { store, version })?;
                }
                PeerEvent::Down { store } => {
                    self.view.peer_down(store);
                    self.store.handle(self.times, Input::PeerDown { store })?;
                }
                PeerEvent::Bind { store, incarnation } => {
                    self.store.bind_peer(store, incarnation)?;
                    // The binding must outlive a crash (P7). This is rare, so the reactor may wait for the disk.
                    self.store
                        .engine()
                        .durability()
                        .make_durable()
                        .map_err(StoreError::from)?;
                }
                PeerEvent::Refused {
                    reason, fatal: true, ..
                } => return Err(RunError::Refused(reason)),
                // The transport has logged it.
                PeerEvent::Refused { fatal: false, .. } => {}
            }
        }
        self.peer_events = events;
        Ok(())
    }

    /// Takes over the address that a connected store reports. The store may have moved.
    fn learn_address(&mut self, store: StoreId) -> Result<(), RunError> {
        let Some(address) = self.peers.said_address(store).map(str::to_owned) else {
            return Ok(());
        };
        self.view.peer_moved(store, &address);
        if self.book.learn(store, &address)? {
            tracing::info!(%store, address, "peer address");
            self.peers.set_address(store, Some(&address));
        }
        Ok(())
    }

    /// Takes over the stores and addresses that the controller reports.
    pub(super) fn update_addresses(&mut self) -> Result<(), RunError> {
        let Some(stores) = self.store.effects().stores.take() else {
            return Ok(());
        };
        for record in &stores {
            self.view.update_store(record);
        }
        for (store, address) in self.book.update(&stores)? {
            match &address {
                Some(address) => tracing::info!(%store, address, "peer address"),
                None => tracing::info!(%store, "store removed"),
            }
            self.peers.set_address(store, address.as_deref());
        }
        Ok(())
    }

    pub(super) fn send(&mut self) {
        std::mem::swap(&mut self.sends, &mut self.store.effects().sends);
        if self.sends.is_empty() && self.bulk_responses.is_empty() {
            return;
        }
        for (to, message) in self.sends.drain(..) {
            // A message that cannot be sent counts as lost: Raft repeats its messages, and requests have deadlines.
            let _ = match message {
                // If the bulk connection is down, a snapshot uses the other one. A heartbeat that waits for a chunk
                // does less harm than a lost chunk, which is noticed only after seconds.
                PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck(_) => {
                    self.peers.send(to, Channel::Bulk, &message)
                        || self.peers.send(to, Channel::Raft, &message)
                }
                // Large values use the bulk connection too, because many at once would delay the heartbeats.
                PeerMessage::Response(Response {
                    outcome: Outcome::Done(Answer::Bulk(ref value)),
                    ..
                }) if value.len() >= BULK_BYTES_MIN => {
                    let until_us = self.times.mono_us + u64::from(self.config.request_timeout_ms) * 1000;
                    self.bulk_responses.push((until_us, to, message));
                    continue;
                }
                PeerMessage::Raft(_)
                | PeerMessage::Request(_)
                | PeerMessage::Response(_)
                | PeerMessage::SnapshotRequest(_)
                | PeerMessage::SnapshotReport(_)
                | PeerMessage::TermQuery(_)
                | PeerMessage::TermAnswer(_)
                | PeerMessage::ShardInfo(_)
                | PeerMessage::ShardQuery { .. }
                | PeerMessage::StoreHealth(_)
                | PeerMessage::Heartbeat(_)
                | PeerMessage::HeartbeatAnswer(_)
                | PeerMessage::Survivors(_)
                | PeerMessage::Users(_)
                | PeerMessage::PubSub(_)
                | PeerMessage::Recover(_) => self.peers.send(to, Channel::Raft, &message),
            };
        }
        self.send_bulk_responses();
        self.peers.flush(&mut self.peer_events);
    }

    /// Sends the responses with large values for which their peers have room, oldest first.
    fn send_bulk_responses(&mut self) {
        let now_us = self.times.mono_us;
        let peers = &mut self.peers;
        self.bulk_responses.retain(|(until_us, to, message)| {
            let waiting = [Channel::Bulk, Channel::Raft].map(|channel| peers.pending_bytes(*to, channel));
            if waiting.iter().any(|bytes| *bytes > BULK_BYTES_WAITING_MAX) {
                return now_us < *until_us;
            }
            // As above, one that cannot be sent counts as lost.
            let _ = peers.send(*to, Channel::Bulk, message) || peers.send(*to, Channel::Raft, message);
            false
        });
    }
}
