//! Client-side caching (CLIENT TRACKING): sends invalidations to the clients that have read a changed key.
//!
//! With REDIRECT they go to another client of the node, which may belong to another *worker* (event-loop
//! thread). A *session* is a connection's state, and its *place* (`at`) its index in the table of the
//! *driver*: the server or the simulator. The *store*, which runs the worker's shards, reports the changed
//! keys.

use bytes::Bytes;
use quorate_redis_shard::RedisInput;
use quorate_resp::{ClientContext, ClientSession, Invalidation, Redirect, TrackingPendingAction};
use quorate_store::RequestId;

use crate::driver::Driver;
use crate::messages;

/// What one worker tells another about CLIENT TRACKING with REDIRECT.
#[derive(Debug)]
#[allow(missing_docs, reason = "the variants explain their fields")]
pub enum RedirectMessage {
    /// Search this worker and the following ones for the target `client`, which request `id` has named.
    Find { id: RequestId, client: u64 },
    /// The result of that search, for the worker of the request.
    Found { id: RequestId, target: Option<Redirect> },
    /// An invalidation of connection `from`, for the worker of its target.
    Pass {
        from: u32,
        to: Redirect,
        invalidation: Invalidation,
    },
    /// For the worker of connection `from`: its target is gone.
    Broken { from: u32, to: Redirect },
}

pub(crate) fn run_action<D: Driver>(driver: &mut D, action: TrackingPendingAction) -> Result<(), D::Error> {
    match action {
        TrackingPendingAction::Find { id, client } => tell(driver, 0, RedirectMessage::Find { id, client }),
        TrackingPendingAction::Begin { id, prefixes } => {
            (driver.clients().trackers).add(ClientSession::connection_of(id), prefixes);
            report_prefixes(driver)?;
            messages::confirm(driver, id)?;
        }
        TrackingPendingAction::Read { connection, keys } => track(driver, connection, &keys),
        TrackingPendingAction::Pass {
            connection: from,
            to,
            invalidation,
        } => {
            let pass = RedirectMessage::Pass {
                from,
                to,
                invalidation,
            };
            tell(driver, driver.worker_of_connection(to.connection), pass);
        }
        TrackingPendingAction::End { connection } => end_tracking(driver, connection)?,
    }
    Ok(())
}

/// Tells the store which keys this worker's clients may have cached.
fn report_prefixes<D: Driver>(driver: &mut D) -> Result<(), D::Error> {
    let prefixes = driver.clients().trackers.prefixes();
    driver.handle(RedisInput::Tracking(prefixes).into())
}

fn track(driver: &mut impl Driver, connection: u32, keys: &[Bytes]) {
    for key in keys {
        if let Some(largest) = driver.clients().trackers.read(connection, key) {
            invalidate(driver, largest, None);
        }
    }
}

/// Tracks the keys that a script has read for a client, if that client belongs to this worker.
pub(crate) fn track_for(driver: &mut impl Driver, client: u64, keys: &[Bytes]) {
    if let Some(Redirect { connection, .. }) = target_at(driver, driver.place_of_client(client)) {
        track(driver, connection, keys);
    }
}

/// Invalidates keys that a write has changed. `by` is the write's request, for NOLOOP.
pub(crate) fn invalidate_keys<D: Driver>(driver: &mut D, keys: &[Bytes], by: Option<RequestId>) {
    let skipped = by.and_then(D::connection_of).filter(|writer| {
        let session = driver.place_of(*writer).and_then(|at| driver.session(at));
        session.is_some_and(|session| session.skips_own_writes())
    });
    for key in keys {
        for reader in driver.clients().trackers.take_readers(key, skipped) {
            invalidate(driver, reader, Some(std::slice::from_ref(key)));
        }
    }
    for (connection, keys) in driver.clients().trackers.broadcast(keys) {
        if Some(connection) != skipped {
            invalidate(driver, connection, Some(&keys));
        }
    }
}

/// Tells all tracking clients to drop their caches. Their keys stay tracked, because node-redis caches a reply that
/// arrives together with this message.
pub(crate) fn invalidate_all(driver: &mut impl Driver) {
    for connection in driver.clients().trackers.all() {
        invalidate(driver, connection, None);
    }
}

/// Removes the connections that were closed from the table.
pub(crate) fn forget_closed<D: Driver>(driver: &mut D) -> Result<(), D::Error> {
    for connection in driver.clients().trackers.all() {
        if driver.place_of(connection).is_none() {
            end_tracking(driver, connection)?;
        }
    }
    Ok(())
}

fn end_tracking<D: Driver>(driver: &mut D, connection: u32) -> Result<(), D::Error> {
    driver.clients().trackers.remove(connection);
    report_prefixes(driver)
}

/// Invalidates these keys in a client's cache, or with `None` the whole cache.
fn invalidate(driver: &mut impl Driver, connection: u32, keys: Option<&[Bytes]>) {
    push_to(driver, connection, |session, context| {
        session.invalidate(keys, &context.node.access)
    });
}

/// Gives a message to a worker: at once if it is this one.
fn tell(driver: &mut impl Driver, worker: usize, message: RedirectMessage) {
    if worker == driver.store().worker().number {
        receive_redirect(driver, message);
    } else {
        driver.send_redirect(worker, message);
    }
}

/// Takes a message of [`Driver::send_redirect`].
pub fn receive_redirect(driver: &mut impl Driver, message: RedirectMessage) {
    match message {
        RedirectMessage::Find { id, client } => {
            let target = target_at(driver, driver.place_of_client(client));
            let worker = driver.store().worker();
            if target.is_none() && worker.number + 1 < worker.count {
                return tell(driver, worker.number + 1, message);
            }
            let asker = driver.worker_of_connection(ClientSession::connection_of(id));
            tell(driver, asker, RedirectMessage::Found { id, target });
        }
        RedirectMessage::Found { id, target } => driver.complete(id, |session, context| {
            session.complete_redirect(id, target);
            session.process(context);
        }),
        RedirectMessage::Pass {
            from,
            to,
            invalidation,
        } => {
            if target_at(driver, driver.place_of(to.connection)) == Some(to) {
                push_to(driver, to.connection, |session, _| {
                    session.take_redirected(&invalidation)
                });
            } else {
                let worker = driver.worker_of_connection(from);
                tell(driver, worker, RedirectMessage::Broken { from, to });
            }
        }
        RedirectMessage::Broken { from, to } => {
            push_to(driver, from, |session, _| session.break_redirect(to))
        }
    }
}

fn target_at(driver: &mut impl Driver, at: Option<usize>) -> Option<Redirect> {
    driver.session(at?)?.as_target()
}

/// Lets a session push a message to its client, and closes the connection if its output is full.
fn push_to(
    driver: &mut impl Driver,
    connection: u32,
    push: impl FnOnce(&mut ClientSession, &ClientContext<'_>) -> bool,
) {
    let Some(at) = driver.place_of(connection) else {
        return;
    };
    let mut has_capacity = true;
    driver.with_session(at, |session, context| has_capacity = push(session, context));
    if has_capacity {
        driver.message_pushed(at);
    } else {
        driver.close_slow_reader(at);
    }
}
