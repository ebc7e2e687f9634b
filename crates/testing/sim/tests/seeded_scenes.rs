//! The macro that lists a file's scripted tests. The search for mutants includes it too.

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
