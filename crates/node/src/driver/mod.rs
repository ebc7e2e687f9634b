//! Runs a member with real I/O: one thread for the sockets and the deterministic `Machine`, one for the disk, and the
//! application's handles to them.

mod disk;
mod handle;
mod reactor;
mod replicated;
mod stream;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::NodeId;

pub use handle::{Handle, Node};
pub use replicated::{Replicated, SubmitError};
pub use stream::AppliedStream;

/// The socket on which a member listens, and the addresses of peers that its configuration lacks.
#[derive(Debug)]
pub struct Transport {
    pub(crate) listener: TcpListener,
    pub(crate) peers: BTreeMap<NodeId, String>,
}

impl Transport {
    /// Listens for other members. With port 0 the system picks a free port; see [`Transport::local_addr`].
    ///
    /// # Errors
    ///
    /// The address is in use, or does not belong to this machine.
    pub fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        Ok(Self {
            listener: TcpListener::bind(address)?,
            peers: BTreeMap::new(),
        })
    }

    /// The address on which the member listens.
    ///
    /// # Errors
    ///
    /// The system does not report it.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Adds addresses (`host:port`) of members that this one cannot know yet. Of two members, the one with the higher
    /// id connects to the other, so a member that joins needs the addresses of those with lower ids.
    #[must_use]
    pub fn with_peers(mut self, peers: impl IntoIterator<Item = (NodeId, String)>) -> Self {
        self.peers.extend(peers);
        self
    }
}

/// The data directory of a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Directory {
    pub(crate) path: PathBuf,
}

impl Directory {
    /// The directory at `path`, which is created if it does not exist. Only one process can use it at a time.
    #[must_use]
    pub fn new(path: impl AsRef<Path>) -> Self {
        Self {
            path: path.as_ref().to_owned(),
        }
    }
}

/// Locks a mutex and ignores poisoning: the application may still ask for the status after a thread has panicked.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
