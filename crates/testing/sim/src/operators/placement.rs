//! An operator of groups and stores: has groups join and leave, moves shards, drains and removes stores, and brings new
//! machines, by asking the controller through nodes that may die meanwhile.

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

/// These questions are counted from here: above those about single shards, below those for ids.
pub(super) const FIRST: u64 = 13 << 59;
/// Virtual microseconds after which a machine looks whether it has an id.
const PATIENCE_US: u64 = 3_000_000;
/// Virtual microseconds between two attempts to remove a store.
const REMOVAL_US: u64 = 1_500_000;
/// Virtual microseconds between two stores of a cluster that grows: from before the first is up until long after.
const GROWTH_US: [u64; 2] = [200_000, 10_000_000];

/// A machine that asks for an id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Coming {
    node: usize,
    incarnation: Incarnation,
}

/// What the controller was asked for.
#[derive(Debug)]
enum Wish {
    /// May be refused.
    Change,
    /// Must be refused.
    Nonsense(ControlCommand),
    /// A machine asks for an id.
    Admit(Coming),
}

/// What was asked and what is wanted.
pub(crate) struct Placement {
    /// Of its own, for what is asked again.
    rng: Rng,
    questions: Questions<Wish>,
    coming: Option<Coming>,
    /// Stores that are to be removed once they are empty.
    removing: BTreeSet<StoreId>,
    /// What was asked for since this was looked at.
    pub(crate) asked: Vec<ControlCommand>,
}

impl Placement {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(mix(seed, FIRST)),
            questions: Questions::new(FIRST),
            coming: None,
            removing: BTreeSet::new(),
            asked: Vec::new(),
        }
    }

    /// Questions that nodes which are up have not answered, and machines that wait for an id.
    pub(super) fn under_way(&self) -> usize {
        self.questions.len() + usize::from(self.coming.is_some())
    }

    /// A node died, and with it what it was asked.
    pub(super) fn lost(&mut self, node: usize) {
        self.questions.lost(node);
    }

    /// Asks the controller through any node that is up.
    fn ask(&mut self, cluster: &mut Cluster, wish: Wish, command: ControlCommand) {
        let mut up = cluster.members();
        up.retain(|node| cluster.nodes[*node].is_up());
        if up.is_empty() {
            return;
        }
        self.asked.push(command.clone());
        let node = *self.rng.pick(&up);
        let id = self.questions.ask(node, wish);
        cluster.sim.record(&[19, node as u64, id.0], || {
            format!("n{} is to ask the controller: {command:?}", node + 1)
        });
        cluster.input(node, Input::AskController { id, command });
    }

    /// Asks for a change, which may be refused.
    pub(crate) fn change(&mut self, cluster: &mut Cluster, command: ControlCommand) {
        self.ask(cluster, Wish::Change, command);
    }

    /// Asks for what cannot be, and must be refused.
    pub(crate) fn change_in_vain(&mut self, cluster: &mut Cluster, command: ControlCommand) {
        self.ask(cluster, Wish::Nonsense(command.clone()), command);
    }

    /// The controller has answered through a node.
    pub(super) fn answered(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        match (self.questions.answered(node, id)?, outcome) {
            (Wish::Nonsense(_), ClientOutcome::Done(Answer::Error(_))) | (Wish::Change, _) => Ok(()),
            (Wish::Nonsense(command), other) => {
                let detail = format!("{command:?} got {other:?}");
                Err(Violation::new("what cannot be is refused", detail))
            }
            (Wish::Admit(coming), ClientOutcome::Done(Answer::Bulk(bytes))) => {
                let admission = decode_admission(bytes).map_err(|error| {
                    Violation::new("an admission can be read", format!("{error}: {bytes:?}"))
                })?;
                self.admitted(cluster, coming, &admission)
            }
            (Wish::Admit(coming), other) => not_admitted(cluster, coming, other),
        }
    }

    /// Looks at something again.
    pub(crate) fn go_on(&mut self, cluster: &mut Cluster, step: PlacementStep) {
        match step {
            PlacementStep::Birth => self.ask_for_admission(cluster),
            PlacementStep::Removal(_) | PlacementStep::Growth if cluster.sim.is_healing => {}
            PlacementStep::Removal(store) => self.await_removal(cluster, store),
            PlacementStep::Growth => self.grow(cluster),
        }
    }
}

/// Stores that go.
impl Placement {
    /// Asks for a store to be used for something else.
    pub(crate) fn set_service(&mut self, cluster: &mut Cluster, store: StoreId, service: Service) {
        self.change(cluster, ControlCommand::SetStore { store, service });
    }

    /// A store is to be removed once it is empty.
    pub(crate) fn remove(&mut self, cluster: &mut Cluster, store: StoreId) {
        self.removing.insert(store);
        let step = PlacementStep::Removal(store);
        cluster.sim.after(REMOVAL_US, Event::Placement(step));
    }

    pub(crate) fn is_removing(&self, store: StoreId) -> bool {
        self.removing.contains(&store)
    }

    /// A store is not to be removed.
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

/// Machines that come while the cluster runs and ask to be stores, as a node does that is started with `--join`.
impl Placement {
    /// A cluster that begins with fewer stores than it is to have gets the next one after a while.
    pub(crate) fn plan_growth(&mut self, cluster: &mut Cluster) {
        if cluster.sim.plan.grows() {
            let after_us = self.rng.range_log(GROWTH_US[0], GROWTH_US[1]);
            let step = PlacementStep::Growth;
            cluster.sim.after(after_us, Event::Placement(step));
        }
    }

    fn grow(&mut self, cluster: &mut Cluster) {
        if next_unborn(cluster).is_none_or(|node| node as u64 >= cluster.sim.plan.nodes) {
            return;
        }
        if let Some(node) = self.next_birth(cluster) {
            let incarnation = self.rng.next_u64();
            self.bring(cluster, node, incarnation);
        }
        self.plan_growth(cluster);
    }

    /// The next machine that is no store, unless another is about to be one.
    pub(crate) fn next_birth(&self, cluster: &Cluster) -> Option<usize> {
        next_unborn(cluster).filter(|_| self.coming.is_none())
    }

    /// A machine asks to be a store.
    pub(crate) fn bring(&mut self, cluster: &mut Cluster, node: usize, incarnation: u64) {
        let incarnation = Incarnation(u128::from(incarnation));
        self.coming = Some(Coming { node, incarnation });
        self.ask_for_admission(cluster);
        // As one does that is restarted before it has its answer.
        if self.rng.one_in(3) {
            self.ask_for_admission(cluster);
        }
    }

    /// Asks, and later again through another node: the first one may be dead, or take long.
    fn ask_for_admission(&mut self, cluster: &mut Cluster) {
        let Some(coming) = self.coming else {
            return;
        };
        let name = Bytes::from(format!("n{}", coming.node + 1));
        let record = StoreRecord {
            store: StoreId(0),
            incarnation: coming.incarnation,
            client: name.clone(),
            peer: name.clone(),
            http: name,
            labels: cluster.sim.plan.labels_of(coming.node),
            roles: Roles::BOTH,
        };
        self.ask(cluster, Wish::Admit(coming), ControlCommand::Admit(record));
        let step = PlacementStep::Birth;
        cluster.sim.after(PATIENCE_US, Event::Placement(step));
    }

    /// A machine has its id: it formats its disks and starts.
    fn admitted(
        &mut self,
        cluster: &mut Cluster,
        coming: Coming,
        admission: &Admission,
    ) -> Result<(), Violation> {
        let Coming { node, incarnation } = coming;
        let identity = Identity {
            cluster: admission.cluster,
            store: admission.store,
            incarnation,
        };
        // Ids of stores are counted up, and machines come one by one.
        let expected = (cluster.nodes[0].identity.cluster, StoreId(node as u64 + 1));
        if (identity.cluster, identity.store) != expected {
            let detail = format!("the machine that would be n{} got {admission:?}", node + 1);
            return Err(Violation::new("a new store gets the next id, once", detail));
        }
        self.coming.take_if(|other| *other == coming);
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

fn next_unborn(cluster: &Cluster) -> Option<usize> {
    let mut nodes = cluster.nodes.iter();
    nodes.position(|node| node.service.is_none())
}

fn not_admitted(cluster: &Cluster, coming: Coming, outcome: &ClientOutcome) -> Result<(), Violation> {
    let is_removed = cluster.nodes[coming.node].service == Some(Service::Removed);
    match outcome {
        // A leader that has just been elected says so, and is asked again.
        ClientOutcome::Done(Answer::Error(CommandError::NotHeardYet)) => Ok(()),
        ClientOutcome::Done(Answer::Error(CommandError::StoreRemoved)) if is_removed => Ok(()),
        _ => {
            let detail = format!("the machine that would be n{} got {outcome:?}", coming.node + 1);
            Err(Violation::new("a new store is admitted", detail))
        }
    }
}
