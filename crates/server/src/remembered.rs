//! The settings that a node remembers across restarts, in `DIR/SETTINGS` (ADR 15).
//!
//! Codes such as L2 name rules in `docs/internals/rules.md`.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use quorate_storage::disk::whole_file;
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::config::{RedisMode, ServerConfig};
use crate::data_dir::DataDirError;

const FILE: &str = "SETTINGS";

/// How a node numbers the databases (whether 0 or, in `single` mode, 15 selects the sharded one) if it is given no
/// `redis_mode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Inherited {
    /// Not known yet: the node adopts the numbering of the first peer that it meets.
    Pending,
    Proxy,
    Single,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Remembered {
    pub(crate) numbering: Inherited,
    /// How long the previous process refused to vote after hearing from a leader, which that leader's lease relies on
    /// (L2).
    pub(crate) promise_ms: u64,
    /// Whether the node has founded its cluster without `--shards`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) automatic_first_borders: bool,
    /// A cluster version that the store is known to have reached, so that its engine need not be opened to find out.
    #[serde(default)]
    pub(crate) cluster_version_min: u16,
}

impl Remembered {
    /// The defaults of the releases that did not write the file.
    const WITHOUT_FILE: Self = Self {
        numbering: Inherited::Proxy,
        promise_ms: 500,
        automatic_first_borders: false,
        cluster_version_min: 0,
    };

    pub(crate) fn new(config: &ServerConfig, numbering: Inherited, automatic_first_borders: bool) -> Self {
        let timeout_ms = u64::from(config.tick_ms) * u64::from(config.election_ticks);
        Self {
            numbering,
            promise_ms: if config.leases { timeout_ms } else { 0 },
            automatic_first_borders,
            cluster_version_min: 0,
        }
    }

    pub(crate) fn read(dir: &Path) -> Result<Self, DataDirError> {
        let path = dir.join(FILE);
        match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| DataDirError::Damaged {
                path,
                reason: format!("{error}; remove it, and give the node the --redis-mode of the others"),
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::WITHOUT_FILE),
            Err(source) => Err(DataDirError::Io { path, source }),
        }
    }

    /// Writes the file only if its contents change, so that a node can start on a full disk.
    pub(crate) fn write(self, dir: &Path) -> Result<(), DataDirError> {
        if Self::read(dir)? == self {
            return Ok(());
        }
        let path = dir.join(FILE);
        whole_file::replace(&path, format!("{}\n", serde_json::json!(self)).as_bytes())
            .map_err(|source| DataDirError::Io { path, source })
    }

    /// Continues from the previous process, which ended before `locked_us`. Adopts its numbering unless a mode is
    /// given, and waits until leases that relied on it have expired.
    pub(crate) fn resume(config: &mut ServerConfig, locked_us: u64) -> Result<Self, DataDirError> {
        let before = Self::read(&config.data)?;
        let numbering = match (before.numbering, config.redis_mode) {
            (numbering, _) if !config.is_given("redis_mode") => numbering,
            (Inherited::Single, RedisMode::Single) => Inherited::Single,
            _ => Inherited::Proxy,
        };
        if numbering == Inherited::Single {
            tracing::info!("redis_mode is single, as this node has learned from its cluster");
            config.settings.redis_mode = RedisMode::Single;
        }
        let now = Self {
            cluster_version_min: before.cluster_version_min,
            ..Self::new(config, numbering, before.automatic_first_borders)
        };
        if now.promise_ms < before.promise_ms {
            // The store itself refuses votes only for its current, shorter election timeout (L6).
            tracing::info!(
                ms = before.promise_ms,
                "waiting until leases under the earlier timing have ended"
            );
            let passed = Duration::from_micros(clock::mono_us().saturating_sub(locked_us));
            std::thread::sleep(Duration::from_millis(before.promise_ms).saturating_sub(passed));
        }
        now.write(&config.data)?;
        Ok(now)
    }
}
