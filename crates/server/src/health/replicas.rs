//! For the cluster's health report and `ctl`: finds the shards that lack a leader or replicas. A `Row` is one record of
//! a list of shards or stores. *Absent* stores are down or removed.

use std::collections::{BTreeMap, BTreeSet};

use super::capacity::Capacity;
use super::disks;
use super::phrases::{counted, subject};
use super::rows::{self, Fields as _, Row, down};

/// The number of a shard's voters that are on absent stores.
fn silent_voters(shard: &Row, absent: &BTreeSet<u64>) -> usize {
    (&shard.numbers("stores") - &shard.numbers("learners"))
        .intersection(absent)
        .count()
}

/// Whether the last reported leader can still be leading. The loss of a leader is never reported, so it must be
/// inferred.
pub fn has_leader(shard: &Row, absent: &BTreeSet<u64>) -> bool {
    shard
        .number("leader")
        .is_some_and(|leader| !absent.contains(&leader))
        && has_majority(shard, absent)
}

pub(super) fn has_majority(shard: &Row, absent: &BTreeSet<u64>) -> bool {
    2 * silent_voters(shard, absent) < (&shard.numbers("stores") - &shard.numbers("learners")).len()
}

/// How many replicas a shard has and how many are wanted, if it has too few. Those on absent stores do not count, nor do
/// lagging ones.
pub fn lack(shard: &Row, absent: &BTreeSet<u64>) -> Option<(u64, u64)> {
    let (has, wanted) = shard.number("replicas").zip(shard.number("replicas-wanted"))?;
    let has = has.saturating_sub((silent_voters(shard, absent) + rows::behind(shard, absent).len()) as u64);
    (has < wanted).then_some((has, wanted))
}

/// Counts the shards with too few replicas, in words: `8 shards have 2 of 3 replicas`.
fn lacking(shards: &[Row], absent: &BTreeSet<u64>) -> Option<String> {
    let mut lacking: BTreeMap<(u64, u64), Vec<&Row>> = BTreeMap::new();
    for shard in shards {
        if let Some(lack) = lack(shard, absent) {
            lacking.entry(lack).or_default().push(shard);
        }
    }
    let ((fewest, _), _) = lacking.first_key_value()?;
    if lacking.len() > 2 {
        let all = have(&Vec::from_iter(lacking.values().flatten().copied()));
        return Some(format!("{all} too few replicas, some only {fewest}"));
    }
    let told = lacking
        .iter()
        .map(|((has, wanted), shards)| format!("{} {has} of {wanted} replicas", have(shards)));
    Some(told.collect::<Vec<_>>().join(", "))
}

/// Formats a subject such as `8 shards and the controller have`.
fn have(shards: &[&Row]) -> String {
    let keyless = Vec::from_iter(shards.iter().filter_map(|row| rows::keyless_name(row)));
    let count = shards.len() - keyless.len();
    let mut names = Vec::from_iter((count > 0).then(|| counted(count, "shard", "shards")));
    let (coordinators, controller): (Vec<_>, Vec<_>) = keyless
        .into_iter()
        .partition(|name| name.ends_with("coordinator"));
    names.extend(controller.into_iter().map(str::to_owned));
    names.extend(match coordinators[..] {
        [] => None,
        [one] => Some(one.to_owned()),
        _ => Some(format!("{} coordinators", coordinators.len())),
    });
    let (last, verb) = (
        names.pop().unwrap_or_default(),
        if shards.len() == 1 { "has" } else { "have" },
    );
    if names.is_empty() {
        return format!("{last} {verb}");
    }
    format!("{} and {last} {verb}", names.join(", "))
}

/// The shortage of these shards, with the reason if it is known.
pub fn shortage(shards: &[Row], stores: &[Row], capacity: Option<&Capacity>) -> Option<String> {
    let absent = rows::absent(stores);
    let lacking = lacking(shards, &absent)?;
    let down = &down(stores);
    let are = |stores: &BTreeSet<u64>| subject("store", stores, "is", "are");
    let behind = BTreeSet::from_iter(shards.iter().flat_map(|shard| rows::behind(shard, &absent)));
    Some(if !down.is_empty() && *down == disks::hung(stores) {
        format!(
            "{lacking}: {}",
            subject("store", down, "has a disk that hangs", "have disks that hang")
        )
    } else if !down.is_empty() {
        format!("{lacking}: {} down", are(down))
    } else if !behind.is_empty() {
        format!(
            "{lacking}: {} behind or damaged; stop no other node",
            are(&behind)
        )
    } else if capacity.is_some_and(Capacity::are_too_few) {
        format!("{lacking}: there are too few stores (`quorate serve --join` adds one)")
    } else {
        lacking
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::rows::row;
    use super::*;

    #[test]
    fn shards_with_too_few_replicas_are_counted() {
        let shard = |replicas: u64, wanted: Option<u64>| {
            row(json!({"shard": 1, "replicas": replicas, "replicas-wanted": wanted}))
        };
        let none = BTreeSet::new();
        let fine = [shard(3, Some(3)), shard(1, None), row(json!({}))];
        assert_eq!(lacking(&fine, &none), None);
        let mut away = shard(3, Some(3));
        away.insert("stores".into(), json!([1, 2, 3, 4]));
        away.insert("learners".into(), json!([4]));
        let down = BTreeSet::from([3, 4]);
        assert_eq!(lacking(&[away], &down).unwrap(), "1 shard has 2 of 3 replicas");
        let some = [
            shard(2, Some(3)),
            shard(2, Some(3)),
            shard(1, Some(3)),
            shard(3, Some(3)),
        ];
        assert_eq!(
            lacking(&some, &none).unwrap(),
            "1 shard has 1 of 3 replicas, 2 shards have 2 of 3 replicas"
        );
        let all = [
            json!({"shard": 0}),
            json!({"shard": 1}),
            json!({"shard": 9, "key-space": "coordinator"}),
        ]
        .map(row);
        assert_eq!(
            have(&all.each_ref()),
            "1 shard, the controller and the coordinator have"
        );
        assert_eq!(have(&[&all[2]]), "the coordinator has");
        let further = row(json!({"shard": 10, "key-space": "coordinator1"}));
        assert_eq!(
            have(&[&all[2], &all[1], &further]),
            "1 shard and 2 coordinators have"
        );
    }
}
