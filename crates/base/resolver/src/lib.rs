//! Name lookups that a caller can stop waiting for.
//!
//! The system's resolver blocks, cannot be cancelled, and takes tens of seconds if a name server is silent. So each
//! [`Lookup`] runs on a detached thread, which neither a runtime nor the end of the process waits for. All callers in the
//! process share one lookup of an address, so repeated attempts at a dead name start no further threads.
//!
//! Time limits count from the start of that shared lookup. A name that hangs therefore costs its limit once, and fails at
//! once from then on.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

/// How long to wait for a lookup if there are other nodes to try. The answer to a slower lookup is cached for a few
/// seconds, so a caller that has moved on finds it at its next attempt.
pub const SLOW: Duration = Duration::from_millis(250);
/// How long the answer to a slow lookup is cached. Nodes and clients try an address again sooner than this.
const CACHED_FOR: Duration = Duration::from_secs(5);
/// The most lookups that run at a time, and so the most threads.
const RUNNING_MAX: usize = 256;

static SYSTEM: Resolver = Resolver::new(|address| Ok(address.to_socket_addrs()?.collect()));

/// The error for a lookup that was not answered within the caller's time limit.
#[must_use]
pub fn timed_out() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "the name lookup timed out")
}

/// A handle to the lookup of a `host:port`. It can be polled with [`Lookup::answer`], waited for with [`Lookup::wait`],
/// or awaited. A successful answer has at least one address.
#[derive(Debug)]
pub struct Lookup {
    shared: Arc<Shared>,
    /// This handle's key in [`State::wakers`].
    id: u64,
}

#[derive(Debug)]
struct Shared {
    begun: Instant,
    state: Mutex<State>,
    answered: Condvar,
}

#[derive(Debug, Default)]
struct State {
    answer: Option<io::Result<Vec<SocketAddr>>>,
    /// The tasks that await the answer.
    wakers: BTreeMap<u64, Waker>,
    next_id: u64,
}

impl Lookup {
    /// Begins a lookup, or joins the one that runs for this address. It never blocks. A numeric address is answered at
    /// once, without a thread.
    #[must_use]
    pub fn begin(address: &str) -> Self {
        SYSTEM.begin(address)
    }

    /// When the lookup began. For a caller that has joined it, that is before its own call.
    #[must_use]
    pub fn begun(&self) -> Instant {
        self.shared.begun
    }

    /// The answer, or `None` while the lookup runs.
    #[must_use]
    pub fn answer(&self) -> Option<io::Result<Vec<SocketAddr>>> {
        lock(&self.shared.state).copy_of_answer()
    }

    /// Blocks until there is an answer, or the lookup has run for `limit`.
    ///
    /// # Errors
    /// The name does not resolve, or the lookup has [timed out](timed_out). It goes on in that case.
    pub fn wait(&self, limit: Duration) -> io::Result<Vec<SocketAddr>> {
        let Shared {
            begun,
            state,
            answered,
        } = &*self.shared;
        let left = limit.saturating_sub(begun.elapsed());
        let waited = answered.wait_timeout_while(lock(state), left, |state| state.answer.is_none());
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.copy_of_answer().unwrap_or_else(|| Err(timed_out()))
    }

    fn join(shared: &Arc<Shared>) -> Self {
        let mut state = lock(&shared.state);
        state.next_id += 1;
        Self {
            shared: shared.clone(),
            id: state.next_id,
        }
    }
}

impl Future for Lookup {
    type Output = io::Result<Vec<SocketAddr>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = lock(&self.shared.state);
        if let Some(answer) = state.copy_of_answer() {
            return Poll::Ready(answer);
        }
        state.wakers.insert(self.id, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        // The waker is dropped outside the lock, because that may drop a task with another handle.
        let waker = lock(&self.shared.state).wakers.remove(&self.id);
        drop(waker);
    }
}

impl Shared {
    fn finish(&self, answer: io::Result<Vec<SocketAddr>>) {
        let wakers = {
            let mut state = lock(&self.state);
            state.answer = Some(answer);
            std::mem::take(&mut state.wakers)
        };
        self.answered.notify_all();
        wakers.into_values().for_each(Waker::wake);
    }
}

impl State {
    fn copy_of_answer(&self) -> Option<io::Result<Vec<SocketAddr>>> {
        self.answer.as_ref().map(|answer| match answer {
            Ok(addresses) => Ok(addresses.clone()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        })
    }
}

/// The lookups that run or are cached, by address.
struct Resolver {
    /// The blocking call. Tests replace it.
    ask: fn(&str) -> io::Result<Vec<SocketAddr>>,
    entries: Mutex<BTreeMap<String, Entry>>,
}

struct Entry {
    shared: Arc<Shared>,
    /// `None` while the lookup runs.
    cached_until: Option<Instant>,
}

impl Resolver {
    const fn new(ask: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Self {
        let entries = Mutex::new(BTreeMap::new());
        Self { ask, entries }
    }

    fn begin(&'static self, address: &str) -> Lookup {
        let now = Instant::now();
        let shared = Arc::new(Shared {
            begun: now,
            state: Mutex::default(),
            answered: Condvar::new(),
        });
        if let Ok(numeric) = address.parse() {
            shared.finish(Ok(vec![numeric]));
            return Lookup::join(&shared);
        }
        let mut entries = lock(&self.entries);
        entries.retain(|_, entry| entry.cached_until.is_none_or(|until| now < until));
        if let Some(entry) = entries.get(address) {
            return Lookup::join(&entry.shared);
        }
        let running = entries.values().filter(|entry| entry.cached_until.is_none());
        let spawned = if running.count() < RUNNING_MAX {
            let (address, shared) = (address.to_owned(), shared.clone());
            let thread = thread::Builder::new().name("resolve".into());
            thread.spawn(move || self.run(&address, &shared)).map(drop)
        } else {
            Err(io::Error::other(
                "too many name lookups are waiting for an answer",
            ))
        };
        let lookup = Lookup::join(&shared);
        match spawned {
            Ok(()) => {
                let cached_until = None;
                entries.insert(address.to_owned(), Entry { shared, cached_until });
            }
            Err(error) => shared.finish(Err(error)),
        }
        lookup
    }

    fn run(&self, address: &str, shared: &Shared) {
        let answer = match (self.ask)(address) {
            Ok(found) if found.is_empty() => {
                Err(io::Error::new(ErrorKind::NotFound, "the name has no address"))
            }
            answer => answer,
        };
        // Only slow successes are cached, so that a node that has moved or returned is found as soon as possible.
        let is_cached = answer.is_ok() && shared.begun.elapsed() >= SLOW;
        {
            let mut entries = lock(&self.entries);
            match entries.get_mut(address) {
                Some(entry) if is_cached => entry.cached_until = Some(Instant::now() + CACHED_FOR),
                _ => drop(entries.remove(address)),
            }
        }
        shared.finish(answer);
    }
}

/// A panic elsewhere cannot leave the data half changed, so poisoning is ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
