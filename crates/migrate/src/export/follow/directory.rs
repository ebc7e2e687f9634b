//! The local state directory of `export --follow`. It has the folders of the *feed*, which archives and replays the cluster's
//! logs, and one file, which holds the export's random number and is locked while a process uses the directory.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use quorate_archive::feed::{self, Feed};
use quorate_archive::follow;

use crate::failure::{Cause, Failure};

const ID: &str = "export-id";

pub(super) struct Directory {
    pub(super) id: u64,
    _lock: File,
}

impl Directory {
    /// Creates the directory if it is absent, and locks it.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let open = || {
            DirBuilder::new().recursive(true).mode(0o700).create(path)?;
            // The feed removes its folders, which must not be somebody else's.
            if !path.join(ID).exists()
                && fs::read_dir(path)?
                    .flatten()
                    .any(|entry| entry.file_name() != "lost+found")
            {
                return Err(io::Error::other(
                    "it has other files; name a new directory with --state",
                ));
            }
            let mut file = File::options()
                .read(true)
                .append(true)
                .create(true)
                .open(path.join(ID))?;
            file.try_lock().map_err(|error| match error {
                TryLockError::WouldBlock => io::Error::other("another export is running in it"),
                TryLockError::Error(error) => error,
            })?;
            if file.metadata()?.len() == 0 {
                file.write_all(format!("{}\n", RandomState::new().hash_one(0)).as_bytes())?;
                file.sync_all()?;
                File::open(path)?.sync_all()?;
            }
            let id = read_id(path).ok_or_else(|| io::Error::other(format!("its file {ID} is damaged")))?;
            Ok(Self { id, _lock: file })
        };
        open().map_err(|error| failure(path, error))
    }

    /// Removes the directory if it is that of this export.
    pub(super) fn remove(path: &Path, id: u64) -> Result<(), Failure> {
        if read_id(path) != Some(id) {
            return Ok(());
        }
        let _locked = Self::open(path)?;
        Feed::remove_files(path)
            .and_then(|()| fs::remove_file(path.join(ID)))
            .and_then(|()| fs::remove_dir(path))
            .map_err(|error| failure(path, error))
    }
}

pub(super) fn feed_failure(path: &Path, error: feed::Error) -> Failure {
    match error {
        feed::Error::Cluster(follow::Error::Archive(error)) | feed::Error::Archive(error)
            if error.is_loss() =>
        {
            failure(path, format!("{error}; start with --copy-again"))
        }
        feed::Error::Cluster(follow::Error::Archive(error)) => failure(path, error),
        feed::Error::Untracked => super::copy_kept(error),
        feed::Error::Cluster(error) => Failure::new(error.to_string()).because(Cause::Connection),
        error => failure(path, error),
    }
}

fn read_id(path: &Path) -> Option<u64> {
    fs::read_to_string(path.join(ID)).ok()?.trim().parse().ok()
}

fn failure(path: &Path, error: impl std::fmt::Display) -> Failure {
    Failure::new(format!("cannot use {}: {error}", path.display()))
}
