//! Worker links: a separate connection to each peer for each worker thread, so that peer traffic does not all pass
//! through one thread. The first worker opens them during the handshake, and hands them to the others.

use std::collections::BTreeMap;

use mio::event::Event;
use mio::{Registry, Token};
use quorate_proto::{PeerMessage, Unsent};
use quorate_storage::StoreId;

use crate::PeerStats;
use crate::close::Close;
use crate::connection::{Connection, PAUSE_US_MIN, READ_BYTES_MAX};
use crate::inbox::ReadEnd;

/// An extra connection to a store besides the Raft channel, to be handed to the worker that drives it.
///
/// Two nodes have one for each worker but the first, counted on the node that has more workers. They are opened with
/// the channel, and the caller [closes the channel](crate::Peers::sever) if one of them breaks. Messages on different
/// links are not ordered.
pub struct WorkerLink {
    pub(crate) store: StoreId,
    pub(crate) number: usize,
    pub(crate) frame_bytes_max: usize,
    pub(crate) connection: Box<Connection>,
}

impl WorkerLink {
    /// The link's number, counted from 1 and the same on both sides.
    #[must_use]
    pub fn number(&self) -> usize {
        self.number
    }

    fn event(&self, id: u64, what: Result<PeerMessage, String>) -> WorkerLinkEvent {
        WorkerLinkEvent {
            store: self.store,
            link: id,
            number: self.number,
            what,
        }
    }

    /// Reads until the socket is empty, or up to `READ_BYTES_MAX`.
    fn read(&mut self, id: u64, is_ending: bool, context: &mut Context) -> Result<(), Close> {
        let (store, number, mut total) = (self.store, self.number, 0);
        loop {
            let end = self.connection.read(self.frame_bytes_max, &mut context.stats)?;
            // Even if nothing was read: some bytes may have arrived with the handshake.
            self.connection
                .take_messages(self.frame_bytes_max, &mut context.stats, |message| {
                    context.events.push(WorkerLinkEvent {
                        store,
                        link: id,
                        number,
                        what: Ok(message),
                    });
                })?;
            match end {
                ReadEnd::WouldBlock => return Ok(()),
                ReadEnd::Eof => return Err(Close::Eof),
                ReadEnd::Full(bytes) | ReadEnd::Short(bytes) => total += bytes,
            }
            self.connection.heard_us = context.now_us;
            if matches!(end, ReadEnd::Short(_)) && !is_ending {
                return Ok(());
            }
            if total >= READ_BYTES_MAX {
                return Ok(self.connection.report_again(&context.registry)?);
            }
        }
    }

    fn write(&mut self, context: &mut Context) -> Result<(), Close> {
        Ok(self
            .connection
            .write(&context.registry, context.now_us, &mut context.stats)?)
    }

    fn work(&mut self, id: u64, event: &Event, context: &mut Context) -> Result<(), Close> {
        self.read(id, event.is_read_closed() || event.is_error(), context)?;
        if event.is_writable() {
            self.connection.unblock()?;
            self.write(context)?;
        }
        Ok(())
    }
}

/// What has happened on a worker link.
#[derive(Clone, PartialEq, Debug)]
pub struct WorkerLinkEvent {
    /// The peer.
    pub store: StoreId,
    /// The caller's number for the channel, as given to [`WorkerLinks::adopt`].
    pub link: u64,
    /// See [`WorkerLink::number`].
    pub number: usize,
    /// A message, or why the worker link has broken.
    pub what: Result<PeerMessage, String>,
}

/// The worker links that one worker drives. The counterpart of [`Peers`](crate::Peers), which the first worker drives.
pub struct WorkerLinks {
    /// By store and number, each with the caller's number for its channel.
    all: BTreeMap<(StoreId, usize), (u64, WorkerLink)>,
    /// Tokens are not reused, so a late event finds nothing.
    next_token: usize,
    timer_us: u64,
    context: Context,
}

/// The state shared by all worker links of a thread.
struct Context {
    registry: Registry,
    now_us: u64,
    stats: PeerStats,
    events: Vec<WorkerLinkEvent>,
}

impl Context {
    /// Reports a failure. Returns whether the worker link stays.
    fn survives(&mut self, id: u64, link: &WorkerLink, result: Result<(), Close>) -> bool {
        let Err(reason) = result else { return true };
        self.events.push(link.event(id, Err(reason.to_string())));
        false
    }
}

impl WorkerLinks {
    /// Creates an empty set that uses the `mio` tokens from `first_token` on.
    #[must_use]
    pub fn new(registry: Registry, first_token: usize) -> Self {
        Self {
            all: BTreeMap::new(),
            next_token: first_token,
            timer_us: 0,
            context: Context {
                registry,
                now_us: 0,
                stats: PeerStats::default(),
                events: Vec::new(),
            },
        }
    }

    /// Takes over a worker link, replacing any earlier one. `id` is the caller's number for the channel that it was
    /// opened with.
    pub fn adopt(&mut self, mut link: WorkerLink, id: u64, now_us: u64) {
        let (place, token) = ((link.store, link.number), Token(self.next_token));
        self.next_token += 1;
        self.all.remove(&place);
        let result = link.connection.register(&self.context.registry, token, now_us);
        if self.context.survives(id, &link, result.map_err(Close::from)) {
            self.all.insert(place, (id, link));
        }
    }

    /// Handles a readiness event.
    pub fn on_event(&mut self, event: &Event, now_us: u64) {
        let context = &mut self.context;
        context.now_us = now_us;
        self.all.retain(|_, (id, link)| {
            if link.connection.token != event.token() {
                return true;
            }
            let result = link.work(*id, event, context);
            context.survives(*id, link, result)
        });
    }

    /// Sends pings, and closes the worker links that are silent or whose channel is not the `current` one of their
    /// store.
    pub fn on_timer(&mut self, now_us: u64, current: impl Fn(StoreId) -> Option<u64>) {
        let was_paused = now_us.saturating_sub(std::mem::replace(&mut self.timer_us, now_us)) >= PAUSE_US_MIN;
        let context = &mut self.context;
        context.now_us = now_us;
        self.all
            .retain(|(store, _), (id, _)| current(*store) == Some(*id));
        self.all.retain(|_, (id, link)| {
            let result = link
                .connection
                .keep_alive(now_us, was_paused)
                .and_then(|()| link.write(context));
            context.survives(*id, link, result)
        });
    }

    /// Sends messages on the worker links with this number, with one write per link. Messages to a store without such a
    /// link are dropped.
    pub fn send(&mut self, number: usize, messages: impl Iterator<Item = (StoreId, PeerMessage)>) {
        for (to, message) in messages {
            if let Some((_, link)) = self.all.get_mut(&(to, number)) {
                link.connection.push(to, &message, &mut self.context.stats);
            }
        }
        self.all.retain(|_, (id, link)| {
            let result = link.write(&mut self.context);
            self.context.survives(*id, link, result)
        });
    }

    /// The events so far, in order. The caller drains them.
    #[inline]
    pub fn events(&mut self) -> &mut Vec<WorkerLinkEvent> {
        &mut self.context.events
    }

    /// Counters since the start.
    #[must_use]
    pub fn stats(&self) -> PeerStats {
        self.context.stats
    }

    /// The bytes that wait for each worker link, with its store.
    pub fn backlogs(&self) -> impl Iterator<Item = (StoreId, usize)> {
        self.all
            .values()
            .map(|(_, link)| (link.store, link.connection.pending()))
    }

    /// As [`Peers::take_unsent`](crate::Peers::take_unsent).
    pub fn take_unsent(&mut self, out: &mut Vec<(StoreId, Unsent)>) {
        for (_, link) in self.all.values_mut() {
            link.connection.take_unsent(out);
        }
    }

    /// Frees the buffers that are empty.
    pub fn free_buffers(&mut self) {
        self.all
            .values_mut()
            .for_each(|(_, link)| link.connection.free_buffers());
        self.context.events.shrink_to_fit();
    }
}
