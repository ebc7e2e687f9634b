//! Spools a point-in-time snapshot to a temporary file for `export`. The export cannot read the *views* (the snapshots
//! that the nodes keep open) directly: if one were lost, it could not retract what it has sent.

use std::io::{self, Read as _, Seek as _, Write as _};

use quorate_migrate::{Cause, Failure, Snapshot, UserData};
use quorate_model_redis::backup;

use super::cluster::{Cluster, Settings, block_on};
use super::pace::Pace;
use super::walk::{Step, Timing, Walk};
use super::{functions, ordered};

/// Reads all databases into a file without a name. If the export `is_whole`, it warns of the key spaces that Redis
/// cannot hold.
///
/// # Errors
/// If the cluster cannot be read at one moment, or TMPDIR is full.
pub fn snapshot(settings: &Settings, is_whole: bool) -> Result<Snapshot, Failure> {
    block_on(spool(settings, is_whole)).map_err(|mut failure| {
        if failure.cause == Cause::Forbidden {
            failure.message += "; an export reads a snapshot, for which the user needs %R~* +quorate|backup";
        }
        failure
    })
}

async fn spool(settings: &Settings, is_whole: bool) -> Result<Snapshot, Failure> {
    let cluster = Cluster::connect(settings).await?;
    let functions = functions::dump(&cluster).await?;
    if is_whole {
        warn_of_ordered_keys(&cluster).await;
    }
    let (mut file, mut lengths) = (tempfile::tempfile().map_err(failed)?, Vec::new());
    let mut indexes = Vec::new();
    let mut walk = Walk::new(&cluster, Pace::new("snapshot", None), Timing::OneMoment, 0);
    while let Some(step) = walk.next().await? {
        match step {
            Step::Page(page) => {
                file.write_all(&page).map_err(failed)?;
                lengths.push(page.len());
            }
            Step::Index(index) => indexes.push(index),
            Step::Lost => {
                (file, lengths, indexes) = (tempfile::tempfile().map_err(failed)?, Vec::new(), Vec::new())
            }
            Step::Shard(_) | Step::Final => {}
        }
    }
    file.rewind().map_err(failed)?;
    let pages = lengths.into_iter().map(move |length| {
        let mut page = vec![0; length];
        file.read_exact(&mut page)
            .map_err(|error| failed(error).message)?;
        backup::decode(&page.into())
    });
    Ok(Snapshot {
        pages: Box::new(pages),
        keys: walk.contents.databases,
        functions,
        indexes,
        user_data: UserData {
            is_of_import: walk.contents.has_import,
        },
    })
}

async fn warn_of_ordered_keys(cluster: &Cluster) {
    let warn = |what: String| {
        (cluster.note)(&format!(
            "warning: {what} is not exported, as Redis has no ordered keys; `quorate backup` includes it"
        ));
    };
    match ordered::occupied(cluster).await {
        Ok(spaces) => spaces
            .iter()
            .for_each(|space| warn(format!("the key space {space}"))),
        // Redis's keys can be read without those shards.
        Err(failure) => warn(format!(
            "a key space that could not be read ({})",
            failure.message
        )),
    }
}

fn failed(error: io::Error) -> Failure {
    Failure::new(format!("cannot keep the snapshot in TMPDIR: {error}"))
}
