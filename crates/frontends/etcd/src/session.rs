//! What a call knows of its client and its node.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{SystemTime, UNIX_EPOCH};

use http::HeaderMap;
use prost::Message;
use quorate_api::Done;
use quorate_api::etcd::Call;
use quorate_api::ordered::ReadFrom;
use quorate_grpc::transport::Budget;
use quorate_model_etcd::messages::etcd::ResponseHeader;
use quorate_model_etcd::{Error, Read, Write, decode_answer};
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::errors::{self, refusal};
use crate::node::{Caller, Login};
use crate::server::Server;

/// A connection's state. Each call has a copy, with what the call's headers say.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) server: Arc<Server>,
    pub(crate) caller: Caller,
    pub(crate) budget: Arc<Budget>,
    pub(crate) is_encrypted: bool,
    /// The client wants its streams to end when the node loses the leader, so that it can go elsewhere.
    pub(crate) needs_leader: bool,
    /// Rises when the node shuts down, and streams are to end.
    pub(crate) is_closing: watch::Receiver<bool>,
}

pub(crate) fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

impl Session {
    /// The session of a call with these headers. It fails if the client cannot have a user, so that such a client gets no
    /// memory for its request.
    pub(crate) fn logged_in(&self, headers: &HeaderMap) -> Result<Self, Status> {
        let mut session = self.clone();
        session.needs_leader = ["hasleader", "grpc-metadata-hasleader"]
            .iter()
            .any(|name| headers.get(*name).is_some_and(|value| value == "true"));
        let token = headers.get("token").or(headers.get(http::header::AUTHORIZATION));
        let users = self.server.node.users();
        if let Some(token) = token.filter(|_| self.has_users()) {
            let token = token.to_str().unwrap_or_default().trim_start_matches("Bearer ");
            let (name, password) = users
                .open_token(token, wall_ms())
                .ok_or_else(errors::invalid_token)?;
            session.caller.login = Login::Password(name, password);
        } else if matches!(self.caller.login, Login::None)
            && quorate_acl::Login::without_password(&users).is_none()
        {
            return Err(errors::no_login());
        }
        Ok(session)
    }

    /// Whether it matters who a client is.
    pub(crate) fn has_users(&self) -> bool {
        let users = self.server.node.users();
        users.users().len() > 1
            || !quorate_acl::Login::without_password(&users).is_some_and(|login| login.allows_all())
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
        self.server.told_revision.fetch_max(revision, Relaxed);
        Some(ResponseHeader {
            cluster_id: options.cluster_id,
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
        let outcome = self.server.node.call(&self.caller, call).await;
        outcome.map_err(|failed| errors::failure(failed, &self.caller.login, self.server.node.facts()))
    }

    async fn answer<M: Message + Default>(&self, call: Call) -> Result<M, Status> {
        match self.call(call).await? {
            Done::Answer(answer) => decode_answer(answer).map_err(refusal),
            _ => Err(refusal(Error::Malformed)),
        }
    }

    pub(crate) async fn read<M: Message + Default>(&self, read: Read, from: ReadFrom) -> Result<M, Status> {
        self.answer(Call::Read(read, from)).await
    }

    /// A read that need not be linearizable. `revision` finds the key space's revision in its answer.
    ///
    /// Clients expect that a member of etcd has applied what it has answered, but the local replica may not have heard of
    /// the commit yet. So the read is repeated as a linearizable one if it turns out to be behind, unless that fails.
    pub(crate) async fn read_serializable<M: Message + Default>(
        &self,
        read: Read,
        revision: fn(&M) -> i64,
    ) -> Result<M, Status> {
        let told = self.server.told_revision.load(Relaxed);
        let stale = self.read(read.clone(), ReadFrom::Stale).await;
        let is_behind = match &stale {
            Ok(answer) => revision(answer) < told,
            Err(status) => errors::is(status, Error::FutureRevision),
        };
        if !is_behind || self.server.node.facts().leader == 0 {
            return stale;
        }
        match self.read(read, ReadFrom::Follower).await {
            Err(status) if status.code() == Code::Unavailable => stale,
            fresh => fresh,
        }
    }

    pub(crate) async fn write<M: Message + Default>(&self, write: Write) -> Result<M, Status> {
        self.answer(Call::Write(write)).await
    }

    /// Waits until the node shuts down, and returns the status that makes the client go elsewhere.
    pub(crate) async fn stopping(&self) -> Status {
        let _ = self.is_closing.clone().wait_for(|is_closing| *is_closing).await;
        errors::stopping()
    }
}

pub(crate) fn revision_of(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().map_or(0, |header| header.revision)
}
