//! `quorate ctl stores`: lists the cluster's stores (its nodes) and their health, or all that is known of one.
//!
//! The list comes from the controller, or without one from the node that is asked. A `Row` is one record of such a list.
//! A *group* is a set of stores to which shards are assigned, not a Raft group; the controller's *config* lists them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_server::health::{disks, zone_of};

use super::rows::{self, Fields as _, Listing, Row, as_registered, print_json, rows};
use super::shortage;
use super::table::{self, Format, Line, cell, counted, remarks, size, time};
use crate::cli::Failure;
use crate::kv::Target;

/// Heartbeats come every second, so a shorter silence is not worth a remark.
const SILENCE_MS: u64 = 3000;

pub(super) fn print_all(target: &Target, format: Format) -> Result<(), Failure> {
    let listing = Listing::stores(target)?;
    let is_of_controller = listing.no_controller.is_none();
    let mut stores = listing.noted();
    if format == Format::Json {
        disks::add_figures(&mut stores, &rows::stores_of_node(target).unwrap_or_default());
        print_json(stores);
        return Ok(());
    }
    let config = is_of_controller
        .then(|| rows::config(target, None).ok())
        .flatten();
    let shards = if is_of_controller {
        rows::shard_map(target)
    } else {
        rows::shards_of_node(target).unwrap_or_default()
    };
    rows::uncount_keyless(&mut stores, &shards);
    let stores = rows::with_unregistered(target, stores);
    let waiting = config.as_ref().map(|config| ungrouped(&stores, config));
    let bad_disks = disks::notes(&stores);
    print!("{}", text(stores, &config.unwrap_or_default(), format));
    for note in bad_disks {
        eprintln!("quorate: {note}");
    }
    if let Some(waiting) = waiting.filter(|waiting| !waiting.is_empty())
        && let Some(capacity) = shortage::capacity(target)
    {
        for note in waiting_notes(&waiting, capacity.replicas) {
            eprintln!("quorate: {note}");
        }
    }
    if is_of_controller && let Some(lacking) = shortage::current(target) {
        eprintln!("quorate: {lacking}");
    }
    Ok(())
}

/// How many stores were started with `--group` for each group that does not exist.
fn ungrouped(stores: &[Row], config: &Row) -> BTreeMap<u64, usize> {
    let groups = config.rows("groups");
    let grouped = BTreeSet::from_iter(groups.iter().flat_map(|group| group.numbers("stores")));
    let named_group = |store: &Row| -> Option<u64> {
        let mut labels = store.texts("labels").into_iter();
        labels.find_map(|label| label.strip_prefix("quorate/group=")?.parse().ok())
    };
    let mut waiting = BTreeMap::new();
    for store in stores.iter().filter(|store| store.text("service") == "active") {
        if let (Some(id), Some(group)) = (store.number("store"), named_group(store))
            && !grouped.contains(&id)
            && groups.iter().all(|row| row.number("group") != Some(group))
        {
            *waiting.entry(group).or_default() += 1;
        }
    }
    waiting
}

/// A note for each group that lacks stores. A group forms once as many stores name it as a shard has replicas. If enough
/// do and it still does not exist, an operator must have dissolved it, so it gets no note.
fn waiting_notes(waiting: &BTreeMap<u64, usize>, replicas: usize) -> Vec<String> {
    let note = |(group, count): (&u64, &usize)| {
        let missing = replicas.checked_sub(*count).filter(|missing| *missing > 0)?;
        let more = counted(missing, "more store", "more stores");
        Some(format!(
            "group {group} waits for {more} with `--group {group}`; until then its stores hold no shards"
        ))
    };
    waiting.iter().filter_map(note).collect()
}

/// Prints all that is known of one store, a field a line.
pub(super) fn print_one(target: &Target, store: u64, format: Format) -> Result<(), Failure> {
    let mut store = find(target, store)?;
    let of_node = rows::stores_of_node(target).unwrap_or_default();
    disks::add_figures(std::slice::from_mut(&mut store), &of_node);
    if format == Format::Json {
        print_json(vec![store]);
        return Ok(());
    }
    rows::uncount_keyless(std::slice::from_mut(&mut store), &rows::shard_map(target));
    let fields = line(&store, &rows::config(target, None)?, Format::Wide);
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        println!("{name:<13}{value}");
    }
    Ok(())
}

pub(super) fn find(target: &Target, store: u64) -> Result<Row, Failure> {
    let found = rows(target, &["REGISTRY", &store.to_string()])?.pop();
    found.ok_or_else(|| Failure::new(format!("no store {store} belongs to this cluster")))
}

fn text(stores: Vec<Row>, config: &Row, format: Format) -> String {
    let stores = stores.into_iter().map(as_registered);
    let shown = stores.filter(|row| format == Format::Wide || row.text("service") != "removed");
    table::text(
        &Vec::from_iter(shown.map(|row| line(&row, config, format))),
        format,
    )
}

fn line(store: &Row, config: &Row, format: Format) -> Line {
    let number = |name: &str| cell(store.number(name));
    let (service, labels, roles) = (store.text("service"), store.texts("labels"), store.texts("roles"));
    let is_there = service != "removed";
    let state = match store.text("state") {
        _ if !is_there => "removed",
        _ if rows::hangs(store) => "DOWN",
        "down" => "DOWN",
        other => other,
    };
    let groups = config.rows("groups");
    let is_member = |group: &&&Row| {
        store
            .number("store")
            .is_some_and(|id| group.numbers("stores").contains(&id))
    };
    let group = groups.iter().find(is_member).and_then(|row| row.number("group"));
    let mut line = vec![
        ("store", number("store")),
        ("state", state.to_owned()),
        ("address", store.text("client").to_owned()),
        ("zone", zone_of(store).unwrap_or_default().to_owned()),
        (
            "group",
            if groups.len() > 1 {
                cell(group)
            } else {
                String::new()
            },
        ),
        ("shards", number("shards")),
        ("leads", number("leads")),
        ("data", cell(store.number("bytes").map(size))),
        ("free", cell(store.number("free-bytes").map(size))),
    ];
    if format == Format::Wide {
        line.extend(["peer", "http", "incarnation"].map(|name| (name, store.text(name).to_owned())));
        line.extend([("roles", roles.join(",")), ("labels", labels.join(","))]);
    }
    let some = |name: &str| store.number(name).filter(|count| *count > 0);
    let silence = store.number("silent-ms").filter(|ms| *ms >= SILENCE_MS);
    // `pending` counts the replicas that their leaders cannot count on. Learners are shown as "changing" instead.
    let behind = some("pending")
        .unwrap_or(0)
        .saturating_sub(some("learners").unwrap_or(0));
    let all = [
        silence.map(|ms| format!("silent for {}", time(ms))),
        some("full").map(|_| "disk FULL".to_owned()),
        if format == Format::Wide {
            disks::state_with_figures(store)
        } else {
            disks::state(store).map(str::to_owned)
        },
        (service == "draining").then(|| "draining".to_owned()),
        some("learners").map(|count| format!("{count} changing")),
        (behind > 0 && state == "up").then(|| format!("{behind} behind")),
        (roles == ["controller"]).then(|| "controller only".to_owned()),
        (roles.contains(&"store") && group.is_none() && !groups.is_empty()).then(|| "in no group".to_owned()),
    ];
    line.push(remarks(all.into_iter().filter(|_| is_there)));
    line
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::rows::row;
    use super::*;

    fn stores() -> Vec<Row> {
        let store = |id: u64, more| {
            let mut store = row(json!({
                "store": id, "state": "up", "service": "active", "client": format!("s{id}:7001"), "shards": 9, "leads": 3,
                "bytes": 1536, "free-bytes": 60_u64 << 30, "full": 0, "slow": 0, "silent-ms": 20, "roles": ["store"],
            }));
            store.extend(row(more));
            store
        };
        vec![
            store(1, json!({"labels": ["disk=ssd", "zone=a"], "full": 1})),
            store(2, json!({"state": "down", "silent-ms": 180_000, "pending": 9})),
            store(3, json!({"state": "down", "service": "removed"})),
            store(4, json!({})),
        ]
    }

    #[test]
    fn the_table_has_remarks_and_no_removed_stores() {
        let config = row(json!({"groups": [{"group": 1, "stores": [1, 2]}]}));
        assert_eq!(
            text(stores(), &config, Format::Short),
            "store  state  address  zone  shards  leads  data      free       remarks\n\
             1      up     s1:7001  a     9       3      1.50 KiB  60.00 GiB  disk FULL\n\
             2      DOWN   s2:7001        9       3      1.50 KiB  60.00 GiB  silent for 3 min\n\
             4      up     s4:7001        9       3      1.50 KiB  60.00 GiB  in no group\n"
        );
        assert!(text(stores(), &config, Format::Wide).contains("\n3      removed"));
    }

    #[test]
    fn a_group_that_lacks_stores_says_how_many() {
        let named = [(1, 1), (2, 2), (3, 1), (4, 2), (5, 2), (6, 3), (7, 3), (8, 3)];
        let stores = named.map(|(store, group)| {
            row(json!({"store": store, "service": "active", "labels": [format!("quorate/group={group}")]}))
        });
        let config = row(json!({"groups": [{"group": 1, "stores": [1, 2]}]}));
        assert_eq!(
            waiting_notes(&ungrouped(&stores, &config), 3),
            ["group 2 waits for 1 more store with `--group 2`; until then its stores hold no shards"]
        );
    }

    #[test]
    fn a_node_s_own_list_has_the_same_columns() {
        let own = row(json!({"store": 2, "host": "s2", "port": 7001, "up": 0, "shards": 8, "leads": 0}));
        assert_eq!(
            text(vec![own], &Row::new(), Format::Short),
            "store  state  address  shards  leads  data  free\n2      DOWN   s2:7001  8       0      -     -\n"
        );
    }
}
