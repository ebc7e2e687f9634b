//! Tells the cluster that an `export --follow` has ended, so that nodes keep no more log entries for it, or that it has lost
//! its *target* (the Redis that it writes to). Also finds exports that have stopped advancing.
//!
//! The cluster knows an export by a random id. Its name, the target's URL, may be shared: two sites can each call their
//! standby `127.0.0.1:6379`.

use std::time::{Duration, Instant};

use quorate_proto::ArchiveReport;

use super::{Error, Upstream};
use crate::follow::{Cluster, Source as _};

/// An export that reports no later time for this long counts as stopped.
const SILENCE: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(250);

impl Upstream {
    /// Tells the cluster to keep no logs for this export. Returns whether it has known the export.
    pub fn forget(&self, id: u64) -> Result<bool, Error> {
        self.runtime.block_on(async {
            let cluster = Cluster::new(&self.client);
            let was_known = cluster.forget_id(id).await?;
            if was_known {
                // An export that still runs may have had a report on its way. It sends none after it was forgotten.
                tokio::time::sleep(POLL).await;
                cluster.forget_id(id).await?;
            }
            Ok(was_known)
        })
    }

    /// The ids of the exports with this name that do not advance. It takes a few seconds if there is one.
    pub fn silent_exports(&self, name: &str) -> Result<Vec<u64>, Error> {
        self.runtime.block_on(async {
            let (cluster, begun) = (Cluster::new(&self.client), Instant::now());
            let mut silent = cluster.tracked().await?;
            silent.retain(|known| known.destination == name);
            while !silent.is_empty() && begun.elapsed() < SILENCE {
                tokio::time::sleep(POLL).await;
                let now = cluster.tracked().await?;
                silent.retain(|known| now.contains(known));
            }
            Ok(silent.iter().map(|known| known.id).collect())
        })
    }

    /// Tells the cluster that the target of this export cannot take over, unless the export was detached.
    pub fn report_loss(&self, id: u64, name: String) -> Result<(), Error> {
        self.runtime.block_on(async {
            let cluster = Cluster::new(&self.client);
            if cluster.tracks(id).await? {
                let without_times = ArchiveReport {
                    id,
                    destination: name.into(),
                    ..ArchiveReport::default()
                };
                cluster.report(without_times).await?;
            }
            Ok(())
        })
    }
}
