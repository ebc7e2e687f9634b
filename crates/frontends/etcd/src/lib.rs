//! The front end for etcd's clients (`docs/etcd.md`, ADR 66). One port serves gRPC and the JSON gateway.
//!
//! It checks a request, makes typed calls through a [`Node`], and encodes the outcome. The workers check permissions, and
//! the shard of the key space keeps revisions and leases.
//!
//! | module | subject |
//! | --- | --- |
//! | `connection`, `gateway` | tell gRPC from JSON, and serve each |
//! | `json` | translates between JSON and protocol buffers, in bounded memory |
//! | `exchange` | the messages of a streaming call, on either |
//! | `methods` | the table of calls |
//! | `node`, `server`, `session` | what the front end needs of its node; what all connections share; a call's client |
//! | `tenant` | what the clients of one key space share, and their part of the node |
//! | `errors` | etcd's codes and texts |
//! | `kv`, `range` | puts, deletes and transactions; ranges of any size, read in pages |
//! | `watch` | the protocol of a watch stream |
//! | `subscription`, `feed`, `index` | cursors into the events; a key space's one poll for new events; which watches they concern |
//! | `leases` | grants, renewals and revocations |
//! | `recipes` | locks and elections, built from the calls above |
//! | `cluster`, `tokens` | members, status and logins; how long a login lasts |
//! | `users` | users and roles |
//! | `snapshot` | a key space as a file of etcd |
//! | `view` | a state of the key space that stays readable, for snapshots and large ranges |
//! | `probes` | the pages for version, health and metrics |
//! | `timer` | measures each call |

mod cluster;
mod connection;
mod errors;
mod exchange;
mod feed;
mod gateway;
mod index;
mod json;
mod kv;
mod leases;
mod methods;
mod node;
mod probes;
mod range;
mod recipes;
mod server;
mod session;
mod snapshot;
mod subscription;
mod tenant;
mod timer;
mod tokens;
mod users;
mod view;
mod watch;

pub use connection::serve;
pub use node::{Caller, Facts, Login, Node, Options, Permit};
pub use server::{Clients, Server};
pub use timer::{Ended, ending};
