//! TLS for nodes and clients, by `rustls`.
//!
//! | module | subject |
//! | --- | --- |
//! | `stream` | a socket that never blocks, and may be encrypted |
//! | `files` | certificates, keys and secrets in files |
//! | `client` | what a client trusts and shows |
//! | `node` | what a node trusts and shows, to clients and to other nodes |
//! | `make` | new authorities, certificates and secrets |
//!
//! The last two need the feature `node`.

mod client;
mod files;
#[cfg(feature = "node")]
pub mod make;
#[cfg(feature = "node")]
pub mod node;
mod stream;

use std::sync::Arc;

pub use client::{ClientFiles, explain, server_name};
pub use files::{check_private, read_secret};
pub use rustls;
pub use stream::{Acceptor, HANDSHAKE, Stream};

/// The name that the certificates of nodes have, and those of clients do not.
pub const NODE_NAME: &str = "node.quorate";

/// How a node speaks to the others.
#[derive(Clone, Debug)]
pub struct PeerTls {
    /// For connections that it accepts.
    pub server: Arc<rustls::ServerConfig>,
    /// For those that it dials.
    pub client: Arc<rustls::ClientConfig>,
    /// It also speaks to nodes that do not encrypt yet.
    pub allows_plain: bool,
}

impl PeerTls {
    /// Begins a handshake with another node.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn dial(&self) -> std::io::Result<rustls::ClientConnection> {
        rustls::ClientConnection::new(Arc::clone(&self.client), server_name(NODE_NAME)?)
            .map_err(std::io::Error::other)
    }
}

/// Named in each configuration, because a program that embeds the client may have another default.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; see docs/adr/0010-users.md"
)]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
