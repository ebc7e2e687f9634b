//! `ctl status`: fetches the facts about a cluster, and prints the verdict of [`quorate_server::health`].

use std::time::{Duration, UNIX_EPOCH};

use quorate_migrate::unfinished_import;
use quorate_server::health::{
    ClusterHealth, ControllerLists, HealthVerdict, Level, Lists, NodeReport, Reports, Saturation,
};
use quorate_server::json;

use super::rows::{self, Fields as _, Row, ids, rows};
use super::table::{Format, size};
use super::upgrade::Versions;
use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Target, text_of};
use crate::migrate::nodes;

/// The most problems and warnings in the short format. With the summary and the verdict, that makes about ten lines.
const FINDINGS_MAX: usize = 6;
/// The most stores that are queried concurrently, each on its own thread.
const ASKED_AT_ONCE: usize = 64;

pub(super) fn run(target: &Target, format: Format) -> Result<(), Failure> {
    let mut health = ask(target)?;
    let mut verdict = health.verdict();
    // These states are stored in the shards. Reading them could take a whole timeout in an outage, or be forbidden.
    if verdict.level < Level::Outage {
        health.add_key_spaces(super::etcd::states(target).unwrap_or_default());
        verdict = health.verdict();
        if let Ok(Some(text)) = unfinished_import(&nodes(target, Duration::ZERO)?) {
            verdict.warn("import", text);
        }
    }
    if format == Format::Json {
        println!("{}", health.document(&verdict));
    } else {
        println!(
            "{}",
            [health.summary(size), lines(&verdict, format)]
                .concat()
                .join("\n")
        );
    }
    if verdict.level > Level::Warning {
        return Err(Failure::new("the cluster needs attention"));
    }
    Ok(())
}

fn lines(verdict: &HealthVerdict, format: Format) -> Vec<String> {
    let mut lines = Vec::from_iter(
        verdict
            .problems()
            .iter()
            .map(|problem| format!("problem: {problem}")),
    );
    lines.extend(
        verdict
            .warnings()
            .iter()
            .map(|warning| format!("warning: {warning}")),
    );
    if format == Format::Short && lines.len() > FINDINGS_MAX {
        let more = lines.drain(FINDINGS_MAX - 1..).count();
        lines.push(format!("and {more} more; `quorate ctl status --wide` lists all"));
    }
    // A worse verdict is an error, and goes to standard error.
    lines.extend((verdict.level <= Level::Warning).then(|| verdict.headline.to_owned()));
    lines
}

fn ask(target: &Target) -> Result<ClusterHealth, Failure> {
    let (stores, controller) = (rows::stores_of_node(target)?, ask_controller(target).ok());
    let shards = match rows::shards_of_node(target) {
        Err(failure) if controller.is_none() => return Err(failure),
        shards => shards.unwrap_or_default(),
    };
    let wall_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    Ok(ClusterHealth::new(
        Lists {
            controller,
            stores,
            shards,
            wall_ms,
        },
        |stores| ask_all(target, stores),
    ))
}

fn ask_controller(target: &Target) -> Result<ControllerLists, Failure> {
    // A user may lack the right to these lists. Any other failure must not look like an empty one.
    let if_permitted = |list: &str| match rows(target, &[list]) {
        Err(failure) if failure.has_error_code("NOPERM") => Ok(Vec::new()),
        listed => listed,
    };
    Ok(ControllerLists {
        stores: rows(target, &["REGISTRY"])?,
        shards: rows(target, &["MAP"])?,
        moves: rows(target, &["MOVES"])?,
        config: rows::config(target, None).unwrap_or_default(),
        archives: if_permitted("ARCHIVES")?,
        holds: if_permitted("HOLDS")?,
    })
}

/// This is concurrent, since each query may run into the timeout.
fn ask_all(target: &Target, stores: &[&Row]) -> Reports {
    let mut reports = Reports::new();
    for some in stores.chunks(ASKED_AT_ONCE) {
        std::thread::scope(|scope| {
            let asked = some.iter().filter_map(|row| {
                Some((
                    row.number("store")?,
                    scope.spawn(|| ask_node(target, row.text("client"))),
                ))
            });
            let asked = Vec::from_iter(asked).into_iter();
            reports.extend(asked.filter_map(|(id, thread)| Some((id, thread.join().ok()?))));
        });
    }
    reports
}

fn ask_node(target: &Target, address: &str) -> Result<NodeReport, String> {
    let mut client = target.node(address).map_err(|failure| failure.message)?;
    let mut ask = |words: &[&[u8]]| client.command(words).map_err(|error| error.to_string());
    let info = text_of(&ask(&[b"INFO", b"server"])?) + "\n" + &text_of(&ask(&[b"INFO", b"persistence"])?);
    let number = |name: &str| {
        info.lines()
            .find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok())
    };
    let versions = Versions::of(&info);
    let warnings = match ask(&[b"QUORATE", b"WARNINGS"])? {
        Reply::Array(warnings) => warnings.iter().map(text_of).collect(),
        Reply::Error(why) => return Err(why),
        other => return Err(crate::kv::unexpected(&other).message),
    };
    let mut list = |what: &[u8]| ask(&[b"QUORATE", what]).map(|reply| json::rows(&reply).unwrap_or_default());
    let (stores, replicas) = (list(b"STORES")?, list(b"STATUS")?);
    let by_shard = |name: &str| {
        replicas
            .iter()
            .filter_map(|row| row.number("shard").zip(row.number(name)))
            .collect()
    };
    Ok(NodeReport {
        version: versions.release,
        cluster_versions: versions.cluster,
        is_upgrade_held: versions.is_held,
        warnings,
        unconnected: ids(&stores, "store", |row| {
            row.number("up") == Some(0) || row.number("relayed") == Some(1)
        }),
        rebuilding: ids(&replicas, "shard", |row| !row.text("rebuild").is_empty()),
        held_ms: by_shard("held-ms"),
        sweep_backlog_ms: by_shard("sweep-backlog-ms"),
        saturated: replicas.iter().filter_map(Saturation::of_row).collect(),
        wall_ms: number("server_time_usec:").map(|us| us / 1000),
        archive_age_s: number("archive_age_seconds:"),
        is_archive_restorable: number("archive_restorable:") == Some(1),
        backup_age_s: number("backup_age_seconds:"),
        ..NodeReport::default()
    })
}

#[cfg(test)]
mod tests {
    use quorate_server::health::Finding;

    use super::*;

    #[test]
    fn the_short_format_counts_the_findings_that_it_leaves_out() {
        let level = Level::Problem;
        let finding = Finding {
            level,
            kind: "store",
            text: "down".to_owned(),
        };
        let verdict = HealthVerdict {
            level,
            headline: "",
            findings: vec![finding; 8],
        };
        assert_eq!(
            lines(&verdict, Format::Short)[4..],
            [
                "problem: down",
                "and 3 more; `quorate ctl status --wide` lists all"
            ]
        );
        assert_eq!(lines(&verdict, Format::Wide).len(), 8);
    }
}
