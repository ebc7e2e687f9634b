//! Flushes the state engine on a thread of its own.
//!
//! Applied entries are written to the engine without a sync. Once a flush has made them durable, the store may remove them
//! from the Raft log (log GC).

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use quorate_storage::engine::{BatchSeq, Durability, EngineError};

pub(crate) struct EngineWorker {
    work: Option<Sender<BatchSeq>>,
    done: Receiver<Result<BatchSeq, EngineError>>,
    thread: Option<JoinHandle<()>>,
    /// Whether the stall was logged.
    stall_logged: bool,
}

impl EngineWorker {
    /// `wake` is called after each completion.
    pub(crate) fn spawn(
        mut durability: Box<dyn Durability>,
        wake: impl Fn() + Send + 'static,
    ) -> std::io::Result<Self> {
        let (work, inbox) = channel::<BatchSeq>();
        let (outbox, done) = channel();
        let thread = std::thread::Builder::new().name("engine".into()).spawn(move || {
            while let Ok(first) = inbox.recv() {
                // One flush serves all requests that are queued.
                let up_to = inbox.try_iter().fold(first, BatchSeq::max);
                let made = durability.make_durable().map(|()| up_to);
                let failed = made.is_err();
                if outbox.send(made).is_err() || failed {
                    wake();
                    return;
                }
                wake();
            }
        })?;
        Ok(Self {
            work: Some(work),
            done,
            thread: Some(thread),
            stall_logged: false,
        })
    }

    /// Requests a flush of all batches up to this one.
    pub(crate) fn make_durable(&self, up_to: BatchSeq) {
        if let Some(work) = &self.work {
            // The thread ends only after an error, which `completed` returns.
            let _ = work.send(up_to);
        }
    }

    /// Logs once when the engine stalls, and once when it recovers.
    pub(crate) fn log_stall(&mut self, stalled_us: Option<u64>) {
        if stalled_us.is_some() == self.stall_logged {
            return;
        }
        self.stall_logged = stalled_us.is_some();
        match stalled_us {
            Some(stalled_us) => tracing::error!(
                seconds = stalled_us / 1_000_000,
                "state engine stalled: memory and the Raft log grow until it recovers; check its disk, then restart \
                 this node"
            ),
            None => tracing::info!("state engine recovered from its stall"),
        }
    }

    /// The newest batch that has become durable since the last call.
    pub(crate) fn completed(&self) -> Result<Option<BatchSeq>, EngineError> {
        let mut newest = None;
        while let Ok(done) = self.done.try_recv() {
            newest = Some(done?);
        }
        Ok(newest)
    }
}

impl Drop for EngineWorker {
    /// Waits for the thread, because the engine cannot be reopened while the thread holds a handle to it.
    fn drop(&mut self) {
        self.work = None;
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}
