//! A namespace within a directory, so that the Raft logs of several workers can share it.

use std::io;
use std::sync::Arc;

use super::Disk;

/// A view of another disk that shows only the files whose names have a prefix, with the prefix removed.
#[derive(Debug)]
pub struct PrefixedDisk<D> {
    disk: Arc<D>,
    prefix: String,
}

impl<D> PrefixedDisk<D> {
    /// Creates the view. An empty prefix selects all files.
    pub fn new(disk: Arc<D>, prefix: &str) -> Self {
        Self {
            disk,
            prefix: prefix.to_owned(),
        }
    }
}

impl<D: Disk> Disk for PrefixedDisk<D> {
    type File = D::File;

    fn list(&self) -> io::Result<Vec<String>> {
        let all = self.disk.list()?;
        let own = all.iter().filter_map(|name| name.strip_prefix(&self.prefix));
        Ok(own.map(str::to_owned).collect())
    }

    fn open(&self, name: &str) -> io::Result<Self::File> {
        self.disk.open(&self.whole_name(name))
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Self::File> {
        self.disk.create(&self.whole_name(name), len)
    }

    fn extend(&self, file: &Self::File, len: u64) -> io::Result<()> {
        self.disk.extend(file, len)
    }

    fn len(&self, file: &Self::File) -> io::Result<u64> {
        self.disk.len(file)
    }

    fn read_at(&self, file: &Self::File, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.disk.read_at(file, offset, buf)
    }

    fn write_at(&self, file: &Self::File, offset: u64, buf: &[u8]) -> io::Result<()> {
        self.disk.write_at(file, offset, buf)
    }

    fn sync(&self, file: &Self::File) -> io::Result<()> {
        self.disk.sync(file)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(&self.whole_name(from), &self.whole_name(to))
    }

    fn available(&self) -> io::Result<u64> {
        self.disk.available()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(&self.whole_name(name))
    }

    fn whole_name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}
