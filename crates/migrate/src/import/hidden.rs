//! Keeps an import from putting keys into databases that the cluster's clients cannot select.

use crate::cluster::Shape;
use crate::failure::Failure;
use crate::plan::Choices;

/// Takes the databases of some writes. One that the user has chosen is accepted.
pub(super) fn check(
    mut databases: impl Iterator<Item = u64>,
    shape: &Shape,
    choices: &Choices,
) -> Result<(), Failure> {
    if !shape.is_cluster_mode || choices.database.is_some() {
        return Ok(());
    }
    databases.find(|database| *database != 0).map_or(Ok(()), |database| {
        Err(Failure::new(format!(
            "the source has keys in database {database}, and clients of a node in cluster mode can select only database 0; \
             give the nodes another --redis-mode, or choose a database with --database and --into"
        )))
    })
}
