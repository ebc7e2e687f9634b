//! Reads the commands of an import: lines as redis-cli takes them, and RESP as in append-only files. They may be
//! mixed.

use std::collections::VecDeque;
use std::io::Read;

use bytes::Bytes;
use quorate_model_redis::commands::dump::Input as _;
use quorate_model_redis::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_resp::wire::split_line;
use quorate_resp::{Inspected, inspect};

use super::parts::ReadOptions;
use crate::input::Input;
use crate::item::{Command, FilePosition, Item, LeftOut, Reason, WORDS_MAX, parse, weight};

/// The longest value, with each byte as `\xff`, and its key.
const LINE_BYTES_MAX: usize = 4 * (VALUE_BYTES_MAX as usize + (1 << 20));
const NAME_BYTES_MAX: usize = 64;
/// The limit on a transaction, which is buffered until its EXEC has been read.
const TRANSACTION_BYTES_MAX: usize = 512 << 20;
/// A diskless replication dump ends with a mark of this many hexadecimal digits. redis-cli cannot truncate it when
/// writing to a pipe.
pub(super) const END_MARK_BYTES: usize = 40;

#[derive(Default)]
pub(super) struct Commands {
    pub(super) database: u64,
    /// The number of lines read. Once binary data has been seen, errors give offsets instead.
    lines: u64,
    pub(super) is_binary: bool,
    /// The offset at which the RDB preamble ends, if there is one.
    pub(super) rdb_end: Option<u64>,
    /// The last line, if it has no line break.
    pub(super) open_line: Option<FilePosition>,
    /// Items of a completed transaction that were not returned yet.
    ready: VecDeque<Item>,
}

/// The words of a command. If it is too large they are only the first ones.
struct Words {
    place: FilePosition,
    all: Vec<Bytes>,
    is_whole: bool,
}

impl Commands {
    pub(super) fn next(
        &mut self,
        input: &mut Input<impl Read>,
        options: ReadOptions,
    ) -> Result<Option<Item>, String> {
        // Where the open transaction began, the database there, and its size.
        let mut open: Option<(FilePosition, u64, usize)> = None;
        while open.is_some() || self.ready.is_empty() {
            let Some(words) = self.words(input, options.bytes_max)? else {
                return match open {
                    Some((place, ..)) => Err(format!("cut off: the MULTI at {place} has no EXEC")),
                    None => Ok(None),
                };
            };
            let place = words.place;
            match (&words.all[0][..], &words.all[1..], &mut open) {
                (b"SELECT", rest, _) => {
                    let number = rest
                        .first()
                        .and_then(|word| parse(word))
                        .filter(|_| rest.len() == 1);
                    self.database =
                        number.ok_or(format!("{place}: SELECT takes the number of a database"))?;
                }
                (b"MULTI", [], None) => open = Some((place, self.database, 0)),
                (b"EXEC", [], Some(_)) => open = None,
                (b"DISCARD", [], Some((_, database, _))) => {
                    self.database = *database;
                    self.ready.clear();
                    open = None;
                }
                (b"MULTI" | b"EXEC" | b"DISCARD", ..) => {
                    return Err(format!(
                        "{place}: {} is out of place",
                        words.all[0].escape_ascii()
                    ));
                }
                _ => {
                    if let Some((begun, _, bytes)) = &mut open {
                        *bytes += weight(words.all.len() + 1, words.all.iter().map(Bytes::len).sum());
                        if *bytes > TRANSACTION_BYTES_MAX {
                            return Err(format!("the transaction at {begun} is larger than 512 MiB"));
                        }
                    }
                    self.ready.push_back(self.classify(words, options));
                }
            }
        }
        Ok(self.ready.pop_front())
    }

    /// The next command, or all commands of the next transaction.
    pub(super) fn next_transaction(
        &mut self,
        input: &mut Input<impl Read>,
        options: ReadOptions,
    ) -> Result<Option<Vec<Item>>, String> {
        let first = self.next(input, options)?;
        Ok(first.map(|first| std::iter::once(first).chain(self.ready.drain(..)).collect()))
    }

    fn classify(&self, words: Words, options: ReadOptions) -> Item {
        let Words { place, all, is_whole } = words;
        if is_whole && matches!(&all[0][..], b"PING" | b"ECHO" | b"QUIT") {
            return Item::Ignored;
        }
        let command = |words, keys| Command {
            database: self.database,
            place,
            words,
            keys,
        };
        if is_whole && options.is_replay() {
            return Item::Command(command(all, Vec::new()));
        }
        let reason = match is_whole.then(|| inspect(&all)) {
            Some(Inspected::Write(keys)) if fits(&all, &keys, options.bytes_max) => {
                return Item::Command(command(all, keys));
            }
            Some(Inspected::Read) => return Item::Ignored,
            Some(Inspected::Other) => Reason::NoWrite,
            Some(Inspected::Unknown) => Reason::UnknownCommand,
            Some(Inspected::Malformed) => Reason::Arguments,
            Some(Inspected::Write(_)) | None => Reason::TooLarge,
        };
        Item::LeftOut(LeftOut::command(reason, self.database, place, &all[0]))
    }

    /// The next command. It has a name, which is in upper case.
    fn words(&mut self, input: &mut Input<impl Read>, bytes_max: usize) -> Result<Option<Words>, String> {
        loop {
            let mut words = match input.peek() {
                None if input.failure().is_some() => return Err(input.explain("a command")),
                None => return Ok(None),
                Some(b'*') => {
                    self.is_binary = true;
                    let offset = input.offset;
                    array(input, bytes_max)
                        .ok_or_else(|| input.explain(&format!("the command at offset {offset}")))?
                }
                Some(_) => self.line(input)?,
            };
            let Some(name) = words.all.first_mut() else {
                continue;
            };
            let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
            if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.iter().all(is_of_name) {
                return Err(format!("{}: this is no command", words.place));
            }
            *name = name.to_ascii_uppercase().into();
            return Ok(Some(words));
        }
    }

    /// A line; no words if it is empty or a comment.
    fn line(&mut self, input: &mut Input<impl Read>) -> Result<Words, String> {
        self.lines += 1;
        let place = if self.is_binary {
            FilePosition::Offset(input.offset)
        } else {
            FilePosition::Line(self.lines)
        };
        let line = input.line(LINE_BYTES_MAX).ok_or_else(|| match input.failure() {
            Some(error) => format!("cannot be read at {place}: {error}"),
            None => format!("{place}: the line is longer than {} MiB", LINE_BYTES_MAX >> 20),
        })?;
        let is_mark = line.len() == END_MARK_BYTES && line.iter().all(u8::is_ascii_hexdigit);
        if is_mark && self.rdb_end.map(FilePosition::Offset) == Some(place) {
            return Ok(Words {
                place,
                all: Vec::new(),
                is_whole: true,
            });
        }
        if line.contains(&0) {
            return Err(format!("{place}: damaged, or no text: there is a zero byte"));
        }
        let text = quorate_text::without_mark(&line)
            .map_err(|why| format!("{place}: {why}"))?
            .trim_ascii();
        if text.contains(&b'\r') {
            return Err(format!(
                "{place}: a carriage return within the line; lines end with a line feed"
            ));
        }
        let text = if text.starts_with(b"#") { &[] } else { text };
        if !text.is_empty() && !line.ends_with(b"\n") {
            self.open_line = Some(place);
        }
        let all = split_line(text).ok_or(format!("{place}: the quotes do not match"))?;
        Ok(Words {
            place,
            all: all.into_iter().map(Bytes::from).collect(),
            is_whole: true,
        })
    }
}

/// A command in RESP.
fn array(input: &mut Input<impl Read>, bytes_max: usize) -> Option<Words> {
    fn length(input: &mut Input<impl Read>, kind: &[u8]) -> Option<u64> {
        parse(input.line(32)?.strip_prefix(kind)?.strip_suffix(b"\r\n")?)
    }
    let mut words = Words {
        place: FilePosition::Offset(input.offset),
        all: Vec::new(),
        is_whole: true,
    };
    let mut bytes = 0_u64;
    for _ in 0..length(input, b"*")? {
        let length = length(input, b"$")?;
        bytes = bytes.saturating_add(length);
        words.is_whole &= words.all.is_empty()
            || length <= VALUE_BYTES_MAX && bytes <= bytes_max as u64 && words.all.len() <= WORDS_MAX;
        if words.is_whole {
            words.all.push(input.take_long(length)?);
        } else {
            input.pass(length)?;
        }
        input.line_break()?;
    }
    Some(words)
}

/// Whether a transaction can hold the command.
fn fits(words: &[Bytes], keys: &[usize], bytes_max: usize) -> bool {
    let keys = || keys.iter().map(|at| words[*at].len());
    let bytes = words.iter().map(|word| word.len() + 16).sum::<usize>() + keys().sum::<usize>();
    words.len() <= WORDS_MAX && bytes <= bytes_max && keys().all(|bytes| bytes <= KEY_BYTES_MAX)
}
