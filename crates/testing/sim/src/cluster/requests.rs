//! A small Redis client for workloads that describe operations as `ClientRequest`s. It sends a request's commands on a
//! simulated connection, and turns the reply into an outcome (see `translation`).
//!
//! Checkers find a write in the log by its seed, but a session draws a new seed for each attempt. This module therefore
//! also records which seed a session gave to which write, and which writes it has gathered (see `gathered`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_client_core::resp::Reply;
use quorate_model_redis::scripts::gathered;
use quorate_proto::{ForwardBody, Op, Run, UnknownReason};
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, RequestId, RouteMode};

use super::translation::{self, Expected, Words};
use super::turn::Connection;
use crate::violation::Violation;

/// The outcome of a request whose connection was lost.
pub(crate) const CONNECTION_LOST: ClientOutcome = ClientOutcome::Unknown(UnknownReason::ConnectionLost);

/// Requests with equal routes share a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Route {
    pub(super) node: usize,
    pub(super) stream: u64,
    pub(super) database: u8,
    pub(super) redirects: bool,
}

impl Route {
    pub(super) fn mode(self) -> RouteMode {
        if self.redirects {
            RouteMode::Redirect
        } else {
            RouteMode::Proxy
        }
    }
}

/// A reply that has not come yet.
enum Awaited {
    /// The reply to `SELECT` or `READONLY`. It must succeed, or later commands would not do what the client expects.
    Setting,
    /// The reply to a command before `EXEC`. It is ignored, because the reply to `EXEC` repeats a refusal.
    Queued,
    Outcome {
        id: RequestId,
        expected: Expected,
        write: Option<Op>,
    },
}

struct Pipeline {
    route: Route,
    reads_from_followers: bool,
    awaited: VecDeque<Awaited>,
    /// The client has been told that the connection is lost. The session may still run what it has received.
    is_abandoned: bool,
}

#[derive(Default)]
pub(crate) struct Requests {
    pipelines: BTreeMap<Connection, Pipeline>,
    /// The connection on which the next request of a route goes.
    current: BTreeMap<Route, Connection>,
    /// The connection of each request without a reply.
    pending: BTreeMap<RequestId, Connection>,
    /// Outcomes that their clients have not been told yet, each with its node.
    pub(crate) ended: VecDeque<(usize, RequestId, ClientOutcome)>,
    /// Seeds that sessions have drawn, each with the seed that the client had given its write.
    pub(crate) seeds: Vec<(u64, u64)>,
    /// The tags of gathered pipelines. For each step they have the write that its client has sent, or `None` for a read.
    pub(crate) tagged: Vec<(Bytes, Vec<Option<Op>>)>,
}

impl Requests {
    /// The connection to reuse for a request, if any. A write needs a new connection if an equal write is pending,
    /// because their seeds could not be told apart.
    pub(super) fn connection_for(&self, route: Route, body: &ForwardBody) -> Option<Connection> {
        let connection = *self.current.get(&route)?;
        let has_twin = written_run(body).is_some_and(|run| self.pipelines[&connection].find(run).is_some());
        (!has_twin).then_some(connection)
    }

    /// Returns what is to be sent for a request: its commands, after those that change the connection's settings.
    pub(super) fn begin(
        &mut self,
        (route, connection): (Route, Connection),
        request: &ClientRequest,
        commands: Vec<Words>,
    ) -> Vec<Words> {
        let mut lines: Vec<Words> = Vec::new();
        self.current.entry(route).or_insert(connection);
        let pipeline = self.pipelines.entry(connection).or_insert_with(|| {
            if route.database > 0 {
                lines.push(vec!["select".into(), route.database.to_string().into()]);
            }
            Pipeline {
                route,
                reads_from_followers: false,
                awaited: VecDeque::new(),
                is_abandoned: false,
            }
        });
        let from_followers = request.read_from != ReadFrom::Leader;
        if std::mem::replace(&mut pipeline.reads_from_followers, from_followers) != from_followers {
            lines.push(vec![if from_followers { "readonly" } else { "readwrite" }.into()]);
        }
        pipeline.awaited.extend(lines.iter().map(|_| Awaited::Setting));
        pipeline
            .awaited
            .extend(commands[1..].iter().map(|_| Awaited::Queued));
        pipeline.awaited.push_back(Awaited::Outcome {
            id: request.id,
            expected: Expected::of(&request.body),
            write: match &request.body {
                ForwardBody::Write(op) => Some(op.clone()),
                ForwardBody::Read(_) | ForwardBody::Manage(_) => None,
            },
        });
        self.pending.insert(request.id, connection);
        lines.extend(commands);
        lines
    }

    pub(super) fn connection_of(&self, id: RequestId) -> Option<Connection> {
        self.pending.get(&id).copied()
    }

    /// Records the seed that a session gave to a write.
    pub(super) fn made(&mut self, connection: Connection, made: &Run) {
        if let Some(sent) = self
            .pipelines
            .get(&connection)
            .and_then(|pipeline| pipeline.find(made))
        {
            self.seeds.push((made.seed, sent.seed));
        }
    }

    /// Records which writes a session has put into a gathered pipeline.
    pub(super) fn gathered(&mut self, connection: Connection, tag: Bytes, run: &Run) {
        if let Some(pipeline) = self.pipelines.get(&connection) {
            let sent = |commands| {
                pipeline
                    .writes()
                    .find(|op| translation::is_step_of(commands, op))
                    .cloned()
            };
            self.tagged.push((
                tag,
                gathered::steps(run).map(|(_, commands)| sent(commands)).collect(),
            ));
        }
    }

    /// Takes a reply. Returns it unchanged if this module does not own its connection.
    pub(super) fn received(
        &mut self,
        connection: Connection,
        reply: Reply,
    ) -> Result<Option<Reply>, Violation> {
        let Some(pipeline) = self.pipelines.get_mut(&connection) else {
            return Ok(Some(reply));
        };
        let wrong = |property| Violation::err(property, format!("{connection:?} gets {reply:?}"));
        match pipeline.awaited.pop_front() {
            None => return wrong("every request is answered once"),
            Some(Awaited::Setting) if !matches!(reply, Reply::Simple(_)) => {
                return wrong("a connection takes its settings");
            }
            Some(Awaited::Setting | Awaited::Queued) => {}
            Some(Awaited::Outcome { id, expected, .. }) => {
                self.pending.remove(&id);
                if !pipeline.is_abandoned {
                    self.ended
                        .push_back((pipeline.route.node, id, expected.outcome(reply)));
                }
            }
        }
        Ok(None)
    }

    /// Abandons a connection. Its pending requests end with an unknown outcome.
    pub(super) fn abandon(&mut self, connection: Connection) {
        let Some(pipeline) = self
            .pipelines
            .get_mut(&connection)
            .filter(|pipeline| !pipeline.is_abandoned)
        else {
            return;
        };
        pipeline.is_abandoned = true;
        let route = pipeline.route;
        self.ended
            .extend(pipeline.ids().map(|id| (route.node, id, CONNECTION_LOST)));
        self.stop_using(route, connection);
    }

    /// Forgets a closed connection without telling its clients. If their node died, they are told separately.
    pub(super) fn forget(&mut self, connection: Connection) {
        if let Some(pipeline) = self.pipelines.remove(&connection) {
            pipeline.ids().for_each(|id| _ = self.pending.remove(&id));
            self.stop_using(pipeline.route, connection);
        }
    }

    fn stop_using(&mut self, route: Route, connection: Connection) {
        if self.current.get(&route) == Some(&connection) {
            self.current.remove(&route);
        }
    }
}

impl Pipeline {
    fn ids(&self) -> impl Iterator<Item = RequestId> {
        self.awaited.iter().filter_map(|awaited| match awaited {
            Awaited::Outcome { id, .. } => Some(*id),
            Awaited::Setting | Awaited::Queued => None,
        })
    }

    /// The unanswered write that has the same commands.
    fn find(&self, run: &Run) -> Option<&Run> {
        let mut runs = self.writes().filter_map(|op| Some(op.commands()?.1));
        runs.find(|sent| translation::has_same_commands(sent, run))
    }

    /// The unanswered writes.
    fn writes(&self) -> impl Iterator<Item = &Op> {
        self.awaited.iter().filter_map(|awaited| match awaited {
            Awaited::Outcome { write, .. } => write.as_ref(),
            Awaited::Setting | Awaited::Queued => None,
        })
    }
}

fn written_run(body: &ForwardBody) -> Option<&Run> {
    let (_, run) = translation::run_of(body)?;
    matches!(body, ForwardBody::Write(_)).then_some(run)
}
