//! Deadlines, pings and dialing.

use super::Peers;
use crate::close::Close;
use crate::connection::Phase;
use crate::repeats::{Ended, Trouble};
use crate::{PeerCodec, PeerEvent};

/// A handshake that takes longer is given up. The time to connect counts.
const HANDSHAKE_US_MAX: u64 = 2_000_000;
/// After this long without sending, a ping is sent.
const IDLE_US_MAX: u64 = 500_000;
/// After this long without any input, pings included, the connection is closed.
const SILENCE_US_MAX: u64 = 3_000_000;
/// A longer gap between two calls means that this process was paused, or was busy for long. It could not read anything
/// then, so the gap does not count as silence of the peers.
const PAUSE_US_MIN: u64 = 500_000;

const _: () = assert!(
    IDLE_US_MAX * 3 < SILENCE_US_MAX,
    "a lost ping or two must not break a connection"
);

impl<M: PeerCodec> Peers<M> {
    /// Sends pings, closes silent connections and dials. To be called every 10 to 50 ms.
    pub fn on_timer(&mut self, now_us: u64, out: &mut Vec<PeerEvent<M>>) {
        self.now_us = now_us;
        let paused = self
            .timer_us
            .is_some_and(|last| now_us.saturating_sub(last) >= PAUSE_US_MIN);
        self.timer_us = Some(now_us);
        let mut broken = vec![];
        for connection in self.connections.values_mut() {
            if paused {
                connection.heard_us = now_us;
                connection.opened_us = now_us;
            }
            let up = matches!(connection.phase, Phase::Up { .. });
            if !up && now_us.saturating_sub(connection.opened_us) >= HANDSHAKE_US_MAX {
                broken.push((connection.token.0, Close::Deadline));
            } else if up && now_us.saturating_sub(connection.heard_us) >= SILENCE_US_MAX {
                broken.push((connection.token.0, Close::Silent));
            } else if up && now_us.saturating_sub(connection.sent_us) >= IDLE_US_MAX {
                connection.ping();
            }
        }
        self.close_all(broken, out);
        if self.accept_again {
            self.accept();
        }
        self.dial_due();
        self.flush(out);
        self.tell_ended();
    }

    /// Frees the buffers that are empty. They grow again as needed.
    pub fn free_buffers(&mut self) {
        for connection in self.connections.values_mut() {
            connection.free_buffers();
        }
    }

    /// Logs problems that have ended, with how often they occurred.
    fn tell_ended(&mut self) {
        for Ended {
            trouble,
            times,
            seconds,
        } in self.repeats.take_ended(self.now_us)
        {
            let Trouble {
                what,
                store,
                channel,
                reason,
            } = trouble;
            let store = store.map(tracing::field::display);
            tracing::info!(
                what,
                store,
                ?channel,
                reason,
                times,
                seconds,
                "this happened again, and has ended"
            );
        }
    }
}
