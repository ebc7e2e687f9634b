//! Several workers that are one store to the cluster (rules K; docs/adr/0013).
//!
//! Each worker is a [`Store`](crate::Store) with clients, shards and a log of its own. They share the engine and the
//! `registry`; all else goes by messages. The first worker also speaks for the whole store: it has the connections to the
//! other stores, the controller's shard, the heartbeats and the users.
//!
//! | file | duty |
//! | --- | --- |
//! | `division` | which worker has a shard, and which one a message is for |
//! | `registry` | what workers look at and change in one step: the store's replicas, and their slots |
//! | `notes` | what workers tell each other |
//! | `neighbors` | what a worker knows of the replicas of the others |
//! | `team` | one worker's ties to the others: what it has heard, and its mail |

pub(crate) mod division;
pub(crate) mod neighbors;
pub(crate) mod notes;
pub(crate) mod registry;
pub(crate) mod team;
