//! `export --follow`: keeps a Redis or another cluster (the *target*) up to date (`docs/adr/0058-following-export.md`).
//!
//! The *feed* replays the shards' logs locally, and yields *moments*: states of the cluster in which every transaction is
//! whole or absent. The first is copied. From then on, the difference between two moments is sent as one transaction, which
//! also moves a marker key on the target. So the target always holds one moment, and says which. Each master of a Redis
//! Cluster is a target of its own.
//!
//! | file | what it does |
//! | --- | --- |
//! | `follower` | takes the target from moment to moment |
//! | `target` | commits transactions there, exactly once |
//! | `exec`, `apply.lua` | send one transaction, and find its errors even if its reply is lost |
//! | `checks` | refuses a target that cannot hold an exact copy |
//! | `guard` | aborts a transaction if a key that it changes in place may have expired |
//! | `detach` | ends an export for good |
//! | `marker` | the key that says what the target holds |
//! | `directory` | the export's own files |

mod checks;
mod detach;
mod directory;
mod exec;
mod follower;
mod guard;
mod marker;
mod target;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate_archive::feed::Upstream;
use quorate_archive::replay::format_time;
use quorate_client::{Endpoint, Options};

use crate::bookkeeping::{EXPORT_MARKER, is_importing};
use crate::cluster::{Cluster, Nodes, ordered_key_spaces};
use crate::failure::Failure;
use crate::libraries::Libraries;
use crate::observer::Observer;
use directory::Directory;
use follower::Follower;
use marker::{Marker, State};
use target::Target;

/// How often a start tries to replace a marker that keeps moving.
const CLAIMS_MAX: u32 = 10;

/// How long an export that ends waits for the cluster, which may be the site that has just failed.
const EXIT_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What is followed, and where it goes.
pub struct FollowingExport<'a> {
    /// The cluster. Its time for retries applies to the target.
    pub nodes: Nodes,
    /// A Redis, or a node of another cluster.
    pub target: Endpoint,
    /// Where the export keeps its own copy of the data.
    pub directory: &'a Path,
    /// Whether to empty a target that an export of this cluster has written, instead of resuming.
    pub copies_again: bool,
    /// Whether the target may be a Redis Cluster, whose masters reach each moment one after the other.
    pub accepts_redis_cluster: bool,
    /// Receives progress and warnings.
    pub observer: &'a dyn Observer,
}

/// What a following export has done since it was started.
#[derive(Clone, Copy, Default, Debug, serde::Serialize)]
pub struct Followed {
    /// The keys of the complete copies.
    pub copied_keys: u64,
    /// The commands that were sent for changes.
    pub commands: u64,
    /// Their size.
    pub bytes: u64,
    /// The target has the writes before this time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
}

impl FollowingExport<'_> {
    /// Follows until `stop` is set and the target has all writes that were acknowledged before that.
    ///
    /// # Errors
    /// If the target is not this export's to write, refuses a write or stays away, or if the cluster does not answer after
    /// `stop` is set. Also if it has caught up, but the target may differ.
    pub fn run(&self, stop: &Arc<AtomicBool>) -> Result<Followed, Failure> {
        let mut source = Cluster::connect(&self.nodes)?;
        if is_importing(&mut source)? {
            return Err(unfinished_import());
        }
        let upstream = self.upstream(Duration::MAX)?;
        let mut targets = Target::open_all(&self.target, self.nodes.retry_for)?;
        if targets[0].share.is_of_cluster() && !self.accepts_redis_cluster {
            return Err(Failure::usage(
                "a Redis Cluster can show half of a transaction whose keys are on several masters; accept that with --atomic-per-master",
            ));
        }
        let cluster = upstream.cluster().to_string();
        for target in &mut targets {
            target.check_suitable(&cluster, self.observer)?;
            target.check_slots()?;
        }
        if source
            .retry(|link| Marker::watch(link, EXPORT_MARKER))?
            .is_some_and(|marker| targets[0].cluster() == Some(&marker.cluster))
        {
            return Err(Failure::new(
                "this cluster follows the target, so writes would go in a circle; end that export with --detach",
            ));
        }
        let directory = Directory::open(self.directory)?;
        // All servers are checked before one is claimed, so that a refused start leaves nothing behind.
        for target in &mut targets {
            self.check_claim(&mut source, target, &cluster, directory.id)?;
        }
        for target in &mut targets {
            self.claim(&mut source, target, &cluster, directory.id)?;
        }
        let held_ms = targets.iter().filter_map(|target| target.state().time_ms());
        let held_ms = held_ms.filter(|_| !self.copies_again).collect();
        let former = BTreeSet::from_iter(targets.iter().filter_map(|target| target.marker.as_ref()?.feed));
        let feed = upstream.feed(self.directory, self.name(), held_ms, stop.clone());
        let feed = feed.map_err(|error| directory::feed_failure(self.directory, error))?;
        let id = feed.id();
        self.replace_feeds(former, id, &mut targets)?;
        let mut follower = Follower::new(self, source.shape.clone(), feed, &mut targets);
        for space in source.retry(ordered_key_spaces)? {
            follower.warn_of_key_space(&space);
        }
        let followed = follower.run(stop);
        if followed.is_err() && targets.iter_mut().any(Target::is_lost) {
            let reported = self.upstream(EXIT_CONNECT_TIMEOUT).and_then(|upstream| {
                let reported = upstream.report_loss(id, self.name());
                reported.map_err(|error| Failure::new(error.to_string()))
            });
            if let Err(failure) = reported {
                self.observer.note(&format!(
                    "warning: the cluster was not told that its standby is unusable: {failure}"
                ));
            }
        }
        followed
    }

    /// Makes the cluster forget the exports that have written the target before, and records the id of this one there.
    fn replace_feeds(
        &self,
        mut former: BTreeSet<u64>,
        id: u64,
        targets: &mut [Target],
    ) -> Result<(), Failure> {
        former.remove(&id);
        for former in former {
            let forgotten = self.upstream(Duration::MAX)?.forget(former);
            forgotten.map_err(|error| directory::feed_failure(self.directory, error))?;
        }
        targets.iter_mut().try_for_each(|target| target.record_feed(id))
    }

    /// Writes the marker, which fences off an earlier process and any transaction of it that is still on its way.
    fn claim(
        &self,
        source: &mut Cluster,
        target: &mut Target,
        cluster: &str,
        export: u64,
    ) -> Result<(), Failure> {
        for _ in 1..CLAIMS_MAX {
            let had_marker = target.marker.is_some();
            match target.claim(cluster, export) {
                // Such a transaction has moved the marker since it was read.
                Err(_) if had_marker && target.marker.is_none() => target.read_marker()?,
                claimed => return claimed,
            }
            self.check_claim(source, target, cluster, export)?;
        }
        target.claim(cluster, export)
    }

    fn check_claim(
        &self,
        source: &mut Cluster,
        target: &mut Target,
        cluster: &str,
        export: u64,
    ) -> Result<(), Failure> {
        let Some(marker) = &target.marker else {
            target.check_empty()?;
            return target.check_libraries(&source.retry(Libraries::ask)?.unwrap_or_default());
        };
        let problem = match marker.state {
            _ if marker.cluster != cluster => format!("follows another cluster, {}", marker.cluster),
            _ if self.copies_again => return Ok(()),
            _ if marker.export != export => {
                "belongs to another export; give that one's --state, or take over with --copy-again"
                    .to_owned()
            }
            State::Damaged => "differs from the cluster since an error; start with --copy-again".to_owned(),
            _ => return Ok(()),
        };
        Err(Failure::new(format!("{} {problem}", target.addr)))
    }

    /// The name under which the cluster lists the export. It has no password.
    fn name(&self) -> String {
        format!("redis://{}", self.target.addr)
    }

    fn upstream(&self, patience: Duration) -> Result<Upstream, Failure> {
        let Nodes {
            addresses,
            common,
            timeout,
            ..
        } = &self.nodes;
        // An attempt can carry a very large value.
        let options = Options::default()
            .connect_max(*timeout)
            .attempt_max(*timeout * 3)
            .deadline(*timeout * 10);
        Upstream::connect(
            addresses.clone(),
            options.credentials(common.credentials.clone()),
            patience,
        )
        .map_err(|error| directory::feed_failure(self.directory, error))
    }
}

/// The deadlines of a cluster that follows a Redis are not the true ones, and that Redis may be the export's target.
fn unfinished_import() -> Failure {
    Failure::new(
        "`quorate import --follow` is writing to this cluster; finish it first, so that no write can go in a circle",
    )
}

/// A cluster that does not continue a complete copy may have lost data, so only the user can decide to replace that copy.
fn copy_kept(why: impl std::fmt::Display) -> Failure {
    Failure::new(format!(
        "{why}; the target keeps its copy: use it with --detach, or replace it with --copy-again"
    ))
}

fn unless_in_doubt(done: &str, time_ms: u64, doubts: &[String]) -> Result<(), Failure> {
    if doubts.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "{done} with the writes before {}, but {}",
        format_time(time_ms),
        doubts.join("; and ")
    )))
}
