//! Rate-limited file deletion, similar to RocksDB's delete scheduler.
//!
//! With the mount option `discard`, the file system tells the device which blocks were freed. Removing a large file
//! then stalls every sync on the device until it has processed them: 40 ms for 64 MiB, as long as writing them takes.
//! An open file keeps its blocks when it is unlinked, though. So callers open a large file before removing it and hand
//! it to a background thread, which truncates it step by step.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// The bytes freed per step, and the pause between steps: at most 100 MiB/s. A step takes about 1 ms, and 0.3 ms even
/// if it frees almost nothing.
const STEP_BYTES: u64 = 1 << 20;
const PAUSE: Duration = Duration::from_millis(10);
/// How often the thread checks whether the files that it holds have been unlinked.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The limit on files waiting to be unlinked, and on files queued in the channel. The space of further files is freed
/// at once.
const FILES_MAX: usize = 128;

/// A handle to the background thread. Dropping the last handle stops the thread and frees the remaining files at once.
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
    /// Starts the background thread.
    pub(crate) fn begin() -> io::Result<Self> {
        let (files, handed_over) = sync_channel(FILES_MAX);
        let mut thread = Thread::default();
        let is_over = Arc::clone(&thread.is_over);
        let begun = std::thread::Builder::new().name("shrinker".into());
        thread.handle = Some(begun.spawn(move || run(&handed_over, &is_over))?);
        let _thread = Arc::new(thread);
        Ok(Self { files, _thread })
    }

    /// Hands over a file, open for writing, that was removed or is about to be. It is truncated only once it is
    /// unlinked.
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
            handed_over.recv_timeout(POLL_EVERY)
        };
        match next {
            Ok(file) => files.push_back(file),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        files.extend(handed_over.try_iter());
        files.drain(..files.len().saturating_sub(FILES_MAX));
        files.retain(|file| {
            let unlinked = file.metadata().ok().filter(|about| about.nlink() == 0);
            unlinked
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
        std::thread::sleep(PAUSE);
    }
}

#[cfg(test)]
impl Shrinker {
    /// A handle without a thread, and the receiver of the files handed to it.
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
        std::thread::sleep(3 * POLL_EVERY);
        assert_eq!(len(), 3 * STEP_BYTES + 1, "it has a name");
        std::fs::remove_file(&path).unwrap();
        for _ in 0..1_000 {
            if len() == 0 {
                break;
            }
            std::thread::sleep(PAUSE);
        }
        assert_eq!(len(), 0);
    }
}
