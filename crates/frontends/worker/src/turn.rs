//! The order of the steps in a turn: one iteration of a worker's event loop.
//!
//! A turn sends Raft's appends for new writes. It then applies the entries that are committed, which a quorum has synced
//! already, and replies to their clients. Only then does it write the new entries to its own log, once for all shards
//! (group commit), so that neither the followers nor those clients wait for this sync.

use quorate_proto::Unsent;
use quorate_redis_shard::RedisStore as _;
use quorate_storage::StoreId;
use quorate_store::Input;

use crate::driver::Driver;
use crate::slice::TimeSlice;
use crate::{messages, sessions, tracking};

/// Whether a turn has something to do without new input. Every queue that a turn drains must be listed here, or on a quiet
/// node its contents would wait for the next tick.
#[inline]
pub fn has_work(driver: &mut impl Driver) -> bool {
    let store = driver.store();
    store.has_work()
        || !store.effects().is_empty()
        || !store.for_clients().is_empty()
        || !driver.clients().postponed.is_empty()
        || driver.clients().has_unsubmitted()
}

/// Runs the store and writes the log, until the store has no more work.
#[inline]
pub fn turn<D: Driver>(driver: &mut D) -> Result<(), D::Error> {
    if driver.clients().has_unsubmitted() {
        sessions::submit_requests(driver)?;
    }
    loop {
        work(driver)?;
        if !driver.write_log()? && !driver.store().has_work() {
            break;
        }
    }
    driver.update_view();
    let version = driver.store().routes_version();
    if driver.clients().routes_version != version {
        driver.clients().routes_version = version;
        messages::end_moved_subscriptions(driver);
        sessions::submit_requests(driver)?;
        driver.send();
    }
    begin_jobs(driver)
}

/// The part of a turn that need not wait for the log. A driver that takes more input before it writes the log calls it again.
pub fn work<D: Driver>(driver: &mut D) -> Result<(), D::Error> {
    let mut slice = TimeSlice::default();
    while driver.store().has_work() {
        let times = driver.times();
        driver.store().advance(times)?;
        // Followers handle the appends while this node applies.
        driver.send();
        driver.apply()?;
        sessions::reply(driver, &mut slice)?;
    }
    driver.follow_users()?;
    driver.send();
    while let Some(message) = driver.store().effects().panics.pop() {
        driver.report_panic(message)?;
    }
    if !driver.store().effects().tasks.is_empty() {
        driver.begin_scripts()?;
    }
    sessions::deliver(driver)?;
    sessions::reply(driver, &mut slice)?;
    driver.update_addresses()?;
    // A session that got a reply may have made its next request, which must not wait for this node's sync.
    driver.send();
    let closed = driver.flush();
    if !closed.is_empty() {
        for (connection, topic) in closed {
            messages::subscribe(driver, connection, topic, false)?;
        }
        driver.send();
    }
    begin_jobs(driver)
}

#[inline]
fn begin_jobs<D: Driver>(driver: &mut D) -> Result<(), D::Error> {
    if driver.store().effects().jobs.is_empty() {
        return Ok(());
    }
    driver.begin_jobs()
}

/// Ticks the store. `unsent` lists this worker's messages that still wait for a link which is making progress, each with the
/// store that it is for, so that they do not count as lost.
pub fn tick<D: Driver>(driver: &mut D, unsent: &[(StoreId, Unsent)]) -> Result<(), D::Error> {
    tracking::forget_closed(driver)?;
    let times = driver.times();
    for (to, unsent) in unsent {
        driver.store().still_sending(times, *to, *unsent);
    }
    driver.handle(Input::Tick)
}
