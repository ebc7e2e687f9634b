//! The verdict on a cluster's health. `ctl status`, `/v1/health`, the status page and the metrics all show this one.
//!
//! Nothing here does I/O. `ctl` fetches the [`Lists`] and [`NodeReport`]s with commands that every release has, and the
//! HTTP endpoint with typed calls.
//!
//! | module | duty |
//! | --- | --- |
//! | `facts` | what the verdict is made from |
//! | `cluster` | merges those facts |
//! | `verdict` | the rules |
//! | [`replicas`], `capacity`, `zones`, [`disks`], `copies`, `saturation`, `key_spaces` | the rules on one subject each |
//! | `document` | the verdict as JSON |
//! | [`rows`], [`phrases`] | read lists; write sentences |

pub mod disks;
pub mod phrases;
pub mod replicas;
pub mod rows;

mod capacity;
mod cluster;
mod copies;
mod document;
mod facts;
mod key_spaces;
mod saturation;
#[cfg(test)]
mod tests;
mod verdict;
mod zones;

pub use capacity::Capacity;
pub use cluster::{ClusterHealth, all_stores};
pub(crate) use copies::Copies;
pub use facts::{ControllerLists, KeySpaceLoad, Lists, NodeReport, Reports};
pub use saturation::{Saturation, WaitingClient};
pub use verdict::{Finding, HealthVerdict, Level};
pub use zones::zone_of;
