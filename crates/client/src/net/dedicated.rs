//! Dedicated connections for blocking commands. On the shared connection, such a command would delay all later ones.

use std::sync::PoisonError;
use std::time::Instant;

use quorate_client_core::{AttemptEnd, Route};
use quorate_resolver::SLOW;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::connection::Connection;
use super::opening::NotOpened;
use super::{Frame, Pool};
use crate::resp;

/// The most idle connections that are kept for each node and mode.
const IDLE_MAX: usize = 32;

/// A guard that closes the connection if its command gets no reply, including when the future is dropped. Otherwise the
/// node could still pop an element that nobody receives.
struct Unanswered(Option<Connection>);

impl Drop for Unanswered {
    fn drop(&mut self) {
        if let Some(connection) = &self.0 {
            connection.close();
        }
    }
}

impl Pool {
    /// As [`Pool::ask`], on a connection that has no other command.
    pub(crate) async fn ask_dedicated(&self, route: &Route, frame: Frame, until: Instant) -> AttemptEnd {
        let begun = Instant::now();
        let connection = match self.unused(route, until).await {
            Ok(connection) => connection,
            Err(not_opened) => return not_opened.into(),
        };
        let (sender, mut receiver) = oneshot::channel();
        if let Err(end) = connection.send(frame, sender) {
            return end;
        }
        let mut unanswered = Unanswered(Some(connection));
        let mut is_alive = true;
        let end = loop {
            let pause = if is_alive {
                self.silence_max
            } else {
                Default::default()
            };
            match timeout_at(until.min(Instant::now() + pause).into(), &mut receiver).await {
                Ok(Ok(end)) => break end,
                Ok(Err(_)) => return AttemptEnd::Lost("the client is shutting down".to_owned()),
                Err(_) if !is_alive || Instant::now() >= until => {
                    return AttemptEnd::Silence(begun.elapsed());
                }
                Err(_) => is_alive = self.answers(route).await,
            }
        };
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = idle.entry(route.clone()).or_default();
        if matches!(end, AttemptEnd::Reply(_)) && idle.len() < IDLE_MAX {
            idle.extend(unanswered.0.take());
        }
        end
    }

    /// Whether the node is alive. A blocked command is as silent as a hung node, so this sends PING on the shared
    /// connection.
    async fn answers(&self, route: &Route) -> bool {
        let mut ping = Frame::default();
        resp::encode(&mut ping.bytes, &[b"PING"]);
        // Wait a little longer than `silence_max`, which is when the pool considers a node hung.
        let end = self
            .ask_patiently(route, ping, Instant::now() + self.silence_max * 9 / 8)
            .await;
        matches!(end, AttemptEnd::Reply(_) | AttemptEnd::Silence(_))
    }

    async fn unused(&self, route: &Route, until: Instant) -> Result<Connection, NotOpened> {
        let kept = {
            let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
            idle.get_mut(route).and_then(|idle| {
                idle.retain(Connection::is_open);
                idle.pop()
            })
        };
        match kept {
            Some(connection) => Ok(connection),
            None => self.connect(route, SLOW, until).await,
        }
    }
}
