//! A simulated operator of groups and stores. It sends placement commands to the controller through random nodes, which
//! may die meanwhile, and follows stores through joining and removal.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::{
    Admission, Answer, CommandError, ControlCommand, Roles, Service, StoreRecord, decode_admission,
};
use quorate_storage::{Identity, Incarnation, StoreId};
use quorate_store::{ClientOutcome, Input, RequestId};

use super::questions::Questions;
use crate::cluster::{Cluster, Event, PlacementStep, node_of};
use crate::rng::{Rng, mix};
use crate::violation::Violation;

/// The first request id, between those of `shards` and `ids`.
pub(super) const FIRST: u64 = 13 << 59;
/// Virtual microseconds after which a joining machine asks again for an id.
const ASK_AGAIN_US: u64 = 3_000_000;
/// Virtual microseconds between two attempts to remove a store.
const REMOVAL_US: u64 = 1_500_000;
/// The range of virtual microseconds between two joins in a growing cluster. It reaches from before the previous store
/// is up until long after.
const GROWTH_US: [u64; 2] = [200_000, 10_000_000];

/// A joining machine that waits for its store id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Joining {
    node: usize,
    incarnation: Incarnation,
}

/// What the controller was asked for.
#[derive(Debug)]
enum Intent {
    /// A change that may succeed or be refused.
    Change,
    /// An invalid command that must be refused.
    Invalid(ControlCommand),
    /// A machine asks for an id.
    Admit(Joining),
}

/// The operator's requests in flight and its pending goals.
pub(crate) struct Placement {
    /// A separate random stream.
    rng: Rng,
    questions: Questions<Intent>,
    joining: Option<Joining>,
    /// Stores that are to be removed once they are empty.
    removing: BTreeSet<StoreId>,
    /// The commands sent since the world last passed them to the oracles.
    pub(crate) asked: Vec<ControlCommand>,
}

impl Placement {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(mix(seed, FIRST)),
            questions: Questions::new(FIRST),
            joining: None,
            removing: BTreeSet::new(),
            asked: Vec::new(),
        }
    }

    /// The number of unanswered requests to running nodes, and of machines that wait for an id.
    pub(super) fn under_way(&self) -> usize {
        self.questions.len() + usize::from(self.joining.is_some())
    }

    /// Forgets the requests to a node that died.
    pub(super) fn lost(&mut self, node: usize) {
        self.questions.lost(node);
    }

    /// Asks the controller through any node that is up.
    fn ask(&mut self, cluster: &mut Cluster, intent: Intent, command: ControlCommand) {
        let mut up = cluster.members();
        up.retain(|node| cluster.nodes[*node].is_up());
        if up.is_empty() {
            return;
        }
        self.asked.push(command.clone());
        let node = *self.rng.pick(&up);
        let id = self.questions.ask(node, intent);
        cluster.sim.record(&[19, node as u64, id.0], || {
            format!("n{} is to ask the controller: {command:?}", node + 1)
        });
        cluster.input(node, Input::AskController { id, command });
    }

    /// Asks for a change, which may be refused.
    pub(crate) fn change(&mut self, cluster: &mut Cluster, command: ControlCommand) {
        self.ask(cluster, Intent::Change, command);
    }

    /// Sends an invalid command, which must be refused.
    pub(crate) fn send_invalid(&mut self, cluster: &mut Cluster, command: ControlCommand) {
        self.ask(cluster, Intent::Invalid(command.clone()), command);
    }

    /// Checks the controller's answer.
    pub(super) fn answered(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        match (self.questions.answered(node, id)?, outcome) {
            (Intent::Invalid(_), ClientOutcome::Done(Answer::Error(_))) | (Intent::Change, _) => Ok(()),
            (Intent::Invalid(command), other) => {
                let detail = format!("{command:?} got {other:?}");
                Violation::err("what cannot be is refused", detail)
            }
            (Intent::Admit(joining), ClientOutcome::Done(Answer::Bulk(bytes))) => {
                let admission = decode_admission(bytes).map_err(|error| {
                    Violation::new("an admission can be read", format!("{error}: {bytes:?}"))
                })?;
                self.admitted(cluster, joining, &admission)
            }
            (Intent::Admit(joining), other) => not_admitted(cluster, joining, other),
        }
    }

    /// Handles one of the operator's timers.
    pub(crate) fn go_on(&mut self, cluster: &mut Cluster, step: PlacementStep) {
        match step {
            PlacementStep::Birth => self.ask_for_admission(cluster),
            PlacementStep::Removal(_) | PlacementStep::Growth if cluster.sim.is_healing => {}
            PlacementStep::Removal(store) => self.await_removal(cluster, store),
            PlacementStep::Growth => self.grow(cluster),
        }
    }
}

/// Draining and removing stores.
impl Placement {
    /// Asks to change a store's service state.
    pub(crate) fn set_service(&mut self, cluster: &mut Cluster, store: StoreId, service: Service) {
        self.change(cluster, ControlCommand::SetStore { store, service });
    }

    /// Keeps asking to remove a store until that succeeds.
    pub(crate) fn remove(&mut self, cluster: &mut Cluster, store: StoreId) {
        self.removing.insert(store);
        let step = PlacementStep::Removal(store);
        cluster.sim.after(REMOVAL_US, Event::Placement(step));
    }

    pub(crate) fn is_removing(&self, store: StoreId) -> bool {
        self.removing.contains(&store)
    }

    /// Cancels `remove`.
    pub(crate) fn keep(&mut self, store: StoreId) {
        self.removing.remove(&store);
    }

    /// Asks again for a store to be removed, which is refused as long as it holds something.
    fn await_removal(&mut self, cluster: &mut Cluster, store: StoreId) {
        let is_wanted = self.removing.remove(&store);
        if is_wanted && cluster.nodes[node_of(store)].service != Some(Service::Removed) {
            self.set_service(cluster, store, Service::Removed);
            self.remove(cluster, store);
        }
    }
}

/// Machines that join a running cluster, like a node that is started with `--join`.
impl Placement {
    /// Schedules the next join, if the cluster began with fewer stores than planned.
    pub(crate) fn plan_growth(&mut self, cluster: &mut Cluster) {
        if cluster.sim.plan.grows() {
            let after_us = self.rng.range_log(GROWTH_US[0], GROWTH_US[1]);
            let step = PlacementStep::Growth;
            cluster.sim.after(after_us, Event::Placement(step));
        }
    }

    fn grow(&mut self, cluster: &mut Cluster) {
        if next_spare(cluster).is_none_or(|node| node as u64 >= cluster.sim.plan.nodes) {
            return;
        }
        if let Some(node) = self.next_to_join(cluster) {
            let incarnation = self.rng.next_u64();
            self.bring(cluster, node, incarnation);
        }
        self.plan_growth(cluster);
    }

    /// The next machine that can join, unless another one is joining.
    pub(crate) fn next_to_join(&self, cluster: &Cluster) -> Option<usize> {
        next_spare(cluster).filter(|_| self.joining.is_none())
    }

    /// Makes a machine ask to join.
    pub(crate) fn bring(&mut self, cluster: &mut Cluster, node: usize, incarnation: u64) {
        let incarnation = Incarnation(u128::from(incarnation));
        self.joining = Some(Joining { node, incarnation });
        self.ask_for_admission(cluster);
        // Ask twice, like a node that restarts before it has the answer.
        if self.rng.one_in(3) {
            self.ask_for_admission(cluster);
        }
    }

    /// Asks for a store id and schedules a retry, because the node that is asked may die or be slow.
    fn ask_for_admission(&mut self, cluster: &mut Cluster) {
        let Some(joining) = self.joining else {
            return;
        };
        let name = Bytes::from(format!("n{}", joining.node + 1));
        let record = StoreRecord {
            store: StoreId(0),
            incarnation: joining.incarnation,
            client: name.clone(),
            peer: name.clone(),
            http: name,
            labels: cluster.sim.plan.labels_of(joining.node),
            roles: Roles::BOTH,
        };
        self.ask(cluster, Intent::Admit(joining), ControlCommand::Admit(record));
        let step = PlacementStep::Birth;
        cluster.sim.after(ASK_AGAIN_US, Event::Placement(step));
    }

    /// Checks a machine's new id, and schedules its first start.
    fn admitted(
        &mut self,
        cluster: &mut Cluster,
        joining: Joining,
        admission: &Admission,
    ) -> Result<(), Violation> {
        let Joining { node, incarnation } = joining;
        let identity = Identity {
            cluster: admission.cluster,
            store: admission.store,
            incarnation,
        };
        // Store ids are sequential, and machines join one at a time.
        let expected = (cluster.nodes[0].identity.cluster, StoreId(node as u64 + 1));
        if (identity.cluster, identity.store) != expected {
            let detail = format!("the machine that would be n{} got {admission:?}", node + 1);
            return Violation::err("a new store gets the next id, once", detail);
        }
        self.joining.take_if(|other| *other == joining);
        let state = &mut cluster.nodes[node];
        if state.service.is_none() {
            state.service = Some(Service::Active);
            state.identity = identity;
            cluster.sim.counts.placement.births += 1;
            let after_us = cluster.sim.rng.range_log(1_000, 1_000_000);
            cluster.sim.after(after_us, Event::Start { node });
        }
        Ok(())
    }
}

fn next_spare(cluster: &Cluster) -> Option<usize> {
    let mut nodes = cluster.nodes.iter();
    nodes.position(|node| node.service.is_none())
}

fn not_admitted(cluster: &Cluster, joining: Joining, outcome: &ClientOutcome) -> Result<(), Violation> {
    let is_removed = cluster.nodes[joining.node].service == Some(Service::Removed);
    match outcome {
        // A newly elected leader is not ready yet. The request is retried.
        ClientOutcome::Done(Answer::Error(CommandError::NotHeardYet)) => Ok(()),
        ClientOutcome::Done(Answer::Error(CommandError::StoreRemoved)) if is_removed => Ok(()),
        _ => {
            let detail = format!("the machine that would be n{} got {outcome:?}", joining.node + 1);
            Violation::err("a new store is admitted", detail)
        }
    }
}
