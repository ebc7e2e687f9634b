//! Checks whether this node can connect to the advertised client addresses of other nodes.
//!
//! A probe opens a TCP connection and sends nothing. So it needs no password or certificate, and causes no failed login or
//! handshake, whatever release the other node runs. It cannot tell who has accepted the connection.
//!
//! Name lookups and connects block, so each address has a thread.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use quorate_resp::StoreInfo;
use quorate_storage::StoreId;

/// The time from the start of one probe to the next, and the timeout for connecting.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the connection must stay open. A port forwarder without a target accepts connections and closes them.
const HOLD: Duration = Duration::from_millis(100);
/// An address is unreachable after this many failures in a row, and uncertain after fewer. So when all addresses fail
/// together, none still counts as reachable by the time that the master's counts as unreachable.
const FAILURES: u64 = 3;

/// The running probes, by store, host and port.
#[derive(Default)]
pub(in crate::reactor) struct Probes(BTreeMap<(StoreId, String, u16), Probe>);

/// The probing of one address. Its thread ends after this is dropped.
struct Probe {
    results: Receiver<Option<bool>>,
    /// `None` while it is uncertain.
    is_reachable: Option<bool>,
}

impl Probes {
    /// Probes exactly these nodes from now on, and returns whether each is reachable, where that is certain. `own` is
    /// the address on which this node listens for clients.
    pub(super) fn poll<'a>(
        &mut self,
        targets: impl Iterator<Item = &'a StoreInfo>,
        own: SocketAddr,
    ) -> BTreeMap<StoreId, bool> {
        let mut running = std::mem::take(&mut self.0);
        let mut results = BTreeMap::new();
        for target in targets.filter(|target| target.client_port != 0) {
            let key = (target.id, target.client_host.clone(), target.client_port);
            let mut probe = running
                .remove(&key)
                .unwrap_or_else(|| Probe::start(target.clone(), own));
            probe.is_reachable = probe.results.try_iter().last().unwrap_or(probe.is_reachable);
            results.extend(probe.is_reachable.map(|is_reachable| (target.id, is_reachable)));
            self.0.insert(key, probe);
        }
        results
    }
}

impl Probe {
    fn start(target: StoreInfo, own: SocketAddr) -> Self {
        let (sender, results) = channel();
        let builder = thread::Builder::new().name("sentinel-probe".into());
        if let Err(error) = builder.spawn(move || run(&target, own, &sender)) {
            tracing::warn!(%error, "cannot start a thread to probe a node's client address; check the thread limit");
        }
        Self {
            results,
            is_reachable: None,
        }
    }
}

fn run(target: &StoreInfo, own: SocketAddr, results: &Sender<Option<bool>>) {
    let (host, port) = (target.client_host.as_str(), target.client_port);
    let (mut failures, mut times) = (0, 0);
    loop {
        let started = Instant::now();
        let outcome = probe((host, port), own);
        failures = if outcome.is_ok() { 0 } else { failures + 1 };
        let is_certain = failures == 0 || failures >= FAILURES;
        if results.send(is_certain.then_some(outcome.is_ok())).is_err() {
            return;
        }
        if let (Err(error), FAILURES) = (outcome, failures) {
            times += 1;
            if crate::should_log(times) {
                tracing::warn!(
                    store = %target.id, host, port, %error, times,
                    "Sentinel cannot reach a node's client address; if clients cannot either, check that node's \
                     advertise_listen and firewall"
                );
            }
        }
        thread::sleep(INTERVAL.saturating_sub(started.elapsed()));
    }
}

/// Tries each address of the host until one works, as client libraries do.
fn probe(target: (&str, u16), own: SocketAddr) -> io::Result<()> {
    // In a container, a loopback address that another node advertises to the host's clients may lead to this node.
    let is_own = |address: &SocketAddr| {
        *address == own
            || own.ip().is_unspecified() && address.ip().is_loopback() && address.port() == own.port()
    };
    let mut outcome = Err(io::Error::other("the address leads to this node"));
    for address in target.to_socket_addrs()?.filter(|address| !is_own(address)) {
        outcome = outcome.or_else(|_| connect(address));
    }
    outcome
}

fn connect(address: SocketAddr) -> io::Result<()> {
    let mut socket = TcpStream::connect_timeout(&address, INTERVAL)?;
    socket.set_read_timeout(Some(HOLD))?;
    match socket.read(&mut [0; 256]) {
        Ok(0) => Err(io::Error::other("the connection was closed at once")),
        Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Err(error),
        // A node with too many clients sends an error. It counts as reachable, since they would fill the next master too.
        Ok(_) | Err(_) => Ok(()),
    }
}
