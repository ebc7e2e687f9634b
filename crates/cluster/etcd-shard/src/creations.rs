//! Gives each new etcd key space a shard of its own. Key spaces are ordered by name, and a shard serves the one whose name
//! is its first key.
//!
//! The request to create one thus arrives at the shard of the preceding name. That leader splits its shard at the new name,
//! and returns the request to be routed anew. The new shard's leader then *fixes* its start, which forbids merging the shard
//! with the one before it, in the log entry before the creation. It releases the start only when it knows that no key space
//! is there. So the controller merges the shards of deleted key spaces, and never any other.

use std::collections::VecDeque;

use quorate_proto::{Call, ForwardBody, Manage};
use quorate_request::{Address, Span};
use quorate_store::plugin::{LeaderAction, LeaderRequest};

/// The requests to create a key space that a leader keeps.
#[derive(Default)]
pub(crate) struct Creations {
    waiting: VecDeque<LeaderRequest>,
    /// A request whose border has just been fixed. It goes on before the store does anything else.
    fixed: Option<LeaderRequest>,
}

fn address_of(request: &LeaderRequest) -> Option<&Address> {
    match request.call()? {
        Call::Opaque(call) => Some(&call.at),
        _ => None,
    }
}

impl Creations {
    pub(crate) fn add(&mut self, request: LeaderRequest) {
        self.waiting.push_back(request);
    }

    pub(crate) fn take_back(&mut self, which: &dyn Fn(&LeaderRequest) -> bool) -> Vec<LeaderRequest> {
        let taken: VecDeque<_>;
        (taken, self.waiting) = std::mem::take(&mut self.waiting).into_iter().partition(which);
        taken.into()
    }

    /// The next step for a request that needs no split of this shard.
    pub(crate) fn poll(&mut self, span: &Span) -> Option<LeaderAction> {
        if let Some(request) = self.fixed.take() {
            return Some(LeaderAction::Release(request));
        }
        let needs_no_split = |request| address_of(request).is_none_or(|name| span.split_at(name).is_none());
        let position = self.waiting.iter().position(needs_no_split)?;
        let request = self.waiting.remove(position)?;
        if address_of(&request) != Some(span.start()) {
            return Some(LeaderAction::Retry(request));
        }
        self.fixed = Some(request);
        Some(LeaderAction::KeepStart)
    }

    /// The split that the oldest request waits for.
    pub(crate) fn split(&self) -> Option<ForwardBody> {
        let name = address_of(self.waiting.front()?)?;
        Some(ForwardBody::Manage(Manage::SplitAt(name.clone())))
    }
}
