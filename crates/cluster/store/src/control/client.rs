//! The client through which this store sends commands to the controller (shard 0), wherever its leader is.
//!
//! A command is an ordinary write to shard 0 under one of this store's exactly-once sessions (S6). It is retried until
//! it is answered, and the session deduplicates the retries. It can still run twice if shard 0 has forgotten the
//! session (S3) or this process restarts, so every command must tolerate that. Ids that are allocated twice, for
//! example, are merely wasted. Only a switch of the cluster version gets a single attempt.
//!
//! Codes such as S6 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{
    Answer, ControlCommand, ForwardBody, Op, Registered, Session, StoreRecord, UnknownReason,
    decode_registered,
};

use crate::api::{ClientOutcome, ClientRequest, Refusal, RequestId, Requester, Target};
use crate::error::StoreError;
use crate::host::Host;
use crate::host::pending_actions::Purpose;
use crate::io::Registration;
use crate::model::rsm::CONTROLLER;
use crate::requests::own_sessions::OwnSessions;
use crate::shards::Shards;
use crate::time::Times;

/// Milliseconds after which an attempt is given up, since its message may be lost.
const ATTEMPT_MS: u32 = 2_000;
/// Ticks between periodic registrations. The answer brings the current addresses of the other stores.
const REGISTER_TICKS: u64 = 600;

/// A command that the controller has not answered.
#[derive(Debug)]
struct SentCommand {
    command: ControlCommand,
    purpose: Purpose,
    session: Session,
    /// Whether an attempt is in flight.
    is_under_way: bool,
}

impl SentCommand {
    fn is_switch(&self) -> bool {
        matches!(self.command, ControlCommand::Switch { .. })
    }
}

/// The commands of this store that wait for an answer, and its registration.
#[derive(Debug, Default)]
pub(crate) struct ControllerClient {
    /// Unanswered commands by request id. All attempts at a command use the same id.
    commands: BTreeMap<u64, SentCommand>,
    /// The number of commands so far.
    count: u64,
    /// This node's registration, once the driver (the server or the simulator) has reported it.
    registration: Option<Registration>,
    /// Whether the controller has confirmed the registration.
    is_registered: bool,
    /// Replicas that each shard should have, according to the newest answer to a registration.
    replicas: Option<u8>,
}

impl ControllerClient {
    pub(super) fn is_recording(&self) -> bool {
        self.commands.values().any(|sent| sent.purpose == Purpose::Record)
    }

    /// Whether the controller has registered this store since it was opened.
    pub(crate) fn is_registered(&self) -> bool {
        self.is_registered
    }

    pub(crate) fn replicas(&self) -> Option<u8> {
        self.replicas
    }

    /// Adds a command and returns the request for its first attempt.
    pub(crate) fn send(
        &mut self,
        host: &Host,
        shards: &Shards,
        own: &mut OwnSessions,
        times: Times,
        (command, purpose): (ControlCommand, Purpose),
    ) -> Option<ClientRequest> {
        let id = Requester::ControllerClient.id(self.count).0;
        self.count += 1;
        let sent = SentCommand {
            command,
            purpose,
            session: new_session(host, shards, own, times),
            is_under_way: false,
        };
        self.commands.insert(id, sent);
        self.attempt(own, id)
    }

    fn attempt(&mut self, own: &OwnSessions, id: u64) -> Option<ClientRequest> {
        let sent = self.commands.get_mut(&id)?;
        sent.is_under_way = true;
        sent.session.lowest = own.lowest(&sent.session);
        let body = ForwardBody::Write(Op::Control(Box::new(sent.command.clone())));
        let mut request = ClientRequest::own(RequestId(id), Target::Shard(CONTROLLER), body, ATTEMPT_MS);
        // A switch is idempotent, and must not lose its only attempt to a session that shard 0 has forgotten.
        request.session = (!sent.is_switch()).then_some(sent.session);
        Some(request)
    }

    /// Handles the end of an attempt. Returns the controller's answer, if there is one. Otherwise the command is sent
    /// again at the next tick.
    pub(crate) fn attempt_ended(
        &mut self,
        host: &Host,
        shards: &Shards,
        own: &mut OwnSessions,
        times: Times,
        (id, outcome): (RequestId, ClientOutcome),
    ) -> Option<(Purpose, Answer)> {
        let sent = self.commands.get_mut(&id.0)?;
        sent.is_under_way = false;
        match outcome {
            ClientOutcome::Done(answer) => {
                own.ended(&sent.session);
                return self.commands.remove(&id.0).map(|sent| (sent.purpose, answer));
            }
            // The session can no longer be used.
            ClientOutcome::Unknown(UnknownReason::Forgotten)
            | ClientOutcome::NotApplied(Refusal::SessionFromFuture | Refusal::OtherCommand) => {
                let is_from_future = outcome == ClientOutcome::NotApplied(Refusal::SessionFromFuture);
                own.refused(CONTROLLER, &sent.session, is_from_future);
                sent.session = new_session(host, shards, own, times);
            }
            ClientOutcome::Redirect { .. } | ClientOutcome::NotApplied(_) | ClientOutcome::Unknown(_) => {}
        }
        // A switch rests on the releases that the stores ran when it was proposed. One may be rolled back before a retry.
        if sent.is_switch() {
            own.ended(&sent.session);
            self.commands.remove(&id.0);
        }
        None
    }

    pub(crate) fn set_registration(&mut self, host: &mut Host, registration: Registration) {
        self.registration = Some(registration);
        self.register(host);
    }

    /// Registers this store with the controller, unless a registration is under way.
    pub(crate) fn register(&mut self, host: &mut Host) {
        let is_registering = self
            .commands
            .values()
            .any(|sent| sent.purpose == Purpose::Registration);
        let Some(of) = self.registration.clone().filter(|_| !is_registering) else {
            return;
        };
        let record = StoreRecord {
            store: host.id(),
            incarnation: host.process.identity().incarnation,
            client: of.client,
            peer: of.peer,
            http: of.http,
            labels: of.labels,
            roles: of.roles,
        };
        let command = ControlCommand::Register(record);
        host.actions.ask_controller(command, Purpose::Registration);
    }

    /// Handles the answer to a registration.
    pub(crate) fn registration_answered(
        &mut self,
        host: &mut Host,
        answer: Answer,
    ) -> Result<(), StoreError> {
        // The id belongs to another incarnation, or the store was removed. It must stop (P7, scenario X-04).
        if let Answer::Error(reason) = answer {
            let store = host.id();
            return Err(StoreError::NotAdmitted { store, reason });
        }
        self.is_registered = true;
        // The answer of a newer controller may not be decodable. In that case the known addresses are kept.
        let Answer::Bulk(registered) = answer else {
            return Ok(());
        };
        let Ok(Registered {
            version,
            replicas,
            stores,
        }) = decode_registered(&registered)
        else {
            return Ok(());
        };
        host.out.stores = Some(stores);
        self.replicas = replicas;
        host.cluster_switched(version)
    }

    /// Returns a retry for each unanswered command that has no attempt in flight. A store that is shutting down does
    /// not retry.
    pub(crate) fn tick(&mut self, host: &mut Host, own: &OwnSessions) -> Vec<ClientRequest> {
        if host.is_stopping() {
            self.commands.retain(|_, sent| sent.is_under_way);
            return Vec::new();
        }
        // Staggered by store id, so that the stores do not all register at once.
        if (host.ticks() + host.id().0).is_multiple_of(REGISTER_TICKS) {
            self.register(host);
        }
        let waiting = self.commands.iter().filter(|(_, sent)| !sent.is_under_way);
        let waiting: Vec<u64> = waiting.map(|(id, _)| *id).collect();
        waiting
            .into_iter()
            .filter_map(|id| self.attempt(own, id))
            .collect()
    }
}

fn new_session(host: &Host, shards: &Shards, own: &mut OwnSessions, times: Times) -> Session {
    let shard_ms = match shards.get(CONTROLLER) {
        Some(replica) => replica.session_ms(),
        None => shards.reported(CONTROLLER).map_or(0, |info| info.session_ms),
    };
    let reopen_ms = host.options.session_ttl_ms / 4;
    own.assign(CONTROLLER, times.wall_ms, shard_ms, reopen_ms)
}
