//! Tasks: work of a model that the driver (the server or the simulator) runs with something that only it has, such as an
//! interpreter. Unlike a job, a task means nothing to the store.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::waiters::ReadPlace;

/// Work for the driver, which knows the model's type for it.
#[derive(Debug)]
pub struct Task {
    /// The work.
    pub work: Box<dyn Any + Send>,
    /// Set if the task serves a read. The driver passes it to [`Store::read_task_ended`](crate::Store::read_task_ended).
    pub read: Option<TaskRead>,
}

/// Names the read that a task serves.
#[derive(Debug)]
pub struct TaskRead {
    pub(crate) place: ReadPlace,
    /// Tells the task from an earlier one for the same read.
    is_cancelled: Arc<AtomicBool>,
}

/// The claim to the result of a read's task. Dropping it sets the flag that stops the task.
pub(crate) struct AwaitedTask(Arc<AtomicBool>);

impl Task {
    /// Makes the task for the read at `place`.
    pub(crate) fn for_read(
        work: Box<dyn Any + Send>,
        is_cancelled: Arc<AtomicBool>,
        place: ReadPlace,
    ) -> (Self, AwaitedTask) {
        let awaited = AwaitedTask(Arc::clone(&is_cancelled));
        let read = Some(TaskRead { place, is_cancelled });
        (Self { work, read }, awaited)
    }
}

impl AwaitedTask {
    pub(crate) fn is_for(&self, read: &TaskRead) -> bool {
        Arc::ptr_eq(&self.0, &read.is_cancelled)
    }
}

impl Drop for AwaitedTask {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
