//! Leaves a trace of the large log entries that are being applied, for the case that the node is killed meanwhile.
//!
//! A node that the kernel kills for its memory logs nothing, and applies the same entry again at each start. So a job that needs
//! much memory names its entry in the file `APPLYING`, and the next start reports what it finds there. The file is not synced: it
//! has to survive the process, not the machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;

const FILE: &str = "APPLYING";

/// Smaller jobs cannot be what has ended a node.
const NOTED_FROM_BYTES: u64 = 16 << 20;

pub(crate) struct Applying {
    path: PathBuf,
    /// A line for each job. `None` once the node has stopped of its own accord.
    lines: Mutex<Option<BTreeMap<u64, String>>>,
}

impl Applying {
    /// Reports what the last process has left in this data directory.
    pub(crate) fn new(directory: &Path) -> Self {
        let path = directory.join(FILE);
        for line in fs::read_to_string(&path).unwrap_or_default().lines() {
            tracing::error!(
                memory_limit_bytes = super::usable_bytes(),
                "the last process ended while it applied {line}. The entry is committed, so every replica must apply it. If the \
                 node was killed for its memory, start it with a higher limit until it has done so"
            );
        }
        let applying = Self {
            path,
            lines: Mutex::new(Some(BTreeMap::new())),
        };
        applying.write(&BTreeMap::new());
        applying
    }

    /// Notes that a job is about to use `bytes` for the entry that `describe` names.
    pub(super) fn note(&self, job: u64, describe: &dyn Fn() -> String, bytes: u64) {
        if bytes >= NOTED_FROM_BYTES {
            let line = format!("{}, which needed at least {} MiB", describe(), bytes >> 20);
            if let Some(lines) = &mut *self.lines.lock() {
                lines.insert(job, line);
                self.write(lines);
            }
        }
    }

    pub(super) fn end(&self, job: u64) {
        if let Some(lines) = &mut *self.lines.lock()
            && lines.remove(&job).is_some()
        {
            self.write(lines);
        }
    }

    /// Removes the trace, because the node stops and nothing has killed it.
    pub(crate) fn close(&self) {
        if self.lines.lock().take().is_some() {
            self.write(&BTreeMap::new());
        }
    }

    fn write(&self, lines: &BTreeMap<u64, String>) {
        let text = String::from_iter(lines.values().flat_map(|line| [line, "\n"]));
        // A kill must not find the file empty.
        let new = self.path.with_extension("new");
        let written = match text.is_empty() {
            true => fs::remove_file(&self.path),
            false => fs::write(&new, text).and_then(|()| fs::rename(&new, &self.path)),
        };
        if let Some(error) = written
            .err()
            .filter(|error| error.kind() != io::ErrorKind::NotFound)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot note which entries are being applied");
        }
    }
}
