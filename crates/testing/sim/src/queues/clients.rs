//! The random clients of the simulator's `queues` workload. *Producers* pipeline writes and reads, and *workers* run
//! blocking commands. Each operation is a *job* on a *key group* (keys with one hash tag). Both kinds sometimes lose
//! their connection. A client with an exactly-once session (ONCE) then resends its job through another node.

use std::collections::BTreeMap;

use quorate_model_redis::{self as kv, KeyEvents};
use quorate_proto::{Answer, Session, Topic, TopicKind, UnknownReason};
use quorate_redis_shard::RedisInput;
use quorate_request::session_id;
use quorate_store::{ClientOutcome, Refusal, RequestId};

use super::jobs::{self, CHANNEL, JobGenerator, KeyGroup, Part, Source, Step};
use super::model::flatten_reply;
use super::sent::{Commands, FIRST, FIRST_CONFIRM, SentCommands};
use crate::cluster::{Cluster, Event, QUIET_CHANNEL, QueueStep, Ticket, WALL_START_MS};
use crate::plan::QueuePlan;
use crate::rng::{Rng, mix};
use crate::violation::Violation;

/// A database that the key-value workload does not use, since it flushes and swaps 1 and 2.
const DATABASE: u8 = 3;

/// One client operation, across all its attempts.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) group: usize,
    pub(super) parts: Vec<Part>,
    pub(super) sent_us: u64,
    /// The connection of the last attempt.
    pub(super) connection: u64,
    pub(super) attempts: u64,
    /// The answer and its time.
    pub(super) answer: Option<(u64, Answer)>,
    /// Whether some attempt ended with an unknown outcome.
    pub(super) is_in_doubt: bool,
    /// `None` for a job of the liveness checks, which run after the faults have ended.
    client: Option<usize>,
    pub(super) session: Option<Session>,
}

impl Job {
    pub(super) fn blocks(&self) -> bool {
        matches!(self.parts[..], [Part::Plain(Step::Await(..))])
    }
}

struct Client {
    is_worker: bool,
    has_session: bool,
    /// The session's id and its last number, once it is open.
    session: Option<(u128, u64)>,
    /// The number of the client's unfinished jobs.
    open: usize,
    /// The key group and id of a stream entry that the client must still acknowledge.
    unacknowledged: Option<(usize, String)>,
}

pub(super) struct Clients {
    pub(super) rng: Rng,
    pub(super) groups: Vec<KeyGroup>,
    pub(super) jobs: Vec<Job>,
    pub(super) generator: JobGenerator,
    plan: QueuePlan,
    clients: Vec<Client>,
    attempts: BTreeMap<Ticket, usize>,
    connections: u64,
    /// Jobs that have not ended.
    pub(super) open: usize,
}

/// Sets the number of a node's subscribers to the channel, and enables notifications for expired keys.
pub(super) fn subscribe(cluster: &mut Cluster, node: usize, count: u32) {
    for (kind, name, count) in [
        (TopicKind::Channel, QUIET_CHANNEL, node as u32 % 2),
        (TopicKind::Channel, CHANNEL, count),
        // Only the jobs' keys: other workloads also write to shard 0, which has no keys in production and grants no
        // leases to subscribers.
        (TopicKind::Pattern, "__keyspace@*}lease*", count),
    ] {
        let topic = Topic {
            kind,
            name: name.into(),
        };
        cluster.input(node, RedisInput::Subscribers { topic, count }.into());
    }
    cluster.input(
        node,
        RedisInput::Confirm(RequestId(FIRST_CONFIRM + cluster.sim.now_us)).into(),
    );
    let events = KeyEvents::parse(b"Ex").expect("valid letters");
    cluster.input(node, RedisInput::KeyEvents(events).into());
}

impl Clients {
    pub(super) fn new(seed: u64, plan: QueuePlan, cluster: &mut Cluster) -> Self {
        let mut rng = Rng::new(mix(seed, FIRST));
        let mut group = |database| KeyGroup {
            tag: format!("jobs{}", rng.below(10_000)),
            database,
        };
        let mut groups = vec![group(DATABASE), group(0), group(0)];
        groups.dedup_by_key(|group| (group.database, kv::slot_of(group.tag.as_bytes())));
        let clients = (0..plan.producers + plan.workers).map(|client| {
            cluster.sim.after(
                rng.below(plan.think_us_max),
                Event::Queues(QueueStep::Next(client as usize)),
            );
            Client {
                is_worker: client >= plan.producers,
                has_session: !rng.one_in(3),
                session: None,
                open: 0,
                unacknowledged: None,
            }
        });
        Self {
            clients: clients.collect(),
            rng,
            groups,
            jobs: Vec::new(),
            generator: JobGenerator::default(),
            plan,
            attempts: BTreeMap::new(),
            connections: 0,
            open: 0,
        }
    }

    pub(super) fn go_on(&mut self, cluster: &mut Cluster, tickets: &mut SentCommands, step: QueueStep) {
        let node = self.rng.below(cluster.nodes.len() as u64) as usize;
        let is_ready = cluster.nodes[node].is_up();
        match step {
            QueueStep::Next(_) if cluster.sim.is_healing => {}
            QueueStep::Next(_) | QueueStep::Repeat(_) if !is_ready => {
                cluster
                    .sim
                    .after(self.rng.range(10_000, 100_000), Event::Queues(step));
            }
            QueueStep::Next(client) => self.next(cluster, tickets, client, node),
            QueueStep::Repeat(job) => {
                self.connections += 1;
                self.attempt(cluster, tickets, job, node);
            }
            QueueStep::Cut(ticket) if tickets.outcome(ticket).is_some() => {}
            QueueStep::Cut(ticket) => match self.rng.below(4) {
                0 => SentCommands::unblock(cluster, ticket),
                1 if !cluster.sim.is_healing => tickets.vanish(cluster, ticket),
                _ => tickets.hang_up(cluster, ticket),
            },
        }
    }

    fn next(&mut self, cluster: &mut Cluster, tickets: &mut SentCommands, client: usize, node: usize) {
        let (rng, state) = (&mut self.rng, &mut self.clients[client]);
        // Most nodes should have subscribers most of the time, or the order of messages would rarely be checked.
        if rng.one_in(8) {
            subscribe(cluster, node, rng.below(8).min(2) as u32);
        }
        // Most clients use the same key group at a time, so that scripts are batched and several clients block on one
        // key.
        let busiest = cluster.sim.now_us / 2_000_000;
        let group = if rng.one_in(4) { rng.next_u64() } else { busiest };
        let mut group = (group % self.groups.len() as u64) as usize;
        let batch = if let Some((of, id)) = state.unacknowledged.take() {
            group = of;
            vec![vec![Part::Plain(Step::Acknowledge(id))]]
        } else if state.is_worker {
            let source = *rng.pick(&[
                Source::Either,
                Source::Either,
                Source::Move,
                Source::Ranked,
                Source::Stream,
            ]);
            let ms = if rng.one_in(4) {
                0
            } else {
                rng.range_log(10, 3_000)
            };
            vec![vec![Part::Plain(Step::Await(source, ms))]]
        } else {
            // The server sends a pipeline to its shard as one request only if it has several jobs and no ONCE. So
            // clients without a session get longer pipelines.
            let count = if state.has_session {
                rng.range_log(1, 6)
            } else {
                rng.range(1, 7)
            };
            let mut batch = Vec::new();
            for _ in 0..count {
                if rng.one_in(4) {
                    batch.push(jobs::look());
                } else {
                    // A write that equals an earlier one would be sent on a connection of its own.
                    let write = Some(self.generator.write(rng)).filter(|write| !batch.contains(write));
                    batch.extend(write);
                }
            }
            batch
        };
        if state.has_session && state.session.is_none() {
            let opened_ms = WALL_START_MS as u64 + cluster.sim.now_us / 1000;
            state.session = Some((session_id(opened_ms, rng.next_u64().into()), 0));
        }
        let first = state.session.map(|(client, last)| (client, last + 1));
        state
            .session
            .iter_mut()
            .for_each(|(_, last)| *last += batch.len() as u64);
        state.open = batch.len();
        self.connections += 1;
        for (at, parts) in (0..).zip(batch) {
            let job = self.add(cluster, group, parts);
            self.jobs[job].client = Some(client);
            self.jobs[job].session = first.map(|(client, lowest)| Session {
                client,
                seq: lowest + at,
                lowest,
                position: 0,
            });
            self.attempt(cluster, tickets, job, node);
        }
    }

    fn add(&mut self, cluster: &Cluster, group: usize, parts: Vec<Part>) -> usize {
        self.open += 1;
        self.jobs.push(Job {
            group,
            parts,
            sent_us: cluster.sim.now_us,
            connection: 0,
            attempts: 0,
            answer: None,
            is_in_doubt: false,
            client: None,
            session: None,
        });
        self.jobs.len() - 1
    }

    /// Sends a job of the liveness phase, once, on its own connection.
    pub(super) fn once(
        &mut self,
        cluster: &mut Cluster,
        tickets: &mut SentCommands,
        (node, group): (usize, usize),
        parts: Vec<Part>,
    ) -> Ticket {
        self.connections += 1;
        let job = self.add(cluster, group, parts);
        self.attempt(cluster, tickets, job, node)
    }

    fn attempt(
        &mut self,
        cluster: &mut Cluster,
        tickets: &mut SentCommands,
        at: usize,
        node: usize,
    ) -> Ticket {
        let job = &mut self.jobs[at];
        job.attempts += 1;
        job.connection = self.connections;
        let group = &self.groups[job.group];
        let is_calm = cluster.sim.is_healing;
        let commands = Commands {
            connection: job.connection,
            database: group.database,
            run: group.run(at, &job.parts),
            session: job.session,
            limit_ms: None,
            timeout_ms: if is_calm {
                2_000
            } else {
                self.rng.range_log(50, 3_000) as u32
            },
        };
        let is_endless = commands.blocks_ms() == Some(0);
        let ticket = tickets.send(cluster, node, commands);
        self.attempts.insert(ticket, at);
        // Once the faults have ended, no random client may stay blocked. Before that, endless waits and some other
        // commands are interrupted later.
        if job.client.is_some() && is_calm {
            SentCommands::unblock(cluster, ticket);
        } else if job.client.is_some() && (is_endless || self.rng.one_in(6)) {
            let least_us = if is_endless { 10_000 } else { 100 };
            let after_us = self.rng.range_log(least_us, 400 * least_us);
            cluster.sim.after(after_us, Event::Queues(QueueStep::Cut(ticket)));
        }
        ticket
    }

    /// Handles the end of an attempt: checks its outcome, and retries the job or lets the client continue.
    pub(super) fn ended(
        &mut self,
        cluster: &mut Cluster,
        ticket: Ticket,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let Some(at) = self.attempts.remove(&ticket) else {
            return Ok(());
        };
        let job = &mut self.jobs[at];
        let wrong = |property| Violation::err(property, format!("{job:?} is told {outcome:?}"));
        let mut is_session_over = false;
        match outcome {
            ClientOutcome::Done(answer) => job.answer = Some((cluster.sim.now_us, answer.clone())),
            ClientOutcome::NotApplied(Refusal::OtherCommand | Refusal::NeverRuns) => {
                return wrong("a repeat is taken for what it repeats");
            }
            ClientOutcome::NotApplied(
                Refusal::NoLeader(_)
                | Refusal::Superseded
                | Refusal::ShardSplit
                | Refusal::Overtaken
                | Refusal::Behind
                | Refusal::Delayed(_),
            ) if job.blocks() => return wrong("a change of leader is no error for who is blocked"),
            ClientOutcome::NotApplied(Refusal::SessionFromFuture) => is_session_over = true,
            ClientOutcome::NotApplied(_) | ClientOutcome::Redirect { .. } => {}
            ClientOutcome::Unknown(reason) => {
                job.is_in_doubt = true;
                is_session_over = *reason == UnknownReason::Forgotten;
            }
        }
        if job.session.is_some() && job.answer.is_none() && !is_session_over {
            let pause_us = self.rng.range_log(100, 200_000);
            cluster.sim.after(pause_us, Event::Queues(QueueStep::Repeat(at)));
            return Ok(());
        }
        self.open -= 1;
        let Some(client) = job.client else {
            return Ok(());
        };
        let state = &mut self.clients[client];
        state.session.take_if(|_| is_session_over);
        if let ([Part::Plain(Step::Await(Source::Stream, _))], Some((_, answer))) =
            (&job.parts[..], &job.answer)
        {
            state.unacknowledged = flatten_reply(answer).into_iter().nth(1).map(|id| (job.group, id));
        }
        state.open -= 1;
        if state.open == 0 {
            let think_us = self.rng.below(self.plan.think_us_max);
            cluster
                .sim
                .after(think_us, Event::Queues(QueueStep::Next(client)));
        }
        Ok(())
    }
}
