//! The production [`Disk`]: a directory of the operating system, protected by a lock file.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{Disk, Shrinker};

/// The file that is locked while the directory is in use.
const LOCK_FILE: &str = "LOCK";
/// New files are zero-filled in writes of this size. The page cache keeps the file in units of the same size, and every
/// later small write walks a whole unit: it costs 3.4 us of CPU with 1 MiB, and 1.1 us with 16 KiB (ext4, Linux 6.18).
const ZEROS_LEN: usize = 16 << 10;

/// A directory that only this process uses.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    dir: File,
    shrinker: Shrinker,
    /// Locked until dropped.
    lock: File,
}

impl RealDisk {
    /// Opens the directory, or creates it. Fails with an error that names the lock file if a process, even this one,
    /// has it open.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref().to_path_buf();
        let naming = |file: &Path, error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", file.display()))
        };
        let created = !path.exists();
        fs::create_dir_all(&path).map_err(|error| naming(&path, error))?;
        if created && let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            File::open(parent)
                .and_then(|parent| parent.sync_all())
                .map_err(|error| naming(parent, error))?;
        }
        let dir = File::open(&path).map_err(|error| naming(&path, error))?;
        let lock_path = path.join(LOCK_FILE);
        let options = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&lock_path);
        let lock = options.map_err(|error| naming(&lock_path, error))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path,
                dir,
                shrinker: Shrinker::begin()?,
                lock,
            }),
            Err(TryLockError::WouldBlock) => {
                let text = format!(
                    "{}: the directory is in use by another process",
                    lock_path.display()
                );
                Err(io::Error::new(io::ErrorKind::ResourceBusy, text))
            }
            Err(TryLockError::Error(error)) => Err(naming(&lock_path, error)),
        }
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for RealDisk {
    /// Closing the file would not release the lock while a child that another thread has forked still has a copy of it.
    fn drop(&mut self) {
        let _ = self.lock.unlock();
    }
}

impl Disk for RealDisk {
    type File = File;

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // No file of ours has a name that is not UTF-8.
            if let Ok(name) = entry.file_name().into_string()
                && name != LOCK_FILE
                && entry.file_type()?.is_file()
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<File> {
        OpenOptions::new()
            .read(true)
            .write(true)
            .open(self.path.join(name))
    }

    fn create(&self, name: &str, len: u64) -> io::Result<File> {
        let path = self.path.join(name);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(path)?;
        self.extend(&file, len)?;
        Ok(file)
    }

    fn extend(&self, file: &File, len: u64) -> io::Result<()> {
        // Written rather than allocated: overwriting zeros needs no extent conversion at the next sync.
        let zeros = vec![0; ZEROS_LEN.min(usize::try_from(len).unwrap_or(ZEROS_LEN))];
        let mut offset = file.metadata()?.len();
        while offset < len {
            let piece = zeros
                .len()
                .min(usize::try_from(len - offset).unwrap_or(ZEROS_LEN));
            file.write_all_at(&zeros[..piece], offset)?;
            offset += piece as u64;
        }
        Ok(())
    }

    fn len(&self, file: &File) -> io::Result<u64> {
        Ok(file.metadata()?.len())
    }

    fn read_at(&self, file: &File, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        file.read_exact_at(buf, offset)
    }

    fn write_at(&self, file: &File, offset: u64, buf: &[u8]) -> io::Result<()> {
        file.write_all_at(buf, offset)
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        // On macOS, `fsync` leaves the data in the drive's cache. The standard library's syncs use `F_FULLFSYNC` there,
        // which flushes it, so they must not be replaced by direct system calls.
        file.sync_data()
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.dir.sync_all()
    }

    fn available(&self) -> io::Result<u64> {
        super::available(&rustix::fs::fstatvfs(&self.dir)?)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        let file = OpenOptions::new().write(true).open(&path)?;
        fs::remove_file(path)?;
        self.shrinker.take(file);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_opens_again_while_a_child_has_a_copy_of_its_lock_file() {
        let path = std::env::temp_dir().join(format!("quorate-real-disk-{}", std::process::id()));
        let disk = RealDisk::open(&path).unwrap();
        let _inherited = disk.lock.try_clone().unwrap();
        drop(disk);
        let opened = RealDisk::open(&path);
        fs::remove_dir_all(&path).unwrap();
        opened.unwrap();
    }
}
