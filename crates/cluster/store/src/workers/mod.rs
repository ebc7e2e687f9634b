//! Lets a node use several cores, by running several workers that appear to the cluster as one store (rules K;
//! docs/adr/0013).
//!
//! Each worker is a thread with its own [`Store`](crate::Store), clients, shards and Raft log. Workers share the engine
//! and the `registry`, and otherwise communicate by messages. The first worker also handles what concerns the whole
//! store: connection handshakes with other stores, the controller's shard, store heartbeats and users.
//!
//! | file | purpose |
//! | --- | --- |
//! | `division` | which worker owns a shard, and which one a peer message is for |
//! | `registry` | the store's replicas and their spans, shared under a lock |
//! | `undeleted` | the rows that belong to no shard, shared under a lock |
//! | `notes` | the messages between workers |
//! | `neighbors` | what a worker knows about the other workers' replicas |
//! | `team` | one worker's outgoing messages, and the last known status of the others |
//!
//! The rules are listed in `docs/internals/rules.md`.

pub(crate) mod division;
pub(crate) mod neighbors;
pub(crate) mod notes;
pub(crate) mod registry;
pub(crate) mod team;
pub(crate) mod undeleted;
