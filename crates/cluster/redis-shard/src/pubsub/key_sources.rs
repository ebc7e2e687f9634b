//! The receiving side of invalidations for client-side caching: detects that a changed key may have gone unreported
//! (E7).
//!
//! That happens when a report is lost, or a leader changes, disconnects or falls silent. Each method returns
//! true in such a case, and the clients must then drop their whole caches. Each *worker* (thread) of each
//! *store* (node) numbers its reports. The receiving worker regularly sends them all a *probe*. The answer,
//! an *echo*, has the sender's last number and the shards that it leads, each with its *span* of slots.
//!
//! Codes such as E7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::Echo;
use quorate_raft::Term;
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};

/// A store and one of its workers.
pub(super) type Source = (StoreId, u8);

/// The workers and leaders that report to this worker. Invariant: `numbers` has the source of each leader.
#[derive(Debug, Default)]
pub(super) struct KeySources {
    /// The number of the last report from each source.
    numbers: BTreeMap<Source, u64>,
    leaders: BTreeMap<ShardId, Leader>,
}

#[derive(Debug)]
struct Leader {
    store: StoreId,
    term: Term,
    span: Span,
    /// The send time of the last probe that the leader has answered, so that a backlog counts as silence.
    asked_us: u64,
}

impl KeySources {
    #[must_use]
    pub(super) fn reported(&mut self, source: Source, number: u64) -> bool {
        let last = self.numbers.insert(source, number);
        last.is_some_and(|last| last.wrapping_add(1) != number)
    }

    #[must_use]
    pub(super) fn echoed(&mut self, store: StoreId, echo: &Echo) -> bool {
        let last = self.numbers.insert((store, echo.worker), echo.reported);
        let mut has_missed = last.is_some_and(|last| last != echo.reported);
        for led in echo.shards.iter().filter(|replica| replica.leads) {
            if led.span.is_coordinator() {
                continue; // it has no keys
            }
            let known = self.leaders.get(&led.shard);
            if known.is_some_and(|known| known.term > led.term) {
                continue;
            }
            // A new leader may have applied changes as a follower that the old leader never reported.
            has_missed |= known.is_none_or(|known| known.term != led.term || known.span != led.span);
            let leader = Leader {
                store,
                term: led.term,
                span: led.span.clone(),
                asked_us: echo.probe.sent_us,
            };
            self.leaders.insert(led.shard, leader);
        }
        has_missed
    }

    pub(super) fn has_leader_on(&self, store: StoreId) -> bool {
        self.leaders.values().any(|leader| leader.store == store)
    }

    #[must_use]
    pub(super) fn peer_down(&mut self, store: StoreId) -> bool {
        let before = self.leaders.len();
        self.numbers.retain(|(of, _), _| *of != store);
        self.leaders.retain(|_, leader| leader.store != store);
        self.leaders.len() < before
    }

    /// Whether some part of `spans` has no leader that has answered a probe sent at or after `since_us`.
    #[must_use]
    pub(super) fn is_silent_since(&mut self, since_us: u64, spans: &[Span]) -> bool {
        self.leaders.retain(|_, leader| leader.asked_us >= since_us);
        let heard = self.leaders.values().map(|leader| &leader.span);
        spans.iter().any(|span| !span.gaps(heard.clone()).is_empty())
    }
}
