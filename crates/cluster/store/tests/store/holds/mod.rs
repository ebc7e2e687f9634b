//! A shard's part in transactions over shards (rules C). The test is the coordinator.

mod holding;
mod prepared;
mod reading;

use super::scene;

#[allow(dead_code, reason = "the search for mutants plays them")]
pub(crate) const SCENES: [&[scene::Named]; 3] = [holding::SCENES, prepared::SCENES, reading::SCENES];
