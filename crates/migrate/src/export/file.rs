//! Writes the keys of `quorate export` as an RDB file or as commands.

use std::io::{self, Seek as _, Write};

use bytes::Bytes;
use quorate_client::resp;
use quorate_model_redis::Kind;
use quorate_model_redis::commands::dump;
use quorate_model_redis::commands::dump::module::{self, Chunk};
use tempfile::SpooledTempFile;

use crate::content::{Content, RDB_VERSION, expire};
use crate::indexes;
use crate::item::{Item, Key, Part};
use crate::libraries;
use crate::read::opcode::{DEADLINE_MS, END, SELECT};
use crate::stream::{Piece, StreamEncoder};

/// An RDB file stores a collection's length before its elements, so they are buffered until it is known: up to this
/// many bytes in memory, and the rest in a temporary file.
const HELD_BYTES_MAX: usize = 16 << 20;

/// The format of an exported file.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Format {
    /// An RDB file.
    Rdb,
    /// Lines of commands.
    Commands,
    /// Commands in Redis's protocol.
    Resp,
}

/// A writer that computes the RDB checksum of the bytes written.
struct Summed<W>(W, u64);

impl<W: Write> Write for Summed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.0.write(bytes)?;
        self.1 = dump::checksum(self.1, &bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

pub(crate) struct Encoder<W> {
    out: Summed<W>,
    format: Format,
    selected: Option<u64>,
    /// The buffered elements of the current key, and their number.
    held: (SpooledTempFile, u64),
    /// The encoder of the current key, if it is a stream.
    stream: Option<StreamEncoder<SpooledTempFile>>,
    /// The chunks of the current key, if it is a Bloom filter.
    chunks: Vec<Chunk>,
}

impl<W: Write> Encoder<W> {
    pub(crate) fn new(out: W, format: Format) -> io::Result<Self> {
        let mut encoder = Self {
            out: Summed(out, 0),
            format,
            selected: None,
            held: (SpooledTempFile::new(HELD_BYTES_MAX), 0),
            stream: None,
            chunks: Vec::new(),
        };
        match format {
            Format::Rdb => write!(encoder.out, "REDIS{RDB_VERSION:04}")?,
            // So that the file is never empty.
            Format::Commands | Format::Resp => encoder.select(0)?,
        }
        Ok(encoder)
    }

    pub(crate) fn put(&mut self, item: &Item) -> io::Result<()> {
        match (item, self.format) {
            (Item::Part(part), Format::Rdb) => self.record(part),
            (Item::Stream(part), Format::Rdb) => self.stream_record(part),
            (Item::Part(part), _) => self.commands(part),
            (Item::Stream(part), _) => self.commands(part),
            (Item::Library(code), Format::Rdb) => {
                let mut record = Vec::new();
                dump::libraries::put(&mut record, code);
                self.out.write_all(&record)
            }
            (Item::Library(code), _) => self.command(&libraries::load(code.clone(), true)),
            (Item::Index(_, index), Format::Commands | Format::Resp) => {
                self.select(0)?;
                self.command(&indexes::create(index))?;
                let mut aliases = index.aliases.iter();
                aliases.try_for_each(|alias| self.command(&indexes::alias(alias, &index.name, true)))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        if self.format == Format::Rdb {
            self.out.write_all(&[END])?;
            let checksum = self.out.1;
            self.out.write_all(&checksum.to_le_bytes())?;
        }
        self.out.flush()
    }

    fn select(&mut self, database: u64) -> io::Result<()> {
        if self.selected.replace(database) == Some(database) {
            return Ok(());
        }
        if self.format != Format::Rdb {
            return self.command(&["SELECT".into(), database.to_string().into()]);
        }
        let mut record = vec![SELECT];
        dump::put_length(&mut record, database);
        self.out.write_all(&record)
    }

    fn record(&mut self, part: &Part) -> io::Result<()> {
        if let dump::Value::Bloom(chunks) = &part.value {
            return self.filter_record(part, chunks);
        }
        if part.is_first {
            self.held = (SpooledTempFile::new(HELD_BYTES_MAX), 0);
        }
        let mut elements = Vec::new();
        dump::put_elements(&mut elements, &part.value);
        self.held.1 += part.value.elements() as u64;
        if !part.is_last {
            return self.held.0.write_all(&elements);
        }
        let mut head = self.head(part)?;
        if let dump::Value::TimedHash(_) = part.value {
            head.extend(dump::timed_hash::HEAD);
        }
        if !matches!(part.value.kind(), Kind::String | Kind::Json) {
            dump::put_length(&mut head, self.held.1);
        }
        self.out.write_all(&head)?;
        if !part.is_first {
            self.held.0.rewind()?;
            io::copy(&mut self.held.0, &mut self.out)?;
        }
        self.out.write_all(&elements)
    }

    fn filter_record(&mut self, part: &Part, chunks: &[Chunk]) -> io::Result<()> {
        if part.is_first {
            self.chunks.clear();
        }
        self.chunks.extend_from_slice(chunks);
        if !part.is_last {
            return Ok(());
        }
        let mut record = self.head(part)?;
        module::put_filter(&mut record, &std::mem::take(&mut self.chunks))
            .ok_or_else(|| io::Error::other("the chunks of a Bloom filter do not fit together"))?;
        self.out.write_all(&record)
    }

    fn stream_record(&mut self, part: &Part<Vec<Piece>>) -> io::Result<()> {
        let spool = || SpooledTempFile::new(HELD_BYTES_MAX);
        let begun = self.stream.take().filter(|_| !part.is_first);
        let mut stream = begun.unwrap_or_else(|| StreamEncoder::new(spool(), spool()));
        stream.put(&part.value)?;
        if !part.is_last {
            self.stream = Some(stream);
            return Ok(());
        }
        let head = self.head(part)?;
        self.out.write_all(&head)?;
        stream.finish(&mut self.out)
    }

    /// Selects the key's database, and returns the bytes that precede its value: deadline, type and name.
    fn head(&mut self, part: &Part<impl Content>) -> io::Result<Vec<u8>> {
        self.select(part.key.database)?;
        let mut head = Vec::new();
        if let Some(deadline_ms) = part.deadline_ms {
            head.push(DEADLINE_MS);
            head.extend_from_slice(&deadline_ms.to_le_bytes());
        }
        head.push(part.value.encoding());
        dump::put_string(&mut head, &part.key.name);
        Ok(head)
    }

    fn commands(&mut self, part: &Part<impl Content>) -> io::Result<()> {
        self.select(part.key.database)?;
        if part.is_first && part.value.kind() != Kind::String {
            self.delete(&part.key)?;
        }
        let deadline_ms = part.deadline_ms.filter(|_| part.is_last);
        let expire = deadline_ms.map(|at_ms| expire(&part.key.name, at_ms));
        let add = part.value.add(&part.key.name);
        add.iter()
            .chain(&expire)
            .try_for_each(|words| self.command(words))
    }

    fn delete(&mut self, key: &Key) -> io::Result<()> {
        self.select(key.database)?;
        self.command(&["DEL".into(), key.name.clone()])
    }

    fn command(&mut self, words: &[Bytes]) -> io::Result<()> {
        let mut bytes = Vec::new();
        if self.format == Format::Resp {
            resp::encode(&mut bytes, &Vec::from_iter(words.iter().map(|word| &word[..])));
        } else {
            for word in words {
                quote(&mut bytes, word);
                bytes.push(b' ');
            }
            bytes.pop();
            bytes.push(b'\n');
        }
        self.out.write_all(&bytes)
    }
}

/// Appends a word as redis-cli reads it.
fn quote(out: &mut Vec<u8>, word: &[u8]) {
    if !word.is_empty()
        && word
            .iter()
            .all(|byte| byte.is_ascii_graphic() && !b"\"'\\".contains(byte))
    {
        return out.extend_from_slice(word);
    }
    out.push(b'"');
    out.extend(word.escape_ascii());
    out.push(b'"');
}
