//! `ctl merge`: merges two neighboring shards, and waits until the new one is listed.
//!
//! The merge is carried out by the *controller*, the Raft group that manages the cluster. A *map* is its list of
//! shards.

use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use quorate_request::KeySpace;
use quorate_server::escaped_key;
use serde_json::json;

use super::moves;
use super::rows::{Fields as _, Row, range, row_of, rows, send, shard_map, slots};
use super::wait::{Wait, Waiting, retry_until_known};
use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Effect, Target, unexpected};

/// The request is repeated at this interval, since a new leader of the controller does not know it. Each repetition is
/// a line in the audit log, so the result is polled in the list of shards instead.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// `ctl merge …`
#[derive(Args, Debug)]
#[command(
    group = ArgGroup::new("border").required(true),
    after_help = "The smaller shard first moves to the stores of the larger one, also with \
                  `--schedule off`. Requests to both wait for a moment while they merge. The result has a new id."
)]
pub(super) struct Merge {
    /// Ids of the two shards
    #[arg(num_args = 2, value_name = "SHARD", group = "border", action = clap::ArgAction::Set)]
    shards: Vec<u64>,
    /// Merge the shard that begins at this slot with the one before it
    #[arg(long, group = "border")]
    slot: Option<u16>,
    /// Ordered key space of --key: raw or txn
    #[arg(long, value_name = "NAME", requires = "key", conflicts_with_all = ["shards", "slot"])]
    key_space: Option<KeySpace>,
    /// Merge the ordered shard that begins with this key with the one before it; \x80 stands for a byte
    #[arg(long, requires = "key_space", group = "border")]
    #[arg(value_parser = |text: &str| escaped_key::parse(text).map(Vec::into_boxed_slice))]
    key: Option<Box<[u8]>>,
    #[command(flatten)]
    wait: Wait,
}

/// The place where two shards meet.
#[derive(PartialEq, Eq, Debug)]
enum Border {
    Slot(u64),
    /// A key space and a key.
    Key(String, Vec<u8>),
}

impl Border {
    fn at_start(shard: &Row) -> Option<Self> {
        let of_slots = slots(shard).map(|(first, _)| Self::Slot(first));
        of_slots.or_else(|| Self::at_key(shard, "start-key"))
    }

    fn at_end(shard: &Row) -> Option<Self> {
        let of_slots = slots(shard).map(|(_, last)| Self::Slot(last + 1));
        of_slots.or_else(|| Self::at_key(shard, "end-key"))
    }

    /// `None` at either end of a key space, where the key is empty, and for shards without ordered keys.
    fn at_key(shard: &Row, field: &str) -> Option<Self> {
        let key = escaped_key::parse(shard.text(field))
            .ok()
            .filter(|key| !key.is_empty())?;
        Some(Self::Key(shard.text("key-space").to_owned(), key))
    }

    /// The border between two shards, which may be given in either order.
    fn between(map: &[Row], one: u64, other: u64) -> Result<Self, Failure> {
        let row = |shard| {
            let unknown = || {
                Failure::new(format!(
                    "there is no shard {shard}; `quorate ctl shards` lists them"
                ))
            };
            row_of(map, shard).ok_or_else(unknown)
        };
        let (first, second) = (row(one)?, row(other)?);
        let shared =
            |left, right| Self::at_end(left).filter(|end| Some(end) == Self::at_start(right).as_ref());
        shared(first, second)
            .or_else(|| shared(second, first))
            .ok_or_else(|| {
                Failure::new(format!(
                    "shards {one} and {other} are not neighbors: one must begin where the other ends"
                ))
            })
    }

    /// Asks for the merge. Returns the shard that has this place if no shard begins here.
    fn request(&self, target: &Target) -> Result<Option<u64>, Failure> {
        let words = match self {
            Self::Slot(slot) => [b"MERGE".to_vec(), b"SLOT".to_vec(), slot.to_string().into_bytes()],
            Self::Key(space, key) => [b"MERGE".to_vec(), space.clone().into_bytes(), key.clone()],
        };
        // Repeating it is harmless, so it may be retried like a read.
        match send(target, Effect::Read, &words)? {
            Reply::Int(shard) => Ok(u64::try_from(shard).ok()),
            Reply::Nil => Ok(None),
            other => Err(unexpected(&other)),
        }
    }

    /// The shard that begins here.
    fn right<'a>(&self, map: &'a [Row]) -> Option<&'a Row> {
        map.iter()
            .find(|shard| Self::at_start(shard).as_ref() == Some(self))
    }
}

pub(super) fn run(target: &Target, args: Merge, json: bool) -> Result<(), Failure> {
    let border = match (&args.shards[..], args.key_space.zip(args.key)) {
        ([one, other], _) => Border::between(&rows(target, &["MAP"])?, *one, *other)?,
        (_, Some((space, key))) => Border::Key(space.name().to_owned(), key.into_vec()),
        _ => Border::Slot(args.slot.unwrap_or_default().into()),
    };
    let (result, shard) = match retry_until_known(|| border.request(target))? {
        Some(shard) => ("unchanged", Some(shard)),
        None if args.wait.seconds == 0 => ("requested", None),
        None => ("merged", Some(await_merge(target, &border, args.wait)?)),
    };
    if json {
        println!("{}", json!({ "result": result, "shard": shard }));
        return Ok(());
    }
    let Some(shard) = shard else {
        println!("the merge is requested; `quorate ctl moves` shows its progress");
        return Ok(());
    };
    let map = shard_map(target);
    let has = row_of(&map, shard).and_then(|row| {
        let what = if slots(row).is_some() { "slots " } else { "" };
        Some(format!(" has {what}{}", range(row)?))
    });
    let has = has.unwrap_or_else(|| " has both sides".to_owned());
    match result {
        "merged" => println!("merged; the new shard {shard}{has}"),
        _ => println!("no shard begins there; shard {shard}{has}"),
    }
    Ok(())
}

/// Returns the new shard.
fn await_merge(target: &Target, border: &Border, wait: Wait) -> Result<u64, Failure> {
    let mut waiting = Waiting::up_to(wait.seconds);
    waiting.tell("merging (Ctrl-C stops waiting)", None);
    let mut asked = Instant::now();
    while waiting.goes_on() {
        if asked.elapsed() < REPEAT_INTERVAL && border.right(&shard_map(target)).is_some() {
            continue;
        }
        asked = Instant::now();
        match border.request(target) {
            Ok(Some(shard)) => return Ok(shard),
            Err(failure) if failure.has_error_code("ERR") => return Err(failure),
            // Anything else may pass, as when the controller elects a new leader.
            Ok(None) | Err(_) => {}
        }
    }
    drop(waiting);
    let right = border
        .right(&shard_map(target))
        .and_then(|row| row.number("shard"));
    let operations = moves::operations(target).unwrap_or_default();
    let is_blocked =
        |row: &&Row| row.text("state") == "blocked" && right.is_some() && row.number("neighbor") == right;
    let obstacle = operations.iter().find(is_blocked).map(|row| row.text("obstacle"));
    Err(Failure::new(format!(
        "the shards have not merged after {} s: {}; the controller keeps trying for ten minutes",
        wait.seconds,
        obstacle.unwrap_or("see `quorate ctl moves`")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::rows::row;

    #[test]
    fn only_neighbors_in_one_key_space_have_a_border() {
        let keys = |shard: u64, space: &str, start: &str, end: &str| {
            row(json!({ "shard": shard, "key-space": space, "start-key": start, "end-key": end }))
        };
        let map = [
            row(json!({ "shard": 0 })),
            row(json!({ "shard": 1, "first-slot": 0, "last-slot": 99 })),
            row(json!({ "shard": 2, "first-slot": 100, "last-slot": 16383 })),
            keys(3, "raw", "", "\\xff"),
            keys(4, "raw", "\\xff", ""),
            keys(5, "txn", "\\xff", ""),
            row(json!({ "shard": 6, "key-space": "db3" })),
        ];
        let between = |one, other| Border::between(&map, one, other).ok();
        assert_eq!(between(2, 1), Some(Border::Slot(100)));
        assert_eq!(between(3, 4), Some(Border::Key("raw".into(), vec![0xff])));
        for (one, other) in [(0, 1), (1, 1), (2, 3), (3, 5), (4, 5), (4, 6), (0, 6), (1, 7)] {
            assert_eq!(between(one, other), None, "{one} and {other}");
        }
    }
}
