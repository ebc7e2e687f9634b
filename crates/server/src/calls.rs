//! Typed calls: how the HTTP and gRPC front ends, which run on other threads, send requests to the workers (ADR 16).
//!
//! Each front end has a [`Dispatcher`]. A call carries a [`Caller`] and a list of requests to one worker, whose
//! [`Calls`] authorizes each request and hands it to the store. The outcomes come back in order, one at a time.
//!
//! - **Backpressure.** A dispatcher has a fixed number of permits. A call keeps its permit until both the worker and
//!   the caller are done with it. The next request of a call starts only after the caller has taken the previous
//!   outcome.
//! - **Cancellation.** Once a call is dropped, none of its requests starts. A long read that the store already has is
//!   stopped at the next tick, and any other request runs to completion.

#[cfg(test)]
mod tests;
mod worker;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::Sender;
use std::time::Duration;

use mio::Waker;
use quorate_acl::Origin;
use quorate_api::{Failed, Fault, Outcome, Request};
use quorate_etcd::Permit;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

pub(crate) use self::worker::{CallContext, Calls, FIRST_ID, Step, TIMEOUTS_MAX, worker_of};
use crate::users::logins::Credentials;

/// The client on whose behalf a call is made. The worker authenticates and authorizes it.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) address: SocketAddr,
    pub(crate) origin: Origin,
    /// `None` means a [login without a password](quorate_acl::Login::without_password).
    pub(crate) login: Option<Proof>,
}

/// How a caller authenticates.
#[derive(Clone)]
pub(crate) enum Proof {
    Password(Credentials),
    /// The name in a client certificate that TLS has verified against the clients' CA.
    Certificate(Arc<str>),
    /// An earlier login. It survives a change of the user's passwords, but not the user's deletion or `off`.
    Earlier(quorate_acl::Login),
    /// The node itself, which needs no permission.
    ThisNode,
}

/// A call on its way to a worker.
struct Call {
    caller: Caller,
    requests: VecDeque<Request>,
    outcomes: mpsc::Sender<Outcome>,
    _permit: Permit,
}

/// The sending end of a worker's [`Calls`].
#[derive(Clone)]
pub(crate) struct CallSender {
    /// Bounded by the permits of the dispatchers.
    queue: Sender<Call>,
    waker: Arc<Waker>,
    /// Set while a wake-up of the worker is pending, so that further calls can skip the system call.
    is_woken: Arc<AtomicBool>,
}

impl CallSender {
    fn wake(&self) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            // If this fails, the call ends at its caller's time limit.
            let _ = self.waker.wake();
        }
    }
}

/// Distributes a front end's calls over the workers, round robin.
pub(crate) struct Dispatcher {
    workers: Vec<CallSender>,
    calls: AtomicUsize,
    permits: Arc<Semaphore>,
    /// How long a caller waits for a permit, and for each outcome.
    wait_max: Duration,
}

impl Dispatcher {
    pub(crate) fn new(workers: Vec<CallSender>, permits: usize, wait_max: Duration) -> Self {
        assert!(!workers.is_empty(), "a node has a worker");
        Self {
            workers,
            calls: AtomicUsize::new(0),
            permits: Arc::new(Semaphore::new(permits)),
            wait_max,
        }
    }

    /// Makes a call with a single request, and waits for the outcome.
    pub(crate) async fn call(&self, caller: Caller, request: Request) -> Outcome {
        self.stream(caller, vec![request]).await?.take().await
    }

    /// Starts a call with several requests. Each is authorized when it starts, and starts even if the previous one
    /// failed.
    pub(crate) async fn stream(&self, caller: Caller, requests: Vec<Request>) -> Result<Outcomes, Failed> {
        let Ok(Ok(permit)) = timeout(self.wait_max, Arc::clone(&self.permits).acquire_owned()).await else {
            return Err(Fault::Unavailable.because("BUSY too many requests under way; nothing was done"));
        };
        self.start(caller, requests, Arc::new(permit))
    }

    /// Like [`Dispatcher::call`], for a front end that has permits of its own.
    pub(crate) async fn call_with(&self, caller: Caller, request: Request, permit: Permit) -> Outcome {
        self.start(caller, vec![request], permit)?.take().await
    }

    fn start(&self, caller: Caller, requests: Vec<Request>, permit: Permit) -> Result<Outcomes, Failed> {
        let worker = self.workers[self.calls.fetch_add(1, Ordering::Relaxed) % self.workers.len()].clone();
        let (left, (outcomes, from_worker)) = (requests.len(), mpsc::channel(1));
        let call = Call {
            caller,
            requests: requests.into(),
            outcomes,
            _permit: Arc::clone(&permit),
        };
        if worker.queue.send(call).is_err() {
            return Err(Fault::Unavailable.because("NOTAPPLIED the node is shutting down; nothing was done"));
        }
        worker.wake();
        Ok(Outcomes {
            worker,
            from_worker,
            left,
            wait_max: self.wait_max,
            _permit: permit,
        })
    }
}

/// The caller's end of a call. Dropping it cancels the call.
pub(crate) struct Outcomes {
    worker: CallSender,
    from_worker: mpsc::Receiver<Outcome>,
    left: usize,
    wait_max: Duration,
    _permit: Permit,
}

impl Outcomes {
    /// The next outcome. Returns `None` after the last one, and after the worker has timed out or stopped.
    pub(crate) async fn next(&mut self) -> Option<Outcome> {
        if self.left == 0 {
            return None;
        }
        Some(self.take().await)
    }

    async fn take(&mut self) -> Outcome {
        let why = match timeout(self.wait_max, self.from_worker.recv()).await {
            Ok(Some(outcome)) => {
                self.left -= 1;
                if self.left > 0 {
                    self.worker.wake();
                }
                return outcome;
            }
            Ok(None) => "has stopped",
            Err(_) => "has not answered in time",
        };
        // A late outcome would be mistaken for the outcome of the next request.
        self.left = 0;
        self.from_worker.close();
        Err(Fault::Unknown.because(format!(
            "UNKNOWN the node {why}; whether it was done is not known"
        )))
    }
}
