//! The clients of a benchmark on a simulated cluster. Each has one connection to a fixed node, and runs one operation at
//! a time. An operation is a future, which `resume` polls. Their own work takes no virtual time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::task::{Context, Poll, Waker};

use quorate_client_core::Error;
use quorate_client_core::resp::Reply;
use quorate_model_etcd::messages::etcd::Empty;
use quorate_model_etcd::messages::inner::Create;
use quorate_model_etcd::{Write, decode_answer};
use quorate_store::{ClientOutcome, RequestId, Target};

use super::link::{ClientLink, Wait};
use super::loads::{BenchmarkLoad, Operation};
use crate::cluster::Connection;
use crate::rng::Rng;
use crate::script::SECOND;
use crate::violation::Violation;
use crate::world::World;

/// The property that a benchmark checks.
const SERVES: &str = "a healthy cluster serves its clients";

struct Client {
    connection: Connection,
    link: ClientLink,
    operation: Option<Operation>,
    /// The replies so far to the pipeline in flight, and how many it gets in all.
    replies: Vec<Reply>,
    awaited: usize,
}

/// How operations have ended.
#[derive(Default)]
pub(super) struct Ended {
    pub(super) done: u64,
    pub(super) failed: u64,
    last_error: Option<Error>,
}

pub(super) struct Clients {
    load: BenchmarkLoad,
    /// The round trip between a client and its node. All of it is added to the replies.
    trip_us: u64,
    rng: Rng,
    all: Vec<Client>,
    by_connection: BTreeMap<Connection, usize>,
    /// The clients that wait for a [`Wait::Call`].
    calls: BTreeMap<RequestId, usize>,
    /// The clients without an operation, longest first.
    idle: VecDeque<usize>,
    /// The times at which clients continue their operations.
    timers: BTreeSet<(u64, usize)>,
    ended: Ended,
}

impl Clients {
    /// Connects `count` clients to the nodes in turn.
    pub(super) fn connect(
        world: &mut World,
        load: BenchmarkLoad,
        count: u64,
        trip_us: u64,
        seed: u64,
    ) -> Result<Self, Violation> {
        let mut clients = Self {
            load,
            trip_us,
            rng: Rng::new(seed ^ 0x7B20_06B7),
            all: Vec::new(),
            by_connection: BTreeMap::new(),
            calls: BTreeMap::new(),
            idle: VecDeque::new(),
            timers: BTreeSet::new(),
            ended: Ended::default(),
        };
        for name in BTreeSet::from_iter((0..count as usize).filter_map(|client| load.key_space(client))) {
            create_key_space(world, &name)?;
        }
        let nodes = world.node_count();
        for at in 0..count as usize {
            let (nth, node) = (at / nodes, at % nodes);
            let Some(connection) = world.connect(node) else {
                return Violation::err(SERVES, format!("node {} takes no connection", node + 1));
            };
            let link = ClientLink::default();
            clients.by_connection.insert(connection, at);
            clients.all.push(Client {
                connection,
                operation: load.greeting(&link, (nth + node) as u64),
                link,
                replies: Vec::new(),
                awaited: 0,
            });
            clients.resume(world, at);
        }
        clients.burst(world, 0, SECOND)?;
        match clients.ended.last_error {
            Some(error) => Violation::err(SERVES, error.to_string()),
            None => Ok(clients),
        }
    }

    /// Begins up to `count` operations at once, and lets `for_us` pass.
    pub(super) fn burst(&mut self, world: &mut World, count: u64, for_us: u64) -> Result<(), Violation> {
        self.begin(world, count as usize);
        let until_us = world.now_us() + for_us;
        while world.now_us() < until_us {
            self.step(world)?;
        }
        Ok(())
    }

    /// Keeps all clients busy until `count` operations have ended, or `us_max` has passed.
    pub(super) fn saturate(
        &mut self,
        world: &mut World,
        count: u64,
        us_max: u64,
    ) -> Result<Ended, Violation> {
        self.ended = Ended::default();
        let until_us = world.now_us() + us_max;
        while self.ended.done + self.ended.failed < count && world.now_us() < until_us {
            self.begin(world, usize::MAX);
            self.step(world)?;
        }
        if self.ended.done == 0 {
            let why = self.ended.last_error.as_ref();
            return Violation::err(SERVES, why.map_or("no operation ends".into(), Error::to_string));
        }
        Ok(std::mem::take(&mut self.ended))
    }

    /// Gives up to `count` idle clients an operation.
    fn begin(&mut self, world: &mut World, count: usize) {
        for _ in 0..count {
            let Some(at) = self.idle.pop_front() else { break };
            let client = &mut self.all[at];
            client.operation = Some(self.load.operation(at, &client.link, &mut self.rng));
            self.resume(world, at);
        }
    }

    /// Runs the cluster until the next client continues, but for at most one round trip: no reply that it sends meanwhile
    /// can reach its client sooner.
    fn step(&mut self, world: &mut World) -> Result<(), Violation> {
        let next_us = self.timers.first().map_or(u64::MAX, |(at_us, _)| *at_us);
        world.run_until(next_us.min(world.now_us() + self.trip_us))?;
        let replies = world.cluster.connections.take_all_replies().into_iter();
        let mut answered =
            Vec::from_iter(replies.map(|(connection, replies)| (self.by_connection[&connection], replies)));
        self.calls.retain(|id, at| {
            let reply = match world.told(*id) {
                None => return true,
                Some(ClientOutcome::Done(answer)) if decode_answer::<Empty>(answer.clone()).is_ok() => {
                    Reply::Nil
                }
                Some(other) => Reply::Error(format!("ERR {other:?}")),
            };
            answered.push((*at, vec![(world.now_us(), reply)]));
            false
        });
        for (at, replies) in answered {
            let client = &mut self.all[at];
            for (sent_us, reply) in replies {
                client.replies.push(reply);
                if client.replies.len() == client.awaited {
                    // Without the jitter, clients that were answered together would stay in step.
                    let takes_us = self.trip_us + self.rng.below(self.trip_us / 2);
                    self.timers.insert((sent_us + takes_us, at));
                }
            }
        }
        while let Some(&(at_us, at)) = self.timers.first()
            && at_us <= world.now_us()
        {
            self.timers.pop_first();
            self.resume(world, at);
        }
        Ok(())
    }

    /// Runs a client's operation until it waits or ends.
    fn resume(&mut self, world: &mut World, at: usize) {
        let client = &mut self.all[at];
        let Some(operation) = &mut client.operation else {
            return self.idle.push_back(at);
        };
        client.link.state().now_us = world.now_us();
        client.link.state().replies = Some(std::mem::take(&mut client.replies));
        if let Poll::Ready(result) = operation.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            self.ended.done += u64::from(result.is_ok());
            if let Err(error) = result {
                self.ended.failed += 1;
                self.ended.last_error = Some(error);
            }
            client.operation = None;
            return self.idle.push_back(at);
        }
        let wait = client.link.state().wait.take();
        match wait.expect("an operation waits only for its link") {
            Wait::Replies(commands) => {
                client.awaited = commands.len();
                world.cluster.send_commands(client.connection, &commands);
            }
            Wait::Call(body) => {
                client.awaited = 1;
                self.calls.insert(
                    world.request(at % world.node_count(), Target::of_ordered(&body), body),
                    at,
                );
            }
            Wait::Time(time) => {
                self.timers.insert((world.now_us() + time.as_micros() as u64, at));
            }
        }
    }
}

/// The request is repeated, because it waits while the scheduler moves the shard that has to split.
fn create_key_space(world: &mut World, name: &str) -> Result<(), Violation> {
    const ATTEMPTS: u32 = 20;
    let body = Write::Create(Create::default()).body(name.as_bytes());
    for _ in 0..ATTEMPTS {
        let id = world.request(0, Target::of_ordered(&body), body.clone());
        world.wait_until(SERVES, 60 * SECOND, |world| world.told(id).is_some())?;
        if let Some(ClientOutcome::Done(_)) = world.told(id) {
            return Ok(());
        }
    }
    Violation::err(SERVES, format!("the key space {name} cannot be created"))
}
