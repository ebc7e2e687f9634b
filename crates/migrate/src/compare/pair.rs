//! Compares chosen keys of the cluster with those of a Redis whose writers have stopped. `import --follow`
//! does this at its end, for the keys whose replay may not have been exact. A key is compared by its
//! *fingerprint*: its type, length, expiry time and a digest of its value.

use bytes::Bytes;
use quorate_client::Endpoint;

use super::side::Side;
use super::{BATCH_KEYS, Finding, mismatch};
use crate::cluster::{Cluster, Nodes};
use crate::failure::Failure;
use crate::remote::Remote;

/// The cluster, and the other side.
pub(crate) struct Pair([Side; 2]);

impl Pair {
    pub(crate) fn open(nodes: &Nodes, other: &Endpoint) -> Result<Self, Failure> {
        let open = |remote| Side::new(remote, other, nodes.retry_for);
        Ok(Self([
            open(Remote::Quorate(Cluster::connect(nodes)?))?,
            open(Remote::open(other, nodes.retry_for)?)?,
        ]))
    }

    /// The keys among these that differ. `databases` are the cluster's and the other side's.
    pub(crate) fn differences(
        &mut self,
        databases: [u64; 2],
        keys: &[Bytes],
    ) -> Result<Vec<Finding>, Failure> {
        // A key may expire between its reads on the two sides, which a second look reveals.
        let first = self.look(databases, keys)?;
        self.look(
            databases,
            &Vec::from_iter(first.into_iter().map(|finding| finding.key)),
        )
    }

    /// The other side's replies to DUMP; `None` for a key that it lacks.
    pub(crate) fn dumps_of_other(
        &mut self,
        database: u64,
        keys: &[Bytes],
    ) -> Result<Vec<Option<Bytes>>, Failure> {
        self.0[1].dumps(database, keys)
    }

    fn look(&mut self, databases: [u64; 2], keys: &[Bytes]) -> Result<Vec<Finding>, Failure> {
        let mut findings = Vec::new();
        for keys in keys.chunks(BATCH_KEYS) {
            let ours = self.0[0].fingerprints(databases[0], keys)?;
            let theirs = self.0[1].fingerprints(databases[1], keys)?;
            for (key, (ours, theirs)) in keys.iter().zip(ours.into_iter().zip(theirs)) {
                findings.extend(mismatch(&ours, &theirs).map(|mismatch| Finding {
                    database: databases[0],
                    key: key.clone(),
                    mismatch,
                    sides: [ours, theirs],
                }));
            }
        }
        Ok(findings)
    }
}
