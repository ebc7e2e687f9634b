//! Runs a replicated state machine in a process: a member, and a thread that applies its commands.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::{AppliedStream, Directory, Handle, Node, Transport};
use crate::{
    CommandIndex, Config, Decided, NodeId, NotDone, ReadError, Replica, SpawnError, StartError, StateMachine,
};

/// Why a command has no result.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The command was not started. It will never be applied.
    #[error(transparent)]
    NotStarted(StartError),
    /// The command was started, but another leader's took its place in the log. It will never be applied.
    #[error("the command was not applied: leadership changed first")]
    NotApplied,
    /// The command may be applied or not, now or later. The time ran out, the member stopped, or it installed a
    /// snapshot.
    #[error("the command's outcome is unknown")]
    Unknown,
}

impl SubmitError {
    /// The leader, if the member knows another one. Send the command there.
    #[must_use]
    pub fn hint(&self) -> Option<NodeId> {
        match self {
            SubmitError::NotStarted(StartError::NotLeader { hint }) => *hint,
            _ => None,
        }
    }
}

type Waiter<S> = SyncSender<Result<<S as StateMachine>::Output, NotDone>>;

struct Shared<S: StateMachine> {
    replica: Mutex<Replica<S, Waiter<S>>>,
    applied: Condvar,
}

impl<S: StateMachine> Shared<S> {
    fn lock(&self) -> MutexGuard<'_, Replica<S, Waiter<S>>> {
        self.replica.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A state machine that is replicated over a group. It returns the results of commands, serves linearizable reads and
/// makes snapshots. Dropping it stops the member.
pub struct Replicated<S: StateMachine> {
    handle: Handle,
    shared: Arc<Shared<S>>,
    thread: Option<JoinHandle<()>>,
    timeout: Duration,
}

impl<S: StateMachine + Send + 'static> Replicated<S>
where
    S::Output: Send,
{
    /// Starts a member. `state` is the state before the first command, and must be the same on all members. A snapshot
    /// is made whenever the commands since the last one have `snapshot_bytes` bytes.
    ///
    /// # Errors
    ///
    /// As [`Node::spawn`].
    pub fn spawn(
        config: Config,
        transport: Transport,
        storage: Directory,
        state: S,
        snapshot_bytes: u64,
    ) -> Result<Self, SpawnError> {
        let timeout = Duration::from_micros(config.request_timeout_us);
        let (handle, stream) = Node::spawn(config, transport, storage)?;
        let shared = Arc::new(Shared {
            replica: Mutex::new(Replica::new(state, snapshot_bytes)),
            applied: Condvar::new(),
        });
        let thread = std::thread::Builder::new()
            .name("quorate-apply".into())
            .spawn({
                let (shared, handle) = (Arc::clone(&shared), handle.clone());
                move || apply(stream, &shared, &handle)
            })
            .map_err(|source| SpawnError::System {
                what: "starting a thread",
                source,
            })?;
        Ok(Self {
            handle,
            shared,
            thread: Some(thread),
            timeout,
        })
    }

    /// Starts a command, waits until it is applied here, and returns its result.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`]. After some errors the command may still be applied.
    pub fn submit(&self, command: impl Into<Bytes>) -> Result<S::Output, SubmitError> {
        let (waiter, result) = sync_channel(1);
        {
            // The lock is held over both calls, so that the command cannot be applied in between.
            let mut replica = self.shared.lock();
            let started = self.handle.start(command).map_err(SubmitError::NotStarted)?;
            replica.wait(started, waiter);
        }
        match result.recv_timeout(self.timeout) {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(NotDone::NotApplied)) => Err(SubmitError::NotApplied),
            Ok(Err(NotDone::Unknown)) | Err(_) => Err(SubmitError::Unknown),
        }
    }

    /// Reads from the state on any member, linearizably: the read sees everything that was applied before the call.
    ///
    /// # Errors
    ///
    /// See [`ReadError`].
    pub fn read<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        let barrier = self.handle.read_barrier()?;
        let until = Instant::now() + self.timeout;
        let mut replica = self.shared.lock();
        while replica.applied() < barrier {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ReadError::Timeout { hint: None });
            }
            let waited = self.shared.applied.wait_timeout(replica, left);
            replica = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(read(replica.state()))
    }

    /// Reads from this member's state, which may be out of date.
    pub fn read_stale<R>(&self, read: impl FnOnce(&S) -> R) -> R {
        read(self.shared.lock().state())
    }

    /// The handle of the member.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The last command that was applied here.
    #[must_use]
    pub fn applied(&self) -> CommandIndex {
        self.shared.lock().applied()
    }
}

impl<S: StateMachine> Drop for Replicated<S> {
    fn drop(&mut self) {
        self.handle.shutdown();
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the panic has been printed.
            let _ = thread.join();
        }
    }
}

/// The body of the thread: applies items until the stream ends.
fn apply<S: StateMachine>(stream: AppliedStream, shared: &Shared<S>, handle: &Handle) {
    for item in stream {
        let (done, snapshot) = {
            let mut replica = shared.lock();
            (replica.take(item), replica.snapshot_due())
        };
        shared.applied.notify_all();
        answer::<S>(done);
        if let Some((index, state)) = snapshot
            && let Err(error) = handle.snapshot(index, state)
        {
            tracing::warn!(%error, "the application's snapshot was refused, so the log keeps growing");
        }
    }
    let done = shared.lock().give_up();
    answer::<S>(done);
}

fn answer<S: StateMachine>(done: Vec<Decided<S, Waiter<S>>>) {
    for (waiter, outcome) in done {
        // The caller may have stopped waiting.
        let _ = waiter.send(outcome);
    }
}
