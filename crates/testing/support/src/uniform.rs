//! Checks that random picks are spread evenly over their candidates.

use std::collections::BTreeMap;

/// Asserts that each pick is one of the candidates, and that Pearson's chi-squared statistic is at most six standard
/// deviations above its mean. Runs of equal picks fail that too. Seed the picks, so that the verdict is always the same.
///
/// # Panics
/// If that does not hold, or there are no picks.
#[track_caller]
pub fn assert_uniform(subject: &str, candidates: &[String], picks: &[String]) {
    assert!(!picks.is_empty(), "{subject}: no picks");
    let mut counts = BTreeMap::from_iter(candidates.iter().map(|candidate| (candidate, 0u32)));
    for pick in picks {
        let count = counts.get_mut(pick);
        *count.unwrap_or_else(|| panic!("{subject}: {pick:?} is no candidate")) += 1;
    }
    let (expected, freedom) = (
        picks.len() as f64 / counts.len() as f64,
        counts.len() as f64 - 1.0,
    );
    let squares = counts
        .values()
        .map(|count| (f64::from(*count) - expected).powi(2));
    let (statistic, bound) = (
        squares.sum::<f64>() / expected,
        freedom + 6.0 * (2.0 * freedom).sqrt(),
    );
    assert!(
        statistic <= bound,
        "{subject}: chi-squared is {statistic:.0}, above {bound:.0}; candidates were picked {:?} to {:?} times, not {expected:.1}",
        counts.values().min(),
        counts.values().max()
    );
}
