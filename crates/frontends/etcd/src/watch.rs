//! A stream of etcd's Watch service: creates and cancels watches, sends their events, and reports progress.
//!
//! Its one task does all that in turn. So a report of progress, which promises that all earlier events were sent, cannot
//! overtake any.
//!
//! The `Subscription` finds the watches' events, and a `Spool` buffers a response that may be too large for memory.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures_util::FutureExt;
use prost::Message;
use quorate_acl::Table;
use quorate_api::etcd::Call;
use quorate_model_etcd::messages::etcd::{
    EventType, FilterType, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_model_etcd::messages::inner::EventsQuery;
use quorate_model_etcd::{Error, Keys};
use quorate_tikv::transport::Spool;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::{Code, Status};

use crate::exchange::{Requests, Responses};
use crate::session::Session;
use crate::subscription::{Batch, Subscription};

/// The id in a response that is about no watch, or about all.
const NO_WATCH: i64 = -1;
/// The number of the field `events` in a `WatchResponse`.
const EVENTS: u32 = 11;
/// The most watches of a stream that have ended, and that the client has not cancelled.
const ENDED_MAX: usize = 100_000;
/// Requests that have arrived together share a read of the revision, up to about this size.
const TOGETHER_BYTES: usize = 16 << 10;

struct Stream<'a, 'b> {
    session: &'a Session,
    /// For the watches that `session` was allowed to create. As on etcd, they outlast a change of the password.
    lasting: &'a Session,
    responses: Responses<'b>,
    subscription: Subscription<'a>,
    /// The watches by their ids in the subscription, and those ids by the client's. As in etcd, a watch that a
    /// compaction has ended keeps the client's id until the client cancels it too.
    watches: HashMap<u64, Watch>,
    by_watch_id: BTreeMap<i64, u64>,
    next_watch_id: i64,
    /// The highest revision that a response has had.
    revision: i64,
    /// The client has asked for progress, and waits for at least this revision.
    awaited: Option<i64>,
    /// The users by whose rules the watches were allowed.
    users: Arc<Table>,
}

struct Watch {
    /// With the id that the watch has got.
    request: WatchCreateRequest,
    /// Whether it has had events since the last periodic report.
    had_events: bool,
}

pub(crate) async fn serve<'a>(
    session: &'a Session,
    mut requests: Requests,
    responses: Responses<'a>,
) -> Result<(), Status> {
    if let Some(status) = &session.failed_login {
        return refuse_all(session, requests, responses, reason(status.clone())?).await;
    }
    let (lasting, mut leader_lost) = (&session.lasting()?, pin!(session.leader_lost()));
    let mut stream = Stream {
        session,
        lasting,
        responses,
        subscription: Subscription::new(lasting),
        watches: HashMap::new(),
        by_watch_id: BTreeMap::new(),
        next_watch_id: 0,
        revision: 0,
        awaited: None,
        users: session.server.node.users(),
    };
    let period = session.server.options.progress_interval;
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut feed_revision, mut has_requests) = (session.tenant.feed().revision.subscribe(), true);
    loop {
        // A random choice would keep the simulator from replaying a seed.
        tokio::select! {
            biased;
            status = stream.responses.cancelled() => return Err(status),
            status = &mut leader_lost => return Err(status),
            // The watches live on when the client closes its side.
            request = requests.next(), if has_requests => {
                let (mut together, mut bytes, mut next) = (Vec::new(), 0, Some(request));
                while let Some(request) = next.transpose()? {
                    has_requests = request.is_some();
                    bytes += request.as_ref().map_or(0, WatchRequest::encoded_len) + 1;
                    together.extend(request);
                    next = (has_requests && bytes < TOGETHER_BYTES).then(|| requests.next().now_or_never()).flatten();
                }
                stream.take_all(together).await?;
                // Endless requests must not starve the events.
                if let Some(id) = stream.subscription.ready().now_or_never() {
                    stream.deliver(id?).await?;
                }
            }
            _ = ticks.tick() => stream.report_quiet_watches().await?,
            id = stream.subscription.ready() => stream.deliver(id?).await?,
            _ = feed_revision.changed(), if stream.awaited.is_some() => {}
        }
        stream.report_progress().await?;
    }
}

/// Serves the stream of a client that has no user.
async fn refuse_all(
    session: &Session,
    mut requests: Requests,
    mut responses: Responses<'_>,
    reason: String,
) -> Result<(), Status> {
    while let Some(WatchRequest { create_request, .. }) = requests.next().await? {
        if create_request.is_some() {
            responses
                .send(session, refusal(session, 0, reason.clone()))
                .await?;
        }
    }
    Ok(())
}

/// The response for a watch that is not created.
fn refusal(session: &Session, revision: i64, cancel_reason: String) -> WatchResponse {
    WatchResponse {
        header: session.header(revision),
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason,
        ..WatchResponse::default()
    }
}

/// The reason for cancelling a watch whose client may not have it. Go's client parses this form, and may log in again.
fn reason(status: Status) -> Result<String, Status> {
    match status.code() {
        code @ (Code::PermissionDenied
        | Code::Unauthenticated
        | Code::InvalidArgument
        | Code::ResourceExhausted) => Ok(format!("rpc error: code = {code:?} desc = {}", status.message())),
        _ => Err(status),
    }
}

fn keys_of(request: &WatchCreateRequest) -> (Bytes, Bytes) {
    (request.key.clone(), request.range_end.clone())
}

impl Stream<'_, '_> {
    fn response(&mut self, watch_id: i64, revision: i64) -> WatchResponse {
        self.revision = self.revision.max(revision);
        WatchResponse {
            header: self.session.header(revision),
            watch_id,
            ..WatchResponse::default()
        }
    }

    async fn send(&mut self, response: WatchResponse) -> Result<(), Status> {
        self.responses.send(self.session, response).await
    }

    async fn take_all(&mut self, mut requests: Vec<WatchRequest>) -> Result<(), Status> {
        let mut keys = Vec::new();
        for create in requests
            .iter_mut()
            .filter_map(|request| request.create_request.as_mut())
        {
            if create.key.is_empty() {
                create.key = vec![0].into();
            }
            keys.push(keys_of(create));
        }
        let revision =
            match requests.iter().all(|request| request.cancel_request.is_some()) && keys.is_empty() {
                true => self.session.tenant.told_revision.load(Relaxed),
                false => self.subscription.read_revision().await?,
            };
        let are_allowed = keys.is_empty() || self.session.call(Call::MayRead(keys)).await.is_ok();
        for request in requests {
            self.take(request, revision, are_allowed).await?;
        }
        Ok(())
    }

    /// `revision` was read after the request had arrived. Unless `is_allowed`, its permissions are yet to be checked.
    async fn take(&mut self, request: WatchRequest, revision: i64, is_allowed: bool) -> Result<(), Status> {
        if let Some(create) = request.create_request {
            if let Err(cancel_reason) = self.create(create, revision, is_allowed).await? {
                self.send(refusal(self.session, revision, cancel_reason)).await?;
            }
        } else if let Some(cancel) = request.cancel_request {
            if let Some(id) = self.by_watch_id.remove(&cancel.watch_id) {
                let response = WatchResponse {
                    watch_id: cancel.watch_id,
                    ..self.end(id, revision)
                };
                self.send(response).await?;
            }
        } else if request.progress_request.is_some() && !self.watches.is_empty() {
            // A report would make the client resume a watch before its start.
            if self
                .watches
                .values()
                .all(|watch| watch.request.start_revision <= revision + 1)
            {
                self.awaited = Some(revision);
            }
        }
        Ok(())
    }

    /// The inner error is why the watch is refused. The stream goes on after that.
    async fn create(
        &mut self,
        mut request: WatchCreateRequest,
        revision: i64,
        is_allowed: bool,
    ) -> Result<Result<(), String>, Status> {
        if request.start_revision < 0 {
            return Ok(Err(Error::Compacted.to_string()));
        }
        // The list may repeat them any number of times.
        let filters = [FilterType::NOPUT, FilterType::NODELETE].into_iter();
        request.filters = filters
            .filter(|filter| request.filters.contains(filter))
            .collect();
        if !is_allowed && let Err(status) = self.session.call(Call::MayRead(vec![keys_of(&request)])).await {
            return Ok(Err(reason(status)?));
        }
        if matches!(Keys::of(&request.key, &request.range_end), Keys::Between(start, end) if end <= start) {
            return Ok(Err("mvcc: watcher range is empty".into()));
        } else if self.by_watch_id.len() - self.watches.len() >= ENDED_MAX {
            return Ok(Err(
                "quorate: the stream has too many ended watches that are not cancelled".into(),
            ));
        } else if request.watch_id == 0 {
            while self.by_watch_id.contains_key(&self.next_watch_id) {
                self.next_watch_id += 1;
            }
            request.watch_id = self.next_watch_id;
            self.next_watch_id += 1;
        } else if self.by_watch_id.contains_key(&request.watch_id) {
            return Ok(Err("mvcc: duplicate watch ID provided on the WatchStream".into()));
        }
        // A slice would keep the whole request, and in JSON all requests of the stream.
        (request.key, request.range_end) = (request.key.to_vec().into(), request.range_end.to_vec().into());
        let query = EventsQuery {
            key: request.key.clone(),
            range_end: request.range_end.clone(),
            revision: if request.start_revision > 0 {
                request.start_revision
            } else {
                revision + 1
            },
            prev_kv: request.prev_kv,
            ..EventsQuery::default()
        };
        let id = match self.subscription.add(query, revision) {
            Ok(id) => id,
            Err(status) => return Ok(Err(reason(status)?)),
        };
        let response = self.response(request.watch_id, revision);
        self.by_watch_id.insert(request.watch_id, id);
        self.watches.insert(
            id,
            Watch {
                request,
                had_events: false,
            },
        );
        self.send(WatchResponse {
            created: true,
            ..response
        })
        .await
        .map(Ok)
    }

    /// Removes a watch, and returns the response that says so.
    fn end(&mut self, id: u64, revision: i64) -> WatchResponse {
        let watch_id = self
            .watches
            .remove(&id)
            .map_or(NO_WATCH, |watch| watch.request.watch_id);
        self.subscription.remove(id);
        WatchResponse {
            canceled: true,
            ..self.response(watch_id, revision)
        }
    }

    /// Cancels the watches that the client's user may no longer have. Recent events are sent without a call in its name.
    async fn check_permissions(&mut self) -> Result<(), Status> {
        let users = self.session.server.node.users();
        if Arc::ptr_eq(&std::mem::replace(&mut self.users, Arc::clone(&users)), &users) {
            return Ok(());
        }
        for id in Vec::from_iter(self.watches.keys().copied()) {
            let keys = vec![keys_of(&self.watches[&id].request)];
            if let Err(status) = self.lasting.call(Call::MayRead(keys)).await {
                let response = WatchResponse {
                    cancel_reason: reason(status)?,
                    ..self.end(id, self.revision)
                };
                self.send(response).await?;
            }
        }
        Ok(())
    }

    /// Sends the next events of a watch. A revision is never divided, unless the client takes fragments.
    async fn deliver(&mut self, id: u64) -> Result<(), Status> {
        let (mut spool, mut bytes) = (Spool::new(&self.session.budget), 0);
        loop {
            let batch = self.subscription.read(id).await;
            self.check_permissions().await?;
            let Some(watch) = self.watches.get_mut(&id) else {
                return Ok(());
            };
            let (events, revision, is_cut) = match batch? {
                Batch::Events {
                    events,
                    revision,
                    is_cut,
                } => (events, revision, is_cut),
                Batch::Compacted(compact_revision) => {
                    let response = WatchResponse {
                        compact_revision,
                        ..self.end(id, 0)
                    };
                    return self.send(response).await;
                }
            };
            let WatchCreateRequest {
                watch_id,
                fragment,
                ref filters,
                ..
            } = watch.request;
            let [no_put, no_delete] =
                [FilterType::NOPUT, FilterType::NODELETE].map(|filter| filters.contains(&filter));
            let is_wanted = |kind| {
                if kind == EventType::DELETE {
                    !no_delete
                } else {
                    !no_put
                }
            };
            watch.had_events |= events.iter().any(|event| is_wanted(event.r#type));
            for event in events.into_iter().filter(|event| is_wanted(event.r#type)) {
                let event_bytes = event.encoded_len() + 1;
                if fragment
                    && bytes > 0
                    && bytes + event_bytes > self.session.server.options.request_bytes_max
                {
                    let response = WatchResponse {
                        fragment,
                        ..self.response(watch_id, revision)
                    };
                    let full = std::mem::replace(&mut spool, Spool::new(&self.session.budget));
                    self.send_events(full, response).await?;
                    bytes = 0;
                }
                spool.field(EVENTS, &event).await?;
                bytes += event_bytes;
            }
            match (is_cut, bytes) {
                (true, _) => {}
                (false, 0) => return Ok(()),
                (false, _) => {
                    let response = self.response(watch_id, revision);
                    return self.send_events(spool, response).await;
                }
            }
        }
    }

    async fn send_events(&mut self, mut events: Spool, rest: WatchResponse) -> Result<(), Status> {
        events.write(&rest.encode_to_vec()).await?;
        self.responses.send(self.session, events.finish()?).await
    }

    /// Answers a request for progress, once all watches have had the events up to its time.
    async fn report_progress(&mut self) -> Result<(), Status> {
        if let Some(awaited) = self.awaited
            && let Some(revision) = self
                .subscription
                .caught_up_to()
                .filter(|revision| *revision >= awaited)
        {
            self.awaited = None;
            let response = self.response(NO_WATCH, revision);
            self.send(response).await?;
        }
        Ok(())
    }

    /// Tells the revision to the watches that have asked for that, and have had no events for a period.
    async fn report_quiet_watches(&mut self) -> Result<(), Status> {
        let is_quiet =
            |watch: &mut Watch| watch.request.progress_notify && !std::mem::take(&mut watch.had_events);
        let quiet = self
            .watches
            .iter_mut()
            .filter_map(|(id, watch)| is_quiet(watch).then_some((*id, watch.request.watch_id)));
        for (id, watch_id) in Vec::from_iter(quiet) {
            let revision = self.session.tenant.feed().caught_up_to(id);
            if let Some(revision) = revision {
                let response = self.response(watch_id, revision);
                self.send(response).await?;
            }
        }
        Ok(())
    }
}
