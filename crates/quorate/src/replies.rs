//! Replies as redis-cli prints them, and as JSON.

use serde_json::{Value, json};

use crate::client::Reply;

/// For people: with types, quotes and numbered lists. It ends with a line break.
pub(crate) fn formatted(reply: &Reply) -> String {
    indented(reply, 0)
}

/// The first line is not indented, because it continues that of its number.
fn indented(reply: &Reply, indent: usize) -> String {
    match reply {
        Reply::Simple(text) => format!("{text}\n"),
        Reply::Error(text) => format!("(error) {text}\n"),
        Reply::Int(number) => format!("(integer) {number}\n"),
        Reply::Bulk(bytes) => format!("{}\n", quoted(bytes)),
        Reply::Nil => "(nil)\n".to_owned(),
        Reply::Array(items) if items.is_empty() => "(empty array)\n".to_owned(),
        Reply::Array(items) => {
            let digits = items.len().to_string().len();
            let lines = items.iter().enumerate().map(|(at, item)| {
                let width = if at == 0 { digits } else { indent + digits };
                format!("{:>width$}) {}", at + 1, indented(item, indent + digits + 2))
            });
            lines.collect()
        }
    }
}

/// Bytes in double quotes, in a form that can be typed again.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for byte in bytes {
        match byte {
            7 => text += "\\a",
            8 => text += "\\b",
            b'\'' => text.push('\''),
            _ => text.extend(byte.escape_ascii().map(char::from)),
        }
    }
    text + "\""
}

/// For programs: the bytes themselves, and a line for each item of a list. It ends with a line break.
pub(crate) fn raw(reply: &Reply) -> Vec<u8> {
    match reply {
        Reply::Simple(text) => format!("{text}\n").into_bytes(),
        Reply::Error(text) => format!("{text}\n\n").into_bytes(),
        Reply::Int(number) => format!("{number}\n").into_bytes(),
        Reply::Bulk(bytes) => [bytes, &b"\n"[..]].concat(),
        Reply::Array(items) if !items.is_empty() => items.iter().flat_map(raw).collect(),
        Reply::Nil | Reply::Array(_) => b"\n".to_vec(),
    }
}

/// An error is `{"error": …}`.
pub(crate) fn json(reply: &Reply) -> Value {
    match reply {
        Reply::Simple(text) => json!(text),
        Reply::Error(text) => json!({"error": text}),
        Reply::Int(number) => json!(number),
        Reply::Bulk(bytes) => bytes_json(bytes),
        Reply::Nil => Value::Null,
        Reply::Array(items) => items.iter().map(json).collect(),
    }
}

/// A string, or `{"base64": …}` if the bytes are not UTF-8.
pub(crate) fn bytes_json(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({"base64": data_encoding::BASE64.encode(bytes)}),
    }
}
