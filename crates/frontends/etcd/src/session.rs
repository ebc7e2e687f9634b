//! The context of one call of an etcd client: its login, and its *tenant* (the one of the cluster's etcd key spaces that its
//! user has). Handlers read and write through it. It chooses the replica for a read, and repeats calls during a short
//! outage, as etcd's clients expect.
//!
//! A read from `ReadFrom::Follower` is linearizable, though the local replica may serve it. One from `ReadFrom::Stale`
//! needs no leader, and may be out of date.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::HeaderMap;
use prost::Message;
use quorate_acl::User;
use quorate_api::etcd::{Call, Destination};
use quorate_api::ordered::ReadFrom;
use quorate_api::{Done, Failed, Fault};
use quorate_model_etcd::messages::etcd::{Empty, ResponseHeader};
use quorate_model_etcd::messages::inner::State;
use quorate_model_etcd::{Error, Name, Read, Write, decode_answer};
use quorate_tikv::transport::Budget;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::errors::{self, refusal};
use crate::node::{Caller, Facts, Login};
use crate::server::Server;
use crate::tenant::{Slot, Tenant};
use crate::tokens;

/// How often a stream with `hasleader` checks that there is one.
const LEADER_CHECK: Duration = Duration::from_secs(1);
/// How soon a call that has found no majority is made again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A connection's state. Each call has a copy, with what the call's headers say.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) server: Arc<Server>,
    pub(crate) caller: Caller,
    pub(crate) tenant: Arc<Tenant>,
    /// The connection counts for the tenant of its first call. `None` inside if that had too many.
    pub(crate) slot: Arc<OnceLock<Option<Slot>>>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) is_encrypted: bool,
    /// The client wants its calls to fail when the node has no leader, so that it can go elsewhere.
    pub(crate) needs_leader: bool,
    /// Why the client has no user. Only a watch stream is admitted so, and then refuses each watch.
    pub(crate) failed_login: Option<Status>,
    /// Rises when the node shuts down, and streams are to end.
    pub(crate) is_closing: watch::Receiver<bool>,
}

pub(crate) fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

fn needs_leader(headers: &HeaderMap) -> bool {
    ["hasleader", "grpc-metadata-hasleader"]
        .iter()
        .any(|name| headers.get(*name).is_some_and(|value| value == "true"))
}

impl Session {
    /// The session of a call with these headers, whoever its client is.
    pub(crate) fn anonymous(&self, headers: &HeaderMap) -> Self {
        Self {
            needs_leader: needs_leader(headers),
            ..self.clone()
        }
    }

    /// The same, with the login of the call's token if it has one.
    pub(crate) fn with_token(&self, headers: &HeaderMap) -> Result<Self, Status> {
        let mut session = self.anonymous(headers);
        let token = [
            "token",
            "authorization",
            "grpc-metadata-token",
            "grpc-metadata-authorization",
        ]
        .iter()
        .find_map(|name| headers.get(*name));
        if let Some(token) = token.filter(|_| self.has_users()) {
            let users = self.server.node.users();
            let token = token.to_str().unwrap_or_default().trim_start_matches("Bearer ");
            let (name, password, end_ms) = users.open_token(token).ok_or_else(errors::invalid_token)?;
            let now_ms = wall_ms();
            if tokens::is_ending(end_ms, now_ms) && !self.server.tokens.lock().accept(&name, end_ms, now_ms) {
                return Err(errors::invalid_token());
            }
            session.caller.login = Login::Password(name, password);
        }
        Ok(session)
    }

    /// Goes on in the key space of the client's user. It fails if the client cannot have a user, so that such a client gets no
    /// memory for its request.
    pub(crate) async fn logged_in(mut self) -> Result<Self, Status> {
        let user = self.user()?;
        let name = user.etcd_key_space().cloned().unwrap_or_default();
        self.enter(self.server.tenant(&name));
        if user.etcd_key_space().is_some() {
            // The id in memory, and the local replica, may be those of a deleted tenant with the same name.
            let users = self.server.node.users();
            if !self.tenant.is_confirmed_for(&users) {
                Box::pin(self.find_tenant(ReadFrom::Follower)).await?;
                self.tenant.confirm_for(&users);
            }
        } else if self.tenant.key_space.id.is_none()
            // The local replica is asked first, so that a node without a leader can say how it is.
            && Box::pin(self.find_tenant(ReadFrom::Stale)).await.is_err()
        {
            Box::pin(self.find_tenant(ReadFrom::Follower)).await?;
        }
        if self.slot.get_or_init(|| self.tenant.connections.take()).is_none() {
            return Err(Status::unavailable(format!(
                "quorate: the key space {name} has too many connections to this node"
            )));
        }
        Ok(self)
    }

    /// The user that the client claims to be. The workers check its password.
    pub(crate) fn user(&self) -> Result<Arc<User>, Status> {
        let users = self.server.node.users();
        let user = match &self.caller.login {
            Login::Password(name, _) => users.get(name).ok_or_else(errors::invalid_token),
            Login::Earlier(login) => users.get(login.user().name()).ok_or_else(errors::invalid_token),
            // As the default user, a tenant with a wrong certificate would silently get another key space.
            Login::Certificate(name) => users.get(name.as_bytes()).filter(|user| user.accepts_certificate()).ok_or_else(|| {
                Status::permission_denied(format!("quorate: the client certificate is for {name:?}, which is no enabled user; see ACL SETUSER"))
            }),
            Login::None | Login::ThisNode => users.is_open_to_etcd().then(|| users.default_user()).ok_or_else(errors::no_login),
        };
        match user? {
            user if self.caller.origin.is_stranger
                && user.is_open()
                && !self.caller.origin.may_be(user, &users) =>
            {
                Err(errors::protected())
            }
            user => Ok(Arc::clone(user)),
        }
    }

    /// The name of the key space that the client's user has.
    pub(crate) fn key_space(&self) -> Result<Name, Status> {
        Ok(self.user()?.etcd_key_space().cloned().unwrap_or_default())
    }

    fn enter(&mut self, tenant: Arc<Tenant>) {
        (self.budget, self.tenant) = (self.budget.for_tenant(&tenant.memory), tenant);
    }

    /// Goes on with the key space that has the tenant's name now.
    pub(crate) async fn find_tenant(&mut self, from: ReadFrom) -> Result<(), Status> {
        let name = self.tenant.key_space.name.clone();
        let (node, any) = (
            self.as_node(),
            Destination {
                name: name.clone(),
                id: None,
            },
        );
        match node
            .call_on(any, Call::Read(Read::State(Empty {}), from))
            .await
            .and_then(decode::<State>)
        {
            Ok(state) if !state.is_deleted => {
                self.enter(self.server.learn(&name, Some(state.id)));
                Ok(())
            }
            Err(status) if !errors::is(&status, Error::UnknownKeySpace) => Err(status),
            _ => {
                // The key space is gone, so its id is forgotten. Without an id no write gets as far as the shard's log,
                // which may belong to a neighboring key space by now.
                if from != ReadFrom::Stale {
                    self.server.learn(&name, None);
                }
                Err(Status::not_found(format!(
                    "quorate: the user's key space {name} does not exist; see `quorate ctl etcd create`"
                )))
            }
        }
    }

    pub(crate) fn facts(&self) -> Facts {
        self.server.node.facts(&self.tenant.key_space.name)
    }

    /// Whether it matters who a client is.
    pub(crate) fn has_users(&self) -> bool {
        quorate_acl::Login::matters(&self.server.node.users())
    }

    /// The same session, for calls that go on when the user's password changes. The caller must have its password checked
    /// by another call first.
    pub(crate) fn lasting(&self) -> Result<Self, Status> {
        let mut session = self.clone();
        if let Login::Password(..) = self.caller.login {
            session.caller.login = Login::Earlier(quorate_acl::Login::new(&self.user()?));
        }
        Ok(session)
    }

    /// The same session, for calls that need no permission.
    pub(crate) fn as_node(&self) -> Self {
        let mut session = self.clone();
        session.caller.login = Login::ThisNode;
        session
    }

    /// The term is constant. Clients use it to recognize a stale member, but not every node has a replica and knows the term.
    pub(crate) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let options = &self.server.options;
        self.tenant.told_revision.fetch_max(revision, Relaxed);
        Some(ResponseHeader {
            cluster_id: options.cluster_id ^ self.tenant.key_space.id.unwrap_or(0),
            member_id: options.member_id,
            revision,
            raft_term: 1,
        })
    }

    /// Adds the ids to a header from the model.
    pub(crate) fn complete(&self, header: &mut Option<ResponseHeader>) {
        *header = self.header(revision_of(header));
    }

    pub(crate) async fn call(&self, call: Call) -> Result<Done, Status> {
        self.call_on(self.tenant.key_space.clone(), call).await
    }

    pub(crate) async fn call_on(&self, to: Destination, call: Call) -> Result<Done, Status> {
        self.attempt(to, call).await.map_err(|failed| self.status(failed))
    }

    /// A call that changes users or moves a leader. Its refusals have etcd's code for a failed precondition.
    pub(crate) async fn administer(&self, call: Call) -> Result<Done, Status> {
        let attempt = self.attempt(self.tenant.key_space.clone(), call).await;
        attempt.map_err(|failed| match failed.fault {
            Fault::Refused => Status::failed_precondition(failed.text),
            _ => self.status(failed),
        })
    }

    async fn attempt(&self, to: Destination, call: Call) -> Result<Done, Failed> {
        let permit = timeout(self.server.options.wait_max, self.tenant.permit(&call)).await;
        let permit = permit.map_err(|_| Fault::Unavailable.because("too many calls are under way"))?;
        self.server.node.call(&self.caller, to, call, permit).await
    }

    fn status(&self, failed: Failed) -> Status {
        errors::failure(failed, &self.caller.login, self.facts(), self.needs_leader)
    }

    /// A call that needs a majority. The store refuses it at once while there is none, but etcd's clients expect it to wait
    /// for a short outage to end. So it is repeated, as long as it certainly has had no effect.
    pub(crate) async fn call_majority(&self, call: Call) -> Result<Done, Status> {
        let until = Instant::now() + self.server.options.wait_max / 2;
        loop {
            let failed = match self.attempt(self.tenant.key_space.clone(), call.clone()).await {
                Ok(done) => return Ok(done),
                Err(failed) => failed,
            };
            let (had_no_effect, status) = (failed.fault == Fault::Unavailable, self.status(failed));
            if !had_no_effect
                || !self.outlasts(&status)
                || Instant::now() >= until
                || *self.is_closing.borrow()
            {
                return Err(status);
            }
            Box::pin(sleep(RETRY_AFTER)).await;
        }
    }

    pub(crate) async fn read_linearizable<M: Message + Default>(&self, read: Read) -> Result<M, Status> {
        decode(self.call_majority(Call::Read(read, ReadFrom::Follower)).await?)
    }

    pub(crate) async fn read<M: Message + Default>(&self, read: Read, from: ReadFrom) -> Result<M, Status> {
        decode(self.call(Call::Read(read, from)).await?)
    }

    /// The nearest replica, unless the local one may lack what it had shown before the node's restart.
    pub(crate) fn nearest(&self) -> ReadFrom {
        if !self.tenant.has_caught_up.load(Relaxed) {
            if self.facts().is_catching_up {
                return ReadFrom::Follower;
            }
            self.tenant.has_caught_up.store(true, Relaxed);
        }
        ReadFrom::Stale
    }

    /// Fails if the client needs a leader, and the node finds none. It waits for an election first.
    pub(crate) async fn check_leader(&self) -> Result<(), Status> {
        if !self.needs_leader || self.facts().leader != 0 {
            return Ok(());
        }
        let node = self.as_node();
        match Box::pin(node.read::<State>(Read::State(Empty {}), ReadFrom::Follower)).await {
            Err(status) if status.code() == Code::Unavailable => Err(status),
            _ => Ok(()),
        }
    }

    /// Waits until [`Self::check_leader`] fails, which ends even an idle stream.
    pub(crate) async fn leader_lost(&self) -> Status {
        if !self.needs_leader {
            return std::future::pending().await;
        }
        loop {
            sleep(LEADER_CHECK).await;
            if let Err(status) = self.check_leader().await {
                return status;
            }
        }
    }

    /// Whether a call that etcd serves without a majority is to go on after this failure.
    pub(crate) fn outlasts(&self, status: &Status) -> bool {
        !self.needs_leader && errors::is_outage(status)
    }

    /// Whether such a call need not even try to reach a leader.
    pub(crate) fn is_leaderless(&self) -> bool {
        !self.needs_leader && self.facts().leader == 0
    }

    /// A read that etcd serves without a majority. It is linearizable while there is one.
    pub(crate) async fn read_in_any_case<M: Message + Default>(&self, read: Read) -> Result<M, Status> {
        if !self.is_leaderless() {
            match self.read(read.clone(), ReadFrom::Follower).await {
                Err(status) if self.outlasts(&status) => {}
                answered => return answered,
            }
        }
        self.read(read, self.nearest()).await
    }

    /// A read that need not be linearizable, and goes to `from` first. `revision` finds the key space's revision in its answer.
    ///
    /// Clients expect that a member of etcd has applied what it has answered, but the local replica may not have heard of
    /// the commit yet. So the read is repeated as a linearizable one if it turns out to be behind, unless that fails.
    pub(crate) async fn read_serializable<M: Message + Default>(
        &self,
        read: Read,
        from: ReadFrom,
        revision: fn(&M) -> i64,
    ) -> Result<M, Status> {
        let told = self.tenant.told_revision.load(Relaxed);
        let stale = self.read(read.clone(), from).await;
        let is_behind = match &stale {
            Ok(answer) => revision(answer) < told,
            Err(status) => [Error::FutureRevision, Error::UnknownKeySpace]
                .into_iter()
                .any(|error| errors::is(status, error)),
        };
        if !is_behind || self.facts().leader == 0 {
            return stale;
        }
        match self.read(read, ReadFrom::Follower).await {
            Err(status) if status.code() == Code::Unavailable => stale,
            fresh => fresh,
        }
    }

    pub(crate) async fn write<M: Message + Default>(&self, write: Write) -> Result<M, Status> {
        decode(self.call_majority(Call::Write(write)).await?)
    }

    /// Waits until the node shuts down, and returns the status that makes the client go elsewhere.
    pub(crate) async fn stopping(&self) -> Status {
        let _ = self.is_closing.clone().wait_for(|is_closing| *is_closing).await;
        errors::stopping()
    }
}

pub(crate) fn decode<M: Message + Default>(done: Done) -> Result<M, Status> {
    match done {
        Done::Answer(answer) => decode_answer(answer).map_err(refusal),
        _ => Err(refusal(Error::Malformed)),
    }
}

pub(crate) fn revision_of(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().map_or(0, |header| header.revision)
}
