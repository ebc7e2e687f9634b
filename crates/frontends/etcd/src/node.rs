//! What the etcd front end needs of the server that it runs in. A *typed call* passes a request to a worker, the thread that
//! checks permissions and reaches the shard of the key space.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_acl::{Digest, Origin, Table};
use quorate_api::Outcome;
use quorate_api::etcd::{Call, Destination};
use quorate_model_etcd::Name;
use quorate_model_etcd::messages::inner::State;
use quorate_tikv::Pending;

use crate::timer::Ended;

/// A place among the calls in progress, until it is dropped.
pub type Permit = Arc<dyn Send + Sync>;

/// The node that the front end runs in.
pub trait Node: Send + Sync {
    /// Makes a typed call in a client's name. Dropping the future cancels it. The node keeps the permit while it works on the call.
    fn call(&self, caller: &Caller, to: Destination, call: Call, permit: Permit) -> Pending<'_, Outcome>;
    /// The users as the node knows them. They decide nothing by themselves, because the workers check every call.
    /// It is the same `Arc` until they change.
    fn users(&self) -> Arc<Table>;
    /// The state of the node and of a key space's shard.
    fn facts(&self, name: &Name) -> Facts;
    /// Whether a shard begins at this name, as far as the node knows.
    fn has_shard(&self, name: &Name) -> bool;
    /// The ids of the nodes that serve etcd's clients, each with its `host:port`.
    fn members(&self) -> Vec<(u64, String)>;
    /// Records a call in the metrics, the slow log and the hot keys.
    fn count(&self, call: &Ended<'_>);
    /// The metrics under etcd's names, in Prometheus's text format: the node's, and those of this key space.
    fn metrics(&self, key_space: Option<(&Name, &State)>) -> String;
    /// Waits until the node, which is shutting down, wants its clients to leave.
    fn closing(&self) -> Pending<'_, ()>;
}

/// The client of a call.
#[derive(Clone)]
pub struct Caller {
    /// Its address.
    pub address: SocketAddr,
    /// What its connection proves about it.
    pub origin: Origin,
    /// How it logs in.
    pub login: Login,
}

/// What a client offers as proof of its user.
#[derive(Clone)]
pub enum Login {
    /// Nothing. It is the default user, if that needs no password.
    None,
    /// The name in its verified certificate.
    Certificate(Arc<str>),
    /// A name and a password.
    Password(Vec<u8>, Digest),
    /// A login that was checked earlier. It survives a change of the user's password.
    Earlier(quorate_acl::Login),
    /// The call is the front end's own, and needs no permission.
    ThisNode,
}

/// What a node knows without asking others.
#[derive(Clone, Copy, Default, Debug)]
pub struct Facts {
    /// Whether its disk is full.
    pub is_disk_full: bool,
    /// Whether the local replica has not reached its leader since the node's start, or that is not known yet.
    pub is_catching_up: bool,
    /// The store that leads the shard; 0 if none is known.
    pub leader: u64,
    /// The term of the local replica; 0 if there is none.
    pub term: u64,
    /// Its commit index.
    pub commit: u64,
    /// Its applied index.
    pub applied: u64,
    /// The version of the cluster that is in force; 0 if it is not known yet.
    pub cluster_version: u16,
}

/// The front end's settings.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The `cluster_id` of responses, before the key space's id is mixed in.
    pub cluster_id: u64,
    /// Their `member_id`.
    pub member_id: u64,
    /// The largest request that writes.
    pub request_bytes_max: usize,
    /// The most operations in a branch of a transaction.
    pub txn_ops_max: usize,
    /// How often a quiet watch is told the revision, if it has asked for that.
    pub progress_interval: Duration,
    /// The most connections that the node accepts.
    pub connections_max: usize,
    /// The most typed calls in progress, besides a few for each key space.
    pub calls_max: usize,
    /// How long a call waits to be among those.
    pub wait_max: Duration,
}
