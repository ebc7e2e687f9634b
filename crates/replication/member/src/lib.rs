//! One member of a Raft group: the consensus core, and what every host needs around it.
//!
//! The core ([`quorate_raft`]) has no log and does not know which log writes are pending. A [`Member`] keeps the log in
//! memory, sends a response only once the log write that it promises is durable, and keeps reads until a quorum has
//! confirmed them. It has no keys, clients, sockets or clock. `quorate-node` hosts one member, `quorate-store`
//! thousands.
//!
//! # A turn
//!
//! A turn is one iteration of the host's event loop. The host first tells the member what happened ([`Member::step`],
//! [`Member::tick`], [`Member::propose`], [`Member::written`], …). At the end of the turn it carries out what the
//! member asks for:
//!
//! ```
//! use quorate_member::{Log, LogToken, LogWrite, LogWrites, Member, Rounds};
//! use quorate_raft::{
//!     Buffers, Config, ConfState, HardState, Index, Message, Payload, ReplicaId, SnapshotMeta, StepError, Term,
//! };
//! use quorate_storage::ShardId;
//!
//! struct Host {
//!     /// A read is known by its client's name.
//!     member: Member<&'static str>,
//!     rounds: Rounds,
//!     buffers: Buffers,
//!     /// Given to the log, and not known to be durable.
//!     writing: Vec<LogWrite>,
//!     last_token: LogToken,
//!     state: Vec<String>,
//! }
//!
//! /// Ends a turn. Returns what is to be sent.
//! fn turn(host: &mut Host) -> Result<Vec<Message>, StepError> {
//!     let member = &mut host.member;
//!     let mut sent = Vec::new();
//!     // With more members: one for all of them.
//!     let mut writes = LogWrites::after(host.last_token);
//!     member.start_round(&mut host.rounds)?;
//!     while member.has_ready() {
//!         let mut ready = member.ready(&mut host.buffers)?;
//!         sent.append(&mut ready.send_now);
//!         host.buffers.reuse_messages(ready.send_now);
//!         if let Some(work) = ready.append {
//!             sent.extend(member.append(work, &mut writes)?.answers.into_iter().flatten());
//!         }
//!         for entry in ready.apply.into_iter().flat_map(|work| work.entries) {
//!             if let Payload::Normal(data) = &entry.payload {
//!                 host.state.push(String::from_utf8_lossy(data).into_owned());
//!             }
//!             member.apply_done(entry.index)?;
//!         }
//!     }
//!     let applied = member.applied();
//!     while let Some(clients) = member.reads_mut().take_ready(applied) {
//!         clients.iter().for_each(|client| println!("{client}: {:?}", host.state));
//!     }
//!     let (shared, separate) = writes.finish();
//!     host.writing.extend(shared.into_iter().chain(separate));
//!     host.last_token = host.writing.last().map_or(host.last_token, |(token, _)| *token);
//!     Ok(sent)
//! }
//!
//! /// The log's thread has written and synced everything that it was given.
//! fn durable(host: &mut Host) -> Result<Vec<Message>, StepError> {
//!     let mut sent = Vec::new();
//!     host.writing.clear();
//!     while let Some(answers) = host.member.written(host.last_token)? {
//!         sent.extend(answers);
//!     }
//!     Ok(sent)
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let own = ReplicaId(1);
//! let conf_state = ConfState { voters: vec![own], ..ConfState::default() };
//! let snapshot = SnapshotMeta { conf_state, ..SnapshotMeta::default() };
//! let log = Log::new(HardState::default(), snapshot, (Index(0), Term(0)), Vec::new());
//! let mut host = Host {
//!     member: Member::new(ShardId(1), Config::new(own), log)?,
//!     rounds: Rounds::new(42),
//!     buffers: Buffers::new(),
//!     writing: Vec::new(),
//!     last_token: LogToken(0),
//!     state: Vec::new(),
//! };
//! host.member.campaign()?;
//! while !host.writing.is_empty() || host.member.has_ready() {
//!     turn(&mut host)?;
//!     durable(&mut host)?;
//! }
//! host.member.propose("hello".into())?;
//! turn(&mut host)?;
//! assert_eq!(host.state, [""], "a leader's first entry is empty, and the second is not durable");
//! durable(&mut host)?;
//! turn(&mut host)?;
//! assert_eq!(host.state, ["", "hello"]);
//! # Ok(())
//! # }
//! ```
//!
//! # What the host must guarantee
//!
//! - The log writes of one member become durable in the order of their tokens ([`LogWrites`]).
//! - Tokens rise for as long as the process runs. [`Member::written`] is called with a token only once all earlier
//!   writes of that member are durable too.
//! - The data of a snapshot is durable before [`Member::append`] gets the work that contains the snapshot, because the
//!   log then starts after it (P5).
//! - Entries are compacted ([`Member::compact`]) only once their effects are durable.
//!
//! # Other types
//!
//! [`Log`] is what the core reads. [`Reads`] keeps the rules of linearizable reads. [`Chunks`] tracks which chunks of a
//! snapshot a follower has; the host reads, sends and installs the data. [`LogQueue`] lets small log writes pass a large one.
//!
//! Codes such as P5 name rules in `docs/internals/rules.md`.

mod chunks;
mod log;
mod log_queue;
mod member;
mod reads;
mod writes;

pub use chunks::Chunks;
pub use log::{Log, entry_bytes};
pub use log_queue::{Durable, LogQueue, batch_bytes};
pub use member::{Appended, Member};
pub use reads::{Reads, Rounds};
pub use writes::{LogToken, LogWrite, LogWrites, first_records};
