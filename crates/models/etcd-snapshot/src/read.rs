//! Reads the present state out of a snapshot.
//!
//! etcd stores changes in the order of their revisions. One pass checks them all and sorts them by key, so that
//! the last change of each key remains. That also gives the right result if a compaction was under way, because
//! etcd removes old changes oldest first. The snapshot's file is not needed after this pass.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use quorate_model_etcd::messages::etcd::{KeyValue, Permission};
use ring::digest;

use crate::bolt::read::{Database, Record};
use crate::schema::{self, Change, StoredLease, StoredRole, StoredUser};
use crate::sort::{Sorted, Sorter, in_temporary};
use crate::{CHECKSUM_BYTES, Error, is_snapshot};

/// A database is a multiple of this long. etcd's tools recognize a checksum by the remainder, too.
const SECTOR_BYTES: u64 = 512;
/// Users and roles are kept in memory, so their records are limited. This is enough for 100,000 users.
const AUTH_BYTES_MAX: usize = 16 << 20;

/// The users and roles in a snapshot. Bytes of names that are not UTF-8 are replaced by U+FFFD.
#[derive(Default, Clone, Debug, PartialEq)]
pub struct Auth {
    /// Whether clients had to authenticate.
    pub is_enabled: bool,
    /// The users, ordered by name.
    pub users: Vec<User>,
    /// The roles, ordered by name.
    pub roles: Vec<Role>,
}

/// One of etcd's users.
#[derive(Clone, Debug, PartialEq)]
pub struct User {
    /// The user's name.
    pub name: String,
    /// The names of the user's roles.
    pub roles: Vec<String>,
    /// Is false for a user who can only authenticate with a certificate.
    pub has_password: bool,
}

/// One of etcd's roles.
#[derive(Clone, Debug, PartialEq)]
pub struct Role {
    /// The role's name.
    pub name: String,
    /// The ranges of keys that the role may read or write.
    pub permissions: Vec<Permission>,
}

/// The checked contents of a snapshot.
pub struct Snapshot {
    /// The revision that etcd would show after it was restored from the snapshot.
    pub revision: i64,
    /// The users and roles.
    pub auth: Auth,
    has_checksum: bool,
    leases: Sorted,
    /// Maps each key to its last `KeyValue`, or to nothing if it was deleted.
    pairs: Sorted,
}

impl Snapshot {
    /// Reads a file that `etcdctl snapshot save` wrote, or a copy of a member's `member/snap/db`.
    ///
    /// The whole file is checked, so that only I/O can fail later. The keys that begin with `prefix`, and all
    /// leases, are kept in anonymous files in the directory `temporary`.
    pub fn open(path: &Path, prefix: &[u8], temporary: &Path) -> Result<Self, Error> {
        let file = open_seekable(path, temporary)?;
        let length = file.metadata()?.len();
        let (mut database, has_checksum) = open_database(&file, length)?;
        let buckets = database.buckets()?;
        let has_bucket = |wanted: &str| buckets.iter().any(|(name, _)| name == wanted.as_bytes());
        if !has_bucket(schema::KEYS) || !has_bucket(schema::META) {
            return Err(Error::NotASnapshot("a bbolt database without etcd's buckets"));
        }
        let mut state = State {
            prefix,
            revision: 1,
            auth: Auth::default(),
            auth_bytes: 0,
            leases: Sorter::new(temporary),
            pairs: Sorter::new(temporary),
        };
        for (name, bucket) in buckets {
            let name = String::from_utf8_lossy(&name);
            database.walk(bucket, |record| state.add(&name, record))?;
        }
        let State {
            revision,
            auth,
            leases,
            pairs,
            ..
        } = state;
        Ok(Self {
            revision,
            auth,
            has_checksum,
            leases: leases.finish()?,
            pairs: pairs.finish()?,
        })
    }

    /// Yields the ID of each lease, and the TTL in seconds that it was granted. Each call starts anew.
    pub fn leases(&mut self) -> impl Iterator<Item = Result<(i64, i64), Error>> {
        self.leases.records().map(|record| {
            let lease = StoredLease::decode(record?.1).map_err(io::Error::other)?;
            Ok((lease.id, lease.ttl))
        })
    }

    /// Yields the newest version of each key that is not deleted, in ascending order. Each call starts anew.
    pub fn pairs(&mut self) -> impl Iterator<Item = Result<KeyValue, Error>> {
        self.pairs
            .records()
            .filter(|record| !matches!(record, Ok((_, value)) if value.is_empty()))
            .map(|record| Ok(KeyValue::decode(record?.1).map_err(io::Error::other)?))
    }

    /// Tells whether the file ended in a checksum. Without one, damage inside a key or value goes unnoticed.
    pub fn has_checksum(&self) -> bool {
        self.has_checksum
    }
}

/// What the records so far amount to.
struct State<'a> {
    prefix: &'a [u8],
    revision: i64,
    auth: Auth,
    auth_bytes: usize,
    leases: Sorter,
    pairs: Sorter,
}

impl State<'_> {
    fn add(&mut self, bucket: &str, record: Record) -> Result<(), Error> {
        let Record {
            key,
            value,
            is_bucket,
            ..
        } = record;
        let invalid = || {
            let key = key[..key.len().min(40)].escape_ascii();
            Error::Damaged(format!(
                "the record \"{key}\" in the bucket {bucket:?} is not valid"
            ))
        };
        match bucket {
            schema::KEYS | schema::LEASES | schema::USERS | schema::ROLES if is_bucket => {
                return Err(invalid());
            }
            schema::KEYS => {
                let change = Change::decode(&key).ok_or_else(invalid)?;
                self.revision = self.revision.max(change.revision);
                // An empty record only carries a revision. `--bump-revision` adds one, and so does our writer.
                if value.is_empty() {
                    return Ok(());
                }
                let pair = KeyValue::decode(value.clone()).map_err(|_| invalid())?;
                let is_valid = match change.is_delete {
                    true => !pair.key.is_empty(),
                    false => schema::is_possible(&pair) && pair.mod_revision == change.revision,
                };
                if !is_valid {
                    return Err(invalid());
                }
                if pair.key.starts_with(self.prefix) {
                    self.pairs
                        .add(&pair.key, if change.is_delete { &[] } else { &value })?;
                }
            }
            schema::LEASES => {
                let lease = StoredLease::decode(&*value).map_err(|_| invalid())?;
                if lease.id == 0 || *key != lease.id.to_be_bytes() {
                    return Err(invalid());
                }
                self.leases.add(&key, &value)?;
            }
            // A compaction may have removed the last changes, if they were deletes.
            schema::META if schema::COMPACTIONS.iter().any(|name| key == name) => {
                self.revision = self
                    .revision
                    .max(Change::decode(&value).ok_or_else(invalid)?.revision);
            }
            schema::AUTH if key == schema::AUTH_ENABLED => self.auth.is_enabled = *value == [1],
            schema::USERS => {
                self.count_auth_bytes(&value)?;
                let user = StoredUser::decode(value)
                    .ok()
                    .filter(|user| user.name == key)
                    .ok_or_else(invalid)?;
                let is_passwordless = user.options.is_some_and(|options| options.no_password);
                self.auth.users.push(User {
                    name: text(&user.name),
                    roles: user.roles.iter().map(text).collect(),
                    has_password: !is_passwordless && !user.password_hash.is_empty(),
                });
            }
            schema::ROLES => {
                self.count_auth_bytes(&value)?;
                // Decoding from a slice copies, so that the permissions do not keep whole pages in memory.
                let role = StoredRole::decode(&*value)
                    .ok()
                    .filter(|role| role.name == key)
                    .ok_or_else(invalid)?;
                self.auth.roles.push(Role {
                    name: text(&role.name),
                    permissions: role.permissions,
                });
            }
            _ => {}
        }
        Ok(())
    }

    fn count_auth_bytes(&mut self, record: &[u8]) -> Result<(), Error> {
        self.auth_bytes += record.len();
        if self.auth_bytes > AUTH_BYTES_MAX {
            let limit = AUTH_BYTES_MAX >> 20;
            return Err(Error::Unsupported(format!(
                "its users and roles take more than {limit} MiB"
            )));
        }
        Ok(())
    }
}

fn text(name: &Bytes) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// The pages are read in any order, so what comes through a pipe is copied to a temporary file first.
fn open_seekable(path: &Path, temporary: &Path) -> Result<File, Error> {
    let mut file = File::open(path)?;
    let kind = file.metadata()?.file_type();
    if kind.is_dir() {
        return Err(Error::NotASnapshot(
            "a directory (a member keeps its database in member/snap/db)",
        ));
    } else if kind.is_file() {
        return Ok(file);
    }
    // A source of other bytes may never end.
    let mut first_bytes = Vec::new();
    file.by_ref().take(SECTOR_BYTES).read_to_end(&mut first_bytes)?;
    if !is_snapshot(&first_bytes) {
        return Err(recognize(&first_bytes).unwrap_or(Error::NotASnapshot("a file of an unknown kind")));
    }
    let mut copy = tempfile::tempfile_in(temporary).map_err(|error| in_temporary(temporary, &error))?;
    io::copy(&mut first_bytes.chain(file), &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

/// Checks the file's kind, length and checksum, and tells whether it has a checksum.
fn open_database(file: &File, length: u64) -> Result<(Database<'_>, bool), Error> {
    let mut first_bytes = Vec::new();
    file.take(SECTOR_BYTES).read_to_end(&mut first_bytes)?;
    let is_bolt = is_snapshot(&first_bytes);
    if !is_bolt && let Some(error) = recognize(&first_bytes) {
        return Err(error);
    }
    let Some(database) = Database::open(file, length)? else {
        return Err(match is_bolt {
            true if length < SECTOR_BYTES => Error::Truncated {
                found: length,
                needed: SECTOR_BYTES,
            },
            true => Error::Damaged("neither of its two meta pages is intact".into()),
            false => Error::NotASnapshot("a file of an unknown kind"),
        });
    };
    let needed = database.bytes() + CHECKSUM_BYTES;
    match length % SECTOR_BYTES {
        0 => Ok((database, false)),
        CHECKSUM_BYTES => verify_checksum(file, length - CHECKSUM_BYTES).map(|()| (database, true)),
        _ if length < needed => Err(Error::Truncated {
            found: length,
            needed,
        }),
        _ => Err(Error::Damaged(
            "its last page is followed by bytes that are not a checksum".into(),
        )),
    }
}

/// Names the kinds of files that are likely to be mistaken for a snapshot.
fn recognize(first_bytes: &[u8]) -> Option<Error> {
    const PACKED: [(&str, usize, &[u8]); 7] = [
        ("gzip", 0, b"\x1f\x8b"),
        ("zip", 0, b"PK\x03\x04"),
        ("zstd", 0, b"\x28\xb5\x2f\xfd"),
        ("xz", 0, b"\xfd7zXZ\0"),
        ("bzip2", 0, b"BZh"),
        ("lz4", 0, b"\x04\x22\x4d\x18"),
        ("tar", 257, b"ustar"),
    ];
    for (format, offset, magic) in PACKED {
        if first_bytes
            .get(offset..)
            .is_some_and(|rest| rest.starts_with(magic))
        {
            return Some(Error::Packed(format));
        }
    }
    Some(Error::NotASnapshot(if first_bytes.is_empty() {
        "an empty file"
    } else if is_v2_snapshot(first_bytes) {
        "a .snap file, which holds etcd's old v2 store and none of its v3 keys"
    } else if first_bytes
        .iter()
        .all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace())
    {
        "a text file"
    } else {
        return None;
    }))
}

/// A `.snap` file is a protocol buffer with a CRC in field 1, and in field 2 another that begins with field 1.
fn is_v2_snapshot(first_bytes: &[u8]) -> bool {
    fn skip_field(tag: u8, bytes: &[u8]) -> Option<&[u8]> {
        let mut rest = bytes.strip_prefix(&[tag])?;
        prost::encoding::decode_varint(&mut rest).ok()?;
        Some(rest)
    }
    [0x08, 0x12, 0x0a]
        .into_iter()
        .try_fold(first_bytes, |rest, tag| skip_field(tag, rest))
        .is_some()
}

/// Compares the SHA-256 of the first `bytes` of the file with what follows them.
fn verify_checksum(file: &File, bytes: u64) -> Result<(), Error> {
    const STEP_BYTES: usize = 256 << 10;
    let mut hash = digest::Context::new(&digest::SHA256);
    let mut buffer = vec![0; STEP_BYTES];
    for offset in (0..bytes).step_by(STEP_BYTES) {
        let part = &mut buffer[..(bytes - offset).min(STEP_BYTES as u64) as usize];
        file.read_exact_at(part, offset)?;
        hash.update(part);
    }
    let mut stored = [0; CHECKSUM_BYTES as usize];
    file.read_exact_at(&mut stored, bytes)?;
    if hash.finish().as_ref() == stored {
        Ok(())
    } else {
        Err(Error::Checksum)
    }
}
