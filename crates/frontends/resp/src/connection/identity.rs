//! What identifies a connection: its ids, its address, and the names that its client gives itself.

use std::hash::Hasher as _;

use bytes::Bytes;
use siphasher::sip128::{Hasher128 as _, SipHasher24};

/// A name that a client sets with CLIENT SETNAME, SETINFO or CAPA.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Label {
    Name,
    Library,
    LibraryVersion,
    /// A letter for each capability.
    Capabilities,
}

#[derive(Debug)]
pub(crate) struct Identity {
    /// The id by which the driver (the server's event loop) finds the connection.
    pub(crate) id: u32,
    /// The answer to CLIENT ID.
    pub(crate) number: u64,
    /// The client's address, as `host:port`.
    pub(crate) peer: String,
    pub(crate) created_ms: u64,
    /// Indexed by [`Label`].
    labels: [Bytes; 4],
    /// How many times [`Identity::next_random`] was called.
    randoms_drawn: u64,
}

impl Identity {
    pub(crate) fn new(id: u32, peer: String, created_ms: u64) -> Self {
        Self {
            id,
            number: u64::from(id),
            peer,
            created_ms,
            labels: Default::default(),
            randoms_drawn: 0,
        }
    }

    /// Empty if the client has given none.
    pub(crate) fn label(&self, label: Label) -> &Bytes {
        &self.labels[label as usize]
    }

    /// The text is copied, because a slice would keep the input buffer in memory as long as the connection.
    pub(crate) fn set_label(&mut self, label: Label, text: &[u8]) {
        self.labels[label as usize] = Bytes::copy_from_slice(text);
    }

    /// A new pseudo-random number, which cannot be guessed without the node's secret.
    pub(crate) fn next_random(&mut self, secret: u128) -> u128 {
        self.randoms_drawn += 1;
        let mut hasher = SipHasher24::new_with_key(&secret.to_le_bytes());
        for word in [self.number, self.created_ms, self.randoms_drawn] {
            hasher.write_u64(word);
        }
        hasher.finish128().as_u128()
    }
}
