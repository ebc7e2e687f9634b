//! Writes and reads the backup file format: a header, and frames with chained checksums.
//! `docs/internals/formats-backup.md` has the layout.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use quorate_model_redis::backup::{self, Definition, DryRun};
use quorate_model_redis::commands::dump::libraries;
use quorate_proto::ordered::OrderedPiece;
use quorate_proto::{BACKUP_MAGIC as MAGIC, Moment, Record, decode_moment, encode_moment, limits};
use quorate_request::KeySpace;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::contents::{Contents, Sum};
use super::ordered::Tally;
use super::report::Report;

/// The version of a backup with nothing but keys.
const ONLY_KEYS: u32 = 1;
/// Flags that are added to `ONLY_KEYS` for each optional section before the first shard.
const WITH_USERS: u32 = 1;
const WITH_FUNCTIONS: u32 = 2;
const WITH_ORDERED: u32 = 4;
/// The ordered keys (those of the key spaces beside Redis's) include etcd's.
const WITH_ETCD: u32 = 8;
/// The newest that this build reads.
const VERSION: u32 = ONLY_KEYS + WITH_USERS + WITH_FUNCTIONS + WITH_ORDERED + WITH_ETCD;

/// Added to the version in a file that has expiry times (*deadlines*) of hash fields, so that older builds refuse it at
/// once. That is known only at the end, so checksums do not depend on it.
const FIELD_DEADLINES: u32 = 100;
/// Added instead in a file that has documents or Bloom filters.
const MODULE_TYPES: u32 = 200;
/// Added instead in a file that has search indexes.
const INDEXES: u32 = 300;

const SHARD: u8 = 1;
const PAGE: u8 = 2;
const END: u8 = 3;
const USERS: u8 = 4;
const FUNCTIONS: u8 = 5;
const ORDERED: u8 = 6;
const INDEX: u8 = 7;

/// The size of a frame's header: its kind and length.
const HEAD_BYTES: usize = 5;
/// The largest frame body: a page with the longest element that a shard may hold.
const BODY_BYTES_MAX: u64 = limits::DEFAULT.backup_page as u64;

/// Why a backup is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "not a backup of Quorate; if it is compressed or encrypted, pipe it through what undoes that. For a snapshot of etcd, use `quorate import`"
    )]
    Foreign,
    #[error("the backup has format {0}, and this build reads up to {VERSION}; use a newer quorate")]
    Newer(u32),
    #[error("the backup is cut short: it ends after {0} bytes")]
    CutShort(u64),
    #[error("the backup is damaged in the frame at byte {at}: {why}")]
    Damaged { at: u64, why: String },
    #[error(
        "the backup was taken during a following import, whose deadlines can be corrected only if that is known from the \
         start; save it as a file, and restore that"
    )]
    PipedImport,
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Writes frames. The checksum of each depends on that of the one before, so none can be left out, repeated or moved.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writer {
    checksum: u64,
    /// Bytes written.
    pub(super) bytes: u64,
}

impl Writer {
    pub(super) fn begin(
        out: &mut impl Write,
        users: Option<&[u8]>,
        functions: Option<&[u8]>,
        ordered: &[KeySpace],
    ) -> io::Result<Self> {
        let version = ONLY_KEYS
            + users.map_or(0, |_| WITH_USERS)
            + functions.map_or(0, |_| WITH_FUNCTIONS)
            + ordered.first().map_or(0, |_| WITH_ORDERED)
            + if ordered.contains(&KeySpace::Etcd) {
                WITH_ETCD
            } else {
                0
            };
        out.write_all(MAGIC)?;
        out.write_all(&version.to_le_bytes())?;
        let mut writer = Self {
            checksum: version.into(),
            bytes: (MAGIC.len() + size_of::<u32>()) as u64,
        };
        if let Some(users) = users {
            writer.frame(out, USERS, users)?;
        }
        if let Some(functions) = functions {
            writer.frame(out, FUNCTIONS, functions)?;
        }
        Ok(writer)
    }

    pub(super) fn ordered(&mut self, out: &mut impl Write, piece: &[u8]) -> io::Result<()> {
        self.frame(out, ORDERED, piece)
    }

    pub(super) fn shard(&mut self, out: &mut impl Write, moment: &Moment) -> io::Result<()> {
        let mut body = Vec::new();
        encode_moment(&mut body, moment);
        self.frame(out, SHARD, &body)
    }

    pub(super) fn page(&mut self, out: &mut impl Write, records: &[u8]) -> io::Result<()> {
        self.frame(out, PAGE, records)
    }

    pub(super) fn index(&mut self, out: &mut impl Write, index: &Definition) -> io::Result<()> {
        self.frame(out, INDEX, &backup::encode_index(index))
    }

    pub(super) fn end(&mut self, out: &mut impl Write, sum: Sum) -> io::Result<()> {
        self.frame(out, END, &end_of(sum))
    }

    fn frame(&mut self, out: &mut impl Write, kind: u8, body: &[u8]) -> io::Result<()> {
        if body.len() as u64 > BODY_BYTES_MAX {
            return Err(io::Error::other("a page is too long for a backup"));
        }
        let mut head = [kind; HEAD_BYTES];
        head[1..].copy_from_slice(&(body.len() as u32).to_le_bytes());
        self.checksum = checksum(self.checksum, &head, body);
        for part in [&head, body, &self.checksum.to_le_bytes()] {
            out.write_all(part)?;
            self.bytes += part.len() as u64;
        }
        Ok(())
    }
}

/// Changes the version of a file that is written, if it has records that older builds cannot read.
pub(super) fn mark_newer_records(file: &File, contents: &Contents) -> io::Result<()> {
    let mark = match (contents.has_module_types, contents.has_field_deadlines) {
        _ if !contents.indexes.is_empty() => INDEXES,
        (true, _) => MODULE_TYPES,
        (false, true) => FIELD_DEADLINES,
        (false, false) => return Ok(()),
    };
    let (mut version, at) = ([0; 4], MAGIC.len() as u64);
    file.read_exact_at(&mut version, at)?;
    file.write_all_at(&(u32::from_le_bytes(version) + mark).to_le_bytes(), at)
}

fn checksum(before: u64, head: &[u8], body: &[u8]) -> u64 {
    xxh3_64_with_seed(body, xxh3_64_with_seed(head, before))
}

fn end_of(sum: Sum) -> Vec<u8> {
    [sum.keys, sum.digest].map(u64::to_le_bytes).concat()
}

/// What a frame holds.
#[derive(PartialEq, Debug)]
pub(super) enum Piece {
    /// A piece of the ordered keys, and its encoded size.
    Ordered(OrderedPiece, usize),
    Shard,
    Index(Definition),
    /// Records, and their bytes.
    Page(Vec<Record>, Bytes),
    /// The end of a complete backup.
    End,
}

/// Reads frames, and checks each before it is returned.
pub(super) struct Reader<R> {
    input: R,
    /// Bytes read.
    at: u64,
    checksum: u64,
    contents: Contents,
    dry_run: DryRun,
    pub(super) ordered: Option<Tally>,
    pub(super) users: Option<Bytes>,
    pub(super) functions: Option<Bytes>,
}

impl<R: Read> Reader<R> {
    /// `since_ms` is for [`Contents::new`].
    pub(super) fn new(input: R, since_ms: u64) -> Result<Self, Refusal> {
        let mut reader = Self {
            input,
            at: 0,
            checksum: 0,
            contents: Contents::new(since_ms),
            dry_run: DryRun::new().map_err(io::Error::other)?,
            ordered: None,
            users: None,
            functions: None,
        };
        if !MAGIC.starts_with(&reader.up_to(MAGIC.len() as u64)?) {
            return Err(Refusal::Foreign);
        }
        let version = match u32::from_le_bytes(reader.array()?) {
            0 => return Err(Refusal::Foreign),
            known @ ONLY_KEYS..=VERSION => known,
            marked if (FIELD_DEADLINES + 1..=FIELD_DEADLINES + VERSION).contains(&marked) => {
                marked - FIELD_DEADLINES
            }
            marked if (MODULE_TYPES + 1..=MODULE_TYPES + VERSION).contains(&marked) => marked - MODULE_TYPES,
            marked if (INDEXES + 1..=INDEXES + VERSION).contains(&marked) => marked - INDEXES,
            newer => return Err(Refusal::Newer(newer)),
        };
        reader.checksum = version.into();
        if (version - ONLY_KEYS) & WITH_USERS != 0 {
            reader.users = Some(reader.frame_of(USERS, "users")?);
        }
        if (version - ONLY_KEYS) & WITH_FUNCTIONS != 0 {
            let (at, dump) = (reader.at, reader.frame_of(FUNCTIONS, "functions")?);
            let why = "the libraries of functions cannot be read".into();
            libraries::read(&dump).map_err(|_| Refusal::Damaged { at, why })?;
            reader.functions = Some(dump);
        }
        reader.ordered = ((version - ONLY_KEYS) & WITH_ORDERED != 0).then(Tally::default);
        Ok(reader)
    }

    /// The body of a frame that must follow.
    fn frame_of(&mut self, kind: u8, what: &str) -> Result<Bytes, Refusal> {
        let at = self.at;
        match self.frame()? {
            (found, body) if found == kind => Ok(body),
            _ => Err(Refusal::Damaged {
                at,
                why: format!("the {what} are missing"),
            }),
        }
    }

    pub(super) fn next(&mut self) -> Result<Piece, Refusal> {
        let at = self.at;
        let damaged = |why: &str| Refusal::Damaged { at, why: why.into() };
        let (kind, body) = self.frame()?;
        let piece = self.piece(kind, body).map_err(|why| damaged(&why))?;
        if piece == Piece::End && !self.up_to(1)?.is_empty() {
            return Err(damaged("bytes follow the end"));
        }
        Ok(piece)
    }

    /// Reads a frame, verifies its checksum, and returns its kind and body.
    fn frame(&mut self) -> Result<(u8, Bytes), Refusal> {
        let at = self.at;
        let damaged = |why: &str| Refusal::Damaged { at, why: why.into() };
        let head @ [kind, length @ ..] = self.array::<HEAD_BYTES>()?;
        let length = u32::from_le_bytes(length).into();
        if length > BODY_BYTES_MAX {
            return Err(damaged("its length is out of range"));
        }
        // If the body is cut short, so is the checksum.
        let body = Bytes::from(self.up_to(length)?);
        self.checksum = checksum(self.checksum, &head, &body);
        if u64::from_le_bytes(self.array()?) != self.checksum {
            return Err(damaged("its checksum is wrong"));
        }
        Ok((kind, body))
    }

    fn piece(&mut self, kind: u8, body: Bytes) -> Result<Piece, String> {
        if let Some(tally) = self.ordered.as_mut().filter(|tally| !tally.has_ended) {
            if kind != ORDERED {
                return Err("the ordered keys lack their end".into());
            }
            let piece = OrderedPiece::decode(&body).map_err(|error| error.to_string())?;
            tally.add(&piece)?;
            return Ok(Piece::Ordered(piece, body.len()));
        }
        match kind {
            SHARD => {
                let moment = decode_moment(&body).map_err(|error| error.to_string())?;
                self.contents.begin_shard(moment)?;
                Ok(Piece::Shard)
            }
            PAGE => {
                let records = backup::decode(&body)?;
                self.contents.add(&records)?;
                records.iter().try_for_each(|record| self.dry_run.check(record))?;
                Ok(Piece::Page(records, body))
            }
            INDEX => {
                let index = backup::decode_index(&body)?;
                self.contents.add_index(&index)?;
                Ok(Piece::Index(index))
            }
            END if body == end_of(self.contents.end()?) => Ok(Piece::End),
            END => Err("the keys are not those that were counted".into()),
            _ => Err(format!("it is of the unknown kind {kind}")),
        }
    }

    /// What was read so far.
    pub(super) fn contents(&self) -> &Contents {
        &self.contents
    }

    pub(super) fn into_report(self) -> Report {
        Report {
            ordered: self.ordered,
            users: self.users,
            functions: self.functions,
            ..Report::new(self.contents, self.at)
        }
    }

    fn up_to(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length as usize);
        self.at += self.input.by_ref().take(length).read_to_end(&mut bytes)? as u64;
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Refusal> {
        let bytes = self.up_to(N as u64)?;
        bytes.try_into().map_err(|_| Refusal::CutShort(self.at))
    }
}
