//! For `import --follow`: merges the replication streams of all Redis masters into one queue of events. Each master has a
//! thread that receives its stream into temporary files (the *spool*), and one that parses it from there.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use quorate_client::Endpoint;

use super::halt::Halt;
use super::replica::Replica;
use super::source::Master;
use crate::cluster::Shape;
use crate::observer::Observer;
use crate::read::replication::{Event, Replication};

/// The parsers pause while events of this size are waiting.
const QUEUED_BYTES_MAX: usize = 8 << 20;
const PAUSE: Duration = Duration::from_millis(5);

pub(super) struct Streams {
    pub(super) replicas: Vec<Arc<Replica>>,
    /// How many masters' snapshots have not been taken from the queue completely.
    pub(super) snapshots_left: usize,
    /// Whether the streams were closed, and all their events are taken.
    pub(super) is_drained: bool,
    events: Receiver<Result<Queued, Halt>>,
    /// The event that did not fit into the last batch.
    held: Option<Queued>,
    queued_bytes: Arc<AtomicUsize>,
}

struct Queued {
    master: usize,
    event: Event,
    bytes: usize,
}

impl Streams {
    /// Continues at the masters' offsets, or begins with their snapshots.
    pub(super) fn attach(
        url: &Endpoint,
        masters: &[Master],
        needs_snapshots: bool,
        shape: &Shape,
        observer: &Arc<dyn Observer>,
    ) -> Self {
        let (sender, events) = mpsc::channel();
        let (mut replicas, queued_bytes) = (Vec::new(), Arc::new(AtomicUsize::new(0)));
        for (number, master) in masters.iter().enumerate() {
            let replica = Arc::new(Replica::new(master.clone(), needs_snapshots));
            replicas.push(replica.clone());
            let parser = Parser {
                number,
                start: master.clone(),
                shape: shape.clone(),
                replica: replica.clone(),
                events: sender.clone(),
                queued_bytes: queued_bytes.clone(),
            };
            let (url, observer) = (url.clone(), observer.clone());
            std::thread::spawn(move || replica.run(&url, &*observer));
            std::thread::spawn(move || parser.run());
        }
        Self {
            replicas,
            snapshots_left: if needs_snapshots { masters.len() } else { 0 },
            is_drained: false,
            events,
            held: None,
            queued_bytes,
        }
    }

    /// The next event with the number of its master, if one comes in time and `fits` accepts its size.
    pub(super) fn next(
        &mut self,
        wait: Duration,
        fits: impl Fn(usize) -> bool,
    ) -> Result<Option<(usize, Event)>, Halt> {
        if self.held.is_none() {
            match self.events.recv_timeout(wait) {
                Ok(queued) => self.held = Some(queued?),
                Err(error) => self.is_drained = error == RecvTimeoutError::Disconnected,
            }
        }
        Ok(self.held.take_if(|queued| fits(queued.bytes)).map(|queued| {
            self.queued_bytes.fetch_sub(queued.bytes, Ordering::Relaxed);
            self.snapshots_left -= usize::from(matches!(queued.event, Event::SnapshotEnd(_)));
            (queued.master, queued.event)
        }))
    }

    /// Whether the last batch had room for all events that were waiting.
    pub(super) fn was_empty(&self) -> bool {
        self.held.is_none()
    }

    /// The greatest lag of a master. `None` while one is not connected.
    pub(super) fn lag(&self) -> Option<Duration> {
        self.replicas.iter().try_fold(Duration::ZERO, |most, replica| {
            Some(most.max(replica.status().lag()?))
        })
    }

    /// Stops receiving. The complete transactions that were received can still be taken.
    pub(super) fn close(&self) {
        self.replicas.iter().for_each(|replica| replica.spool.close());
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        self.close();
        // With the receiver gone first, a parser that wakes from its pause fails to send, and ends.
        self.events = mpsc::channel().1;
        self.queued_bytes.store(0, Ordering::Relaxed);
    }
}

struct Parser {
    number: usize,
    start: Master,
    shape: Shape,
    replica: Arc<Replica>,
    events: Sender<Result<Queued, Halt>>,
    queued_bytes: Arc<AtomicUsize>,
}

impl Parser {
    fn run(&self) {
        let mut stream = Replication::new(
            &self.replica.spool,
            self.start.offset,
            self.start.database,
            &self.shape,
        );
        let halt = match self.parse(&mut stream) {
            Err(why) if !stream.has_ended() => Some(Halt::Diverged(format!(
                "the stream of {}: {why}",
                self.start.addr
            ))),
            _ => self.replica.status().halt.take(),
        };
        if let Some(halt) = halt {
            // This fails only if the follower has dropped the streams already.
            let _ = self.events.send(Err(halt));
        }
    }

    fn parse(&self, stream: &mut Replication<impl std::io::Read>) -> Result<(), String> {
        // The replica describes a snapshot before it spools the first byte.
        stream.wait();
        let snapshot = self.replica.status().snapshot.take();
        if let Some((framing, offset)) = snapshot {
            stream.begin_snapshot(framing, offset)?;
        }
        while let Some(event) = stream.next()? {
            while self.queued_bytes.load(Ordering::Relaxed) > QUEUED_BYTES_MAX {
                std::thread::sleep(PAUSE);
            }
            let (master, bytes) = (self.number, event.bytes());
            self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
            if self.events.send(Ok(Queued { master, event, bytes })).is_err() {
                self.queued_bytes.store(0, Ordering::Relaxed);
                break;
            }
        }
        Ok(())
    }
}
