//! [`Store`]: the top of the state machine, which routes each input to the component that handles it.
//!
//! The driver (a reactor thread, or the simulator) runs an event loop, one iteration of which is called a "turn". In a
//! turn it passes inputs to [`Store::handle`], then calls [`Store::advance`], which produces Raft messages and log
//! writes, and [`Store::apply`], which applies committed entries and produces answers. It sends the messages between
//! the two calls, so that followers work while the leader applies, and syncs the log after both. All shards share that
//! sync (group commit). `advance` and `apply` are repeated within the turn for as long as the store has work.
//!
//! A plain GET or SET whose shard this worker leads usually skips `handle`, routing and the admission queue: the driver
//! offers it to `FastPath` first (see `fast_path`).
//!
//! Each component owns its state, and gets the shared `Host` as an argument. When one finds work for another, it queues
//! a pending action in the `Host`, and `run_queues` dispatches it before the call returns.
//!
//! | file | what it does |
//! | --- | --- |
//! | `open` | creates the replicas from what the engine and the log hold |
//! | `peers` | handles messages of other nodes |
//! | `workers`, `worker_sync` | exchange messages with the other workers of the store |
//! | `admission` | lets requests wait for their turn at a leader |
//! | `leader_requests` | takes requests as a leader |
//! | `fast_path` | serves requests that have nothing to wait for, without routing them |
//! | `follower_reads` | serves reads as a follower |
//! | `read_queue`, `read_turns` | serve confirmed reads, long and cold ones by jobs for which tenants and clients take turns |
//! | `cancellation` | ends the long reads whose callers have gone |
//! | `long_polls` | delays the answers of reads that wait for a change |
//! | `service_calls`, `model_services`, `model_requests` | drive the models of the ordered key spaces |
//! | `oracle` | offers transaction timestamps |
//! | `reader` | the ways by which the answer of a read goes back |
//! | `read_context` | the components that serving a read borrows from the store |
//! | `releases` | takes the requests that a model has kept, and now lets go |
//! | `worker_model`, `worker_context`, `worker_calls` | the part of the slots' model that spans shards, what it may do, and how the store calls it |
//! | `jobs` | delivers the results of background jobs |
//! | `handover` | lets a coordinator answer its clients before it transfers its leadership |
//! | `limited_reads` | defers reads whose answers are too long for their client |
//! | `turn` | sends and stores what the consensus cores ask for |
//! | `apply`, `apply_queue` | apply committed entries within the budget of a turn, then answer |
//! | `tick` | runs the periodic work |
//! | `hibernation` | stops the ticks of idle shards, and wakes them |
//! | `log_gc` | removes log entries that the engine has made durable |
//! | `archived_logs`, `archive_hold`, `ended_logs` | keep the entries that an archive lacks, also of removed replicas |
//! | `merge_decisions`, `merges` | decide merges, and end the replicas of merged shards |
//! | `may_stop` | says whether all shards can do without a node |
//! | `status`, `regions`, `under_replicated` | report to operators, routers and checks |
//!
//! Codes such as U3 name rules in `docs/internals/rules.md`.

mod admission;
mod apply;
mod apply_queue;
mod archive_hold;
mod archived_logs;
mod cancellation;
mod ended_logs;
mod fast_path;
mod follower_reads;
mod handover;
mod hibernation;
mod jobs;
mod leader_requests;
mod limited_reads;
mod log_gc;
mod long_polls;
mod may_stop;
mod merge_decisions;
mod merges;
mod model_requests;
mod model_services;
mod open;
mod oracle;
mod peers;
mod read_context;
mod read_queue;
mod read_turns;
mod reader;
mod regions;
mod releases;
mod service_calls;
mod status;
mod tick;
mod turn;
mod under_replicated;
mod worker_calls;
pub(crate) mod worker_context;
pub(crate) mod worker_model;
mod worker_sync;
mod workers;

pub use may_stop::obstacles_to_stop;
pub use status::ReplicaStatus;
pub use under_replicated::replicas_wanted;

use quorate_proto::{ControlCommand, PeerMessage, UnknownReason};
use quorate_raft::Buffers;
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;

use crate::api::{ClientOutcome, RequestId, Requester};
use crate::control::Control;
use crate::control::orders::take_order;
use crate::control::survey::Survey;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::host::pending_actions::{Instruction, Purpose, RequestEvent};
use crate::io::{Effects, Input};
use crate::membership::assembly::Assemblies;
use crate::membership::copying::Copies;
use crate::membership::leaders::transfer_to;
use crate::membership::lifecycle::UnknownShards;
use crate::membership::merge::ids_for_merge;
use crate::membership::split::first_records_written;
use crate::membership::split_checker::ids_for_split;
use crate::membership::{first_region, lifecycle};
use crate::model::Services;
use crate::pending::saturation::Saturations;
use crate::pending::waiting::Interruption;
use crate::repair::{rebuild, recovery};
use crate::replica::Replica;
use crate::replica::long_answers::SpilledAnswers;
use crate::requests::{Requests, ReturnedQueues};
use crate::shards::Shards;
use crate::snapshots::Snapshots;
use crate::store::apply_queue::ApplyQueue;
use crate::store::archived_logs::ArchivedLogs;
use crate::store::follower_reads::FollowerReads;
use crate::store::handover::Handovers;
use crate::store::hibernation::Hibernation;
use crate::store::model_requests::ModelRequests;
use crate::store::model_services::ModelServices;
use crate::store::read_context::ReadContext;
use crate::store::read_queue::ReadQueue;
use crate::store::worker_model::{WorkerEvent, WorkerModel};
use crate::store::worker_sync::WorkerSync;
use crate::time::{SteadyClock, Times};
use crate::users::UserCopy;
use crate::workers::division::FIRST_WORKER;
use crate::workers::notes::{Note, Path};

/// The shard replicas of one worker ([`Store::open`]). A node has one `Store` for each worker, and together they are one
/// store (`StoreId`) to the cluster.
pub struct Store {
    host: Host,
    shards: Shards,
    requests: Requests,
    returned: ReturnedQueues,
    follower_reads: FollowerReads,
    read_queue: ReadQueue,
    saturations: Saturations,
    worker_model: Box<dyn WorkerModel>,
    model_services: ModelServices,
    model_requests: ModelRequests,
    snapshots: Snapshots,
    archived_logs: ArchivedLogs,
    control: Control,

    handovers: Handovers,
    users: UserCopy,
    services: Services,
    unknown_shards: UnknownShards,
    assemblies: Assemblies,
    copies: Copies,
    spilled_answers: SpilledAnswers,
    /// A wall clock that ignores brief jumps forward, for background expiry.
    steady_clock: SteadyClock,
    /// Measures the sizes of the shards that this worker leads.
    survey: Survey,
    worker_sync: WorkerSync,
    hibernation: Hibernation,
    to_apply: ApplyQueue,
    /// Vectors that the cores reuse.
    buffers: Buffers,
}

impl Store {
    /// Takes one input. The driver reads `times` after it has received the input.
    pub fn handle(&mut self, times: Times, input: Input) -> Result<(), StoreError> {
        match input {
            Input::Client(request) => self.client(times, request)?,
            Input::Peer { from, message } => self.peer(times, from, message)?,
            Input::WorkerLink {
                from,
                link,
                number,
                message,
            } => self.worker_link(times, (from, number), link, message)?,
            Input::PeerUp {
                store,
                version,
                timing,
                holds_upgrades,
            } => self.connected(times, store, Path::Direct, version, timing, holds_upgrades)?,
            Input::RelayedPeerUp {
                store,
                version,
                timing,
                holds_upgrades,
            } => self.connected(times, store, Path::Relayed, version, timing, holds_upgrades)?,
            Input::PeerDown { store } => {
                self.host.team.tell_all(Note::PeerDown { store });
                self.peer_down(times, store)?;
            }
            Input::Tick => self.tick(times)?,
            Input::TransferLeader { shard, to } => transfer_to(&mut self.host, &mut self.shards, shard, to)?,
            Input::LogWritten { token } => self.log_written(times, token)?,
            Input::EngineDurable { up_to } => self.engine_durable(up_to),
            Input::Register(registration) => {
                self.control.client.set_registration(&mut self.host, registration);
            }
            Input::FinishUpgrade => self.control.finish_upgrade(&mut self.host, &self.shards),
            Input::AskController { id, command } => {
                self.host.actions.ask_controller(command, Purpose::Driver(id))
            }
            Input::ChangeUsers { id, change, table } => {
                let command = ControlCommand::SetUsers { change, table };
                self.host.actions.ask_controller(command, Purpose::Users(id));
            }
            Input::Model(input) => self.tell_worker_model(times, WorkerEvent::Input(&input))?,
            Input::WantKeySpace(space) => self.want_key_space(space),
            Input::DiskSpace {
                available_bytes,
                capacity_bytes,
            } => self.host.disk_space(available_bytes, capacity_bytes),
            Input::Shutdown => self.host.process.begin_to_stop(),
        }
        self.run_queues(times)
    }

    /// Splits the borrow of the store into the two read queues and the components that they work with.
    #[inline(always)]
    fn read_context(&mut self) -> (ReadContext<'_>, &mut ReadQueue, &mut FollowerReads) {
        let context = ReadContext {
            host: &mut self.host,
            shards: &mut self.shards,
            requests: &mut self.requests,
            services: &mut self.services,
            worker_model: &mut *self.worker_model,
            control: &mut self.control,
        };
        (context, &mut self.read_queue, &mut self.follower_reads)
    }

    /// Dispatches the pending actions and the steps that have become durable, until none is left.
    #[inline]
    fn run_queues(&mut self, times: Times) -> Result<(), StoreError> {
        // Most inputs leave none.
        if self.host.actions.is_empty() && self.host.durability.is_idle() {
            return Ok(());
        }
        self.drain_queues(times)
    }

    #[inline(never)]
    fn drain_queues(&mut self, times: Times) -> Result<(), StoreError> {
        loop {
            if let Some((shard, next)) = self.host.durability.next_after_batch() {
                self.take_step(times, shard, next)?;
            } else if let Some(event) = self.host.actions.next_request_event() {
                self.take_request_event(event);
            } else if let Some(shard) = self.host.actions.next_obsolete_snapshot() {
                self.snapshots.forget(&mut self.host, shard);
            } else if let Some(commands) = self.host.actions.take_controller_commands() {
                for command in commands {
                    let own = self.requests.own_sessions();
                    let client = &mut self.control.client;
                    if let Some(request) = client.send(&self.host, &self.shards, own, times, command) {
                        self.client(times, request)?;
                    }
                }
            } else if let Some(replies) = self.host.actions.take_own_replies() {
                self.take_own_answers(times, replies)?;
            } else if let Some(instructions) = self.host.actions.take_instructions() {
                for instruction in instructions {
                    let (host, shards) = (&mut self.host, &mut self.shards);
                    match instruction {
                        Instruction::Order(order) if !host.worker().has(order.shard) => host
                            .team
                            .tell(host.worker().of(order.shard), Note::Order(Box::new(order))),
                        Instruction::Recover(recovery, apart) if !host.worker().has(recovery.shard) => host
                            .team
                            .tell(host.worker().of(recovery.shard), Note::Recover(recovery, apart)),
                        Instruction::FirstRegion(first) if !host.worker().has(first.shard) => {
                            host.pass(host.id(), PeerMessage::FirstRegion(first))
                        }
                        Instruction::FirstRegion(first) => first_region::create(host, shards, times, &first)?,
                        Instruction::Order(order) => take_order(host, shards, times, &order)?,
                        Instruction::Recover(recovery, apart) => {
                            recovery::recover(host, shards, times, &recovery, apart)?
                        }
                    }
                }
            } else if !self.to_apply.has_work(&self.host.options)
                && let Some(removed) = self.host.actions.take_to_remove()
            {
                // Entries that this turn can apply go first.
                for (shard, info) in removed {
                    // A replica that owes answers applies its writes first. The removal is requested again within a
                    // second.
                    if let Some(replica_index) = self.shards.find(shard)
                        && !self.shards[replica_index]
                            .proposed
                            .owes_answers(self.shards[replica_index].raft.commit())
                    {
                        self.hibernation
                            .wake(&mut self.host, &mut self.shards, times, shard)?;
                        if self.host.registry().lock().is_merging(shard) {
                            self.retire(times, replica_index)?;
                        } else {
                            let end = self.archived_ms().and_then(|_| {
                                ArchivedLogs::log_end(&self.shards[replica_index], times, None)
                            });
                            lifecycle::remove(
                                &mut self.host,
                                &mut self.shards,
                                replica_index,
                                info,
                                |host, replica| self.archived_logs.take(host, replica, end),
                            )?;
                        }
                        self.snapshots.forget(&mut self.host, shard);
                        self.requests
                            .leader_became_known(&mut self.host, &self.shards, shard);
                    }
                }
            } else {
                self.ask_for_durability();
                return Ok(());
            }
        }
    }

    fn take_request_event(&mut self, event: RequestEvent) {
        let (host, shards) = (&mut self.host, &mut self.shards);
        match event {
            RequestEvent::AttemptEnded(waiter, outcome) => self.requests.ended(host, waiter, outcome),
            RequestEvent::Progressed(ticket, at_us) => {
                self.requests.progressed(&ticket, at_us);
                if ticket.id.is_own() && Requester::of(ticket.id) == Requester::WorkerModel {
                    self.worker_model.progressed(ticket.id, at_us);
                }
            }
            RequestEvent::ForFollower(read) => self.follower_reads.add(*read),
            RequestEvent::NotProposed(routed) => self.requests.not_proposed(*routed),
            RequestEvent::Moved { queue, reported, by } => {
                for info in reported {
                    let shard = info.shard;
                    if shards.take_shard_info(host, by, info) {
                        self.requests.leader_became_known(host, shards, shard);
                    }
                }
                self.requests.reroute(host, shards, queue);
            }
        }
    }

    /// Takes a step that waited until something was durable.
    fn take_step(&mut self, times: Times, shard: ShardId, next: Next) -> Result<(), StoreError> {
        let (host, shards) = (&mut self.host, &mut self.shards);
        let own = match &next {
            Next::Drop(_) | Next::Erase(..) | Next::UseVersion(_) | Next::TellOfUsers(_) => None,
            Next::WriteFirstRecords(own)
            | Next::FinishCreation(own)
            | Next::ResetLog(own)
            | Next::StartLogOver(own, _)
            | Next::Follow(own, _)
            | Next::Trust(own)
            | Next::LeadAlone(own) => Some(*own),
        };
        let replica_index = shards
            .find(shard)
            .filter(|replica_index| Some(shards[*replica_index].descriptor().replica) == own);
        match (next, replica_index) {
            (Next::Drop(garbage), _) => host.spaces.drop_data(garbage),
            (Next::Erase(replica, garbage), _) => {
                host.spaces.drop_data(garbage);
                self.archived_logs.ended.erase_when_archived(host, shard, replica);
            }
            (Next::UseVersion(version), _) => host.version.record_is_durable(version),
            (Next::TellOfUsers(edition), _) => self.users.became_durable(host, times.mono_us, edition),
            (_, None) => {} // it was removed
            (Next::WriteFirstRecords(_), Some(replica_index)) => {
                self.archived_logs.ended.make_room(host, shard)?;
                lifecycle::created(host, shards, replica_index)?;
            }
            (Next::FinishCreation(_), Some(replica_index)) => {
                first_records_written(host, &mut shards[replica_index])?
            }
            (Next::ResetLog(_), Some(replica_index)) => {
                let replica = &mut shards[replica_index];
                replica.snapshot_is_durable();
                replica.mark_dirty(host);
            }
            (Next::StartLogOver(_, lost_term), Some(replica_index)) => {
                self.archived_logs.ended.make_room(host, shard)?;
                rebuild::start_log_over(host, &shards[replica_index], lost_term)
            }
            (Next::Follow(_, lost_term), Some(replica_index)) => {
                rebuild::follow(host, shards, replica_index, lost_term)?
            }
            (Next::Trust(_), Some(replica_index)) => rebuild::trust(host, &mut shards[replica_index])?,
            (Next::LeadAlone(_), Some(replica_index)) => recovery::lead_alone(host, shards, replica_index)?,
        }
        Ok(())
    }

    /// Handles the outcomes of the store's own requests, most of which were for the controller.
    fn take_own_answers(
        &mut self,
        times: Times,
        replies: Vec<(RequestId, ClientOutcome)>,
    ) -> Result<(), StoreError> {
        for reply in replies {
            let (host, shards) = (&mut self.host, &mut self.shards);
            match Requester::of(reply.0) {
                Requester::FollowerReads => self
                    .follower_reads
                    .take_read_index(host, shards, reply.0, &reply.1)?,
                Requester::WorkerModel => {
                    self.tell_worker_model(times, WorkerEvent::Answered(reply.0, &reply.1))?
                }
                Requester::Users => {
                    self.update_users(|store| {
                        store
                            .users
                            .question_ended(&mut store.host, times.mono_us, &reply.1)
                    })?;
                }

                Requester::Prerequisites => self.requests.prerequisite_fetched(shards, reply.0, &reply.1),
                Requester::Models => self.model_request_ended(times, reply.0, reply.1)?,
                Requester::ControllerClient => self.take_controller_answer(times, reply)?,
            }
        }
        Ok(())
    }

    /// Hands the controller's answer to the part that sent the command.
    fn take_controller_answer(
        &mut self,
        times: Times,
        reply: (RequestId, ClientOutcome),
    ) -> Result<(), StoreError> {
        let (host, own) = (&mut self.host, self.requests.own_sessions());
        let Some((purpose, answer)) =
            self.control
                .client
                .attempt_ended(host, &self.shards, own, times, reply)
        else {
            return Ok(());
        };
        match purpose {
            Purpose::Driver(id) => host.out.replies.push((id, ClientOutcome::Done(answer))),
            Purpose::Users(id) if host.worker().is_first() => {
                self.users
                    .recorded(host, times.mono_us, (FIRST_WORKER, id), answer)?
            }
            Purpose::Users(id) => host.team.tell(FIRST_WORKER, Note::UsersRecorded { id, answer }),
            // A refused command is sent again if it is still due.
            Purpose::Record => {}
            Purpose::KeySpace(space) => self.control.key_spaces.answered(space, host.ticks()),
            Purpose::Split(shard) => ids_for_split(host, &mut self.shards, times, shard, &answer)?,
            Purpose::Merge(shard) => {
                if let Some(replica_index) = self.shards.find(shard) {
                    ids_for_merge(host, &mut self.shards[replica_index], times, &answer);
                }
            }
            Purpose::Registration => self.control.client.registration_answered(host, answer)?,
        }
        Ok(())
    }

    /// Runs a step in which the store may first learn of the cluster's users. If it learns of them late, all requests
    /// in flight are abandoned, because they were admitted without access control (U3).
    fn update_users<T>(
        &mut self,
        step: impl FnOnce(&mut Self) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let was_late = self.users.came_late();
        let result = step(self)?;
        if self.users.came_late() && !was_late {
            self.abandon();
        }
        Ok(result)
    }

    /// This store's copy of the users.
    #[must_use]
    pub fn users(&self) -> &UserCopy {
        &self.users
    }

    /// Whether another [`Store::advance`] has work now.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.host.turn.has_work()
            || self.to_apply.has_work(&self.host.options)
            || self.requests.has_ready()
            || self.follower_reads.has_new()
            || self.model_services.has_new()
            || self.host.model_status.has_proposals
    }

    /// Renews the budgets for reading and applying. The driver calls it each time it has polled for input.
    #[inline]
    pub fn begin_turn(&mut self) {
        self.to_apply.begin_turn();
        self.host.read_budget.renew();
    }

    /// The microseconds after which the driver must call this again, if the store waits for a time that may come before
    /// its next tick. Once that time has come, the store [has work](Store::has_work).
    #[inline]
    pub fn check_alarm(&mut self, now_us: u64) -> Option<u64> {
        let alarm_us = self.host.model_status.alarm_us?;
        if alarm_us <= now_us {
            self.worker_model.alarm();
            self.host.model_status = self.worker_model.status();
        }
        alarm_us.checked_sub(now_us).filter(|left_us| *left_us > 0)
    }

    /// Whether entries wait for the next turn, so that the driver must not wait for input.
    #[must_use]
    #[inline]
    pub fn has_backlog(&self) -> bool {
        !self.to_apply.is_empty()
    }

    /// The effects that the driver must perform. The driver removes them from here.
    pub fn effects(&mut self) -> &mut Effects {
        &mut self.host.out
    }

    /// Releases the spare capacity of queues and tables. The driver calls it periodically; otherwise each would keep
    /// its peak size.
    pub fn free_buffers(&mut self) {
        self.buffers = Buffers::new();
        self.to_apply.batch = None;
        self.host.free_buffers();
        self.requests.free_buffers();
        self.shards.awake_mut().for_each(Replica::free_buffers);
    }

    /// Requests of this node's clients that are not answered yet.
    #[must_use]
    pub fn under_way(&self) -> usize {
        self.requests.under_way() + self.model_services.kept()
    }

    /// Whether a write that was begun at this worker waits for the cluster. Each ends by itself: with its answer, or when
    /// what it waits for has made no progress for its timeout (O5).
    #[must_use]
    pub fn has_writes_under_way(&self) -> bool {
        self.requests.has_writes()
    }

    /// Whether a stopping node may exit: no other store could take over a shard that it leads, and no request waits for
    /// an answer.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.under_way() == 0
            && !self.shards.iter().any(Replica::has_writes)
            && !self.leads()
            && !self.host.model_status.withholds_answers
    }

    /// Whether the store leads a shard that another store could lead.
    #[must_use]
    pub fn leads(&self) -> bool {
        let host = &self.host;
        let could_lead = |store| host.peers.is_up(store) && !host.health.is_peer_unhealthy(store);
        let mut led = self.shards.iter().filter(|replica| replica.is_leader());
        led.any(|replica| replica.other_voters().any(|(_, on)| could_lead(on)))
    }

    /// Answers all requests with what is known of them, for example because the node stops without being drained.
    pub fn abandon(&mut self) {
        self.worker_model.shut_down(&mut self.host);
        self.host.model_status = self.worker_model.status();
        let (mut context, queue, _) = self.read_context();
        queue.shut_down(&mut context);

        self.model_services.shut_down(&mut self.host);
        for replica_index in 0..self.shards.len() {
            self.shards[replica_index]
                .proposed
                .give_up(&mut self.host, UnknownReason::ShuttingDown);
            self.interrupt_replica(replica_index, Interruption::Shutdown);
        }
        while let Some(event) = self.host.actions.next_request_event() {
            self.take_request_event(event);
        }
        self.requests.abandon(&mut self.host);
    }
}
