//! The worker's side of *typed calls*, by which the HTTP and gRPC threads send it requests: authenticates the caller,
//! authorizes each request, and sends back the outcomes.
//!
//! [`Calls`] does not touch the store. It returns [`Step`]s, which the reactor carries out.
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};

use mio::Waker;
use quorate_acl::{Change, Login, SlowHash};
use quorate_api::{
    Access, Admission, Attempt, Audit, Denied, Done, Expected, Fault, Outcome, Refusal, Request, etcd,
    ordered, who,
};
use quorate_proto::{ForwardBody, KeySpace, Subject};
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, RequestId, RouteMode, ShardRoute};

use super::{Call, CallSender, Proof};
use crate::client_numbers;
use crate::users::changes::Changed;
use crate::users::logins::Credentials;

/// Request ids from this one on belong to no client connection. The id of a call has the worker in its low bits, and a
/// wrapping counter above them.
pub(crate) const FIRST_ID: RequestId = RequestId(RequestId::DRIVER_MAX.0 - u32::MAX as u64);
const WORKER_BITS: u32 = 8;
const NUMBERS: u64 = 1 << (31 - WORKER_BITS);

/// A call ends after this many timeouts even if it makes progress, because its client has a deadline of its own.
pub(crate) const TIMEOUTS_MAX: u32 = 2;

/// The worker that owns the call with this id. `None` if the id does not belong to a call.
pub(crate) fn worker_of(id: RequestId) -> Option<usize> {
    let offset = id.0.checked_sub(FIRST_ID.0)?;
    (offset >> WORKER_BITS < NUMBERS).then_some(offset as usize % (1 << WORKER_BITS))
}

/// The calls in progress on one worker. Each call is in exactly one of the six collections.
pub(crate) struct Calls {
    queue: Receiver<Call>,
    is_woken: Arc<AtomicBool>,
    /// Calls that can advance, or that wait for the users to be confirmed, for the cluster version, or for their caller
    /// to take an outcome.
    waiting: Vec<ActiveCall>,
    hashing: BTreeMap<RequestId, ActiveCall>,
    changing_users: BTreeMap<RequestId, (ActiveCall, AfterChange)>,
    in_store: BTreeMap<RequestId, (ActiveCall, Expected)>,
    surveying: BTreeMap<RequestId, ActiveCall>,
    worker: u64,
    last_number: u64,
}

/// What a call does once its change of the users is in force.
enum AfterChange {
    /// The change was its request.
    Answer,
    /// The change had to precede its request, which starts again.
    Repeat,
}

/// The node state that is needed to authorize and route requests.
pub(crate) struct CallContext<'a> {
    pub(crate) access: &'a Access,
    pub(crate) routes: &'a [ShardRoute],
    pub(crate) replicas: Option<u8>,
    pub(crate) cluster_version: u16,
    pub(crate) timeout_ms: u32,
    pub(crate) wall_ms: u64,
}

/// Work that the reactor must do for a call.
pub(crate) enum Step {
    /// Hash a password that came from `host`, and call [`Calls::hashed`].
    Hash {
        id: RequestId,
        host: String,
        credentials: Credentials,
    },
    /// Change the users, and call [`Calls::users_changed`]. `by` names the caller for the audit log.
    ChangeUsers {
        id: RequestId,
        change: Change,
        by: String,
    },
    /// Record in `ACL LOG` that the client at `peer` was refused.
    Refused { refusal: Refusal, peer: String },
    /// Ask the nodes, and call [`Calls::surveyed`].
    Survey { id: RequestId, subject: Subject },
    /// Hand the request to the store, and call [`Calls::complete`].
    Submit(Box<ClientRequest>),
    /// Like `Submit`, for a read whose answer is limited to this many bytes. If it is longer, call [`Calls::too_long`].
    ReadWithin(Box<ClientRequest>, u32),
    /// Ask for the key space to be created.
    Want(KeySpace),
}

impl Calls {
    pub(crate) fn new(worker: usize, waker: Arc<Waker>) -> (CallSender, Self) {
        assert!(worker < 1 << WORKER_BITS, "worker {worker} fits into an id");
        let (sender, queue) = channel();
        let is_woken = Arc::<AtomicBool>::default();
        let calls = Self {
            queue,
            is_woken: Arc::clone(&is_woken),
            waiting: Vec::new(),
            hashing: BTreeMap::new(),
            changing_users: BTreeMap::new(),
            in_store: BTreeMap::new(),
            surveying: BTreeMap::new(),
            worker: worker as u64,
            last_number: 0,
        };
        (
            CallSender {
                queue: sender,
                waker,
                is_woken,
            },
            calls,
        )
    }

    /// Receives new calls. Like reading the sockets, this must happen before the clock is read (L1, U1).
    pub(crate) fn receive(&mut self) {
        self.is_woken.swap(false, Ordering::AcqRel);
        while let Ok(call) = self.queue.try_recv() {
            self.waiting.push(ActiveCall {
                call,
                hash: None,
                audit: None,
            });
        }
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Starts the next request of each call that can advance. Drops the calls that are finished or cancelled.
    pub(crate) fn advance(&mut self, context: &CallContext<'_>) -> Vec<Step> {
        let mut steps = Vec::new();
        for mut active in std::mem::take(&mut self.waiting) {
            let Some(request) = active.call.requests.front() else {
                continue;
            };
            if active.call.outcomes.is_closed() {
                // A wrong password is recorded even if the caller did not wait for the answer.
                if active.hash.is_some() {
                    let _ = active.authorize(request, context, &mut steps);
                }
                continue;
            }
            if active.call.outcomes.capacity() == 0 {
                self.waiting.push(active);
                continue;
            }
            match active.authorize(request, context, &mut steps) {
                Ok(LoginCheck::Waits) => self.waiting.push(active),
                Ok(LoginCheck::NeedsHash(credentials)) => {
                    // The same format as for RESP connections, so that a host has one login limit across all front
                    // ends.
                    let address = active.call.caller.address.to_string();
                    let host = address.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
                    let id = self.next_id();
                    steps.push(Step::Hash {
                        id,
                        host,
                        credentials,
                    });
                    self.hashing.insert(id, active);
                }
                Ok(LoginCheck::Allowed(login)) => steps.extend(self.begin(active, login.as_ref(), context)),
                Err(denied) => {
                    active.call.requests.pop_front();
                    self.answer(active, Err(denied.into()));
                }
            }
        }
        steps
    }

    fn begin(
        &mut self,
        mut active: ActiveCall,
        login: Option<&Login>,
        context: &CallContext<'_>,
    ) -> Option<Step> {
        let mut request = active.call.requests.pop_front()?;
        if let Request::Survey(subject) = request {
            let id = self.next_id();
            self.surveying.insert(id, active);
            return Some(Step::Survey { id, subject });
        }
        if request.cluster_version() > context.cluster_version {
            self.answer(active, Err(Fault::Refused.because(etcd::TOO_EARLY)));
            return None;
        }
        let address = active.call.caller.address;
        let by = || who(login.map_or(&[][..], |login| login.user().name()), address);
        if let Request::EtcdAdmin(name, etcd::Admin::Delete) = &request
            && let Some(change) = context.access.users.eviction(name)
        {
            let (id, by) = (self.next_id(), by());
            active.call.requests.push_front(request);
            self.changing_users.insert(id, (active, AfterChange::Repeat));
            return Some(Step::ChangeUsers { id, change, by });
        }
        active.audit = request
            .audited()
            .map(|command| Audit::new(by(), command.split(' ').map(str::as_bytes)));
        if let Request::Etcd(to, etcd::Call::Auth(call)) = request {
            let outcome = match call {
                etcd::AuthCall::Change(change) => match change.within(
                    &to.name,
                    login.map_or(context.access.users.default_user(), |login| login.user()),
                ) {
                    Ok(change) => {
                        let id = self.next_id();
                        self.changing_users.insert(id, (active, AfterChange::Answer));
                        return Some(Step::ChangeUsers { id, change, by: by() });
                    }
                    Err(error) => Err(Fault::Refused.because(error.reason())),
                },
                read => read.read(&context.access.users, &to.name),
            };
            self.answer(active, outcome);
            return None;
        }
        let (mut read_from, mut answer_bytes_max, mut wanted) = (ReadFrom::Leader, None, None);
        if let Request::Ordered(call) = &mut request {
            if let Err(failed) = call.check() {
                self.answer(active, Err(failed));
                return None;
            }
            match *call {
                ordered::Call::Read { from, bytes_max, .. } => {
                    (read_from, answer_bytes_max) = (from, bytes_max)
                }
                ordered::Call::Locate(space) => wanted = space,
                _ => {}
            }
        }
        match request {
            Request::Etcd(_, etcd::Call::Read(_, from)) => read_from = from,
            Request::EtcdAdmin(_, etcd::Admin::Show) => read_from = ReadFrom::Stale,
            _ => {}
        }
        let prepared = match request.prepare(context.routes, context.replicas) {
            Ok(Some(prepared)) => prepared,
            ended => {
                self.answer(active, ended.map(|_| Done::Ok).map_err(Into::into));
                return wanted.map(Step::Want);
            }
        };
        // Logged first, because the request may take effect even if this node dies.
        if let Some(audit) = &active.audit {
            audit.log("begun");
        }
        let (id, client) = (
            self.next_id(),
            client_numbers::of_caller(active.call.caller.address),
        );
        // A change of shards goes on when its caller has stopped waiting.
        let is_limited = !matches!(prepared.body, ForwardBody::Manage(_));
        let limit_ms = is_limited.then(|| context.timeout_ms.saturating_mul(TIMEOUTS_MAX));
        self.in_store.insert(id, (active, prepared.expected));
        let request = Box::new(ClientRequest {
            id,
            stream: id.0,
            target: prepared.target,
            body: prepared.body,
            session: None,
            mode: RouteMode::Proxy,
            read_from,
            timeout_ms: context.timeout_ms,
            limit_ms,
            client: Some(client),
        });
        Some(match answer_bytes_max {
            Some(bytes_max) => Step::ReadWithin(request, bytes_max),
            None => Step::Submit(request),
        })
    }

    /// Continues a login with the password's hash. `None` means that the node refused to hash it (too many logins).
    pub(crate) fn hashed(&mut self, id: RequestId, hash: Option<SlowHash>) {
        let Some(mut active) = self.hashing.remove(&id) else {
            return;
        };
        active.hash = hash;
        if hash.is_none() {
            active.call.requests.pop_front();
            return self.answer(active, Err(Denied::TooManyLogins.into()));
        }
        self.waiting.push(active);
    }

    /// Goes on with a call whose change of the users has ended.
    pub(crate) fn users_changed(&mut self, id: RequestId, changed: Changed) {
        let Some((mut active, after)) = self.changing_users.remove(&id) else {
            return;
        };
        match (after, changed) {
            (AfterChange::Answer, changed) => {
                self.answer(active, changed.map(|_| Done::Ok).map_err(Into::into))
            }
            (AfterChange::Repeat, Ok(_)) => self.waiting.push(active),
            (AfterChange::Repeat, Err(why)) => {
                active.call.requests.pop_front();
                self.answer(active, Err(Fault::Unavailable.because(why.to_string())));
            }
        }
    }

    /// Whether a call waits for the outcome of this request.
    pub(crate) fn awaits(&self, id: RequestId) -> bool {
        self.in_store.contains_key(&id)
    }

    /// Whether the store has this request of a call whose caller has gone.
    pub(crate) fn is_cancelled(&self, id: RequestId) -> bool {
        (self.in_store.get(&id)).is_some_and(|(active, _)| active.call.outcomes.is_closed())
    }

    /// Takes the store's outcome.
    pub(crate) fn complete(&mut self, id: RequestId, outcome: ClientOutcome) {
        if let Some((active, expected)) = self.in_store.remove(&id) {
            self.answer(active, expected.read(outcome));
        }
    }

    pub(crate) fn surveyed(&mut self, id: RequestId, outcome: Outcome) {
        if let Some(active) = self.surveying.remove(&id) {
            self.answer(active, outcome);
        }
    }

    /// Ends a read that the store has deferred because its answer is too long. The store drops the read at its next
    /// tick, since no connection claims it.
    pub(crate) fn too_long(&mut self, id: RequestId) {
        if let Some((active, _)) = self.in_store.remove(&id) {
            self.answer(active, Ok(Done::TooLong));
        }
    }

    fn answer(&mut self, mut active: ActiveCall, outcome: Outcome) {
        if let Some(audit) = active.audit.take() {
            audit.log(outcome.as_ref().err().map_or("ok", |failed| &failed.text));
        }
        // The channel had capacity when the request started, so this fails only if the caller has gone.
        if active.call.outcomes.try_send(outcome).is_ok() && !active.call.requests.is_empty() {
            self.waiting.push(active);
        }
    }

    fn next_id(&mut self) -> RequestId {
        loop {
            self.last_number = (self.last_number + 1) % NUMBERS;
            let id = RequestId(FIRST_ID.0 + (self.last_number << WORKER_BITS) + self.worker);
            if !self.hashing.contains_key(&id)
                && !self.changing_users.contains_key(&id)
                && !self.in_store.contains_key(&id)
                && !self.surveying.contains_key(&id)
            {
                return id;
            }
        }
    }
}

/// A call that a worker has received.
struct ActiveCall {
    call: Call,
    /// The hash of the caller's password.
    hash: Option<SlowHash>,
    /// The audit record of the request in progress.
    audit: Option<Audit>,
}

enum LoginCheck {
    Waits,
    NeedsHash(Credentials),
    /// The node itself has no login.
    Allowed(Option<Login>),
}

impl ActiveCall {
    /// Authenticates the caller and authorizes the request. Unless the caller brings one, no login is kept between requests,
    /// so none survives a password change or the moment when an open cluster gets users (U3).
    fn authorize(
        &self,
        request: &Request,
        context: &CallContext<'_>,
        steps: &mut Vec<Step>,
    ) -> Result<LoginCheck, Denied> {
        match context.access.admission() {
            Ok(Admission::Now) => {}
            Ok(Admission::Later) => return Ok(LoginCheck::Waits),
            Err(_) if matches!(request, Request::Etcd(_, call) if call.accepts_stale_users()) => {}
            Err(denied) => return Err(denied),
        }
        let origin = &self.call.caller.origin;
        let login = match &self.call.caller.login {
            None => context.access.log_in_without_password(origin)?,
            Some(Proof::ThisNode) => return Ok(LoginCheck::Allowed(None)),
            Some(Proof::Earlier(login)) => (login.under(&context.access.users))
                .filter(|login| login.user().accepts_certificate())
                .ok_or(Denied::WrongPassword)?,
            Some(Proof::Certificate(name)) => context
                .access
                .log_in_by_certificate(name.as_bytes(), origin)
                .ok_or_else(|| {
                steps.push(self.refused("auth", b"AUTH", name.as_bytes()));
                Denied::WrongPassword
            })?,
            Some(Proof::Password(credentials @ (name, _))) => {
                match context.access.log_in(name, self.hash, origin, context.wall_ms) {
                    Attempt::Accepted(login) => login,
                    Attempt::NeedsHash => return Ok(LoginCheck::NeedsHash(credentials.clone())),
                    Attempt::Rejected(denied) => {
                        steps.push(self.refused("auth", b"AUTH", name));
                        return Err(denied);
                    }
                }
            }
        };
        let reached = request.reach().map_or(Ok(()), |reach| {
            (context.access).authorize_reach(login.user(), reach, context.cluster_version)
        });
        if let Err(forbidden) = reached.and_then(|()| request.authorize(login.user())) {
            steps.push(self.refused(forbidden.reason(), &forbidden.object, login.user().name()));
            return Err(Denied::Forbidden(forbidden));
        }
        Ok(LoginCheck::Allowed(Some(login)))
    }

    fn refused(&self, reason: &'static str, object: &[u8], user: &[u8]) -> Step {
        let peer = self.call.caller.address.to_string();
        let client = format!("id=0 addr={peer} {NO_CONNECTION}");
        Step::Refused {
            refusal: Refusal::new(reason, "toplevel", [object, user, client.as_bytes()]),
            peer,
        }
    }
}

/// Placeholder fields for an `ACL LOG` entry. Client libraries parse the entry like a line of CLIENT LIST, and fail
/// without them.
const NO_CONNECTION: &str = "laddr= fd=-1 name= age=0 idle=0 flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 \
                             multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd=NULL user= redir=-1 resp=2";
