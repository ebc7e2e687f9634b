//! The macro that lists a file's *scenes*: scripted tests of the simulator, each a function of a seed. The search for
//! mutants (deliberate bugs) includes this file too, and runs the scenes to see whether they notice each bug.

/// Makes a test of each function, and lists them in `SCENES`. With an even seed, nodes have several workers.
macro_rules! seeded_scenes {
    ($($scene:ident)+) => {
        #[allow(dead_code, reason = "the search for mutants runs them")]
        pub(crate) const SCENES: &[fn(u64) -> Result<(), quorate_sim::Violation>] = &[$($scene),+];

        #[cfg(test)]
        mod tests {
            $(#[test]
            fn $scene() {
                (1..=quorate_testing::effort(2, 8)).try_for_each(super::$scene).unwrap();
            })+
        }
    };
}
