//! Typed calls into the workers, for front ends that run on other threads (ADR 16).
//!
//! A front end has a [`Line`]. A call brings a [`Caller`] and its requests to one of the workers, whose [`Calls`] judges each
//! request and hands it to the store. The outcomes come back in order, one at a time.
//!
//! - **Bounded.** A line has a number of places. A call keeps its place until both its worker and its caller are done with it.
//!   The next request of a call begins when the caller has taken the last outcome.
//! - **Cancellable.** Once a call is dropped, none of its requests begins. One that the store has runs to its end.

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
use quorate_api::{Failed, Fault, Outcome, Request};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

pub(crate) use self::worker::{Calls, FIRST_ID, Scene, Step, worker_of};
use crate::users::logins::Guess;

/// For whom a call is made. The worker finds out which user that is, and what it may do.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) address: SocketAddr,
    /// Without one it is the default user, if that needs no password.
    pub(crate) login: Option<Proof>,
}

/// How a caller shows who it is.
#[derive(Clone)]
pub(crate) enum Proof {
    Password(Guess),
    /// The name in a certificate of the clients' authority, which TLS has verified.
    Certificate(Arc<str>),
}

/// A call on its way to a worker.
struct Call {
    caller: Caller,
    requests: VecDeque<Request>,
    outcomes: mpsc::Sender<Outcome>,
    _place: Arc<OwnedSemaphorePermit>,
}

/// The way to a worker's [`Calls`].
#[derive(Clone)]
pub(crate) struct Inlet {
    /// The places of the lines bound it.
    queue: Sender<Call>,
    waker: Arc<Waker>,
    /// The worker has been woken, and has yet to look. Further calls then save the system call.
    is_woken: Arc<AtomicBool>,
}

impl Inlet {
    fn wake(&self) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            // If this fails, the call ends at its caller's time limit.
            let _ = self.waker.wake();
        }
    }
}

/// A front end's way to the workers, which take its calls in turn.
pub(crate) struct Line {
    workers: Vec<Inlet>,
    calls: AtomicUsize,
    places: Arc<Semaphore>,
    /// How long a caller waits for a place, and for each outcome.
    patience: Duration,
}

impl Line {
    pub(crate) fn new(workers: Vec<Inlet>, places: usize, patience: Duration) -> Self {
        assert!(!workers.is_empty(), "a node has a worker");
        Self {
            workers,
            calls: AtomicUsize::new(0),
            places: Arc::new(Semaphore::new(places)),
            patience,
        }
    }

    /// A call of one request.
    pub(crate) async fn call(&self, caller: Caller, request: Request) -> Outcome {
        self.stream(caller, vec![request]).await?.take().await
    }

    /// A call of several requests. Each is judged when it begins, and begins whatever the outcome of the one before.
    pub(crate) async fn stream(&self, caller: Caller, requests: Vec<Request>) -> Result<Outcomes, Failed> {
        let Ok(Ok(place)) = timeout(self.patience, Arc::clone(&self.places).acquire_owned()).await else {
            return Err(Fault::Unavailable.because("BUSY too many requests under way; nothing was done"));
        };
        let worker = self.workers[self.calls.fetch_add(1, Ordering::Relaxed) % self.workers.len()].clone();
        let (place, left, (outcomes, from_worker)) = (Arc::new(place), requests.len(), mpsc::channel(1));
        let call = Call {
            caller,
            requests: requests.into(),
            outcomes,
            _place: Arc::clone(&place),
        };
        if worker.queue.send(call).is_err() {
            return Err(Fault::Unavailable.because("NOTAPPLIED the node is shutting down; nothing was done"));
        }
        worker.wake();
        Ok(Outcomes {
            worker,
            from_worker,
            left,
            patience: self.patience,
            _place: place,
        })
    }
}

/// The caller's end of a call. Dropping it cancels the call.
pub(crate) struct Outcomes {
    worker: Inlet,
    from_worker: mpsc::Receiver<Outcome>,
    left: usize,
    patience: Duration,
    _place: Arc<OwnedSemaphorePermit>,
}

impl Outcomes {
    /// `None` behind the last one, and behind one that the worker has not given.
    pub(crate) async fn next(&mut self) -> Option<Outcome> {
        if self.left == 0 {
            return None;
        }
        Some(self.take().await)
    }

    async fn take(&mut self) -> Outcome {
        let why = match timeout(self.patience, self.from_worker.recv()).await {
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
        // A late outcome would be taken for that of the next request.
        self.left = 0;
        self.from_worker.close();
        Err(Fault::Unknown.because(format!(
            "UNKNOWN the node {why}; whether it was done is not known"
        )))
    }
}
