//! Encoding and decoding of sequences of self-delimiting values: the messages in a transport frame, and the key-value
//! pairs in a snapshot chunk.

use std::ops::Range;

use bytes::Bytes;

use crate::codec::{DecodeError, LeftOut, Reader, Sharing, Wire, number_at, only, put_bytes, put_varint};
use crate::{NodeMessage, PeerMessage};

/// A cursor over consecutive encoded values.
#[derive(Clone, Debug)]
pub(crate) struct Sequence {
    pub(crate) source: Bytes,
    pub(crate) at: usize,
}

impl Sequence {
    /// The next value; `None` at the end, and after an error.
    pub(crate) fn next<T: Wire>(&mut self, what: &'static str) -> Option<Result<T, DecodeError>> {
        if self.at >= self.source.len() {
            return None;
        }
        let mut reader = Reader::starting_at(&self.source, self.at);
        let value = T::take(&mut reader, what);
        self.at = if value.is_ok() {
            reader.at()
        } else {
            self.source.len()
        };
        Some(value)
    }
}

macro_rules! messages {
    ($message:ident, $messages:ident, $what:literal) => {
        impl $message {
            /// Appends the message's bytes.
            pub fn encode(&self, out: &mut Vec<u8>) {
                self.put(out);
            }

            /// Like [`encode`](Self::encode), but does not copy the long byte strings that would take `out` to
            /// `copy_below` bytes or more. It returns those.
            pub fn encode_sharing(&self, out: &mut Vec<u8>, copy_below: usize) -> LeftOut {
                let mut sink = Sharing {
                    buffer: std::mem::take(out),
                    left_out: LeftOut::new(),
                    copy_below,
                };
                self.put(&mut sink);
                *out = sink.buffer;
                sink.left_out
            }

            /// Reads a message; its byte strings are slices of `source`.
            ///
            /// # Errors
            /// Anything but exactly one message.
            pub fn decode(source: Bytes) -> Result<Self, DecodeError> {
                only(Reader::new(&source), $what)
            }

            /// Decodes consecutive messages.
            #[must_use]
            pub fn decode_all(source: Bytes) -> $messages {
                $messages(Sequence { source, at: 0 })
            }
        }

        /// The messages in a buffer, in order. After an error there are no more.
        #[derive(Clone, Debug)]
        pub struct $messages(Sequence);

        impl Iterator for $messages {
            type Item = Result<$message, DecodeError>;

            fn next(&mut self) -> Option<Self::Item> {
                self.0.next($what)
            }
        }
    };
}

messages!(PeerMessage, PeerMessages, "peer message");
messages!(NodeMessage, NodeMessages, "node message");

/// Appends a key and a value, each preceded by its length as a varint.
pub fn encode_pair(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    put_bytes(out, key);
    put_bytes(out, value);
}

/// Reads pairs written by [`encode_pair`]; keys and values are slices of `source`.
#[must_use]
pub fn decode_pairs(source: Bytes) -> Pairs {
    Pairs(Sequence { source, at: 0 })
}

/// The positions of the key and the value of the pair that begins at `at`, where [`decode_pairs`] would count references.
/// `None` if there is no whole pair.
#[must_use]
#[inline(always)]
pub fn pair_at(source: &Bytes, at: usize) -> Option<[Range<usize>; 2]> {
    let key = element_at(source, at)?;
    let value = element_at(source, key.end)?;
    Some([key, value])
}

/// Like [`pair_at`], for what [`encode_element`] writes.
#[must_use]
#[inline(always)]
pub fn element_at(source: &[u8], at: usize) -> Option<Range<usize>> {
    let (length, start) = number_at(source, at)?;
    (length <= (source.len() - start) as u64).then(|| start..start + length as usize)
}

/// Appends a number as a varint.
#[inline]
pub fn encode_number(out: &mut Vec<u8>, number: u64) {
    put_varint(out, number);
}

/// The pairs in a buffer, in order. After an error there are no more.
#[derive(Clone, Debug)]
pub struct Pairs(Sequence);

impl Iterator for Pairs {
    type Item = Result<(Bytes, Bytes), DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next("pair")
    }
}

/// Appends a string of bytes: its length as a varint, then the bytes.
pub fn encode_element(out: &mut Vec<u8>, element: &[u8]) {
    put_bytes(out, element);
}

/// Decodes consecutive elements written by [`encode_element`]. They are slices of `source`.
pub fn decode_elements(source: Bytes) -> impl Iterator<Item = Result<Bytes, DecodeError>> {
    let mut row = Sequence { source, at: 0 };
    std::iter::from_fn(move || row.next("element"))
}
