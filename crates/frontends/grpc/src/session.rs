//! What the calls of one connection share.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate_api::ordered::Call;
use quorate_api::{Done, Outcome};
use quorate_proto::{Answer, KeySpace};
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
    /// Records a finished call in the metrics.
    fn count(&self, method: &'static str, ending: Ending, took: Duration);
    /// The newest map.
    fn map(&self) -> Arc<Map>;
    /// Whether clients should use this node.
    fn is_serving(&self) -> bool;
    /// Whether the client uses TLS.
    fn is_encrypted(&self) -> bool;
}

pub(crate) struct Session {
    pub(crate) node: Box<dyn Node>,
    /// The key space of the port that the client connected to.
    pub(crate) space: KeySpace,
    pub(crate) budget: Arc<Budget>,
    is_admitted: AtomicBool,
}

impl Session {
    pub(crate) fn new(node: Box<dyn Node>, space: KeySpace, budget: Arc<Budget>) -> Self {
        Self {
            node,
            space,
            budget,
            is_admitted: AtomicBool::new(false),
        }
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

    /// Makes a call whose answer is a number.
    pub(crate) async fn number(&self, call: Call) -> Result<u64, Status> {
        match self.node.call(call).await.map_err(failure)? {
            Done::Answer(Answer::Int(number)) => Ok(number as u64),
            _ => Err(unexpected_answer()),
        }
    }
}
