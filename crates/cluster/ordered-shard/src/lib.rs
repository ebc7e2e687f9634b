//! Runs the data model of TiKV's key spaces, `raw` and `txn`, in the store.
//!
//! `quorate-model-ordered` has the calls as functions on rows. This crate implements the store's
//! [traits](quorate_store::plugin) with them, and adds what transactions need beyond one shard's rows:
//!
//! | file | trait | what it does |
//! | --- | --- | --- |
//! | `data_model` | `DataModel` | applies and reads |
//! | `one_phase` | `Leader` | commits a transaction of one shard in one phase |
//! | `timestamps` | `Service` | fetches timestamps for many clients in one round trip |
//! | `collector` | `Service` | removes versions that are older than the safe point |
//! | [`offline`] | | reads the shards of a replayed archive |

mod collector;
mod data_model;
pub mod offline;
mod one_phase;
mod timestamps;

pub use data_model::Ordered;
use quorate_store::plugin::Services;

/// The services that its transactions need.
pub const SERVICES: Services = || {
    vec![
        Box::<timestamps::Timestamps>::default(),
        Box::<collector::Collector>::default(),
    ]
};
