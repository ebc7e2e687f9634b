//! Opens the [worker links](crate::WorkerLink) (per-worker connections) of a Raft channel, as part of its handshake.
//!
//! ```text
//! dialing side                 accepting side
//!     | <------- hellos -------> |   on the channel: each says how many workers it has
//!     | <======= hellos =======> |   on each worker link, which is then ready
//!     | -- accept -------------> |   on the channel
//! ```
//!
//! So a channel is up only when all its worker links are. A worker's messages never switch from one connection to
//! another, where they could overtake earlier ones.

use mio::Token;
use mio::net::TcpStream;
use quorate_storage::StoreId;
use quorate_tls::{PeerTls, Stream};

use super::Peers;
use crate::close::Close;
use crate::connection::{Connection, Phase};
use crate::greeting::{GreetingBody, GreetingError, Hello};
use crate::{Channel, PeerCodec, PeerEvent, WorkerLink};

impl<M: PeerCodec> Peers<M> {
    /// Sets the number of workers that want their own connections. The caller must then [take the worker
    /// links](Self::take_worker_links).
    pub fn set_workers(&mut self, count: u8) {
        self.workers = Some(count);
    }

    /// The worker links of the oldest [`PeerEvent::Up`] for which this was not called yet.
    pub fn take_worker_links(&mut self) -> Vec<WorkerLink> {
        self.worker_links.pop_front().unwrap_or_default()
    }

    /// Closes the Raft channel to a store, because one of its worker links has broken.
    pub fn sever(&mut self, store: StoreId, reason: String, out: &mut Vec<PeerEvent<M>>) {
        if let Some(token) = self.up(store, Channel::Raft).map(|connection| connection.token.0) {
            self.close_all(vec![(token, Close::WorkerLink(reason))], out);
        }
    }

    /// The number of worker links for a channel on which the peer sent this hello.
    pub(super) fn worker_link_count(&self, hello: &Hello) -> usize {
        if hello.channel != Channel::Raft {
            return 0;
        }
        usize::from(self.workers.unwrap_or(1).max(hello.workers).saturating_sub(1))
    }

    /// Dials a channel's worker links, at the same address and with TLS if the channel uses it.
    pub(super) fn dial_worker_links(&mut self, channel: &mut Connection, count: usize) -> Result<(), Close> {
        let address = channel.peer_address()?;
        channel.opened_us = self.now_us;
        for number in (1..=u8::MAX).take(count) {
            let tls = self.tls.as_ref().filter(|_| channel.is_encrypted());
            let stream = Stream::dialed(TcpStream::connect(address)?, tls.map(PeerTls::dial).transpose()?);
            let token = Token(self.next_token);
            self.next_token += 1;
            let mut link = Connection::open(
                stream,
                token,
                channel.dialed,
                self.config.frame_bytes_max,
                &self.registry,
                self.now_us,
            )?;
            link.worker_link_of = Some((channel.token.0, number));
            self.connections.insert(token.0, Box::new(link));
        }
        Ok(())
    }

    /// Handles the other side's hello on a worker link, after it has passed the admission checks.
    pub(super) fn greet_worker_link(&mut self, link: &mut Connection, hello: &Hello) -> Result<(), Close> {
        let awaits_it = |channel: &&Connection| {
            matches!(&channel.phase, Phase::AwaitAccept(first) | Phase::AwaitWorkerLinks(first, _)
                if (first.identity, first.process) == (hello.identity, hello.process)
                    && usize::from(hello.worker_link) <= self.worker_link_count(first))
        };
        // Choose the newest matching channel: the dialer has abandoned any older one.
        let channel = self.connections.values().map(Box::as_ref).rfind(awaits_it);
        let place = channel.map(|channel| (channel.token.0, hello.worker_link));
        if place.is_none() || link.dialed.is_some() && link.worker_link_of != place {
            return Err(GreetingError::Order.into());
        }
        if link.dialed.is_none() {
            let answer = Hello {
                worker_link: hello.worker_link,
                ..self.hello(hello.identity.store, hello.channel)
            };
            link.greet(&self.greeting(GreetingBody::Hello(answer)));
        }
        (link.worker_link_of, link.phase) = (place, Phase::Parked);
        Ok(())
    }

    /// Attaches a ready worker link to its channel. When the dialer has attached the last one, it completes the
    /// handshake.
    pub(super) fn attach(&mut self, mut link: Box<Connection>, out: &mut Vec<PeerEvent<M>>) {
        link.deregister(&self.registry);
        let Some((token, number)) = link.worker_link_of else {
            return;
        };
        let Some(mut channel) = self.connections.remove(&token) else {
            return;
        };
        if !channel.worker_links.contains_key(&number) {
            channel.opened_us = self.now_us;
            channel.worker_links.insert(number, link);
        }
        if let Phase::AwaitWorkerLinks(hello, versions) = &channel.phase
            && channel.worker_links.len() == self.worker_link_count(hello)
        {
            let (hello, versions) = (Hello::clone(hello), *versions);
            channel.greet(&self.greeting(GreetingBody::Accept));
            self.establish(&mut channel, hello, versions, out);
        }
        match channel.write(&self.registry, self.now_us, &mut self.stats) {
            Ok(()) => _ = self.connections.insert(token, channel),
            Err(error) => self.close(*channel, &error.into(), out),
        }
    }

    /// Queues the worker links of an established channel for `take_worker_links`.
    pub(super) fn release_worker_links(&mut self, channel: &mut Connection, store: StoreId) {
        let ready = std::mem::take(&mut channel.worker_links);
        let links = ready.into_iter().map(|(number, mut connection)| {
            connection.phase = channel.phase.clone();
            WorkerLink {
                store,
                number: number.into(),
                frame_bytes_max: self.config.frame_bytes_max,
                connection,
            }
        });
        let links = links.collect();
        if self.workers.is_some() {
            self.worker_links.push_back(links);
        }
    }
}
