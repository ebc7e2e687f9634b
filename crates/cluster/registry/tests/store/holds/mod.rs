//! A shard as a participant in two-phase commit (rules C). The tests play the coordinator.

mod holding;
mod keys;
mod prepared;
mod reading;

use super::scene;

#[allow(dead_code, reason = "the search for mutants plays them")]
pub(crate) const SCENES: [&[scene::Named]; 4] =
    [holding::SCENES, keys::SCENES, prepared::SCENES, reading::SCENES];
