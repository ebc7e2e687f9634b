//! Formats ids, counts and durations for the sentences of the health report and of `ctl`.

use std::collections::BTreeSet;

/// The most ids in a sentence.
const IDS_MAX: usize = 5;

/// `store 4`, `stores 4, 5`, `stores 1, 2, 3, 4, 5 and 20 more`.
pub fn named(noun: &str, ids: &BTreeSet<u64>) -> String {
    listed(noun, ids.iter().collect())
}

/// The same for anything that has a name.
pub fn listed(noun: &str, names: Vec<impl ToString>) -> String {
    let first = Vec::from_iter(names.iter().take(IDS_MAX).map(ToString::to_string)).join(", ");
    match names.len() {
        1 => format!("{noun} {first}"),
        ..=IDS_MAX => format!("{noun}s {first}"),
        all => format!("{noun}s {first} and {} more", all - IDS_MAX),
    }
}

/// As [`named`], with the verb for one or that for several.
pub fn subject(noun: &str, ids: &BTreeSet<u64>, one: &str, several: &str) -> String {
    format!(
        "{} {}",
        named(noun, ids),
        if ids.len() == 1 { one } else { several }
    )
}

/// `1 shard`, `8 shards`.
pub fn counted(count: usize, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// `12 s`, `3 min`, `5 h`, `2 days`.
pub fn time(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_have_few_ids_and_round_times() {
        assert_eq!(subject("store", &[4].into(), "is", "are"), "store 4 is");
        assert_eq!(subject("store", &[5, 4].into(), "is", "are"), "stores 4, 5 are");
        assert_eq!(
            named("shard", &(1..=1000).collect()),
            "shards 1, 2, 3, 4, 5 and 995 more"
        );
        let times = [999, 119_999, 120_000, 7_200_000, 259_200_000].map(time);
        assert_eq!(times, ["0 s", "119 s", "2 min", "2 h", "3 days"]);
    }
}
