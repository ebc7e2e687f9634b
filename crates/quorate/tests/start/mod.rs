//! Starting a node on real processes: the first shards, disks that are not mounted, low limits, signals at any moment,
//! changed addresses, and ports or files that others could reach.

mod addresses;
mod exposure;
mod first_shards;
mod limits;
mod mounts;
mod signals;
mod warnings;
