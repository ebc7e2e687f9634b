//! Warns of keys that an import puts into databases which the cluster's clients cannot select.

use std::collections::BTreeSet;

use crate::cluster::Shape;
use crate::observer::Observer;

/// The databases of which the user has been warned.
#[derive(Default)]
pub(super) struct HiddenDatabases(BTreeSet<u64>);

impl HiddenDatabases {
    /// Takes the databases of some writes.
    pub(super) fn check(
        &mut self,
        databases: impl Iterator<Item = u64>,
        shape: &Shape,
        observer: &dyn Observer,
    ) {
        for database in databases.filter(|database| shape.is_cluster_mode && *database != 0) {
            if self.0.insert(database) {
                observer.note(&format!(
                    "warning: keys go into database {database}, which clients of a node in cluster mode cannot select; \
                     see --redis-mode, or --database and --into"
                ));
            }
        }
    }
}
