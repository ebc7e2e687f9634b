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

use super::Tracking;
use crate::commands::blocking::Blocking;
use crate::commands::table::CommandSpec;
use crate::wire::{Args, Protocol, Writer};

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

    pub(crate) fn write(&self, writer: &mut Writer<'_>, protocol: Protocol) {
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
    /// See [`Tracking::invalidate_after_block`].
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

impl Tracking {
    /// The invalidation that a change causes for this client, given its options and permissions.
    pub(crate) fn choose_invalidation(
        &mut self,
        keys: Option<&[Bytes]>,
        login: Option<&Login>,
        access: &Access,
        now_us: u64,
    ) -> Option<Invalidation> {
        let options = self.options.as_ref()?;
        // A slice would keep the key's whole source buffer in memory.
        let copy = |key: &Bytes| Bytes::copy_from_slice(key);
        let Some(keys) = keys else {
            if self
                .dropped_us
                .is_some_and(|at_us| now_us < at_us + SAME_CAUSE_US)
            {
                return None;
            }
            self.dropped_us = (!options.bcast).then_some(now_us);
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
        let login = login?;
        let before = self.login.replace(login.clone());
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

    /// Queues an invalidation until the reply with this entry id has been written.
    pub(crate) fn hold(&mut self, entry_id: u32, invalidation: Invalidation) {
        self.held.push(entry_id, invalidation);
    }

    /// A command may block forever, so invalidations do not wait for it. Instead, the keys that it reads are
    /// invalidated right after its reply.
    pub(crate) fn invalidate_after_block(
        &mut self,
        entry_id: u32,
        command: &dyn Blocking,
        spec: &CommandSpec,
        args: &Args,
    ) {
        let mut keys = self.cached_keys(spec, args);
        // The pop will be a cross-shard write, whose keys are invalidated with its reply; see `own_writes`.
        if command.spans_slots() && spec.has_flag("write") && !self.skips_own_writes() {
            spec.each_key(args, |at, _| keys.push(args.bytes(at)));
        }
        if !keys.is_empty() {
            self.held.after_block = Some((entry_id, Invalidation::Keys(keys)));
        }
    }

    /// Takes the next invalidation that may be sent. `is_blocked` says that the next reply is that of a blocked command.
    pub(crate) fn next_due(
        &mut self,
        has_replied: impl Fn(u32) -> bool,
        is_blocked: bool,
    ) -> Option<Invalidation> {
        match self
            .held
            .after_block
            .take_if(|(entry_id, _)| has_replied(*entry_id))
        {
            Some((_, invalidation)) => Some(invalidation),
            None => self.held.pop(|entry_id| is_blocked || has_replied(entry_id)),
        }
    }
}
