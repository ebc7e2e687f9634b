//! A node's cache of the scripts and functions that its clients call.
//!
//! Their code is stored in the shard of slot 0, but runs in the shard of its keys, so the client's node sends it along with
//! each call. To save a round trip, the node caches the code, and confirms in the background that it is still current.
//!
//! A confirmation counts from the moment at which it was asked for. That of a script lasts a second, during which the node
//! may miss a SCRIPT FLUSH. That of a function is a lease, during which no library changes: see `function_leases`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::cached_code::{CodeKind, Confirmed, NAME_BYTES_MAX};
use quorate_model_redis::commands::functions::Code;
use quorate_proto::Answer;
use quorate_store::redis_hooks::Shared;
use quorate_store::{ClientOutcome, ClientRequest, RequestId, Target};

use crate::requester::Requester;

/// The length of a lease on functions. Not configurable, because all stores must agree on it.
pub(crate) const LEASE_US: u64 = 500_000;
/// For how long a script counts as stored.
const SCRIPT_US: u64 = 1_000_000;
/// Code is renewed for this long after its last call. That keeps the shard of slot 0 from hibernating.
const IDLE_US_MAX: u64 = 600_000_000;
/// Only this many of the most recently called scripts are renewed, and as many functions.
const RENEWED_MAX: usize = 256;
/// A table that exceeds one of these limits is emptied.
const NAMES_MAX: usize = 4096;
const BYTES_MAX: usize = 32 << 20;

const KINDS: [CodeKind; 2] = [CodeKind::Script, CodeKind::Function];

/// A handle to the cache, which all workers of a node share. Times are those of [`Times::mono_us`](quorate_store::Times).
#[derive(Clone, Debug, Default)]
pub struct CodeCache {
    scripts: Shared<Table>,
    functions: Shared<Table>,
}

/// The cached code of one kind.
#[derive(Debug, Default)]
struct Table {
    /// By the digest of a script, or the name of a function.
    names: BTreeMap<Bytes, Cached>,
    /// By their digests. The functions of a library share its text.
    texts: BTreeMap<Bytes, Bytes>,
    bytes: usize,
    /// The renewal in flight: until when its answer holds, and the names in it.
    asked: Option<(u64, Vec<Bytes>)>,
    next_renewal_us: u64,
}

#[derive(Debug, Default)]
struct Cached {
    digest: Bytes,
    is_read_only: bool,
    valid_until_us: u64,
    called_us: u64,
    /// Whether a request has found or stored the script since the last renewal was sent.
    is_added_since_renewal: bool,
}

impl CodeCache {
    /// The text of a script that is known to be stored. After a miss the cache fetches it.
    #[must_use]
    pub fn script(&self, digest: &[u8], now_us: u64) -> Option<Bytes> {
        let (code, _) = self.scripts.lock().get(digest, now_us)?;
        Some(code.text)
    }

    /// The current code of a function, and whether it has the flag `no-writes`. After a miss the cache fetches it. `now_us`
    /// must have been read after the call arrived, and after the earlier commands of its connection began.
    #[must_use]
    pub fn function(&self, name: &[u8], now_us: u64) -> Option<(Code, bool)> {
        self.functions.lock().get(name, now_us)
    }

    /// Adds a script that a request which was sent at `asked_us` has found, or has stored.
    pub fn add_script(&self, digest: &[u8], text: &[u8], asked_us: u64) {
        let (mut table, digest) = (self.scripts.lock(), Bytes::copy_from_slice(digest));
        table.make_room();
        table.add_text(&digest, text);
        let cached = table.names.entry(digest.clone()).or_default();
        cached.digest = digest;
        cached.valid_until_us = cached.valid_until_us.max(asked_us + SCRIPT_US);
        cached.called_us = cached.called_us.max(asked_us);
        cached.is_added_since_renewal = true;
    }

    /// Drops all scripts, because this node sends a SCRIPT FLUSH.
    pub fn forget_scripts(&self) {
        self.scripts.lock().clear();
    }

    fn table(&self, kind: CodeKind) -> &Shared<Table> {
        match kind {
            CodeKind::Script => &self.scripts,
            CodeKind::Function => &self.functions,
        }
    }

    /// Returns the renewals that are due. Only one worker calls this. `drift_max` bounds how far two clocks drift apart, and
    /// is `None` if leases must not be used.
    pub(crate) fn tick(&self, drift_max: Option<f64>, now_us: u64) -> Vec<ClientRequest> {
        let renewal = |kind: CodeKind| {
            let lasts_us = match kind {
                CodeKind::Script => SCRIPT_US,
                CodeKind::Function => drift_max.map_or(0, |drift| (LEASE_US as f64 / (1.0 + drift)) as u64),
            };
            let mut table = self.table(kind).lock();
            if table.asked.is_some() || now_us < table.next_renewal_us || table.names.is_empty() {
                return None;
            }
            let names = table.prune(now_us);
            table.next_renewal_us = now_us + SCRIPT_US;
            if names.is_empty() || lasts_us == 0 {
                return None;
            }
            // Two thirds of a confirmation are left for the tick and the round trip.
            table.next_renewal_us = now_us + lasts_us / 3;
            let body = kind.request(&names, table.texts.keys());
            table.asked = Some((now_us + lasts_us, names));
            let (id, timeout_ms) = (Requester::CodeCache.id(kind as u64), (SCRIPT_US / 1000) as u32);
            Some(ClientRequest::own(
                id,
                Target::Slot(DATABASES_SLOT),
                body,
                timeout_ms,
            ))
        };
        KINDS.into_iter().filter_map(renewal).collect()
    }

    /// Takes the outcome of a renewal.
    pub(crate) fn renewed(&self, id: RequestId, outcome: &ClientOutcome) {
        let kind = KINDS[usize::from(id != Requester::CodeCache.id(KINDS[0] as u64))];
        let mut table = self.table(kind).lock();
        let (Some((until_us, names)), ClientOutcome::Done(Answer::Reply(reply))) =
            (table.asked.take(), outcome)
        else {
            return;
        };
        for (name, confirmed) in names.iter().zip(Confirmed::all_of(reply)) {
            let Some(confirmed) = confirmed else {
                // The shard may have stored the script after it answered.
                if table
                    .names
                    .get(name)
                    .is_some_and(|cached| !cached.is_added_since_renewal)
                {
                    table.names.remove(name);
                }
                continue;
            };
            if let Some(text) = &confirmed.text {
                table.add_text(&confirmed.digest, text);
            }
            if let Some(cached) = table.names.get_mut(name) {
                // A slice would keep the whole reply in memory.
                cached.digest = Bytes::copy_from_slice(&confirmed.digest);
                cached.is_read_only = confirmed.is_read_only;
                cached.valid_until_us = until_us;
            }
        }
        table.make_room();
    }
}

impl Table {
    fn get(&mut self, name: &[u8], now_us: u64) -> Option<(Code, bool)> {
        let Some(cached) = self.names.get_mut(name) else {
            if name.len() <= NAME_BYTES_MAX {
                self.make_room();
                self.names
                    .entry(Bytes::copy_from_slice(name))
                    .or_default()
                    .called_us = now_us;
            }
            return None;
        };
        cached.called_us = now_us;
        let text = self.texts.get(&cached.digest)?;
        let code = Code {
            digest: cached.digest.clone(),
            text: text.clone(),
        };
        (now_us < cached.valid_until_us).then_some((code, cached.is_read_only))
    }

    fn add_text(&mut self, digest: &[u8], text: &[u8]) {
        if !self.texts.contains_key(digest) {
            self.bytes += text.len();
            self.texts
                .insert(Bytes::copy_from_slice(digest), Bytes::copy_from_slice(text));
        }
    }

    fn make_room(&mut self) {
        if self.names.len() >= NAMES_MAX || self.bytes > BYTES_MAX {
            self.clear();
        }
    }

    /// The renewal in flight stays under way, but confirms nothing.
    fn clear(&mut self) {
        *self = Self {
            asked: self.asked.take().map(|(until_us, _)| (until_us, Vec::new())),
            ..Self::default()
        };
    }

    /// Returns the names that are to be renewed, and drops the others once they are invalid.
    fn prune(&mut self, now_us: u64) -> Vec<Bytes> {
        let calls = self.names.iter().map(|(name, cached)| (cached.called_us, name));
        let mut calls = Vec::from_iter(calls.filter(|(called_us, _)| now_us < called_us + IDLE_US_MAX));
        calls.sort_unstable();
        let latest = calls.into_iter().rev().take(RENEWED_MAX);
        let renewed = BTreeSet::from_iter(latest.map(|(_, name)| name.clone()));
        self.names
            .retain(|name, cached| renewed.contains(name) || now_us < cached.valid_until_us);
        (self.names.values_mut()).for_each(|cached| cached.is_added_since_renewal = false);
        let digests = BTreeSet::from_iter(self.names.values().map(|cached| &cached.digest));
        self.texts.retain(|digest, _| digests.contains(digest));
        self.bytes = self.texts.values().map(Bytes::len).sum();
        renewed.into_iter().collect()
    }
}
