//! Budgets file descriptors: raises the process's limit, and caps the number of clients if it is still too low. Also
//! opens listening sockets.
//!
//! The usual soft limit of 1024 exists for programs that use `select`. A node that runs out of descriptors can neither
//! start a log segment nor sync its engine, and stops. So clients get only what the node can spare.

use std::io;
use std::net::{SocketAddr, TcpListener};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::platform;

/// The descriptors that the node reserves besides its log segments: the engine's tables (256), peer connections and
/// their handshakes, HTTP, journals, threads.
const OWN: u64 = 1024;

/// How many connections may wait to be accepted. Linux limits that to `net.core.somaxconn`.
const LISTEN_QUEUE: i32 = 4096;

/// Opens a non-blocking listening socket with a long backlog. Clients come in bursts, above all after a restart, and a
/// client that finds the backlog full only retries a second later.
pub(crate) fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(addr)?;
    rustix::net::listen(&listener, LISTEN_QUEUE)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Raises the soft limit as far as the system allows.
pub(crate) fn raise() {
    let limit = getrlimit(Resource::Nofile);
    let highest = platform::open_files_max(limit.maximum);
    if limit.current.unwrap_or(u64::MAX) >= highest.unwrap_or(u64::MAX) {
        return;
    }
    let raised = Rlimit {
        current: highest,
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        let error = io::Error::from(error);
        tracing::warn!(%error, "cannot raise the open file limit; raise it before the start (ulimit -n, LimitNOFILE)");
    }
}

/// How many of the `wanted` clients the limit allows, given a log with this many segments.
pub(crate) fn clients_max(wanted: usize, segments: u64) -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    let spare = limit.map_or(usize::MAX, |limit| spare_for_clients(limit, segments));
    if spare < wanted {
        tracing::warn!(
            open_files_max = limit,
            connections_max = wanted,
            clients = spare,
            "the limit of open files leaves room for fewer clients than connections_max; raise it (ulimit -Hn, LimitNOFILE)"
        );
    }
    spare.min(wanted)
}

/// How many tables the engine keeps open: an eighth of the limit, or fewer if `clients` need the descriptors.
pub(crate) fn tables_max(clients: usize) -> usize {
    tables(
        getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        clients as u64,
    ) as usize
}

fn tables(limit: u64, clients: u64) -> u64 {
    // The other half is for the log's segments.
    let spare = limit.saturating_sub(OWN + clients) / 2;
    (256 + spare).min(limit / 8).min(1 << 16)
}

/// Descriptors that are left for clients. Under a low limit the node takes only half for itself.
fn spare_for_clients(limit: u64, segments: u64) -> usize {
    usize::try_from(limit - (OWN + segments).min(limit.div_ceil(2))).unwrap_or(usize::MAX)
}

/// The descriptors that are left beside so many clients and log segments, and the engine's tables.
pub(crate) fn left(clients: usize, segments: u64) -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    spare_for_clients(limit, segments).saturating_sub(clients + tables_max(clients))
}

/// The connection limit for HTTP or gRPC: `usual`, but at most the open file limit divided by `share`.
pub(crate) fn share(usual: usize, share: u64) -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(limit / share).map_or(usual, |most| most.clamp(1, usual))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_get_more_only_where_clients_have_enough() {
        let limits = [1024, 8192, 12_024, 65_536, u64::MAX];
        assert_eq!(
            limits.map(|limit| tables(limit, 10_000)),
            [128, 256, 756, 8192, 65_536]
        );
    }

    #[test]
    fn clients_leave_the_node_what_it_needs() {
        assert_eq!(spare_for_clients(524_288, 48), 524_288 - 1024 - 48);
        assert_eq!(spare_for_clients(4096, 48), 4096 - 1024 - 48);
        assert_eq!(spare_for_clients(1024, 48), 512);
        assert_eq!(spare_for_clients(256, 4000), 128);
        assert_eq!(spare_for_clients(1, 0), 0);
    }
}
