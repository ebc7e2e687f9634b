//! Opens the [strands](crate::Strand) of a Raft channel, within its handshake.
//!
//! ```text
//! dialing side                 accepting side
//!     | <------- hellos -------> |   on the channel: each says how many workers it has
//!     | <======= hellos =======> |   on each strand, which then rests
//!     | -- accept -------------> |   on the channel
//! ```
//!
//! So a side that is up has all strands, and no message ever changes from one way to another, on which it could overtake.

use mio::Token;
use mio::net::TcpStream;
use quorate_proto::Feature;
use quorate_storage::StoreId;
use quorate_tls::{PeerTls, Stream};

use super::Peers;
use crate::close::Close;
use crate::connection::{Connection, Phase};
use crate::greeting::{GreetingBody, GreetingError, Hello};
use crate::{Channel, PeerCodec, PeerEvent, Strand};

impl<M: PeerCodec> Peers<M> {
    /// Says how many threads want connections of their own. The caller must then [take the strands](Self::take_strands).
    pub fn set_workers(&mut self, count: u8) {
        self.workers = Some(count);
    }

    /// The strands of the oldest [`PeerEvent::Up`] for which this was not called yet.
    pub fn take_strands(&mut self) -> Vec<Strand> {
        self.strands.pop_front().unwrap_or_default()
    }

    /// Closes the Raft channel to a store, because one of its strands has broken.
    pub fn sever(&mut self, store: StoreId, reason: String, out: &mut Vec<PeerEvent<M>>) {
        if let Some(token) = self.up(store, Channel::Raft).map(|connection| connection.token.0) {
            self.close_all(vec![(token, Close::Strand(reason))], out);
        }
    }

    /// How many the connection has on which the other side has said this.
    pub(super) fn strand_count(&self, hello: &Hello, versions: (u16, u16)) -> usize {
        if hello.channel != Channel::Raft || versions.1.min(self.versions.1) < Feature::Strands.since() {
            return 0;
        }
        usize::from(self.workers.unwrap_or(1).max(hello.workers).saturating_sub(1))
    }

    /// Dials them where the channel leads, and encrypts them if that is encrypted.
    pub(super) fn dial_strands(&mut self, channel: &mut Connection, count: usize) -> Result<(), Close> {
        let address = channel.peer_address()?;
        channel.opened_us = self.now_us;
        for number in (1..=u8::MAX).take(count) {
            let tls = self.tls.as_ref().filter(|_| channel.is_encrypted());
            let stream = Stream::dialed(TcpStream::connect(address)?, tls.map(PeerTls::dial).transpose()?);
            let token = Token(self.next_token);
            self.next_token += 1;
            let mut strand = Connection::open(stream, token, channel.dialed, &self.registry, self.now_us)?;
            strand.strand_of = Some((channel.token.0, number));
            self.connections.insert(token.0, Box::new(strand));
        }
        Ok(())
    }

    /// Takes the other side's hello on a strand. It has passed the checks of any hello.
    pub(super) fn greet_strand(
        &mut self,
        strand: &mut Connection,
        hello: &Hello,
        versions: (u16, u16),
    ) -> Result<(), Close> {
        let awaits_it = |channel: &&Connection| {
            matches!(&channel.phase, Phase::AwaitAccept(first) | Phase::AwaitStrands(first, _)
                if (first.identity, first.process) == (hello.identity, hello.process)
                    && usize::from(hello.strand) <= self.strand_count(first, versions))
        };
        // An older channel of the same process is one that the dialing side has given up.
        let channel = self.connections.values().map(Box::as_ref).rfind(awaits_it);
        let place = channel.map(|channel| (channel.token.0, hello.strand));
        if place.is_none() || strand.dialed.is_some() && strand.strand_of != place {
            return Err(GreetingError::Order.into());
        }
        if strand.dialed.is_none() {
            let answer = Hello {
                strand: hello.strand,
                ..self.hello(hello.identity.store, hello.channel)
            };
            strand.greet(&self.greeting(GreetingBody::Hello(answer)));
        }
        (strand.strand_of, strand.phase) = (place, Phase::Resting);
        Ok(())
    }

    /// Leaves a strand with its channel. With the last one the dialing side is up.
    pub(super) fn attach(&mut self, mut strand: Box<Connection>, out: &mut Vec<PeerEvent<M>>) {
        strand.deregister(&self.registry);
        let Some((token, number)) = strand.strand_of else {
            return;
        };
        let Some(mut channel) = self.connections.remove(&token) else {
            return;
        };
        if !channel.strands.contains_key(&number) {
            channel.opened_us = self.now_us;
            channel.strands.insert(number, strand);
        }
        if let Phase::AwaitStrands(hello, versions) = &channel.phase
            && channel.strands.len() == self.strand_count(hello, *versions)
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

    /// Keeps the strands of a channel that is up for the caller.
    pub(super) fn release_strands(&mut self, channel: &mut Connection, store: StoreId) {
        let strands = std::mem::take(&mut channel.strands)
            .into_iter()
            .map(|(number, mut connection)| {
                connection.phase = channel.phase.clone();
                Strand {
                    store,
                    number: number.into(),
                    frame_bytes_max: self.config.frame_bytes_max,
                    connection,
                }
            });
        let strands = strands.collect();
        if self.workers.is_some() {
            self.strands.push_back(strands);
        }
    }
}
