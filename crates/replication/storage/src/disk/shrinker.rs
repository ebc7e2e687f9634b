//! Frees the space of removed files in small steps.
//!
//! With the mount option `discard` the file system tells the device which blocks are free. Then the removal of a large
//! file, and every sync on the device meanwhile, waits until the device has processed all of them: 40 ms for 64 MiB, as
//! long as it takes to write them. But a file that is still open keeps its blocks when its name is removed. So large
//! files are opened and handed over here before they are removed, and this thread truncates them bit by bit.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// Bytes that are freed in one step, and the pause between two steps: 100 MiB/s at most. A step took 1 ms, and 0.3 ms
/// even if it frees next to nothing.
const STEP_BYTES: u64 = 1 << 20;
const REST: Duration = Duration::from_millis(10);
/// How often files are checked that still have a name.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The most files that wait until they have no name, and the most that wait to be taken. The space of any others is
/// freed at once.
const FILES_MAX: usize = 128;

/// A handle of the thread. With the last one the thread ends, and the space of the files that are left is freed at
/// once.
#[derive(Clone, Debug)]
pub(crate) struct Shrinker {
    files: SyncSender<File>,
    /// Declared after `files`, so that the channel is closed when this is dropped.
    _thread: Arc<Thread>,
}

#[derive(Debug, Default)]
struct Thread {
    handle: Option<JoinHandle<()>>,
    is_over: Arc<AtomicBool>,
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(handle) = self.handle.take() {
            let _ = handle.join();
        }
    }
}

impl Shrinker {
    /// # Errors
    ///
    /// The system gives no thread.
    pub(crate) fn begin() -> io::Result<Self> {
        let (files, handed_over) = sync_channel(FILES_MAX);
        let mut thread = Thread::default();
        let is_over = Arc::clone(&thread.is_over);
        let begun = std::thread::Builder::new().name("shrinker".into());
        thread.handle = Some(begun.spawn(move || run(&handed_over, &is_over))?);
        let _thread = Arc::new(thread);
        Ok(Self { files, _thread })
    }

    /// Takes a file, open for writing, that was removed or is about to be. It is not changed while it has a name.
    pub(crate) fn take(&self, file: File) {
        let _ = self.files.try_send(file);
    }
}

fn run(handed_over: &Receiver<File>, is_over: &AtomicBool) {
    let mut files = VecDeque::new();
    loop {
        let next = if files.is_empty() {
            handed_over.recv().map_err(|_| RecvTimeoutError::Disconnected)
        } else {
            handed_over.recv_timeout(LOOK_EVERY)
        };
        match next {
            Ok(file) => files.push_back(file),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        files.extend(handed_over.try_iter());
        files.drain(..files.len().saturating_sub(FILES_MAX));
        files.retain(|file| {
            let nameless = file.metadata().ok().filter(|about| about.nlink() == 0);
            nameless
                .inspect(|about| shrink(file, about.len(), is_over))
                .is_none()
        });
    }
}

/// Errors are ignored: the system frees the file when it is closed.
fn shrink(file: &File, mut bytes: u64, is_over: &AtomicBool) {
    while bytes > 0 && !is_over.load(Ordering::Relaxed) {
        bytes = bytes.saturating_sub(STEP_BYTES);
        if file.set_len(bytes).is_err() {
            return;
        }
        std::thread::sleep(REST);
    }
}

#[cfg(test)]
impl Shrinker {
    /// A handle without a thread, and the files that it is given.
    pub(crate) fn idle() -> (Self, Receiver<File>) {
        let (files, handed_over) = sync_channel(FILES_MAX);
        let _thread = Arc::default();
        (Self { files, _thread }, handed_over)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::OpenOptions;

    #[test]
    fn no_more_descriptors_are_held_than_said() {
        let (shrinker, handed_over) = Shrinker::idle();
        for _ in 0..2 * FILES_MAX {
            shrinker.take(File::open("/dev/null").unwrap());
        }
        assert_eq!(handed_over.try_iter().count(), FILES_MAX);
    }

    #[test]
    fn a_file_keeps_its_bytes_while_it_has_a_name_and_loses_them_afterwards() {
        let path = std::env::temp_dir().join(format!("quorate-shrinker-{}", std::process::id()));
        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).open(&path).unwrap();
        file.set_len(3 * STEP_BYTES + 1).unwrap();
        let (seen, len) = (file.try_clone().unwrap(), || file.metadata().unwrap().len());
        let shrinker = Shrinker::begin().unwrap();
        shrinker.take(seen);
        std::thread::sleep(3 * LOOK_EVERY);
        assert_eq!(len(), 3 * STEP_BYTES + 1, "it has a name");
        std::fs::remove_file(&path).unwrap();
        for _ in 0..1_000 {
            if len() == 0 {
                break;
            }
            std::thread::sleep(REST);
        }
        assert_eq!(len(), 0);
    }
}
