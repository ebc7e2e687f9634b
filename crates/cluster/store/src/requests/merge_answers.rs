//! Has a shard confirm that a merge is done, before its client is told so (F9).
//!
//! A request to merge names the *border* between two shards. The controller (the shard that manages the cluster) answers it
//! from its map of shards, which follows heartbeats. So it may still show one shard where a split has already made two, and
//! call the border gone. The request therefore goes on to the shard that has the border's address, as a linearizable read.
//! It keeps its target, and so its place in its ordering queue.
//!
//! Codes such as F9 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, Feature, ForwardBody, Query};
use quorate_request::Address;

use super::gateway::Requests;
use crate::api::ClientOutcome;
use crate::host::Host;
use crate::pending::routed::Routed;

impl Requests {
    /// Takes the controller's answer to a request to merge at `border`.
    #[cold]
    pub(super) fn merge_answered(
        &mut self,
        host: &mut Host,
        mut routed: Routed,
        border: Address,
        answer: Answer,
    ) {
        if matches!(answer, Answer::Int(_)) && host.knows(Feature::ConfirmedMerges) {
            routed.request.body = ForwardBody::Read(Query::ConfirmMerge(border));
            self.queues.wait_again(routed);
        } else {
            self.conclude(host, &routed, ClientOutcome::Done(answer));
        }
    }
}
