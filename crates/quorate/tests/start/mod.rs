//! Starting a node on real processes: disks that are not mounted, low limits, signals at any moment, and changed
//! addresses.

mod addresses;
mod limits;
mod mounts;
mod signals;
mod warnings;
