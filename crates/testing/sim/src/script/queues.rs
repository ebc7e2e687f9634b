//! The [`World`] methods for scripted tests of Lua scripts, blocking commands and pub/sub. A *scripted test* drives a
//! simulated cluster step by step. A `Ticket` identifies commands that it has sent.

use quorate_model_redis::KeyEvents;
use quorate_proto::{Publication, Published, Topic};
use quorate_redis_shard::{Notice, RedisInput};
use quorate_store::{ClientOutcome, RequestId};

use super::SECOND;
use crate::cluster::Ticket;
use crate::queues::Commands;
use crate::violation::Violation;
use crate::world::World;

impl World {
    /// Lets time pass until all nodes are up.
    ///
    /// # Errors
    ///
    /// As [`World::wait_until`].
    pub fn await_nodes(&mut self) -> Result<u64, Violation> {
        self.wait_until("all nodes are up", 30 * SECOND, |world| {
            world.cluster.nodes.iter().all(|node| node.is_up())
        })
    }

    /// Hands commands to a node's store as one request, so that the test decides exactly what the request contains.
    ///
    /// A blocking command is retried by the server's code for a connection, so it goes on a real one. Blocked clients
    /// are served in the order of their nodes' wall clocks, so the node's wall clock is corrected first.
    pub fn send(&mut self, node: usize, commands: Commands) -> Ticket {
        let (cluster, tickets) = (&mut self.cluster, &mut self.queues.tickets);
        if commands.blocks_ms().is_none() {
            return tickets.send_to_store(cluster, node, commands);
        }
        cluster.nodes[node].clock.set_wall_right(cluster.sim.now_us);
        tickets.send(cluster, node, commands)
    }

    /// The outcome of commands, once they have ended.
    #[must_use]
    pub fn outcome(&self, ticket: Ticket) -> Option<&ClientOutcome> {
        self.queues.tickets.outcome(ticket)
    }

    /// Closes the connection of a command so that its node notices.
    pub fn hang_up(&mut self, ticket: Ticket) {
        self.queues.tickets.hang_up(&mut self.cluster, ticket);
    }

    /// Drops the connection of a command without its node noticing.
    pub fn vanish(&mut self, ticket: Ticket) {
        self.queues.tickets.vanish(&mut self.cluster, ticket);
    }

    /// Fixes the duration of future rounds (batches) of Lua scripts.
    pub fn set_round_us(&mut self, us: u64) {
        self.cluster.sim.plan.round_us = Some(us);
    }

    /// Fixes the duration of future background jobs.
    pub fn set_job_us(&mut self, us: u64) {
        self.cluster.sim.plan.job_us = Some(us);
    }

    /// Sets the number of a node's subscribers to a topic.
    pub fn subscribe(&mut self, node: usize, topic: Topic, count: u32) {
        self.cluster
            .input(node, RedisInput::Subscribers { topic, count }.into());
    }

    /// Sets through a node which keyspace notifications are published.
    pub fn set_key_events(&mut self, node: usize, events: KeyEvents) {
        self.cluster.input(node, RedisInput::KeyEvents(events).into());
    }

    /// Sets whether clients of a node track keys (CLIENT TRACKING).
    pub fn track(&mut self, node: usize, is_on: bool) {
        self.track_prefixes(node, if is_on { &[""] } else { &[] });
    }

    /// Sets the prefixes of the keys that clients of a node track.
    pub fn track_prefixes(&mut self, node: usize, prefixes: &[&'static str]) {
        let prefixes = prefixes.iter().map(|prefix| (*prefix).into()).collect();
        self.cluster.input(node, RedisInput::Tracking(prefixes).into());
    }

    /// Asks a node to confirm earlier calls of `subscribe`, `set_key_events` and `track`. [`World::told`] has the
    /// outcome.
    pub fn confirm(&mut self, node: usize) -> RequestId {
        let id = self.operators.shards.next_id();
        self.cluster.input(node, RedisInput::Confirm(id).into());
        id
    }

    /// Takes the notices, other than messages, that a node has produced for subscribers and for clients that track
    /// keys.
    pub fn take_notices(&mut self, node: usize) -> Vec<Notice> {
        self.queues.messages.take_notices(node)
    }

    /// What a node's subscriber received on each of its connections. The subscriber reconnects as soon as it is
    /// disconnected.
    pub fn subscriptions(&self, node: usize) -> impl Iterator<Item = &[Publication]> {
        self.queues.messages.subscriptions(node)
    }

    /// What a node has delivered to its subscribers since it started.
    #[must_use]
    pub fn delivered(&self, node: usize) -> &[Published] {
        self.queues.messages.delivered(node)
    }
}
