//! The fixture of the tests with etcd clients. It lets the simulated cluster, its *front ends* (the nodes' real gRPC
//! servers) and their clients take turns, a few virtual milliseconds at a time. After each turn `Rules` checks what the
//! clients have seen against etcd's guarantees.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use prost::Message;
use quorate_model_etcd::messages::etcd::{Empty, RangeResponse};
use quorate_model_etcd::messages::inner::{RangePage, RangeQuery, State};
use quorate_model_etcd::{Read, decode_answer};
use quorate_proto::{ForwardBody, KeySpace};
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Violation, World};
use quorate_store::{ClientOutcome, Target};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{advance, sleep};

use super::client::Client;
use super::front_end::{FrontEnd, Port};
use super::rules::Rules;
use super::{NODES, watchers};

pub(super) const TURN_US: u64 = 4 * MILLISECOND;

/// A runtime whose clock moves only while it is run.
pub(super) struct VirtualRuntime {
    runtime: Runtime,
    now_us: u64,
}

impl VirtualRuntime {
    pub(super) fn new(now_us: u64) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        Self {
            runtime: runtime.unwrap(),
            now_us,
        }
    }

    pub(super) fn handle(&self) -> Handle {
        self.runtime.handle().clone()
    }

    /// Runs the tasks for one turn that ends at this time. Any time before that passes at once, as for a paused process.
    pub(super) fn run_until(&mut self, until_us: u64, local: Option<&LocalSet>) {
        let missed_ms = (until_us - self.now_us).saturating_sub(TURN_US) / MILLISECOND;
        self.now_us = until_us.min(self.now_us + missed_ms * MILLISECOND + TURN_US);
        let turn = async {
            if missed_ms > 0 {
                advance(Duration::from_millis(missed_ms)).await;
            }
            // The clock moves on whenever no task can.
            sleep(Duration::from_micros(TURN_US)).await;
        };
        match local {
            Some(local) => local.block_on(&self.runtime, turn),
            None => self.runtime.block_on(turn),
        }
    }
}

/// What the clients share with the stage.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) ports: RefCell<[Option<Port>; NODES]>,
    pub(super) rules: RefCell<Rules>,
    /// Whether clients are to stop changing anything.
    pub(super) is_ending: Cell<bool>,
}

pub(super) struct Stage {
    pub(super) world: World,
    pub(super) shared: Rc<Shared>,
    pub(super) front_ends: [Option<FrontEnd>; NODES],
    seed: u64,
    programs: Vec<JoinHandle<()>>,
    clients: LocalSet,
    runtime: VirtualRuntime,
}

impl Stage {
    pub(super) fn new(world: World, seed: u64) -> Self {
        Self {
            runtime: VirtualRuntime::new(world.now_us()),
            world,
            shared: Rc::default(),
            front_ends: Default::default(),
            seed,
            programs: Vec::new(),
            clients: LocalSet::new(),
        }
    }

    pub(super) fn spawn<F: Future<Output = ()> + 'static>(&mut self, program: impl FnOnce(Rc<Client>) -> F) {
        let client = Client::new(Rc::clone(&self.shared), self.seed, self.programs.len() as u8);
        self.programs
            .push(self.clients.spawn_local(program(Rc::new(client))));
    }

    fn turn(&mut self) -> Result<(), Violation> {
        for (node, front_end) in self.front_ends.iter_mut().enumerate() {
            if self.world.is_up(node) != front_end.is_some() {
                *front_end = self.world.is_up(node).then(|| FrontEnd::start(&self.world, node));
                self.shared.ports.borrow_mut()[node] = front_end.as_ref().map(FrontEnd::port);
            }
        }
        self.world.run_for(TURN_US)?;
        for front_end in self.front_ends.iter_mut().flatten() {
            front_end.take_turn(&mut self.world);
        }
        self.shared.rules.borrow_mut().now_us = self.world.now_us();
        self.runtime.run_until(self.world.now_us(), Some(&self.clients));
        for program in self.programs.extract_if(.., |program| program.is_finished()) {
            self.runtime.runtime.block_on(program).expect("no client panics");
        }
        self.shared.rules.borrow_mut().verdict()
    }

    pub(super) fn run_for(&mut self, us: u64) -> Result<(), Violation> {
        (0..us.div_ceil(TURN_US)).try_for_each(|_| self.turn())
    }

    /// Runs until `look` finds something. Otherwise `property` does not hold.
    pub(super) fn until<T>(
        &mut self,
        property: &'static str,
        mut look: impl FnMut(&mut Self) -> Result<Option<T>, Violation>,
    ) -> Result<T, Violation> {
        let until_us = self.world.now_us() + 30 * SECOND;
        while self.world.now_us() < until_us {
            if let Some(found) = look(self)? {
                return Ok(found);
            }
            self.run_for(5 * TURN_US)?;
        }
        Err(Violation {
            property,
            detail: "not within 30 s".into(),
        })
    }

    /// An operator's request, which bypasses the front ends. It is repeated until it is answered.
    pub(super) fn ask<M: Message + Default>(&mut self, body: &ForwardBody) -> Result<M, Violation> {
        self.until("an operator is answered", |stage| {
            let id = stage.world.request(0, Target::of_ordered(body), body.clone());
            let outcome = stage.until("a request ends", |stage| Ok(stage.world.told(id).cloned()))?;
            Ok(match outcome {
                ClientOutcome::Done(answer) => Some(decode_answer(answer).unwrap()),
                _ => None,
            })
        })
    }

    /// Returns the key space's shard.
    pub(super) fn create_key_space(&mut self) -> Result<u64, Violation> {
        self.ask::<State>(&Read::State(Empty {}).body(b""))?;
        Ok(self.world.regions(0, KeySpace::Etcd)[0].shard.0)
    }

    pub(super) fn read_all(&mut self) -> Result<RangeResponse, Violation> {
        let query = RangeQuery {
            request: Some(watchers::all_keys()),
            ..RangeQuery::default()
        };
        let page: RangePage = self.ask(&Read::Range(query).body(b""))?;
        assert!(!page.is_cut);
        Ok(page.response.unwrap())
    }

    /// Checks that the clients get on without faults, stops them, and checks what they leave.
    pub(super) fn finish(&mut self) -> Result<(), Violation> {
        let since_us = self.world.now_us();
        self.until("each lock gets a holder again", |stage| {
            Ok(stage
                .shared
                .rules
                .borrow()
                .all_were_acquired_since(since_us)
                .then_some(()))
        })?;
        self.shared.is_ending.set(true);
        self.run_for(3 * SECOND)?;
        let last = self.until("a lease expires", |stage| {
            let all = stage.read_all()?;
            Ok(all.kvs.iter().all(|pair| pair.lease == 0).then_some(all))
        })?;
        let revision = last.header.unwrap().revision;
        self.shared.rules.borrow_mut().shows(revision, &last.kvs);
        self.until("a watch gets the last event", |stage| {
            Ok(stage
                .shared
                .rules
                .borrow()
                .all_watchers_have(revision)
                .then_some(()))
        })?;
        self.shared.rules.borrow_mut().check_versions();
        self.turn()
    }
}
