//! The incremental parser of clients' RESP requests: arrays of bulk strings, or inline lines. It keeps its
//! position between calls, and returns arguments as slices of the input buffer. A request that is too large
//! is *skipped*: read to its end and discarded, so that its client still gets an error reply.

use bytes::{Buf, Bytes, BytesMut};
use quorate_proto::limits;

use super::skip::{SKIPPED_BYTES_MAX, Skip};
use super::{Protocol, Writer, inline};

/// Limits for requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Longest single argument in bytes (Redis: proto-max-bulk-len).
    pub bulk_bytes_max: usize,
    /// Longest request in bytes, headers included; below 4 GiB.
    pub frame_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            bulk_bytes_max: 512 << 20,
            frame_bytes_max: limits::current().value,
        }
    }
}

impl Limits {
    /// Longest argument that both limits allow.
    #[must_use]
    pub fn argument_bytes_max(&self) -> usize {
        self.bulk_bytes_max.min(self.frame_bytes_max)
    }
}

/// Most arguments of one request.
const ARGUMENTS_MAX: i64 = 1024 * 1024;
/// The most arguments of a request that is skipped. Redis refuses greater numbers as invalid.
const ARGUMENTS_SKIPPED_MAX: i64 = i32::MAX as i64;
/// Longest inline request, and longest header line, in bytes.
pub(super) const LINE_BYTES_MAX: usize = 64 * 1024;
/// The most arguments of a request from a client that has not logged in, as in Redis.
const UNAUTHENTICATED_ARGUMENTS_MAX: i64 = 10;
/// The longest argument of a client that has not logged in.
pub const UNAUTHENTICATED_BYTES_MAX: usize = 16 << 10;
/// The words by which a request of a restore is recognized: `ONCE session seq ACK lowest QUORATE RESTORE step`.
const LEADING_WORDS_MAX: usize = 8;
const LEADING_WORD_BYTES_MAX: u32 = 64;
/// Argument tables up to this size are kept for the next request.
const RANGES_KEPT_MAX: usize = 1024;

/// Why a request could not be parsed. The client gets this as an error reply. [`ProtocolError::ends`] says whether the
/// connection must be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProtocolError {
    /// An argument longer than [`Limits::argument_bytes_max`].
    #[error(
        "ERR an argument of {bytes} bytes is longer than the {max} that are allowed (frame_bytes_max); nothing was run"
    )]
    LongArgument {
        /// Its length.
        bytes: usize,
        /// The longest that is allowed.
        max: usize,
    },
    /// Arguments that are allowed one by one but together exceed [`Limits::frame_bytes_max`].
    #[error(
        "ERR the command is longer than the {max} bytes that are allowed (frame_bytes_max); nothing was run"
    )]
    LongRequest {
        /// The longest that is allowed.
        max: usize,
    },
    /// More arguments than a request may have.
    #[error("ERR a command of {0} arguments has more than the 1048576 that are allowed; nothing was run")]
    ManyArguments(u32),
    /// A large request for which the node has no memory at the moment.
    #[error(
        "NOTAPPLIED the node has too little memory left for clients (clients_bytes_max); this command was not run"
    )]
    NoMemory,
    /// An inline request that is too long.
    #[error("ERR Protocol error: too big inline request")]
    InlineLength,
    /// An array header without a valid number.
    #[error("ERR Protocol error: invalid multibulk length")]
    MultibulkLength,
    /// An array header that does not end.
    #[error("ERR Protocol error: too big mbulk count string")]
    MultibulkHeader,
    /// A bulk string header without a valid number.
    #[error("ERR Protocol error: invalid bulk length")]
    BulkLength,
    /// A bulk string header that does not end.
    #[error("ERR Protocol error: too big bulk count string")]
    BulkHeader,
    /// An argument that is not a bulk string. Line ends are shown as spaces, because an error is one line.
    #[error("ERR Protocol error: expected '$', got '{}'", char::from(*.0))]
    ExpectedBulk(u8),
    /// Quotes in an inline request that do not match.
    #[error("ERR Protocol error: unbalanced quotes in request")]
    Quotes,
    /// A request that is too large even to be skipped.
    #[error("ERR Protocol error: too big request")]
    FrameLength,
    /// Too many arguments (`multibulk`), or an argument that is too long (`bulk`), before a login.
    #[error("ERR Protocol error: unauthenticated {0} length")]
    BeforeLogin(&'static str),
    /// An HTTP request. Any web page can make a browser send one, with commands in its body.
    #[error("ERR Protocol error: this port speaks RESP, not HTTP")]
    Http,
}

impl ProtocolError {
    /// Whether the rest of the stream cannot be parsed. Otherwise parsing continues with the next request.
    #[must_use]
    pub fn ends(&self) -> bool {
        !matches!(
            self,
            ProtocolError::LongArgument { .. }
                | ProtocolError::LongRequest { .. }
                | ProtocolError::ManyArguments(_)
                | ProtocolError::NoMemory
                | ProtocolError::InlineLength
        )
    }

    /// The error line as bytes. Unlike [`ToString`], it returns an unexpected byte unchanged.
    #[must_use]
    pub fn to_line(&self) -> Vec<u8> {
        match self {
            ProtocolError::ExpectedBulk(byte) => {
                let mut line = b"ERR Protocol error: expected '$', got '".to_vec();
                line.extend_from_slice(&[*byte, b'\'']);
                line
            }
            other => other.to_string().into_bytes(),
        }
    }
}

/// The arguments of a request. The first is the command's name, so there is always one.
#[derive(Clone, Debug)]
pub struct Args {
    frame: Bytes,
    /// Start and length of each argument in `frame`.
    ranges: Vec<(u32, u32)>,
}

impl Args {
    /// How many arguments there are, including the name.
    #[must_use]
    #[allow(clippy::len_without_is_empty, reason = "a request has at least its name")]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// A request of these arguments.
    pub(crate) fn of(words: &[Bytes]) -> Self {
        let mut end = 0;
        let range = |word: &Bytes| {
            end += word.len() as u32;
            (end - word.len() as u32, word.len() as u32)
        };
        Self {
            ranges: words.iter().map(range).collect(),
            frame: words.concat().into(),
        }
    }

    /// Parses a request that [`Parser::recycle`] has returned.
    pub(crate) fn of_frame(frame: &Bytes) -> Option<Self> {
        let mut parser = Parser::default();
        parser.missing = Some(parser.header(frame, ProtocolError::MultibulkHeader).ok()??? as u32);
        let limits = Limits {
            bulk_bytes_max: frame.len(),
            frame_bytes_max: frame.len(),
        };
        matches!(
            parser.arguments(frame, &limits, &|_| false),
            Ok(Progress::Complete)
        )
        .then(|| Self {
            frame: frame.clone(),
            ranges: parser.ranges,
        })
    }

    #[cold]
    fn encode(&self) -> Bytes {
        let mut frame = BytesMut::new();
        let mut writer = Writer::new(&mut frame, Protocol::Resp2);
        writer.array(self.len());
        self.iter().for_each(|word| writer.bulk(word));
        frame.freeze()
    }

    /// The length of the request on the wire.
    pub(crate) fn wire_bytes(&self) -> usize {
        self.frame.len()
    }

    /// An argument.
    ///
    /// # Panics
    /// If there is no such argument; commands check their arity first.
    #[must_use]
    pub fn get(&self, index: usize) -> &[u8] {
        let (start, length) = self.ranges[index];
        &self.frame[start as usize..start as usize + length as usize]
    }

    /// An argument that shares the input's memory.
    ///
    /// # Panics
    /// If there is no such argument.
    #[must_use]
    pub fn bytes(&self, index: usize) -> Bytes {
        let (start, length) = self.ranges[index];
        self.frame.slice(start as usize..start as usize + length as usize)
    }

    /// The request that consists of the arguments from `index` on.
    ///
    /// # Panics
    /// If there is no such argument.
    pub(crate) fn tail(&self, index: usize) -> Args {
        assert!(index < self.len(), "a request has at least its name");
        Args {
            frame: self.frame.clone(),
            ranges: self.ranges[index..].to_vec(),
        }
    }

    /// Whether there is an argument at `index`, and it is this keyword in any case.
    pub(crate) fn is(&self, index: usize, keyword: &str) -> bool {
        index < self.len() && self.get(index).eq_ignore_ascii_case(keyword.as_bytes())
    }

    /// The arguments from `index` on, which share the input's memory.
    pub(crate) fn bytes_from(&self, index: usize) -> impl Iterator<Item = Bytes> {
        (index..self.len()).map(|index| self.bytes(index))
    }

    /// All arguments.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|index| self.get(index))
    }
}

/// The number in a header and the header's length, if it has up to three digits, as nearly all have.
#[inline(always)]
fn short_header(line: &[u8]) -> Option<(usize, usize)> {
    let digit = |byte: &u8| usize::from(byte - b'0');
    let [b'$' | b'*', digits @ ..] = line else {
        return None;
    };
    match digits {
        [ones @ b'0'..=b'9', b'\r', _, ..] => Some((digit(ones), 4)),
        [tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', _, ..] => Some((10 * digit(tens) + digit(ones), 5)),
        [
            hundreds @ b'1'..=b'9',
            tens @ b'0'..=b'9',
            ones @ b'0'..=b'9',
            b'\r',
            _,
            ..,
        ] => Some((100 * digit(hundreds) + 10 * digit(tens) + digit(ones), 6)),
        _ => None,
    }
}

/// Cuts requests out of a growing buffer.
///
/// Between calls the buffer may only grow at its end, because the parser remembers how far it has read.
#[derive(Debug, Default)]
pub struct Parser {
    /// Where the next header or argument begins.
    pub(super) at: usize,
    /// How far the header at `at` was searched for its end.
    searched: usize,
    /// Arguments still to come, once the array header was read.
    missing: Option<u32>,
    /// The announced length of the argument at `at`, once its header was read.
    bulk: Option<usize>,
    /// The arguments read so far.
    ranges: Vec<(u32, u32)>,
    /// Set while a request that is too large is skipped.
    skipping: Option<Skip>,
    /// The client has not logged in, so stricter limits apply.
    pub(crate) is_unauthenticated: bool,
}

impl Parser {
    /// The next request, or `None` if not all of it has arrived. After an error that [ends](ProtocolError::ends) the
    /// stream, the parser cannot be used any more.
    #[inline]
    pub fn next(&mut self, input: &mut BytesMut, limits: &Limits) -> Result<Option<Args>, ProtocolError> {
        self.next_or_restore(input, limits, &|_| false)
    }

    /// Like [`Self::next`]. A request that exceeds `limits` is still read if `is_restore` accepts its first words, as far as
    /// it can be a page of a backup. What a cluster holds must be restorable whatever the limits for clients are.
    pub(crate) fn next_or_restore(
        &mut self,
        input: &mut BytesMut,
        limits: &Limits,
        is_restore: &dyn Fn(&Args) -> bool,
    ) -> Result<Option<Args>, ProtocolError> {
        loop {
            if let Some(skip) = &mut self.skipping {
                let why = skip.skip(input)?;
                return why.map_or(Ok(None), |why| {
                    self.skipping = None;
                    Err(why)
                });
            }
            if self.missing.is_none() {
                match input.first() {
                    None => return Ok(None),
                    Some(b'*') => match self.header(input, ProtocolError::MultibulkHeader)? {
                        None => return Ok(None),
                        Some(count) => {
                            let count = count.filter(|count| *count <= ARGUMENTS_SKIPPED_MAX);
                            let count = count.ok_or(ProtocolError::MultibulkLength)?;
                            if count <= 0 {
                                input.advance(self.at);
                                self.at = 0;
                                self.searched = 0;
                                continue;
                            }
                            if count > UNAUTHENTICATED_ARGUMENTS_MAX && self.is_unauthenticated {
                                return Err(ProtocolError::BeforeLogin("multibulk"));
                            }
                            if count > ARGUMENTS_MAX {
                                let why = ProtocolError::ManyArguments(count as u32);
                                self.skip(input, Skip::arguments(why, count as u32, 0));
                                continue;
                            }
                            self.missing = Some(count as u32);
                        }
                    },
                    Some(_) => match self.inline(input)? {
                        // A line that is too long is skipped at once, as far as it has arrived.
                        None if self.skipping.is_some() => continue,
                        None => return Ok(None),
                        Some(args) if args.ranges.is_empty() => continue,
                        Some(args) => return Ok(Some(args)),
                    },
                }
            }
            match self.arguments(input, limits, is_restore)? {
                Progress::Waits => return Ok(None),
                Progress::TooLarge(skip) => {
                    self.skip(input, skip);
                    continue;
                }
                Progress::Complete => {}
            }
            let frame = input.split_to(self.at).freeze();
            let ranges = std::mem::take(&mut self.ranges);
            self.at = 0;
            self.searched = 0;
            self.missing = None;
            return Ok(Some(Args { frame, ranges }));
        }
    }

    /// Whether the parser is in the middle of a request.
    pub(crate) fn is_inside(&self) -> bool {
        self.skipping.is_some() || self.missing.is_some()
    }

    /// The memory of the table of arguments.
    pub(crate) fn table_bytes(&self) -> usize {
        self.ranges.capacity() * size_of::<(u32, u32)>()
    }

    /// Where in the input the argument will be that has been announced, but has not fully arrived.
    pub(crate) fn arriving(&self) -> Option<std::ops::Range<usize>> {
        Some(self.at..self.at + self.bulk?)
    }

    /// The name of the request whose arguments are arriving, if it has arrived.
    pub(crate) fn name<'i>(&self, input: &'i [u8]) -> Option<&'i [u8]> {
        let &(start, length) = self.ranges.first()?;
        input.get(start as usize..(start + length) as usize)
    }

    /// Skips the request whose arguments are arriving, and then fails with `why`. Returns false if there is none.
    pub(crate) fn refuse(&mut self, input: &mut BytesMut, why: ProtocolError) -> bool {
        let skip = match (self.missing, self.bulk) {
            (None, _) => return false,
            (Some(missing), None) => Skip::arguments(why, missing, 0),
            (Some(missing), Some(bulk)) => Skip::arguments(why, missing - 1, bulk + 2),
        };
        self.skip(input, skip);
        true
    }

    /// Begins to skip the current request.
    fn skip(&mut self, input: &mut BytesMut, skip: Skip) {
        input.advance(self.at);
        *self = Parser {
            skipping: Some(skip),
            ..Parser::default()
        };
    }

    /// Takes back the argument table of a request that has run, to reuse its memory. Returns the request in RESP.
    #[inline]
    pub fn recycle(&mut self, args: Args) -> Bytes {
        // An inline request's frame has only its words, without RESP headers, so it must be encoded.
        if matches!(args.ranges[..], [(0, _), ..]) {
            return args.encode();
        }
        let mut ranges = args.ranges;
        if self.ranges.capacity() == 0 && ranges.capacity() <= RANGES_KEPT_MAX {
            ranges.clear();
            self.ranges = ranges;
        }
        args.frame
    }

    /// Reads arguments until the last one or the end of the input.
    #[inline(always)]
    fn arguments(
        &mut self,
        input: &[u8],
        limits: &Limits,
        is_restore: &dyn Fn(&Args) -> bool,
    ) -> Result<Progress, ProtocolError> {
        self.short_arguments(input, limits);
        while let Some(missing) = self.missing.filter(|missing| *missing > 0) {
            let length = match self.bulk {
                Some(length) => length,
                None => {
                    let start = self.at;
                    let Some(length) = self.header_of_bulk(input)? else {
                        return Ok(Progress::Waits);
                    };
                    debug_assert!(start < self.at);
                    let length = argument_length(length)?;
                    if length > UNAUTHENTICATED_BYTES_MAX && self.is_unauthenticated {
                        return Err(ProtocolError::BeforeLogin("bulk"));
                    }
                    let max = limits.argument_bytes_max();
                    let why = if length > max {
                        Some(ProtocolError::LongArgument { bytes: length, max })
                    } else if self.at + length > limits.frame_bytes_max + limits::current().command_excess {
                        let max = limits.frame_bytes_max;
                        Some(ProtocolError::LongRequest { max })
                    } else {
                        None
                    };
                    if let Some(why) = why.filter(|_| !self.is_page_of_restore(input, length, is_restore)) {
                        return Ok(Progress::TooLarge(Skip::arguments(why, missing - 1, length + 2)));
                    }
                    self.bulk = Some(length);
                    length
                }
            };
            // The two bytes after an argument are skipped without a check, as in Redis.
            let end = self.at + length + 2;
            if input.len() < end {
                return Ok(Progress::Waits);
            }
            self.ranges.push((self.at as u32, length as u32));
            self.at = end;
            self.searched = end;
            self.bulk = None;
            self.missing = Some(missing - 1);
        }
        Ok(Progress::Complete)
    }

    /// Whether the request is one of a restore, and within the limit for those with a further argument of this length.
    #[cold]
    fn is_page_of_restore(&self, input: &[u8], length: usize, is_restore: &dyn Fn(&Args) -> bool) -> bool {
        let (short, limits) = (self.ranges.iter().take(LEADING_WORDS_MAX), limits::current());
        let words = short
            .take_while(|(_, length)| *length <= LEADING_WORD_BYTES_MAX)
            .map(|&(start, length)| Bytes::copy_from_slice(&input[start as usize..][..length as usize]));
        let words = Vec::from_iter(words);
        self.at + length <= limits.backup_page + limits.command_excess
            && !words.is_empty()
            && is_restore(&Args::of(&words))
    }

    /// A fast path: reads the arguments that are short, complete and within all limits, without saving the parser's
    /// state after each.
    #[inline(always)]
    fn short_arguments(&mut self, input: &[u8], limits: &Limits) {
        let (Some(mut missing), None) = (self.missing, self.bulk) else {
            return;
        };
        let allowed = &input[..input.len().min(limits.argument_bytes_max())];
        let mut at = self.at;
        while missing > 0
            && let Some(rest @ [b'$', ..]) = allowed.get(at..)
            && let Some((length, header)) = short_header(rest)
            && header + length + 2 <= rest.len()
        {
            self.ranges.push(((at + header) as u32, length as u32));
            at += header + length + 2;
            missing -= 1;
        }
        (self.at, self.missing) = (at, Some(missing));
    }

    /// Reads the header of an argument; see [`Parser::header`].
    #[inline(always)]
    pub(super) fn header_of_bulk(&mut self, input: &[u8]) -> Result<Option<Option<i64>>, ProtocolError> {
        let first = input.get(self.at).copied();
        match self.header(input, ProtocolError::BulkHeader)? {
            None => Ok(None),
            Some(length) => match first {
                Some(b'$') => Ok(Some(length)),
                other => {
                    let byte = other.unwrap_or_default();
                    Err(ProtocolError::ExpectedBulk(if matches!(byte, b'\r' | b'\n') {
                        b' '
                    } else {
                        byte
                    }))
                }
            },
        }
    }

    /// Reads the header line at `at` and advances past it. The outer `None` means that not all of it has arrived, the
    /// inner one that it has no valid number.
    #[inline(always)]
    fn header(
        &mut self,
        input: &[u8],
        too_long: ProtocolError,
    ) -> Result<Option<Option<i64>>, ProtocolError> {
        if let Some((number, bytes)) = input.get(self.at..).and_then(short_header) {
            self.at += bytes;
            self.searched = self.at;
            return Ok(Some(Some(number as i64)));
        }
        self.long_header(input, too_long)
    }

    #[inline(never)]
    fn long_header(
        &mut self,
        input: &[u8],
        too_long: ProtocolError,
    ) -> Result<Option<Option<i64>>, ProtocolError> {
        let from = self.searched.max(self.at);
        let found = input[from..]
            .iter()
            .position(|byte| *byte == b'\r')
            .map(|offset| from + offset);
        let Some(end) = found else {
            self.searched = input.len();
            if input.len() - self.at > LINE_BYTES_MAX {
                return Err(too_long);
            }
            return Ok(None);
        };
        if end - self.at > LINE_BYTES_MAX {
            return Err(too_long);
        }
        // The byte after the carriage return is skipped without a check, as in Redis, but it must have arrived.
        if end + 1 >= input.len() {
            self.searched = end;
            return Ok(None);
        }
        let number = input.get(self.at + 1..end).and_then(parse_i64);
        self.at = end + 2;
        self.searched = self.at;
        Ok(Some(number))
    }

    /// Reads an inline request.
    fn inline(&mut self, input: &mut BytesMut) -> Result<Option<Args>, ProtocolError> {
        let found = input[self.searched..].iter().position(|byte| *byte == b'\n');
        let length = found.map_or(input.len(), |offset| self.searched + offset);
        if length > LINE_BYTES_MAX {
            self.skip(input, Skip::line());
            return Ok(None);
        }
        if found.is_none() {
            self.searched = input.len();
            return Ok(None);
        }
        self.searched = 0;
        let mut line = input.split_to(length + 1);
        line.truncate(length);
        let (words, ranges) = inline::split(&line).map_err(|_| ProtocolError::Quotes)?;
        let args = Args {
            frame: words.into(),
            ranges,
        };
        if is_http(&args) {
            return Err(ProtocolError::Http);
        }
        Ok(Some(args))
    }
}

/// Whether an inline request is the first line of an HTTP request, whose method a page may choose, or the header that
/// browsers send next. That one is left if the first line was too long to be read.
fn is_http(words: &Args) -> bool {
    let is_request_line =
        words.len() == 3 && words.get(1).starts_with(b"/") && words.get(2).starts_with(b"HTTP/1.");
    is_request_line || words.is(0, "post") || words.is(0, "host:")
}

/// The result of reading a request's arguments.
enum Progress {
    Waits,
    Complete,
    TooLarge(Skip),
}

/// The length that an argument's header announces, unless it is too long even to be skipped.
pub(super) fn argument_length(announced: Option<i64>) -> Result<usize, ProtocolError> {
    announced
        .and_then(|length| usize::try_from(length).ok())
        .filter(|length| *length <= SKIPPED_BYTES_MAX)
        .ok_or(ProtocolError::BulkLength)
}

/// Parses a number as Redis does: decimal, without spaces, plus sign, leading zeros or minus zero.
#[must_use]
pub(crate) fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut magnitude: u64 = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        // 19 digits fit 64 bits.
        magnitude = magnitude * 10 + u64::from(digit - b'0');
    }
    if negative {
        0i64.checked_sub_unsigned(magnitude)
    } else {
        i64::try_from(magnitude).ok()
    }
}

#[cfg(test)]
mod tests;
