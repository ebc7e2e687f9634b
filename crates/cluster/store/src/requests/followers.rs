//! Follower reads, on the side of the client's worker: sends a read to this node's replica of its shard, and on to the
//! leader if that cannot answer. `follower_choice` selects such reads, and `store/follower_reads.rs` serves them.

use quorate_proto::{ForwardBody, Outcome};

use super::follower_choice::Server;
use super::gateway::{Forward, Requests};
use crate::api::{ReadFrom, RouteMode};
use crate::host::Host;
use crate::host::pending_actions::RequestEvent;
use crate::pending::routed::Routed;
use crate::pending::waiters::FollowerRead;
use crate::shards::Shards;
use crate::shards::router::ShardLocation;
use crate::workers::notes::Note;

impl Requests {
    /// Passes a read to the worker that owns its shard. It is tracked as a forwarded request, and times out like one.
    /// `follower` stands for this store in the ordering queue.
    pub(super) fn send_to_follower(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        (place, follower): (ShardLocation, Server),
        routed: Routed,
    ) {
        let (Some((shard, _)), ForwardBody::Read(query)) = (shards.epoch_of(place), &routed.request.body)
        else {
            unreachable!("a follower was chosen for a read of {place:?}")
        };
        self.queues.sent(&routed.ticket(), follower);
        let (id, worker) = (self.next_forward(routed.ticket().ordering_queue), host.worker());
        let read = Box::new(FollowerRead {
            worker: worker.number,
            id,
            ordering_queue: routed.ticket().ordering_queue,
            deadline: routed.deadline,
            client: routed.client(host.id()),
            shard,
            query: query.clone(),
            bytes_max: routed.room.bytes_max(),
            may_be_stale: routed.request.read_from == ReadFrom::Stale,
        });
        if worker.has(shard) {
            host.actions.tell_requests(RequestEvent::ForFollower(read));
        } else {
            host.team.tell(worker.of(shard), Note::FollowerRead(read));
        }
        let forward = Forward {
            to: host.id(),
            shard,
            routed: Box::new(routed),
            deposed: None,
            bytes: 0,
            unsent: None,
        };
        self.forwards.insert(id, forward);
    }

    /// Handles a follower's answer. If `outcome` is `None`, the read is sent to the leader immediately.
    pub(crate) fn follower_answered(&mut self, host: &mut Host, id: u64, outcome: Option<Outcome>) {
        // If it is missing, the request has timed out.
        let Some(Forward { mut routed, .. }) = self.take_forward(id) else {
            return;
        };
        // Reads of a connection keep their order. So if an earlier one has to go to the leader, this answer is dropped, and
        // this read follows that one (rule 5 of `ordering_queues`).
        let is_in_turn = !self.is_premature(&routed) || self.follows_deferred(&routed);
        if let Some(outcome) = outcome.filter(|_| is_in_turn) {
            return self.attempt_ended_here(host, *routed, outcome);
        }
        host.counters.reads_left_to_leader += 1;
        // A cluster-mode client chose a valid node. Forward the read, since a redirect would make the client reload its
        // slot map.
        (routed.request.read_from, routed.request.mode) = (ReadFrom::Leader, RouteMode::Proxy);
        self.queues.wait_again(*routed);
    }
}
