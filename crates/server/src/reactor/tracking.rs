//! Client-side caching (CLIENT TRACKING): sends invalidations to the clients that have read a changed key.

use bytes::Bytes;
use quorate_redis_shard::RedisInput;
use quorate_resp::{ClientContext, ClientSession, Invalidation, Redirect, TrackingPendingAction};
use quorate_store::RequestId;

use super::Reactor;
use crate::run::RunError;

impl Reactor {
    pub(super) fn run_tracking_action(&mut self, action: TrackingPendingAction) -> Result<(), RunError> {
        match action {
            TrackingPendingAction::Find { id, client } => {
                self.on_worker(0, move |first| first.find_target(id, client))
            }
            TrackingPendingAction::Begin { id, prefixes } => {
                self.trackers.add(ClientSession::connection_of(id), prefixes);
                self.store
                    .handle(self.times, RedisInput::Tracking(self.trackers.prefixes()).into())?;
                self.confirm(id)
            }
            TrackingPendingAction::Read { connection, keys } => {
                for key in keys {
                    if let Some(largest) = self.trackers.read(connection, &key) {
                        self.invalidate(largest, None);
                    }
                }
                Ok(())
            }
            TrackingPendingAction::Pass {
                connection,
                to,
                invalidation,
            } => {
                let worker = self.connections.worker_of(to.connection);
                self.on_worker(worker, move |worker| {
                    worker.pass_invalidation(connection, to, &invalidation)
                })
            }
            TrackingPendingAction::End { connection } => self.end_tracking(connection),
        }
    }

    /// Tracks the keys that a script has read for a client, if that client belongs to this worker.
    pub(super) fn track_for(&mut self, client: u64, keys: Vec<Bytes>) -> Result<(), RunError> {
        let place = self.connections.place_of_number(client);
        match place.and_then(|at| self.connections.get(at)?.session.as_target()) {
            Some(Redirect { connection, .. }) => {
                self.run_tracking_action(TrackingPendingAction::Read { connection, keys })
            }
            None => Ok(()),
        }
    }

    /// Invalidates keys that a write has changed. `by` is the write's request, for NOLOOP.
    pub(super) fn invalidate_keys(&mut self, keys: &[Bytes], by: Option<RequestId>) {
        let writer = by
            .filter(|id| *id < crate::calls::FIRST_ID)
            .map(ClientSession::connection_of);
        let skipped = writer.filter(|writer| {
            self.session_of(*writer)
                .is_some_and(ClientSession::skips_own_writes)
        });
        for key in keys {
            for reader in self.trackers.take_readers(key, skipped) {
                self.invalidate(reader, Some(std::slice::from_ref(key)));
            }
        }
        for (connection, keys) in self.trackers.broadcast(keys) {
            if Some(connection) != skipped {
                self.invalidate(connection, Some(&keys));
            }
        }
    }

    /// Tells all tracking clients to drop their caches. Their keys stay tracked, because node-redis caches a reply that
    /// arrives together with this message.
    pub(super) fn invalidate_all(&mut self) {
        for connection in self.trackers.all() {
            self.invalidate(connection, None);
        }
    }

    pub(super) fn forget_closed_trackers(&mut self) -> Result<(), RunError> {
        for connection in self.trackers.all() {
            if self.connections.place_of(connection).is_none() {
                self.end_tracking(connection)?;
            }
        }
        Ok(())
    }

    fn end_tracking(&mut self, connection: u32) -> Result<(), RunError> {
        self.trackers.remove(connection);
        Ok(self
            .store
            .handle(self.times, RedisInput::Tracking(self.trackers.prefixes()).into())?)
    }

    fn invalidate(&mut self, connection: u32, keys: Option<&[Bytes]>) {
        self.push_to(connection, |session, context| {
            session.invalidate(keys, &context.node.access)
        });
    }

    /// Searches this worker and the following ones for the target client of a REDIRECT.
    fn find_target(&mut self, id: RequestId, client: u64) -> Result<(), RunError> {
        let place = self.connections.place_of_number(client);
        let found = place.and_then(|at| self.connections.get(at)?.session.as_target());
        let next = self.worker().number + 1;
        if found.is_none() && next < self.worker().count {
            return self.on_worker(next, move |next| next.find_target(id, client));
        }
        self.on_worker(self.worker_of(id), move |worker| {
            worker.complete(id, |session, context| {
                session.complete_redirect(id, found);
                session.process(context);
            });
            Ok(())
        })
    }

    fn pass_invalidation(
        &mut self,
        from: u32,
        to: Redirect,
        invalidation: &Invalidation,
    ) -> Result<(), RunError> {
        if self.session_of(to.connection).and_then(ClientSession::as_target) == Some(to) {
            self.push_to(to.connection, |session, _| session.take_redirected(invalidation));
            return Ok(());
        }
        self.on_worker(self.connections.worker_of(from), move |worker| {
            worker.push_to(from, |session, _| session.break_redirect(to));
            Ok(())
        })
    }

    fn session_of(&mut self, connection: u32) -> Option<&ClientSession> {
        let at = self.connections.place_of(connection)?;
        Some(&self.connections.get(at)?.session)
    }

    /// Lets a session push a message to its client, and closes the connection if its output is full.
    fn push_to(
        &mut self,
        connection: u32,
        push: impl FnOnce(&mut ClientSession, &ClientContext<'_>) -> bool,
    ) {
        let Some(at) = self.connections.place_of(connection) else {
            return;
        };
        let mut has_capacity = true;
        self.with_session(at, |session, context| has_capacity = push(session, context));
        if has_capacity {
            self.connections.count_message(at, self.poller.registry());
        } else {
            self.cut_off(at);
        }
    }
}
