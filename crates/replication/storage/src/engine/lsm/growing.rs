//! Has tables written to the device while they grow, so that no sync of the Raft log finds much to do.
//!
//! Their bytes pile up in two places: in the page cache ([`begin_to_write`]), and in the device's own cache, which the next
//! sync of any file has to empty. A thread beside the writer drains both. The writer cannot, since the tree calls nothing
//! of ours while it merges deletes.
//!
//! The device's cache is emptied by a sync of another file. One of a table could use up the report of a failed write,
//! which the table's last sync must get.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use lsm_tree::SequenceNumberCounter;

use crate::disk::{begin_to_write, is_full};

const LOOK_EVERY: Duration = Duration::from_millis(5);
/// A table that has gained no piece in so many looks is complete.
const LOOKS_IN_VAIN: u32 = 1000;
/// Less is not worth a request to the device.
const PIECE_BYTES: u64 = 256 << 10;
/// So many bytes in the device's cache are worth a sync.
const SYNCED_FROM: u64 = 2 << 20;

/// Where a tree's new tables appear.
#[derive(Clone)]
pub(super) struct Growing {
    pub(super) folder: PathBuf,
    /// Gives each table its number, which is its file's name.
    pub(super) ids: SequenceNumberCounter,
    /// A file on the same device that holds no data.
    pub(super) neighbor: Arc<File>,
    /// Of a sync of that file. The device may have lost a part of a table then, and tells nobody else.
    pub(super) failure: Arc<OnceLock<String>>,
}

/// The thread ends when this is dropped.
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
    /// Asked for so far.
    begun_bytes: u64,
    looks_in_vain: u32,
}

impl Growing {
    /// For the tables that any thread begins from now on. If the system gives no thread, syncs only take longer.
    pub(super) fn write_back(&self) -> Writeback {
        let (growing, (alive, dropped)) = (self.clone(), channel());
        let mut progress = Progress {
            next_id: self.ids.get(),
            ..Progress::default()
        };
        let thread = std::thread::Builder::new()
            .name("engine-write".into())
            .spawn(move || {
                while dropped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                    growing.look(&mut progress);
                }
            });
        Writeback(thread.ok().map(|thread| (alive, thread)))
    }

    fn look(&self, progress: &mut Progress) {
        // First, since what the last look has begun is with the device by now.
        if progress.unsynced_bytes >= SYNCED_FROM {
            progress.unsynced_bytes = 0;
            // A full disk is for the writer to find.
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
            looks_in_vain: 0,
        }));
        progress.next_id = end;
        progress.tables.retain_mut(|table| {
            let bytes = fs::metadata(&table.path).map_or(0, |about| about.len());
            table.looks_in_vain += 1;
            if bytes >= table.begun_bytes + PIECE_BYTES
                && let Ok(file) = File::open(&table.path)
            {
                begin_to_write(&file, table.begun_bytes..bytes);
                progress.unsynced_bytes += bytes - table.begun_bytes;
                (table.begun_bytes, table.looks_in_vain) = (bytes, 0);
            }
            table.looks_in_vain < LOOKS_IN_VAIN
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
        let growing = Growing {
            neighbor: Arc::new(File::create(folder.join("lock")).unwrap()),
            ids: SequenceNumberCounter::new(0),
            failure: Arc::default(),
            folder,
        };
        let (id, mut progress) = (growing.ids.next(), Progress::default());
        growing.look(&mut progress);
        let table = File::create(growing.folder.join(id.to_string())).unwrap();
        // In KiB: its size, what is written back, and what of that awaits a sync.
        for (size, begun, unsynced) in [
            (100, 0, 0),
            (900, 900, 900),
            (3000, 3000, 3000),
            (3500, 3500, 500),
        ] {
            (0..100).for_each(|_| growing.look(&mut progress));
            table.set_len(size << 10).unwrap();
            growing.look(&mut progress);
            assert_eq!(
                (
                    progress.tables[0].begun_bytes >> 10,
                    progress.unsynced_bytes >> 10
                ),
                (begun, unsynced)
            );
        }
        (0..LOOKS_IN_VAIN).for_each(|_| growing.look(&mut progress));
        assert!(progress.tables.is_empty());
        fs::remove_dir_all(&growing.folder).unwrap();
    }
}
