//! Takes, verifies and restores backups. This crate is a client of the cluster; flags and results are left to the
//! executable. `docs/adr/0011-backup.md` says why backups work as they do.
//!
//! | file | what it does |
//! | --- | --- |
//! | `format` | writes and reads the frames of a file |
//! | `contents` | checks that records are a whole backup, and counts them |
//! | `reading` | verifies a file, and iterates over its parts |
//! | `cluster` | connects to the cluster and asks it |
//! | `views`, `walk` | open views of all shards, and read one after the other |
//! | `snapshot` | keeps the keys of one moment for an export |
//! | `take`, `restore` | make a file from a cluster, and the reverse |
//! | `ordered` | reads and restores the ordered key spaces |
//! | `partial` | restores some keys into a cluster that has others |
//! | `replayed` | makes a backup of some time from an archive |
//! | `users`, `functions` | read and restore the users, and the libraries of functions |
//! | `indexes` | restores only the search indexes |
//! | `destination` | where a backup is written until it is whole |
//! | `pace`, `report` | the rate limit and the progress bar; the summary at the end |

mod cluster;
mod contents;
mod destination;
mod format;
mod functions;
mod indexes;
mod ordered;
mod pace;
mod partial;
mod reading;
mod replayed;
mod report;
mod restore;
mod snapshot;
mod take;
#[cfg(test)]
mod tests;
mod users;
mod views;
mod walk;

pub use cluster::{Settings, connect};
pub use functions::restore_functions;
pub use indexes::restore_indexes;
pub use ordered::{OldKeys, OrderedRestore};
pub use partial::{restore_keys, restore_ordered};
pub use reading::{open, verify};
pub use replayed::{Replayed, check_newest_time, replay};
pub use report::Report;
pub use restore::{has_keys, restore_all};
pub use snapshot::snapshot;
pub use take::{Take, Taken, WithUsers, take};
pub use users::{Restored, USERS_ADVICE, restore_users};
