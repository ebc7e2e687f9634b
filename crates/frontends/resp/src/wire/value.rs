//! Replies as trees.

use bytes::Bytes;

use super::write::Writer;

/// A reply that is built before it is written. Commands on keys write theirs directly.
#[derive(Clone, PartialEq, Debug)]
pub enum RespValue {
    /// An error of one line. Its first word is the code.
    Error(String),
    /// A number.
    Int(i64),
    /// A string.
    Bulk(Bytes),
    /// No value.
    Null,
    /// A boolean.
    Bool(bool),

    /// An ordered list.
    Array(Vec<RespValue>),
    /// Pairs. An array of twice the length in RESP2.
    Map(Vec<(RespValue, RespValue)>),
}

impl RespValue {
    /// A string.
    pub fn text(text: impl Into<String>) -> Self {
        RespValue::Bulk(Bytes::from(text.into()))
    }

    /// Writes the tree.
    pub fn write(&self, writer: &mut Writer<'_>) {
        match self {
            RespValue::Error(text) => writer.error(text.as_bytes()),
            RespValue::Int(number) => writer.int(*number),
            RespValue::Bulk(bytes) => writer.bulk(bytes),
            RespValue::Null => writer.null(),
            RespValue::Bool(value) => writer.bool(*value),

            RespValue::Array(items) => {
                writer.array(items.len());
                items.iter().for_each(|item| item.write(writer));
            }
            RespValue::Map(pairs) => {
                writer.map(pairs.len());
                for (key, value) in pairs {
                    key.write(writer);
                    value.write(writer);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::wire::Protocol;

    #[test]
    fn trees_are_written_depth_first() {
        let tree = RespValue::Map(vec![
            (
                RespValue::text("a"),
                RespValue::Array(vec![RespValue::Int(1), RespValue::Null]),
            ),
            (RespValue::text("b"), RespValue::Bool(true)),
        ]);
        for (protocol, want) in [
            (
                Protocol::Resp2,
                "*4\r\n$1\r\na\r\n*2\r\n:1\r\n$-1\r\n$1\r\nb\r\n:1\r\n",
            ),
            (
                Protocol::Resp3,
                "%2\r\n$1\r\na\r\n*2\r\n:1\r\n_\r\n$1\r\nb\r\n#t\r\n",
            ),
        ] {
            let mut out = BytesMut::new();
            tree.write(&mut Writer::new(&mut out, protocol));
            assert_eq!(String::from_utf8_lossy(&out), want);
        }
    }
}
