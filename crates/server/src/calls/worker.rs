//! The worker's side of typed calls: authenticates the caller, authorizes each request, and sends back the outcomes.
//!
//! [`Calls`] does not touch the store. It returns [`Step`]s, which the reactor carries out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};

use mio::Waker;
use quorate_acl::{Login, SlowHash};
use quorate_api::{
    Access, Admission, Attempt, Audit, Denied, Done, Expected, Fault, Outcome, Refusal, Request, ordered, who,
};
use quorate_proto::{KeySpace, Subject};
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, RequestId, RouteMode, ShardRoute};

use super::{Call, Inlet, Proof};
use crate::users::logins::Guess;

/// Request ids from this one on belong to no client connection. The id of a call has the worker in its low bits, and a
/// wrapping counter above them.
pub(crate) const FIRST_ID: RequestId = RequestId(RequestId::DRIVER_MAX.0 - u32::MAX as u64);
const OLD_NODES: &str = "NOTAPPLIED ordered keys are served once all nodes run a version that has them";
const NEW_CLUSTER: &str =
    "LOADING a new cluster serves ordered keys as soon as all its first nodes have connected";
const WORKER_BITS: u32 = 8;
const NUMBERS: u64 = 1 << (31 - WORKER_BITS);

/// The worker that owns the call with this id. `None` if the id does not belong to a call.
pub(crate) fn worker_of(id: RequestId) -> Option<usize> {
    let offset = id.0.checked_sub(FIRST_ID.0)?;
    (offset >> WORKER_BITS < NUMBERS).then_some(offset as usize % (1 << WORKER_BITS))
}

/// The calls in progress on one worker. Each call is in exactly one of the five collections.
pub(crate) struct Calls {
    queue: Receiver<Call>,
    is_woken: Arc<AtomicBool>,
    /// Calls that can advance, or that wait for the users to be confirmed, for the cluster version, or for their caller
    /// to take an outcome.
    waiting: Vec<Taken>,
    hashing: BTreeMap<RequestId, Taken>,
    in_store: BTreeMap<RequestId, (Taken, Expected)>,
    surveying: BTreeMap<RequestId, Taken>,
    worker: u64,
    last_number: u64,
}

/// The node state that is needed to authorize and route requests.
pub(crate) struct Scene<'a> {
    pub(crate) access: &'a Access,
    pub(crate) routes: &'a [ShardRoute],
    pub(crate) replicas: Option<u8>,
    pub(crate) knows_ordered_keys: bool,
    /// Whether the store is new, and expects the cluster to switch to the newest version shortly.
    pub(crate) awaits_version: bool,
    pub(crate) timeout_ms: u32,
    pub(crate) wall_ms: u64,
}

/// Work that the reactor must do for a call.
pub(crate) enum Step {
    /// Hash a password that came from `host`, and call [`Calls::hashed`].
    Hash {
        id: RequestId,
        host: String,
        guess: Guess,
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
    pub(crate) fn new(worker: usize, waker: Arc<Waker>) -> (Inlet, Self) {
        assert!(worker < 1 << WORKER_BITS, "worker {worker} fits into an id");
        let (sender, queue) = channel();
        let is_woken = Arc::<AtomicBool>::default();
        let calls = Self {
            queue,
            is_woken: Arc::clone(&is_woken),
            waiting: Vec::new(),
            hashing: BTreeMap::new(),
            in_store: BTreeMap::new(),
            surveying: BTreeMap::new(),
            worker: worker as u64,
            last_number: 0,
        };
        (
            Inlet {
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
            self.waiting.push(Taken {
                call,
                hash: None,
                audit: None,
                awaits_version_since_ms: None,
            });
        }
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Starts the next request of each call that can advance. Drops the calls that are finished or cancelled.
    pub(crate) fn advance(&mut self, scene: &Scene<'_>) -> Vec<Step> {
        let mut steps = Vec::new();
        for mut taken in std::mem::take(&mut self.waiting) {
            let Some(request) = taken.call.requests.front() else {
                continue;
            };
            if taken.call.outcomes.is_closed() {
                // A wrong password is recorded even if the caller did not wait for the answer.
                if taken.hash.is_some() {
                    let _ = taken.examine(request, scene, &mut steps);
                }
                continue;
            }
            if taken.call.outcomes.capacity() == 0 {
                self.waiting.push(taken);
                continue;
            }
            if scene.awaits_version && matches!(request, Request::Ordered(_)) {
                // Half of the time is left for the request itself, or for the refusal to reach its caller.
                let since_ms = *taken.awaits_version_since_ms.get_or_insert(scene.wall_ms);
                if scene.wall_ms.abs_diff(since_ms) < u64::from(scene.timeout_ms / 2) {
                    self.waiting.push(taken);
                    continue;
                }
            }
            match taken.examine(request, scene, &mut steps) {
                Ok(Verdict::Waits) => self.waiting.push(taken),
                Ok(Verdict::NeedsHash(guess)) => {
                    // The same format as for RESP connections, so that a host has one login limit across all front
                    // ends.
                    let address = taken.call.caller.address.to_string();
                    let host = address.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
                    let id = self.next_id();
                    steps.push(Step::Hash { id, host, guess });
                    self.hashing.insert(id, taken);
                }
                Ok(Verdict::Allowed(login)) => steps.extend(self.begin(taken, &login, scene)),
                Err(denied) => {
                    taken.call.requests.pop_front();
                    self.answer(taken, Err(denied.into()));
                }
            }
        }
        steps
    }

    fn begin(&mut self, mut taken: Taken, login: &Login, scene: &Scene<'_>) -> Option<Step> {
        let request = taken.call.requests.pop_front()?;
        if let Request::Survey(subject) = request {
            let id = self.next_id();
            self.surveying.insert(id, taken);
            return Some(Step::Survey { id, subject });
        }
        let by = || who(login.user().name(), taken.call.caller.address);
        taken.audit = request
            .audited()
            .map(|command| Audit::new(by(), command.split(' ').map(str::as_bytes)));
        let (mut read_from, mut room, mut wanted) = (ReadFrom::Leader, None, None);
        if let Request::Ordered(call) = &request {
            let checked = if scene.knows_ordered_keys {
                call.check()
            } else if scene.awaits_version {
                Err(Fault::Unavailable.because(NEW_CLUSTER))
            } else {
                Err(Fault::Unavailable.because(OLD_NODES))
            };
            if let Err(failed) = checked {
                self.answer(taken, Err(failed));
                return None;
            }
            match *call {
                ordered::Call::Read { from, bytes_max, .. } => (read_from, room) = (from, bytes_max),
                ordered::Call::Locate(space) => wanted = space,
                _ => {}
            }
        }
        let prepared = match request.prepare(scene.routes, scene.replicas) {
            Ok(Some(prepared)) => prepared,
            ended => {
                self.answer(taken, ended.map(|_| Done::Ok).map_err(Into::into));
                return wanted.map(Step::Want);
            }
        };
        // Logged first, because the request may take effect even if this node dies.
        if let Some(audit) = &taken.audit {
            audit.log("begun");
        }
        let id = self.next_id();
        self.in_store.insert(id, (taken, prepared.expected));
        let request = Box::new(ClientRequest {
            id,
            stream: id.0,
            target: prepared.target,
            body: prepared.body,
            session: None,
            mode: RouteMode::Proxy,
            read_from,
            timeout_ms: scene.timeout_ms,
        });
        Some(match room {
            Some(bytes_max) => Step::ReadWithin(request, bytes_max),
            None => Step::Submit(request),
        })
    }

    /// Continues a login with the password's hash. `None` means that the node refused to hash it (too many logins).
    pub(crate) fn hashed(&mut self, id: RequestId, hash: Option<SlowHash>) {
        let Some(mut taken) = self.hashing.remove(&id) else {
            return;
        };
        taken.hash = hash;
        if hash.is_none() {
            taken.call.requests.pop_front();
            return self.answer(taken, Err(Denied::TooManyLogins.into()));
        }
        self.waiting.push(taken);
    }

    /// Whether a call waits for the outcome of this request.
    pub(crate) fn awaits(&self, id: RequestId) -> bool {
        self.in_store.contains_key(&id)
    }

    /// Takes the store's outcome.
    pub(crate) fn complete(&mut self, id: RequestId, outcome: ClientOutcome) {
        if let Some((taken, expected)) = self.in_store.remove(&id) {
            self.answer(taken, expected.read(outcome));
        }
    }

    pub(crate) fn surveyed(&mut self, id: RequestId, outcome: Outcome) {
        if let Some(taken) = self.surveying.remove(&id) {
            self.answer(taken, outcome);
        }
    }

    /// Ends a read that the store has deferred because its answer is too long. The store drops the read at its next
    /// tick, since no connection claims it.
    pub(crate) fn too_long(&mut self, id: RequestId) {
        if let Some((taken, _)) = self.in_store.remove(&id) {
            self.answer(taken, Ok(Done::TooLong));
        }
    }

    fn answer(&mut self, mut taken: Taken, outcome: Outcome) {
        if let Some(audit) = taken.audit.take() {
            audit.log(outcome.as_ref().err().map_or("ok", |failed| &failed.text));
        }
        // The channel had capacity when the request started, so this fails only if the caller has gone.
        if taken.call.outcomes.try_send(outcome).is_ok() && !taken.call.requests.is_empty() {
            self.waiting.push(taken);
        }
    }

    fn next_id(&mut self) -> RequestId {
        loop {
            self.last_number = (self.last_number + 1) % NUMBERS;
            let id = RequestId(FIRST_ID.0 + (self.last_number << WORKER_BITS) + self.worker);
            if !self.hashing.contains_key(&id)
                && !self.in_store.contains_key(&id)
                && !self.surveying.contains_key(&id)
            {
                return id;
            }
        }
    }
}

/// A call that a worker has received.
struct Taken {
    call: Call,
    /// The hash of the caller's password.
    hash: Option<SlowHash>,
    /// The audit record of the request in progress.
    audit: Option<Audit>,
    /// When the call began to wait for the cluster version.
    awaits_version_since_ms: Option<u64>,
}

enum Verdict {
    Waits,
    NeedsHash(Guess),
    Allowed(Login),
}

impl Taken {
    /// Authenticates the caller and authorizes the request. No login is kept between requests, so none survives a
    /// password change or the moment when an open cluster gets users (U3).
    fn examine(
        &self,
        request: &Request,
        scene: &Scene<'_>,
        steps: &mut Vec<Step>,
    ) -> Result<Verdict, Denied> {
        if scene.access.admission()? == Admission::Later {
            return Ok(Verdict::Waits);
        }
        let login = match &self.call.caller.login {
            None => Login::without_password(&scene.access.users).ok_or(Denied::NoLogin)?,
            Some(Proof::Certificate(name)) => scene
                .access
                .log_in_by_certificate(name.as_bytes())
                .ok_or_else(|| {
                    steps.push(self.refused("auth", b"AUTH", name.as_bytes()));
                    Denied::WrongPassword
                })?,
            Some(Proof::Password(guess @ (name, _))) => {
                match scene.access.log_in(name, self.hash, scene.wall_ms) {
                    Attempt::Accepted(login) => login,
                    Attempt::NeedsHash => return Ok(Verdict::NeedsHash(guess.clone())),
                    Attempt::Rejected => {
                        steps.push(self.refused("auth", b"AUTH", name));
                        return Err(Denied::WrongPassword);
                    }
                }
            }
        };
        if let Err(forbidden) = request.judge(login.user()) {
            steps.push(self.refused(forbidden.reason(), &forbidden.object, login.user().name()));
            return Err(Denied::Forbidden(forbidden));
        }
        Ok(Verdict::Allowed(login))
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
