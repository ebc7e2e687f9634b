//! The context of a gRPC call of a TiKV client. `Node` is what this front end needs of the server; its *typed calls* pass a
//! request to a worker thread that has the shards. `Session` is the connection's state, with the call's headers.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use http::HeaderMap;
use http::header::USER_AGENT;
use quorate_api::ordered::Call;
use quorate_api::{Audit, Done, Outcome};
use quorate_proto::{Answer, KeySpace};
use quorate_storage::StoreId;
use tokio::sync::watch;
use tonic::Status;

use crate::budget::Budget;
use crate::map::Map;
use crate::status::{failure, unexpected_answer};
use crate::timer::Ending;

/// A boxed future.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The node, as one client sees it.
pub trait Node: Send + Sync {
    /// Makes a typed call in the client's name. Dropping the future cancels it.
    fn call(&self, call: Call) -> Pending<'_, Outcome>;
    /// Makes a key the first one of a region, in the client's name.
    fn split(&self, space: KeySpace, key: Vec<u8>) -> Pending<'_, Outcome>;
    /// The audit log's record of a call by this client.
    fn audit(&self, call: &str) -> Audit;
    /// Records a finished call in the metrics, and in the slow log if it was slow. Only then is `first_key` called.
    fn count(
        &self,
        method: &'static str,
        ending: Ending,
        took: Duration,
        first_key: &dyn Fn() -> Option<Vec<u8>>,
    );
    /// Counts something that the client has sent and this version does not know, and logs its name.
    fn count_unknown(&self, kind: Unknown, name: &str);
    /// Waits until the node, which is shutting down, wants its clients to leave.
    fn closing(&self) -> Pending<'_, ()>;
    /// The newest map.
    fn map(&self) -> Arc<Map>;
    /// Whether clients should use this node.
    fn is_serving(&self) -> bool;
    /// Whether the client uses TLS.
    fn is_encrypted(&self) -> bool;
}

/// What a client has sent that is in none of the tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unknown {
    /// A method. The call is refused.
    Call,
    /// A field or a header. The call is served without it.
    Field,
}

/// A connection's state. Each call has a copy, with what the call's headers say.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) node: Arc<dyn Node>,
    /// The key space of the port that the client connected to.
    pub(crate) space: KeySpace,
    pub(crate) budget: Arc<Budget>,
    /// The client cannot reach the store that its request names, and asks this one to pass the request on.
    pub(crate) is_forwarded: bool,
    /// The client is TiKV's Rust client, or the Python client that wraps it.
    pub(crate) is_rust_client: bool,
    /// Becomes true when the node shuts down, and streams are to take no more requests.
    pub(crate) is_closing: watch::Receiver<bool>,
    is_admitted: Arc<AtomicBool>,
    /// The store that this connection was told is PD's leader; 0 before it has asked.
    pd_leader: Arc<AtomicU64>,
}

impl Session {
    pub(crate) fn new(
        node: Box<dyn Node>,
        space: KeySpace,
        budget: Arc<Budget>,
        is_closing: watch::Receiver<bool>,
    ) -> Self {
        Self {
            node: node.into(),
            space,
            budget,
            is_forwarded: false,
            is_rust_client: false,
            is_closing,
            is_admitted: Arc::default(),
            pd_leader: Arc::default(),
        }
    }

    /// The session of a call that has these headers.
    pub(crate) fn for_call(&self, headers: &HeaderMap) -> Arc<Self> {
        let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
        Arc::new(Self {
            is_forwarded: headers
                .get("tikv-forwarded-host")
                .is_some_and(|host| !host.is_empty()),
            is_rust_client: agent.is_some_and(|agent| agent.contains("tonic/")),
            ..self.clone()
        })
    }

    /// Checks the login once per connection, so that unauthenticated clients cannot send messages. It grants nothing:
    /// each call is still authorized separately.
    pub(crate) async fn admit(&self) -> Result<(), Status> {
        if !self.is_admitted.load(Relaxed) {
            self.node.call(Call::Locate(None)).await.map_err(failure)?;
            self.is_admitted.store(true, Relaxed);
        }
        Ok(())
    }

    /// The store that this client is to use as PD's leader.
    pub(crate) fn pd_leader(&self, map: &Map) -> StoreId {
        let before = Some(self.pd_leader.load(Relaxed)).filter(|store| *store > 0);
        let leader = self
            .budget
            .pd_clients()
            .leader(map, self.space, before.map(StoreId));
        self.pd_leader.store(leader.0, Relaxed);
        leader
    }

    /// Makes a call whose answer is a number.
    pub(crate) async fn number(&self, call: Call) -> Result<u64, Status> {
        match self.node.call(call).await.map_err(failure)? {
            Done::Answer(Answer::Int(number)) => Ok(number as u64),
            _ => Err(unexpected_answer()),
        }
    }
}
