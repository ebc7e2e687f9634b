//! Sends and receives the messages between a store's workers: the threads among which its shards are divided
//! (rules K). Each worker has its own `Store`, and a `Note` is one such message. The *first* worker also
//! handles what concerns the whole node, such as the disk's health and the ACL users. A *link* identifies one
//! connection to a peer, so that messages of an earlier connection can be dropped.
//!
//! Codes such as K4 name rules in `docs/internals/rules.md`.

use super::Store;
use super::worker_model::WorkerEvent;
use crate::error::StoreError;
use crate::host::pending_actions::Instruction;
use crate::membership::assembly;
use crate::membership::split::start_new_replica;
use crate::time::Times;
use crate::workers::division::{FIRST_WORKER, Worker};
use crate::workers::neighbors::Change;
use crate::workers::notes::{Condition, Note, WorkerMessage};

impl Store {
    /// Which of its store's workers this is.
    #[must_use]
    pub fn worker(&self) -> Worker {
        self.host.worker()
    }

    /// Messages for other workers, each with the number of its receiver. The driver (the server or the simulator) takes
    /// them out and passes them to [`Store::receive`] there: all of them, in order.
    ///
    /// The driver must post them before it sends any message or reply. And before it gives a worker a client's request,
    /// it must deliver all messages that were posted for that worker when the request arrived (K4).
    pub fn mail(&mut self) -> &mut Vec<(usize, WorkerMessage)> {
        if self.host.worker().has_other_workers() {
            let host = &mut self.host;
            let condition = Condition {
                version: host.version.in_force(),
                sync_times: host.health.syncs.times(),
                sends_snapshots: self.snapshots.is_sending(),
                is_full: host.health.is_full(),
                disk: host.health.disk(),
                replicas: self.control.replicas(),
                copies: self.control.copies,
                is_version_held: host.version.is_held,
            };
            self.worker_sync.condition(host, condition);
            self.worker_sync.replicas(host, &self.shards);
            if host.worker().is_first() {
                self.worker_sync.users(host, &self.users);
            }
        }
        self.host.team.mail()
    }

    /// Takes a message of another worker. The driver reads `times` after it has received the message.
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn receive(&mut self, times: Times, message: WorkerMessage) -> Result<(), StoreError> {
        let host = &mut self.host;
        match message.note {
            Note::Peer { from, message } => self.take_message(times, from, message)?,
            Note::WorkerLink { from, link, message } => {
                if self.link(from) == Some(link) {
                    self.take_message(times, from, message)?;
                }
            }
            Note::Send { to, link, message } => {
                // K3: on a new connection it could overtake what was lost with the old one.
                if host.peers.link(to) == Some(link) {
                    host.counters.messages_relayed += 1;
                    host.send((to, message));
                }
            }
            Note::PeerUp {
                store,
                path,
                version,
                timing,
            } => self.peer_up(times, store, path, version, timing)?,
            Note::StillSending(to, unsent) => self.still_sending(times, to, unsent),
            Note::PeerDown { store } => self.peer_down(times, store)?,
            Note::Condition(condition) => {
                host.version.note(condition.version);
                if message.from == FIRST_WORKER {
                    host.health.adopt(condition.is_full, condition.disk);
                    host.version.is_held = condition.is_version_held;
                    self.control.copies = condition.copies;
                }
                host.team.note_condition(message.from, condition);
            }
            Note::Replicas(changes) => self.neighbors_changed(&changes),
            Note::Report(report) => self.control.take_report(host, message.from, *report),
            Note::Order(order) => host.actions.instruct(Instruction::Order(*order)),
            Note::Recover(recovery, apart) => host.actions.instruct(Instruction::Recover(recovery, apart)),
            Note::FollowerRead(read) => self.follower_reads.add(*read),
            Note::FollowerAnswer(id, outcome) => self.requests.follower_answered(host, id, outcome),
            Note::NewReplica(new_replica) => start_new_replica(host, &mut self.shards, times, *new_replica)?,
            Note::Part(part) => self.take_part(times, *part)?,
            Note::Ended(tombstone, batch) => assembly::ended(host, &mut self.shards, *tombstone, batch),
            Note::Users(lease) => self.update_users(|store| {
                store.users.follow(*lease);
                store.users.vouch(&mut store.host, times.mono_us);
                Ok(())
            })?,
            Note::UsersRecorded { id, answer } => {
                self.users
                    .recorded(host, times.mono_us, (message.from, id), answer)?;
            }
            Note::Reply(id, outcome) => host.out.replies.push((id, outcome)),
            Note::Model(note) => {
                self.tell_worker_model(times, WorkerEvent::Note(message.from as u8, &note))?
            }
        }
        self.run_queues(times)
    }

    /// Takes in the changes of another worker's replicas (*neighbors*), and resumes the requests that can now
    /// be routed.
    fn neighbors_changed(&mut self, changes: &[Change]) {
        let rerouted = self.shards.take_changes(changes);
        if !rerouted.is_empty() {
            self.host.routes_changed();
        }
        for shard in rerouted {
            if self.shards.leader_of(shard).is_some() || self.shards.neighbor(shard).is_none() {
                self.requests
                    .leader_became_known(&mut self.host, &self.shards, shard);
            }
        }
    }
}
