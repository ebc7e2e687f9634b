//! The settings of a node.
//!
//! `settings.rs` declares them. Flags come before environment variables (`QUORATE_*`), these before one TOML file, that before
//! the defaults. clap merges the first two into one [`ConfigLayer`], the file is read into another, and
//! [`ServerConfig::resolve`] lays them over each other, fills in the defaults and checks the values. Nothing is opened or bound
//! here.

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

/// The first membership, agreed among its members by flags.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bootstrap {
    /// Sorted by id; distinct.
    pub members: Vec<Member>,
    /// Distinguishes clusters; not a secret.
    pub token: String,
    /// Shards of the new cluster; part of the cluster's id.
    pub shards: u32,
    /// Replicas of each shard, if there are as many members; part of the cluster's id if there are more.
    pub replicas: u32,
}

impl Bootstrap {
    /// The cluster's id, the same on every member that was told the same.
    ///
    /// The token, the store ids, the number of shards and, if it leaves a choice, that of replicas count, the addresses
    /// do not: the members must agree on who they are, on how the key space is cut and on who holds what, but may know
    /// each other by different names, and a cluster that moves to other ports stays the same cluster.
    pub fn cluster_id(&self) -> ClusterId {
        // Keys and layout are part of the meaning of existing data directories: never change them.
        let mut hasher = SipHasher24::new_with_keys(0x7175_6f72_6174_6521, 0x636c_7573_7465_7249);
        hasher.write(&(self.token.len() as u64).to_le_bytes());
        hasher.write(self.token.as_bytes());
        hasher.write(&u64::from(self.shards).to_le_bytes());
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
    /// The key space whose regions the scheduler's calls tell there.
    pub space: quorate_proto::KeySpace,
    /// The address that is bound.
    pub listen: SocketAddr,
    /// The address that clients are told.
    pub advertised: HostPort,
}

/// Everything that a node needs to know before it opens its data directory. Checked: every value is in its range.
///
/// The fields are what several settings say together; the others are in [`Settings`], and are read as `config.tick_ms`.
#[derive(Clone, PartialEq, Debug)]
pub struct ServerConfig {
    /// Data directory.
    pub data: PathBuf,
    /// This store's id; `None`: the data directory says. Always present with `bootstrap`, and then a member.
    pub store_id: Option<StoreId>,
    /// How to form the cluster with others if the data directory is empty.
    pub bootstrap: Option<Bootstrap>,
    /// The nodes to join if the data directory is empty; never with `bootstrap`. With neither, an empty directory becomes
    /// a cluster of one store.
    pub join: Vec<HostPort>,
    /// What the controller is told of this store, such as its zone.
    pub labels: quorate_proto::Labels,
    /// The address that clients are told (MOVED, CLUSTER SLOTS).
    pub advertise_listen: HostPort,
    /// The address that other nodes are told.
    pub advertise_peer: HostPort,
    /// The address that tools are told.
    pub advertise_http: HostPort,
    /// Which of the three have the name of this machine because nothing better was given: good for a node alone.
    pub guessed: Vec<&'static str>,
    /// The ports for gRPC, if any.
    pub grpc: Vec<GrpcPort>,
    /// The keys that were not left to their defaults.
    given: Vec<&'static str>,
    /// Certificates and passwords.
    pub security: Security,
    /// The settings that stand for themselves.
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
    /// The file is not TOML, has a key that does not exist, or a value of a wrong kind.
    #[error("configuration file {path}, line {line}: {reason}", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Counted from 1.
        line: usize,
        /// What is wrong.
        reason: String,
    },
    /// A value that may hold a secret, or a file of one, cannot be used. It is not quoted.
    #[error("{0}")]
    Unusable(String),
    /// A value is missing that has no default.
    #[error("{what} is missing: {cure}")]
    Missing {
        /// What.
        what: &'static str,
        /// How to give it.
        cure: &'static str,
    },
    /// A value is out of range, or does not fit another.
    #[error("{name} is {value}, but {rule}")]
    Invalid {
        /// The key; the flag is the same with dashes.
        name: &'static str,
        /// As given.
        value: String,
        /// What would be right.
        rule: String,
    },
}

/// Refuses a data directory such as `~/db`, unless there is a directory of just that name. Only a shell knows what `~` means.
pub fn check_tilde(data: &Path) -> Result<(), ConfigError> {
    if !data.starts_with("~") || data.exists() {
        return Ok(());
    }
    Err(ConfigError::Invalid {
        name: "data",
        value: data.display().to_string(),
        rule: "only a shell replaces ~ by the home directory: write the whole path".to_owned(),
    })
}

impl ServerConfig {
    /// Flags and environment over the file, if there is one, over the defaults.
    pub fn load(layer: ConfigLayer, file: Option<&Path>) -> Result<Self, ConfigError> {
        let below = file.map(ConfigLayer::from_file).transpose()?.unwrap_or_default();
        Self::resolve(layer.over(below))
    }

    /// Each key with its value as a flag would give it, if it has one. Secrets are hidden. `layer` is what this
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
