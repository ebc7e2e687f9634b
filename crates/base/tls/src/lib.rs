//! TLS for nodes and clients, built on `rustls`.
//!
//! | module | subject |
//! | --- | --- |
//! | `stream` | a non-blocking socket with optional TLS |
//! | `files` | reading certificates, keys and secrets |
//! | `client` | a client's TLS configuration |
//! | `node` | a node's TLS configuration, for clients and for other nodes |
//! | `make` | generating certificate authorities, certificates and secrets |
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

pub use client::{ClientFiles, TlsError, explain, server_name};
pub use files::{check_private, read_secret};
pub use rustls;
pub use stream::{Acceptor, HANDSHAKE, Stream};

/// The DNS name in every node's certificate. Client certificates lack it, so a client cannot pose as a node.
pub const NODE_NAME: &str = "node.quorate";

/// A node's configuration for mutual TLS with other nodes.
#[derive(Clone, Debug)]
pub struct PeerTls {
    /// For accepted connections.
    pub server: Arc<rustls::ServerConfig>,
    /// For dialed connections.
    pub client: Arc<rustls::ClientConfig>,
    /// Whether plaintext peers are allowed too, while a cluster is switching to TLS.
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

/// The crypto provider. Every configuration names it explicitly, because a program that embeds the client may have
/// another default.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; see docs/adr/0010-users.md"
)]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
