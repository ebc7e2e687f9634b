//! A shard's part in transactions over shards (rules C), and its jobs (rules J). The test is the coordinator.

/// Makes a test of each function, and lists them for the mutants.
macro_rules! scenes {
    ($($name:ident)*) => {
        pub(super) const SCENES: &[super::Named] = &[$((stringify!($name), $name)),*];

        #[cfg(test)]
        mod tests {
            $(
                #[test]
                fn $name() {
                    super::$name(&mut super::Scene::new());
                }
            )*
        }
    };
}

mod holding;
mod jobs;
mod prepared;
mod reading;
mod scene;
mod shortcut;

type Named = (&'static str, fn(&mut scene::Scene));

/// Plays one scene after the other as the seed grows. The error is the claim of the scene.
#[allow(dead_code, reason = "the search for mutants calls it")]
pub(crate) fn run(seed: u64) -> Result<(), String> {
    let scenes = [
        holding::SCENES,
        prepared::SCENES,
        reading::SCENES,
        jobs::SCENES,
        shortcut::SCENES,
    ]
    .concat();
    let (name, play) = scenes[seed as usize % scenes.len()];
    std::panic::catch_unwind(|| play(&mut scene::Scene::new())).map_err(|_| name.replace('_', " "))
}
