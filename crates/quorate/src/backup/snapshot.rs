//! Spools a point-in-time snapshot to a temporary file for `export --snapshot`. The export cannot read the views
//! directly, because it could not retract what it has sent if one were lost.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};

use quorate_migrate::Page;
use quorate_model_redis::backup;

use super::block_on;
use super::cluster::Cluster;
use super::pace::Pace;
use super::walk::{Step, Timing, Walk};
use crate::cli::Failure;
use crate::kv::Target;

/// Reads all databases into a file without a name, and returns its pages.
pub(crate) fn snapshot(target: &Target) -> Result<impl Iterator<Item = Page> + use<>, Failure> {
    let (mut file, lengths) = block_on(spool(target))?;
    Ok(lengths.into_iter().map(move |length| {
        let mut page = vec![0; length];
        file.read_exact(&mut page)
            .map_err(|error| failed(error).message)?;
        backup::decode(&page.into())
    }))
}

async fn spool(target: &Target) -> Result<(File, Vec<usize>), Failure> {
    let cluster = Cluster::connect(target).await?;
    let (mut file, mut lengths) = (tempfile::tempfile().map_err(failed)?, Vec::new());
    let mut walk = Walk::new(&cluster, Pace::new("snapshot", None), Timing::OneMoment, 0);
    while let Some(step) = walk.next().await? {
        match step {
            Step::Page(page) => {
                file.write_all(&page).map_err(failed)?;
                lengths.push(page.len());
            }
            Step::Lost => (file, lengths) = (tempfile::tempfile().map_err(failed)?, Vec::new()),
            Step::Shard(_) | Step::Final => {}
        }
    }
    file.rewind().map_err(failed)?;
    Ok((file, lengths))
}

fn failed(error: io::Error) -> Failure {
    Failure::new(format!("cannot keep the snapshot in TMPDIR: {error}"))
}
