//! Scripted tests of races that random runs rarely hit: Lua scripts, blocking commands, pub/sub, WATCH, expiry,
//! hibernation, long entries and held upgrades (rules X, W, E, V, T, Z, A and G).
//!
//! The rules are listed in `docs/internals/rules.md`.

/// A *scene* is a scripted test that takes a seed. Even seeds use database 0, odd seeds database 1.
type Play = fn(u64) -> Result<(), quorate_sim::Violation>;

/// Makes a test of each function, and lists them for the mutants.
macro_rules! scenes {
    ($($name:ident)*) => {
        pub(super) const SCENES: &[super::Play] = &[$($name),*];

        #[cfg(test)]
        mod tests {
            $(
                #[test]
                fn $name() {
                    for seed in 0..2 {
                        super::$name(seed).unwrap();
                    }
                }
            )*
        }
    };
}

mod applies;
mod caches;
mod conversion;
mod directed;
mod fields;
mod generated;
mod messages;
mod module_types;
mod ranks;
mod scene;
mod scripts;
mod sleep;
mod subscribers;
mod upgrades;
mod waits;
mod watches;

/// The entry point for mutation testing. Consecutive seeds cycle through all scenes.
#[allow(dead_code, reason = "the search for mutants calls it")]
pub(crate) fn run(seed: u64) -> Result<(), quorate_sim::Violation> {
    let scenes = [
        scripts::SCENES,
        waits::SCENES,
        messages::SCENES,
        watches::SCENES,
        caches::SCENES,
        subscribers::SCENES,
        fields::SCENES,
        sleep::SCENES,
        conversion::SCENES,
        ranks::SCENES,
        applies::SCENES,
        upgrades::SCENES,
        directed::SCENES,
        module_types::SCENES,
    ]
    .concat();
    let count = scenes.len() as u64;
    scenes[(seed % count) as usize](seed / count)
}
