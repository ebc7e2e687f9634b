//! The output buffer: encoded replies that wait to be sent. Large values are referenced instead of copied.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

/// Values from this size on are sent without a copy, because copying them would delay all other clients.
const SHARED_BYTES_MIN: usize = 64 << 10;
/// Larger buffers are freed as soon as they are empty; smaller ones when the connection has been idle for some seconds.
pub(crate) const KEPT_BYTES_MAX: usize = 256 << 10;

/// Encoded replies in the order of their commands. The driver (the server's event loop) sends from the front.
#[derive(Debug, Default)]
pub struct Output {
    /// Finished chunks and large values, which are sent before `tail`.
    parts: VecDeque<Bytes>,
    parts_bytes: usize,
    /// How much of the first part has been sent. Its memory is freed only as a whole.
    front_sent: usize,
    /// The buffer to which replies are written.
    tail: BytesMut,
}

impl Output {
    /// Bytes that wait to be sent.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.parts_bytes + self.tail.len()
    }

    /// Whether nothing waits to be sent.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The next bytes to send. Empty only if nothing waits.
    #[must_use]
    #[inline]
    pub fn front(&self) -> &[u8] {
        self.parts.front().map_or(&self.tail[..], |part| &part[..])
    }

    /// Removes bytes that were sent from the front.
    ///
    /// # Panics
    /// If [`Output::front`] is shorter.
    pub fn advance(&mut self, bytes: usize) {
        let Some(front) = self.parts.front_mut() else {
            // Clearing keeps the buffer's start, so the next reply need not reclaim it.
            if bytes == self.tail.len() {
                self.tail.clear();
            } else {
                self.tail.advance(bytes);
            }
            // The capacity would not count the part that was sent.
            if self.tail.is_empty() && self.tail.try_reclaim(KEPT_BYTES_MAX + 1) {
                self.tail = BytesMut::new();
            }
            return;
        };
        front.advance(bytes);
        self.parts_bytes -= bytes;
        self.front_sent += bytes;
        if front.is_empty() {
            self.front_sent = 0;
            self.parts.pop_front();
        }
    }

    /// Removes everything, and returns it in one piece.
    pub fn split(&mut self) -> BytesMut {
        let mut all = BytesMut::with_capacity(self.len());
        self.parts.drain(..).for_each(|part| all.extend_from_slice(&part));
        (self.parts_bytes, self.front_sent) = (0, 0);
        all.extend_from_slice(&self.tail.split());
        all
    }

    /// The buffer to which the next reply is written.
    pub(crate) fn tail(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    /// Ends a reply, and starts a new buffer if the current one has grown large. Otherwise it would be copied again and
    /// again as it grows, and its sent part could not be freed.
    #[inline]
    pub(crate) fn end_reply(&mut self) {
        if self.tail.len() > KEPT_BYTES_MAX {
            self.retire_tail();
        }
    }

    #[cold]
    fn retire_tail(&mut self) {
        self.parts_bytes += self.tail.len();
        self.parts.push_back(std::mem::take(&mut self.tail).freeze());
    }

    /// Whether the reply that was just written, when [`Output::len`] was `start`, is an error.
    #[inline]
    pub(crate) fn has_error_at(&self, start: usize) -> bool {
        self.since(start).first() == Some(&b'-')
    }

    /// What was written since the output had this length. Empty if that includes a [shared](Output::shares) value.
    #[inline]
    pub(crate) fn since(&self, len: usize) -> &[u8] {
        let from = len.checked_sub(self.parts_bytes);
        from.and_then(|from| self.tail.get(from..)).unwrap_or_default()
    }

    /// Removes what was written since the output had this length.
    #[cold]
    pub(crate) fn truncate(&mut self, len: usize) {
        self.tail.truncate(len.saturating_sub(self.parts_bytes));
        while self.parts_bytes > len
            && let Some(last) = self.parts.back_mut()
        {
            let surplus = last.len().min(self.parts_bytes - len);
            last.truncate(last.len() - surplus);
            self.parts_bytes -= surplus;
            if last.is_empty() {
                self.parts.pop_back();
            }
        }
    }

    /// The capacity of the buffer for replies.
    pub fn capacity(&self) -> usize {
        self.tail.capacity()
    }

    /// The memory that the buffers take beyond [`Output::len`].
    #[inline]
    pub(crate) fn overhead(&self) -> usize {
        self.front_sent + self.tail.capacity() - self.tail.len()
    }

    /// The memory of each finished chunk and large value.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = usize> {
        let sent = std::iter::once(self.front_sent).chain(std::iter::repeat(0));
        self.parts.iter().zip(sent).map(|(part, sent)| part.len() + sent)
    }

    /// Whether values of this length are written with [`Output::bulk`].
    pub(crate) fn shares(bytes: usize) -> bool {
        bytes >= SHARED_BYTES_MIN
    }

    /// Writes a string without copying it.
    pub(crate) fn bulk(&mut self, value: Bytes) {
        self.tail
            .extend_from_slice(format!("${}\r\n", value.len()).as_bytes());
        let before = self.tail.split().freeze();
        self.parts_bytes += before.len() + value.len();
        self.parts.extend([before, value]);
        self.tail.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_replies_do_not_gather_in_one_buffer() {
        let mut output = Output::default();
        let replies: Vec<_> = (0..50).map(|byte| vec![byte; 100_000]).collect();
        for reply in &replies {
            output.tail().extend_from_slice(reply);
            output.end_reply();
            assert!(output.capacity().max(output.front().len()) <= 2 * KEPT_BYTES_MAX);
        }
        assert!(output.split() == replies.concat());
    }

    #[test]
    fn shared_values_stand_between_the_replies_around_them() {
        let value = Bytes::from(vec![b'v'; SHARED_BYTES_MIN]);
        let mut output = Output::default();
        output.tail().extend_from_slice(b"+A\r\n");
        output.bulk(value.clone());
        output.bulk(value.clone());
        output.tail().extend_from_slice(b"+B\r\n");
        let text = String::from_utf8(value.to_vec()).unwrap();
        let want = format!("+A\r\n$65536\r\n{text}\r\n$65536\r\n{text}\r\n+B\r\n");
        let mut sent = Vec::new();
        while !output.is_empty() {
            assert_eq!(output.len(), want.len() - sent.len());
            let piece = output.front().len().min(1000);
            sent.extend_from_slice(&output.front()[..piece]);
            output.advance(piece);
        }
        assert!(sent == want.as_bytes());
        output.bulk(value);
        output.tail().extend_from_slice(b"+B\r\n");
        assert!(want.as_bytes().ends_with(&output.split()) && output.is_empty());
    }
}
