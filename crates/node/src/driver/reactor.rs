//! The node's event loop. Each iteration (a turn) waits for sockets, requests and the disk, passes these inputs to the
//! `Machine`, and carries out its effects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use mio::{Events, Poll, Waker};
use quorate_proto::NodeMessage;
use quorate_storage::{Incarnation, StoreId};
use quorate_transport::{Channel, PeerEvent, Peers};

use super::disk::DiskThread;
use super::lock;
use super::stream::Queue;
use crate::machine::{Effects, Machine, Reply, RequestId};
use crate::{
    Change, ChangeError, CommandIndex, FatalError, Membership, NodeId, ReadError, SnapshotError, StartError,
    Started, Status, TransferError,
};

/// How often the transport's timer must run.
const TIMER: Duration = Duration::from_millis(20);

/// A request to the node's thread. If the member stops before it answers, the sender is dropped.
#[derive(Debug)]
pub(super) enum ToReactor {
    Start(Bytes, SyncSender<Result<Started, StartError>>),
    Snapshot(CommandIndex, Bytes, SyncSender<Result<(), SnapshotError>>),
    Change(Vec<Change>, SyncSender<Result<Membership, ChangeError>>),
    Transfer(NodeId, SyncSender<Result<(), TransferError>>),
    Read(SyncSender<Result<CommandIndex, ReadError>>),
    Stop,
}

/// Requests that the node's thread has not taken yet.
#[derive(Debug)]
pub(super) struct Inbox {
    requests: Mutex<Option<Vec<ToReactor>>>,
    waker: Waker,
}

impl Inbox {
    pub(super) fn new(waker: Waker) -> Self {
        Self {
            requests: Mutex::new(Some(Vec::new())),
            waker,
        }
    }

    /// Adds a request. Drops it if the member has stopped.
    pub(super) fn push(&self, request: ToReactor) {
        let mut requests = lock(&self.requests);
        let Some(requests) = requests.as_mut() else { return };
        requests.push(request);
        if requests.len() == 1 {
            self.wake();
        }
    }

    pub(super) fn wake(&self) {
        // This fails only if the thread has ended.
        let _ = self.waker.wake();
    }

    fn take(&self) -> Vec<ToReactor> {
        let mut requests = lock(&self.requests);
        requests.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Refuses further requests and drops the queued ones. Their callers see a closed channel, and return `Stopped`.
    fn close(&self) {
        let closed = lock(&self.requests).take();
        drop(closed);
    }
}

/// What other threads can read without a request.
#[derive(Debug, Default)]
pub(super) struct Published {
    pub(super) status: Mutex<Status>,
    pub(super) failure: Mutex<Option<Arc<FatalError>>>,
}

enum Waiter {
    Change(SyncSender<Result<Membership, ChangeError>>),
    Transfer(SyncSender<Result<(), TransferError>>),
    Read(SyncSender<Result<CommandIndex, ReadError>>),
}

pub(super) struct Reactor {
    pub(super) machine: Machine,
    pub(super) peers: Peers<NodeMessage>,
    pub(super) bindings: BTreeMap<StoreId, Incarnation>,
    pub(super) poll: Poll,
    pub(super) inbox: Arc<Inbox>,
    pub(super) disk: DiskThread,
    pub(super) queue: Arc<Queue>,
    pub(super) published: Arc<Published>,
    pub(super) began: Instant,
    pub(super) waiters: Waiters,
    /// Members whose addresses the transport has.
    pub(super) addressed: BTreeSet<NodeId>,
}

/// Callers whose requests are answered later.
#[derive(Default)]
pub(super) struct Waiters {
    next: u64,
    waiting: BTreeMap<RequestId, Waiter>,
}

impl Reactor {
    pub(super) fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    /// Runs until the member is stopped or must stop.
    pub(super) fn run(mut self) {
        let ended = self.turns();
        if let Err(error) = ended {
            tracing::error!(%error, "the member stops");
            *lock(&self.published.failure) = Some(Arc::new(error));
        }
        let Self { inbox, queue, .. } = self;
        inbox.close();
        queue.end();
    }

    fn turns(&mut self) -> Result<(), FatalError> {
        let mut events = Events::with_capacity(256);
        let mut peer_events = Vec::new();
        let mut timer_us = 0;
        // Startup may have produced effects already, such as delivering the newest snapshot.
        self.end_turn(&mut peer_events)?;
        loop {
            let now_us = self.now_us();
            let timeout =
                Duration::from_micros(self.machine.next_tick_us().saturating_sub(now_us)).min(TIMER);
            match self.poll.poll(&mut events, Some(timeout)) {
                Err(error) if error.kind() != std::io::ErrorKind::Interrupted => {
                    return Err(FatalError::Poll(error));
                }
                _ => {}
            }
            let now_us = self.now_us();
            for event in &events {
                if self.peers.owns(event.token()) {
                    self.peers.on_event(event, now_us, &mut peer_events);
                }
            }
            if now_us >= timer_us {
                self.peers.on_timer(now_us, &mut peer_events);
                timer_us = now_us + TIMER.as_micros() as u64;
            }
            self.machine.tick(now_us)?;
            self.take_peer_events(&mut peer_events)?;
            while let Some(written) = self.disk.written() {
                self.machine.written(written?)?;
            }
            self.machine.taken(self.queue.taken())?;
            for request in self.inbox.take() {
                if matches!(request, ToReactor::Stop) {
                    return Ok(());
                }
                self.request(request)?;
            }
            self.end_turn(&mut peer_events)?;
        }
    }

    fn take_peer_events(&mut self, events: &mut Vec<PeerEvent<NodeMessage>>) -> Result<(), FatalError> {
        for event in events.drain(..) {
            match event {
                PeerEvent::Message { from, message } => self.machine.message(NodeId(from.0), message)?,
                PeerEvent::Down { store } => self.machine.unreachable(NodeId(store.0)),
                PeerEvent::Up { .. } => {}
                PeerEvent::Bind { store, incarnation } => {
                    self.bindings.insert(store, incarnation);
                    self.disk.bindings(self.bindings.clone());
                }
                PeerEvent::Refused { store, reason, fatal } => {
                    if fatal {
                        return Err(FatalError::Identity(reason));
                    }
                    tracing::warn!(?store, reason, "a connection between members was refused");
                }
            }
        }
        Ok(())
    }

    fn request(&mut self, request: ToReactor) -> Result<(), FatalError> {
        // Sending fails only if the caller has stopped waiting.
        match request {
            ToReactor::Start(command, answer) => drop(answer.send(self.machine.start(&command))),
            ToReactor::Snapshot(index, data, answer) => drop(answer.send(self.machine.snapshot(index, data))),
            ToReactor::Change(changes, answer) => {
                let id = self.waiters.add(Waiter::Change(answer));
                self.machine.change(id, &changes);
            }
            ToReactor::Transfer(to, answer) => {
                let id = self.waiters.add(Waiter::Transfer(answer));
                self.machine.transfer(id, to)?;
            }
            ToReactor::Read(answer) => {
                let id = self.waiters.add(Waiter::Read(answer));
                self.machine.read_barrier(id);
            }
            ToReactor::Stop => {}
        }
        Ok(())
    }

    fn end_turn(&mut self, peer_events: &mut Vec<PeerEvent<NodeMessage>>) -> Result<(), FatalError> {
        self.machine.advance()?;
        let Effects {
            sends,
            writes,
            applied,
            replies,
            addresses,
            maintain: _, // the disk's thread does that when it is idle
        } = self.machine.take_effects();
        for (to, message) in sends {
            let channel = match message {
                NodeMessage::SnapshotChunk(_) | NodeMessage::SnapshotAck(_) => Channel::Bulk,
                NodeMessage::Raft(_) | NodeMessage::Removed => Channel::Raft,
            };
            // A message to a disconnected member is dropped. Raft retries as needed.
            self.peers.send(StoreId(to.0), channel, &message);
        }
        self.peers.flush(peer_events);
        for write in writes {
            self.disk.write(write);
        }
        // The status changes before items are delivered, so that the application finds a status that includes them.
        *lock(&self.published.status) = self.machine.status();
        self.queue.push(applied);
        for (id, reply) in replies {
            self.waiters.answer(id, reply);
        }
        if let Some(addresses) = addresses {
            for (id, address) in &addresses {
                self.peers.set_address(StoreId(id.0), Some(address));
            }
            let now: BTreeSet<NodeId> = addresses.into_keys().collect();
            for gone in self.addressed.difference(&now) {
                self.peers.set_address(StoreId(gone.0), None);
            }
            self.addressed = now;
        }
        Ok(())
    }
}

impl Waiters {
    fn add(&mut self, waiter: Waiter) -> RequestId {
        self.next += 1;
        let id = RequestId(self.next);
        self.waiting.insert(id, waiter);
        id
    }

    fn answer(&mut self, id: RequestId, reply: Reply) {
        match (self.waiting.remove(&id), reply) {
            (Some(Waiter::Change(answer)), Reply::Change(outcome)) => drop(answer.send(outcome)),
            (Some(Waiter::Transfer(answer)), Reply::Transfer(outcome)) => drop(answer.send(outcome)),
            (Some(Waiter::Read(answer)), Reply::Read(outcome)) => drop(answer.send(outcome)),
            (waiter, reply) => debug_assert!(waiter.is_none(), "request {id:?} was answered with {reply:?}"),
        }
    }
}
