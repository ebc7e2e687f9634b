//! Stores an archive's objects in a directory, as files that only their owner can read. A file is written and synced
//! under a temporary name, and then gets its own by a rename that fails if the name is taken.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::Fault;

/// The folder of the files that are being written.
const UNFINISHED: &str = ".unfinished";

#[derive(Clone)]
pub(super) struct Directory {
    root: Arc<Path>,
}

impl Directory {
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.into() }
    }

    pub(super) async fn prepare(&self) -> Result<(), Fault> {
        self.run(UNFINISHED, |_, path| make_folders(&std::path::absolute(path)?))
            .await
    }

    pub(super) async fn delete_unfinished(&self) -> Result<(), Fault> {
        self.run(UNFINISHED, |_, path| {
            fs::read_dir(path)?.try_for_each(|entry| if_present(fs::remove_file(entry?.path())).map(drop))
        })
        .await
    }

    pub(super) async fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, Fault> {
        self.run(name, move |_, path| {
            let Some(file) = if_present(File::open(path))? else {
                return Ok(None);
            };
            let bytes = file.metadata()?.len();
            if bytes > bytes_max {
                return Ok(Some(Bytes::new()));
            }
            let mut object = Vec::with_capacity(bytes as usize);
            file.take(bytes).read_to_end(&mut object)?;
            Ok(Some(object.into()))
        })
        .await
    }

    pub(super) async fn exists(&self, name: &str) -> Result<bool, Fault> {
        self.run(name, |_, path| path.try_exists()).await
    }

    pub(super) async fn create(&self, name: &str, object: Bytes) -> Result<bool, Fault> {
        self.run(name, move |root, path| {
            // This fails if the archive was deleted, so no part of it is made again.
            let mut file = tempfile::NamedTempFile::new_in(root.join(UNFINISHED))?;
            file.write_all(&object)?;
            file.as_file().sync_all()?;
            let folder = path.parent().unwrap_or(root);
            make_folders(folder)?;
            let is_new = match file.persist_noclobber(&path) {
                Ok(_) => true,
                Err(failure) if failure.error.kind() == ErrorKind::AlreadyExists => false,
                Err(failure) => return Err(failure.error),
            };
            // An existing file may be that of an attempt which failed at this step.
            File::open(folder)?.sync_all()?;
            Ok(is_new)
        })
        .await
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Vec<String>, Fault> {
        self.run(folder, |_, path| {
            let entries = if_present(fs::read_dir(path))?.into_iter().flatten();
            entries
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        })
        .await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Fault> {
        self.run(name, |_, path| if_present(fs::remove_file(path)).map(drop))
            .await
    }

    pub(super) async fn delete_folder(&self, name: &str) -> Result<(), Fault> {
        self.run(name, |_, path| match fs::remove_dir(path) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
            result => if_present(result).map(drop),
        })
        .await
    }

    /// Calls `work` with the root and the path of `name`, on a thread that may wait for the disk.
    async fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path, PathBuf) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Fault> {
        let (root, path) = (self.root.clone(), self.root.join(name));
        let result = tokio::task::spawn_blocking(move || work(&root, path)).await;
        super::joined(result).map_err(|error| match error.kind() {
            ErrorKind::NotFound => Fault::Permanent("the directory is gone".to_owned()),
            ErrorKind::PermissionDenied | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
                Fault::Permanent(error.to_string())
            }
            _ => Fault::Transient(error.to_string()),
        })
    }
}

/// Makes a folder and those above it, durably.
fn make_folders(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    if !path.try_exists()? {
        make_folders(parent)?;
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
