//! A store's data directory: its lock, its identity, and crash-safe formatting.
//!
//! ```text
//! DIR/LOCK         locked while a process uses the directory
//! DIR/STORE        identity: magic, version, cluster, store, incarnation, checksum (P8)
//! DIR/PEERS        the peers' addresses, a line each
//! DIR/SETTINGS     see `remembered.rs`
//! DIR/REGIONS      see `grpc/history_file.rs`
//! DIR/JOINING      the incarnation of a store that asks a cluster for an id
//! DIR/log/         the Raft log
//! DIR/engine/      the state engine
//! ```
//!
//! `held_store.rs` keeps one more file, next to the directory.
//!
//! `STORE.formatting` exists while the directory is being formatted. After a crash in that time there is no `STORE`,
//! and the next start formats again: the store has acknowledged nothing yet.
//!
//! Codes such as P8 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_storage::disk::whole_file;
use quorate_storage::{ClusterId, Identity, Incarnation, StoreId};

const MAGIC: &[u8; 8] = b"QUORSTOR";
/// The format version. In version 1 the state engine's directory has the format of the `fjall` crate.
const VERSION: u32 = 2;
/// From this version on the directory may have the logs of several workers.
const VERSION_OF_WORKERS: u32 = 3;
const BYTES: usize = 8 + 4 + 16 + 8 + 16 + 4;

/// Why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A file in the directory is damaged.
    #[error("{path}: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// Another process uses the directory.
    #[error("{path}: in use by another process")]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The directory contains other files, and no store.
    #[error("{path}: not a store's directory (it has no STORE file), and not an empty or a new one")]
    NotAStore {
        /// The directory.
        path: PathBuf,
    },
    /// The path is a file.
    #[error("{path}: is a file, not a directory")]
    IsFile {
        /// The file.
        path: PathBuf,
    },
    /// The directory is a symbolic link whose target does not exist.
    #[error("{path}: a symbolic link to something that is not there; is its disk mounted?")]
    LooseLink {
        /// The link.
        path: PathBuf,
    },
    /// An empty directory that held a store before.
    #[error(
        "{path}: empty, but it held {held}: is its disk mounted? --new-cluster begins a new, empty cluster here, --join joins \
         one (remembered in {memory})"
    )]
    HeldStore {
        /// The directory.
        path: PathBuf,
        /// The store that it held.
        held: String,
        /// The marker file that records this.
        memory: PathBuf,
    },
    /// A new store cannot choose its id (P7).
    #[error(
        "{path}: empty, and --store-id was given without --bootstrap; a new store gets its id by --bootstrap, by --join, or \
         is store 1 of a new cluster without any of these"
    )]
    NoBootstrap {
        /// The directory.
        path: PathBuf,
    },
    /// The directory belongs to another store.
    #[error("{path}: belongs to store {found_store} of cluster {found_cluster}, not to {expected}")]
    WrongStore {
        /// The file.
        path: PathBuf,
        /// The store that it belongs to.
        found_store: StoreId,
        /// Its cluster.
        found_cluster: ClusterId,
        /// The store or cluster that it should belong to.
        expected: String,
    },
}

/// A store's directory.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    /// Locked until dropped. Two processes that format the same directory would each delete the other's files.
    _lock: File,
}

impl DataDir {
    /// Opens and locks a directory, which is created if it is missing. Other users lose their access to it.
    pub(crate) fn open(path: &Path) -> Result<Self, DataDirError> {
        check_kind(path)?;
        whole_file::create_folder(path).map_err(|source| DataDirError::Io {
            path: path.to_owned(),
            source,
        })?;
        // The directory itself may be a volume that belongs to another user, as in Kubernetes.
        for folder in [path, &path.join("log"), &path.join("engine")] {
            make_private(folder);
        }
        let name = path.join("LOCK");
        let failed = |source| DataDirError::Io {
            path: name.clone(),
            source,
        };
        let lock = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&name)
            .map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => Err(DataDirError::InUse {
                path: path.to_owned(),
            }),
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    /// Opens and locks the directory of a store, which must exist.
    pub(crate) fn open_formatted(path: &Path) -> Result<(Self, Identity), DataDirError> {
        let not_a_store = || DataDirError::NotAStore {
            path: path.to_owned(),
        };
        if !path.join("STORE").exists() {
            return Err(not_a_store());
        }
        let dir = Self::open(path)?;
        let identity = dir.identity()?.ok_or_else(not_a_store)?;
        Ok((dir, identity))
    }

    fn failed(&self, name: &str, source: io::Error) -> DataDirError {
        DataDirError::Io {
            path: if name.is_empty() {
                self.path.clone()
            } else {
                self.path.join(name)
            },
            source,
        }
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    pub(crate) fn engine(&self) -> PathBuf {
        engine_in(&self.path)
    }

    /// The identity. `None` if the directory is empty, or if its formatting was interrupted.
    pub(crate) fn identity(&self) -> Result<Option<Identity>, DataDirError> {
        let identity = identity_in(&self.path)?;
        if identity.is_some() {
            // A crash may have left the marker behind. It must go: if STORE were lost later, the marker would make the
            // next start wipe the directory.
            self.remove_marker()?;
        }
        Ok(identity)
    }

    /// The incarnation with which this directory asks a cluster for a store id. It is `fresh` the first time and is
    /// reused after a crash, so that the store does not get two ids.
    pub(crate) fn joining_incarnation(&self, fresh: Incarnation) -> Result<Incarnation, DataDirError> {
        let path = self.path.join("JOINING");
        match fs::read_to_string(&path) {
            Ok(text) => match u128::from_str_radix(text.trim(), 16) {
                Ok(incarnation) => Ok(Incarnation(incarnation)),
                Err(_) => Err(DataDirError::Damaged {
                    path,
                    reason: "not an incarnation in hexadecimal; remove it, and the store asks for a new id"
                        .into(),
                }),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.replace("JOINING", format!("{fresh}\n").as_bytes())?;
                Ok(fresh)
            }
            Err(error) => Err(self.failed("JOINING", error)),
        }
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
        whole_file::replace(&self.path.join(name), bytes).map_err(|error| self.failed(name, error))
    }

    /// Begins to format. Deletes what an interrupted formatting left.
    pub(crate) fn begin_format(&self) -> Result<(), DataDirError> {
        let marker = self.path.join("STORE.formatting");
        File::create(&marker)
            .and_then(|file| file.sync_all())
            .map_err(|e| self.failed("STORE.formatting", e))?;
        self.sync_dir()?;
        for name in ["log", "engine"] {
            match fs::remove_dir_all(self.path.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(self.failed(name, error)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Ends formatting. From now on the directory belongs to the store.
    pub(crate) fn end_format(&self, identity: &Identity) -> Result<(), DataDirError> {
        self.replace("STORE", &encode(identity, VERSION))?;
        self.remove("JOINING")?;
        self.remove_marker()
    }

    /// Raises the directory to this program's format version, before the engine is opened and converted. Older
    /// programs, which would find no engine, then refuse the directory.
    pub(crate) fn upgrade(&self, identity: &Identity) -> Result<(), DataDirError> {
        self.raise_version(identity, VERSION)
    }

    /// Raises the format version before the log is divided among workers. Older programs would find no log.
    pub(crate) fn upgrade_for_workers(&self, identity: &Identity) -> Result<(), DataDirError> {
        self.raise_version(identity, VERSION_OF_WORKERS)
    }

    fn raise_version(&self, identity: &Identity, version: u32) -> Result<(), DataDirError> {
        let found = fs::read(self.path.join("STORE")).unwrap_or_default();
        if (version..=VERSION_OF_WORKERS).any(|version| found == encode(identity, version)) {
            // The previous process may have died before the rename was durable.
            return self.sync_dir();
        }
        self.replace("STORE", &encode(identity, version))
    }

    fn remove_marker(&self) -> Result<(), DataDirError> {
        self.remove("STORE.formatting")
    }

    fn remove(&self, name: &str) -> Result<(), DataDirError> {
        match fs::remove_file(self.path.join(name)) {
            Ok(()) => self.sync_dir(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(self.failed(name, error)),
        }
    }

    /// Saves the peers' addresses, so that a later start needs no list of members.
    pub(crate) fn save_peers(&self, peers: &BTreeMap<StoreId, String>) -> Result<(), DataDirError> {
        let text: String = peers
            .iter()
            .map(|(store, address)| format!("{store}={address}\n"))
            .collect();
        if fs::read_to_string(self.path.join("PEERS")).is_ok_and(|known| known == text) {
            return Ok(());
        }
        self.replace("PEERS", text.as_bytes())
    }

    /// The addresses that [`DataDir::save_peers`] wrote.
    pub(crate) fn saved_peers(&self) -> Result<BTreeMap<StoreId, String>, DataDirError> {
        peers_in(&self.path)
    }

    fn sync_dir(&self) -> Result<(), DataDirError> {
        File::open(&self.path)
            .and_then(|dir| dir.sync_all())
            .map_err(|e| self.failed("", e))
    }
}

/// Takes all permissions on a folder away from the group and from others, if it exists and this process may change them.
fn make_private(folder: &Path) {
    let mode = fs::metadata(folder).map_or(0, |about| about.permissions().mode());
    if mode & 0o077 != 0
        && let Err(error) = fs::set_permissions(folder, fs::Permissions::from_mode(mode & !0o077))
    {
        tracing::debug!(folder = %folder.display(), %error, "the permissions stay as they are");
    }
}

/// Gives a clear error in the cases where creating the directory would fail with `File exists`.
fn check_kind(path: &Path) -> Result<(), DataDirError> {
    // The link probably leads to a disk that is not mounted.
    if path.is_symlink() && !path.exists() {
        return Err(DataDirError::LooseLink {
            path: path.to_owned(),
        });
    }
    match path.ancestors().find(|path| path.exists()) {
        Some(file) if !file.is_dir() => Err(DataDirError::IsFile {
            path: file.to_owned(),
        }),
        _ => Ok(()),
    }
}

/// [`DataDir::identity`] of a directory that need not exist. Nothing is locked or written.
pub(crate) fn identity_in(path: &Path) -> Result<Option<Identity>, DataDirError> {
    check_kind(path)?;
    let file = path.join("STORE");
    match fs::read(&file) {
        Ok(bytes) => decode(&bytes)
            .map(Some)
            .map_err(|reason| DataDirError::Damaged { path: file, reason }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let path = path.to_owned();
            match is_empty(&path) {
                _ if path.join("STORE.formatting").exists() => Ok(None),
                Ok(true) => Ok(None),
                Ok(false) => Err(DataDirError::NotAStore { path }),
                Err(source) => Err(DataDirError::Io { path, source }),
            }
        }
        Err(source) => Err(DataDirError::Io { path: file, source }),
    }
}

/// [`DataDir::engine`] without the lock.
pub(crate) fn engine_in(path: &Path) -> PathBuf {
    path.join("engine")
}

/// Whether the first release has formatted the directory, and no later one has opened it.
pub(crate) fn has_first_format(path: &Path, identity: &Identity) -> bool {
    fs::read(path.join("STORE")).is_ok_and(|found| found == encode(identity, 1))
}

/// [`DataDir::saved_peers`] without the lock.
pub(crate) fn peers_in(dir: &Path) -> Result<BTreeMap<StoreId, String>, DataDirError> {
    let path = dir.join("PEERS");
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(source) => return Err(DataDirError::Io { path, source }),
    };
    text.lines()
        .map(|line| {
            let (store, address) = line.split_once('=')?;
            Some((StoreId(store.parse().ok()?), address.to_owned()))
        })
        .collect::<Option<_>>()
        .ok_or_else(|| DataDirError::Damaged {
            path,
            reason: "not a list of STORE=HOST:PORT lines".into(),
        })
}

/// Whether a directory contains nothing but the lock, `lost+found` and the files of a pending join. A missing directory
/// counts as empty.
pub(crate) fn is_empty(path: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        if name != "LOCK" && name != "lost+found" && name != "JOINING" && name != "JOINING.new" {
            return Ok(false);
        }
    }
    Ok(true)
}

fn encode(identity: &Identity, version: u32) -> Vec<u8> {
    let mut out = Vec::with_capacity(BYTES);
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&version.to_le_bytes());
    out.extend_from_slice(&identity.cluster.0.to_le_bytes());
    out.extend_from_slice(&identity.store.0.to_le_bytes());
    out.extend_from_slice(&identity.incarnation.0.to_le_bytes());
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    out
}

fn decode(bytes: &[u8]) -> Result<Identity, String> {
    let mut at = 0;
    let mut take = |n: usize| {
        let part = bytes.get(at..at + n);
        at += n;
        part.ok_or_else(|| format!("{} bytes long, expected {BYTES}", bytes.len()))
    };
    if take(8)? != MAGIC {
        return Err("not a store's identity file (wrong magic)".into());
    }
    let number = |part: &[u8]| {
        part.iter()
            .rev()
            .fold(0u128, |n, byte| n << 8 | u128::from(*byte))
    };
    let version = number(take(4)?) as u32;
    if version > VERSION_OF_WORKERS {
        return Err(format!(
            "format version {version} is newer than {VERSION_OF_WORKERS}, the newest that this program reads"
        ));
    }
    let cluster = ClusterId(number(take(16)?));
    let store = StoreId(number(take(8)?) as u64);
    let incarnation = Incarnation(number(take(16)?));
    let crc = number(take(4)?) as u32;
    if crc32c::crc32c(&bytes[..BYTES - 4]) != crc {
        return Err("damaged (checksum does not match)".into());
    }
    Ok(Identity {
        cluster,
        store,
        incarnation,
    })
}

#[cfg(test)]
mod tests;
