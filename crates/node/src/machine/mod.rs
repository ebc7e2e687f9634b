//! A member as a deterministic machine. Inputs and the time go in, effects come out; it has no clock, socket, file or
//! thread.
//!
//! A driver (the event loop, or the simulator) calls the inputs ([`Machine::start`], [`Machine::message`],
//! [`Machine::tick`], …), then [`Machine::advance`], and carries out what [`Machine::take_effects`] returns: writes in
//! order, everything else at once. `driver` does that with threads, sockets and files, [`crate::sim`] on virtual time.
//!
//! [`Member`] enforces Raft's rules: what may be sent before a write is durable, and which reads a heartbeat round
//! confirms. This module adds command indexes, members' addresses, and snapshots.
//!
//! Codes such as R3 name rules in `docs/internals/rules.md`.

mod members;
mod reads;
mod snapshots;
mod turn;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_member::{LogToken, Member, Rounds};
use quorate_proto::NodeMessage;
use quorate_raft::{
    Config as CoreConfig, Index, Message, MessageBody, ProposeError, ReadContext, Role, Snapshot, StepError,
    Term,
};
use quorate_storage::log::LogBatch;

use crate::durable::{LOG, Restored, Write};
use crate::members::AddressBook;
use crate::numbers::Numbers;
use crate::{
    Applied, ChangeError, CommandIndex, Config, FatalError, Membership, NodeId, ReadError, StartError,
    Started, Status, TransferError,
};

/// The first byte of an entry that holds a command. Raft's own entries are empty. Other values are reserved.
const COMMAND: u8 = 1;

/// Identifies a request that is answered later. The driver makes them unique.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct RequestId(pub(crate) u64);

/// The answer to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Change(Result<Membership, ChangeError>),
    Transfer(Result<(), TransferError>),
    Read(Result<CommandIndex, ReadError>),
}

/// What the driver must carry out.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// Messages to send. Any may be lost.
    pub(crate) sends: Vec<(NodeId, NodeMessage)>,
    /// Writes to make durable, in this order. Each is reported with [`Machine::written`].
    pub(crate) writes: Vec<Write>,
    /// Items for the application, in this order.
    pub(crate) applied: Vec<Applied>,
    /// Answers to requests.
    pub(crate) replies: Vec<(RequestId, Reply)>,
    /// The members' addresses, if they changed.
    pub(crate) addresses: Option<BTreeMap<NodeId, String>>,
    /// Whether the log got shorter, so that its files can be cleaned up.
    pub(crate) maintain: bool,
}

/// Items that were delivered to the application together.
#[derive(Debug)]
struct Delivery {
    /// The total number of items delivered, including these.
    count: u64,
    /// The last entry that they contain.
    through: Index,
}

/// The membership and the addresses from a position on.
#[derive(Clone, Debug)]
struct MembershipVersion {
    from: Index,
    conf_state: quorate_raft::ConfState,
    book: AddressBook,
}

/// The deterministic state machine of one member.
pub(crate) struct Machine {
    member: Member<reads::Read>,
    limits: Config,
    effects: Effects,
    now_us: u64,
    next_tick_us: u64,

    /// The token of the newest write.
    last_token: LogToken,

    // Commands.
    numbers: Numbers,
    /// The last entry that was delivered, its term, and how many commands there were up to it.
    delivered: Index,
    delivered_term: Term,
    commands: u64,
    /// The total numbers of items that were delivered, and that the application has taken.
    delivered_count: u64,
    taken_count: u64,
    untaken: VecDeque<Delivery>,

    // Reads.
    rounds: Rounds,
    /// The newest read round at the last check for lost responses, and the time of that check.
    rounds_checked: (ReadContext, u64),

    members: members::Members,
    snapshots: snapshots::Snapshots,
    removed: bool,
}

impl Machine {
    /// Creates a member from what was found on disk. `process` must be random and new with every start: it makes
    /// responses to earlier processes recognizable (R3), and seeds the election timeouts.
    pub(crate) fn new(
        config: &Config,
        restored: Restored,
        process: u64,
        now_us: u64,
    ) -> Result<Machine, FatalError> {
        let Restored {
            log,
            numbers,
            snapshot,
            body,
        } = restored;
        let (index, term) = (snapshot.meta.index, snapshot.meta.term);
        let core = CoreConfig {
            election_ticks: config.election_ticks,
            heartbeat_ticks: config.heartbeat_ticks,
            applied: index,
            max_bytes_per_message: config.max_bytes_per_message,
            max_committed_bytes_per_ready: config.max_untaken_bytes,
            max_uncommitted_bytes: config.max_uncommitted_bytes,
            max_inflight_messages: config.max_inflight_messages,
            disable_proposal_forwarding: true,
            seed: process ^ config.id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            ..CoreConfig::new(config.id)
        };
        let member = Member::new(LOG, core, log).map_err(|source| FatalError::Stored {
            id: config.id,
            source,
        })?;
        let rounds = Rounds::new(process);
        let mut machine = Machine {
            members: members::Members::new(snapshot.meta.conf_state.clone(), body.book.clone(), index),
            snapshots: snapshots::Snapshots::new(process, snapshot),
            member,
            limits: config.clone(),
            effects: Effects {
                addresses: Some(body.book.addresses.clone()),
                ..Effects::default()
            },
            now_us,
            next_tick_us: now_us + config.tick_us,
            last_token: LogToken(0),
            numbers,
            delivered: index,
            delivered_term: term,
            commands: body.commands,
            delivered_count: 0,
            taken_count: 0,
            untaken: VecDeque::new(),
            rounds_checked: (rounds.newest(), now_us),
            rounds,
            removed: false,
        };
        if body.commands > 0 {
            machine.deliver([body.for_application(term)], index);
        }
        Ok(machine)
    }

    /// Starts a command. On success it is in this leader's log, and not committed yet.
    pub(crate) fn start(&mut self, command: &[u8]) -> Result<Started, StartError> {
        if command.len() > self.limits.max_command_bytes {
            return Err(StartError::TooLong {
                bytes: command.len(),
                max: self.limits.max_command_bytes,
            });
        }
        if self.removed {
            return Err(StartError::NotLeader { hint: None });
        }
        let mut data = Vec::with_capacity(command.len() + 1);
        data.push(COMMAND);
        data.extend_from_slice(command);
        let (term, index) = match self.member.propose(Bytes::from(data)) {
            Ok(position) => position,
            Err(StepError::Propose(ProposeError::TransferInProgress { target })) => {
                return Err(StartError::TransferInProgress { to: target });
            }
            Err(StepError::Propose(ProposeError::TooManyUncommittedBytes)) => {
                let max = self.limits.max_uncommitted_bytes;
                return Err(StartError::TooManyUncommittedBytes { max });
            }
            Err(_) => return Err(StartError::NotLeader { hint: self.hint() }),
        };
        Ok(Started {
            index: CommandIndex(self.numbers.reserve(term, index)),
            term,
        })
    }

    /// Handles a message of another member.
    pub(crate) fn message(&mut self, from: NodeId, message: NodeMessage) -> Result<(), FatalError> {
        if self.removed {
            return Ok(());
        }
        if self.members.is_removed(from) {
            self.effects.sends.push((from, NodeMessage::Removed)); // M4
            return Ok(());
        }
        match message {
            NodeMessage::Raft(message) => {
                // Drop Raft's own snapshot message, because snapshots arrive in chunks, and messages with a wrong
                // sender or receiver.
                if message.from == from
                    && message.to == self.member.id()
                    && !matches!(message.body, MessageBody::Snapshot(_))
                {
                    self.step(message)?;
                }
                Ok(())
            }
            NodeMessage::SnapshotChunk(chunk) => self.snapshot_chunk(from, chunk),
            NodeMessage::SnapshotAck(ack) => {
                self.snapshot_ack(from, ack);
                Ok(())
            }
            NodeMessage::Removed => {
                self.retire();
                Ok(())
            }
        }
    }

    /// Reports that messages to `peer` may have been lost.
    pub(crate) fn unreachable(&mut self, peer: NodeId) {
        self.member.report_unreachable(peer);
    }

    /// Sets the time, and ticks if a tick is due. Call it at [`Machine::next_tick_us`] and before other inputs. A long
    /// pause counts as one tick, because no message could arrive during it.
    pub(crate) fn tick(&mut self, now_us: u64) -> Result<(), FatalError> {
        self.now_us = self.now_us.max(now_us);
        if self.now_us < self.next_tick_us || self.removed {
            return Ok(());
        }
        let late = self.now_us - self.next_tick_us;
        self.next_tick_us = if late < self.limits.tick_us {
            self.next_tick_us + self.limits.tick_us
        } else {
            self.now_us + self.limits.tick_us
        };
        self.member.tick().map_err(self.fatal())?;
        self.tick_reads();
        self.tick_snapshots();
        self.tick_members();
        Ok(())
    }

    /// When [`Machine::tick`] is due next.
    pub(crate) fn next_tick_us(&self) -> u64 {
        self.next_tick_us
    }

    /// Reports that the application has taken `count` items in total.
    pub(crate) fn taken(&mut self, count: u64) -> Result<(), FatalError> {
        self.taken_count = self.taken_count.max(count);
        self.report_taken()
    }

    /// Reports the entries that the application has taken as applied, so that Raft hands out more.
    fn report_taken(&mut self) -> Result<(), FatalError> {
        while let Some(delivered) = self.untaken.front()
            && delivered.count <= self.taken_count
        {
            // A snapshot may have been installed while the application still had older items to take.
            let through = delivered.through.max(self.member.applied());
            self.untaken.pop_front();
            self.member.apply_done(through).map_err(self.fatal())?;
        }
        Ok(())
    }

    /// Returns what has to be done since the last call.
    pub(crate) fn take_effects(&mut self) -> Effects {
        std::mem::take(&mut self.effects)
    }

    /// The state of the member.
    pub(crate) fn status(&self) -> Status {
        let leads = self.member.role() == Role::Leader;
        let log = self.member.log();
        let membership = self.members.current();
        let matched = membership
            .voters
            .iter()
            .chain(&membership.learners)
            .filter(|id| leads && **id != self.member.id())
            .filter_map(|id| self.member.progress(*id).map(|view| (*id, view.matched)))
            .collect();
        Status {
            id: self.member.id(),
            term: self.member.term(),
            role: self.member.role(),
            leader: self.member.leader(),
            applied: CommandIndex(self.commands),
            snapshot: CommandIndex(self.numbers.in_snapshot()),
            last_log_index: self.member.last_index(),
            committed_log_index: self.member.commit(),
            // Counted as on disk, with the headers of the entries and the hard state.
            log_bytes: log.payload_bytes() + 13 * log.len() + 24,
            matched,
            transferring_to: self.member.transferring_to(),
            membership,
            removed: self.removed,
            snapshots_sent: self.snapshots.sent,
            snapshots_installed: self.snapshots.installed,
        }
    }

    /// The term, and whether this member leads as far as it knows.
    pub(crate) fn state(&self) -> (Term, bool) {
        (self.member.term(), self.member.role() == Role::Leader)
    }

    /// The leader, if it is known and another member.
    fn hint(&self) -> Option<NodeId> {
        self.member.leader().filter(|leader| *leader != self.member.id())
    }

    fn step(&mut self, message: Message) -> Result<(), FatalError> {
        match self.member.step(message) {
            Err(StepError::Propose(_)) => Ok(()), // refused: members start their own commands
            stepped => stepped.map_err(self.fatal()),
        }
    }

    /// Turns an error of the core that is not a refusal into the reason why the member must stop.
    fn fatal(&self) -> impl FnOnce(StepError) -> FatalError + use<> {
        let (id, term) = (self.member.id(), self.member.term());
        move |source| FatalError::Core { id, term, source }
    }

    fn write(&mut self, snapshot: Option<Snapshot>, batch: LogBatch) -> LogToken {
        let token = LogToken(self.last_token.0 + 1);
        self.last_token = token;
        self.effects.writes.push(Write {
            token,
            snapshot,
            batch,
        });
        token
    }

    /// Delivers items to the application. `through` is the last entry that they contain.
    fn deliver(&mut self, items: impl IntoIterator<Item = Applied>, through: Index) {
        for item in items {
            self.effects.applied.push(item);
            self.delivered_count += 1;
        }
        self.untaken.push_back(Delivery {
            count: self.delivered_count,
            through,
        });
    }

    /// Asserts what must hold between iterations of the event loop.
    fn validate(&self) {
        let (member, log) = (&self.member, self.member.log());
        let (base, snapshot) = (log.base().0, log.snapshot_meta().index);
        assert!(
            base <= snapshot
                && member.applied() <= self.delivered
                && self.delivered <= member.commit()
                && member.commit() <= member.last_index(),
            "member {}: base {base} <= snapshot {snapshot}, applied {} <= delivered {} <= commit {} <= last {} does not \
             hold",
            member.id(),
            member.applied(),
            self.delivered,
            member.commit(),
            member.last_index()
        );
    }
}
