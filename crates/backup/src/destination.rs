//! The output of a backup, with rollback. A shard may have to be read again, so what was already written of it must be
//! discarded. A file is simply truncated. A pipe cannot be, so data is staged in a temporary file until it is final.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_archive::BucketFile;
use quorate_migrate::Failure;
use signal_hook::consts::{SIGINT, SIGTERM};
use tempfile::TempPath;

pub(super) struct Destination {
    name: String,
    /// The file being written. Only its owner can read it.
    file: File,
    /// The number of bytes in `file` that are final.
    kept: u64,
    place: Staging,
}

enum Staging {
    /// A temporary file next to `path`, which replaces it at the end. It is removed if the backup fails.
    Temporary { temporary: TempPath, path: PathBuf },
    /// An unnamed temporary file, whose final bytes are copied to this stream.
    Stream(File),
    /// An unnamed temporary file, which is uploaded at the end.
    Bucket(BucketFile),
}

impl Destination {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        let is_output = path == Path::new("-");
        if is_output && io::stdout().is_terminal() {
            return Err(Failure::usage(
                "standard output is a terminal; name a file or use a pipe",
            ));
        }
        let (name, created) = if is_output {
            let output = io::stdout().as_fd().try_clone_to_owned();
            let created = output.and_then(|output| stream(output.into()));
            (
                "the backup to standard output, through TMPDIR".to_owned(),
                created,
            )
        } else if fs::metadata(path).is_ok_and(|about| !about.is_file()) {
            // A device or a named pipe must not be replaced.
            let created = File::options().write(true).open(path).and_then(stream);
            (path.display().to_string(), created)
        } else {
            (path.display().to_string(), temporary(path))
        };
        let (file, place) = created.map_err(|error| Failure::new(format!("cannot write {name}: {error}")))?;
        Ok(Self {
            name,
            file,
            kept: 0,
            place,
        })
    }

    /// A file in a bucket. A wrong bucket or key is reported before the cluster is read.
    pub(super) async fn in_bucket(path: &Path, object: BucketFile) -> Result<Self, Failure> {
        object
            .check_writable()
            .await
            .map_err(|error| crate::reading::about(path, error))?;
        let name = format!("{}, through TMPDIR", path.display());
        let file =
            tempfile::tempfile().map_err(|error| Failure::new(format!("cannot write {name}: {error}")))?;
        Ok(Self {
            name,
            file,
            kept: 0,
            place: Staging::Bucket(object),
        })
    }

    /// The destination's name in error messages.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn is_stream(&self) -> bool {
        matches!(self.place, Staging::Stream(_))
    }

    pub(super) fn file(&mut self) -> &mut File {
        &mut self.file
    }

    /// Marks everything written so far as final.
    pub(super) fn keep(&mut self) -> io::Result<()> {
        match &mut self.place {
            Staging::Temporary { .. } | Staging::Bucket(_) => {
                self.kept = self.file.stream_position()?;
                Ok(())
            }
            Staging::Stream(stream) => {
                self.file.rewind()?;
                io::copy(&mut self.file, stream)?;
                // A pipe may still refer to the pages of the file, so the same one must not be written again.
                self.file = tempfile::tempfile()?;
                Ok(())
            }
        }
    }

    /// Removes what was written since the last [`Destination::keep`].
    pub(super) fn roll_back(&mut self) -> io::Result<()> {
        self.file.set_len(self.kept)?;
        self.file.seek(SeekFrom::Start(self.kept)).map(drop)
    }

    /// Completes the backup. A file is durable under its final name when this returns.
    pub(super) async fn finish(mut self) -> io::Result<()> {
        self.keep()?;
        match self.place {
            Staging::Temporary { temporary, path } => {
                self.file.sync_all()?;
                temporary.persist(&path)?;
                File::open(folder_of(&path))?.sync_all()
            }
            Staging::Stream(stream) if stream.metadata()?.is_file() => stream.sync_all(),
            Staging::Stream(_) => Ok(()),
            Staging::Bucket(object) => object.upload(&self.file).await.map_err(io::Error::other),
        }
    }
}

fn stream(to: File) -> io::Result<(File, Staging)> {
    Ok((tempfile::tempfile()?, Staging::Stream(to)))
}

fn temporary(path: &Path) -> io::Result<(File, Staging)> {
    // A symbolic link stays, and what it names is replaced.
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let mut prefix = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
    prefix.push(".");
    let created = tempfile::Builder::new()
        .prefix(&prefix)
        .suffix(".partial")
        .tempfile_in(folder_of(&path));
    let (file, temporary) = created?.into_parts();
    remove_on_signal(temporary.to_path_buf())?;
    Ok((file, Staging::Temporary { temporary, path }))
}

fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Lets a signal end the process only after the file is removed.
fn remove_on_signal(path: PathBuf) -> io::Result<()> {
    let caught = Arc::new(AtomicUsize::new(0));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register_usize(signal, caught.clone(), signal as usize)?;
    }
    std::thread::Builder::new().spawn(move || {
        while caught.load(Ordering::Relaxed) == 0 {
            std::thread::sleep(Duration::from_millis(50));
        }
        let _ = fs::remove_file(path);
        let _ = signal_hook::low_level::emulate_default_handler(caught.load(Ordering::Relaxed) as i32);
    })?;
    Ok(())
}
