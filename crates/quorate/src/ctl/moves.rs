//! `ctl moves`: lists the shards that are moving between stores, and the scheduler's blocked, running or recent operations.
//! Also has the flag `--wait`, by which other commands wait for the moves that they cause.

use clap::Args;

use quorate_server::health::disks;

use super::rows::{Fields as _, Row, print_json, rows, shard_map, stores_of_node, unknown_slots};
use super::shortage;
use super::table::{self, Format, Line, cell, counted, list, size, time};
use super::wait::{Waiting, is_interactive};
use crate::cli::Failure;
use crate::kv::Target;

/// The length of the bar of a shard, in characters.
const BAR: usize = 20;
/// The most operations that are listed without `--wide`.
const SHOWN: usize = 20;
/// Seconds for which moves are followed at a terminal.
const WATCHED_S: u64 = 60;

/// Whether a command waits for the moves that it has caused.
#[derive(Args, Clone, Copy, Default, Debug)]
pub(super) struct Follow {
    /// Seconds to wait until no shard is moving, and fail if one still is [default: at a terminal, show progress for a minute]
    #[arg(long, value_name = "S")]
    wait: Option<u64>,
}

impl Follow {
    pub(super) const NEVER: Self = Self { wait: Some(0) };

    pub(super) fn run(self, target: &Target, format: Format) -> Result<(), Failure> {
        let is_interactive = is_interactive() && format != Format::Json;
        let seconds = self.wait.unwrap_or(if is_interactive { WATCHED_S } else { 0 });
        if seconds == 0 {
            return Ok(());
        }
        let mut waiting = Waiting::up_to(seconds);
        let left = loop {
            let left = rows(target, &["MOVES"]).ok().map(|moves| moves.len());
            // A controller that was just elected knows of no moves.
            if left == Some(0) && unknown_slots(&shard_map(target)) == 0 {
                return Ok(());
            }
            waiting.tell(
                "moving shards (Ctrl-C stops waiting)",
                left.map(|left| left as u64),
            );
            if !waiting.goes_on() {
                break left.filter(|left| *left > 0);
            }
        };
        drop(waiting);
        let left = left.map_or("shards may be".to_owned(), |left| {
            counted(left, "shard is", "shards are")
        });
        let message = format!(
            "the config is changed, and {left} still moving after {seconds} s: see `quorate ctl moves`"
        );
        if self.wait.is_some() {
            return Err(Failure::new(message));
        }
        println!("{message}");
        Ok(())
    }
}

pub(super) fn print(target: &Target, format: Format) -> Result<(), Failure> {
    let moves = rows(target, &["MOVES"])?;
    if format == Format::Json {
        print_json(moves);
        return Ok(());
    }
    print!("{}", table::text(&Vec::from_iter(moves.iter().map(line)), format));
    // A cluster that is being upgraded does not list operations.
    let operations = operations(target).unwrap_or_default();
    let notes = Vec::from_iter(operations.iter().filter_map(note));
    let is_stuck = |row: &Row| row.text("state") == "blocked" && row.text("operation") != "split";
    match (moves.is_empty(), shortage::current(target)) {
        (true, None) if operations.iter().any(is_stuck) => println!("no shard is moving"),
        (true, None) => println!("every shard is where it is to be"),
        (true, Some(lacking)) => println!("no shard is moving, but {lacking}"),
        (false, Some(lacking)) => println!("{lacking}"),
        (false, None) => {}
    }
    let disk_notes = disks::notes(&stores_of_node(target).unwrap_or_default());
    for line in shortened(notes, format).into_iter().chain(disk_notes) {
        println!("{line}");
    }
    Ok(())
}

/// The scheduling operations that are impossible, running, or have ended lately.
pub(super) fn operations(target: &Target) -> Result<Vec<Row>, Failure> {
    rows(target, &["MOVES", "RECENT"])
}

pub(super) fn print_recent(target: &Target, format: Format) -> Result<(), Failure> {
    let operations = operations(target)?;
    if format == Format::Json {
        print_json(operations);
        return Ok(());
    }
    if operations.is_empty() {
        println!("nothing was scheduled since the controller's leader was elected");
    }
    let (blocked, others): (Vec<Row>, Vec<Row>) = operations
        .into_iter()
        .partition(|row| row.text("state") == "blocked");
    let table = table::text(&Vec::from_iter(others.iter().map(operation_line)), format);
    for lines in [
        table.lines().map(str::to_owned).collect(),
        blocked.iter().filter_map(note).collect(),
    ] {
        for line in shortened(lines, format) {
            println!("{line}");
        }
    }
    Ok(())
}

fn shortened(mut lines: Vec<String>, format: Format) -> Vec<String> {
    if format == Format::Short && lines.len() > SHOWN + 1 {
        let rest = lines.split_off(SHOWN).len();
        lines.push(format!("and {rest} more; --wide lists all"));
    }
    lines
}

/// A sentence about an operation that is impossible, or that is running and not listed as a move.
fn note(row: &Row) -> Option<String> {
    let (shard, what, why) = (row.number("shard")?, row.text("what"), row.text("why"));
    match (row.text("state"), row.text("operation")) {
        ("blocked", _) => Some(format!(
            "shard {shard} cannot {what} ({why}): {}",
            row.text("obstacle")
        )),
        ("running", "split" | "merge" | "move-database") => {
            Some(format!("shard {shard} is to {what}: {why}"))
        }
        _ => None,
    }
}

fn operation_line(row: &Row) -> Line {
    let new_shard = row
        .number("new-shard")
        .map(|shard| format!(", new shard {shard}"));
    vec![
        ("age", cell(row.number("age-ms").map(time))),
        ("shard", cell(row.number("shard"))),
        ("state", row.text("state").to_owned()),
        (
            "operation",
            format!("{}{}", row.text("what"), new_shard.unwrap_or_default()),
        ),
        ("why", row.text("why").to_owned()),
    ]
}

fn line(row: &Row) -> Line {
    let stores = |name: &'static str| {
        (
            name,
            cell(Some(list(&row.numbers(name))).filter(|ids| !ids.is_empty())),
        )
    };
    vec![
        ("shard", cell(row.number("shard"))),
        ("group", cell(row.number("group"))),
        stores("from"),
        stores("to"),
        ("to copy", cell(row.number("bytes-total").map(size))),
        (
            "progress",
            bar(row.numbers("ready").len(), row.numbers("to").len()),
        ),
        ("why", row.text("why").to_owned()),
    ]
}

/// A progress bar of how many of the new stores have all of the data.
fn bar(ready: usize, all: usize) -> String {
    match (BAR * ready).checked_div(all) {
        Some(done) => format!("[{:.<BAR$}] {ready}/{all}", "#".repeat(done)),
        None => "waiting".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_shows_the_share_of_stores_that_are_ready() {
        assert_eq!(bar(0, 0), "waiting");
        assert_eq!(bar(1, 2), "[##########..........] 1/2");
        assert_eq!(bar(1, 1), "[####################] 1/1");
    }
}
