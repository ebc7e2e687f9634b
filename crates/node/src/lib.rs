//! A replicated log to embed in a program. Every member of a group gets the same commands in the same order, over real
//! sockets and files. The log survives the crash of any minority of the members at a time, and of all at once.
//! To *start* a command is to propose it to the group. There are two levels of interface:
//!
//! - [`Node::spawn`] starts a member and returns a [`Handle`], with which you start commands, and an [`AppliedStream`],
//!   from which you apply them.
//! - [`Replicated`] does both for a [`StateMachine`] that you write. It returns the results of commands, serves
//!   linearizable reads and makes snapshots.
//!
//! [`sim`] runs whole groups on virtual time, with simulated networks and disks. Use it in your own tests, too.
//!
//! # A first group
//!
//! This group has one member, which is enough for a first look. `examples/kv.rs` has three.
//!
//! ```
//! use std::collections::BTreeMap;
//! use quorate_node::{Applied, ClusterId, Config, Directory, Node, NodeId, Start, StartError, Transport};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # let path = dir.path().join("member-1");
//! let transport = Transport::bind("127.0.0.1:0")?;
//! let voters = BTreeMap::from([(NodeId(1), transport.local_addr()?.to_string())]);
//! let config = Config::new(ClusterId(7), NodeId(1), Start::Bootstrap { voters });
//! let (handle, mut applied) = Node::spawn(config, transport, Directory::new(path))?;
//!
//! let started = loop {
//!     match handle.start("hello") {
//!         Ok(started) => break started,
//!         // Nobody leads yet. In a larger group the error may name the leader.
//!         Err(StartError::NotLeader { .. }) => std::thread::sleep(std::time::Duration::from_millis(20)),
//!         Err(error) => return Err(error.into()),
//!     }
//! };
//! while let Some(item) = applied.recv() {
//!     if let Applied::Command { index, term, data } = item {
//!         assert_eq!((index, term, &data[..]), (started.index, started.term, &b"hello"[..]));
//!         break;
//!     }
//! }
//! handle.shutdown();
//! # Ok(())
//! # }
//! ```
//!
//! # What it guarantees
//!
//! - **Order.** All members get the same commands with the same [`CommandIndex`]: 1, 2, 3, … without gaps. After each
//!   start a member delivers the newest snapshot, if there is one, and then the commands after it. It does not
//!   remember what the application had before, so the application starts with an empty state.
//! - **Durability.** A command is delivered only once a majority of the voters has synced it to disk. After that it is
//!   never lost: not by `kill -9`, by power loss, or when a minority of the disks is lost for ever. After a failed sync
//!   a member stops, because it cannot know what is on the disk (P2). At a start it syncs what it finds in its files
//!   before it sends a message (P1).
//! - **Linearizable reads.** [`Handle::read_barrier`] returns a command index. Once a member has applied that command,
//!   it may answer every read that came before the call. This works on the leader, on followers and on learners
//!   (thesis, §6.4), and relies on no clock.
//! - **Liveness.** While a majority of the voters runs and can communicate, a leader is elected within a few election
//!   timeouts. A member that was cut off does not disturb the others when it comes back (pre-vote, thesis §9.6). A
//!   leader that loses its majority steps down after an election timeout (check-quorum).
//!
//! A command may run twice: if its outcome is unknown and you start it again, both copies may be applied. To prevent
//! that, put an id into the command and have your state machine remember it.
//!
//! # The outcome of a command
//!
//! [`Handle::start`] returns once the command is in the leader's log. Its outcome follows from what [`AppliedStream`]
//! delivers (rule O1):
//!
//! | you see | it is |
//! | --- | --- |
//! | a [`StartError`] other than `Stopped` | not applied: it was never in the log |
//! | [`Applied::Command`] with its index and term | applied |
//! | [`Applied::Command`] with its index and another term, or anything with a higher term before it | not applied, and never will be |
//! | [`Applied::Snapshot`] at or past its index; the end of the stream; nothing for too long | unknown |
//!
//! A change of leadership alone decides nothing, because a majority may have the command already. [`Replica`] finds out
//! each command's outcome, and [`Replicated::submit`] waits for that.
//!
//! # Errors
//!
//! - [`StartError::NotLeader`] may name the leader. That can be out of date. If it names none, try the other members in
//!   turn, with a short pause after each.
//! - [`StartError::TransferInProgress`] lasts for an election timeout at most.
//! - [`StartError::TooManyUncommittedBytes`] is back-pressure: the majority, or the application on the leader, does not
//!   keep up. Slow down.
//! - A member that must stop ends its stream, and all calls return `Stopped`. [`Handle::failure`] has the reason. With
//!   [`FatalError::Log`] the disk failed. With [`FatalError::Identity`] the member belongs to another group, or its
//!   disk was wiped or restored: its peers remember its incarnation, and refuse any other (P7). Replace it by a member
//!   with a new id.
//! - [`OpenError`] names the file and what is wrong with it. A damaged log is never repaired by dropping entries,
//!   because the member may have acknowledged them (P3). Remove the member and add one with a new id and an empty
//!   directory.
//!
//! # Timeouts
//!
//! Times are counted in ticks ([`Config::tick_us`]). A heartbeat interval should be a few ticks, and an election
//! timeout at least five heartbeat intervals. It must also be much longer than a round trip and the slowest sync that
//! you expect, because entries and votes are acknowledged only after a sync. The default, an election after 0.5 to 1 s,
//! suits a data centre. Over long distances, or with disks that stall, use two to five times as much. With a shorter
//! timeout a dead leader is replaced sooner, but live ones are deposed more often. All members of a group should have
//! the same settings.
//!
//! # Membership
//!
//! All first members start with [`Start::Bootstrap`] and the same list. A later member starts with [`Start::Join`] and
//! an empty directory, and waits. Call [`Handle::add_learner`] on the leader, and once [`Status::matched`] shows that
//! the new member has caught up, [`Handle::add_voter`]. [`Handle::replace`] and lists with several [`Change`]s go
//! through a joint configuration (Raft paper, §6). Ids are never reused (M3). A removed member is told so, takes no
//! further part, and cannot be started from its directory again (M4).
//!
//! # Common mistakes
//!
//! - **Treating `start` as done.** A command is done once the stream delivers it.
//! - **Reporting `Unknown` as success or failure.** It can be either. Tell your caller, or make the command idempotent.
//! - **A state machine that depends on the clock, random numbers, the order of a hash map or its own address.** The
//!   members then differ, and that can go unnoticed for months. Put the time into the command.
//! - **Not reading the stream.** The member delivers only so many bytes ahead of the application and then waits. If it
//!   leads, it then refuses commands.
//! - **Never making snapshots.** The log grows for ever, and every restart replays all of it.
//! - **Snapshots with the wrong index.** If another thread serializes the state, give [`Handle::snapshot`] the index of
//!   the last command that is in the bytes, not the newest one.
//! - **Copying a data directory,** or restoring an old one. The member then forgets votes and entries that it has
//!   acknowledged. Peers cannot always detect a second member with the same id.
//! - **An even number of voters.** Four survive one failure, like three.
//!
//! # Internals
//!
//! `machine` is deterministic: inputs and the time go in, effects come out. It hosts a [`quorate_member::Member`],
//! which enforces the rules of Raft. `durable` has the Raft log and the snapshot file, above the `Disk` of
//! `quorate_storage`. `driver` runs both with two threads, one for sockets and the machine and one for the disk, so
//! that a slow sync delays no heartbeat. [`sim`] runs both on virtual time.
//!
//! Not supported: authentication and encryption between members (anyone who reaches the port and knows the group's id
//! is trusted), snapshots larger than memory, and several groups on one socket.
//!
//! Codes such as P2 name rules in `docs/internals/rules.md`.

mod config;
mod driver;
mod durable;
mod error;
mod machine;
mod members;
mod numbers;
mod rsm;
pub mod sim;
mod types;

pub use config::{Config, LogFiles, Start};
pub use driver::{AppliedStream, Directory, Handle, Node, Replicated, SubmitError, Transport};
pub use error::{
    ChangeError, FatalError, OpenError, ReadError, SnapshotError, SpawnError, StartError, TransferError,
};
pub use quorate_raft::{Index, Role, Term};
pub use quorate_storage::ClusterId;
pub use rsm::{Decided, NotDone, Replica, StateMachine};
pub use types::{Applied, Change, CommandIndex, Membership, NodeId, Started, Status};
