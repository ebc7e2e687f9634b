//! Incremental writeback of tables while they are written, like RocksDB's `bytes_per_sync`. It keeps the Raft log's
//! syncs on the same device short.
//!
//! A new table's bytes pile up in two places: the page cache ([`begin_to_write`]) and the device's write cache, which
//! the next sync of any file has to empty. A helper thread drains both. The writing thread cannot do that itself,
//! because the tree calls none of our code while it compacts tombstones.
//!
//! The device's cache is emptied by syncing a different file. Syncing the table could consume the report of a failed
//! write, which the table's final sync must get.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use lsm_tree::SequenceNumberCounter;

use crate::disk::{begin_to_write, is_full};

const POLL_EVERY: Duration = Duration::from_millis(5);
/// A table that has not grown by a piece in this many polls is considered complete.
const IDLE_POLLS_MAX: u32 = 1000;
/// Less is not worth a request to the device.
const PIECE_BYTES: u64 = 256 << 10;
/// The device's cache is emptied once this many bytes were written back.
const SYNCED_FROM: u64 = 2 << 20;

/// Finds the tables that a tree is writing.
#[derive(Clone)]
pub(super) struct TableWatcher {
    pub(super) folder: PathBuf,
    /// The tree's counter of table numbers, which are also the file names.
    pub(super) ids: SequenceNumberCounter,
    /// An empty file on the same device, which is synced to empty the device's cache.
    pub(super) neighbor: Arc<File>,
    /// The error of such a sync. The device may have lost part of a table, and reports that only once.
    pub(super) failure: Arc<OnceLock<String>>,
}

/// Stops the writeback thread when dropped.
pub(super) struct Writeback(Option<(Sender<()>, JoinHandle<()>)>);

impl Drop for Writeback {
    fn drop(&mut self) {
        if let Some((alive, thread)) = self.0.take() {
            drop(alive);
            let _ = thread.join();
        }
    }
}

#[derive(Default)]
struct Progress {
    next_id: u64,
    tables: Vec<Table>,
    unsynced_bytes: u64,
}

struct Table {
    path: PathBuf,
    /// Writeback has been started up to this offset.
    begun_bytes: u64,
    idle_polls: u32,
}

impl TableWatcher {
    /// Starts a thread that writes back all tables created from now on. If no thread can be spawned, syncs just take
    /// longer.
    pub(super) fn write_back(&self) -> Writeback {
        let (watcher, (alive, dropped)) = (self.clone(), channel());
        let mut progress = Progress {
            next_id: self.ids.get(),
            ..Progress::default()
        };
        let thread = std::thread::Builder::new()
            .name("engine-write".into())
            .spawn(move || {
                while dropped.recv_timeout(POLL_EVERY) == Err(RecvTimeoutError::Timeout) {
                    watcher.poll(&mut progress);
                }
            });
        Writeback(thread.ok().map(|thread| (alive, thread)))
    }

    fn poll(&self, progress: &mut Progress) {
        // Sync first: the writeback started by the previous poll has reached the device by now.
        if progress.unsynced_bytes >= SYNCED_FROM {
            progress.unsynced_bytes = 0;
            // A full disk is left for the writer to report.
            if let Err(error) = self.neighbor.sync_data()
                && !is_full(&error)
            {
                self.failure.get_or_init(|| error.to_string());
            }
        }
        let end = self.ids.get();
        progress.tables.extend((progress.next_id..end).map(|id| Table {
            path: self.folder.join(id.to_string()),
            begun_bytes: 0,
            idle_polls: 0,
        }));
        progress.next_id = end;
        progress.tables.retain_mut(|table| {
            let bytes = fs::metadata(&table.path).map_or(0, |about| about.len());
            table.idle_polls += 1;
            if bytes >= table.begun_bytes + PIECE_BYTES
                && let Ok(file) = File::open(&table.path)
            {
                begin_to_write(&file, table.begun_bytes..bytes);
                progress.unsynced_bytes += bytes - table.begun_bytes;
                (table.begun_bytes, table.idle_polls) = (bytes, 0);
            }
            table.idle_polls < IDLE_POLLS_MAX
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_followed_from_before_it_has_a_file_and_through_pauses() {
        let folder = std::env::temp_dir().join(format!("quorate-growing-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let watcher = TableWatcher {
            neighbor: Arc::new(File::create(folder.join("lock")).unwrap()),
            ids: SequenceNumberCounter::new(0),
            failure: Arc::default(),
            folder,
        };
        let (id, mut progress) = (watcher.ids.next(), Progress::default());
        watcher.poll(&mut progress);
        let table = File::create(watcher.folder.join(id.to_string())).unwrap();
        // In KiB: the table's size, the part written back, and the part of that which awaits a sync.
        for (size, begun, unsynced) in [
            (100, 0, 0),
            (900, 900, 900),
            (3000, 3000, 3000),
            (3500, 3500, 500),
        ] {
            (0..100).for_each(|_| watcher.poll(&mut progress));
            table.set_len(size << 10).unwrap();
            watcher.poll(&mut progress);
            assert_eq!(
                (
                    progress.tables[0].begun_bytes >> 10,
                    progress.unsynced_bytes >> 10
                ),
                (begun, unsynced)
            );
        }
        (0..IDLE_POLLS_MAX).for_each(|_| watcher.poll(&mut progress));
        assert!(progress.tables.is_empty());
        fs::remove_dir_all(&watcher.folder).unwrap();
    }
}
