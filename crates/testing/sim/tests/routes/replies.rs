//! Compares the replies that differently shaped clusters give to the same Redis command, and formats commands and
//! replies for a failing test's message.

use bytes::Bytes;
use quorate_testing::resp::Reply;

/// What may differ between two correct replies to one command.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Tolerance {
    /// They are equal byte for byte.
    #[default]
    None,
    /// The order of the elements.
    Order,
    /// Deadlines and times to live, by one part in 10,000. Those that programs set are much further apart.
    Deadline,
    /// All but errors and the types of the elements: the reply is a random pick, a clock or an estimate.
    Types,
}

impl Tolerance {
    pub(super) fn named(name: &str) -> Self {
        match name {
            "order" => Self::Order,
            "deadline" => Self::Deadline,
            "types" => Self::Types,
            _ => panic!("there is no tolerance ~{name}"),
        }
    }

    pub(super) fn accepts(self, expected: &Reply, got: &Reply) -> bool {
        match (expected, got) {
            _ if expected == got => true,
            (Reply::Aggregate(expected_header, expected), Reply::Aggregate(header, got)) => {
                let (mut expected, mut got) = (Vec::from_iter(expected), Vec::from_iter(got));
                if self == Self::Order {
                    expected.sort();
                    got.sort();
                }
                expected_header == header
                    && expected
                        .iter()
                        .zip(got)
                        .all(|(expected, got)| self.accepts(expected, got))
            }
            _ => match (self, integer(expected).zip(integer(got))) {
                (Self::Deadline, Some((expected, got))) => (expected - got).abs() <= expected / 10_000,
                (Self::Types, _) => {
                    expected.kind() == got.kind() && is_null(expected) == is_null(got) && !has_error(got)
                }
                _ => false,
            },
        }
    }
}

pub(super) fn integer(reply: &Reply) -> Option<i64> {
    (reply.kind() == b':').then(|| reply.texts()[0].parse().unwrap())
}

pub(super) fn is_null(reply: &Reply) -> bool {
    matches!(reply, Reply::Scalar(_)) && reply.content().is_none()
}

pub(super) fn has_error(reply: &Reply) -> bool {
    reply.kind() == b'-' || elements(reply).iter().any(has_error)
}

pub(super) fn elements(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Aggregate(_, elements) => elements,
        Reply::Scalar(_) => &[],
    }
}

pub(super) fn content(reply: &Reply) -> Bytes {
    Bytes::copy_from_slice(reply.content().unwrap_or_default())
}

/// Replaces RESP2's null array by its null string, and ends an error at its first zero byte, as Lua does in Redis.
pub(super) fn as_through_lua(reply: &Reply) -> Reply {
    match reply {
        Reply::Aggregate(header, elements) => {
            Reply::Aggregate(header.clone(), elements.iter().map(as_through_lua).collect())
        }
        _ if is_null(reply) => Reply::Scalar(b"$-1\r\n".to_vec()),
        Reply::Scalar(line) if reply.kind() == b'-' && line.contains(&0) => {
            Reply::Scalar([line.split(|byte| *byte == 0).next().unwrap(), b"\r\n"].concat())
        }
        _ => reply.clone(),
    }
}

pub(super) fn show_word(word: &[u8]) -> String {
    match word.len() {
        0 => "\"\"".to_owned(),
        1..=160 => word.escape_ascii().to_string(),
        length => format!("{}…({length} bytes)", word[..20].escape_ascii()),
    }
}

pub(super) fn show_command(words: &[Bytes]) -> String {
    abridge(words.iter().map(|word| show_word(word)).collect())
}

pub(super) fn show(reply: &Reply) -> String {
    match (reply, reply.content()) {
        (Reply::Aggregate(header, elements), _) => {
            format!(
                "{}[{}]",
                show_word(header.trim_ascii_end()),
                abridge(elements.iter().map(show).collect())
            )
        }
        (_, Some(string)) if reply.kind() == b'$' => show_word(string),
        (Reply::Scalar(line), _) => line.trim_ascii_end().escape_ascii().to_string(),
    }
}

fn abridge(mut parts: Vec<String>) -> String {
    if parts.len() > 40 {
        let omitted = 24..parts.len() - 10;
        parts.splice(omitted.clone(), [format!("…({} more)", omitted.len())]);
    }
    parts.join(" ")
}
