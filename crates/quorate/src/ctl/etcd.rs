//! `ctl etcd`: creates, lists, changes and deletes the key spaces of etcd's clients.

use clap::Subcommand;
use quorate_api::etcd::parse_retention;
use quorate_model_etcd::Name;
use quorate_server::config::ByteSize;
use quorate_server::json;
use serde_json::json;

use super::etcd_usage::{self, UsageArgs};
use super::rows::{Fields as _, Listing, Row, etcd_name, etcd_row, print_json, send, shards_of_node};
use super::split::await_shard;
use super::table::{self, Format, cell, size};
use super::wait::{Wait, Waiting};
use crate::cli::Failure;
use crate::client::{Client, Reply};
use crate::kv::{Effect, Target, unexpected, with_any_node};

#[derive(Subcommand, Debug)]
pub(super) enum Etcd {
    /// List the key spaces: state, revision, size, retention, load and watches
    List,
    /// Create an empty key space, with a shard of its own
    #[command(
        after_help = "Clients get the key space that their user is bound to: see docs/etcd-key-spaces.md."
    )]
    Create {
        /// Up to 63 letters, digits, '-', '_' and '.'
        #[arg(value_parser = parse_name)]
        name: Name,
        /// The size from which puts are refused, such as 2GiB; 0 for none [default: 8GiB]
        #[arg(long, value_name = "SIZE")]
        quota: Option<ByteSize>,
        /// How much history it keeps; see `retention` [default: the nodes' --etcd-retention]
        #[arg(long, value_parser = retention_text)]
        retention: Option<String>,
    },
    /// Change the quota of a key space
    Quota {
        /// Its name, or `default`
        #[arg(value_parser = parse_name)]
        name: Name,
        /// The size from which puts are refused, such as 8GiB; 0 for none
        size: ByteSize,
    },
    /// Change how much history a key space keeps; the rest is compacted automatically
    Retention {
        /// Its name, or `default`
        #[arg(value_parser = parse_name)]
        name: Name,
        /// An age such as 5m, a count such as 10000revisions, `forever`, or `default` for the nodes' --etcd-retention
        #[arg(value_parser = retention_text)]
        retention: String,
    },
    /// Forget the history of a key space now
    #[command(
        after_help = "Watches that are further behind are cancelled, and their clients must read the keys again."
    )]
    Compact {
        /// Its name, or `default`
        #[arg(value_parser = parse_name)]
        name: Name,
        /// The oldest revision that stays [default: the newest]
        #[arg(value_parser = clap::value_parser!(u64).range(1..=i64::MAX.cast_unsigned()))]
        revision: Option<u64>,
    },
    /// Show which prefixes take the space of a key space, as live keys and as history
    Usage(UsageArgs),
    /// Delete a key space, with all its keys and leases
    #[command(
        after_help = "The default key space is replaced by an empty one. Users that are bound to the name are set off; ACL DELUSER removes them."
    )]
    Delete {
        /// Its name, or `default`
        #[arg(value_parser = parse_name)]
        name: Name,
        /// Confirm the deletion, which only a backup can undo
        #[arg(long, required = true)]
        yes: bool,
        #[command(flatten)]
        wait: Wait,
    },
}

/// Parses the name of a key space in a flag.
pub(crate) fn parse_name(text: &str) -> Result<Name, String> {
    Name::parse(text.as_bytes()).map_err(|error| error.reason())
}

fn retention_text(text: &str) -> Result<String, &'static str> {
    Ok(parse_retention(text)?.map_or("default".to_owned(), |retention| retention.to_string()))
}

pub(super) fn run(target: &Target, command: Etcd, format: Format) -> Result<(), Failure> {
    let (name, result, advice) = match command {
        Etcd::List => return list(target, format),
        Etcd::Usage(args) => return etcd_usage::run(target, args, format),
        Etcd::Create {
            name,
            quota,
            retention,
        } => {
            change(target, "CREATE", &name, quota.map(|quota| quota.0.to_string()))?;
            if retention.is_some() {
                change(target, "RETENTION", &name, retention)?;
            }
            await_shard(target, |map| {
                map.iter().find(|shard| etcd_name(shard).as_ref() == Some(&name))
            });
            let advice = format!("; bind a user to it with: ACL SETUSER USER on etcd={name} ~* +@all");
            (name, "created", advice)
        }
        Etcd::Quota { name, size: quota } => {
            change(target, "QUOTA", &name, Some(quota.0.to_string()))?;
            let quota = match quota {
                ByteSize(0) => "; it has no quota".to_owned(),
                ByteSize(bytes) => format!("; its quota is {}", size(bytes)),
            };
            (name, "changed", quota)
        }
        Etcd::Retention { name, retention } => {
            let state = change(target, "RETENTION", &name, Some(retention.clone()))?;
            let kept = match &*retention {
                "default" => "that of the nodes' --etcd-retention",
                _ => state.text("retention"),
            };
            (name, "changed", format!("; its retention is {kept}"))
        }
        Etcd::Compact { name, revision } => {
            let state = ask(target, Effect::Read, "SHOW", &name, None)?;
            let revision = revision.or(state.number("revision")).unwrap_or_default();
            // A scheduled job must not fail because nobody has written since its last run.
            if state.number("compacted") < Some(revision) {
                change(target, "COMPACT", &name, Some(revision.to_string()))?;
            }
            (
                name,
                "compacted",
                format!(" up to revision {revision}; the space is freed in the background"),
            )
        }
        Etcd::Delete { name, wait, .. } => {
            change(target, "DELETE", &name, None)?;
            let is_purged = await_purge(target, &name, wait)?;
            let advice = if is_purged {
                ""
            } else {
                "; its name is free once `quorate ctl etcd list` no longer shows it"
            };
            let users = " with its roles; any users that are bound to it are off, until ACL SETUSER USER on";
            (name, "deleted", format!("{users}{advice}"))
        }
    };
    match format {
        Format::Json => println!("{}", json!({ "name": name.to_string(), "result": result })),
        _ => println!("key space {name}: {result}{advice}"),
    }
    Ok(())
}

/// Sends a subcommand of `QUORATE ETCD`, and returns the key space's state.
fn ask(
    target: &Target,
    effect: Effect,
    verb: &str,
    name: &Name,
    value: Option<String>,
) -> Result<Row, Failure> {
    let mut words = vec!["ETCD".to_owned(), verb.to_owned(), name.to_string()];
    words.extend(value);
    json::row(&send(target, effect, &words)?)
        .ok_or_else(|| Failure::new(format!("there is no key space {name}")))
}

fn change(target: &Target, verb: &str, name: &Name, value: Option<String>) -> Result<Row, Failure> {
    ask(target, Effect::Write, verb, name, value)
}

/// Returns whether the rows of a deleted key space are gone in time.
fn await_purge(target: &Target, name: &Name, wait: Wait) -> Result<bool, Failure> {
    let mut waiting = Waiting::up_to(wait.seconds);
    waiting.tell("removing its data", None);
    loop {
        let state = json::row(&send(target, Effect::Read, &["ETCD", "SHOW", &name.to_string()])?);
        let is_purged = state.is_none_or(|state| state.text("state") != "deleting");
        if is_purged || !waiting.goes_on() {
            return Ok(is_purged);
        }
    }
}

fn list(target: &Target, format: Format) -> Result<(), Failure> {
    let (shards, watches) = (
        Listing::shards(target)?.noted(),
        send(target, Effect::Read, &["ETCD", "WATCHES"])?,
    );
    let watches = json::row(&watches).ok_or_else(|| unexpected(&watches))?;
    let rows = key_spaces(target, &shards, &watches)?;
    if format == Format::Json {
        print_json(rows);
    } else if rows.is_empty() {
        println!("there is no key space yet; the first call of an etcd client creates the default one");
    } else {
        print!("{}", table::text(&Vec::from_iter(rows.iter().map(line)), format));
    }
    Ok(())
}

/// The key spaces with their states, for the verdict on the cluster's health.
pub(super) fn states(target: &Target) -> Result<Vec<Row>, Failure> {
    let shards = shards_of_node(target)?;
    if shards.iter().all(|shard| etcd_name(shard).is_none()) {
        return Ok(Vec::new());
    }
    key_spaces(target, &shards, &Row::new())
}

fn key_spaces(target: &Target, shards: &[Row], watches: &Row) -> Result<Vec<Row>, Failure> {
    let (nodes, _) = target.credentials.with(&target.endpoints, 0)?;
    with_any_node(&nodes, target.timeout(), |node| {
        read_rows(&mut target.node(node)?, shards, watches)
    })
}

/// The reads are stale, so that they neither wake hibernating shards nor wait for one without a leader.
fn read_rows(client: &mut Client, shards: &[Row], watches: &Row) -> Result<Vec<Row>, Failure> {
    client.command(&[b"QUORATE", b"READS", b"stale"])?;
    let mut rows = Vec::new();
    for (name, shard) in shards.iter().filter_map(|shard| Some((etcd_name(shard)?, shard))) {
        match client.command(&[b"QUORATE", b"ETCD", b"SHOW", name.to_string().as_bytes()])? {
            Reply::Nil => {}
            state => rows.push(etcd_row(&name, shard, json::row(&state), watches)),
        }
    }
    Ok(rows)
}

fn line(row: &Row) -> table::Line {
    let number = |name| cell(row.number(name));
    vec![
        ("name", row.text("name").to_owned()),
        ("state", row.text("state").to_owned()),
        ("shard", number("shard")),
        ("leader", number("leader")),
        ("revision", number("revision")),
        ("size", cell(row.number("bytes").map(size))),
        ("quota", cell(row.number("quota-bytes").map(size))),
        (
            "retention",
            cell(Some(row.text("retention")).filter(|text| !text.is_empty())),
        ),
        ("ops/s", number("operations-per-second")),
        ("watches", number("watches")),
    ]
}
