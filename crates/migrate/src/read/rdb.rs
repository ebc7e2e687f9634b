//! Reads an RDB file of Redis or Valkey.
//!
//! ```text
//! "REDIS" version:4 digits, or "VALKEY" version:3 digits
//! records, each of which begins with an opcode, or with the encoding of the key and the value that follow
//! END checksum:u64
//! ```

use std::io::Read;

use quorate_model_redis::commands::dump::timed_hash::{self, TimedHash};
use quorate_model_redis::commands::dump::{Input as _, Reader};

use super::foreign::{self, numbers, strings};
use super::opcode::{
    AUX, DEADLINE_MS, DEADLINE_S, END, FREQUENCY, FUNCTIONS, HASH_TEMPLATE, IDLE, KEY_META, MODULE_AUX,
    SELECT, SIZES, SLOT_IMPORT, SLOT_INFO,
};
use super::parts::{Parts, ReadOptions};
use super::templates::{self, Templates};
use crate::input::Input;
use crate::item::{Item, Key, LeftOut, Reason, Subject, parse};

pub(super) const HEADER_BYTES: u64 = 9;

const CHECKSUM_SINCE: u32 = 5;

pub(super) struct Rdb {
    is_valkey: bool,
    version: u32,
    database: u64,
    /// The deadline of the next key.
    deadline_ms: Option<i64>,
    /// The offset of the record that is being read.
    begun: u64,
    value: Option<Parts>,
    templates: Templates,
    /// The further items of a module's record.
    ready: std::vec::IntoIter<Item>,
    /// The database that is selected where a replication stream continues after this snapshot.
    pub(super) stream_database: u64,
}

enum Record {
    Item(Item),
    Other,
    Unknown(u8),
    End,
}

impl Rdb {
    /// Parses the header. Returns `None` if it is not that of an RDB file.
    pub(super) fn of_header(header: &[u8]) -> Option<Result<Self, String>> {
        let (is_valkey, digits) = match header.strip_prefix(b"VALKEY") {
            Some(digits) => (true, digits),
            None => (false, header.strip_prefix(b"REDIS")?),
        };
        let version = parse(digits).filter(|_| header.len() as u64 == HEADER_BYTES);
        Some(match version {
            None | Some(0) => {
                Err("damaged or cut off at offset 0, within the header of an RDB file".to_owned())
            }
            // A new version only adds types of records, so a file is read until one of those appears.
            Some(version) => Ok(Self {
                is_valkey,
                version,
                database: 0,
                deadline_ms: None,
                begun: 0,
                value: None,
                templates: Templates::default(),
                ready: Default::default(),
                stream_database: 0,
            }),
        })
    }

    /// Returns the next item, or `None` once the final checksum is verified.
    pub(super) fn next(
        &mut self,
        reader: &mut Reader<Input<impl Read>>,
        options: ReadOptions,
    ) -> Result<Option<Item>, String> {
        loop {
            let Some(record) = self.record(reader, options) else {
                return Err(reader
                    .from
                    .explain(&format!("the record at offset {}", self.begun)));
            };
            match record {
                Record::Item(item) => return Ok(Some(item)),
                Record::Other => {}
                Record::End => return self.check(&mut reader.from).map(|()| None),
                Record::Unknown(byte) => {
                    return Err(format!(
                        "the record at offset {} has the unknown type {byte}: the RDB file of version {} is damaged, or has \
                         a type that can only be left out by an import from the running server, without --follow",
                        self.begun, self.version
                    ));
                }
            }
        }
    }

    fn record(&mut self, reader: &mut Reader<Input<impl Read>>, options: ReadOptions) -> Option<Record> {
        if let Some(item) = self.ready.next() {
            return Some(Record::Item(item));
        }
        if let Some(mut parts) = self.value.take() {
            let item = parts.next(reader, options)?;
            self.value = Some(parts).filter(|parts| !parts.is_done());
            return Some(Record::Item(item));
        }
        self.begun = reader.from.offset;
        let left_out = |reason| {
            Some(Record::Item(Item::LeftOut(LeftOut {
                reason,
                database: None,
                subject: Subject::Other(format!("offset {}", self.begun)),
            })))
        };
        match reader.from.byte()? {
            END => return Some(Record::End),
            SELECT => self.database = reader.number()?,
            DEADLINE_S => self.deadline_ms = Some(1000 * i64::from(reader.from.little(4)? as i32)),
            DEADLINE_MS => self.deadline_ms = Some(reader.from.little(8)? as i64),
            SIZES => numbers(reader, 2)?,
            SLOT_INFO => numbers(reader, 3)?,
            IDLE => numbers(reader, 1)?,
            FREQUENCY => reader.from.pass(1)?,
            AUX => {
                reader.renew();
                let (name, value) = (reader.string()?, reader.string()?);
                if name == "repl-stream-db" {
                    self.stream_database = parse(&value).unwrap_or_default();
                }
            }
            HASH_TEMPLATE if !self.is_valkey => self.templates.define(reader)?,
            SLOT_IMPORT if self.is_valkey => {
                // The name of the migration, and the first and last slot of each range.
                strings(reader, 1)?;
                (0..reader.number()?).try_for_each(|_| numbers(reader, 2))?;
                return left_out(Reason::SlotImport);
            }
            FUNCTIONS => {
                reader.renew();
                return Some(Record::Item(Item::Library(reader.string()?)));
            }
            MODULE_AUX => {
                self.ready = foreign::module(reader)?.into_iter();
                // An empty record is still an item, because saved positions count items.
                return Some(Record::Item(self.ready.next().unwrap_or(Item::Replayed(0))));
            }
            KEY_META if !self.is_valkey => return foreign::key_meta(reader).and(left_out(Reason::Module)),
            encoding => return self.key(reader, encoding),
        }
        Some(Record::Other)
    }

    fn key(&mut self, reader: &mut Reader<Input<impl Read>>, encoding: u8) -> Option<Record> {
        let is_foreign = foreign::can_skip(encoding, self.is_valkey);
        // Valkey has its own meanings for the encodings from 22 on.
        let is_of_other = self.is_valkey && encoding > timed_hash::OF_VALKEY;
        let is_preview = !self.is_valkey && timed_hash::PREVIEWS.contains(&encoding);
        if !is_foreign && !is_preview && (!Parts::knows(encoding) || is_of_other) {
            return Some(Record::Unknown(encoding));
        }
        reader.renew();
        let key = Key {
            database: self.database,
            name: reader.string()?,
        };
        // Fail if the reader skipped an oversized name, which would otherwise look like the empty key.
        reader.held()?;
        let deadline_ms = self.deadline_ms.take();
        if is_foreign {
            foreign::skip(reader)?;
            return Some(Record::Item(key.left_out(foreign::reason(encoding))));
        }
        self.value = Some(if is_preview {
            Parts::timed(TimedHash::begin_preview(reader, encoding)?, key, deadline_ms)
        } else if templates::ENCODINGS.contains(&encoding) {
            Parts::templated(self.templates.begin(reader, encoding)?, key, deadline_ms)
        } else {
            Parts::begin(reader, encoding, key, deadline_ms)?
        });
        Some(Record::Other)
    }

    fn check(&self, input: &mut Input<impl Read>) -> Result<(), String> {
        if self.version < CHECKSUM_SINCE {
            return Ok(());
        }
        let (offset, computed) = (input.offset, input.checksum);
        match input.little(8) {
            None => Err(input.explain("the checksum")),
            // With `rdbchecksum no`, Redis writes zero.
            found if found == computed || found == Some(0) => Ok(()),
            Some(_) => Err(format!(
                "damaged: the checksum at offset {offset} is not that of the bytes before it"
            )),
        }
    }
}
