//! The names and bytes of an archive's objects, as `docs/internals/formats-archive.md` draws them.
//!
//! *Pieces* are numbered, and hold the shards' snapshots (*bases*) and log entries. A *checkpoint* marks pieces that
//! have a base of every shard, where a restore can begin.
//!
//! Every object is a magic number, a version, a kind, a body and a checksum. Pieces and checkpoints name their cluster
//! and their number, so one that was copied from elsewhere counts as damaged.

use bytes::{Buf as _, BufMut as _, Bytes};
use quorate_storage::ClusterId;
use xxhash_rust::xxh3::xxh3_64;

use crate::Error;

/// The size at which a writer should begin another piece.
pub const PIECE_BYTES: usize = 8 << 20;
/// The limit of a piece's contents. It leaves room for the largest log entry.
const CONTENTS_BYTES_MAX: usize = 3 << 29;
const _: () = assert!(PIECE_BYTES + quorate_proto::limits::DEFAULT.message <= CONTENTS_BYTES_MAX);
/// No valid object is larger, even if compression has made it grow.
pub(crate) const OBJECT_BYTES_MAX: u64 = 2 << 30;
/// LZ4 cannot compress by a larger factor.
const COMPRESSION_MAX: usize = 255;

const MAGIC: &[u8] = b"QRTA";
const VERSION: u8 = 1;
/// The version of a piece that has [`Settings`].
const WITH_SETTINGS: u8 = 2;
const CHECKSUM_BYTES: usize = 8;

/// The bits of a piece's flags.
const HAS_USERS: u64 = 1;
const SINGLE_MODE: u64 = 2;
const CLOCKS_DIFFER: u64 = 4;
const TRACKED: u64 = 8;
/// Stands for a number of changes that is not known.
const UNKNOWN: u64 = u64::MAX;

/// The object that says whose archive this is.
pub(crate) const IDENTITY: &str = "identity";
/// The folder of the checkpoints.
pub(crate) const CHECKPOINTS: &str = "checkpoints";
/// The folder that has the last time before each suspected rebuild of the cluster.
pub(crate) const REBUILDS: &str = "rebuilds";
/// The folder of the folders of pieces.
pub(crate) const PIECES: &str = "pieces";
/// With a folder for each thousand pieces, two short listings find the newest.
pub(crate) const FOLDER_PIECES: u64 = 1000;

#[derive(Clone, Copy)]
enum Kind {
    Identity = 1,
    Piece = 2,
    Checkpoint = 3,
    Rebuild = 4,
}

/// What one append has added to an archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    /// Counted from 1, without gaps.
    pub number: u64,
    /// The cluster's time up to which all shards are archived with this piece. It is 0 until the first bases are
    /// whole, and falls only after a checkpoint that was taken with a corrected clock.
    pub time_ms: u64,
    /// Parts of bases and log entries, in order.
    pub records: Vec<Bytes>,
    /// What the archiver needs to resume after this piece.
    pub state: Bytes,
}

/// How an archive was written. Each piece has them, so they are replaced atomically and are never pruned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How far back times stay restorable.
    pub retention_ms: u64,
    /// The time that the writer was told to leave between two pieces, or 0.
    pub interval_ms: u64,
    /// Whether the users are archived.
    pub has_users: bool,
    /// Whether the cluster was in single mode, in which Redis clients number the databases differently.
    pub is_single_mode: bool,
}

/// The header fields by which a piece continues the one before it, and those that describe its writer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Link {
    /// A random number of the writer, so that no two writers make the same bytes.
    pub(crate) writer: u64,
    /// The checksum of the piece before; 0 if there is none, or the writer could not read it.
    pub(crate) previous: u64,
    /// The sum of [`Stored::weight`] over all earlier pieces.
    pub(crate) offset: u64,
    /// The writer's clock.
    pub(crate) written_ms: u64,
    /// The writer has stopped in good order with this piece.
    pub(crate) is_closing: bool,
    /// `None` in version 1, which also lacks the fields below.
    pub(crate) settings: Option<Settings>,
    /// The writer's clock disagreed with that of some shard's leader.
    pub(crate) clocks_differ: bool,
    /// The cluster's number of changes to the users when they were last dumped.
    pub(crate) user_changes: Option<u64>,
    /// The random number by which the cluster knows the archive; 0 in version 1.
    pub(crate) archive_id: u64,
    /// The cluster was seen to know the archive by that number.
    pub(crate) is_tracked: bool,
}

/// A piece with all that its object says about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stored {
    pub(crate) piece: Piece,
    pub(crate) link: Link,
    pub(crate) checksum: u64,
    /// The size of the object.
    pub(crate) bytes: u64,
}

/// A place at which a restore can begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    /// The piece at which to begin.
    pub first: u64,
    /// The piece with which every shard has a whole base.
    pub whole: u64,
    /// The earliest time that can be restored from here.
    pub from_ms: u64,
    /// The size of the pieces `first..=whole`, each counted as at least 4 KiB.
    pub bytes: u64,
    /// [`Link::offset`] of the piece after `whole`.
    pub(crate) end_offset: u64,
}

pub(crate) fn folder_name(folder: u64) -> String {
    format!("{PIECES}/{folder:09}")
}

pub(crate) fn piece_name(number: u64) -> String {
    format!(
        "{}/{:03}",
        folder_name(number / FOLDER_PIECES),
        number % FOLDER_PIECES
    )
}

pub(crate) fn checkpoint_name(first: u64) -> String {
    format!("{CHECKPOINTS}/{first:012}")
}

pub(crate) fn rebuild_name(last_ms: u64) -> String {
    format!("{REBUILDS}/{last_ms:015}")
}

pub(crate) fn encode_rebuild(cluster: ClusterId) -> Bytes {
    seal(begin(VERSION, Kind::Rebuild, cluster, &[])).0
}

pub(crate) fn encode_identity(cluster: ClusterId) -> Bytes {
    seal(begin(VERSION, Kind::Identity, cluster, &[])).0
}

pub(crate) fn decode_identity(object: &Bytes) -> Result<ClusterId, Error> {
    let body = Body::open(IDENTITY, Kind::Identity, object)?;
    body.end().map(|()| body.cluster)
}

impl Checkpoint {
    pub(crate) fn encode(&self, cluster: ClusterId) -> Bytes {
        let fields = [self.first, self.whole, self.from_ms, self.bytes, self.end_offset];
        seal(begin(VERSION, Kind::Checkpoint, cluster, &fields)).0
    }

    pub(crate) fn decode(cluster: ClusterId, first: u64, object: &Bytes) -> Result<Self, Error> {
        let name = checkpoint_name(first);
        let mut body = Body::open(&name, Kind::Checkpoint, object)?;
        body.expect_place(cluster, first)?;
        let checkpoint = Self {
            first,
            whole: body.number()?,
            from_ms: body.number()?,
            bytes: body.number()?,
            end_offset: body.number()?,
        };
        if !(first..u64::MAX / 2).contains(&checkpoint.whole) {
            return Err(body.damaged("its last piece is impossible"));
        }
        body.end().map(|()| checkpoint)
    }
}

impl Stored {
    /// The object's size, but at least a disk block, because even the smallest object costs a request to read.
    pub(crate) fn weight(&self) -> u64 {
        self.bytes.max(4096)
    }

    /// Returns the piece as it is stored, and its object.
    pub(crate) fn encode(cluster: ClusterId, piece: Piece, link: Link) -> Result<(Self, Bytes), Error> {
        let parts = || std::iter::once(&piece.state).chain(&piece.records);
        let bytes = parts().map(|part| 4 + part.len()).sum();
        if bytes > CONTENTS_BYTES_MAX {
            return Err(Error::TooLarge { bytes });
        }
        let mut contents = Vec::with_capacity(bytes);
        for part in parts() {
            contents.put_u32_le(part.len() as u32);
            contents.put_slice(part);
        }
        let mut fields = vec![
            piece.number,
            piece.time_ms,
            link.writer,
            link.previous,
            link.offset,
            link.written_ms,
            link.is_closing.into(),
        ];
        if let Some(settings) = link.settings {
            let flag = |is_set, bit| if is_set { bit } else { 0 };
            let flags = flag(settings.has_users, HAS_USERS)
                | flag(settings.is_single_mode, SINGLE_MODE)
                | flag(link.clocks_differ, CLOCKS_DIFFER)
                | flag(link.is_tracked, TRACKED);
            let user_changes = link.user_changes.unwrap_or(UNKNOWN);
            fields.extend([
                flags,
                settings.retention_ms,
                settings.interval_ms,
                user_changes,
                link.archive_id,
            ]);
        }
        fields.push(bytes as u64);
        let version = link.settings.map_or(VERSION, |_| WITH_SETTINGS);
        let mut object = begin(version, Kind::Piece, cluster, &fields);
        object.put_slice(&lz4_flex::block::compress(&contents));
        let (object, checksum) = seal(object);
        let stored = Self {
            piece,
            link,
            checksum,
            bytes: object.len() as u64,
        };
        Ok((stored, object))
    }

    pub(crate) fn decode(cluster: ClusterId, number: u64, object: &Bytes) -> Result<Self, Error> {
        let name = piece_name(number);
        let mut body = Body::open(&name, Kind::Piece, object)?;
        body.expect_place(cluster, number)?;
        let time_ms = body.number()?;
        let mut link = Link {
            writer: body.number()?,
            previous: body.number()?,
            offset: body.number()?,
            written_ms: body.number()?,
            is_closing: body.number()? != 0,
            ..Link::default()
        };
        if body.version == WITH_SETTINGS {
            let flags = body.number()?;
            link.settings = Some(Settings {
                retention_ms: body.number()?,
                interval_ms: body.number()?,
                has_users: flags & HAS_USERS != 0,
                is_single_mode: flags & SINGLE_MODE != 0,
            });
            link.clocks_differ = flags & CLOCKS_DIFFER != 0;
            link.is_tracked = flags & TRACKED != 0;
            link.user_changes = Some(body.number()?).filter(|changes| *changes != UNKNOWN);
            link.archive_id = body.number()?;
        }
        body.decompress()?;
        let state = body.part()?;
        let mut records = Vec::new();
        while !body.rest.is_empty() {
            records.push(body.part()?);
        }
        Ok(Self {
            piece: Piece {
                number,
                time_ms,
                records,
                state,
            },
            link,
            checksum: body.checksum,
            bytes: object.len() as u64,
        })
    }
}

fn begin(version: u8, kind: Kind, cluster: ClusterId, fields: &[u64]) -> Vec<u8> {
    let mut object = [MAGIC, &[version, kind as u8]].concat();
    object.put_u128_le(cluster.0);
    fields.iter().for_each(|&field| object.put_u64_le(field));
    object
}

/// Appends the checksum, and also returns it.
pub(crate) fn seal(mut object: Vec<u8>) -> (Bytes, u64) {
    let checksum = xxh3_64(&object);
    object.put_u64_le(checksum);
    (object.into(), checksum)
}

/// The unread part of an object whose checksum is right.
struct Body<'a> {
    name: &'a str,
    version: u8,
    cluster: ClusterId,
    checksum: u64,
    rest: Bytes,
}

impl<'a> Body<'a> {
    fn open(name: &'a str, kind: Kind, object: &Bytes) -> Result<Self, Error> {
        let mut body = Self {
            name,
            version: 0,
            cluster: ClusterId::default(),
            checksum: 0,
            rest: object.clone(),
        };
        if body.take(MAGIC.len())? != MAGIC {
            return Err(body.damaged("it is not an object of an archive"));
        }
        let mut checksum = body
            .rest
            .split_off(body.rest.len().saturating_sub(CHECKSUM_BYTES));
        body.checksum = xxh3_64(&object[..object.len() - checksum.len()]);
        if checksum.try_get_u64_le().ok() != Some(body.checksum) {
            return Err(body.damaged("its checksum is wrong"));
        }
        let version = body.take(1)?.get_u8();
        body.version = version;
        if !(VERSION..=WITH_SETTINGS).contains(&version) {
            let name = name.to_owned();
            return Err(Error::Version { name, version });
        }
        if body.take(1)?.get_u8() != kind as u8 {
            return Err(body.damaged("it is another kind of object"));
        }
        body.cluster = ClusterId(body.take(16)?.get_u128_le());
        Ok(body)
    }

    fn expect_place(&mut self, cluster: ClusterId, number: u64) -> Result<(), Error> {
        if self.cluster != cluster {
            return Err(self.damaged("it belongs to another cluster"));
        }
        if self.number()? != number {
            return Err(self.damaged("it was written under another name"));
        }
        Ok(())
    }

    /// Replaces the rest, a length and an LZ4 block, by the block's contents.
    fn decompress(&mut self) -> Result<(), Error> {
        let bytes = self.number()?;
        if bytes > CONTENTS_BYTES_MAX.min(self.rest.len().saturating_mul(COMPRESSION_MAX)) as u64 {
            return Err(self.damaged("its length is impossible"));
        }
        let mut contents = vec![0; bytes as usize];
        if lz4_flex::block::decompress_into(&self.rest, &mut contents).ok() != Some(contents.len()) {
            return Err(self.damaged("it cannot be decompressed"));
        }
        self.rest = contents.into();
        Ok(())
    }

    fn take(&mut self, bytes: usize) -> Result<Bytes, Error> {
        if bytes > self.rest.len() {
            return Err(self.damaged("it is cut short"));
        }
        Ok(self.rest.split_to(bytes))
    }

    fn number(&mut self) -> Result<u64, Error> {
        Ok(self.take(8)?.get_u64_le())
    }

    fn part(&mut self) -> Result<Bytes, Error> {
        let bytes = self.take(4)?.get_u32_le();
        self.take(bytes as usize)
    }

    fn end(&self) -> Result<(), Error> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(self.damaged("it is too long"))
        }
    }

    fn damaged(&self, problem: &'static str) -> Error {
        let name = self.name.to_owned();
        Error::Damaged { name, problem }
    }
}
