//! Delivers cache invalidations to a client, in a safe order relative to its replies (E8).
//!
//! A reply in flight may contain the value from before a change. If the invalidation overtook that reply, the client
//! would cache the old value forever. So an invalidation waits for the replies to all commands that had begun when it
//! arrived.
//!
//! Codes such as E8 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_acl::Login;
use quorate_api::Access;
use quorate_store::Standing;

use super::{Redirect, TrackingPendingAction};
use crate::connection::ClientSession;
use crate::connection::reply_queue::Entry;
use crate::wire::{Protocol, Writer};

/// If the waiting invalidations exceed this size, one invalidation of all keys replaces them.
const HELD_BYTES_MAX: usize = 1 << 20;
/// Invalidations of all keys within this time count as one, because every shard reports the same flush. After it the
/// client is told again even if it has read nothing, since it may have cached a reply that arrived together with the
/// first invalidation.
const SAME_CAUSE_US: u64 = 100_000;

/// What a client is to drop from its cache.
#[derive(Clone, Debug)]
pub enum Invalidation {
    /// These keys.
    Keys(Vec<Bytes>),
    /// These groups of keys, each with one of the prefixes of BCAST.
    Groups(Vec<Vec<Bytes>>),
    /// Everything.
    All,
}

impl Invalidation {
    fn bytes(&self) -> usize {
        let of = |keys: &[Bytes]| size_of_val(keys) + keys.iter().map(Bytes::len).sum::<usize>();
        size_of::<Self>()
            + match self {
                Self::Keys(keys) => of(keys),
                Self::Groups(groups) => groups.iter().map(|keys| of(keys)).sum(),
                Self::All => 0,
            }
    }

    fn write(&self, writer: &mut Writer<'_>, protocol: Protocol) {
        let mut write = |keys: Option<&[Bytes]>| {
            let head: &[&[u8]] = match protocol {
                Protocol::Resp2 => &[b"message", b"__redis__:invalidate"],
                Protocol::Resp3 => &[b"invalidate"],
            };
            writer.push(head.len() + 1);
            head.iter().for_each(|part| writer.bulk(part));
            match keys {
                Some(keys) => {
                    writer.array(keys.len());
                    keys.iter().for_each(|key| writer.bulk(key));
                }
                None => writer.null(),
            }
        };
        match self {
            // Outside of BCAST, Redis names one key in each message, and a client may count on that.
            Self::Keys(keys) => keys.chunks(1).map(Some).for_each(write),
            Self::Groups(groups) => groups.iter().for_each(|keys| write(Some(keys))),
            Self::All => write(None),
        }
    }
}

/// Invalidations that wait, each with the id of the entry whose reply must be sent before it.
#[derive(Debug, Default)]
pub(super) struct Held {
    queue: VecDeque<(u32, Invalidation)>,
    bytes: usize,
    /// See [`ClientSession::invalidate_after_block`].
    after_block: Option<(u32, Invalidation)>,
}

impl Held {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn push(&mut self, entry_id: u32, mut invalidation: Invalidation) {
        if self.bytes > HELD_BYTES_MAX {
            (self.queue, self.bytes, invalidation) = (VecDeque::new(), 0, Invalidation::All);
        }
        self.bytes += invalidation.bytes();
        self.queue.push_back((entry_id, invalidation));
    }

    fn pop(&mut self, is_due: impl Fn(u32) -> bool) -> Option<Invalidation> {
        self.queue.front().filter(|(entry_id, _)| is_due(*entry_id))?;
        let (_, invalidation) = self.queue.pop_front()?;
        self.bytes -= invalidation.bytes();
        Some(invalidation)
    }
}

impl ClientSession {
    /// Whether the client has set NOLOOP, and so is not told of its own writes.
    #[must_use]
    pub fn skips_own_writes(&self) -> bool {
        self.tracking_options().is_some_and(|options| options.noloop)
    }

    /// Tells the client that these keys have changed, or with `None` that any key may have. Returns false if the client
    /// has fallen too far behind; the driver (the server's event loop) then closes the connection.
    #[must_use]
    pub fn invalidate(&mut self, keys: Option<&[Bytes]>, access: &Access) -> bool {
        let Some(invalidation) = self.choose_invalidation(keys, access) else {
            return true;
        };
        if self.is_backlogged() {
            return false;
        }
        self.hold_invalidation(invalidation);
        self.release_invalidations();
        self.output.end_reply();
        true
    }

    /// Queues an invalidation until all commands that have begun have their replies.
    pub(super) fn hold_invalidation(&mut self, invalidation: Invalidation) {
        if let Some(tracking) = &mut self.tracking {
            tracking
                .held
                .push(self.replies.next().wrapping_sub(1), invalidation);
        }
    }

    /// The invalidation that a change causes for this client, given its options and permissions.
    pub(super) fn choose_invalidation(
        &mut self,
        keys: Option<&[Bytes]>,
        access: &Access,
    ) -> Option<Invalidation> {
        let tracking = self.tracking.as_mut()?;
        let options = tracking.options.as_ref()?;
        // A slice would keep the key's whole source buffer in memory.
        let copy = |key: &Bytes| Bytes::copy_from_slice(key);
        let Some(keys) = keys else {
            let now_us = self.executing.now_us;
            if tracking
                .dropped_us
                .is_some_and(|at_us| now_us < at_us + SAME_CAUSE_US)
            {
                return None;
            }
            tracking.dropped_us = (!options.bcast).then_some(now_us);
            return Some(Invalidation::All);
        };
        if !options.bcast {
            return Some(Invalidation::Keys(keys.iter().map(copy).collect()));
        }
        let mut keys = keys
            .iter()
            .filter(|key| options.prefixes_of(key).next().is_some())
            .peekable();
        keys.peek()?;
        let login = self.login_state.login.as_ref()?;
        let before = tracking.login.replace(login.clone());
        // If permissions have changed or are in doubt, the cache may hold keys that the user may no longer be told
        // about.
        if before.as_ref().map(Login::user) != Some(login.user()) || access.standing != Standing::Current {
            return Some(Invalidation::All);
        }
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for key in keys.filter(|key| login.user().may_read_key(key)) {
            for prefix in options.prefixes_of(key) {
                groups.entry(prefix).or_default().insert(key);
            }
        }
        let groups = Vec::from_iter(
            groups
                .into_values()
                .map(|keys| keys.into_iter().map(copy).collect()),
        );
        (!groups.is_empty()).then_some(Invalidation::Groups(groups))
    }

    /// A command may block forever, so invalidations do not wait for it. Instead, the keys that it reads are
    /// invalidated right after its reply.
    pub(super) fn invalidate_after_block(&mut self, entry_id: u32, keys: Vec<Bytes>) {
        if let Some(tracking) = self.tracking.as_mut().filter(|_| !keys.is_empty()) {
            tracking.held.after_block = Some((entry_id, Invalidation::Keys(keys)));
        }
    }

    /// Sends the invalidations that are due. Called after each reply, before any part of the next is written.
    #[cold]
    pub(crate) fn release_invalidations(&mut self) {
        // The output of a session (a connection's state) that has ended may stop within a reply.
        while !self.ended()
            && !self.is_replying_to_exec()
            && let Some(tracking) = &mut self.tracking
        {
            let is_blocked = matches!(self.replies.head(), Some(Entry::Blocked(_)));
            let invalidation = match tracking
                .held
                .after_block
                .take_if(|(entry_id, _)| !self.replies.has(*entry_id))
            {
                Some((_, invalidation)) => Some(invalidation),
                None => tracking
                    .held
                    .pop(|entry_id| is_blocked || !self.replies.has(entry_id)),
            };
            let Some(invalidation) = invalidation else { return };
            if let Some(to) = tracking.redirect {
                let connection = self.identity.id;
                self.push_tracking_action(TrackingPendingAction::Pass {
                    connection,
                    to,
                    invalidation,
                });
            } else if self.protocol == Protocol::Resp3 {
                invalidation.write(&mut Writer::new(self.output.tail(), self.protocol), self.protocol);
            }
        }
    }

    /// This client as the target of another's REDIRECT. `None` unless it is logged in and connected.
    #[must_use]
    pub fn as_target(&self) -> Option<Redirect> {
        (self.is_logged_in() && !self.ended()).then_some(Redirect {
            client: self.identity.number,
            connection: self.identity.id,
        })
    }

    /// Delivers an invalidation that another client has redirected here. Returns false if this client has fallen too
    /// far behind.
    #[must_use]
    pub fn take_redirected(&mut self, invalidation: &Invalidation) -> bool {
        let protocol = self.protocol;
        let can_take = protocol == Protocol::Resp3 || self.is_in_subscriber_mode();
        !can_take || self.push(|writer| invalidation.write(writer, protocol))
    }

    /// Reports that the target of this client's REDIRECT is gone. Returns false if this client has fallen too far
    /// behind.
    #[must_use]
    pub fn break_redirect(&mut self, to: Redirect) -> bool {
        let Some(tracking) = self
            .tracking
            .as_mut()
            .filter(|tracking| tracking.redirect == Some(to))
        else {
            return true;
        };
        tracking.is_redirect_broken = true;
        self.protocol == Protocol::Resp2
            || self.ended()
            || self.push(|writer| {
                writer.push(2);
                writer.bulk(b"tracking-redir-broken");
                writer.int(to.client.cast_signed());
            })
    }
}
