//! Runs the real etcd *front end* (the gRPC server) on one simulated node. It has a Tokio runtime of its own, so that
//! it pauses and dies with its node. The front end and the simulator run in turns: `SimNode` queues the front end's
//! calls, and `take_turn` passes them to the simulated store.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_acl::{Origin, Table};
use quorate_api::etcd::{Call, Destination};
use quorate_api::{Done, Expected, Outcome, Request};
use quorate_etcd::{Caller, Facts, Login, Node, Options, Permit, Server};
use quorate_model_etcd::Name;
use quorate_proto::KeySpace;
use quorate_sim::World;
use quorate_store::{ReadFrom, RequestId};
use quorate_tikv::{Memory, Pending};
use tokio::io::DuplexStream;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::stage::VirtualRuntime;

/// A typed call that the front end has made.
struct Made {
    client: SocketAddr,
    to: Destination,
    call: Call,
    waiter: Waiter,
}

struct Waiter {
    outcome: oneshot::Sender<Outcome>,
    _permit: Permit,
}

/// What the front end and the simulator exchange between their turns.
#[derive(Default)]
struct Exchange {
    made: Mutex<Vec<Made>>,
    facts: Mutex<Facts>,
    is_closing: watch::Sender<bool>,
}

struct SimNode {
    exchange: Arc<Exchange>,
    users: Arc<Table>,
}

impl Node for SimNode {
    fn call(&self, caller: &Caller, to: Destination, call: Call, permit: Permit) -> Pending<'_, Outcome> {
        let (outcome, told) = oneshot::channel();
        self.exchange.made.lock().push(Made {
            client: caller.address,
            to,
            call,
            waiter: Waiter {
                outcome,
                _permit: permit,
            },
        });
        Box::pin(async { told.await.expect("a node answers while its front end runs") })
    }

    fn users(&self) -> Arc<Table> {
        Arc::clone(&self.users)
    }

    fn facts(&self, _: &Name) -> Facts {
        *self.exchange.facts.lock()
    }

    fn has_shard(&self, _: &Name) -> bool {
        true
    }

    fn members(&self) -> Vec<(u64, String)> {
        Vec::new()
    }

    fn count(&self, _: &quorate_etcd::Ended<'_>) {}

    fn metrics(&self, _: Option<(&Name, &quorate_model_etcd::messages::inner::State)>) -> String {
        String::new()
    }

    fn closing(&self) -> Pending<'_, ()> {
        let mut is_closing = self.exchange.is_closing.subscribe();
        Box::pin(async move { _ = is_closing.wait_for(|is_closing| *is_closing).await })
    }
}

/// Where clients connect.
#[derive(Clone)]
pub(super) struct Port {
    runtime: Handle,
    server: Weak<Server>,
    is_closing: watch::Receiver<bool>,
}

impl Port {
    /// Whether the process still runs, and is not shutting down.
    pub(super) fn is_open(&self) -> bool {
        self.server.strong_count() > 0 && !*self.is_closing.borrow()
    }

    pub(super) fn connect(&self, address: SocketAddr) -> Option<DuplexStream> {
        let server = self.server.upgrade().filter(|_| self.is_open())?;
        let (own, theirs) = tokio::io::duplex(64 << 10);
        let caller = Caller {
            address,
            origin: Origin::default(),
            login: Login::None,
        };
        self.runtime
            .spawn(quorate_etcd::serve(Box::new(theirs), server, caller, false));
        Some(own)
    }
}

pub(super) struct FrontEnd {
    node: usize,
    runtime: VirtualRuntime,
    server: Arc<Server>,
    exchange: Arc<Exchange>,
    in_store: Vec<(RequestId, Expected, Waiter)>,
    pub(super) paused_until_us: u64,
}

impl FrontEnd {
    pub(super) fn start(world: &World, node: usize) -> Self {
        let exchange = Arc::<Exchange>::default();
        let options = Options {
            cluster_id: 1,
            member_id: node as u64 + 1,
            request_bytes_max: 1 << 20,
            txn_ops_max: 128,
            progress_interval: Duration::from_millis(700),
            connections_max: 10_000,
            calls_max: 512,
            wait_max: Duration::from_secs(2),
        };
        let own = SimNode {
            exchange: Arc::clone(&exchange),
            users: Arc::default(),
        };
        Self {
            node,
            runtime: VirtualRuntime::new(world.now_us()),
            server: Server::new(Box::new(own), options, Arc::new(Memory::new(1 << 30))),
            exchange,
            in_store: Vec::new(),
            paused_until_us: 0,
        }
    }

    pub(super) fn port(&self) -> Port {
        Port {
            runtime: self.runtime.handle(),
            server: Arc::downgrade(&self.server),
            is_closing: self.exchange.is_closing.subscribe(),
        }
    }

    /// Tells the clients to leave, as before a shutdown.
    pub(super) fn close(&self) {
        self.exchange.is_closing.send_replace(true);
    }

    /// Passes on the store's outcomes, runs the front end up to the cluster's time, and passes on its new calls.
    pub(super) fn take_turn(&mut self, world: &mut World) {
        if world.now_us() < self.paused_until_us {
            return;
        }
        *self.exchange.facts.lock() = facts(world, self.node);
        for (id, expected, waiter) in self.in_store.extract_if(.., |(id, ..)| world.told(*id).is_some()) {
            _ = waiter
                .outcome
                .send(expected.read(world.told(id).unwrap().clone()));
        }
        self.runtime.run_until(world.now_us(), None);
        let mut made = std::mem::take(&mut *self.exchange.made.lock());
        // Tasks that wait for the same event are woken in a random order.
        made.sort_by_key(|made| made.client);
        for Made { to, call, waiter, .. } in made {
            let from = match call {
                Call::Read(_, from) => from,
                _ => ReadFrom::Leader,
            };
            match Request::Etcd(to, call).prepare(&[], None).unwrap() {
                Some(prepared) => {
                    let id = world.request_from(self.node, from, prepared.target, prepared.body);
                    self.in_store.push((id, prepared.expected, waiter));
                }
                None => _ = waiter.outcome.send(Ok(Done::Ok)),
            }
        }
    }
}

fn facts(world: &World, node: usize) -> Facts {
    let region = world.regions(node, KeySpace::Etcd).pop();
    let replica = region
        .as_ref()
        .and_then(|region| world.replica(node, region.shard.0));
    Facts {
        is_catching_up: region.is_none() || replica.is_some_and(|replica| replica.catching_up),
        leader: region.and_then(|region| region.leader).map_or(0, |store| store.0),
        ..Facts::default()
    }
}
