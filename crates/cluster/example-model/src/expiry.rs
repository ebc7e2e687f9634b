//! The leader's timer for expiry. It only decides *when* to look: a write in the log removes the keys, so a timer that
//! fires too early or twice does no harm.

use quorate_proto::Answer;
use quorate_store::plugin::{Leader, LeaderAction, LeaderEvent, LeaderRequest, LeaderState, OwnRequest};
use quorate_store::{ClientOutcome, Target};

use crate::calls;

const TIMEOUT_MS: u32 = 1_000;

/// A new leader knows no deadlines, so it begins with a time of 0.
#[derive(Default)]
pub(crate) struct Expiry {
    /// When to remove expired keys next.
    next_ms: u64,
    /// The time of the last tick.
    now_ms: u64,
    /// Whether a tick has found that `next_ms` has come.
    is_due: bool,
    is_under_way: bool,
}

impl Leader for Expiry {
    /// Keeps no request, and only notes the deadlines of those that pass.
    fn intercept(&mut self, _shard: &mut LeaderState<'_>, request: LeaderRequest) -> Option<LeaderRequest> {
        if let Some(calls::RegistryCall::Put { ttl_ms, .. }) =
            request.call().and_then(calls::RegistryCall::decode)
        {
            self.next_ms = self.next_ms.min(self.now_ms.saturating_add(ttl_ms));
        }
        Some(request)
    }

    fn take_back(&mut self, _which: &dyn Fn(&LeaderRequest) -> bool) -> Vec<LeaderRequest> {
        Vec::new()
    }

    fn on(&mut self, _shard: &mut LeaderState<'_>, event: LeaderEvent<'_>) {
        match event {
            LeaderEvent::Tick { steady_ms, .. } => {
                self.now_ms = steady_ms;
                self.is_due = !self.is_under_way && self.next_ms <= steady_ms;
            }
            LeaderEvent::Answered(_, outcome) => {
                self.is_under_way = false;
                self.next_ms = match outcome {
                    ClientOutcome::Done(Answer::Int(left_ms)) => self.next_ms.min(left_ms.cast_unsigned()),
                    _ => 0,
                };
            }
        }
    }

    fn poll(&mut self, shard: &mut LeaderState<'_>) -> Option<LeaderAction> {
        if !std::mem::take(&mut self.is_due) {
            return None;
        }
        // The answer covers the writes before this one in the log, and `intercept` sees the later ones.
        (self.is_under_way, self.next_ms) = (true, u64::MAX);
        let body = calls::expire(shard.span.start().clone());
        let target = Target::of_ordered(&body);
        Some(LeaderAction::Ask(OwnRequest {
            number: 0,
            target,
            body,
            timeout_ms: TIMEOUT_MS,
        }))
    }

    fn next_work_ms(&self) -> Option<u64> {
        (!self.is_under_way).then_some(self.next_ms)
    }
}
