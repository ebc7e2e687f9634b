//! [`Node::spawn`], which starts a member, and the [`Handle`] through which the application uses it.

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use mio::{Poll, Token, Waker};
use quorate_storage::disk::RealDisk;
use quorate_storage::{Incarnation, StoreId};
use quorate_transport::{FRAME_BYTES_MAX_DEFAULT, PeerConfig, Peers, SystemResolver};

use super::disk::DiskThread;
use super::reactor::{Inbox, Published, Reactor, ToReactor, Waiters};
use super::stream::Queue;
use super::{AppliedStream, Directory, Transport, lock};
use crate::durable::Durable;
use crate::machine::Machine;
use crate::{
    Change, ChangeError, CommandIndex, Config, FatalError, Membership, NodeId, OpenError, ReadError,
    SnapshotError, SpawnError, StartError, Started, Status, Term, TransferError,
};

const WAKER: Token = Token(0);

/// The entry point for starting a member of a group; see [`Node::spawn`].
#[derive(Debug)]
pub struct Node;

/// A running member. Clones refer to the same one, which stops when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Handle {
    member: Arc<Member>,
}

#[derive(Debug)]
struct Member {
    inbox: Arc<Inbox>,
    published: Arc<Published>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

fn system(what: &'static str) -> impl FnOnce(io::Error) -> SpawnError {
    move |source| SpawnError::System { what, source }
}

impl Node {
    /// Starts a member: two threads, a socket, and the files in its directory.
    ///
    /// The stream first delivers the newest snapshot, if there is one, and then the commands after it.
    ///
    /// # Errors
    ///
    /// The configuration is out of range; the directory belongs to another member, is damaged, in use or of a newer
    /// version; or the system refuses something.
    pub fn spawn(
        config: Config,
        transport: Transport,
        storage: Directory,
    ) -> Result<(Handle, AppliedStream), SpawnError> {
        config.validate().map_err(SpawnError::Config)?;
        let open = |source| SpawnError::Open {
            path: storage.path.clone(),
            source,
        };
        let disk = RealDisk::open(&storage.path).map_err(|source| {
            open(OpenError::Io {
                file: "LOCK".into(),
                source,
            })
        })?;
        let incarnation = Incarnation(u128::from(random()?) << 64 | u128::from(random()?));
        let (files, restored) = Durable::open(Arc::new(disk), &config, incarnation).map_err(open)?;
        let bindings = files.bindings().map_err(open)?;
        let process = random()?;
        let began = Instant::now();
        let machine = Machine::new(&config, restored, process, 0)?;

        let poll = Poll::new().map_err(system("making a poll"))?;
        let waker = Waker::new(poll.registry(), WAKER).map_err(system("making a waker"))?;
        let listen = transport
            .local_addr()
            .map_err(system("asking for the listening address"))?;
        let peers = PeerConfig {
            identity: files.identity(),
            process,
            listen,
            addresses: transport
                .peers
                .iter()
                .map(|(id, address)| (StoreId(id.0), address.clone()))
                .collect(),
            client_address: String::new(),
            http_address: String::new(),
            frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
            first_token: WAKER.0 + 1,
        };
        let registry = poll
            .registry()
            .try_clone()
            .map_err(system("cloning a registry"))?;
        let resolver = Box::new(SystemResolver::default());
        let peers = Peers::with_listener(peers, transport.listener, bindings.clone(), registry, resolver)
            .map_err(system("listening"))?;

        let inbox = Arc::new(Inbox::new(waker));
        let queue = Arc::new(Queue::default());
        let published = Arc::new(Published::default());
        let disk = DiskThread::spawn(files, Arc::clone(&inbox)).map_err(system("starting a thread"))?;
        *lock(&published.status) = machine.status();
        let reactor = Reactor {
            machine,
            peers,
            bindings,
            poll,
            inbox: Arc::clone(&inbox),
            disk,
            queue: Arc::clone(&queue),
            published: Arc::clone(&published),
            began,
            waiters: Waiters::default(),
            addressed: BTreeSet::new(),
        };
        let thread = std::thread::Builder::new()
            .name("quorate-node".into())
            .spawn(move || reactor.run())
            .map_err(system("starting a thread"))?;
        let stream = AppliedStream {
            queue,
            inbox: Arc::clone(&inbox),
        };
        let member = Member {
            inbox,
            published,
            thread: Mutex::new(Some(thread)),
        };
        Ok((
            Handle {
                member: Arc::new(member),
            },
            stream,
        ))
    }
}

impl Handle {
    /// Proposes a command. On success it is in this leader's log, but not committed yet. See [`crate::Applied`] for how
    /// to learn its outcome.
    ///
    /// # Errors
    ///
    /// See [`StartError`]. After any error except [`StartError::Stopped`] the command is not applied.
    pub fn start(&self, command: impl Into<Bytes>) -> Result<Started, StartError> {
        let command = command.into();
        self.ask(|answer| ToReactor::Start(command, answer))
            .unwrap_or(Err(StartError::Stopped))
    }

    /// The term, and whether this member believes that it leads. Another one may lead in a later term already.
    #[must_use]
    pub fn state(&self) -> (Term, bool) {
        let status = lock(&self.member.published.status);
        (status.term, status.is_leader())
    }

    /// The member's status, as of the last iteration of its event loop.
    #[must_use]
    pub fn status(&self) -> Status {
        lock(&self.member.published.status).clone()
    }

    /// Stores a snapshot of the application's state after command `index`, which the application must have taken from
    /// the stream. Once the snapshot is durable, the log drops the entries that it covers. A snapshot is ignored if it
    /// is older than the newest one, or if another is being written.
    ///
    /// # Errors
    ///
    /// See [`SnapshotError`].
    pub fn snapshot(&self, index: CommandIndex, state: impl Into<Bytes>) -> Result<(), SnapshotError> {
        let state = state.into();
        self.ask(|answer| ToReactor::Snapshot(index, state, answer))
            .unwrap_or(Err(SnapshotError::Stopped))
    }

    /// Returns a read index for linearizable reads, on any member. Once the application has applied the command with
    /// this index, it may answer the reads that arrived before this call. This costs one round of messages, which
    /// concurrent reads share, and no disk write.
    ///
    /// # Errors
    ///
    /// See [`ReadError`].
    pub fn read_barrier(&self) -> Result<CommandIndex, ReadError> {
        self.ask(ToReactor::Read).unwrap_or(Err(ReadError::Stopped))
    }

    /// Changes the membership, and waits until the change is in effect here. Several changes go through a joint
    /// configuration, which ends by itself. A new voter counts for the quorum at once, even with an empty log. So add a
    /// member as a learner first, and make it a voter when [`Status::matched`] shows that it has caught up.
    ///
    /// # Errors
    ///
    /// See [`ChangeError`].
    pub fn change(&self, changes: impl Into<Vec<Change>>) -> Result<Membership, ChangeError> {
        let changes = changes.into();
        self.ask(|answer| ToReactor::Change(changes, answer))
            .unwrap_or(Err(ChangeError::Stopped))
    }

    /// Adds a learner, which gets the log but has no vote. See [`Handle::change`].
    ///
    /// # Errors
    ///
    /// As [`Handle::change`].
    pub fn add_learner(&self, id: NodeId, address: impl Into<String>) -> Result<Membership, ChangeError> {
        let address = address.into();
        self.change([Change::AddLearner { id, address }])
    }

    /// Adds a voter, or promotes a learner. See [`Handle::change`].
    ///
    /// # Errors
    ///
    /// As [`Handle::change`].
    pub fn add_voter(&self, id: NodeId, address: impl Into<String>) -> Result<Membership, ChangeError> {
        let address = address.into();
        self.change([Change::AddVoter { id, address }])
    }

    /// Removes a member for ever. See [`Handle::change`].
    ///
    /// # Errors
    ///
    /// As [`Handle::change`].
    pub fn remove(&self, id: NodeId) -> Result<Membership, ChangeError> {
        self.change([Change::Remove { id }])
    }

    /// Replaces a member by a new voter in one step. See [`Handle::change`].
    ///
    /// # Errors
    ///
    /// As [`Handle::change`].
    pub fn replace(
        &self,
        old: NodeId,
        new: NodeId,
        address: impl Into<String>,
    ) -> Result<Membership, ChangeError> {
        let add = Change::AddVoter {
            id: new,
            address: address.into(),
        };
        self.change([add, Change::Remove { id: old }])
    }

    /// Transfers leadership to a voter, and waits until it leads. Commands cannot be started during that time.
    ///
    /// # Errors
    ///
    /// See [`TransferError`].
    pub fn transfer(&self, to: NodeId) -> Result<(), TransferError> {
        self.ask(|answer| ToReactor::Transfer(to, answer))
            .unwrap_or(Err(TransferError::Stopped))
    }

    /// Stops the member, and waits until its threads have ended and its sockets and files are closed. The stream ends
    /// once all delivered items are taken. A member can also be killed without losing anything that it acknowledged.
    pub fn shutdown(&self) {
        self.member.stop();
    }

    /// The error that stopped the member. `None` while it runs, and after a normal shutdown.
    #[must_use]
    pub fn failure(&self) -> Option<Arc<FatalError>> {
        lock(&self.member.published.failure).clone()
    }

    /// Sends a request to the node's thread, and waits for the answer. `None` if the thread has ended.
    fn ask<T>(&self, request: impl FnOnce(SyncSender<T>) -> ToReactor) -> Option<T> {
        let (answer, answered) = sync_channel(1);
        self.member.inbox.push(request(answer));
        answered.recv().ok()
    }
}

impl Member {
    fn stop(&self) {
        self.inbox.push(ToReactor::Stop);
        let mut thread = lock(&self.thread);
        if let Some(thread) = thread.take() {
            // If the thread panicked, the panic has been printed.
            let _ = thread.join();
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.stop();
    }
}

fn random() -> Result<u64, SpawnError> {
    getrandom::u64().map_err(|error| system("drawing random bytes")(io::Error::other(error.to_string())))
}
