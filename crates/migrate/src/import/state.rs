//! The file from which an import is resumed.
//!
//! The file is replaced before each batch is sent, and contains that batch. So whenever the process is killed, all
//! earlier batches have run, no later one has been sent, and this one can be sent again under the same *sessions*,
//! the ids by which the cluster recognizes a repeated write.
//!
//! ```text
//! a line of JSON; the words of each write in RESP; checksum:u64
//! ```

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_client::resp::{self, Reply};
use quorate_model_redis::commands::dump::checksum;
use quorate_storage::disk::whole_file;
use serde::{Deserialize, Serialize};

use super::once::Sessions;
use crate::cluster::Shape;
use crate::failure::Failure;
use crate::plan::{Choices, Write};
use crate::read::Position;
use crate::tally::Tally;

/// The version must change when the format changes, or when a saved position in the same input would mean different
/// writes.
const MAGIC: &[u8] = b"quorate import 1 ";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) shape: Shape,
    pub(super) choices: Choices,
    /// A random number that makes the import's temporary key names unique.
    pub(super) run: u64,
    /// The position in the source after the batch.
    pub(super) position: Position,
    /// The counts so far, without the outcomes of `writes`.
    pub(super) tally: Tally,
    pub(super) sessions: Sessions,
    pub(super) writes: Vec<Write>,
}

impl State {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        // This cannot fail: it writes to a vector, and all map keys are valid in JSON.
        let _ = serde_json::to_writer(&mut bytes, self);
        bytes.push(b'\n');
        for write in &self.writes {
            resp::encode(&mut bytes, &write.words());
        }
        bytes.extend_from_slice(&checksum(0, &bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (bytes, sum) = bytes.split_last_chunk()?;
        let bytes = Some(bytes).filter(|bytes| checksum(0, bytes) == u64::from_le_bytes(*sum))?;
        let mut lines = bytes.strip_prefix(MAGIC)?.splitn(2, |byte| *byte == b'\n');
        let mut state: Self = serde_json::from_slice(lines.next()?).ok()?;
        let mut rest = lines.next()?;
        for write in &mut state.writes {
            let (Reply::Array(words), length) = resp::decode(rest).ok()?? else {
                return None;
            };
            for word in words {
                let Reply::Bulk(word) = word else { return None };
                write.words.push(word.into());
            }
            rest = &rest[length..];
        }
        Some(state)
    }
}

/// The state file, locked by this process. Two processes resuming from it would both run the remaining batches.
pub(super) struct StateFile {
    path: PathBuf,
    /// A separate lock file, because replacing the state file would drop a lock on it.
    lock: (PathBuf, File),
}

impl StateFile {
    pub(super) fn lock(path: &Path) -> Result<Self, Failure> {
        let mut name = path.as_os_str().to_owned();
        name.push(".lock");
        let failed = |error| Failure::new(format!("cannot write {}: {error}; see --state", name.display()));
        let lock = File::create(&name).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                lock: (name.into(), lock),
            }),
            Err(TryLockError::Error(error)) => Err(failed(error)),
            Err(TryLockError::WouldBlock) => Err(Failure::new(format!(
                "another import is running with {}; give this one a --state of its own",
                path.display()
            ))),
        }
    }

    pub(super) fn load(&self) -> Result<Option<State>, Failure> {
        match fs::read(&self.path) {
            Ok(bytes) => State::decode(&bytes)
                .map(Some)
                .ok_or_else(|| self.unfit("it is damaged, or of another version")),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.unfit(&error.to_string())),
        }
    }

    /// Only its owner may read it, because it holds values.
    pub(super) fn save(&self, state: &State) -> Result<(), Failure> {
        whole_file::replace_with_mode(&self.path, &state.encode(), 0o600)
            .map_err(|error| Failure::new(format!("cannot write {}: {error}", self.path.display())))
    }

    pub(super) fn remove(&self) -> Result<(), Failure> {
        fs::remove_file(&self.path)
            .map_err(|error| Failure::new(format!("cannot remove {}: {error}", self.path.display())))
    }

    pub(super) fn unfit(&self, why: &str) -> Failure {
        let path = self.path.display();
        Failure::new(format!(
            "cannot resume the import in {path}: {why}; remove that file to begin anew"
        ))
    }
}

impl Drop for StateFile {
    fn drop(&mut self) {
        if !self.path.exists() {
            // An empty file that is left does no harm.
            let _ = fs::remove_file(&self.lock.0);
        }
    }
}
