//! An encoded message that is queued for a connection to another node. Its long byte strings are not copied but shared with
//! the sender, so a value that waits for several followers is in memory once.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use quorate_proto::LeftOut;

/// An encoded message, which is consumed from the front.
pub(crate) struct Encoded {
    /// Everything but the long byte strings.
    copied: Vec<u8>,
    /// How much of `copied` is consumed.
    at: usize,
    /// What is left of the long byte strings, each with its position in `copied`.
    shared: VecDeque<(usize, Bytes)>,
    left: usize,
}

impl Encoded {
    /// Takes the message that was encoded into `buffer` from `start` on.
    pub(crate) fn split_off(buffer: &mut Vec<u8>, start: usize, mut left_out: LeftOut) -> Self {
        let copied = buffer[start..].to_vec();
        buffer.truncate(start);
        left_out.iter_mut().for_each(|(position, _)| *position -= start);
        Self {
            left: copied.len() + left_out.iter().map(|(_, bytes)| bytes.len()).sum::<usize>(),
            copied,
            at: 0,
            shared: left_out.into(),
        }
    }

    /// The bytes that are not consumed.
    pub(crate) fn left(&self) -> usize {
        self.left
    }

    /// Consumes the next `length` bytes, and appends them to `out`.
    pub(crate) fn put_next(&mut self, mut length: usize, out: &mut Vec<u8>) {
        assert!(length <= self.left, "{length} of {} bytes", self.left);
        self.left -= length;
        while length > 0 {
            match self.shared.front_mut() {
                Some((position, bytes)) if *position == self.at => {
                    let taken = length.min(bytes.len());
                    out.extend_from_slice(&bytes[..taken]);
                    bytes.advance(taken);
                    if bytes.is_empty() {
                        self.shared.pop_front();
                    }
                    length -= taken;
                }
                next => {
                    let end = next.map_or(self.copied.len(), |(position, _)| *position);
                    let taken = length.min(end - self.at);
                    out.extend_from_slice(&self.copied[self.at..self.at + taken]);
                    self.at += taken;
                    length -= taken;
                }
            }
        }
    }
}
