//! A client's connection, as its operations use it. An operation is a future that waits for one thing at a time: it leaves
//! a [`Wait`] here, and `clients` polls it again when that is over.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_client_core::ordered::Link;
use quorate_client_core::resp::Reply;
use quorate_client_core::{Effect, Error, Moment, ServerError};
use quorate_proto::ForwardBody;

/// How long a transaction on ordered keys waits for locks, and is repeated after conflicts.
const PATIENCE: Duration = Duration::from_secs(5);

/// What an operation waits for.
pub(super) enum Wait {
    /// The replies to these commands, which are sent as one pipeline.
    Replies(Vec<Vec<Bytes>>),
    /// The outcome of a request that goes straight to the store, as those of etcd's front end do.
    Call(ForwardBody),
    Time(Duration),
}

#[derive(Default)]
pub(super) struct State {
    pub(super) now_us: u64,
    pub(super) wait: Option<Wait>,
    /// Set when the wait is over.
    pub(super) replies: Option<Vec<Reply>>,
}

#[derive(Clone, Default)]
pub(super) struct ClientLink(Arc<Mutex<State>>);

impl ClientLink {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Sends a pipeline, and returns its last reply.
    pub(super) async fn send(&self, commands: Vec<Vec<Bytes>>) -> Result<Reply, Error> {
        self.last_reply(Wait::Replies(commands)).await
    }

    pub(super) async fn last_reply(&self, wait: Wait) -> Result<Reply, Error> {
        match self.wait(wait).await.pop() {
            Some(Reply::Error(text)) => Err(Error::Refused(ServerError::new(text))),
            reply => Ok(reply.expect("a pipeline has a command")),
        }
    }

    async fn wait(&self, wait: Wait) -> Vec<Reply> {
        self.state().replies = None;
        self.state().wait = Some(wait);
        std::future::poll_fn(|_| self.state().replies.take().map_or(Poll::Pending, Poll::Ready)).await
    }
}

impl Link for ClientLink {
    async fn call(&self, _: Effect, words: &[Bytes]) -> Result<Reply, Error> {
        self.send(vec![words.to_vec()]).await
    }

    async fn sleep(&self, time: Duration) {
        self.wait(Wait::Time(time)).await;
    }

    fn now(&self) -> Moment {
        Duration::from_micros(self.state().now_us)
    }

    fn patience(&self) -> Duration {
        PATIENCE
    }
}
