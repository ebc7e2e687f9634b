//! Races of scripts, waits, messages, watches, deadlines, sleep and long entries that random runs seldom meet (rules X, W, E, V, T, Z and A),
//! and generated scripts.

/// A scene takes a seed. An even one plays in database 0, an odd one in database 1.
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
mod fields;
mod generated;
mod messages;
mod ranks;
mod scene;
mod scripts;
mod sleep;
mod subscribers;
mod waits;
mod watches;

/// Plays one scene after the other as the seed grows.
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
    ]
    .concat();
    let count = scenes.len() as u64;
    scenes[(seed % count) as usize](seed / count)
}
