//! An implementation of the Raft consensus algorithm as a deterministic state machine, without I/O, threads, clocks or
//! global randomness.
//!
//! The application, called the *driver*, provides storage, network and time. It passes messages, ticks and proposals to
//! a [`RawNode`], and takes the resulting work as a [`Ready`]: entries to store, messages to send and committed entries
//! to apply. All randomness comes from the seed in [`Config`].
//!
//! Start with the [`guide`], which covers the driver's loop, what must be durable before what, sizing and common
//! mistakes. You implement [`Storage`] for your log, and can test it with [`storage_suite`].
//!
//! # Features
//!
//! - Leader election with pre-vote, check-quorum, priorities and leadership transfer.
//! - Pipelined log replication with flow control, and snapshots.
//! - Membership changes, with learners and joint consensus.
//! - Linearizable reads on leaders and followers (read index).
//! - Synchronous or asynchronous storage writes.
//!
//! The terminology follows the [Raft paper](https://raft.github.io/raft.pdf) and etcd's Raft library, against whose
//! test transcripts this crate is checked. "Thesis" refers to Diego Ongaro's
//! [dissertation](https://github.com/ongardie/dissertation).
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod buffers;
pub mod confchange;
mod config;
mod election;
mod error;
mod follower;
#[doc = include_str!("guide.md")]
pub mod guide {}
mod ids;
mod inflights;
mod leader;
mod mem_storage;
mod message;
mod progress;
mod proposals;
pub mod quorum;
mod raft;
mod raft_log;
mod raw_node;
mod read_only;
mod ready;
mod rng;
mod status;
mod step;
mod storage;
pub mod storage_suite;
mod tracker;
mod unstable;

pub use buffers::Buffers;
pub use confchange::ConfChangeError;
pub use config::{Config, ReadOnlyOption};
pub use error::{ConfStateError, ConfigError, ProposeError, StartError, StepError, StorageError};
pub use ids::{Index, ReplicaId, Term};
pub use inflights::Inflights;
pub use mem_storage::MemStorage;
pub use message::{
    ConfChange, ConfChangeForm, ConfChangeKind, ConfChangeSingle, ConfChangeTransition, ConfState, Entry,
    HardState, Message, MessageBody, Payload, ReadContext, RejectHint, Snapshot, SnapshotMeta,
};
pub use progress::Progress;
pub use raw_node::RawNode;
pub use ready::{AppendDone, AppendWork, ApplyWork, ReadState, Ready, Role, SoftState};
pub use status::{ProgressState, ProgressView, Status};
pub use storage::Storage;
pub use tracker::{ProgressMap, Tracker, TrackerConfig};
