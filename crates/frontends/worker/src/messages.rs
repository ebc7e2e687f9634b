//! Pub/sub delivery: sends published messages and keyspace notifications to this worker's subscribers. A
//! *worker* is one of a node's event loops. Its *store* runs its shards and collects the cluster's messages,
//! along with *notices*, for example that some were lost. A *session* is a connection's state, and its
//! *place* (`at`) its index in the table of the *driver*: the server or the simulator.
//!
//! Redis has no way to tell a subscriber that it has missed a message, so a subscriber that may have missed one is
//! disconnected.
//!
//! Codes such as E11 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{Answer, Publication, Topic, TopicKind};
use quorate_redis_shard::{RedisInput, RedisStore as _};
use quorate_resp::{ClientSession, Message, Numbering, is_sentinel_channel};
use quorate_store::{ClientOutcome, RequestId};

use crate::driver::Driver;

/// Which subscribers get a message.
#[derive(Clone, Copy)]
enum Recipients {
    All,
    /// Only sessions with this numbering of databases (see `redis_mode`). The channel of a keyspace notification
    /// contains the database's number.
    Counting(Numbering),
}

/// Starts or ends a subscription, and tells the store the topic's new subscriber count.
pub(crate) fn subscribe<D: Driver>(
    driver: &mut D,
    connection: u32,
    topic: Topic,
    is_on: bool,
) -> Result<(), D::Error> {
    // The Sentinel port has channels of its own, of which the cluster need not know.
    if is_sentinel(driver, connection) {
        return Ok(());
    }
    // Deliver the waiting messages first: the store has checked their order only for the existing subscribers (E11).
    if is_on && driver.store().for_clients().notices.is_empty() {
        deliver_published(driver);
    }
    let count = driver.clients().subscribers.set(connection, &topic, is_on);
    driver.handle(RedisInput::Subscribers { topic, count }.into())
}

fn is_sentinel(driver: &mut impl Driver, connection: u32) -> bool {
    let session = driver.place_of(connection).and_then(|at| driver.session(at));
    session.is_some_and(|session| session.is_sentinel())
}

/// Asks the store to answer request `id` once the cluster knows this worker's subscriptions and tracking so far.
pub(crate) fn confirm<D: Driver>(driver: &mut D, id: RequestId) -> Result<(), D::Error> {
    if is_sentinel(driver, ClientSession::connection_of(id)) {
        let confirmed = ClientOutcome::Done(Answer::Ok);
        driver.store().effects().replies.push((id, confirmed));
        return Ok(());
    }
    driver.handle(RedisInput::Confirm(id).into())?;
    driver.send();
    Ok(())
}

/// Ends the sharded subscriptions of cluster mode whose slots have moved to another node (E14).
#[inline(never)]
pub(crate) fn end_moved_subscriptions(driver: &mut impl Driver) {
    for at in driver.places() {
        if !driver.session(at).is_some_and(|session| session.follows_slots()) {
            continue;
        }
        let mut has_capacity = true;
        driver.with_session(at, |session, context| {
            has_capacity = session.leave_moved_slots(context.node)
        });
        if !has_capacity {
            driver.close_slow_reader(at);
        }
    }
}

/// Delivers the messages that wait in the store.
#[inline(never)]
pub(crate) fn deliver_published(driver: &mut impl Driver) {
    let all = std::mem::take(&mut driver.store().for_clients().published);
    driver.observe_messages(&all);
    if driver.clients().subscribers.is_empty() {
        return;
    }
    let events = driver.store().key_events();
    for delivery in all {
        let published = &delivery.published;
        // A late message goes only to subscriptions that are older than it (E3).
        let until_ms = if published.is_late {
            published.wall_ms
        } else {
            u64::MAX
        };
        for publication in &published.publications {
            match publication {
                // Sessions refuse to publish these, but a script can, and would forge an event of Sentinel.
                Publication::Message { channel, .. } if is_sentinel_channel(channel) => {}
                Publication::Message {
                    channel,
                    is_sharded,
                    payload,
                } => {
                    let (kind, patterns) = if *is_sharded {
                        (TopicKind::Sharded, &[][..])
                    } else {
                        (TopicKind::Channel, delivery.patterns_of(channel))
                    };
                    let name = channel.clone();
                    let topics = (Topic { kind, name }, patterns);
                    deliver_on(driver, topics, payload, until_ms, Recipients::All);
                }
                // The store has dealt with these.
                Publication::Read { .. } | Publication::Overdue(_) => {}
                Publication::KeyEvent { .. } | Publication::FieldEvent { .. } => {
                    for notification in publication.notifications(events) {
                        let payload = notification.payload();
                        for numbering in [Numbering::CLUSTER, Numbering::SINGLE] {
                            let name = notification.channel(numbering.shown(notification.database));
                            let (kind, name) = (TopicKind::Channel, Bytes::from(name));
                            let patterns = delivery.patterns_of(&name);
                            let to = Recipients::Counting(numbering);
                            deliver_on(driver, (Topic { kind, name }, patterns), &payload, until_ms, to);
                        }
                    }
                }
            }
        }
    }
}

/// Delivers a message of the node itself to this worker's subscribers of a channel. No pattern gets it: an application that
/// listens to `*` expects only its own messages.
pub fn announce(driver: &mut impl Driver, channel: &'static str, payload: &[u8]) {
    let (kind, name) = (TopicKind::Channel, channel.into());
    let topics = (Topic { kind, name }, &[][..]);
    deliver_on(driver, topics, payload, u64::MAX, Recipients::All);
}

/// Delivers a message to the subscribers of a channel and of the patterns that match it. Closes those that cannot take it,
/// or for which it may be too old.
fn deliver_on(
    driver: &mut impl Driver,
    (channel, patterns): (Topic, &[Bytes]),
    payload: &[u8],
    until_ms: u64,
    to: Recipients,
) {
    let (mut clogged, mut in_doubt) = (Vec::new(), Vec::new());
    // The table cannot change meanwhile: closed connections leave it only after `Driver::flush`.
    let table = std::mem::take(&mut driver.clients().subscribers);
    for (topic, subscribers) in table.of(&channel, patterns) {
        let message = Message {
            topic,
            channel: &channel.name,
            payload,
            until_ms,
        };
        for id in subscribers {
            let Some(at) = driver.place_of(*id) else {
                continue;
            };
            let Some(session) = driver.session(at) else {
                continue;
            };
            if matches!(to, Recipients::Counting(numbering) if numbering != session.numbering()) {
                continue;
            }
            if session.deliver(message) {
                driver.message_pushed(at);
            } else if session.may_be_too_old(message) {
                in_doubt.push(at);
            } else {
                clogged.push(at);
            }
        }
    }
    driver.clients().subscribers = table;
    clogged.into_iter().for_each(|at| driver.close_slow_reader(at));
    close_subscribers(driver, in_doubt);
}

/// Closes the subscribers among these connections, because they may have missed messages. A closed connection is the only such
/// signal that Redis clients understand (E5).
pub(crate) fn close_subscribers(driver: &mut impl Driver, places: impl IntoIterator<Item = usize>) {
    let subscribes = |at: &usize| {
        let session = driver.session(*at);
        session.is_some_and(|session| session.topics().next().is_some() && !session.is_sentinel())
    };
    let mut places = Vec::from_iter(places.into_iter().filter(subscribes));
    // A connection is listed once for each of its subscriptions that matches a message.
    places.sort_unstable();
    places.dedup();
    if !places.is_empty() {
        driver.close_subscribers(&places);
    }
}
