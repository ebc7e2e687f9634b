//! For the cluster's health report and `ctl`: describes disks that are slow or hang. A `Row` is one store's record
//! in a list.
//!
//! Stores report these figures to each other, so they come from the list of the node that is asked, and not from the
//! controller.

use std::collections::BTreeSet;

use super::phrases::{subject, time};
use super::rows::{Fields as _, Row, absent, hangs, ids};

/// The fields that `QUORATE STORES` has for a store whose disk is slow or hangs.
const FIELDS: [&str; 5] = ["slow", "sync-us", "peers-sync-us", "recovers-in-ms", "hung-ms"];

/// Copies those fields from a node's list of the stores into the controller's.
pub fn add_figures(registered: &mut [Row], of_node: &[Row]) {
    for store in registered {
        if let Some(known) = of_node.iter().find(|row| row.get("store") == store.get("store")) {
            let figures = known.iter().filter(|(name, _)| FIELDS.contains(&name.as_str()));
            store.extend(figures.map(|(name, value)| (name.clone(), value.clone())));
        }
    }
}

/// The stores whose disks hang, except removed ones.
pub fn hung(stores: &[Row]) -> BTreeSet<u64> {
    ids(stores, "store", |row| {
        hangs(row) && row.text("service") != "removed"
    })
}

/// The state of a store's disk, if it is slow or hangs.
pub fn state(store: &Row) -> Option<&'static str> {
    match store.number("slow") {
        _ if hangs(store) => Some("disk HANGS"),
        Some(1) => Some("disk slow"),
        _ => None,
    }
}

/// The state of a slow or hung disk, with the times of its syncs.
pub fn state_with_figures(store: &Row) -> Option<String> {
    let state = state(store)?;
    Some(figures(store).map_or(state.to_owned(), |figures| format!("{state} ({figures})")))
}

/// The lines about all disks that hang or are slow.
pub fn notes(stores: &[Row]) -> Vec<String> {
    let slow = &ids(stores, "store", |store| store.number("slow") == Some(1)) - &absent(stores);
    Vec::from_iter(hanging(stores).into_iter().chain(slowness(stores, &slow)))
}

/// A line about the disks that hang, if any does.
pub fn hanging(stores: &[Row]) -> Option<String> {
    let who = described(
        stores,
        &hung(stores),
        "has a disk that hangs",
        "have disks that hang",
    )?;
    Some(format!("{who}; see docs/repair.md"))
}

/// A line about the stores in `slow`, except those whose disks hang.
pub fn slowness(stores: &[Row], slow: &BTreeSet<u64>) -> Option<String> {
    let who = described(
        stores,
        &(slow - &hung(stores)),
        "has a slow disk",
        "have slow disks",
    )?;
    Some(format!("{who}; look at the load and the hardware"))
}

/// `store 3 has a slow disk (syncs take …)`. Of several stores, it gives the figures of the slowest.
fn described(stores: &[Row], which: &BTreeSet<u64>, one: &str, several: &str) -> Option<String> {
    let listed = stores.iter().filter_map(|row| Some((row.number("store")?, row)));
    let listed = listed.filter(|(id, _)| which.contains(id));
    let (id, slowest) = listed.max_by_key(|(_, row)| row.number("sync-us"))?;
    let who = subject("store", which, one, several);
    Some(match figures(slowest) {
        None => who,
        Some(figures) if which.len() == 1 => format!("{who} ({figures})"),
        Some(figures) => format!("{who} (store {id}: {figures})"),
    })
}

fn figures(store: &Row) -> Option<String> {
    let peers = store.number("peers-sync-us").map(sync_time);
    Some(if let Some(ms) = store.number("hung-ms") {
        let peers = peers.map(|peers| format!(", syncs take {peers} on other stores"));
        format!("for {}{}", time(ms), peers.unwrap_or_default())
    } else if let Some(ms) = store.number("recovers-in-ms") {
        format!("recovering, may lead again in {}", time(ms))
    } else {
        let (own, peers) = (
            store.number("sync-us")?,
            peers.map(|peers| format!(", {peers} on other stores")),
        );
        format!("syncs take {}{}", sync_time(own), peers.unwrap_or_default())
    })
}

fn sync_time(us: u64) -> String {
    match us {
        ..10_000 => format!("{:.1} ms", us as f64 / 1000.0),
        _ => format!("{} ms", us / 1000),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::rows::row;
    use super::*;

    #[test]
    fn each_state_of_a_disk_is_described_with_its_figures() {
        let mut stores = [1, 2, 3, 4, 5].map(|id| row(json!({"store": id, "state": "up", "slow": id / 5})));
        let of_node = [
            json!({"store": 1, "up": 1}),
            json!({"store": 2, "slow": 1, "sync-us": 151_300, "peers-sync-us": 1_240}),
            json!({"store": 3, "slow": 1, "sync-us": 900, "peers-sync-us": 1_240, "recovers-in-ms": 25_500}),
            json!({"store": 4, "slow": 1, "sync-us": 7_000_000, "peers-sync-us": 1_240, "hung-ms": 7_000}),
        ];
        add_figures(&mut stores, &of_node.map(row));
        assert_eq!(
            stores
                .each_ref()
                .map(|store| state_with_figures(store).unwrap_or_default()),
            [
                "",
                "disk slow (syncs take 151 ms, 1.2 ms on other stores)",
                "disk slow (recovering, may lead again in 25 s)",
                "disk HANGS (for 7 s, syncs take 1.2 ms on other stores)",
                "disk slow",
            ]
        );
        assert_eq!(
            slowness(&stores, &[2, 3, 4].into()).unwrap(),
            "stores 2, 3 have slow disks (store 2: syncs take 151 ms, 1.2 ms on other stores); look at the load and the hardware"
        );
        assert_eq!(slowness(&stores, &[4].into()), None);
        assert!(
            hanging(&stores)
                .unwrap()
                .starts_with("store 4 has a disk that hangs (for 7 s,")
        );
        assert_eq!(absent(&stores), [4].into(), "its replicas do not count");
    }
}
