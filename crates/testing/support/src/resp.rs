//! RESP2 and RESP3 for tests: an encoder of commands, and a reader of replies.
//!
//! A [`Reply`] keeps the bytes as they were sent, so that the replies of two servers can be compared exactly. The reader
//! shares no code with the server or the client library, so a mistake in their codecs cannot hide itself.

use std::io::{BufRead, ErrorKind, Read, Write};

/// Encodes a command as an array of bulk strings.
#[must_use]
pub fn encode(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        bytes.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        bytes.extend_from_slice(arg);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Sends a request, which may hold any number of commands or be malformed, and returns the bytes of all its replies.
///
/// An ECHO is sent after the request. The replies end where that of the ECHO begins, or with the connection.
///
/// # Panics
/// If the request cannot be sent, or the stream's read timeout passes.
pub fn exchange(stream: &mut (impl Read + Write), request: &[u8]) -> Vec<u8> {
    stream.write_all(request).expect("the request is sent");
    // After a protocol error, the server may have closed the connection already.
    let _ = stream.write_all(&encode(&[b"ECHO", b"end of replies"]));
    let (mut replies, mut piece) = (Vec::new(), [0; 1 << 16]);
    loop {
        match stream.read(&mut piece) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                panic!("the replies to {} do not end", request.escape_ascii())
            }
            Ok(0) | Err(_) => return replies,
            Ok(length) => replies.extend_from_slice(&piece[..length]),
        }
        if let Some(replies) = replies.strip_suffix(b"$14\r\nend of replies\r\n") {
            return replies.to_vec();
        }
    }
}

/// One reply or push message. All byte strings include the type byte and the line ends.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reply {
    /// A string, error, number or null.
    Scalar(Vec<u8>),
    /// The header line and the elements of an array, set, map or push message. In a map, keys and values alternate.
    Aggregate(Vec<u8>, Vec<Reply>),
}

impl Reply {
    /// Reads the next reply from a connection or a byte slice.
    ///
    /// # Panics
    /// If reading fails, or the input ends before the reply does.
    pub fn read(input: &mut impl BufRead) -> Self {
        Self::read_unless_closed(input).expect("a reply, not the end of the input")
    }

    /// Like [`Reply::read`], but returns `None` if the input ends before the reply begins.
    ///
    /// # Panics
    /// If reading fails, or the input ends inside the reply.
    pub fn read_unless_closed(input: &mut impl BufRead) -> Option<Self> {
        let mut bytes = Vec::new();
        input.read_until(b'\n', &mut bytes).expect("a reply");
        let (&kind, line) = bytes.split_first()?;
        let line = line.strip_suffix(b"\r\n").expect("a whole line");
        // The nulls of RESP2 have the length -1, which does not parse.
        let length: Option<usize> = std::str::from_utf8(line).ok().and_then(|text| text.parse().ok());
        Some(match (kind, length) {
            (b'$' | b'=', Some(length)) => {
                let header = bytes.len();
                bytes.resize(header + length + 2, 0);
                input.read_exact(&mut bytes[header..]).expect("a whole string");
                Self::Scalar(bytes)
            }
            (b'*' | b'~' | b'>' | b'%', Some(length)) => {
                let count = if kind == b'%' { 2 * length } else { length };
                Self::Aggregate(bytes, (0..count).map(|_| Self::read(input)).collect())
            }
            _ => Self::Scalar(bytes),
        })
    }

    /// The type byte, such as `-` for an error.
    #[must_use]
    pub fn kind(&self) -> u8 {
        let (Self::Scalar(bytes) | Self::Aggregate(bytes, _)) = self;
        bytes[0]
    }

    /// The content of a scalar, without type byte, length and line end. `None` for a null or an aggregate.
    #[must_use]
    pub fn content(&self) -> Option<&[u8]> {
        let Self::Scalar(bytes) = self else { return None };
        let start = match self.kind() {
            b'$' | b'=' | b'*' | b'_' => bytes.iter().position(|byte| *byte == b'\n')? + 1,
            _ => 1,
        };
        bytes[start..].strip_suffix(b"\r\n")
    }

    /// The contents of all scalars as text, in order and however they are nested. Nulls are left out.
    #[must_use]
    pub fn texts(&self) -> Vec<String> {
        match self {
            Self::Aggregate(_, elements) => elements.iter().flat_map(Self::texts).collect(),
            Self::Scalar(_) => {
                Vec::from_iter(self.content().map(|text| String::from_utf8_lossy(text).into()))
            }
        }
    }

    /// The reply as it was sent.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        match self {
            Self::Scalar(bytes) => bytes,
            Self::Aggregate(mut bytes, elements) => {
                for element in elements {
                    bytes.append(&mut element.into_bytes());
                }
                bytes
            }
        }
    }
}

/// A short form for assertions: the scalars, separated by spaces. Bulk strings show only their content, and other
/// scalars keep their type byte, as in `value :1 +OK $-1`.
impl std::fmt::Display for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self, self.content()) {
            (Self::Aggregate(_, elements), _) => {
                f.write_str(&Vec::from_iter(elements.iter().map(Self::to_string)).join(" "))
            }
            (_, Some(content)) if self.kind() == b'$' => f.write_str(&String::from_utf8_lossy(content)),
            (Self::Scalar(bytes), _) => f.write_str(String::from_utf8_lossy(bytes).trim_end()),
        }
    }
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Scalar(bytes) => write!(f, "{}", bytes.escape_ascii()),
            Self::Aggregate(header, elements) => write!(f, "{}{elements:?}", header.escape_ascii()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reply;

    #[test]
    fn a_nested_reply_is_read_whole_and_alone() {
        let sent = b">3\r\n$4\r\na\r\nb\r\n%1\r\n+k\r\n:-1\r\n*4\r\n$-1\r\n*-1\r\n_\r\n$0\r\n\r\n";
        let mut input = &[sent, &b"-ERR next\r\n"[..]].concat()[..];
        let reply = Reply::read(&mut input);
        assert_eq!(reply.texts(), ["a\r\nb", "k", "-1", ""]);
        assert_eq!(reply.to_string(), "a\r\nb +k :-1 $-1 *-1 _ ");
        assert_eq!(reply.into_bytes(), sent);
        assert_eq!(Reply::read(&mut input).kind(), b'-');
        assert_eq!(Reply::read_unless_closed(&mut input), None);
    }

    #[test]
    #[should_panic(expected = "a whole string")]
    fn a_truncated_reply_fails_the_test() {
        Reply::read_unless_closed(&mut &b"$4\r\nab"[..]);
    }
}
