//! The simulator's archiver: a client that copies the shards' Raft logs for point-in-time restores. It speaks RESP, and
//! passes the answers to the production [`Progress`]. Its archive is in memory, and its clock is always right.
//! `heal/restores` replays the archive. Each *round* of reading the logs stores one *piece* of it.
//!
//! This file runs the program, and checks each piece: a complete round has all that was applied before it began (Y5), and
//! there is no gap unless the plan has a cause for one (Y6).
//!
//! | file | subject |
//! | --- | --- |
//! | `program` | the rounds, bases and reports |
//! | `link` | what the program shares with the simulator |
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.
//!
//! [`Progress`]: quorate_archive::follow::Progress

mod link;
mod program;

use std::cell::RefMut;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use quorate_archive::follow::Error;
use quorate_archive::replay::MemoryArchive;
use quorate_proto::{ArchiveRecord, decode_archive_record};
use quorate_raft::{Index, ReplicaId};
use quorate_storage::ShardId;
use quorate_storage::log::LogOp;
use quorate_store::FIRST;

use crate::cluster::{Cluster, Connection, Event};
use crate::plan::Fault;
use crate::violation::Violation;
pub(crate) use link::wall_ms;
use link::{Action, Link};

/// How long the archiver waits for a reply, and before it tries another node.
const TIMEOUT_US: u64 = 3_000_000;
const RECONNECT_US: u64 = 50_000;

type Program = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

pub(crate) struct Archiver {
    link: Link,
    program: Option<Program>,
    connection: Option<Connection>,
    /// The program resumes at `until_us`, or earlier with a reply that it awaits.
    awaits_reply: bool,
    until_us: u64,
    /// The last entry of each shard that was applied when the round began, and the last that the archive has.
    due: BTreeMap<ShardId, Index>,
    archived: BTreeMap<ShardId, Index>,
    /// Whether every store knew of the archive when the round began, and when an earlier complete one did.
    is_known: bool,
    is_held: bool,
    /// The first replica of each shard on each node.
    replicas: BTreeMap<(usize, ShardId), ReplicaId>,
    /// Whether a shard has come back to a node. Its older log there does not survive a restart.
    has_returned: bool,
}

impl Archiver {
    pub(crate) fn new(seed: u64, cluster: &mut Cluster) -> Self {
        let is_planned = cluster.sim.plan.uses(Fault::Archiver);
        let mut archiver = Self {
            link: Link::new(seed),
            program: None,
            connection: None,
            awaits_reply: false,
            until_us: 0,
            due: BTreeMap::new(),
            archived: BTreeMap::new(),
            is_known: false,
            is_held: false,
            replicas: BTreeMap::new(),
            has_returned: false,
        };
        if is_planned {
            archiver.link.shared().has_mishaps = true;
            archiver.start(cluster);
        }
        archiver
    }

    pub(crate) fn start(&mut self, cluster: &mut Cluster) {
        if !cluster.sim.plan.uses(Fault::Archiver) {
            cluster.sim.plan.faults.push((Fault::Archiver, 0));
        }
        self.program = Some(Box::pin(program::run(self.link.clone())));
        (self.connection, self.until_us) = (None, 0);
        cluster.sim.after(0, Event::Archiver);
    }

    pub(crate) fn kill(&mut self) {
        self.program = None;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.program.is_some()
    }

    pub(crate) fn archive(&self) -> RefMut<'_, MemoryArchive> {
        RefMut::map(self.link.shared(), |shared| &mut shared.archive)
    }

    /// The newest time that can be restored, or 0.
    pub(crate) fn newest_ms(&self) -> u64 {
        self.link.newest_ms().unwrap_or(0)
    }

    /// A random time that can be restored. There must be one.
    pub(crate) fn any_time_ms(&self) -> u64 {
        let all = Vec::from_iter(self.archive().times());
        let rng = &mut self.link.shared().rng;
        let times = rng.pick(&all);
        rng.range(*times.start(), *times.end())
    }

    /// Takes note of the replicas that write to a node's log.
    pub(crate) fn logged(&mut self, node: usize, ops: &[LogOp]) {
        for op in ops {
            if let LogOp::HardState { shard, replica, .. } | LogOp::Tombstone { shard, replica } = op {
                self.has_returned |= self.replicas.entry((node, *shard)).or_insert(*replica) != replica;
            }
        }
    }

    /// Resumes the program if what it waits for has happened.
    pub(crate) fn go_on(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let (Some(program), now_us) = (&mut self.program, cluster.sim.now_us) else {
            return Ok(());
        };
        let reply = self
            .connection
            .and_then(|open| cluster.connections.take_replies(open).pop());
        self.connection
            .take_if(|open| !cluster.connections.is_open(*open));
        if now_us < self.until_us && !(self.awaits_reply && (reply.is_some() || self.connection.is_none())) {
            return Ok(());
        }
        let mut shared = self.link.shared();
        (shared.now_us, shared.reply) = (now_us, reply.map(|(_, reply)| reply));
        shared.has_mishaps &= !cluster.sim.is_healing;
        if std::mem::take(&mut self.awaits_reply)
            && shared.has_failed()
            && let Some(old) = self.connection.take()
        {
            cluster.close_connection(old);
        }
        drop(shared);
        if let Poll::Ready(result) = program.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return Violation::err("the archiver keeps running", format!("{result:?}"));
        }
        let waits_us = self.act(cluster)?;
        self.until_us = now_us + waits_us;
        cluster.sim.after(waits_us, Event::Archiver);
        Ok(())
    }

    /// Does what the program has asked for, and returns for how long it waits at most.
    fn act(&mut self, cluster: &mut Cluster) -> Result<u64, Violation> {
        let action = self.link.shared().action.take();
        match action {
            Some(Action::Sleep { us }) => return Ok(us),
            Some(Action::Ask(words)) => {
                if self.connection.is_none() {
                    let node = self.link.shared().rng.below(cluster.nodes.len() as u64);
                    self.connection = cluster.open_connection(node as usize);
                }
                let Some(connection) = self.connection else {
                    return Ok(RECONNECT_US);
                };
                cluster.send_commands(connection, &[words]);
                self.awaits_reply = true;
                return Ok(TIMEOUT_US);
            }
            Some(Action::BeginRound) => {
                self.due = applied_now(cluster);
                self.is_known = cluster.members().into_iter().all(|node| {
                    let process = cluster.nodes[node].process.as_ref();
                    process
                        .is_some_and(|process| process.stores().all(|store| store.copies().archive.is_some()))
                });
            }
            Some(Action::Check(records)) => {
                cluster.sim.counts.archive.older_pages = self.link.shared().older_pages;
                for record in &records {
                    self.check(
                        cluster,
                        decode_archive_record(record).map_err(Violation::unreadable)?,
                    )?;
                }
            }
            None => unreachable!("the program only waits through `Link::wait`"),
        }
        Ok(0)
    }

    fn check(&mut self, cluster: &mut Cluster, record: ArchiveRecord) -> Result<(), Violation> {
        let is_promised = self.is_held && !self.has_returned && cluster.sim.plan.promises_whole_archive();
        let counts = &mut cluster.sim.counts.archive;
        match record {
            ArchiveRecord::Base(base) => _ = self.archived.entry(base.shard).or_insert(base.meta.index),
            ArchiveRecord::Entries { shard, entries } => self
                .archived
                .extend(entries.last().map(|last| (shard, last.index))),
            ArchiveRecord::Break { shard } if is_promised => {
                return Violation::err(
                    "the archive has no gap while the log budget lasts",
                    format!("shard {shard}"),
                );
            }
            ArchiveRecord::Break { shard } => {
                counts.breaks += 1;
                self.archived.remove(&shard);
            }
            ArchiveRecord::Merge { .. } => counts.merges += 1,
            ArchiveRecord::Complete { .. } => {
                counts.rounds += 1;
                counts.promised_rounds += u64::from(is_promised);
                self.is_held |= self.is_known && self.newest_ms() > 0;
                for (shard, due) in self.due.iter().filter(|(shard, _)| !cluster.has_ended(**shard)) {
                    let archived = self.archived.get(shard).unwrap_or(&FIRST.0);
                    if archived < due {
                        let detail = format!("shard {shard} is archived up to {archived} of {due}");
                        return Violation::err("a complete round has all that was applied before it", detail);
                    }
                }
            }
            ArchiveRecord::Rows { .. } | ArchiveRecord::Users { .. } => {}
        }
        Ok(())
    }
}

/// The last entry that the leader of each data shard has applied.
pub(crate) fn applied_now(cluster: &Cluster) -> BTreeMap<ShardId, Index> {
    let shards = cluster.shards().iter().filter(|shard| **shard > 0);
    let leaders = shards.filter_map(|shard| cluster.replica(cluster.leader_of(*shard)?, *shard));
    leaders.map(|leader| (leader.shard, leader.applied)).collect()
}
