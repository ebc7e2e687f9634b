//! Scatter-gather over all nodes, for CLIENT LIST, KILL, UNBLOCK and PAUSE, MONITOR, FUNCTION STATS, and surveys (hot
//! keys, slow commands, health, whether a node may stop).
//!
//! A node has several *workers* (event loops). The first one sends a numbered question to each node and collects the
//! answers until a deadline. Within a node, the question passes from worker to worker.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::{Done, Failed, Fault, Field, Survey};
use quorate_proto::{ClientsMessage, ClientsQuery, PeerMessage, Seen, StopReport, Subject};
use quorate_resp::{ClientSession, Pause, write_field};
use quorate_storage::StoreId;
use quorate_store::RequestId;
use quorate_worker::Driver as _;

use super::Reactor;
use crate::calls;
use crate::run::RunError;

/// How many client ids each store has; see `first_client_id`.
const IDS_PER_STORE: u64 = 1_000_000_000_000;

/// The size limit for one node's client list, and for all partial results that wait for other nodes.
const BYTES_MAX: usize = 32 << 20;
/// The most questions that a node has in progress.
const OPEN_MAX: usize = 64;
/// How long a node that has reserved its stop counts as stopped, unless its process ends earlier.
const RESERVATION_US: u64 = 30_000_000;

const RESERVE_STOP: ClientsQuery = ClientsQuery::Survey(Subject::Stop { reserves: true });

/// The questions that this node has in progress, by number.
#[derive(Default)]
pub(super) struct ClientLists {
    open: BTreeMap<u64, Question>,
    last: u64,
    /// When the reservation of this node's stop ends.
    reserved_until_us: u64,
}

impl ClientLists {
    /// Whether other nodes must count this one as stopped. That holds as soon as it asks for a reservation, so that of
    /// two nodes that ask at once, at least one sees the other.
    fn is_about_to_stop(&self, now_us: u64) -> bool {
        now_us < self.reserved_until_us || self.open.values().any(|open| open.query == RESERVE_STOP)
    }
}

struct Question {
    id: RequestId,
    query: ClientsQuery,
    awaited: BTreeSet<StoreId>,
    lines: String,
    survey: Survey,
    until_us: u64,
}

/// The base of a store's client ids. It encodes the store id (as far as 63 bits allow), so a client id is unique in the
/// cluster.
pub(super) fn first_client_id(store: StoreId) -> u64 {
    store.0 % 1_000_000 * IDS_PER_STORE
}

/// Whether a question gets a partial answer if some nodes stay silent. These questions are asked precisely when
/// something is wrong.
fn allows_partial_answer(query: &ClientsQuery) -> bool {
    matches!(
        query,
        ClientsQuery::Monitor | ClientsQuery::Survey(_) | ClientsQuery::RunningFunction
    )
}

impl Reactor {
    /// Starts a question for a session or a typed call of this worker.
    pub(super) fn ask_about_clients(
        &mut self,
        id: RequestId,
        query: ClientsQuery,
        is_for_all_nodes: bool,
    ) -> Result<(), RunError> {
        if query == ClientsQuery::Monitor {
            self.monitors
                .add(ClientSession::connection_of(id), is_for_all_nodes);
        }
        self.on_worker(0, move |first| first.open_question(id, &query, is_for_all_nodes))
    }

    /// The stores to send a question to. Disconnected stores are left out.
    pub(super) fn stores_to_ask(&self, is_for_all_nodes: bool) -> BTreeSet<StoreId> {
        let view = self.view.view();
        let others = view.stores.iter().filter(|store| is_for_all_nodes && store.up);
        others.map(|store| store.id).chain([view.store]).collect()
    }

    fn open_question(
        &mut self,
        id: RequestId,
        query: &ClientsQuery,
        is_for_all_nodes: bool,
    ) -> Result<(), RunError> {
        if self.client_lists.open.len() >= OPEN_MAX {
            // The monitor's worker asks for the feeds again within a second anyway.
            // FUNCTION STATS can do without the running function.
            if matches!(query, ClientsQuery::Monitor | ClientsQuery::RunningFunction) {
                return self.give_lines(id, query.clone(), String::new());
            }
            let text = "ERR too many cluster-wide client queries are in progress; try again";
            return self.end_question(id, Err(Fault::Refused.because(text)));
        }
        let only = match query {
            ClientsQuery::Unblock { client, .. } => Some(*client),
            ClientsQuery::Kill { filter, .. } => filter.id,
            _ => None,
        };
        let mut awaited = self.stores_to_ask(is_for_all_nodes);
        if let Some(client) = only {
            awaited.retain(|store| {
                *store == self.store.id() || first_client_id(*store) == client - client % IDS_PER_STORE
            });
        }
        // A partial answer must come before the asker gives up.
        let timeout_ms = self.config.request_timeout_ms / if allows_partial_answer(query) { 4 } else { 1 };
        // Derived from the clock, so that an answer meant for this node's previous process matches no question.
        let number = (self.client_lists.last + 1).max(self.times.wall_ms * 1000);
        let question = Question {
            id,
            query: query.clone(),
            awaited: awaited.clone(),
            lines: String::new(),
            survey: Survey::default(),
            until_us: self.times.mono_us + u64::from(timeout_ms) * 1000,
        };
        self.client_lists.last = number;
        self.client_lists.open.insert(number, question);
        for store in awaited {
            let query = query.clone();
            self.tell_about_clients(store, ClientsMessage::Ask { number, query })?;
        }
        Ok(())
    }

    pub(super) fn tell_about_clients(
        &mut self,
        to: StoreId,
        message: ClientsMessage,
    ) -> Result<(), RunError> {
        if to == self.store.id() {
            return self.hear_about_clients(to, message);
        }
        self.store
            .effects()
            .sends
            .push((to, PeerMessage::Clients(Box::new(message))));
        self.send();
        Ok(())
    }

    pub(super) fn hear_about_clients(
        &mut self,
        from: StoreId,
        message: ClientsMessage,
    ) -> Result<(), RunError> {
        match message {
            ClientsMessage::Ask {
                number,
                query: ClientsQuery::Monitor,
            } => {
                self.feed(from);
                self.tell_about_clients(
                    from,
                    ClientsMessage::Found {
                        number,
                        lines: Some(Bytes::new()),
                    },
                )
            }
            ClientsMessage::Ask {
                number,
                query: ClientsQuery::Survey(subject),
            } => {
                let diagnosis = &self.view.view().diagnosis;
                let seen = match subject {
                    Subject::SlowCommands => Seen::SlowCommands(diagnosis.slow_commands()),
                    Subject::HotKeys => Seen::HotKeys(diagnosis.hot_keys(self.times.wall_ms)),
                    Subject::Health => {
                        let report =
                            self.publisher
                                .health_report(&self.config, self.view.view(), self.times.wall_ms);
                        Seen::Health(serde_json::to_vec(&report).unwrap_or_default().into())
                    }
                    Subject::EtcdWatches => Seen::EtcdWatches(self.publisher.etcd_watches()),
                    Subject::Stop { .. } => return self.report_for_stop((from, number), Box::default()),
                };
                self.tell_about_clients(from, ClientsMessage::Report { number, seen })
            }
            ClientsMessage::Ask {
                number,
                query: ClientsQuery::RunningFunction,
            } => {
                let line = self.view.view().diagnosis.running_function(self.times.wall_ms);
                self.tell_about_clients(
                    from,
                    ClientsMessage::Found {
                        number,
                        lines: Some(line.into()),
                    },
                )
            }
            ClientsMessage::Ask { number, query } => self.find_clients((from, number), query, String::new()),
            ClientsMessage::Found { number, lines } => self.take_lines(from, number, lines),
            ClientsMessage::Report { number, seen } => {
                if let Some(question) = self.client_lists.open.get_mut(&number) {
                    question.survey.add(from, seen);
                }
                self.take_lines(from, number, Some(Bytes::new()))
            }
            ClientsMessage::Feed(feed) => self.show_feed(from, feed),
        }
    }

    /// Adds this worker's replicas to the report, and passes it to the next worker. The first worker sends the result.
    fn report_for_stop(
        &mut self,
        (asker, number): (StoreId, u64),
        mut report: Box<StopReport>,
    ) -> Result<(), RunError> {
        self.store.report_for_stop(asker, &mut report);
        let next = self.worker().number + 1;
        if next < self.worker().count {
            return self.on_worker(next, move |next| next.report_for_stop((asker, number), report));
        }
        self.on_worker(0, move |first| {
            report.is_stopping |= first.client_lists.is_about_to_stop(first.times.mono_us);
            let seen = Seen::Stop(report);
            first.tell_about_clients(asker, ClientsMessage::Report { number, seen })
        })
    }

    /// Adds this worker's matching clients to the list, and passes it to the next worker. The first worker sends the
    /// result.
    fn find_clients(
        &mut self,
        (asker, number): (StoreId, u64),
        query: ClientsQuery,
        mut lines: String,
    ) -> Result<(), RunError> {
        let places = match query {
            ClientsQuery::Unblock { client, .. } => self
                .connections
                .place_of_number(client)
                .map_or(0..0, |at| at..at + 1),
            ClientsQuery::Pause { ms, stops_reads } => {
                let until_us = self.times.mono_us.saturating_add(ms.saturating_mul(1000));
                self.view.set_pause(Some(
                    Pause {
                        until_us,
                        stops_reads,
                    }
                    .after(self.view.view().pause),
                ));
                0..0
            }
            ClientsQuery::Unpause => {
                self.end_pause();
                0..0
            }
            _ => self.connections.places(),
        };
        // A client that kills itself still gets its reply. Other victims are closed at once, since they may not be
        // reading.
        let kills_all_but = match &query {
            ClientsQuery::Kill { filter, .. } => Some(self.connections.place_of_number(filter.asker)),
            ClientsQuery::Matching { killer, .. } => {
                killer.map(|killer| self.connections.place_of_number(killer))
            }
            _ => None,
        };
        for at in places {
            let before = lines.len();
            if before <= BYTES_MAX {
                self.with_session(at, |session, context| {
                    lines.extend(session.answer(&query, context))
                });
            }
            if lines.len() > before && kills_all_but.is_some_and(|asker| asker != Some(at)) {
                self.connections.close(at, self.poller.registry());
            }
        }
        let next = self.worker().number + 1;
        if next < self.worker().count {
            return self.on_worker(next, move |next| next.find_clients((asker, number), query, lines));
        }
        let lines = (lines.len() <= BYTES_MAX).then(|| lines.into());
        self.on_worker(0, move |first| {
            first.tell_about_clients(asker, ClientsMessage::Found { number, lines })
        })
    }

    fn end_pause(&mut self) {
        self.view.set_pause(None);
        self.connections.resume_if(ClientSession::release);
    }

    fn take_lines(&mut self, from: StoreId, number: u64, lines: Option<Bytes>) -> Result<(), RunError> {
        let open = &mut self.client_lists.open;
        let held: usize = open.values().map(|question| question.lines.len()).sum();
        let Some(mut question) = open.remove(&number) else {
            return Ok(());
        };
        let is_list = matches!(
            question.query,
            ClientsQuery::List { .. } | ClientsQuery::Matching { killer: None, .. }
        );
        let Some(lines) = lines.filter(|lines| !is_list || held + lines.len() <= BYTES_MAX) else {
            return self.end_pending_action(question.id, |writer| {
                writer.error(b"ERR the lists of clients are longer than 32 MiB; ask by TYPE or ID")
            });
        };
        if question.awaited.remove(&from) {
            question.lines.push_str(&String::from_utf8_lossy(&lines));
        }
        if !question.awaited.is_empty() {
            open.insert(number, question);
            return Ok(());
        }
        self.answer_question(question)
    }

    fn answer_question(&mut self, question: Question) -> Result<(), RunError> {
        let Question {
            id,
            query,
            lines,
            survey,
            ..
        } = question;
        let ClientsQuery::Survey(subject) = query else {
            return self.give_lines(id, query, lines);
        };
        let view = self.view.view();
        if query == RESERVE_STOP && survey.allows_stop(view.store) {
            tracing::info!("this node may stop; other nodes count it as stopped for 30 s");
            self.client_lists.reserved_until_us = self.times.mono_us + RESERVATION_US;
        }
        let listed = survey.list(
            subject,
            view.store,
            view.stores.iter().map(|store| store.id),
            self.view.all_routes(),
        );
        self.end_question(id, Ok(listed))
    }

    /// Sends the lines of the nodes to the session that asked.
    fn give_lines(&mut self, id: RequestId, query: ClientsQuery, lines: String) -> Result<(), RunError> {
        self.on_worker(self.worker_of(id), move |worker| {
            worker.complete(id, |session, context| {
                session.complete_clients(id, &query, &lines, context)
            });
            Ok(())
        })
    }

    /// Sends the result to the typed call or session that asked.
    fn end_question(&mut self, id: RequestId, outcome: Result<Field, Failed>) -> Result<(), RunError> {
        match calls::worker_of(id) {
            Some(worker) => self.on_worker(worker, move |worker| {
                worker.calls.surveyed(id, outcome.map(Done::Listed));
                Ok(())
            }),
            None => self.end_pending_action(id, move |writer| match outcome {
                Ok(listed) => write_field(listed, writer),
                Err(failed) => writer.error(failed.text.as_bytes()),
            }),
        }
    }

    /// Ends the questions that a node has not answered in time, and a pause whose time is over.
    pub(super) fn expire_client_lists(&mut self) -> Result<(), RunError> {
        let now_us = self.times.mono_us;
        if self
            .view
            .view()
            .pause
            .is_some_and(|pause| pause.until_us <= now_us)
        {
            self.end_pause();
        }
        while let Some((&number, _)) = self
            .client_lists
            .open
            .iter()
            .find(|(_, open)| open.until_us <= now_us)
            && let Some(question) = self.client_lists.open.remove(&number)
        {
            if allows_partial_answer(&question.query) {
                self.answer_question(question)?;
            } else {
                let store = question.awaited.first().map_or(0, |store| store.0);
                let text = format!("CLUSTERDOWN store {store} has not answered about its clients");
                self.end_question(question.id, Err(Fault::Unavailable.because(text)))?;
            }
            // The session may have continued with further commands.
            quorate_worker::submit_requests(self)?;
        }
        Ok(())
    }
}
