//! Runs the node's workers (event loops that each own some shards and clients) on their threads, and passes messages
//! between them. A *task* here is a closure that one worker sends for another to run. A *tally* is a worker's counts of
//! connections and commands.
//!
//! Codes such as P2 name rules in `docs/internals/rules.md`.

use std::sync::Arc;
use std::time::Duration;

use quorate_store::{Worker, WorkerMessage};
use quorate_transport::{WorkerLink, WorkerLinks};
use quorate_worker::Driver as _;

use super::{Parts, Reactor};
use crate::clock;
use crate::mailboxes::{Assigned, MailboxState, Mailboxes, Tally};
use crate::run::RunError;

/// The same as the stack of the main thread, on which the first worker runs.
const STACK_BYTES: usize = 8 << 20;

/// How often the first worker checks whether a stuck worker has recovered.
const STUCK_PAUSE: Duration = Duration::from_millis(5);

/// A closure that runs on another worker's reactor.
type Task = Box<dyn FnOnce(&mut Reactor) -> Result<(), RunError> + Send>;

#[allow(
    clippy::large_enum_variant,
    reason = "nearly all are of the store, and a box would cost each an allocation"
)]
pub(crate) enum Message {
    Store(WorkerMessage),
    Task(Task),
    /// A new connection to a peer, with the number of its link. Tasks run later in the event-loop turn, but this must
    /// be adopted before the store sends its first message on it.
    WorkerLink(WorkerLink, u64),
}

/// One worker's access to the other workers.
pub(super) struct Workers {
    worker: Worker,
    mailboxes: Arc<Mailboxes<Message>>,
    /// The sum of the other workers' tallies.
    others: Tally,
    outbox: Vec<(usize, Message)>,
    messages: Vec<Message>,
    tasks: Vec<Task>,
}

impl Workers {
    pub(super) fn new(worker: Worker, mailboxes: Arc<Mailboxes<Message>>) -> Self {
        Self {
            worker,
            mailboxes,
            others: Tally::default(),
            outbox: Vec::new(),
            messages: Vec::new(),
            tasks: Vec::new(),
        }
    }

    pub(super) fn others(&self) -> Tally {
        self.others
    }

    /// See [`Mailboxes::assign`].
    pub(super) fn assign(&self, own: Tally, most: u64) -> Assigned {
        self.mailboxes.assign(own, most)
    }

    /// Distributes the connections of a new peer link among the workers. `own` receives this worker's.
    pub(super) fn hand_out(
        &mut self,
        worker_links: Vec<WorkerLink>,
        link: u64,
        own: &mut WorkerLinks,
        now_us: u64,
    ) {
        for worker_link in worker_links {
            match worker_link.number() % self.worker.count {
                worker if worker == self.worker.number => own.adopt(worker_link, link, now_us),
                worker => self.outbox.push((worker, Message::WorkerLink(worker_link, link))),
            }
        }
    }

    fn wait_for_stuck(&self, now_us: u64) {
        // Backpressure: messages for a stuck worker would fill the memory. Pausing the first worker stalls the whole
        // node, and the other nodes then go on without it.
        let stuck = || self.mailboxes.stuck(self.worker, now_us);
        while self.worker.is_first()
            && let Some(worker) = stuck()
        {
            tracing::warn!(
                worker,
                "a worker is held up by a long command or by the disk; the node waits for it; check SLOWLOG and the \
                 disk"
            );
            while stuck() == Some(worker) {
                std::thread::sleep(STUCK_PAUSE);
            }
            let waited_ms = clock::mono_us().saturating_sub(now_us) / 1000;
            tracing::info!(worker, waited_ms, "worker recovered: the node has resumed");
        }
    }

    pub(super) fn free_buffers(&mut self) {
        self.outbox.shrink_to_fit();
        self.messages.shrink_to_fit();
        self.tasks.shrink_to_fit();
    }
}

/// Closes the mailboxes when a worker ends with an error or a panic, so that all workers end with it (P2).
struct CloseOnDrop(Option<Arc<Mailboxes<Message>>>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(|mailboxes| mailboxes.close());
    }
}

/// Runs the first worker on this thread, and each other on one of its own, until all have ended.
pub(crate) fn run_all(mut workers: Vec<Parts>, started: impl FnOnce()) -> Result<(), RunError> {
    let first = workers.remove(0);
    std::thread::scope(|scope| {
        // Ends the threads that are already running if a later one cannot be started.
        let _guard = CloseOnDrop(Some(Arc::clone(&first.mailboxes)));
        let mut threads = Vec::new();
        for parts in workers {
            let name = format!("worker-{}", parts.store.worker().number);
            let builder = std::thread::Builder::new().name(name).stack_size(STACK_BYTES);
            let thread = builder.spawn_scoped(scope, move || Reactor::new(parts).run_or_end_all());
            threads.push(thread.map_err(RunError::os("starting a worker"))?);
        }
        let reactor = Reactor::new(first);
        started();
        let mut ended = reactor.run_or_end_all();
        for thread in threads {
            ended = ended.and(
                thread
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            );
        }
        ended.map(drop)
    })
}

impl Reactor {
    pub(super) fn worker(&self) -> Worker {
        self.workers.worker
    }

    /// Runs the reactor. On failure, the other workers are told before this one waits for its log and engine threads.
    /// On success the worker links are returned, so that they stay open until the first worker has ended: a peer that
    /// loses one connection closes all of them.
    fn run_or_end_all(mut self) -> Result<WorkerLinks, RunError> {
        let mut guard = CloseOnDrop(Some(Arc::clone(&self.workers.mailboxes)));
        let _cache = quorate_allocator::BlockCache::for_this_thread();
        self.run()?;
        guard.0 = None;
        Ok(self.worker_links)
    }

    /// Queues a task for another worker.
    pub(super) fn ask(
        &mut self,
        worker: usize,
        task: impl FnOnce(&mut Self) -> Result<(), RunError> + Send + 'static,
    ) {
        self.workers.outbox.push((worker, Message::Task(Box::new(task))));
    }

    /// Runs a task on any worker: immediately if it is this one, otherwise through its mailbox.
    pub(super) fn on_worker(
        &mut self,
        worker: usize,
        task: impl FnOnce(&mut Self) -> Result<(), RunError> + Send + 'static,
    ) -> Result<(), RunError> {
        if worker == self.worker().number {
            return task(self);
        }
        self.ask(worker, task);
        Ok(())
    }

    /// Sends the queued messages to the other workers. Must run before anything is written to a socket (K4).
    #[inline(always)]
    pub(super) fn send_to_workers(&mut self) {
        if self.worker().has_other_workers() {
            self.send_mail();
        }
    }

    fn send_mail(&mut self) {
        let (mail, workers) = (self.store.mail(), &mut self.workers);
        if !mail.is_empty() || !workers.outbox.is_empty() {
            let mail = mail.drain(..).map(|(to, message)| (to, Message::Store(message)));
            workers
                .mailboxes
                .send(mail.chain(workers.outbox.drain(..)), self.times.mono_us);
        }
    }

    /// Sends the queued messages, and checks this worker's mailbox. If the worker `sleeps` next, a new message
    /// interrupts its poll.
    #[inline]
    pub(super) fn check_mailbox(&mut self, sleeps: bool) -> MailboxState {
        if !self.worker().has_other_workers() {
            return MailboxState::Empty;
        }
        self.send_to_workers();
        self.workers.wait_for_stuck(self.times.mono_us);
        self.workers
            .mailboxes
            .check(self.worker(), self.own_tally(), sleeps)
    }

    /// Takes the messages from the mailbox, then reads the clock (L1, L2), and hands them to the store. Must run
    /// between reading the sockets and running the commands (K4).
    #[inline]
    pub(super) fn take_messages(&mut self) -> Result<(), RunError> {
        if !self.worker().has_other_workers() {
            self.times = clock::now();
            return Ok(());
        }
        let workers = &mut self.workers;
        workers.others = workers.mailboxes.take(workers.worker, &mut workers.messages);
        self.times = clock::now();
        for message in workers.messages.drain(..) {
            match message {
                Message::Store(message) => self.store.receive(self.times, message)?,
                Message::Task(task) => workers.tasks.push(task),
                Message::WorkerLink(worker_link, link) => {
                    self.worker_links.adopt(worker_link, link, self.times.mono_us)
                }
            }
        }
        self.update_view();
        Ok(())
    }

    /// Runs the tasks that other workers have sent.
    #[inline]
    pub(super) fn run_tasks(&mut self) -> Result<(), RunError> {
        if self.workers.tasks.is_empty() {
            return Ok(());
        }
        for task in std::mem::take(&mut self.workers.tasks) {
            task(self)?;
        }
        quorate_worker::submit_requests(self)
    }

    pub(super) fn own_tally(&self) -> Tally {
        Tally {
            accepted: self.counters.connections_accepted,
            refused: self.counters.connections_refused,
            commands: self.counters.commands,
            tracking: self.clients.tracking() as u64,
            ..self.stop.add_to(self.connections.tally())
        }
    }

    /// The sum of all workers' tallies.
    pub(super) fn tally(&self) -> Tally {
        self.own_tally().plus(&self.workers.others)
    }
}
