//! `ctl split`: splits a shard, and waits until the new one is listed.
//!
//! The list (*map*) comes from the controller, which manages the cluster and learns of a split from the stores'
//! heartbeats.

use quorate_request::KeySpace;
use serde_json::json;

use super::rows::{
    Fields as _, Row, range, request, row_of, shard_map, shards_of_node, slots, unknown_slots,
};
use super::wait::{MAP_TIMEOUT, Waiting};
use crate::cli::Failure;
use crate::kv::Target;

/// Splits a shard at a slot, or at half of its data.
pub(super) fn by_id(target: &Target, shard: u64, slot: Option<u16>, json: bool) -> Result<(), Failure> {
    let version = |map: &[Row]| row_of(map, shard)?.number("version");
    let before = version(&shard_map(target));
    // The controller may not have heard of the shard yet. The node has, or it refuses the split.
    let range_before = row_of(&shards_of_node(target).unwrap_or_default(), shard).and_then(range);
    let mut words = vec!["SPLIT".to_owned(), shard.to_string()];
    words.extend(slot.map(|slot| slot.to_string()));
    request(target, &words)?;
    // The old shard keeps the lower part. Once the map shows the split, the new shard begins where the old one now
    // ends.
    let new = await_shard(target, |map| {
        let kept = row_of(map, shard)?;
        if version(map) <= before || range(kept) == range_before || unknown_slots(map) > 0 {
            return None;
        }
        let Some((_, end)) = slots(kept) else {
            return beginning_at(map, kept.text("key-space"), kept.text("end-key"));
        };
        let first = slot.map_or(end + 1, u64::from);
        map.iter().find(|row| row.number("first-slot") == Some(first))
    });
    if json {
        let new = new.map(|(new, _)| new);
        println!(
            "{}",
            json!({ "shard": shard, "result": "split", "new-shard": new })
        );
    } else {
        println!("shard {shard}: {}", sentence(new));
    }
    Ok(())
}

/// Makes a key the first one of a shard.
pub(super) fn at_key(target: &Target, space: KeySpace, key: &[u8], json: bool) -> Result<(), Failure> {
    request(target, &[&b"SPLIT"[..], space.name().as_bytes(), key])?;
    let listed = key.escape_ascii().to_string();
    let new = await_shard(target, |map| beginning_at(map, space.name(), &listed));
    if json {
        println!(
            "{}",
            json!({ "result": "split", "new-shard": new.map(|(new, _)| new) })
        );
    } else {
        println!("{space}: {}", sentence(new));
    }
    Ok(())
}

fn beginning_at<'a>(map: &'a [Row], space: &str, key: &str) -> Option<&'a Row> {
    map.iter()
        .find(|row| row.text("key-space") == space && row.text("start-key") == key)
}

/// The new shard and what it holds, once the controller lists it: the next `ctl shards` is expected to show it, too.
pub(super) fn await_shard(target: &Target, find: impl Fn(&[Row]) -> Option<&Row>) -> Option<(u64, String)> {
    let mut waiting = Waiting::up_to(MAP_TIMEOUT.as_secs());
    waiting.tell("waiting until the new shard has reported", None);
    loop {
        if let Some(new) = find(&shard_map(target)) {
            let what = if slots(new).is_some() { "slots " } else { "" };
            return Some((new.number("shard")?, format!("{what}{}", range(new)?)));
        }
        if !waiting.goes_on() {
            return None;
        }
    }
}

fn sentence(new: Option<(u64, String)>) -> String {
    match new {
        Some((new, range)) => format!("split; the new shard {new} has {range}"),
        None => "split; `quorate ctl shards` shows the new shard once it has reported".to_owned(),
    }
}
