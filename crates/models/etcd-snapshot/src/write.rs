//! Makes a snapshot from the present keys and leases.
//!
//! The result looks like that of an etcd which was compacted at its newest revision. It names no storage version,
//! like the files of 3.4 and 3.5: later releases upgrade such a file, but refuse one that is newer than they are.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use prost::Message;
use quorate_model_etcd::messages::etcd::KeyValue;
use ring::digest;

use crate::CHECKSUM_BYTES;
use crate::bolt::RECORD_BYTES_MAX;
use crate::bolt::write::{Builder, Tree};
use crate::schema::{self, Change, StoredLease};
use crate::sort::{Sorted, Sorter, in_temporary};

/// Collects keys and leases for a snapshot.
pub struct Writer {
    temporary: PathBuf,
    leases: Sorter,
    pairs: Sorter,
    /// Counts the pairs, which gives each a position of its own within its revision.
    added: i64,
    newest_revision: i64,
}

impl Writer {
    /// Starts an empty snapshot, with anonymous files in the directory `temporary`.
    pub fn new(temporary: &Path) -> Self {
        Self {
            temporary: temporary.to_owned(),
            leases: Sorter::new(temporary),
            pairs: Sorter::new(temporary),
            added: 0,
            newest_revision: 0,
        }
    }

    /// Adds a lease with the TTL in seconds that it was granted. Leases may come in any order.
    ///
    /// When it starts, etcd 3.4 overlooks leases whose ID is negative or `i64::MAX`, also in its own files.
    pub fn add_lease(&mut self, id: i64, ttl: i64) -> io::Result<()> {
        if id == 0 {
            return Err(invalid("a lease cannot have the ID 0".into()));
        }
        self.leases
            .add(&id.to_be_bytes(), &StoredLease { id, ttl }.encode_to_vec())
    }

    /// Adds a key. Keys may come in any order, and the caller must add each only once.
    pub fn add_pair(&mut self, pair: &KeyValue) -> io::Result<()> {
        let change = Change {
            revision: pair.mod_revision,
            position: self.added,
            is_delete: false,
        }
        .encode();
        if !schema::is_possible(pair) || (change.len() + pair.encoded_len()) as u64 > RECORD_BYTES_MAX {
            return Err(invalid(format!(
                "a snapshot cannot hold a key of {} bytes with a value of {} bytes, created in revision {}, \
                 modified in revision {} and at version {}",
                pair.key.len(),
                pair.value.len(),
                pair.create_revision,
                pair.mod_revision,
                pair.version
            )));
        }
        self.added += 1;
        self.newest_revision = self.newest_revision.max(pair.mod_revision);
        self.pairs.add(&change, &pair.encode_to_vec())
    }

    /// Builds the snapshot in a temporary file. An etcd that is restored from it is at `revision`, which must be
    /// at least 1 and at least that of every key.
    pub fn finish(self, revision: i64) -> io::Result<Contents> {
        let least = self.newest_revision.max(1);
        if revision < least {
            return Err(invalid(format!(
                "the snapshot's revision is {revision}, but must be at least {least}"
            )));
        }
        // `etcdutl` takes the revision from the last change, for `snapshot status` and `--bump-revision`. If no key
        // has that revision, a delete of the empty key stands in. No client can read or watch that key.
        let last_change = (self.newest_revision < revision).then_some(Change {
            revision,
            position: 0,
            is_delete: true,
        });
        let (leases, pairs) = (self.leases.finish()?, self.pairs.finish()?);
        let (file, database_bytes) = tempfile::tempfile_in(&self.temporary)
            .and_then(|file| build(file, &leases, &pairs, last_change, revision))
            .map_err(|error| match error.raw_os_error() {
                Some(_) => in_temporary(&self.temporary, &error),
                None => error,
            })?;
        Ok(Contents {
            database: file.take(database_bytes),
            database_bytes,
            hash: digest::Context::new(&digest::SHA256),
            checksum: None,
        })
    }
}

fn build(
    file: File,
    leases: &Sorted,
    pairs: &Sorted,
    last_change: Option<Change>,
    revision: i64,
) -> io::Result<(File, u64)> {
    let mut database = Builder::new(file)?;
    database.bucket(schema::KEYS, |tree| {
        put_all(tree, pairs)?;
        last_change.map_or(Ok(()), |change| tree.put(&change.encode(), &[]))
    })?;
    database.bucket(schema::LEASES, |tree| put_all(tree, leases))?;
    database.bucket(schema::META, |tree| {
        let compacted = Change {
            revision,
            position: 0,
            is_delete: false,
        }
        .encode();
        schema::COMPACTIONS
            .iter()
            .try_for_each(|key| tree.put(key.as_bytes(), &compacted))
    })?;
    // Some of etcd's tools expect every bucket that a server creates.
    for name in [schema::AUTH, schema::USERS, schema::ROLES]
        .into_iter()
        .chain(schema::CLUSTER_BUCKETS)
    {
        database.bucket(name, |_| Ok(()))?;
    }
    database.finish()
}

fn put_all(tree: &mut Tree<'_>, sorted: &Sorted) -> io::Result<()> {
    sorted
        .records()
        .try_for_each(|record| record.and_then(|(key, value)| tree.put(&key, &value)))
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

/// The bytes of a finished snapshot: the database, and then its SHA-256. No read returns bytes of both.
pub struct Contents {
    database: io::Take<File>,
    database_bytes: u64,
    hash: digest::Context,
    /// Is set once the whole database has been read.
    checksum: Option<io::Cursor<digest::Digest>>,
}

impl Contents {
    /// The length of the whole snapshot, with its checksum.
    pub fn length(&self) -> u64 {
        self.database_bytes + CHECKSUM_BYTES
    }
}

impl Read for Contents {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.database.limit() == 0 {
            return self
                .checksum
                .get_or_insert_with(|| io::Cursor::new(self.hash.clone().finish()))
                .read(buffer);
        }
        let count = self.database.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}
