//! The state that all etcd connections of a node share, above all its *tenants*. A cluster can hold several independent etcd
//! key spaces, each with a name; a tenant is what this node keeps for the clients of one of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use quorate_api::etcd::Destination;
use quorate_model_etcd::Name;
use quorate_tikv::Memory;
use tokio::sync::Semaphore;

use crate::node::{Facts, Node, Options};
use crate::tenant::{Resources, Tenant};
use crate::tokens::Prolonged;

/// So many snapshot files are built at a time. Each takes some tens of MiB for sorting.
const SNAPSHOTS_MAX: usize = 2;

/// What the clients of one key space have open on a node.
#[derive(Clone, Copy, Default, Debug)]
pub struct Clients {
    /// Their connections.
    pub connections: usize,
    /// Their watches.
    pub watches: usize,
}

/// The front end of one node.
pub struct Server {
    pub(crate) node: Box<dyn Node>,
    pub(crate) options: Options,
    pub(crate) memory: Arc<Memory>,
    /// The tenant of calls that need no login. They go to the default key space, whatever its id.
    pub(crate) anonymous: Arc<Tenant>,
    /// How many key spaces are polled for events.
    pub(crate) polls: AtomicUsize,
    pub(crate) tokens: Mutex<Prolonged>,
    pub(crate) snapshots: Semaphore,
    resources: Resources,
    /// The key spaces that clients have used. Their ids may be out of date, which the shard then tells.
    tenants: RwLock<BTreeMap<Name, Arc<Tenant>>>,
}

impl Server {
    /// A front end whose messages are charged to `memory`.
    pub fn new(node: Box<dyn Node>, options: Options, memory: Arc<Memory>) -> Arc<Self> {
        let resources = Resources::new(&options);
        Arc::new(Self {
            node,
            options,
            memory,
            anonymous: Tenant::new(Destination::default(), &resources),
            polls: AtomicUsize::new(0),
            tokens: Mutex::default(),
            snapshots: Semaphore::new(SNAPSHOTS_MAX),
            resources,
            tenants: RwLock::default(),
        })
    }

    /// The key spaces that have had clients on this node, and still have their shards.
    pub fn clients(&self) -> BTreeMap<Name, Clients> {
        let of = |tenant: &Tenant| Clients {
            connections: tenant.connections.used(),
            watches: tenant.watches.used(),
        };
        let tenants = self.tenants();
        let existing = tenants.iter().filter(|(name, _)| self.node.has_shard(name));
        existing
            .map(|(name, tenant)| (name.clone(), of(tenant)))
            .collect()
    }

    /// How many watches have events to send, in one key space or in all.
    pub fn slow_watches(&self, only: Option<&Name>) -> usize {
        let tenants = Vec::from_iter(self.tenants().values().cloned());
        let wanted = tenants
            .iter()
            .filter(|tenant| only.is_none_or(|name| tenant.key_space.name == *name));
        wanted.map(|tenant| tenant.feed().behind()).sum()
    }

    /// The state of the node and of a key space's shard.
    pub fn facts(&self, name: &Name) -> Facts {
        self.node.facts(name)
    }

    fn tenants(&self) -> RwLockReadGuard<'_, BTreeMap<Name, Arc<Tenant>>> {
        self.tenants.read()
    }

    /// The tenant that was last known to have this name. It has no id unless its key space was found.
    pub(crate) fn tenant(&self, name: &Name) -> Arc<Tenant> {
        let known = self.tenants().get(name).cloned();
        known.unwrap_or_else(|| self.learn(name, None))
    }

    /// Notes which key space has a name, and returns its tenant.
    pub(crate) fn learn(&self, name: &Name, id: Option<u64>) -> Arc<Tenant> {
        let mut tenants = self.tenants.write();
        if let Some(known) = tenants.get(name).filter(|known| known.key_space.id == id) {
            return Arc::clone(known);
        }
        // Nobody tells the node of a deletion, so those whose shards are gone are dropped here.
        tenants.retain(|name, tenant| Arc::strong_count(tenant) > 1 || self.node.has_shard(name));
        let tenant = Tenant::new(
            Destination {
                name: name.clone(),
                id,
            },
            &self.resources,
        );
        tenants.insert(name.clone(), Arc::clone(&tenant));
        tenant
    }
}
