//! Notices that other clients write to the *target* of an `import --follow` or `export --follow`: the server or cluster
//! that it keeps equal to its source. The *follower* here is that process, not a Raft follower.
//!
//! Redis and Quorate count the calls of each command, also within scripts and transactions. A follower counts the writes
//! that it commits, and any excess is somebody else's. The counts are stored with the follower's position, so they cover
//! its downtime too. Unlike MONITOR or tracking, this costs the target nothing for each write.
//!
//! The excess is a lower bound: a server that has restarted or does not answer adds no calls.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_client::Endpoint;
use quorate_client::resp::Reply;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::link::{Link, LinkError, field, text_of};

/// The time limit for asking a node other than the one that the follower writes through. It is short, because no changes
/// are copied meanwhile.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// These commands have the flag `write`, but change no key of Redis by themselves.
const KEYLESS: [&str; 4] = ["once", "function|", "raw|", "txn|"];

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Audit {
    last: Sample,
    /// The write commands that the follower has committed since that sample.
    pub(crate) own_writes: u64,
    /// The write commands that other clients have run on the target since the copy began.
    foreign_writes: u64,
}

/// The calls of write commands that each server process has counted, by its `run_id`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Sample {
    calls: BTreeMap<String, Calls>,
    /// Whether the cluster has a node that is up, but could not be asked.
    #[serde(skip)]
    is_partial: bool,
}

#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
struct Calls {
    succeeded: u64,
    failed: u64,
}

impl Audit {
    pub(crate) fn begin(last: Sample) -> Self {
        Self {
            last,
            ..Self::default()
        }
    }

    /// Takes a sample from a time at which no write of the follower was in flight.
    pub(crate) fn update(&mut self, sample: Sample) {
        let calls: u64 = self
            .pairs(&sample)
            .map(|(old, new)| new.succeeded.saturating_sub(old.succeeded))
            .sum();
        self.foreign_writes += calls.saturating_sub(self.own_writes);
        (self.last, self.own_writes) = (sample, 0);
    }

    /// Whether any write has failed on a server since the last update. `None` if it has lost its counts.
    pub(crate) fn has_failures(&self, sample: &Sample) -> Option<bool> {
        let (old, new) = self.pairs(sample).next()?;
        (new.succeeded > old.succeeded && new.failed >= old.failed).then_some(new.failed > old.failed)
    }

    /// What to tell the user, if other clients have written.
    pub(crate) fn finding(&self) -> Option<String> {
        let count = self.foreign_writes;
        (count > 0).then(|| format!("other clients have written to it (commands: {count})"))
    }

    /// A warning, if the target or one of its nodes shows no counts.
    pub(crate) fn blindness(&self) -> Option<&'static str> {
        if self.last.calls.is_empty() {
            return Some(
                "other clients' writes will not be noticed, because the target refuses INFO commandstats or COMMAND INFO",
            );
        }
        self.last.is_partial.then_some("other clients' writes through some nodes will not be noticed, because their advertised addresses do not lead to them from here")
    }

    fn pairs(&self, sample: &Sample) -> impl Iterator<Item = (Calls, Calls)> {
        sample
            .calls
            .iter()
            .filter_map(|(process, new)| Some((*self.last.calls.get(process)?, *new)))
    }
}

impl Sample {
    /// Empty if the server does not tell.
    pub(crate) fn of_server(link: &mut Link) -> Result<Self, LinkError> {
        let info = match link.info("INFO server commandstats") {
            Err(LinkError::Permanent(_)) => return Ok(Self::default()),
            info => info?,
        };
        let commands = info
            .iter()
            .filter_map(|(name, counts)| Some((name.strip_prefix("cmdstat_")?, counts)));
        let (names, counts): (Vec<_>, Vec<_>) = commands
            .filter(|(name, _)| !KEYLESS.iter().any(|start| name.starts_with(start)))
            .unzip();
        let question = Vec::from_iter(["COMMAND", "INFO"].into_iter().chain(names).map(str::as_bytes));
        let specs = match link.ask(&question)? {
            Reply::Array(specs) if specs.len() == counts.len() => specs,
            _ => return Ok(Self::default()),
        };
        let mut calls = Calls::default();
        for (counts, _) in counts.iter().zip(&specs).filter(|(_, spec)| is_write(spec)) {
            let [all, failed] = ["calls=", "failed_calls="].map(|name| {
                counts
                    .split(',')
                    .find_map(|part| part.strip_prefix(name)?.parse().ok())
                    .unwrap_or(0_u64)
            });
            calls.succeeded += all.saturating_sub(failed);
            calls.failed += failed;
        }
        Ok(Self {
            calls: [(field(&info, "run_id"), calls)].into(),
            is_partial: false,
        })
    }

    /// Asks all nodes that are up, because each counts only its own clients.
    pub(crate) fn of_cluster(cluster: &mut Cluster) -> Result<Self, Failure> {
        let (mut sample, nodes) = cluster.retry(|link| {
            Ok((
                Self::of_server(link)?,
                text_of(&link.ask(&[b"CLUSTER", b"NODES"])?),
            ))
        })?;
        let others = nodes
            .lines()
            .filter(|line| line.contains(" connected") && !line.contains("myself"));
        let id = &cluster.shape.id;
        std::thread::scope(|scope| {
            let asking = Vec::from_iter(others.filter_map(|line| {
                let node = cluster.common.at(line.split([' ', '@']).nth(1)?);
                Some(scope.spawn(move || Self::of_node(&node, id)))
            }));
            for thread in asking {
                let asked_before = sample.calls.len();
                sample
                    .calls
                    .extend(thread.join().ok().flatten().unwrap_or_default().calls);
                // This is also so if the address has led to a node that was asked already.
                sample.is_partial |= sample.calls.len() == asked_before;
            }
        });
        Ok(sample)
    }

    /// `None` unless a node of the cluster with this id answers. From here, an advertised address may lead to any server.
    fn of_node(node: &Endpoint, cluster_id: &str) -> Option<Self> {
        let mut link = Link::open(node, NODE_TIMEOUT).ok()?;
        let found = field(&link.info("INFO quorate").ok()?, "cluster_id");
        (found == cluster_id && !found.is_empty()).then(|| Self::of_server(&mut link).ok())?
    }
}

fn is_write(spec: &Reply) -> bool {
    let Reply::Array(parts) = spec else { return false };
    matches!(parts.get(2), Some(Reply::Array(flags)) if flags.iter().any(|flag| text_of(flag) == "write"))
}
