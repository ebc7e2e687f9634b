//! The reply of a Redis command, in an encoding that is independent of the RESP version.
//!
//! A reply is a flat sequence of tokens in sending order, so a reply of a million elements is a single buffer. Shards
//! produce, store and forward it in this encoding, and the client's node converts it to RESP2 or RESP3 with
//! [`Reply::write`].

use bytes::{BufMut, Bytes};

use crate::DecodeError;
#[cfg(test)]
use crate::codec::Page;
use crate::codec::{Fixed, Reader, Sink, Wire, put_bytes, wire};
use crate::double::double;

const BULK: u8 = 4;

wire! {
    /// One token of a reply. A collection's token is followed by its elements.
    #[derive(Clone, PartialEq, Debug)]
    pub enum Token {
        /// A word such as OK.
        Status(Bytes) = 1,
        /// The text of an error, which begins with its code.
        Error(Bytes) = 2,
        /// A number.
        Int(i64) = 3,
        /// A string of bytes.
        Bulk(Bytes) = BULK,
        /// A null in place of a string.
        Nil = 5,
        /// A null in place of an array.
        NilArray = 6,
        /// A floating-point number.
        Double(f64) = 7,
        /// An array with this many elements.
        Array(u32 as Fixed) = 8,
        /// A set with this many elements. An array in RESP2.
        Set(u32 as Fixed) = 9,
        /// A map with this many keys, each followed by its value. A flat array in RESP2.
        Map(u32 as Fixed) = 10,
        /// This many pairs: an array of two-element arrays in RESP3, and a flat array in RESP2.
        Pairs(u32 as Fixed) = 11,
        /// A floating-point number that its command has already formatted.
        Number(Bytes) = 12,
        /// This many keys, each followed by its value: a map in RESP3, and an array of two-element arrays in RESP2.
        Keyed(u32 as Fixed) = 13,
        /// A truth value. A number in RESP2.
        Bool(bool) = 14,
        /// The digits of an integer of any size. A string in RESP2.
        BigNumber(Bytes) = 15,
        /// Three letters for a format, a colon, and a text. In RESP2 the text alone.
        Verbatim(Bytes) = 16,
        /// The tokens of two whole replies, the first for RESP2 and the second for RESP3. Only the commands of
        /// JSON and Bloom filters have replies that differ so much.
        Versioned(Bytes) = 17,
    }
}

impl Token {
    /// The number of nested replies that follow this token, and the RESP version in which each pair of them is wrapped
    /// in an array.
    fn follow(&self) -> (u64, Option<Resp>) {
        match self {
            Token::Array(count) | Token::Set(count) => ((*count).into(), None),
            Token::Map(count) => (2 * u64::from(*count), None),
            Token::Pairs(count) => (2 * u64::from(*count), Some(Resp::Three)),
            Token::Keyed(count) => (2 * u64::from(*count), Some(Resp::Two)),
            _ => (0, None),
        }
    }
}

/// The version of the protocol that a client speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resp {
    /// RESP2.
    Two,
    /// RESP3.
    Three,
}

/// What a command replies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply(Bytes);

impl Wire for Reply {
    const BYTES_MIN: usize = <Bytes as Wire>::BYTES_MIN;

    fn put(&self, out: &mut impl Sink) {
        self.0.put(out);
    }

    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Bytes::take(reader, what).map(Self)
    }

    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        let token = Token::draw(page);
        format!("bytes: {token} one behind the other")
    }
}

impl Reply {
    /// The reply whose tokens these bytes hold.
    ///
    /// # Errors
    /// The bytes are not exactly one reply.
    pub fn decode(tokens: Bytes) -> Result<Self, DecodeError> {
        let reply = Self(tokens);
        let mut reader = Reader::new(&reply.0);
        skip_reply(&mut reader)?;
        reader.finish("reply")?;
        Ok(reply)
    }

    /// The tokens' bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// Whether the reply is a null.
    #[must_use]
    pub fn is_nil(&self) -> bool {
        matches!(self.tokens().next(), Some(Token::Nil | Token::NilArray))
    }

    /// The reply that `write` writes.
    pub fn of(write: impl FnOnce(&mut ReplyWriter)) -> Self {
        let mut writer = ReplyWriter::default();
        write(&mut writer);
        writer.finish()
    }

    /// The tokens, in order.
    pub fn tokens(&self) -> impl Iterator<Item = Token> {
        let mut reader = Reader::new(&self.0);
        // Cannot fail midway: both `decode` and `ReplyWriter` produce valid tokens.
        std::iter::from_fn(move || Token::take(&mut reader, "reply").ok())
    }

    /// For each element of an array, whether it is an error. A null has no elements.
    pub fn errors(&self) -> impl Iterator<Item = bool> {
        let mut nested = 0;
        self.tokens().skip(1).filter_map(move |token| {
            let is_element = nested == 0;
            nested = nested + token.follow().0 - u64::from(!is_element);
            is_element.then_some(matches!(token, Token::Error(_)))
        })
    }

    /// The elements of an array. `None` for any other reply.
    #[must_use]
    pub fn elements(&self) -> Option<Elements> {
        let mut reader = Reader::new(&self.0);
        let is_array = matches!(Token::take(&mut reader, "reply"), Ok(Token::Array(_)));
        is_array.then(|| Elements(self.0.slice(reader.at()..)))
    }

    /// Appends the reply, encoded as RESP.
    pub fn write(&self, version: Resp, out: &mut impl BufMut) {
        ReplyCursor::hiding_strings().write(self, version, usize::MAX, out, |_, _| false);
    }
}

/// An iterator over the elements of an array, which share its memory.
#[derive(Debug, Default)]
pub struct Elements(Bytes);

impl Iterator for Elements {
    type Item = Reply;

    fn next(&mut self) -> Option<Reply> {
        let mut reader = Reader::new(&self.0);
        skip_reply(&mut reader).ok()?;
        let end = reader.at();
        Some(Reply(self.0.split_to(end)))
    }
}

/// Reads past one reply, with all that is nested in it.
fn skip_reply(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    // How many replies are still to come.
    let mut open = 1u64;
    while open > 0 {
        open -= 1;
        open += Token::take(reader, "reply")?.follow().0;
    }
    Ok(())
}

/// A position in a reply, for encoding a long one as RESP in slices.
#[derive(Debug, Default)]
pub struct ReplyCursor {
    at: usize,
    /// For each open collection: how many replies remain, and whether they are wrapped in pairs.
    open: Vec<(u64, bool)>,
    hides_strings: bool,
}

impl ReplyCursor {
    /// A cursor that copies each [`Token::Bulk`] to the output without decoding it for `takes`, which is faster.
    #[must_use]
    #[inline]
    pub fn hiding_strings() -> Self {
        Self {
            hides_strings: true,
            ..Self::default()
        }
    }

    /// Whether anything was written.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.at > 0
    }

    /// Encodes the tokens that begin in the next `bytes` of a reply. Returns whether the reply is complete.
    ///
    /// `takes` sees each token with its nesting depth. If it returns true, encoding stops, and the caller must append
    /// that token itself.
    pub fn write(
        &mut self,
        reply: &Reply,
        version: Resp,
        bytes: usize,
        out: &mut impl BufMut,
        mut takes: impl FnMut(&Token, usize) -> bool,
    ) -> bool {
        let (is_three, open) = (version == Resp::Three, &mut self.open);
        let end = self.at.saturating_add(bytes).min(reply.0.len());
        let mut reader = Reader::starting_at(&reply.0, self.at);
        while reader.at() < end {
            if self.hides_strings && reader.skip(&[BULK]) {
                let Ok(range) = reader.range("reply") else {
                    return true;
                };
                begin_element(open, (0, false), out);
                string(out, b'$', &reply.0[range]);
                continue;
            }
            let Ok(token) = Token::take(&mut reader, "reply") else {
                return true;
            };
            let is_taken = takes(&token, open.len());
            let (replies, paired_in) = token.follow();
            begin_element(open, (replies, paired_in == Some(version)), out);
            match token {
                _ if is_taken => break,
                Token::Status(text) => line(out, b'+', &text),
                Token::Error(text) => line(out, b'-', &text),
                Token::Int(number) => put_number_line(out, b':', number),
                Token::Number(digits) if is_three => line(out, b',', &digits),
                Token::BigNumber(digits) if is_three => line(out, b'(', &digits),
                Token::Bulk(bytes) | Token::Number(bytes) | Token::BigNumber(bytes) => {
                    string(out, b'$', &bytes)
                }
                Token::Verbatim(text) if is_three => string(out, b'=', &text),
                Token::Verbatim(text) => string(out, b'$', text.get(4..).unwrap_or_default()),
                Token::Versioned(both) => write_versioned(both, version, out),
                Token::Bool(is_true) if is_three => line(out, b'#', if is_true { b"t" } else { b"f" }),
                Token::Bool(is_true) => header(out, b':', is_true.into()),
                Token::Nil if is_three => out.put_slice(b"_\r\n"),
                Token::NilArray if is_three => out.put_slice(b"_\r\n"),
                Token::Nil => out.put_slice(b"$-1\r\n"),
                Token::NilArray => out.put_slice(b"*-1\r\n"),
                Token::Double(number) if is_three => line(out, b',', double(number).as_bytes()),
                Token::Double(number) => string(out, b'$', double(number).as_bytes()),
                Token::Array(count) => header(out, b'*', count.into()),
                Token::Set(count) => header(out, if is_three { b'~' } else { b'*' }, count.into()),
                Token::Map(count) if is_three => header(out, b'%', count.into()),
                Token::Keyed(count) => header(out, if is_three { b'%' } else { b'*' }, count.into()),
                Token::Pairs(count) if is_three => header(out, b'*', count.into()),
                Token::Map(count) | Token::Pairs(count) => header(out, b'*', 2 * u64::from(count)),
            }
        }
        self.at = reader.at();
        self.at == reply.0.len()
    }
}

#[cold]
fn write_versioned(both: Bytes, version: Resp, out: &mut impl BufMut) {
    if let Some(reply) = Elements(both).nth(usize::from(version == Resp::Three)) {
        reply.write(version, out);
    }
}

/// Counts the next element of the innermost open collection. `nested` describes the element if it is a collection itself.
#[inline]
fn begin_element(open: &mut Vec<(u64, bool)>, nested: (u64, bool), out: &mut impl BufMut) {
    if let Some((left, is_pairs)) = open.last_mut() {
        if *is_pairs && *left % 2 == 0 {
            out.put_slice(b"*2\r\n");
        }
        *left -= 1;
    }
    if nested.0 > 0 {
        open.push(nested);
    }
    while open.last().is_some_and(|(left, _)| *left == 0) {
        open.pop();
    }
}

/// Writes `kind`, a number and the line's end. The standard library's formatting would cost several times as much.
#[inline]
pub fn put_number_line(out: &mut impl BufMut, kind: u8, number: i64) {
    let mut text = [0u8; 24];
    let mut at = text.len() - 2;
    text[at..].copy_from_slice(b"\r\n");
    let mut rest = number.unsigned_abs();
    loop {
        at -= 1;
        text[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if number < 0 {
        at -= 1;
        text[at] = b'-';
    }
    text[at - 1] = kind;
    out.put_slice(&text[at - 1..]);
}

fn line(out: &mut impl BufMut, kind: u8, text: &[u8]) {
    out.put_u8(kind);
    out.put_slice(text);
    out.put_slice(b"\r\n");
}

fn header(out: &mut impl BufMut, kind: u8, count: u64) {
    put_number_line(out, kind, count.cast_signed());
}

fn string(out: &mut impl BufMut, kind: u8, bytes: &[u8]) {
    header(out, kind, bytes.len() as u64);
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

/// Writes a reply, token by token.
#[derive(Debug)]
pub struct ReplyWriter {
    bytes: Vec<u8>,
    allowance: usize,
}

impl Default for ReplyWriter {
    #[inline]
    fn default() -> Self {
        Self::with_allowance(0)
    }
}

/// A collection whose length is not known yet.
#[derive(Debug)]
#[must_use]
pub struct OpenArray(usize);

impl ReplyWriter {
    /// A writer for a reader that takes replies of this many bytes, even if that is beyond the limit for clients. The writer
    /// itself enforces no limit.
    #[inline]
    #[must_use]
    pub fn with_allowance(allowance: usize) -> Self {
        Self {
            // Most replies would otherwise be reallocated several times.
            bytes: Vec::with_capacity(64),
            allowance,
        }
    }

    /// See [`Self::with_allowance`].
    #[inline]
    #[must_use]
    pub fn allowance(&self) -> usize {
        self.allowance
    }

    /// Changes the allowance for what is written from now on.
    #[inline]
    pub fn set_allowance(&mut self, allowance: usize) {
        self.allowance = allowance;
    }

    /// A status: OK and other fixed words.
    pub fn status(&mut self, text: &'static str) {
        self.token(&Token::Status(Bytes::from_static(text.as_bytes())));
    }

    /// OK.
    pub fn ok(&mut self) {
        self.status("OK");
    }

    /// An error.
    pub fn error(&mut self, text: &[u8]) {
        self.token(&Token::Error(Bytes::copy_from_slice(text)));
    }

    /// A number.
    pub fn int(&mut self, number: i64) {
        self.token(&Token::Int(number));
    }

    /// The length of something.
    pub fn length(&mut self, length: u64) {
        self.int(i64::try_from(length).unwrap_or(i64::MAX));
    }

    /// A string of bytes.
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.bytes.reserve(bytes.len() + 16);
        self.bytes.push(BULK);
        put_bytes(&mut self.bytes, bytes);
    }

    /// A string, or nothing.
    pub fn bulk_or_nil(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.nil(),
        }
    }

    /// A null in place of a string.
    pub fn nil(&mut self) {
        self.token(&Token::Nil);
    }

    /// A null in place of an array.
    pub fn nil_array(&mut self) {
        self.token(&Token::NilArray);
    }

    /// A floating-point number.
    pub fn double(&mut self, number: f64) {
        self.token(&Token::Double(number));
    }

    /// A floating-point number with these digits.
    pub fn number(&mut self, digits: &str) {
        self.token(&Token::Number(Bytes::copy_from_slice(digits.as_bytes())));
    }

    /// Begins an array with `count` elements.
    pub fn array(&mut self, count: usize) {
        self.token(&Token::Array(count as u32));
    }

    /// Begins a set with `count` elements.
    pub fn set(&mut self, count: usize) {
        self.token(&Token::Set(count as u32));
    }

    /// Begins a map with `count` keys, each followed by its value.
    pub fn map(&mut self, count: usize) {
        self.token(&Token::Map(count as u32));
    }

    /// Begins `count` pairs.
    pub fn pairs(&mut self, count: usize) {
        self.token(&Token::Pairs(count as u32));
    }

    /// Begins a [`Token::Keyed`] whose length is set later by [`ReplyWriter::close`].
    pub fn open_keyed(&mut self) -> OpenArray {
        self.token(&Token::Keyed(0));
        OpenArray(self.bytes.len())
    }

    /// Begins an array whose length is set later by [`ReplyWriter::close`].
    pub fn open_array(&mut self) -> OpenArray {
        self.array(0);
        OpenArray(self.bytes.len())
    }

    /// Sets the length of an open collection.
    pub fn close(&mut self, array: OpenArray, count: usize) {
        self.bytes[array.0 - 4..array.0].copy_from_slice(&(count as u32).to_le_bytes());
    }

    /// How much is written, for [`ReplyWriter::truncate`].
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether nothing is written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Discards everything written since [`ReplyWriter::len`] returned `length`.
    pub fn truncate(&mut self, length: usize) {
        self.bytes.truncate(length);
    }

    /// Returns the reply. Every collection must have been given as many elements as it announced.
    #[must_use]
    pub fn finish(self) -> Reply {
        Reply(self.bytes.into())
    }

    /// A whole reply.
    pub fn reply(&mut self, reply: &Reply) {
        self.bytes.extend_from_slice(&reply.0);
    }

    /// A reply that `two` writes for RESP2, and `three` for RESP3.
    pub fn versioned(&mut self, two: impl FnOnce(&mut Self), three: impl FnOnce(&mut Self)) {
        let mut both = Self::default();
        two(&mut both);
        three(&mut both);
        self.token(&Token::Versioned(both.bytes.into()));
    }

    /// Any token.
    pub fn token(&mut self, token: &Token) {
        token.put(&mut self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_written_in_both_versions() {
        let mut writer = ReplyWriter::default();
        let all = writer.open_array();
        writer.pairs(2);
        for member in [b"a", b"b"] {
            writer.bulk(member);
            writer.double(1.5);
        }
        writer.map(1);
        writer.int(7);
        writer.nil();
        writer.set(1);
        writer.status("OK");
        writer.nil_array();
        writer.close(all, 4);
        let reply = writer.finish();
        assert_eq!(Reply::decode(reply.as_bytes().clone()).unwrap(), reply);
        let text = |version| {
            let mut out = Vec::new();
            reply.write(version, &mut out);
            String::from_utf8(out).unwrap().replace("\r\n", " ")
        };
        assert_eq!(
            text(Resp::Two),
            "*4 *4 $1 a $3 1.5 $1 b $3 1.5 *2 :7 $-1 *1 +OK *-1 "
        );
        assert_eq!(
            text(Resp::Three),
            "*4 *2 *2 $1 a ,1.5 *2 $1 b ,1.5 %1 :7 _ ~1 +OK _ "
        );
    }

    #[test]
    fn keyed_replies_are_a_map_or_pairs() {
        let mut writer = ReplyWriter::default();
        let keyed = writer.open_keyed();
        for key in [b"a", b"b"] {
            writer.bulk(key);
            writer.array(1);
            writer.int(7);
        }
        writer.close(keyed, 2);
        let reply = Reply::decode(writer.bytes.into()).unwrap();
        for (version, text) in [
            (Resp::Two, "*2 *2 $1 a *1 :7 *2 $1 b *1 :7 "),
            (Resp::Three, "%2 $1 a *1 :7 $1 b *1 :7 "),
        ] {
            let mut out = Vec::new();
            reply.write(version, &mut out);
            assert_eq!(out, text.replace(' ', "\r\n").as_bytes());
        }
    }

    #[test]
    fn what_is_not_one_reply_is_refused() {
        let mut writer = ReplyWriter::default();
        writer.array(2);
        writer.int(1);
        let short = writer.bytes.clone();
        writer.int(2);
        writer.int(3);
        for bytes in [short, writer.bytes, Vec::new(), vec![99]] {
            assert!(Reply::decode(bytes.into()).is_err());
        }
    }
}
