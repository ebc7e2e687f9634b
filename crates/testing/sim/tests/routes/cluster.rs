//! The simulated cluster on which a differential test runs a random Redis program, with its clients. The `Route` gives its
//! shape. It sends steps and lets time pass, and judges no result.
//!
//! A *step* is one command, transaction or script. In a *round* each client sends one pipeline of steps.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_random::{Rng, hash_bytes, mix};
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, World};
use quorate_testing::resp::Reply;

use super::client::{Client, Exchange};
use super::commands::{Words, words};
use super::operator::Operation;
use super::program::{CLIENTS, Round, TRACKING_CLIENTS};
use super::replies::{content, has_error, show, show_command};
use super::route::Route;
use super::step::{SCRIPT, Step};
use super::{Checked, fail};

// Indexes of connections. Those of the program's clients come first.
pub(super) const SUBSCRIBERS: Range<usize> = CLIENTS..CLIENTS + 2;
/// Sets the cluster up, and reads the final data.
pub(super) const ADMIN: usize = SUBSCRIBERS.end;
const BLOCKED: Range<usize> = ADMIN + 1..ADMIN + 1 + 2;

/// How often clients look for replies.
const POLL_US: u64 = 500;
/// How long anything may take.
const PATIENCE_US: u64 = 20 * SECOND;
/// Nothing tells a client that it has begun to wait. In a cluster at rest, it has after this time.
const BLOCKING_US: u64 = 200 * MILLISECOND;

pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) route: Route,
    pub(super) clients: Vec<Client>,
    /// The steps that have their replies, by id.
    pub(super) ended: BTreeMap<u64, Exchange>,
    /// What the operator does in this round.
    pub(super) operation: Option<Operation>,
    /// What words such as `$session` stand for.
    values: BTreeMap<Bytes, Bytes>,
}

impl Cluster {
    pub(super) fn start(route: Route, seed: u64) -> Checked<Self> {
        let mut setup = route.setup(&mut Rng::new(mix(seed, hash_bytes(route.name.as_bytes()))));
        if std::env::var_os("QUORATE_TRACE").is_some() {
            setup = setup.trace(quorate_sim::Sink::new(|line| println!("{line}")));
        }
        let mut world = setup.start();
        // Blocked clients are served in the order of their nodes' clocks.
        world.set_clocks_right();
        let mut clients = Vec::new();
        while clients.len() < BLOCKED.end {
            assert!(world.now_us() < PATIENCE_US, "the cluster starts");
            world.run_for(10 * MILLISECOND)?;
            clients.extend(Client::connect(&mut world, clients.len() % route.nodes));
        }
        let values = [
            ("$script".into(), SCRIPT.into()),
            ("$followers".into(), route.followers().to_string().into()),
        ];
        let mut cluster = Self {
            world,
            route,
            clients,
            ended: BTreeMap::new(),
            operation: None,
            values: values.into(),
        };
        cluster.load_code_and_open_sessions()?;
        cluster.set_up_clients()?;
        Ok(cluster)
    }

    fn load_code_and_open_sessions(&mut self) -> Checked {
        let library = format!(
            "#!lua name=routes\nlocal function run(KEYS, ARGV) {SCRIPT} end redis.register_function('run', run) \
             redis.register_function{{function_name='run_ro', callback=run, flags={{'no-writes'}}}}"
        );
        self.values.insert("$library".into(), library.into());
        self.tell(ADMIN, "function load $library")?;
        let digest = self.tell(ADMIN, "script load $script")?;
        self.values.insert("$digest".into(), digest);
        for suffix in (0..CLIENTS).map(|set| set.to_string()).chain([String::new()]) {
            let session = self.tell(ADMIN, "once open")?;
            self.values.insert(format!("$session{suffix}").into(), session);
        }
        Ok(())
    }

    fn set_up_clients(&mut self) -> Checked {
        for client in (0..TRACKING_CLIENTS).chain(SUBSCRIBERS) {
            self.tell(client, "hello 3")?;
        }
        for subscriber in SUBSCRIBERS {
            self.tell(subscriber, "psubscribe *")?;
            self.tell(subscriber, "ssubscribe sharded")?;
        }
        if self.route.has_listeners {
            self.tell(ADMIN, "config set notify-keyspace-events KAnS")?;
        }
        for client in 0..CLIENTS {
            if self.route.has_listeners && client < TRACKING_CLIENTS {
                self.tell(client, "client tracking on")?;
            }
            if self.route.reads_from_followers {
                self.tell(client, "readonly")?;
            }
        }
        // For a second after a library has changed, nodes cache no functions.
        self.pass(SECOND)
    }

    fn tell(&mut self, client: usize, command: &str) -> Checked<Bytes> {
        Ok(content(&self.ask(client, 0, vec![words(command)])?[0]))
    }

    /// Runs commands that are no part of the program, and must succeed.
    pub(super) fn ask(&mut self, client: usize, database: u64, lines: Vec<Words>) -> Checked<Vec<Reply>> {
        if lines.is_empty() {
            return Ok(Vec::new());
        }
        let step = Step {
            database,
            lines,
            ..Step::default()
        };
        self.run_alone(client, &step)?;
        let replies = self.ended.remove(&step.id).unwrap().replies;
        match replies.iter().position(has_error) {
            Some(at) => fail(
                "a healthy cluster serves",
                format!("{} gets {}", show_command(&step.lines[at]), show(&replies[at])),
            ),
            None => Ok(replies),
        }
    }

    fn send(&mut self, client: usize, step: &Step) {
        let (lines, envelope) = self
            .route
            .prepare(step, client < TRACKING_CLIENTS, &mut Rng::new(step.id));
        let exchange = Exchange {
            step: step.clone(),
            lines,
            envelope,
            replies: Vec::new(),
        };
        self.clients[client].send(&mut self.world, exchange, &self.values);
    }

    pub(super) fn pass(&mut self, us: u64) -> Checked {
        self.world.run_for(us)?;
        self.clients
            .iter_mut()
            .try_for_each(|client| client.receive(&mut self.world, &mut self.ended))
    }

    /// Lets time pass until `advance` returns true.
    fn until(&mut self, property: &'static str, mut advance: impl FnMut(&mut Self) -> bool) -> Checked {
        let end_us = self.world.now_us() + PATIENCE_US;
        while !advance(self) {
            if self.world.now_us() > end_us {
                let first = self
                    .clients
                    .iter()
                    .filter_map(|client| client.in_flight.iter().flatten().next());
                let steps = Vec::from_iter(first.map(|exchange| exchange.step.id));
                return fail(
                    property,
                    format!("it takes too long; the steps {steps:?} have no reply"),
                );
            }
            self.pass(POLL_US)?;
        }
        Ok(())
    }

    pub(super) fn run_alone(&mut self, client: usize, step: &Step) -> Checked {
        self.send(client, step);
        self.until("each command has one reply", |cluster| {
            cluster.ended.contains_key(&step.id)
        })
    }

    /// Has the round's blocked clients begin to wait, one after the other.
    pub(super) fn block(&mut self, round: &Round) -> Checked {
        // A command on several shards begins to wait only once the cluster has created its coordinator.
        if !round.blocked.is_empty() {
            self.tell(ADMIN, "del {a}absent {b}absent")?;
        }
        for (client, step) in BLOCKED.zip(&round.blocked) {
            self.send(client, step);
            self.pass(BLOCKING_US)?;
        }
        Ok(())
    }

    pub(super) fn await_blocked(&mut self) -> Checked {
        self.until("a blocked client is served", |cluster| {
            cluster.clients[BLOCKED]
                .iter()
                .all(|client| client.in_flight.is_empty())
        })
    }

    /// Runs the round's pipelines side by side, while the operator makes a change. Either may begin a little earlier.
    pub(super) fn run_together(&mut self, round: &Round) -> Checked {
        let (rng, now_us) = (&mut Rng::new(round.seed), self.world.now_us());
        let (start_us, due_us) = (
            now_us + rng.below(8 * MILLISECOND),
            now_us + rng.range_log(1, 40) * MILLISECOND,
        );
        self.operation = Operation::draw(&self.world, self.route.changes, round, due_us, rng);
        let mut unsent = Vec::from_iter(round.pipelines.iter().map(|steps| steps.iter()));
        let mut changed_us = self.operation.is_none().then_some(0);
        self.until("commands and changes of the placement end", |cluster| {
            let now_us = cluster.world.now_us();
            if let (None, Some(operation)) = (changed_us, &mut cluster.operation) {
                changed_us = operation.advance(&mut cluster.world).then_some(now_us);
            }
            // Blocked clients go first only once a new shard or leader has heard of them, so their producer waits for that.
            let is_at_rest = changed_us.is_some_and(|at_us| now_us >= at_us + BLOCKING_US);
            for (client, steps) in unsent.iter_mut().enumerate() {
                let due = match round.gap_us {
                    _ if now_us < start_us || round.is_producer(client) && !is_at_rest => 0,
                    0 => usize::MAX,
                    gap_us => usize::from(rng.one_in(gap_us / POLL_US)),
                };
                let room = cluster
                    .route
                    .depth
                    .saturating_sub(cluster.clients[client].in_flight.len());
                steps
                    .take(due.min(room))
                    .for_each(|step| cluster.send(client, step));
            }
            let mut clients = unsent.iter().zip(&cluster.clients);
            changed_us.is_some()
                && clients.all(|(steps, client)| steps.len() == 0 && client.in_flight.is_empty())
        })
    }

    /// The round's steps as they were sent, each with its last reply.
    pub(super) fn transcript(&self, round: &Round) -> String {
        let mut text = self
            .operation
            .as_ref()
            .map_or(String::new(), |operation| format!("  {operation:?}\n"));
        let blocked = BLOCKED.zip(round.blocked.chunks(1));
        for (client, steps) in blocked.chain(round.pipelines.iter().map(Vec::as_slice).enumerate()) {
            for step in steps {
                let exchange = self.ended.get(&step.id);
                let lines = exchange.map_or(&step.lines, |exchange| &exchange.lines).clone();
                let reply = exchange
                    .and_then(|exchange| exchange.replies.last())
                    .map_or("no reply".to_owned(), show);
                let (node, sent) = (
                    self.clients[client].node,
                    Step {
                        lines,
                        ..step.clone()
                    },
                );
                text += &format!("  client {client} at node {node}, {sent} -> {reply}\n");
            }
        }
        text
    }
}
