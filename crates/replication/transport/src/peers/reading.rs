//! Reads the input of a connection to another node when the event loop reports its socket as ready. Until the
//! connection is up, the input is *greetings*, the messages of the handshake. From then on it is messages for
//! the caller.

use mio::event::Event;

use super::Peers;
use crate::close::Close;
use crate::connection::{Connection, Phase};
use crate::inbox::ReadEnd;
use crate::{PeerCodec, PeerEvent};

impl<M: PeerCodec> Peers<M> {
    /// Handles the readiness event of a connection.
    pub(super) fn work(
        &mut self,
        connection: &mut Connection,
        event: &Event,
        out: &mut Vec<PeerEvent<M>>,
    ) -> Result<(), Close> {
        if event.is_writable() || event.is_error() {
            if matches!(connection.phase, Phase::Connecting) && connection.connected()? {
                connection.set_nodelay()?;
                self.begin_handshake(connection);
            }
            connection.unblock()?;
            connection.write(&self.registry, self.now_us, &mut self.stats)?;
        }
        if matches!(connection.phase, Phase::Connecting) {
            return Ok(());
        }
        if event.is_readable() || event.is_read_closed() || event.is_error() {
            self.read_all(connection, event.is_read_closed() || event.is_error(), out)?;
        }
        Ok(())
    }

    /// Reads until the socket is empty. `ending` says that the end of the input, or an error, follows the data.
    fn read_all(
        &mut self,
        connection: &mut Connection,
        ending: bool,
        out: &mut Vec<PeerEvent<M>>,
    ) -> Result<(), Close> {
        let mut total = 0;
        loop {
            let end = connection.read(self.config.frame_bytes_max, &mut self.stats)?;
            match end {
                ReadEnd::WouldBlock => return Ok(()),
                ReadEnd::Eof => return Err(Close::Eof),
                ReadEnd::Full(n) | ReadEnd::Short(n) => total += n,
            }
            connection.heard_us = self.now_us;
            self.consume(connection, out)?;
            // A short read has emptied the socket, and more data brings a new event, so no further read is needed. But
            // the end of the input is reported only once, so if it was, it must be read now.
            if matches!(end, ReadEnd::Short(_)) && !ending || matches!(connection.phase, Phase::Parked) {
                return Ok(());
            }
            if total >= self.read_bytes_max {
                connection.report_again(&self.registry)?;
                return Ok(());
            }
        }
    }

    fn consume(&mut self, connection: &mut Connection, out: &mut Vec<PeerEvent<M>>) -> Result<(), Close> {
        loop {
            match connection.phase {
                Phase::Connecting | Phase::Ended => {
                    connection.inbox.clear();
                    return Ok(());
                }
                // An extra connection for a worker thread is not read until the main connection to its peer
                // is up.
                Phase::Parked => return Ok(()),
                Phase::AwaitHello | Phase::AwaitAccept(_) | Phase::AwaitWorkerLinks(..) => {
                    let Some(greeting) = connection.take_greeting()? else {
                        return Ok(());
                    };
                    self.on_greeting(connection, greeting, out)?;
                    connection.write(&self.registry, self.now_us, &mut self.stats)?;
                    if matches!(connection.phase, Phase::Ended) {
                        connection.end_output();
                    }
                }
                Phase::Up { store, .. } => {
                    let take = |message| out.push(PeerEvent::Message { from: store, message });
                    return connection.take_messages(self.config.frame_bytes_max, &mut self.stats, take);
                }
            }
        }
    }
}
