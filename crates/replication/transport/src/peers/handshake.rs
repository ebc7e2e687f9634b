//! The handshake's state machine: hello, hello, accept. Either side may refuse at any point.
//!
//! ```text
//! dialing side            accepting side
//!     | -- hello ------------> |  checks it
//!     | <------------ hello -- |
//!     |  checks it             |
//!     |  up                    |
//!     | -- accept -----------> |  up
//! ```
//!
//! A hello without an incarnation is an inquiry (see `inquiry`), and the connection ends with the answer. It also ends
//! after a store with a lower id has announced its address (see `dialing`).

use quorate_storage::StoreId;

use super::Peers;
use crate::close::Close;
use crate::connection::{Connection, Phase};
use crate::greeting::{Greeting, GreetingBody, GreetingError, Hello, Refusal, RefusalCode};
use crate::inquiry::UNFORMATTED;
use crate::{Channel, PeerCodec, PeerEvent, admission};

impl<M: PeerCodec> Peers<M> {
    /// The dialing side speaks first.
    pub(super) fn begin_handshake(&self, connection: &mut Connection) {
        if let Some((target, channel)) = connection.dialed {
            connection.phase = Phase::AwaitHello;
            let worker_link = connection.worker_link_of.map_or(0, |(_, number)| number);
            let hello = Hello {
                worker_link,
                ..self.hello(target, channel)
            };
            connection.greet(&self.greeting(GreetingBody::Hello(hello)));
        }
    }

    pub(super) fn on_greeting(
        &mut self,
        connection: &mut Connection,
        greeting: Greeting,
        out: &mut Vec<PeerEvent<M>>,
    ) -> Result<(), Close> {
        let phase = std::mem::replace(&mut connection.phase, Phase::AwaitHello);
        match (phase, greeting.body) {
            (Phase::AwaitHello, GreetingBody::Hello(hello)) => {
                if let Err(refusal) = self.check(connection.dialed, greeting.versions, &hello) {
                    let store = hello.identity.store;
                    if refusal.code == RefusalCode::Direction && !hello.peer_address.is_empty() {
                        self.on_announcement(store, &hello.peer_address);
                        connection.greet(&self.greeting(GreetingBody::Refuse(refusal)));
                        connection.phase = Phase::Ended;
                    } else {
                        self.refuse(connection, store, refusal, out);
                    }
                } else if connection
                    .dialed
                    .is_some_and(|(store, _)| self.only_announces_to(store))
                {
                    return Err(GreetingError::Order.into());
                } else if hello.worker_link > 0 || connection.worker_link_of.is_some() {
                    self.greet_worker_link(connection, &hello)?;
                } else if connection.dialed.is_some()
                    && let count @ 1.. = self.worker_link_count(&hello)
                {
                    connection.phase = Phase::AwaitWorkerLinks(Box::new(hello), greeting.versions);
                    self.dial_worker_links(connection, count)?;
                } else if connection.dialed.is_some() {
                    connection.greet(&self.greeting(GreetingBody::Accept));
                    self.establish(connection, hello, greeting.versions, out);
                } else {
                    let answer = self.hello(hello.identity.store, hello.channel);
                    connection.greet(&self.greeting(GreetingBody::Hello(answer)));
                    // If this answers an inquiry, the other side closes next.
                    connection.phase = if hello.identity.incarnation == UNFORMATTED {
                        Phase::Ended
                    } else {
                        Phase::AwaitAccept(Box::new(hello))
                    };
                }
                Ok(())
            }
            (Phase::AwaitAccept(hello), GreetingBody::Accept)
                if connection.worker_links.len() == self.worker_link_count(&hello) =>
            {
                // Checked again: another connection may have bound the id to another incarnation meanwhile.
                match self.check(connection.dialed, greeting.versions, &hello) {
                    Err(refusal) => self.refuse(connection, hello.identity.store, refusal, out),
                    Ok(()) => self.establish(connection, *hello, greeting.versions, out),
                }
                Ok(())
            }
            (_, GreetingBody::Refuse(refusal)) if refusal.code == RefusalCode::Direction => {
                // This side announced its address, and the other side has noted it.
                connection.phase = Phase::Ended;
                Err(Close::Refused)
            }
            (_, GreetingBody::Refuse(refusal)) => {
                let fatal = admission::fatal(
                    &self.bindings,
                    connection.dialed.map(|(store, _)| store),
                    &refusal,
                );
                let by = refusal.by.store;
                if self.should_log("refused by a peer", by, None, &refusal.reason) || fatal {
                    tracing::warn!(store = %by, reason = refusal.reason, fatal, "refused by a peer");
                }
                out.push(PeerEvent::Refused {
                    store: Some(by),
                    reason: refusal.reason,
                    fatal,
                });
                Err(Close::Refused)
            }
            (_, GreetingBody::Hello(_) | GreetingBody::Accept) => Err(GreetingError::Order.into()),
        }
    }

    /// Whether a peer is admitted, on a direct or a relayed connection. See [`admission::check`] for the arguments.
    pub(super) fn check(
        &self,
        dialed: Option<(StoreId, Channel)>,
        versions: (u16, u16),
        hello: &Hello,
    ) -> Result<(), Refusal> {
        admission::check(
            self.config.identity,
            self.versions,
            &self.bindings,
            dialed,
            versions,
            hello,
        )?;
        admission::check_in_force(
            self.config.identity,
            hello.identity.store,
            versions.0,
            self.is_version_confirmed,
        )
    }

    pub(super) fn greeting(&self, body: GreetingBody) -> Greeting {
        Greeting {
            versions: self.versions,
            body,
        }
    }

    pub(super) fn hello(&self, target: StoreId, channel: Channel) -> Hello {
        Hello {
            identity: self.config.identity,
            process: self.config.process,
            target,
            channel,
            client_address: self.config.client_address.clone(),
            http_address: self.config.http_address.clone(),
            peer_address: self.own_address().to_owned(),
            settings: self.settings.clone(),
            workers: self.workers.unwrap_or(1),
            worker_link: 0,
        }
    }

    /// Both sides agree: the connection is up. `versions` are the oldest and the newest that the other side speaks.
    pub(super) fn establish(
        &mut self,
        connection: &mut Connection,
        hello: Hello,
        versions: (u16, u16),
        out: &mut Vec<PeerEvent<M>>,
    ) {
        let version = versions.1.min(self.versions.1);
        let Hello {
            identity,
            process,
            channel,
            client_address,
            http_address,
            peer_address,
            settings,
            ..
        } = hello;
        let (store, incarnation) = (identity.store, identity.incarnation);
        if self.bindings.insert(store, incarnation).is_none() {
            out.push(PeerEvent::Bind { store, incarnation });
        }
        // The other side redials only after losing its connection, so any old connection here is dead.
        let link = &mut self.links.entry(store).or_default()[channel.position()];
        let old = link.up.take();
        if let Some(old) = old.and_then(|token| self.connections.remove(&token)) {
            self.close(*old, &Close::Replaced, out);
        }
        let link = &mut self.links.entry(store).or_default()[channel.position()];
        link.up = Some(connection.token.0);
        link.said = peer_address;
        if let Some(dial) = &mut link.dial {
            dial.arrived();
        }
        self.stats.reconnects += u64::from(std::mem::replace(&mut link.known, true));
        connection.phase = Phase::Up {
            store,
            channel,
            since_us: self.now_us,
        };
        if self.should_log("peer connection ready", store, Some(channel), &process) {
            tracing::info!(%store, ?channel, process, version, tls = connection.is_encrypted(), "peer connection ready");
        }
        if channel == Channel::Raft {
            self.release_worker_links(connection, store);
            out.push(PeerEvent::Up {
                store,
                process,
                incarnation,
                client_address,
                http_address,
                version,
                settings,
                relay: None,
            });
        }
    }

    fn refuse(
        &mut self,
        connection: &mut Connection,
        store: StoreId,
        refusal: Refusal,
        out: &mut Vec<PeerEvent<M>>,
    ) {
        if self.should_log("refusing a peer", store, None, &refusal.reason) {
            tracing::warn!(%store, reason = refusal.reason, "refusing a peer");
        }
        out.push(PeerEvent::Refused {
            store: Some(store),
            reason: refusal.reason.clone(),
            fatal: false,
        });
        connection.greet(&self.greeting(GreetingBody::Refuse(refusal)));
        connection.phase = Phase::Ended;
    }
}
