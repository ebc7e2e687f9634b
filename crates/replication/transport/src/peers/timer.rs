//! The periodic work of [`Peers`]: timeouts, pings and redialing.

use super::Peers;
use crate::connection::PAUSE_US_MIN;
use crate::repeats::{Ended, Problem};
use crate::{PeerCodec, PeerEvent};

impl<M: PeerCodec> Peers<M> {
    /// Sends pings, closes silent connections and dials. To be called every 10 to 50 ms.
    pub fn on_timer(&mut self, now_us: u64, out: &mut Vec<PeerEvent<M>>) {
        self.now_us = now_us;
        // After a pause of this process, the peers' silence proves nothing.
        let paused = self
            .timer_us
            .is_some_and(|last| now_us.saturating_sub(last) >= PAUSE_US_MIN);
        self.timer_us = Some(now_us);
        let mut broken = vec![];
        for connection in self.connections.values_mut() {
            if let Err(reason) = connection.keep_alive(now_us, paused) {
                broken.push((connection.token.0, reason));
            }
        }
        self.close_all(broken, out);
        if self.accept_again {
            self.accept();
        }
        self.dial_due();
        self.flush(out);
        self.log_ended();
    }

    /// Frees the buffers that are empty. They grow again as needed.
    pub fn free_buffers(&mut self) {
        for connection in self.connections.values_mut() {
            connection.free_buffers();
        }
    }

    /// Logs problems that have ended, with how many times they occurred.
    fn log_ended(&mut self) {
        for Ended {
            problem,
            times,
            seconds,
        } in self.repeats.take_ended(self.now_us)
        {
            let Problem {
                what,
                store,
                channel,
                reason,
            } = problem;
            let store = store.map(tracing::field::display);
            tracing::info!(
                what,
                store,
                ?channel,
                reason,
                times,
                seconds,
                "a repeated problem has stopped"
            );
        }
    }
}
