//! `ctl hotkeys` and `ctl slowlog`. Keys in the replies are already escaped by the nodes.

use std::time::UNIX_EPOCH;

use quorate_server::json;
use serde_json::Value;

use super::rows::{Fields as _, Row, send};
use super::table::{self, Format, Line, cell, subject, time};
use crate::cli::Failure;
use crate::kv::{Effect, Target, unexpected};

/// Rows in the short format.
const ROWS_MAX: usize = 20;

pub(super) fn hot_keys(target: &Target, format: Format) -> Result<(), Failure> {
    print(
        &ask(target, "HOTKEYS")?,
        "keys",
        "no key was hot in the last minute",
        format,
        |row| {
            vec![
                ("commands/min", cell(row.number("commands"))),
                (
                    "database",
                    match row.text("key-space") {
                        "" => cell(row.number("database")),
                        name => format!("etcd {name}"),
                    },
                ),
                ("shard", cell(row.number("shard"))),
                ("key", row.text("key").to_owned()),
            ]
        },
    );
    Ok(())
}

pub(super) fn slow_commands(target: &Target, format: Format) -> Result<(), Failure> {
    let survey = ask(target, "SLOWLOG")?;
    let now_ms = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64);
    print(&survey, "commands", "no slow command is logged", format, |row| {
        vec![
            (
                "ago",
                cell(row.number("time-ms").map(|ms| time(now_ms.saturating_sub(ms)))),
            ),
            (
                "took",
                cell(
                    row.number("duration-us")
                        .map(|us| format!("{:.1} ms", us as f64 / 1000.0)),
                ),
            ),
            ("store", cell(row.number("store"))),
            ("client", row.text("client").to_owned()),
            ("name", row.text("name").to_owned()),
            ("command", row.text("command").to_owned()),
        ]
    });
    Ok(())
}

fn ask(target: &Target, subcommand: &str) -> Result<Row, Failure> {
    let reply = send(target, Effect::Read, &[subcommand])?;
    json::row(&reply).ok_or_else(|| unexpected(&reply))
}

fn print(survey: &Row, list: &str, if_empty: &str, format: Format, line: impl Fn(&Row) -> Line) {
    if format == Format::Json {
        return println!("{:#}", Value::from(survey.clone()));
    }
    let rows = survey.rows(list);
    let most = if format == Format::Short {
        ROWS_MAX
    } else {
        usize::MAX
    };
    print!(
        "{}",
        table::text(&Vec::from_iter(rows.iter().copied().take(most).map(line)), format)
    );
    if rows.is_empty() {
        println!("{if_empty}");
    } else if rows.len() > most {
        println!("and {} more: see --wide", rows.len() - most);
    }
    let missing = survey.numbers("missing");
    if !missing.is_empty() {
        eprintln!("note: {} not reported", subject("store", &missing, "has", "have"));
    }
}
