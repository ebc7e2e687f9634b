//! A shard as a participant in two-phase commit (section C of `docs/internals/rules.md`). The tests play the
//! coordinator. They cover locks in memory (`holding`, `keys`), the prepared state (`prepared`), and reads
//! (`reading`).

mod holding;
mod keys;
mod prepared;
mod reading;

use super::scene;

#[allow(dead_code, reason = "the search for mutants plays them")]
pub(crate) const SCENES: [&[scene::Named]; 4] =
    [holding::SCENES, keys::SCENES, prepared::SCENES, reading::SCENES];
