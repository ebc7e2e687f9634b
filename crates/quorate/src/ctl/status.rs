//! `ctl status`: whether all is well, and what to do if not.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{rows, shortage, unknown_slots};
use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::Target;

pub(super) fn run(target: &Target, json: bool) -> Result<(), Failure> {
    let mut stores = rows(target, b"REGISTRY")?;
    stores.retain(|row| row["service"] != "removed");
    let shards = rows(target, b"MAP")?;
    let mut problems = Vec::from_iter(shortage::current(target));
    let unknown = unknown_slots(&shards);
    if unknown > 0 {
        problems.push(format!(
            "no leader has reported for {unknown} slots; see `quorate ctl shards`"
        ));
    }
    // Nodes mostly have the same ones.
    let mut warned = BTreeMap::<String, Vec<String>>::new();
    for row in &stores {
        let store = &row["store"];
        if row["state"] == "down" {
            problems.push(format!("store {store} is down; start it, or see docs/repair.md"));
            continue;
        }
        for (field, what) in [
            ("full", "full; delete keys or add space"),
            ("slow", "slow; look at its load"),
        ] {
            if row.get(field).is_some_and(|is_so| *is_so == true || *is_so == 1) {
                problems.push(format!("the disk of store {store} is {what}"));
            }
        }
        for warning in warnings_of(target, row) {
            warned.entry(warning).or_default().push(store.to_string());
        }
    }
    let warnings: Vec<_> = warned
        .iter()
        .map(|(what, stores)| format!("store {}: {what}", stores.join(", ")))
        .collect();
    let up = stores.iter().filter(|row| row["state"] == "up").count();
    let shards = shards.iter().filter(|row| row["shard"] != 0).count();
    if json {
        println!(
            "{}",
            json!({ "stores": stores.len(), "stores-up": up, "shards": shards, "problems": problems, "warnings": warnings })
        );
    } else {
        println!("stores: {up} of {} up\nshards: {shards}", stores.len());
        problems.iter().for_each(|problem| println!("problem: {problem}"));
        warnings.iter().for_each(|warning| println!("warning: {warning}"));
        if problems.is_empty() && warnings.is_empty() {
            println!("all is well");
        }
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::new("the cluster needs attention"))
    }
}

fn warnings_of(target: &Target, store: &Map<String, Value>) -> Vec<String> {
    let client = target.node(store["client"].as_str().unwrap_or_default());
    let asked = client.and_then(|mut client| {
        client
            .command(&[b"QUORATE", b"WARNINGS"])
            .map_err(|error| Failure::new(error.to_string()))
    });
    match asked {
        Ok(Reply::Array(warnings)) => warnings.iter().map(crate::kv::text_of).collect(),
        Ok(Reply::Error(why)) | Err(Failure { message: why, .. }) => {
            vec![format!("its locks are not known: {why}")]
        }
        Ok(other) => vec![crate::kv::unexpected(&other).message],
    }
}
