//! A *task* is work of a data model that runs Lua scripts. The driver (the server or the simulator) has the interpreters,
//! so the store only passes the task on. If it serves a read, the store keeps a handle by which it can cancel it.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::waiters::ReadPlace;

/// Work for the driver, which knows the model's type for it.
#[derive(Debug)]
pub struct Task {
    /// The work.
    pub work: Box<dyn Any + Send>,
    /// Set if the task serves a read. The driver passes it to [`Store::script_read_ended`](crate::Store::script_read_ended).
    pub read: Option<ScriptTaskRead>,
}

/// Names the read that a task serves.
#[derive(Debug)]
pub struct ScriptTaskRead {
    /// The read's position in the store's read queue.
    pub(crate) place: ReadPlace,
    /// Tells the task from an earlier one for the same read.
    is_cancelled: Arc<AtomicBool>,
}

/// The claim to the result of a read's task. Dropping it sets the flag that stops the task.
pub(crate) struct AwaitedScript(Arc<AtomicBool>);

impl Task {
    /// Makes the task for the read at `place`.
    pub(crate) fn for_read(
        work: Box<dyn Any + Send>,
        is_cancelled: Arc<AtomicBool>,
        place: ReadPlace,
    ) -> (Self, AwaitedScript) {
        let awaited = AwaitedScript(Arc::clone(&is_cancelled));
        let read = Some(ScriptTaskRead { place, is_cancelled });
        (Self { work, read }, awaited)
    }
}

impl AwaitedScript {
    pub(crate) fn is_for(&self, read: &ScriptTaskRead) -> bool {
        Arc::ptr_eq(&self.0, &read.is_cancelled)
    }
}

impl Drop for AwaitedScript {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
