//! The bytes of RESP2: parses replies, and encodes GET and SET.

use crate::work::{Gen, KEY_LEN, Kind, key_bytes};

#[derive(Debug, PartialEq)]
pub enum Reply<'a> {
    Simple(&'a [u8]),
    Error(&'a [u8]),
    Int(i64),
    Bulk(&'a [u8]),
    Nil,
    Array(Vec<Reply<'a>>),
}

#[derive(Debug, PartialEq)]
pub struct Malformed;

#[inline]
fn line(buf: &[u8], from: usize) -> Result<Option<(&[u8], usize)>, Malformed> {
    match buf[from..].iter().position(|&b| b == b'\r') {
        Some(i) if from + i + 1 < buf.len() => {
            if buf[from + i + 1] != b'\n' {
                return Err(Malformed);
            }
            Ok(Some((&buf[from..from + i], from + i + 2)))
        }
        _ => Ok(None),
    }
}

#[inline]
fn int(digits: &[u8]) -> Result<i64, Malformed> {
    let (neg, digits) = match digits.first() {
        Some(b'-') => (true, &digits[1..]),
        Some(b'+') => (false, &digits[1..]),
        _ => (false, digits),
    };
    if digits.is_empty() || digits.len() > 19 {
        return Err(Malformed);
    }
    let mut n: i64 = 0;
    for &d in digits {
        if !d.is_ascii_digit() {
            return Err(Malformed);
        }
        n = n
            .checked_mul(10)
            .and_then(|n| n.checked_add(i64::from(d - b'0')))
            .ok_or(Malformed)?;
    }
    Ok(if neg { -n } else { n })
}

/// Parses one reply that starts at `pos`: the reply and the position after it, or None when the
/// buffer ends before the reply does.
pub fn parse(buf: &[u8], pos: usize) -> Result<Option<(Reply<'_>, usize)>, Malformed> {
    let Some(&kind) = buf.get(pos) else {
        return Ok(None);
    };
    let Some((head, mut at)) = line(buf, pos + 1)? else {
        return Ok(None);
    };
    let reply = match kind {
        b'+' => Reply::Simple(head),
        b'-' => Reply::Error(head),
        b':' => Reply::Int(int(head)?),
        b'_' => Reply::Nil,
        b'$' => {
            let len = int(head)?;
            if len < 0 {
                Reply::Nil
            } else {
                let end = at + len as usize;
                if buf.len() < end + 2 {
                    return Ok(None);
                }
                if &buf[end..end + 2] != b"\r\n" {
                    return Err(Malformed);
                }
                let body = &buf[at..end];
                at = end + 2;
                Reply::Bulk(body)
            }
        }
        b'*' => {
            let len = int(head)?;
            if len < 0 {
                Reply::Nil
            } else {
                let mut items = Vec::with_capacity((len as usize).min(1024));
                for _ in 0..len {
                    let Some((item, next)) = parse(buf, at)? else {
                        return Ok(None);
                    };
                    items.push(item);
                    at = next;
                }
                Reply::Array(items)
            }
        }
        _ => return Err(Malformed),
    };
    Ok(Some((reply, at)))
}

/// Encodes the SETs and GETs of the load.
pub struct Encoder {
    set_head: Vec<u8>,
    get_head: Vec<u8>,
    value_size: usize,
}

impl Encoder {
    pub fn new(value_size: usize) -> Self {
        Encoder {
            set_head: format!("*3\r\n$3\r\nSET\r\n${KEY_LEN}\r\n").into_bytes(),
            get_head: format!("*2\r\n$3\r\nGET\r\n${KEY_LEN}\r\n").into_bytes(),
            value_size,
        }
    }

    pub fn put(&self, out: &mut Vec<u8>, kind: Kind, key: u64, generator: &mut Gen) {
        match kind {
            Kind::Get => {
                out.extend_from_slice(&self.get_head);
                out.extend_from_slice(&key_bytes(key));
                out.extend_from_slice(b"\r\n");
            }
            Kind::Put => {
                out.extend_from_slice(&self.set_head);
                out.extend_from_slice(&key_bytes(key));
                out.extend_from_slice(b"\r\n$");
                out.extend_from_slice(self.value_size.to_string().as_bytes());
                out.extend_from_slice(b"\r\n");
                let from = out.len();
                out.resize(from + self.value_size, 0);
                generator.fill_value(&mut out[from..]);
                out.extend_from_slice(b"\r\n");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reply_kind_parses_and_every_prefix_waits() {
        let all: &[(&[u8], Reply)] = &[
            (b"+OK\r\n", Reply::Simple(b"OK")),
            (b"-ERR x\r\n", Reply::Error(b"ERR x")),
            (b":-42\r\n", Reply::Int(-42)),
            (b"$5\r\na\r\nbc\r\n", Reply::Bulk(b"a\r\nbc")),
            (b"$0\r\n\r\n", Reply::Bulk(b"")),
            (b"$-1\r\n", Reply::Nil),
            (b"*-1\r\n", Reply::Nil),
            (
                b"*2\r\n:1\r\n*1\r\n$1\r\nx\r\n",
                Reply::Array(vec![Reply::Int(1), Reply::Array(vec![Reply::Bulk(b"x")])]),
            ),
        ];
        for (bytes, want) in all {
            assert_eq!(parse(bytes, 0), Ok(Some((clone(want), bytes.len()))));
            for cut in 0..bytes.len() {
                assert_eq!(parse(&bytes[..cut], 0), Ok(None), "{bytes:?} cut at {cut}");
            }
        }
        assert_eq!(parse(b"?what\r\n", 0), Err(Malformed));
        assert_eq!(parse(b"$1x\r\n", 0), Err(Malformed));
    }

    fn clone<'a>(r: &Reply<'a>) -> Reply<'a> {
        match r {
            Reply::Simple(b) => Reply::Simple(b),
            Reply::Error(b) => Reply::Error(b),
            Reply::Int(n) => Reply::Int(*n),
            Reply::Bulk(b) => Reply::Bulk(b),
            Reply::Nil => Reply::Nil,
            Reply::Array(v) => Reply::Array(v.iter().map(clone).collect()),
        }
    }
}
