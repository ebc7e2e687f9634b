//! The listening sockets for RESP clients. Only the first worker has any.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry};
use quorate_tls::node::NodeTls;
use quorate_tls::{Acceptor, Stream};

use super::LISTENER;
use crate::certificates::Certificates;
use crate::config::ServerConfig;
use crate::connections::tune;
use crate::descriptors;
use crate::run::RunError;

/// Connections accepted in one event-loop turn.
const ACCEPTS_PER_TURN: usize = 128;
const TLS_ONLY: &[u8] = b"-ERR this port takes TLS only: use rediss:// or redis-cli --tls\r\n";

pub(crate) struct Ports {
    /// Empty once a stopping node has closed them.
    open: Vec<Port>,
    certificates: Arc<Certificates>,
    /// More connections may wait to be accepted. Readiness is edge-triggered, so a listener does not report them again.
    has_more: bool,
    /// The number of clients accepted so far.
    arrivals: u64,
    failures: u64,
}

struct Port {
    listener: TcpListener,
    serves_plain: bool,
    is_sentinel: bool,
    /// How many more connections this port may accept in the current turn.
    allowance: usize,
}

/// A connection that a port has accepted.
pub(super) struct Accepted {
    pub(super) socket: Stream<TcpStream>,
    pub(super) address: SocketAddr,
    pub(super) is_sentinel: bool,
}

impl Ports {
    pub(crate) fn none(certificates: Arc<Certificates>) -> Self {
        Self {
            open: Vec::new(),
            certificates,
            has_more: false,
            arrivals: 0,
            failures: 0,
        }
    }

    /// Binds the client port, and the TLS-only port and the Sentinel port if they are configured.
    pub(crate) fn bind(
        config: &ServerConfig,
        certificates: Arc<Certificates>,
        registry: &Registry,
    ) -> Result<Self, RunError> {
        let mut ports = Self::none(certificates);
        let for_tls = config.security.tls_listen.filter(|addr| *addr != config.listen);
        let for_sentinel = config.sentinel.as_ref().map(|port| port.listen);
        for addr in [config.listen].into_iter().chain(for_tls).chain(for_sentinel) {
            let is_sentinel = Some(addr) == for_sentinel;
            let whose = if is_sentinel {
                "Sentinel clients"
            } else {
                "clients"
            };
            let listener = descriptors::listen(addr).map_err(RunError::bind(whose, addr))?;
            let mut listener = TcpListener::from_std(listener);
            registry
                .register(&mut listener, LISTENER, Interest::READABLE)
                .map_err(RunError::os("epoll"))?;
            ports.open.push(Port {
                listener,
                serves_plain: Some(addr) != for_tls && config.security.serves_plain(),
                is_sentinel,
                allowance: 0,
            });
        }
        Ok(ports)
    }

    /// The current certificates.
    pub(super) fn tls(&self) -> NodeTls {
        self.certificates.get()
    }

    pub(super) fn note_arrival(&mut self) {
        self.has_more = true;
    }

    pub(super) fn has_more(&self) -> bool {
        self.has_more
    }

    pub(super) fn begin_turn(&mut self) {
        self.has_more = false;
        for port in &mut self.open {
            port.allowance = ACCEPTS_PER_TURN;
        }
    }

    /// Accepts the next connection of this turn. One at a time, so that refused connections do not pile up file
    /// descriptors.
    pub(super) fn accept(&mut self) -> Option<Accepted> {
        loop {
            let port = self.open.iter_mut().find(|port| port.allowance > 0)?;
            port.allowance -= 1;
            self.has_more |= port.allowance == 0;
            let is_sentinel = port.is_sentinel;
            let refusal = (!port.serves_plain).then_some(TLS_ONLY);
            match port.listener.accept() {
                Ok((socket, address)) => match tune(&socket) {
                    Ok(()) => {
                        let acceptor = self.tls().clients.map(|config| Acceptor { config, refusal });
                        return Some(Accepted {
                            socket: Stream::accepted(socket, acceptor),
                            address,
                            is_sentinel,
                        });
                    }
                    Err(error) => self.note_failure(&error),
                },
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock => port.allowance = 0,
                    // This connection is gone already, but the next one may not be.
                    ErrorKind::ConnectionAborted | ErrorKind::Interrupted => {}
                    // For example, no file descriptor is free. The next tick tries again.
                    _ => {
                        port.allowance = 0;
                        self.note_failure(&error);
                    }
                },
            }
        }
    }

    /// The number of a new client, from 1.
    pub(super) fn next_number(&mut self) -> u64 {
        self.arrivals += 1;
        self.arrivals
    }

    pub(super) fn note_failure(&mut self, error: &io::Error) {
        self.failures += 1;
        let times = self.failures;
        if crate::should_log(times) {
            tracing::warn!(%error, times, "cannot accept a client connection; check the open file limit");
        }
    }

    pub(super) fn close(&mut self, registry: &Registry) {
        for mut port in self.open.drain(..) {
            // If this fails, dropping the listener still closes it.
            let _ = registry.deregister(&mut port.listener);
        }
    }
}
