//! The file system operations that the Raft log needs, as a trait. The simulator implements it too, so that the real
//! log code runs on a disk that loses and tears data.
//!
//! All calls block; the caller chooses the thread (docs/adr/0001).

use std::io;
use std::sync::Arc;

mod cached_reads;
mod overlay;
mod page_cache;
mod prefixed;
mod real;
mod shrinker;
mod sim;
mod space;
pub mod whole_file;

pub use cached_reads::CachedReads;
pub use overlay::{Overlaid, OverlayDisk, OverlayFile};
pub(crate) use page_cache::{begin_to_read, begin_to_write};
pub use prefixed::PrefixedDisk;
pub use real::RealDisk;
pub(crate) use shrinker::Shrinker;
pub use sim::{Counts, Down, Fault, SimDisk, SimFile, is_down};
pub(crate) use space::available;
pub use space::is_full;

/// A flat directory of files.
pub trait Disk {
    /// An open file.
    type File;
    /// The names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Creates a file of `len` zero bytes, allocated on the device, so that later writes inside it need no
    /// allocation. Neither content nor name is durable before `sync` and `sync_dir`.
    fn create(&self, name: &str, len: u64) -> io::Result<Self::File>;
    /// Extends a file to `len` with allocated zeros, like [`Disk::create`].
    fn extend(&self, file: &Self::File, len: u64) -> io::Result<()>;
    /// The file's length in bytes.
    fn len(&self, file: &Self::File) -> io::Result<u64>;
    /// Reads exactly `buf.len()` bytes at `offset`.
    fn read_at(&self, file: &Self::File, offset: u64, buf: &mut [u8]) -> io::Result<()>;
    /// Writes all of `buf` at `offset`.
    fn write_at(&self, file: &Self::File, offset: u64, buf: &[u8]) -> io::Result<()>;
    /// Makes the file's content durable.
    fn sync(&self, file: &Self::File) -> io::Result<()>;
    /// Makes creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;
    /// Renames a file, replacing any file that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// The free space in bytes. An error means that it is unknown, not that the disk is full.
    fn available(&self) -> io::Result<u64>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// The file's actual name in the directory, including any prefix. Used in error messages.
    fn whole_name(&self, name: &str) -> String {
        name.to_owned()
    }
}

/// Lets several users share one directory.
impl<D: Disk> Disk for Arc<D> {
    type File = D::File;
    fn list(&self) -> io::Result<Vec<String>> {
        (**self).list()
    }
    fn open(&self, name: &str) -> io::Result<Self::File> {
        (**self).open(name)
    }
    fn create(&self, name: &str, len: u64) -> io::Result<Self::File> {
        (**self).create(name, len)
    }
    fn len(&self, file: &Self::File) -> io::Result<u64> {
        (**self).len(file)
    }
    fn read_at(&self, file: &Self::File, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        (**self).read_at(file, offset, buf)
    }
    fn write_at(&self, file: &Self::File, offset: u64, buf: &[u8]) -> io::Result<()> {
        (**self).write_at(file, offset, buf)
    }
    fn sync(&self, file: &Self::File) -> io::Result<()> {
        (**self).sync(file)
    }
    fn sync_dir(&self) -> io::Result<()> {
        (**self).sync_dir()
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        (**self).rename(from, to)
    }
    fn extend(&self, file: &Self::File, len: u64) -> io::Result<()> {
        (**self).extend(file, len)
    }
    fn available(&self) -> io::Result<u64> {
        (**self).available()
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        (**self).remove(name)
    }
    fn whole_name(&self, name: &str) -> String {
        (**self).whole_name(name)
    }
}
