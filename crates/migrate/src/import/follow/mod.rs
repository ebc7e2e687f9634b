//! `import --follow`: keeps the cluster equal to a running Redis, as its replica, until the *cutover*, at which clients
//! move to the cluster. This process is the *follower*; the word does not mean a Raft follower here.
//! `docs/adr/0057-following-redis.md` gives the reasons for the design.
//!
//! ```text
//! each master -- replica --> spool -- streams --> events -- translate --> batch -- target --> the cluster
//! ```
//!
//! | module | purpose |
//! | --- | --- |
//! | `follower`, `cutover`, `halt` | the main loop; when it has caught up; why it is interrupted |
//! | `source`, `replica` | which servers are replicated; the replication protocol |
//! | `peers`, `monitor` | notice a failover that the replicated master has missed |
//! | `spool`, `streams` | buffer the streams on disk; parse and merge them |
//! | `translate`, `rewrite` | turn keys and replicated commands into writes |
//! | `deadlines`, `expiry` | leave it to the source alone to expire keys |
//! | `suspects`, `repair` | mark the keys for which a replay may not be exact; compare and copy them at the cutover |
//! | `batch`, `checkpoint`, `target` | commit writes together with the position, exactly once |
//! | `status` | what `ctl status` says of an unfinished import |

mod batch;
mod checkpoint;
mod cutover;
mod deadlines;
mod expiry;
mod follower;
mod halt;
mod monitor;
mod peers;
mod repair;
mod replica;
mod rewrite;
mod source;
mod spool;
mod status;
mod streams;
mod suspects;
mod target;
mod translate;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate_client::Endpoint;
use quorate_model_redis::DATABASES;

use super::users::Users;
use super::{Import, once};
use crate::audit::Audit;
use crate::bookkeeping::{EXPORT_MARKER, export_suffix};
use crate::cluster::{Cluster, Nodes};
use crate::failure::{Cause, Failure};
use crate::link::text_of;
use crate::plan::Existing;
use crate::redis::Server;
use crate::tally::Tally;
use batch::Batch;
pub(crate) use checkpoint::{CHECKPOINT, PREFIX};
use checkpoint::{Checkpoint, Phase};
use cutover::Cutover;
pub(crate) use deadlines::{true_deadline, true_field_deadline};
use follower::{End, Follower};
use monitor::Monitor;
use peers::Peers;
use source::Master;
pub use status::unfinished_import;
use target::Target;

/// The settings that only a following import has.
#[derive(Clone, Debug)]
pub struct Following {
    /// Deadlines that are less than this ahead take effect only at the cutover.
    pub withhold: Duration,
    /// Whether to replace the copy of an unfinished import, even if the source has lost data since.
    pub copies_again: bool,
    /// The addresses of former replicas or masters of the source, whose writes do not count.
    pub ignored_servers: Vec<String>,
}

/// The requests that a following import takes while it runs.
#[derive(Default)]
pub struct Signals {
    /// Set for the cutover.
    pub stop: Arc<AtomicBool>,
    /// Set shortly before the cutover, to do most of its work in advance.
    pub prepare: Arc<AtomicBool>,
}

impl Import {
    /// Copies a running Redis and applies its changes until it is told to stop. Then it waits for the writes to end, and
    /// hands the keys over to the cluster.
    ///
    /// # Errors
    /// If it has not caught up. The message says whether it can be resumed.
    pub fn follow(&self, nodes: &Nodes, settings: &Following, signals: &Signals) -> Result<Tally, Failure> {
        let url = self.redis.as_ref().ok_or_else(|| {
            Failure::usage("--follow needs a redis:// or rediss:// URL, or etcd://HOST:PORT")
        })?;
        let databases = match self.choices.into.or(self.choices.database) {
            Some(only) if only >= u64::from(DATABASES) => {
                return Err(Failure::usage("a database above 15 needs --into"));
            }
            Some(only) => only..only + 1,
            None => 0..u64::from(DATABASES),
        };
        let mut target = Target::open(connect(nodes)?)?;
        // A run that resumes must be able to cut over even if the source is gone. Any other fails before its first key.
        let may_lack_users = self.takes_users && target.checkpoint.phase != Phase::Starting;
        let mut users = if may_lack_users {
            None
        } else {
            Some(self.read_users()?)
        };
        self.claim(&mut target, url, settings)?;
        if may_lack_users {
            self.renew_users(&mut users, url, &target.checkpoint);
        }
        let (doubt, difference) = if target.checkpoint.phase == Phase::Finishing {
            (Some("an earlier run had begun the cutover".to_owned()), None)
        } else {
            let mut planner = self.planner(&target.cluster.shape, RandomState::new().hash_one(0));
            planner.choices.existing = Some(Existing::Replace);
            let mut follower = Follower {
                target: &mut target,
                url,
                planner,
                observer: self.observer.clone(),
                databases: databases.clone(),
                settings,
                withhold_ms: settings.withhold.as_millis() as i64,
                release: None,
                knows_of_preparing: false,
                signals,
                cutover: Cutover::new(),
                monitor: Monitor::default(),
                has_warned_of_suspects: false,
                copies: 0,
            };
            let doubt = match follower.run() {
                Ok(End::CaughtUp) => None,
                Ok(End::SourceLost(why)) if follower.target.checkpoint.phase == Phase::Following => Some(why),
                Ok(End::SourceLost(why)) => return Err(abandon(&mut target, Failure::new(why))),
                Err(failure) => return Err(abandon(&mut target, failure)),
            };
            if doubt.is_none() {
                self.observer.note("caught up; installing the deadlines");
            }
            // A repaired key may be ahead of the stream, which therefore must not be continued.
            let checkpoint = &mut follower.target.checkpoint;
            checkpoint.phase = Phase::Finishing;
            let has_suspects = checkpoint.suspicion.is_some() && !checkpoint.needs_copy;
            (
                doubt,
                has_suspects.then(|| repair::run(&mut follower, nodes)).flatten(),
            )
        };
        // Users are not replicated, and a password may have been revoked since the start.
        if self.takes_users && (doubt.is_none() || users.is_none()) {
            self.renew_users(&mut users, url, &target.checkpoint);
        }
        let foreign = target.audit().map_err(|failure| abandon(&mut target, failure))?;
        expiry::install(&mut target, databases).map_err(|halt| abandon(&mut target, halt.into()))?;
        target.release()?;
        let mut tally = target.checkpoint.tally;
        let created = users
            .ok_or_else(|| Failure::new("the source could not be asked for them"))
            .and_then(|users| users.create(&mut target.cluster, nodes, None, &mut tally, &*self.observer));
        let problems = [
            doubt.map(|why| format!("the source's last changes may be missing: {why}")),
            difference,
            foreign,
            created
                .err()
                .map(|failure| format!("users are missing: {failure}")),
        ];
        let problems = Vec::from_iter(problems.into_iter().flatten()).join("; and ");
        if problems.is_empty() {
            return Ok(tally);
        }
        Err(Failure::new(format!(
            "cut over after {}, but {problems}",
            tally.moved()
        )))
    }

    /// Reads the users from the server that is the source now, which after a failover is not that of the URL.
    fn renew_users(&self, users: &mut Option<Users>, url: &Endpoint, checkpoint: &Checkpoint) {
        let server = match checkpoint.masters.first() {
            Some(master) if master.is_of_cluster() => Server::open(url).or_else(|_| master.locate(url)),
            Some(master) => master.locate(url),
            None => Server::open(url),
        };
        match server.and_then(Users::of_server) {
            Ok(current) => *users = Some(current),
            Err(failure) if users.is_some() => self.observer.note(&format!(
                "warning: the users are copied as they were at the start: {failure}"
            )),
            Err(failure) => self
                .observer
                .note(&format!("warning: cannot read the users: {failure}")),
        }
    }

    /// Becomes the cluster's only follower, by writing the first checkpoint or replacing that of an earlier run.
    fn claim(&self, target: &mut Target, url: &Endpoint, settings: &Following) -> Result<(), Failure> {
        // A run that was killed before its first key has nothing to resume, and clients may have written since.
        if target.has_checkpoint() && target.checkpoint.phase == Phase::Starting {
            target.release()?;
            target.roll_back()?;
        }
        if !target.has_checkpoint() {
            target.checkpoint.choices = self.choices.clone();
            target.begin_audit()?;
            self.check_start(&mut target.cluster, url)?;
            if let Some(warning) = target.checkpoint.audit.as_ref().and_then(Audit::blindness) {
                self.observer.note(&format!("warning: {warning}"));
            }
        } else if target.checkpoint.choices != self.choices {
            return Err(Failure::usage(
                "the cluster has an unfinished import with another --database or --into",
            ));
        } else if !target.last_commit_succeeded()? {
            self.observer
                .note("warning: the last transaction is not known to have succeeded; a new copy is needed");
            target.checkpoint.needs_copy = true;
        }
        let checkpoint = &mut target.checkpoint;
        checkpoint.peers.remember(&checkpoint.masters);
        if settings.copies_again {
            checkpoint.masters.clear();
        }
        checkpoint.needs_copy |= settings.copies_again || checkpoint.phase != Phase::Following;
        checkpoint.lag_ms = None;
        if checkpoint.source != url.addr {
            if checkpoint.masters.is_empty() {
                checkpoint.peers = Peers::default();
            } else if checkpoint.phase != Phase::Finishing {
                let chosen = check_same_history(url, checkpoint)?;
                checkpoint.peers.prefer(&chosen);
                // A promoted replica that is behind the follower cannot continue the stream.
                let is_behind = |master: &&mut Master| chosen.succeeds(master) && !chosen.includes(master);
                for master in checkpoint.masters.iter_mut().filter(is_behind) {
                    (master.id, master.offset) = (chosen.id.clone(), 0);
                    checkpoint.needs_copy = true;
                }
            }
            // The user names another server, so the known ones must not be preferred to it.
            checkpoint.source.clone_from(&url.addr);
            for master in &mut checkpoint.masters {
                (master.addr, master.replicas) = (url.addr.clone(), Vec::new());
            }
        }
        Ok(target.commit(Batch::default())?)
    }

    fn check_start(&self, cluster: &mut Cluster, url: &Endpoint) -> Result<(), Failure> {
        let master = &source::survey(url, &[])?[0];
        let key = EXPORT_MARKER.to_owned() + &export_suffix(master.slots.first().map(|(first, _)| *first));
        let marker = text_of(
            &Server::open_member(url, &master.addr)?
                .link
                .ask(&[b"GET", key.as_bytes()])?,
        );
        if !marker.is_empty() && marker.contains(&cluster.shape.id) {
            return Err(Failure::new(format!(
                "{} is kept current by an export of this cluster, so changes would go in a circle; run `quorate export URL --detach` first",
                url.addr
            )));
        }
        self.check_empty(cluster).map_err(|failure| match failure.cause {
            Cause::Usage => Failure::usage("the cluster has keys, and --follow needs empty databases; flush them, or see --database and --into"),
            _ => failure,
        })?;
        self.mention_users();
        Ok(())
    }
}

fn connect(nodes: &Nodes) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::connect(nodes)?;
    once::check_transactions(&mut cluster)?;
    Ok(cluster)
}

/// Returns the URL's server. This keeps a mistaken URL from flushing a copy, which may be all that is left of its source.
fn check_same_history(url: &Endpoint, checkpoint: &Checkpoint) -> Result<Master, Failure> {
    let found = Master::of(&Server::open(url)?);
    if checkpoint.masters.iter().any(|master| found.succeeds(master)) {
        return Ok(found);
    }
    Err(Failure::usage(format!(
        "the cluster has an unfinished import of {}, and {} has another history; --copy-again replaces it",
        checkpoint.source, url.addr
    )))
}

/// Adds to an error what the next run will do. An import that has written no key leaves no checkpoint behind.
fn abandon(target: &mut Target, mut failure: Failure) -> Failure {
    // Both are only attempted: the first error is the one to report, and the next run can take over any checkpoint.
    let _ = target.roll_back();
    failure.message += match target.checkpoint.phase {
        Phase::Starting => {
            let _ = target.release();
            ""
        }
        Phase::Finishing => "; the cutover is incomplete, and the same command completes it",
        Phase::Following if !target.checkpoint.needs_copy => {
            "; there was no cutover, and the same command resumes"
        }
        Phase::Following | Phase::Copying => "; there was no cutover, and the same command makes a new copy",
    };
    failure
}
