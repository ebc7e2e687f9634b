//! Connects a worker's sessions (the states of its Redis connections) to its store (its shard replicas): runs the sessions,
//! submits their requests, and brings them the outcomes. `at` is a connection's index in the driver's table.

use std::sync::Arc;

use quorate_proto::ForwardBody;
use quorate_redis_shard::{Notice, RedisInput, RedisStore as _};
use quorate_resp::{ClientSession, PendingAction, describe_audience};
use quorate_store::ClientRequest;

use crate::driver::Driver;
use crate::slice::TimeSlice;
use crate::{messages, tracking};

/// Lets a session parse commands and hands their requests to the store, a few at a time, so that immediate replies are
/// delivered before further requests are made. If the session is still paused afterwards, the driver calls this again in its
/// next iteration.
///
/// A GET or SET whose shard this worker leads usually makes no request: it reaches the store within `session.process`,
/// through `FastPath`.
pub fn process<D: Driver>(driver: &mut D, at: usize) -> Result<(), D::Error> {
    let mut slice = TimeSlice::default();
    loop {
        driver.with_session(at, |session, context| session.process(context));
        submit_requests(driver)?;
        let is_over = match driver.session(at) {
            Some(session) if session.has_slice() => slice.is_over_for_encoding(driver.clock_us()),
            Some(session) if session.paused() => slice.is_over(driver.clock_us()),
            _ => true,
        };
        if is_over {
            return Ok(());
        }
        reply(driver, &mut TimeSlice::default())?;
    }
}

/// Hands the sessions' requests to the store, and runs their pending actions and node commands, until none are left.
pub fn submit_requests<D: Driver>(driver: &mut D) -> Result<(), D::Error> {
    loop {
        // Subscriptions go first, because a PUBLISH must count those that precede it in its pipeline.
        let actions = &mut driver.clients().pending_actions;
        if !actions.is_empty() {
            let is_subscription =
                |action: &mut PendingAction| matches!(action, PendingAction::Subscription { .. });
            for action in Vec::from_iter(actions.extract_if(.., is_subscription)) {
                run_action(driver, action)?;
            }
        }
        if !driver.clients().requests.is_empty() {
            let mut requests = std::mem::take(&mut driver.clients().requests);
            for request in requests.drain(..) {
                let bytes_max = answer_limit(driver, &request);
                driver.submit(request, bytes_max)?;
            }
            debug_assert!(driver.clients().requests.is_empty(), "submitting runs no session");
            driver.clients().requests = requests;
        }
        if !driver.clients().has_actions() {
            return Ok(());
        }
        for action in std::mem::take(&mut driver.clients().pending_actions) {
            run_action(driver, action)?;
        }
        for command in std::mem::take(&mut driver.clients().node_commands) {
            driver.run_node_command(&command)?;
        }
    }
}

/// The size limit for a request's answer, if it is a read that can be deferred.
fn answer_limit(driver: &mut impl Driver, request: &ClientRequest) -> Option<u32> {
    if !matches!(request.body, ForwardBody::Read(_)) {
        return None;
    }
    let at = driver.place_of(ClientSession::connection_of(request.id))?;
    driver.session(at)?.answer_limit_for(request.id)
}

/// Carries out work that a session cannot do by itself.
#[inline(never)]
fn run_action<D: Driver>(driver: &mut D, action: PendingAction) -> Result<(), D::Error> {
    match action {
        PendingAction::Subscription {
            connection,
            topic,
            is_on,
        } => messages::subscribe(driver, connection, topic, is_on),
        PendingAction::Audience { id, args } => {
            let audience = Arc::clone(driver.store().audience());
            driver.complete(id, |session, context| {
                session.complete_pending_action(id, |writer| describe_audience(&audience, &args, writer));
                session.process(context);
            });
            Ok(())
        }
        PendingAction::KeyEvents { id, events } => {
            driver.handle(RedisInput::KeyEvents(events).into())?;
            driver.update_view();
            messages::confirm(driver, id)
        }
        PendingAction::Confirm { id } => messages::confirm(driver, id),
        PendingAction::Tracking(action) => tracking::run_action(driver, action),
        other => driver.run_action(other),
    }
}

/// Delivers the store's replies, until the time slice is used up.
#[inline]
pub fn reply<D: Driver>(driver: &mut D, slice: &mut TimeSlice) -> Result<(), D::Error> {
    if has_replies(driver) {
        bring_replies(driver, slice)
    } else {
        Ok(())
    }
}

#[inline]
fn has_replies(driver: &mut impl Driver) -> bool {
    let effects = driver.store().effects();
    !effects.replies.is_empty() || !effects.deferred.is_empty()
}

#[inline(never)]
fn bring_replies<D: Driver>(driver: &mut D, slice: &mut TimeSlice) -> Result<(), D::Error> {
    while has_replies(driver) {
        // Deferrals go first, because the replies may already include the answers to these reads.
        if !driver.store().effects().deferred.is_empty() {
            for read in std::mem::take(&mut driver.store().effects().deferred) {
                driver.defer(read);
            }
        }
        if slice.is_over(driver.clock_us()) {
            let replies = std::mem::take(&mut driver.store().effects().replies);
            driver.clients().postponed.extend(replies);
            break;
        }
        // The sessions continue with further commands, which need current permissions.
        driver.follow_users()?;
        // Messages go first: a client that publishes to itself may unsubscribe as soon as it has the reply.
        deliver(driver)?;
        let empty = std::mem::take(&mut driver.clients().replies);
        let mut replies = std::mem::replace(&mut driver.store().effects().replies, empty);
        for (id, outcome) in replies.drain(..) {
            driver.answer(id, outcome)?;
        }
        driver.clients().replies = replies;
        // The replies may have let sessions go on, which then make new requests.
        submit_requests(driver)?;
    }
    Ok(())
}

/// Delivers the store's notices and published messages. Notices go first, so that no subscriber gets a message that follows a
/// gap.
#[inline]
pub(crate) fn deliver<D: Driver>(driver: &mut D) -> Result<(), D::Error> {
    if driver.store().for_clients().is_empty() {
        return Ok(());
    }
    while !driver.store().for_clients().notices.is_empty() {
        deliver_notices(driver)?;
    }
    if !driver.store().for_clients().published.is_empty() {
        messages::deliver_published(driver);
    }
    Ok(())
}

#[inline(never)]
fn deliver_notices<D: Driver>(driver: &mut D) -> Result<(), D::Error> {
    let notices = std::mem::take(&mut driver.store().for_clients().notices);
    driver.observe_notices(&notices);
    for notice in notices {
        match notice {
            Notice::KeysChanged { keys, by } => tracking::invalidate_keys(driver, &keys, by),
            Notice::KeysRead { client, keys } => tracking::track_for(driver, client, &keys),
            Notice::AllChanged => tracking::invalidate_all(driver),
            Notice::MessagesLost => {
                let places = driver.places();
                messages::close_subscribers(driver, places);
            }
        }
    }
    // Invalidations with REDIRECT leave pending actions.
    submit_requests(driver)
}
