//! Measures each call, for the metrics, the slow log and the hot keys.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_model_etcd::Name;
use quorate_tikv::{Effect, Ending};
use tonic::{Code, Status};

use crate::kv::{NESTED, fields, operations};
use crate::methods::{Kind, Method};
use crate::session::Session;

/// A call that has ended.
pub struct Ended<'a> {
    /// Its path for gRPC, without the package.
    pub method: &'static str,
    /// What it does to keys and leases.
    pub effect: Effect,
    /// Whether it may take any time, because it waits for another client or sends a whole key space.
    pub is_long: bool,
    /// Its status.
    pub code: Code,
    /// How long it has taken.
    pub took: Duration,
    /// The client's address.
    pub client: SocketAddr,
    /// The client's key space. `None` for a call that needs no login.
    pub key_space: Option<&'a Name>,
    kind: Kind,
    request: &'a [u8],
}

/// How a call with this status has ended. A refusal is the client's own doing, such as a compacted revision.
#[must_use]
pub fn ending(code: Code) -> Ending {
    match code {
        Code::Ok => Ending::Ok,
        Code::Cancelled => Ending::Cancelled,
        Code::Unavailable | Code::Internal | Code::ResourceExhausted => Ending::Failed,
        _ => Ending::Refused,
    }
}

impl Ended<'_> {
    /// The first key that the request names. In a transaction, that of its first operation.
    #[must_use]
    pub fn first_key(&self) -> Option<&[u8]> {
        let message = match self.kind {
            Kind::ReadsKeys | Kind::WritesKeys => self.request,
            Kind::Txn => operations(self.request).find(|(number, _)| *number != NESTED)?.1,
            _ => return None,
        };
        fields(message).find_map(|(number, key)| (number == 1).then_some(key))
    }
}

/// A call under way. One that is dropped before its end counts as cancelled.
pub(crate) struct Timer<'a> {
    session: &'a Session,
    method: &'a Method,
    /// Empty for a stream.
    request: Bytes,
    began: Instant,
    code: Code,
}

impl<'a> Timer<'a> {
    pub(crate) fn start(session: &'a Session, method: &'a Method, request: Bytes) -> Self {
        Self {
            session,
            method,
            request,
            began: Instant::now(),
            code: Code::Cancelled,
        }
    }

    pub(crate) fn end<T>(mut self, result: Result<T, Status>) -> Result<T, Status> {
        self.code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        result
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        const RANGE: u32 = 1;
        let kind = self.method.kind;
        let effect = match kind {
            Kind::Txn if operations(&self.request).all(|(number, _)| number == RANGE) => Effect::Read,
            Kind::ReadsKeys | Kind::Reads => Effect::Read,
            Kind::Txn | Kind::WritesKeys | Kind::Writes => Effect::Write,
            Kind::Other | Kind::Long | Kind::Anonymous => Effect::Other,
            Kind::Endless => return,
        };
        self.session.server.node.count(&Ended {
            method: self.method.name,
            effect,
            is_long: kind == Kind::Long,
            code: self.code,
            took: self.began.elapsed(),
            client: self.session.caller.address,
            key_space: (kind != Kind::Anonymous).then_some(&self.session.tenant.key_space.name),
            kind,
            request: &self.request,
        });
    }
}
