//! `ctl shards`: where the shards are.

use std::collections::BTreeSet;

use clap::Args;
use quorate_client::slots::slot_of;
use quorate_server::health::replicas::{has_leader, lack};

use super::rows::{self, Fields as _, Listing, Row, print_json, rows, unknown_slots};
use super::table::{self, Format, Line, cell, list, named, remarks, size, time};
use crate::cli::Failure;
use crate::kv::Target;

/// The shards to look up.
#[derive(Args, Clone, Debug)]
#[group(multiple = false)]
pub(super) struct Shards {
    /// Show only the shard with this id
    #[arg(long, value_name = "ID")]
    pub(super) shard: Option<u64>,
    /// Show only the shard of this key
    #[arg(long)]
    key: Option<String>,
    /// Show only the shard of this slot
    #[arg(long)]
    slot: Option<u16>,
    /// Show only the shard before the one of this slot
    #[arg(long, value_name = "SLOT")]
    before: Option<u16>,
    /// Show the shard of this slot and those after it, COUNT in all; without COUNT, all of them
    #[arg(long, value_name = "SLOT,COUNT")]
    from: Option<String>,
}

impl Shards {
    /// The command that looks them up. `None` for all shards.
    fn words(&self) -> Option<Vec<String>> {
        let number =
            |what: &str, number: Option<u64>| Some(vec!["MAP".into(), what.into(), number?.to_string()]);
        let from = |from: &String| {
            let (slot, limit) = from.split_once(',').unwrap_or((from, "16384"));
            ["MAP", "FROM", slot, limit].map(str::to_owned).to_vec()
        };
        let slot = self.key.as_ref().map(|key| slot_of(key.as_bytes())).or(self.slot);
        number("SHARD", self.shard)
            .or_else(|| number("SLOT", slot.map(u64::from)))
            .or_else(|| number("BEFORE", self.before.map(u64::from)))
            .or_else(|| self.from.as_ref().map(from))
    }
}

pub(super) fn run(target: &Target, which: &Shards, format: Format) -> Result<(), Failure> {
    let shards = match which.words() {
        None => all(target)?,
        Some(words) => Some(rows(target, &words)?)
            .filter(|found| !found.is_empty())
            .ok_or_else(|| {
                Failure::new(
                    "the controller knows no such shard; if its leader was elected just now, repeat the command in a few \
                     seconds",
                )
            })?,
    };
    if format == Format::Json {
        print_json(shards);
        return Ok(());
    }
    // Only the controller lists terms. If it has not answered just now, it is not waited for again.
    let is_of_controller = shards.iter().all(|row| row.contains_key("term"));
    let registered = is_of_controller
        .then(|| rows(target, &["REGISTRY"]).ok())
        .flatten();
    let absent = rows::absent(&rows::with_unregistered(target, registered.unwrap_or_default()));
    let lines = Vec::from_iter(shards.iter().map(|row| line(row, &absent, format)));
    print!("{}", table::text(&lines, format));
    Ok(())
}

/// All shards, with a note on standard error if the list is not the controller's or not whole.
pub(super) fn all(target: &Target) -> Result<Vec<Row>, Failure> {
    let listing = Listing::shards(target)?;
    let unknown = unknown_slots(&listing.rows);
    if unknown > 0 && listing.no_controller.is_none() {
        eprintln!(
            "quorate: the list lacks {unknown} slots: the leaders of their shards have not reported to the controller \
             yet; repeat the command in a few seconds"
        );
    }
    Ok(listing.noted())
}

/// The cell for the slots or keys of a shard.
pub(super) fn slots_cell(shard: &Row) -> (&'static str, String) {
    let range = rows::range(shard);
    ("slots", range.unwrap_or_else(|| "controller".to_owned()))
}

fn line(shard: &Row, absent: &BTreeSet<u64>, format: Format) -> Line {
    let number = |name: &str| cell(shard.number(name));
    let is_led = has_leader(shard, absent);
    let mut line = vec![
        ("shard", number("shard")),
        slots_cell(shard),
        ("leader", cell(shard.number("leader").filter(|_| is_led))),
        ("stores", list(&shard.numbers("stores"))),
        ("data", cell(shard.number("bytes").map(size))),
        ("ops/s", number("operations-per-second")),
    ];
    if format == Format::Wide {
        line.extend(["replicas", "version", "conf-ver", "term"].map(|name| (name, number(name))));
        line.push(("age", cell(shard.number("age-ms").map(time))));
    }
    let of = |stores: BTreeSet<u64>, what: &str| {
        (!stores.is_empty()).then(|| format!("{what} {}", named("store", &stores)))
    };
    line.push(remarks([
        (!is_led).then(|| "NO LEADER".to_owned()),
        lack(shard, absent).map(|(has, wanted)| format!("{has} of {wanted} replicas")),
        of(
            &shard.numbers("learners") | &shard.numbers("joint"),
            "changing on",
        ),
        of(rows::behind(shard, absent), "behind on"),
    ]));
    line
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn remarks_say_what_is_wrong_and_a_node_s_own_list_has_the_same_columns() {
        let of_node = json!({"shard": 7, "first-slot": 0, "last-slot": 99, "leader": 1, "stores": [1, 2, 3]});
        let mut moving = rows::row(of_node.clone());
        moving.extend(rows::row(json!({
            "stores": [1, 2, 3, 4], "replicas": 3, "replicas-wanted": 3, "learners": [4], "pending": [3, 4],
            "bytes": 3 << 20, "operations-per-second": 12,
        })));
        let text = |shard: &Row, down: &[u64]| {
            let down = down.iter().copied().collect();
            table::text(&[line(shard, &down, Format::Short)], Format::Short)
        };
        assert_eq!(
            text(&moving, &[3]),
            "shard  slots  leader  stores   data      ops/s  remarks\n\
             7      0-99   1       1,2,3,4  3.00 MiB  12     2 of 3 replicas; changing on store 4\n"
        );
        let uncut = table::text(&[line(&moving, &BTreeSet::new(), Format::Wide)], Format::Wide);
        assert!(uncut.ends_with("  2 of 3 replicas; changing on store 4; behind on store 3\n"));
        assert_eq!(
            text(&rows::row(of_node), &[2, 3]),
            "shard  slots  leader  stores  data  ops/s  remarks\n\
             7      0-99   -       1,2,3   -     -      NO LEADER\n"
        );
    }
}
