//! Liveness checks for the simulator's `queues` workload, after the faults have ended: blocked clients are served
//! promptly and in order, and every node receives every message.
//!
//! A *job* is one client operation on a *key group* (keys with one hash tag). Its values are unique *tokens*. A *lease*
//! here is only a key with a TTL, whose expiry must be notified. A *lack* is a failed check.

use quorate_proto::TopicKind;
use quorate_redis_shard::RedisStore as _;
use quorate_store::ClientOutcome;

use super::clients::subscribe;
use super::jobs::{self, CHANNEL, End, Part, Source, Step};
use super::messages::{expired, tokens};
use super::model::flatten_reply;
use crate::cluster::{Process, Ticket};
use crate::violation::Violation;
use crate::world::World;

/// The time within which every job must end. A blocking request that the network lost takes 12 seconds.
const ENDED_US: u64 = 30_000_000;
/// Enough for a few messages and syncs, and shorter than the reservation of an element for a blocked client.
const SOON_US: u64 = 400_000;
/// Enough for a message and its answer.
const REST_US: u64 = 80_000;
const WAITERS: usize = 3;

impl World {
    /// Ends the jobs of the safety phase, and then tests each key group.
    pub(crate) fn finish_queues(&mut self) -> Result<(), Violation> {
        let Some(groups) = self.queues.clients.as_ref().map(|clients| clients.groups.len()) else {
            return Ok(());
        };
        self.end_jobs()?;
        // A late message holds up those after it, and a long round (batch) of scripts holds up all writes of its shard.
        self.run_until(self.cluster.network.arrived_us(self.now_us()))?;
        let until_us = self.now_us() + ENDED_US;
        self.wait("rounds end once faults have ended", until_us, 5_000, |world| {
            let mut processes = world
                .cluster
                .nodes
                .iter()
                .filter_map(|node| node.process.as_ref());
            Ok(processes.any(Process::runs_scripts).then(|| "one runs".into()))
        })?;
        let nodes = self.cluster.members();
        if nodes.iter().all(|node| self.cluster.nodes[*node].is_up()) {
            for group in 0..groups {
                let elections = self.oracles.elections();
                let lack = self.try_group(&nodes, group)?;
                // Schedulers still move leaders, and across a leader change neither order nor latency is guaranteed.
                let is_disturbed = elections != self.oracles.elections() || self.is_over();
                match lack {
                    None => self.cluster.sim.counts.queues.lines += 1,
                    Some(lack) if !is_disturbed && !self.has_forgotten_sessions()? => return Err(lack),
                    Some(_) => {}
                }
                self.end_jobs()?;
            }
        }
        Ok(())
    }

    /// Whether any shard has expired a session. Nodes forward writes under their own sessions, and the next write of an
    /// expired one gets no answer.
    fn has_forgotten_sessions(&self) -> Result<bool, Violation> {
        for node in &self.cluster.nodes {
            for replica in &node.status {
                if node
                    .session_totals(replica.shard)?
                    .is_some_and(|totals| totals.expired_through_ms > 0)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn end_jobs(&mut self) -> Result<(), Violation> {
        self.queues.tickets.hang_up_blocked(&mut self.cluster);
        let until_us = self.now_us() + ENDED_US;
        self.wait(
            "every job ends once faults have ended",
            until_us,
            5_000,
            |world| {
                let open = world.queues.clients.as_ref().map_or(0, |clients| clients.open);
                Ok((open > 0).then(|| format!("{open} jobs are left")))
            },
        )
    }

    fn token(&mut self) -> u64 {
        self.queues
            .clients
            .as_mut()
            .map_or(0, |clients| clients.generator.token())
    }

    fn begin_job(&mut self, nodes: &[usize], group: usize, parts: Vec<Part>) -> Ticket {
        let clients = self.queues.clients.as_mut().expect("the seed has such clients");
        let node = *clients.rng.pick(nodes);
        clients.once(&mut self.cluster, &mut self.queues.tickets, (node, group), parts)
    }

    /// A job's reply, if it arrives within `SOON_US`.
    fn reply_soon(&mut self, ticket: Ticket) -> Result<Option<Vec<String>>, Violation> {
        let until_us = self.now_us() + SOON_US;
        while self.outcome(ticket).is_none() && self.now_us() < until_us && !self.is_over() {
            self.run_for(2_000)?;
        }
        Ok(match self.outcome(ticket) {
            Some(ClientOutcome::Done(answer)) => Some(flatten_reply(answer)),
            _ => None,
        })
    }

    fn do_job(
        &mut self,
        nodes: &[usize],
        group: usize,
        parts: Vec<Part>,
    ) -> Result<Option<Vec<String>>, Violation> {
        let ticket = self.begin_job(nodes, group, parts);
        self.reply_soon(ticket)
    }

    /// Tests blocking pops and pub/sub on one key group. A returned violation only counts if no leader changed
    /// meanwhile.
    fn try_group(&mut self, nodes: &[usize], group: usize) -> Result<Option<Violation>, Violation> {
        let lack = |property, what: String| {
            Ok(Some(Violation::new(
                property,
                format!("key group {group}: {what}"),
            )))
        };
        let now_us = self.now_us();
        for node in 0..self.node_count() {
            // Waiters are served in the order of their nodes' wall clocks.
            self.cluster.nodes[node].clock.set_wall_right(now_us);
            subscribe(&mut self.cluster, node, nodes.contains(&node).into());
        }
        let mut waiters = Vec::new();
        for _ in 0..WAITERS {
            waiters.push(self.begin_job(nodes, group, vec![Part::Plain(Step::Await(Source::Last, 0))]));
            self.run_for(REST_US)?;
        }
        let (messages, lease) = ([self.token(), self.token()], self.token());
        let elements: [u64; WAITERS] = std::array::from_fn(|_| self.token());
        let push = |at: usize| Step::Push {
            list: 2,
            token: elements[at],
            is_long: false,
        };
        let script = Part::Script(
            vec![Step::Publish(messages[0]), push(0), Step::Lease(lease, 1)],
            End::Return,
        );
        let transaction = [Step::Publish(messages[1]), push(1), push(2)].map(Part::Plain);
        for (parts, served) in [(vec![script], 1), (transaction.to_vec(), WAITERS)] {
            let reply = self.do_job(nodes, group, parts)?;
            let Some(receivers) = reply.as_ref().and_then(|reply| reply.first()) else {
                return lack(
                    "a job is done soon in a cluster that is well",
                    "a push is not".into(),
                );
            };
            if *receivers != nodes.len().to_string() {
                let known = |node: &usize| {
                    let process = self.cluster.nodes[*node].process.as_ref()?;
                    Some(
                        process
                            .last()
                            .store
                            .audience()
                            .subscribers(TopicKind::Channel, CHANNEL.as_bytes()),
                    )
                };
                let known: Vec<_> = nodes.iter().map(known).collect();
                return lack(
                    "subscribers are counted",
                    format!("{receivers} receivers; nodes know of {known:?}"),
                );
            }
            for (at, waiter) in waiters.iter().enumerate().take(served) {
                if self.reply_soon(*waiter)?.is_none() {
                    let ended: Vec<_> = waiters.iter().map(|waiter| self.outcome(*waiter)).collect();
                    return lack(
                        "waits are served soon and in order",
                        format!("not wait {at} of {ended:?}"),
                    );
                }
            }
        }
        self.run_for(REST_US)?;
        let released = self.do_job(nodes, group, vec![Part::Plain(Step::Release(lease))])?;
        self.do_job(nodes, group, jobs::look())?;
        self.run_for(REST_US)?;
        for node in nodes {
            let delivered = || {
                self.delivered(*node)
                    .iter()
                    .map(|published| &published.publications[..])
            };
            let has_message = |message: &u64| delivered().flat_map(tokens).any(|token| token == *message);
            let has_event = delivered().flat_map(expired).any(|token| token == lease);
            if !messages.iter().all(has_message) || !has_event && released == Some(vec!["0".into()]) {
                let what = format!(
                    "node {} lacks one of {messages:?}, or that lease {lease} has expired",
                    node + 1
                );
                return lack("every node gets every message", what);
            }
        }
        Ok(None)
    }
}
