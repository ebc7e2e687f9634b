//! The settings of a node.
//!
//! `settings.rs` declares them. The order of precedence is: flags, environment variables (`QUORATE_*`), one TOML file,
//! defaults. clap merges the first two into one [`ConfigLayer`], and the file is read into another.
//! [`ServerConfig::load`] overlays them, fills in the defaults and validates the values. Nothing is opened or bound
//! here.
//!
//! `declare` has the macro for the declarations, `values` and `forms` the types of values and their TOML syntax, and
//! `file` reads the file. `resolve` and `security` combine settings that depend on each other, `ignored` warns of those
//! without effect, `store` makes the store's options, and `page` tests the manual.

use std::hash::Hasher as _;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use quorate_storage::{ClusterId, StoreId};
use siphasher::sip128::{Hasher128 as _, SipHasher24};

mod declare;
mod file;
mod forms;
mod ignored;
#[cfg(test)]
mod page;
mod resolve;
mod security;
mod settings;
mod store;
mod values;

pub use security::Security;
pub use settings::{ConfigLayer, Settings};
pub use values::{
    ByteSize, HostPort, HostPorts, LabelList, LogFormat, LogSync, Member, Members, PipelineOrder, RedisMode,
    RoleList,
};

/// The initial members of a cluster, which all of them are given as flags.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bootstrap {
    /// Sorted by id; distinct.
    pub members: Vec<Member>,
    /// Distinguishes clusters; not a secret.
    pub token: String,
    /// Shards of the new cluster; part of the cluster's id.
    pub shards: u32,
    /// Replicas of each shard, limited by the number of members. Part of the cluster's id if there are more members
    /// than replicas.
    pub replicas: u32,
}

/// How the shards of a new cluster begin. Its members must agree on that, because each writes the first state by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FirstShards {
    /// Each has its share of the slots, as in all clusters of 0.1.5 and earlier.
    Separate,
    /// They are merged into one, which the scheduler splits when that helps.
    Merged,
}

impl FirstShards {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Separate => Self::Merged,
            Self::Merged => Self::Separate,
        }
    }
}

impl Bootstrap {
    /// How the shards of `cluster` began, if these flags can have formed it. The node's other settings have no say: they
    /// may have changed since.
    pub(crate) fn first_shards_of(&self, cluster: ClusterId) -> Option<FirstShards> {
        let mut both = [FirstShards::Separate, FirstShards::Merged].into_iter();
        both.find(|first| self.cluster_id(*first) == cluster)
    }

    /// The cluster's id. All members with the same flags compute the same id.
    ///
    /// The id covers the token, the store ids, the number of shards, how they begin and, if there are more members than
    /// replicas, the number of replicas. Members must agree on all of these. It does not cover addresses, because members
    /// may know each other by different names, and a cluster that moves to other ports stays the same cluster.
    pub(crate) fn cluster_id(&self, first: FirstShards) -> ClusterId {
        // Keys and layout are part of the meaning of existing data directories: never change them.
        let mut hasher = SipHasher24::new_with_keys(0x7175_6f72_6174_6521, 0x636c_7573_7465_7249);
        hasher.write(&(self.token.len() as u64).to_le_bytes());
        hasher.write(self.token.as_bytes());
        hasher.write(&self.shards.to_le_bytes());
        hasher.write(&u32::from(first == FirstShards::Merged).to_le_bytes());
        for member in &self.members {
            hasher.write(&member.store.to_le_bytes());
        }
        if (self.replicas as usize) < self.members.len() {
            hasher.write(&u64::from(self.replicas).to_le_bytes());
        }
        ClusterId(hasher.finish128().as_u128())
    }
}

/// Where a key space is served by gRPC.
#[derive(Clone, PartialEq, Debug)]
pub struct GrpcPort {
    /// The key space. For those of TiKV, it is the one whose regions the placement driver (PD) calls report on this port.
    pub space: quorate_proto::KeySpace,
    /// The address that is bound.
    pub listen: SocketAddr,
    /// The address that is advertised to clients.
    pub advertised: HostPort,
}

/// Where clients with Sentinel settings are served.
#[derive(Clone, PartialEq, Debug)]
pub struct SentinelPort {
    /// The address that is bound.
    pub listen: SocketAddr,
    /// The address that is advertised to clients.
    pub advertised: HostPort,
}

/// The validated configuration: everything that a node needs before it opens its data directory.
///
/// The fields here are derived from several settings. All other settings are in [`Settings`], and can be read directly,
/// as in `config.tick_ms`.
#[derive(Clone, PartialEq, Debug)]
pub struct ServerConfig {
    /// Data directory.
    pub data: PathBuf,
    /// This store's id; `None` takes it from the data directory. With `bootstrap` it is always set, and is one of the
    /// members.
    pub store_id: Option<StoreId>,
    /// How to form the cluster with others if the data directory is empty.
    pub bootstrap: Option<Bootstrap>,
    /// The nodes to join if the data directory is empty; never with `bootstrap`. With neither, an empty directory becomes
    /// a cluster of one store.
    pub join: Vec<HostPort>,
    /// The labels that this store reports to the controller, such as its zone.
    pub labels: quorate_proto::Labels,
    /// The address that is advertised to clients (MOVED, CLUSTER SLOTS).
    pub advertise_listen: HostPort,
    /// The address that is advertised to other nodes.
    pub advertise_peer: HostPort,
    /// The HTTP address that is advertised to tools.
    pub advertise_http: HostPort,
    /// Which of the three advertised addresses fell back to the machine's host name. That is allowed only for a node
    /// without peers.
    pub guessed: Vec<&'static str>,
    /// The ports for gRPC, if any.
    pub grpc: Vec<GrpcPort>,
    /// The Sentinel port, if any.
    pub sentinel: Option<SentinelPort>,
    /// The keys that were set explicitly.
    given: Vec<&'static str>,
    /// Certificates and passwords.
    pub security: Security,
    /// The settings that are used as they are.
    pub settings: Settings,
}

impl Deref for ServerConfig {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        &self.settings
    }
}

/// Why a configuration cannot be used. One line, naming the value and what would be right.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {source}", path = path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The file is not TOML, has an unknown key, or has a value of the wrong type.
    #[error("configuration file {path}, line {line}: {reason}", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Counted from 1.
        line: usize,
        /// What is wrong.
        reason: String,
    },
    /// A value or file that may contain a secret cannot be used. The message does not quote it.
    #[error("{0}")]
    Unusable(String),
    /// A value is missing that has no default.
    #[error("{what} is missing: {cure}")]
    Missing {
        /// What is missing.
        what: &'static str,
        /// How to give it.
        cure: &'static str,
    },
    /// A value is out of range, or does not fit another.
    #[error("{name} is {value}, but {rule}")]
    Invalid {
        /// The key; the flag is the same with dashes.
        name: &'static str,
        /// The value as it was given.
        value: String,
        /// What would be right.
        rule: String,
    },
}

fn invalid(name: &'static str, value: impl ToString, rule: &str) -> ConfigError {
    ConfigError::Invalid {
        name,
        value: value.to_string(),
        rule: rule.to_owned(),
    }
}

/// Refuses a data directory such as `~/db`, unless a directory with that literal name exists. Only a shell expands `~`.
pub fn check_tilde(data: &Path) -> Result<(), ConfigError> {
    if !data.starts_with("~") || data.exists() {
        return Ok(());
    }
    let rule = "only a shell replaces ~ by the home directory: write the whole path";
    Err(invalid("data", data.display(), rule))
}

impl ServerConfig {
    /// Overlays flags and environment (`layer`) on the file, if there is one, and on the defaults.
    pub fn load(layer: ConfigLayer, file: Option<&Path>) -> Result<Self, ConfigError> {
        let below = file.map(ConfigLayer::from_file).transpose()?.unwrap_or_default();
        Self::resolve(layer.over(below))
    }

    /// How the shards begin if this node founds a cluster, and no other member has done so yet. They are merged where the
    /// scheduler would merge them, and can split them again.
    ///
    /// The number of workers has no say. Its default depends on the machine, so the members would disagree.
    pub(crate) fn first_shards(&self) -> FirstShards {
        let members = self
            .bootstrap
            .as_ref()
            .map_or(1, |bootstrap| bootstrap.members.len());
        let is_fully_replicated = members <= self.replicas as usize && self.roles.store;
        let adapts = self.schedule && self.split_by_load && self.split_bytes > 0 && self.merge_after_s > 0;
        if is_fully_replicated && adapts && !self.is_given("shards") && self.redis_mode != RedisMode::Cluster
        {
            FirstShards::Merged
        } else {
            FirstShards::Separate
        }
    }

    /// Lists each key with its effective value in flag syntax, if it has one. Secrets are hidden. `layer` is what this
    /// configuration was resolved from.
    #[must_use]
    pub fn in_force(&self, layer: &ConfigLayer) -> Vec<(&'static str, Option<String>)> {
        let mut values = layer.values();
        for (key, value) in &mut values {
            *value = Some(match *key {
                "advertise_listen" => self.advertise_listen.to_string(),
                "advertise_peer" => self.advertise_peer.to_string(),
                "advertise_http" => self.advertise_http.to_string(),
                "join" if !self.join.is_empty() => HostPorts(self.join.clone()).to_string(),
                _ => continue,
            });
        }
        values
    }
}
