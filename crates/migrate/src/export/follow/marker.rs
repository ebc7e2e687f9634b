//! The *marker*: a key that `export --follow` keeps on its target server. It says which export writes there, and which
//! *moment* (consistent snapshot of the cluster) the server holds. Its value is JSON, for operators to read.

use quorate_client::resp::Reply;
use serde::{Deserialize, Serialize};

use crate::audit::Audit;
use crate::link::{Link, LinkError};
use crate::remote::checked_reply;
use crate::session::CommitAttempt;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Marker {
    #[serde(flatten)]
    pub(super) state: State,
    /// The id of the cluster that is followed.
    pub(super) cluster: String,
    /// The random number of the export's directory.
    pub(super) export: u64,
    /// The id by which the cluster knows the export. `None` until it has registered.
    pub(super) feed: Option<u64>,
    /// The random number of the process that writes.
    pub(super) process: u64,
    /// Counts the transactions, so that a process can tell whether one without a reply has run.
    pub(super) sequence: u64,
    /// The slots that were copied to this master of a Redis Cluster.
    pub(super) slots: Vec<(u16, u16)>,
    /// Present until the replies of the last transaction with changes are known to hold no error.
    pub(super) receipt: Option<Receipt>,
    /// Whether the replies of some transaction since the copy began were lost for good.
    pub(super) is_unverified: bool,
    /// Whether the function libraries may be those of another moment, since they are changed outside the transactions.
    pub(super) is_changing_libraries: bool,
    pub(super) audit: Audit,
}

/// Where to learn whether a command has failed inside a transaction whose reply was lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Receipt {
    /// A Quorate cluster has kept the replies.
    Once(CommitAttempt),
    /// A Redis has counted the failure.
    CommandStats,
}

#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(super) enum State {
    /// The target has a part of a copy.
    #[default]
    Copying,
    /// The target holds the moment with this time and digest.
    Following { time_ms: u64, digest: u64 },
    /// A command has failed inside a transaction, or keys were evicted.
    Damaged,
}

impl Marker {
    /// Watches the marker and nothing else, and reads it.
    pub(super) fn watch(link: &mut Link, name: &str) -> Result<Option<Self>, LinkError> {
        link.push(&[b"UNWATCH"]);
        link.push(&[b"SELECT", b"0"]);
        link.push(&[b"WATCH", name.as_bytes()]);
        link.push(&[b"GET", name.as_bytes()]);
        for command in ["UNWATCH", "SELECT", "WATCH"] {
            checked_reply(link, command)?;
        }
        let Reply::Bulk(json) = checked_reply(link, "GET")? else {
            return Ok(None);
        };
        serde_json::from_slice(&json).map(Some).map_err(|error| {
            LinkError::permanent(format!("the key {name} of {} cannot be read: {error}", link.addr))
        })
    }

    /// Identifies the transaction that has written it.
    pub(super) fn version(&self) -> (u64, u64) {
        (self.process, self.sequence)
    }

    pub(super) fn json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a marker is valid JSON")
    }

    /// Why the server at `addr` may differ from its moment, although no error is known.
    pub(super) fn doubt(&self, addr: &str) -> Option<String> {
        let unverified = self
            .is_unverified
            .then(|| "the replies to a transaction were lost".to_owned());
        let Some(why) = self.audit.finding().or(unverified) else {
            return self.is_changing_libraries.then(|| {
                format!("{addr} may have other function libraries than the cluster; see FUNCTION LIST")
            });
        };
        Some(format!(
            "{addr} may differ from the cluster: {why}; see `quorate compare`"
        ))
    }
}

impl State {
    pub(super) fn time_ms(self) -> Option<u64> {
        match self {
            Self::Following { time_ms, .. } => Some(time_ms),
            Self::Copying | Self::Damaged => None,
        }
    }
}
