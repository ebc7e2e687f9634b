//! A pool of vectors that Raft groups and their driver (the application that does the I/O) reuse, to avoid an
//! allocation for each `Ready`.

use alloc::vec::Vec;
use core::mem;

use crate::{Entry, Message};

/// A pool of empty vectors, so that taking a [`crate::Ready`] need not allocate.
///
/// A driver keeps one pool for all the Raft groups on its thread. It takes work with [`crate::RawNode::ready_with`],
/// and returns each vector when it is done with it, at any time and whichever group it came from. Returning vectors is
/// optional. The groups themselves keep almost no spare capacity, so idle groups stay small.
///
/// ```
/// # use quorate_raft::{Buffers, RawNode, Storage, StepError};
/// fn turn<S: Storage>(node: &mut RawNode<S>, buffers: &mut Buffers) -> Result<(), StepError> {
///     let mut ready = node.ready_with(buffers)?;
///     for message in ready.send_now.drain(..) {
///         // encode and send it
///         buffers.reuse_message(message);
///     }
///     buffers.reuse_messages(ready.send_now);
///     if let Some(work) = ready.apply {
///         // apply the entries
///         buffers.reuse_entries(work.entries);
///     }
///     Ok(())
/// }
/// ```
#[derive(Debug, Default)]
pub struct Buffers {
    entries: Vec<Vec<Entry>>,
    messages: Vec<Vec<Message>>,
}

/// The most vectors of each kind in the pool. One `Ready` of a leader with two followers uses five.
const POOLED_MAX: usize = 16;
/// Vectors with a larger capacity are freed, so that one burst does not pin its memory forever.
const CAPACITY_MAX: usize = 4096;

impl Buffers {
    /// Creates an empty pool.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a vector of entries to the pool, after they were stored, sent or applied.
    #[inline]
    pub fn reuse_entries(&mut self, entries: Vec<Entry>) {
        keep(&mut self.entries, entries);
    }

    /// Returns a vector of messages to the pool, after they were sent.
    #[inline]
    pub fn reuse_messages(&mut self, messages: Vec<Message>) {
        keep(&mut self.messages, messages);
    }

    /// Returns the vector of entries in an append message to the pool, after the message was encoded.
    pub fn reuse_message(&mut self, message: Message) {
        if let crate::MessageBody::Append { entries, .. } = message.body {
            self.reuse_entries(entries);
        }
    }

    /// Takes an empty vector from the pool, or creates one.
    #[inline]
    pub(crate) fn entries(&mut self) -> Vec<Entry> {
        self.entries.pop().unwrap_or_default()
    }

    /// Takes the contents of `messages`, and leaves a pooled vector in its place.
    #[inline]
    pub(crate) fn take_messages(&mut self, messages: &mut Vec<Message>) -> Vec<Message> {
        if messages.is_empty() {
            return Vec::new();
        }
        mem::replace(messages, self.messages.pop().unwrap_or_default())
    }
}

#[inline]
fn keep<T>(kept: &mut Vec<Vec<T>>, mut vector: Vec<T>) {
    let capacity = vector.capacity();
    if capacity > 0 && capacity <= CAPACITY_MAX && kept.len() < POOLED_MAX {
        vector.clear();
        kept.push(vector);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_is_empty_and_bounded() {
        let mut buffers = Buffers::new();
        for capacity in [0, 8, CAPACITY_MAX + 1] {
            buffers.reuse_messages(Vec::with_capacity(capacity));
        }
        assert_eq!(
            buffers.messages.len(),
            1,
            "neither what has no room nor what has too much"
        );
        for _ in 0..2 * POOLED_MAX {
            buffers.reuse_entries(Vec::with_capacity(1));
        }
        assert_eq!(buffers.entries.len(), POOLED_MAX);
        let entries = buffers.entries();
        assert!(entries.is_empty() && entries.capacity() > 0);
    }
}
