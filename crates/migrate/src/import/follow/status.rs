//! The warning of `ctl status` that an `import --follow` into the cluster has not been finished (*cut over*). It is read
//! from the checkpoint that the import keeps in the cluster.

use super::checkpoint::{Checkpoint, Phase};
use super::target::watch;
use crate::cluster::{Cluster, Nodes};
use crate::failure::Failure;
use crate::item::now_ms;

/// A follower that has not written its checkpoint for this long counts as stopped. One that runs does so twice a second.
const SILENCE_MS_MAX: i64 = 15_000;

/// A warning, if a following import has begun in the cluster and has not been cut over.
///
/// # Errors
/// If the cluster does not answer, or the user may not read the import's checkpoint.
pub fn unfinished_import(nodes: &Nodes) -> Result<Option<String>, Failure> {
    let mut cluster = Cluster::connect(nodes)?;
    let sharded = cluster.shape.spread;
    let (stored, skew_ms) = cluster.retry(|link| watch(link, sharded))?;
    let checkpoint = stored.and_then(|value| serde_json::from_slice(&value).ok());
    Ok(checkpoint.and_then(|checkpoint| warning(&checkpoint, now_ms() + skew_ms)))
}

fn warning(checkpoint: &Checkpoint, now_ms: i64) -> Option<String> {
    let source = &checkpoint.source;
    let silent_ms = checkpoint.written_ms.map(|at_ms| now_ms - at_ms);
    match silent_ms.filter(|ms| *ms > SILENCE_MS_MAX) {
        // It has written no key, so nothing is left to finish.
        Some(_) if checkpoint.phase == Phase::Starting => None,
        Some(ms) => Some(format!(
            "the import of {source} stopped {} s ago without a cutover, so some keys do not expire; start it again",
            ms / 1000
        )),
        None => Some(format!(
            "the import of {source} has not been cut over; until then, clients must not write"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_import_counts_as_stopped_if_it_has_written_keys() {
        let at = |phase, now_ms| {
            let checkpoint = Checkpoint {
                phase,
                written_ms: Some(1000),
                ..Checkpoint::default()
            };
            warning(&checkpoint, now_ms).unwrap_or_default()
        };
        assert!(at(Phase::Following, 2000).contains("has not been cut over"));
        assert!(at(Phase::Following, 61_000).contains("stopped 60 s ago"));
        assert_eq!(at(Phase::Starting, 61_000), "");
    }
}
