//! `ctl config`, `join`, `leave`, `move`, `group` and `rebalance`: which group holds which shard.
//!
//! A *group* is a set of stores to which shards are assigned, not a Raft group. A *config* is a numbered
//! version of the groups and that assignment. The *controller*, which manages the cluster, keeps the configs
//! and moves the shards accordingly.

use clap::{Args, Subcommand};
use quorate_server::explain::{Listed, explain};
use quorate_server::json;
use serde_json::{Value, json};

use super::moves::{self, Follow};
use super::rows::{self, Fields as _, Row, print_json, rows};
use super::shards::slots_cell;
use super::shortage::{self, Yes};
use super::store_name::StoreName;
use super::table::{self, Format, cell, counted, list, size};
use super::wait::retry_until_known;
use crate::cli::{FAILED, Failure};
use crate::client::Reply;
use crate::kv::{Effect, Target, unexpected};

#[derive(Subcommand, Debug)]
pub(super) enum PlaceCommand {
    /// Show the stores of each group, and the group of each shard
    #[command(
        visible_alias = "query",
        after_help = "This is the wanted state. Each change makes a new config with the next number. `quorate ctl moves` \
                      lists the shards that are not there yet."
    )]
    Config {
        /// Number of the config, from 0, or -1 for the newest
        #[arg(default_value_t = -1, allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
        num: i64,
    },
    /// Create groups of stores, and give them their share of the shards
    #[command(
        after_help = "Example: `quorate ctl join 2=4,5,6` creates group 2 of stores 4, 5 and 6.\n\nThe stores must not \
                      be in another group: take them out with `quorate ctl group remove` first. A group should have at \
                      least as many stores as a shard has replicas."
    )]
    Join {
        /// Id of a new group, and the ids or addresses of its stores: GROUP=STORE,STORE
        #[arg(required = true, value_name = "GROUP=STORES", value_parser = group_and_stores)]
        groups: Vec<(u64, Vec<StoreName>)>,
        #[command(flatten)]
        options: PlaceOptions,
    },
    /// Dissolve groups, and move their shards to the other groups
    #[command(
        after_help = "The stores stay in the cluster, without a group and without shards. To take them out of the cluster, \
                      use `quorate ctl drain` and `remove`."
    )]
    Leave {
        /// Ids of the groups
        #[arg(required = true)]
        groups: Vec<u64>,
        #[command(flatten)]
        options: PlaceOptions,
    },
    /// Move a shard to another group
    #[command(
        after_help = "The shard stays there until the next `join`, `leave` or `rebalance`, which share all shards evenly. To \
                      move a single replica, use `quorate ctl replica move`."
    )]
    Move {
        /// Id of the shard
        shard: u64,
        /// Id of the group that gets it
        group: u64,
        #[command(flatten)]
        options: PlaceOptions,
    },
    /// Share the shards evenly among all groups
    Rebalance {
        #[command(flatten)]
        options: PlaceOptions,
    },
    /// Add stores to a group, or remove them from it
    #[command(subcommand)]
    Group(Group),
    /// List the shards that are moving, with their progress and the reason
    #[command(
        after_help = "A shard is listed until it is on the stores of its group and its replicas have stopped changing. The \
                      command also reports splits and merges, shards with too few replicas, and what is needed but impossible."
    )]
    Moves {
        /// List the scheduler's recent operations instead, including splits, merges and changes of leaders
        #[arg(long)]
        recent: bool,
    },
}

#[derive(Subcommand, Debug)]
pub(super) enum Group {
    /// Add stores to a group; they must not be in another one
    Add {
        /// Id of the group
        group: u64,
        /// Ids or addresses of the stores
        #[arg(required = true, value_name = "STORES")]
        stores: Vec<StoreName>,
    },
    /// Remove stores from a group, and move their replicas to its other stores
    #[command(after_help = "The stores stay in the cluster, without a group and without shards.")]
    Remove {
        /// Id of the group
        group: u64,
        /// Ids or addresses of the stores
        #[arg(required = true, value_name = "STORES")]
        stores: Vec<StoreName>,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        follow: Follow,
    },
}

#[derive(Args, Clone, Copy, Default, Debug)]
pub(super) struct PlaceOptions {
    /// List the shards that would move to another group, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    yes: Yes,
    #[command(flatten)]
    follow: Follow,
}

pub(super) fn run(target: &Target, place: PlaceCommand, format: Format) -> Result<(), Failure> {
    let ids = |ids: Vec<u64>| ids.into_iter().map(|id| id.to_string());
    let (words, options): (Vec<String>, PlaceOptions) = match place {
        PlaceCommand::Config { num } => return config(target, u64::try_from(num).ok(), format),
        PlaceCommand::Moves { recent: false } => return moves::print(target, format),
        PlaceCommand::Moves { recent: true } => return moves::print_recent(target, format),
        PlaceCommand::Join { groups, options } => {
            let mut words = vec!["JOIN".to_owned()];
            for (group, stores) in groups {
                let stores = Vec::from_iter(ids(StoreName::ids(&stores, target)?));
                words.push(format!("{group}={}", stores.join(",")));
            }
            (words, options)
        }
        PlaceCommand::Leave { groups, options } => (words("LEAVE", ids(groups)), options),
        PlaceCommand::Move {
            shard,
            group,
            options,
        } => (words("MOVE", ids(vec![shard, group])), options),
        PlaceCommand::Rebalance { options } => (words("REBALANCE", ids(Vec::new())), options),
        PlaceCommand::Group(group) => {
            let mut options = PlaceOptions::default();
            let (group, verb, stores) = match group {
                Group::Add { group, stores } => {
                    options.follow = Follow::NEVER;
                    (group, "ADD", stores)
                }
                Group::Remove {
                    group,
                    stores,
                    yes,
                    follow,
                } => {
                    (options.yes, options.follow) = (yes, follow);
                    (group, "REMOVE", stores)
                }
            };
            let mut words: Vec<String> = vec!["GROUP".into(), group.to_string(), verb.into()];
            words.extend(ids(StoreName::ids(&stores, target)?));
            (words, options)
        }
    };
    let send = |verb: &str, effect| {
        let all = [&[verb.to_owned()], &words[..]].concat();
        retry_until_known(|| rows::send(target, effect, &all))
            .map_err(|failure| named(target, failure, &words))
    };
    let warning = shortage::capacity(target).and_then(|capacity| capacity.after(&words));
    let reply = if options.dry_run {
        let planned = send("PLAN", Effect::Read)?;
        if let Some(warning) = warning {
            eprintln!("quorate: {warning}");
        }
        planned
    } else {
        // Do not ask for confirmation of a change that would be refused anyway.
        if let Some(warning) = warning
            && send("PLAN", Effect::Read).is_ok()
        {
            options.yes.confirm(&warning)?;
        }
        send("PLACE", Effect::Write)?
    };
    match reply {
        reply if options.dry_run => return planned(&reply, format),
        Reply::Int(num) if format == Format::Json => println!("{}", json!({ "config": num })),
        Reply::Int(num) => println!("config {num}"),
        other => return Err(unexpected(&other)),
    }
    options.follow.run(target, format)
}

fn words(verb: &str, rest: impl Iterator<Item = String>) -> Vec<String> {
    std::iter::once(verb.to_owned()).chain(rest).collect()
}

/// Adds to a refusal which groups and stores it is about, if that can be found out.
fn named(target: &Target, mut failure: Failure, words: &[String]) -> Failure {
    if failure.code == FAILED
        && let Ok(config) = rows::config(target, None)
        && let Ok(stores) = rows(target, &["REGISTRY"])
    {
        let listed = Listed {
            config: &config,
            stores: &stores,
        };
        for name in explain(words, listed) {
            failure.message += &format!("; {name}");
        }
    }
    failure
}

fn planned(reply: &Reply, format: Format) -> Result<(), Failure> {
    let rows = json::rows(reply).ok_or_else(|| unexpected(reply))?;
    if format == Format::Json {
        print_json(rows);
        return Ok(());
    }
    let line = |row: &Row| {
        vec![
            ("shard", cell(row.number("shard"))),
            ("from group", cell(row.number("from"))),
            ("to group", cell(row.number("to"))),
            ("data", cell(row.number("bytes").map(size))),
        ]
    };
    print!("{}", table::text(&Vec::from_iter(rows.iter().map(line)), format));
    let is_known = rows.iter().all(|row| row.number("bytes").is_some());
    println!(
        "{} would move, {}{}; nothing was changed",
        counted(rows.len(), "shard", "shards"),
        if is_known { "" } else { "at least " },
        size(rows.iter().filter_map(|row| row.number("bytes")).sum())
    );
    Ok(())
}

fn config(target: &Target, num: Option<u64>, format: Format) -> Result<(), Failure> {
    let mut config = rows::config(target, num)?;
    let found = config.number("config").unwrap_or_default();
    // Scripts may ask for the newest by a high number, so this is no error.
    if let Some(num) = num.filter(|num| *num != found) {
        eprintln!("quorate: there is no config {num}; the newest is {found}");
    }
    if format == Format::Json {
        // A numbered config never changes, and scripts may compare it whole. Addresses do change.
        if num.is_none() {
            config.insert("addresses".to_owned(), addresses(target).into());
        }
        println!("{:#}", Value::Object(config));
        return Ok(());
    }
    let addresses = if format == Format::Wide {
        addresses(target)
    } else {
        Row::new()
    };
    println!("config {found}");
    let number = |row: &Row, name: &'static str| (name, cell(row.number(name)));
    let groups = config.rows("groups").into_iter();
    let groups = groups.map(|row| {
        let stores = row.numbers("stores");
        let mut line = vec![
            number(row, "group"),
            number(row, "shards"),
            ("stores", list(&stores)),
        ];
        if format == Format::Wide {
            let address = |store: &u64| addresses.get(&store.to_string()).and_then(Value::as_str);
            let listed = Vec::from_iter(stores.iter().map(|store| address(store).unwrap_or("-")));
            line.push(("addresses", listed.join(",")));
        }
        line
    });
    let shards = config.rows("shards").into_iter();
    let shards = shards.map(|row| vec![number(row, "shard"), slots_cell(row), number(row, "group")]);
    for (part, lines) in [
        ("groups", Vec::from_iter(groups)),
        ("shards", Vec::from_iter(shards)),
    ] {
        match &lines[..] {
            [] => println!("\nno {part}"),
            lines => print!("\n{}", table::text(lines, format)),
        }
    }
    Ok(())
}

/// The stores' addresses for clients, by id. Empty if the user may see the config but not the stores.
fn addresses(target: &Target) -> Row {
    let stores = rows(target, &["REGISTRY"]).unwrap_or_default();
    let address = |store: &Row| Some((store.number("store")?.to_string(), store.text("client").into()));
    stores.iter().filter_map(address).collect()
}

fn group_and_stores(text: &str) -> Result<(u64, Vec<StoreName>), String> {
    let parsed = text.split_once('=').and_then(|(group, stores)| {
        let stores = stores.split(',').map(|store| store.parse().ok());
        Some((
            group.parse().ok().filter(|id| *id > 0)?,
            stores.collect::<Option<_>>()?,
        ))
    });
    parsed.ok_or_else(|| format!("`{text}` is not GROUP=STORE,STORE, such as 2=4,5,6"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_minus_one_is_the_default_which_means_the_newest() {
        let num = |line: &str| {
            let matches = crate::cli::definition()
                .try_get_matches_from(line.split(' '))
                .ok()?;
            let config = matches.subcommand_matches("ctl")?.subcommand_matches("config")?;
            config.get_one::<i64>("num").copied()
        };
        for (rest, wanted) in [
            ("", Some(-1)),
            (" -1", Some(-1)),
            (" -- -1", Some(-1)),
            (" -1 --json", Some(-1)),
            (" 0", Some(0)),
            (" 7", Some(7)),
            (" -2", None),
            (" x", None),
        ] {
            assert_eq!(num(&format!("quorate ctl config{rest}")), wanted, "{rest}");
        }
    }

    #[test]
    fn groups_are_an_id_and_a_list_of_stores() {
        let stores = vec![StoreName::Address("a:7001".to_owned()), StoreName::Id(5)];
        assert_eq!(group_and_stores("2=a:7001,5"), Ok((2, stores)));
        for wrong in ["", "2", "2=", "=4", "0=4", "2=4,", "2=a", "2=4=5", "-1=4"] {
            assert!(group_and_stores(wrong).is_err(), "{wrong}");
        }
    }
}
