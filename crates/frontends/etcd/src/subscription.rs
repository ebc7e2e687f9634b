//! Gets the events for etcd's watches. A `Subscription` has the watches of one call. One async task for each key space polls
//! the shard's leader for new events, and puts them into the *feed*, which all watches of that key space on this node share.
//! A watch that needs older events than the feed has reads them from the shard.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_api::ordered::ReadFrom;
use quorate_model_etcd::messages::etcd::Event;
use quorate_model_etcd::messages::inner::{EventsPage, EventsQuery};
use quorate_model_etcd::{Error, Read};
use quorate_tikv::transport::Kept;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tonic::Status;

use crate::errors;
use crate::feed::{Backlog, Waker};
use crate::session::Session;
use crate::tenant::Slot;

pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Some watches. Dropping this removes them.
pub(crate) struct Subscription<'a> {
    session: &'a Session,
    /// Each with its place among the node's watches, and the memory of its keys.
    ids: BTreeMap<u64, (Slot, Kept)>,
    waker: Waker,
    behind: mpsc::UnboundedReceiver<u64>,
    /// Changes with each poll that finds no leader, or no key space.
    is_deleted: watch::Receiver<bool>,
}

/// The next events of a watch.
pub(crate) enum Batch {
    Events {
        events: Vec<Event>,
        /// The key space's revision.
        revision: i64,
        /// Whether the last revision goes on in the next batch, which the caller must then read at once.
        is_cut: bool,
    },
    /// They are gone, because the history before this revision is compacted.
    Compacted(i64),
}

impl<'a> Subscription<'a> {
    pub(crate) fn new(session: &'a Session) -> Self {
        let (waker, behind) = mpsc::unbounded_channel();
        let is_deleted = session.tenant.feed().is_deleted.subscribe();
        Self {
            session,
            ids: BTreeMap::new(),
            waker,
            behind,
            is_deleted,
        }
    }

    /// The key space's present revision. This fails while the key space refuses clients.
    pub(crate) async fn read_revision(&self) -> Result<i64, Status> {
        let query = EventsQuery {
            revision: i64::MAX,
            ..EventsQuery::default()
        };
        let page: EventsPage = self
            .session
            .as_node()
            .read_in_any_case(Read::Events(query))
            .await?;
        Ok(page.state.unwrap_or_default().revision)
    }

    /// Adds a watch, and returns its id. `revision` is what a read of its keys has just shown.
    pub(crate) fn add(&mut self, query: EventsQuery, revision: i64) -> Result<u64, Status> {
        let kept = self
            .session
            .budget
            .keep(query.key.len() + query.range_end.len())?;
        let slot = self
            .session
            .tenant
            .watches
            .take()
            .ok_or_else(errors::too_many_requests)?;
        let (id, must_poll) = self
            .session
            .tenant
            .feed()
            .add(query, revision, self.waker.clone());
        if must_poll {
            // The poll may outlive this connection.
            tokio::spawn(poll(Session {
                slot: Default::default(),
                needs_leader: false,
                ..self.session.as_node()
            }));
        }
        self.ids.insert(id, (slot, kept));
        Ok(id)
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.ids.remove(&id);
        self.session.tenant.feed().remove(id);
    }

    /// Waits for a watch that may have events, which must then be [read](Self::read). Fails if the call is to end. This is
    /// cancel-safe.
    pub(crate) async fn ready(&mut self) -> Result<u64, Status> {
        loop {
            tokio::select! {
                biased;
                // The shutdown comes first, or a stream that always has events would never notice it.
                status = self.session.stopping() => return Err(status),
                Some(id) = self.behind.recv() => if self.ids.contains_key(&id) { return Ok(id) },
                _ = self.is_deleted.changed() => if *self.is_deleted.borrow() {
                    return Err(errors::refusal(Error::UnknownKeySpace));
                } else if self.session.needs_leader {
                    return Err(errors::no_leader());
                },
            }
        }
    }

    pub(crate) async fn read(&self, id: u64) -> Result<Batch, Status> {
        let backlog = self.session.tenant.feed().backlog(id);
        let query = match backlog.expect("the feed polls while it has a watch") {
            Backlog::Recent(events, revision) => {
                return Ok(Batch::Events {
                    events,
                    revision,
                    is_cut: false,
                });
            }
            Backlog::Stored(query) => query,
        };
        let wanted = query.revision;
        let page: EventsPage = self.session.read_in_any_case(Read::Events(query)).await?;
        let state = page.state.unwrap_or_default();
        if page.next_revision == 0 {
            return Ok(Batch::Compacted(state.first_event()));
        } else if state.revision < wanted {
            // The feed has seen events that the local replica lacks, and no majority answers.
            sleep(RETRY_PAUSE).await;
        }
        self.session
            .tenant
            .feed()
            .advance(id, (page.next_revision, page.next_position));
        Ok(Batch::Events {
            events: page.events,
            revision: state.revision,
            is_cut: page.next_position > 0,
        })
    }

    /// The revision up to which all watches have had their events, if none has had a later one.
    pub(crate) fn caught_up_to(&self) -> Option<i64> {
        let feed = self.session.tenant.feed();
        self.ids
            .keys()
            .try_fold(None, |_, id| feed.caught_up_to(*id).map(Some))?
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let mut feed = self.session.tenant.feed();
        self.ids.keys().for_each(|id| feed.remove(*id));
    }
}

/// Polls the leader, which holds the read until there is a write. A follower would learn of a commit only with the next
/// heartbeat, and one that is cut off would stay silent.
async fn poll(session: Session) {
    let next_poll = || session.tenant.feed().next_poll();
    let polls = &session.server.polls;
    polls.fetch_add(1, Relaxed);
    while let Some(query) = next_poll() {
        match session.read(Read::Events(query), ReadFrom::Leader).await {
            Ok(page) => session.tenant.feed().polled(page, polls.load(Relaxed)),
            Err(status) => {
                let is_deleted = errors::is(&status, Error::UnknownKeySpace);
                if is_deleted || errors::is_outage(&status) {
                    session.tenant.feed().is_deleted.send_replace(is_deleted);
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }
    polls.fetch_sub(1, Relaxed);
}
