//! What tells a connection from others: its numbers, its address, and what its client calls itself.

use std::hash::Hasher as _;

use bytes::Bytes;
use siphasher::sip128::{Hasher128 as _, SipHasher24};

/// A text that a client gives of itself.
#[derive(Clone, Copy, Debug)]
pub(super) enum Label {
    Name,
    Library,
    LibraryVersion,
}

#[derive(Debug)]
pub(super) struct Identity {
    id: u32,
    number: u64,
    peer: String,
    created_ms: u64,
    labels: [Bytes; 3],
    /// How often [`Identity::draw`] was called.
    drawn: u64,
}

impl Identity {
    pub(super) fn new(id: u32, peer: String, created_ms: u64) -> Self {
        Self {
            id,
            number: u64::from(id),
            peer,
            created_ms,
            labels: Default::default(),
            drawn: 0,
        }
    }

    /// The number by which the driver finds the connection.
    pub(super) fn id(&self) -> u32 {
        self.id
    }

    /// The answer to CLIENT ID.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn renumber(&mut self, number: u64) {
        self.number = number;
    }

    pub(super) fn peer(&self) -> &str {
        &self.peer
    }

    pub(super) fn created_ms(&self) -> u64 {
        self.created_ms
    }

    /// Empty if the client has given none.
    pub(super) fn label(&self, label: Label) -> &Bytes {
        &self.labels[label as usize]
    }

    /// The text is copied, because a slice would keep the input buffer in memory as long as the connection.
    pub(super) fn set_label(&mut self, label: Label, text: &[u8]) {
        self.labels[label as usize] = Bytes::copy_from_slice(text);
    }

    /// A fresh number, which cannot be guessed without the node's secret.
    pub(super) fn draw(&mut self, secret: u128) -> u128 {
        self.drawn += 1;
        let mut hasher = SipHasher24::new_with_key(&secret.to_le_bytes());
        for word in [self.number, self.created_ms, self.drawn] {
            hasher.write_u64(word);
        }
        hasher.finish128().as_u128()
    }
}
