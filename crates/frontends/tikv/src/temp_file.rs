//! Temporary files for large responses, and the limits that keep them from filling the node's disk.
//!
//! A file has no name, so it disappears when it is dropped or the process dies. All I/O runs on tokio's threads for
//! blocking work.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use tokio::runtime::Handle;

use crate::budget::Budget;

/// Where a node puts its temporary files.
#[derive(Debug)]
pub struct Disk {
    /// An existing directory.
    pub directory: PathBuf,
    /// The free space that temporary files must leave.
    pub reserved_bytes: u64,
    /// The most open files. One connection may have a quarter of them.
    pub files_max: usize,
}

impl Budget {
    /// The directory for temporary files that the caller makes itself.
    ///
    /// # Errors
    /// If it has no room for so many more bytes.
    pub fn temporary_directory(&self, bytes: u64) -> io::Result<&Path> {
        let disk = self.disk()?;
        disk.check_room(bytes)?;
        Ok(&disk.directory)
    }
}

impl Disk {
    fn check_room(&self, bytes: u64) -> io::Result<()> {
        let space = rustix::fs::statvfs(&self.directory)?;
        match bytes > (space.f_bavail * space.f_frsize).saturating_sub(self.reserved_bytes) {
            true => Err(io::Error::other("the node's disk has too little free space")),
            false => Ok(()),
        }
    }
}

/// The temporary files of a node, or of a connection.
#[derive(Debug, Default)]
pub(crate) struct DiskUsage {
    files: AtomicUsize,
    pub(crate) bytes: AtomicUsize,
}

/// A file that one task appends to, and then reads.
pub(crate) struct TempFile {
    /// `None` only while it is being dropped.
    file: Option<File>,
    bytes: AtomicUsize,
    budget: Arc<Budget>,
}

impl TempFile {
    pub(crate) async fn create(budget: &Arc<Budget>) -> io::Result<Arc<Self>> {
        let budget = Arc::clone(budget);
        blocking(move || {
            let disk = budget.disk()?;
            let file = Arc::new(Self {
                file: Some(tempfile::tempfile_in(&disk.directory)?),
                bytes: AtomicUsize::new(0),
                budget: Arc::clone(&budget),
            });
            let [own, all] = budget.disk_usage().map(|usage| usage.files.fetch_add(1, Relaxed));
            if 4 * own >= disk.files_max || all >= disk.files_max {
                return Err(io::Error::other("too many large responses are under way"));
            }
            Ok(file)
        })
        .await
    }

    /// Returns where in the file the bytes are.
    pub(crate) async fn append(self: &Arc<Self>, chunk: Bytes) -> io::Result<Range<usize>> {
        let this = Arc::clone(self);
        blocking(move || {
            let usage = this.budget.disk_usage();
            // Counting the connection's bytes twice limits it to a third of the space above the reserve, and all
            // connections together to half. So a client that reads slowly leaves room for the others.
            let used: usize = usage.iter().map(|usage| usage.bytes.load(Relaxed)).sum();
            this.budget.disk()?.check_room((used + chunk.len()) as u64)?;
            let start = this.bytes.fetch_add(chunk.len(), Relaxed);
            for usage in usage {
                usage.bytes.fetch_add(chunk.len(), Relaxed);
            }
            this.file().write_all_at(&chunk, start as u64)?;
            Ok(start..start + chunk.len())
        })
        .await
    }

    pub(crate) async fn read(self: &Arc<Self>, range: Range<usize>) -> io::Result<Bytes> {
        let (this, mut chunk) = (Arc::clone(self), vec![0; range.len()]);
        blocking(move || {
            this.file().read_exact_at(&mut chunk, range.start as u64)?;
            Ok(chunk.into())
        })
        .await
    }

    fn file(&self) -> &File {
        self.file.as_ref().expect("the file is open until it is dropped")
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        for usage in self.budget.disk_usage() {
            usage.files.fetch_sub(1, Relaxed);
            usage.bytes.fetch_sub(*self.bytes.get_mut(), Relaxed);
        }
        // Closing a large file takes long, because the kernel frees all its pages.
        if let (file, Ok(runtime)) = (self.file.take(), Handle::try_current()) {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

/// Does I/O on a thread that may wait.
///
/// # Errors
/// If `work` fails or panics.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
