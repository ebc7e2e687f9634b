//! Reads that must not wait for the disk. Whether and how they are possible depends on the file system.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// How a file system lets a thread read what is in memory, without the risk of waiting for the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CachedReads {
    /// A read with `RWF_NOWAIT` fails unless its bytes are in the page cache.
    NoWait,
    /// All files are in memory, as on tmpfs, so an ordinary read does not wait.
    InMemory,
    /// There is no way, as on overlayfs and outside Linux. Every read is left to a thread that may wait.
    Unsupported,
}

impl CachedReads {
    /// Tries a read on one of the files in a folder.
    ///
    /// # Errors
    /// If the folder cannot be read, or has no file.
    pub fn probe(folder: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                return Ok(Self::of(&File::open(entry.path())?));
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    fn of(file: &File) -> Self {
        if system::is_in_memory(file) {
            return Self::InMemory;
        }
        match system::read_no_wait(file, &mut [0], 0) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Self::Unsupported,
            _ => Self::NoWait,
        }
    }

    /// Reads a part of a file. Returns `None` if that might wait for the disk, or fails.
    pub(crate) fn read(self, file: &File, offset: u64, len: usize) -> Option<Vec<u8>> {
        let read = match self {
            Self::NoWait => system::read_no_wait,
            Self::InMemory => File::read_at,
            Self::Unsupported => return None,
        };
        let mut bytes = vec![0; len];
        (read(file, &mut bytes, offset).ok()? == len).then_some(bytes)
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::fs::File;
    use std::io::{self, IoSliceMut};

    use rustix::io::{ReadWriteFlags, preadv2};

    /// The `f_type` of tmpfs and of ramfs, from `linux/magic.h`.
    const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];

    pub(super) fn is_in_memory(file: &File) -> bool {
        rustix::fs::fstatfs(file).is_ok_and(|stat| MEMORY_FILE_SYSTEMS.contains(&(stat.f_type as u32)))
    }

    pub(super) fn read_no_wait(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let buffers = &mut [IoSliceMut::new(bytes)];
        Ok(preadv2(file, buffers, offset, ReadWriteFlags::NOWAIT)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::fs::File;
    use std::io;

    pub(super) fn is_in_memory(_file: &File) -> bool {
        false
    }

    pub(super) fn read_no_wait(_file: &File, _bytes: &mut [u8], _offset: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_file_on_tmpfs_is_read_at_once() {
        let folder = tempfile::tempdir_in("/dev/shm").unwrap();
        assert!(CachedReads::probe(folder.path()).is_err());
        let path = folder.path().join("table");
        fs::write(&path, b"some block").unwrap();
        let (reads, file) = (
            CachedReads::probe(folder.path()).unwrap(),
            File::open(path).unwrap(),
        );
        assert_eq!(reads, CachedReads::InMemory);
        assert_eq!(reads.read(&file, 5, 5).unwrap(), b"block");
        assert_eq!(reads.read(&file, 5, 6), None);
    }

    #[test]
    fn a_file_system_that_refuses_the_flag_is_never_read_at_once() {
        // Like overlayfs, procfs refuses it for this file. Mounting an overlay would take privileges.
        let file = File::open("/proc/self/status").unwrap();
        let reads = CachedReads::of(&file);
        assert_eq!((reads, reads.read(&file, 0, 4)), (CachedReads::Unsupported, None));
    }
}
