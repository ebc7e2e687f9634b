//! Tracks the requests that data models make of shards on their own, so that each outcome gets back to its sender. That is
//! a model's `Leader` (its state at one shard's leader) or its `Service` (its state at a worker); see `plugin.rs`.

use std::collections::BTreeMap;

use quorate_raft::Term;
use quorate_storage::ShardId;

use crate::api::{ClientRequest, OwnRequest, RequestId, Requester};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    /// A later leader numbers its requests anew, and must not get this one's outcomes.
    Leader(ShardId, Term),
    /// The service with this position.
    Service(usize),
}

/// The models' requests that are under way.
#[derive(Default)]
pub(super) struct ModelRequests {
    sent: u64,
    /// Each with its sender, and the sender's number for it.
    open: BTreeMap<RequestId, (Sender, u64)>,
}

impl ModelRequests {
    /// Returns the request to send.
    pub(super) fn begin(&mut self, sender: Sender, request: OwnRequest) -> ClientRequest {
        let OwnRequest {
            number,
            target,
            body,
            timeout_ms,
        } = request;
        self.sent += 1;
        let id = Requester::Models.id(self.sent);
        self.open.insert(id, (sender, number));
        ClientRequest::own(id, target, body, timeout_ms)
    }

    /// The sender of a request that has ended, and its number for it.
    pub(super) fn end(&mut self, id: RequestId) -> Option<(Sender, u64)> {
        self.open.remove(&id)
    }
}
