//! `ctl recover`: forces shards that have permanently lost their majority to continue with a surviving replica.
//!
//! It first asks the *controller* (the Raft group that manages the cluster) for a *plan*, with a row for each such
//! shard. With `--yes` it sends back the *token* of each row that is to be carried out.

use std::collections::BTreeSet;

use clap::Args;
use quorate_client::{Error, Reason};
use quorate_proto::CommandError;
use quorate_text::phrases::NO_MAJORITY;
use serde_json::json;

use super::losses::{Fate, Loss, Report};
use super::rows::{self, Fields as _, Row, ids, request, rows};
use super::store_name::StoreName;
use super::table::{Format, cell, counted, list, named, subject, time};
use super::wait::{Wait, Waiting, is_busy, is_interactive};
use crate::cli::Failure;
use crate::kv::Target;

/// `ctl recover`
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Without --yes, the command changes nothing. It shows how each shard would continue, and which data would be \
                  lost.\n\nThe lost stores must be down, and all other stores must be up. Shards that still have a majority \
                  lose nothing. If the controller has lost its own majority, use `quorate debug recover` first.\n\nRecovery \
                  cannot be undone: the ids of the lost stores are never used again, and the cluster no longer accepts the \
                  data on their disks."
)]
pub(super) struct Recover {
    /// Ids or addresses of the stores that are lost for good, separated by commas
    #[arg(long, required = true, value_delimiter = ',', value_name = "STORES")]
    lost: Vec<StoreName>,
    /// Recover only the shards with these ids, separated by commas; the stores are removed in any case
    #[arg(long, value_delimiter = ',', value_name = "IDS")]
    shard: Vec<u64>,
    /// Recreate shards that have no replica left; they are then empty
    #[arg(long)]
    create_empty: bool,
    /// Show what would happen, without changing anything (the default)
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Remove the stores and recover the shards
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: Wait,
}

impl Recover {
    fn is_chosen(&self, row: &Row) -> bool {
        self.shard.is_empty()
            || row
                .number("shard")
                .is_some_and(|shard| self.shard.contains(&shard))
    }

    fn goes_on(&self, row: &Row) -> bool {
        self.is_chosen(row)
            && !row.text("token").is_empty()
            && (self.create_empty || row.number("empty") == Some(0))
    }

    /// Gets the plan, and with `--yes` carries it out.
    fn attempt(&self, target: &Target, lost: &str) -> Result<Vec<Row>, Failure> {
        let plan = rows(target, &["RECOVER", "PLAN", lost])?;
        if self.yes {
            let mut words = vec!["RECOVER", "RUN", lost];
            words.extend(
                plan.iter()
                    .filter(|row| self.goes_on(row))
                    .map(|row| row.text("token")),
            );
            request(target, &words)?;
        }
        Ok(plan)
    }
}

pub(super) fn run(target: &Target, args: &Recover, format: Format) -> Result<(), Failure> {
    let lost = BTreeSet::from_iter(StoreName::ids(&args.lost, target)?);
    let mut plan = patiently(target, args, &lost)?;
    if format == Format::Json {
        plan.retain(|row| args.is_chosen(row));
        println!("{:#}", json!({ "shards": plan, "done": args.yes }));
        return Ok(());
    }
    if plan.is_empty() {
        println!("No shard has lost its majority with {}.", named("store", &lost));
    } else {
        let shards = rows::config(target, None).map_or(0, |config| config.rows("shards").len());
        let of_all = if shards >= plan.len() {
            format!(" of {shards}")
        } else {
            String::new()
        };
        println!("The majority of {}{of_all} shards is lost.", plan.len());
        let report = Report(plan.iter().map(|row| loss(row, args)).collect());
        print!("{}", report.text(format, !args.yes));
    }
    if !args.yes {
        println!(
            "Nothing was changed. With --yes, {} removed for good.",
            subject("store", &lost, "is", "are")
        );
        return Ok(());
    }
    println!("Done: {} removed.", subject("store", &lost, "is", "are"));
    let going_on = ids(&plan, "shard", |row| args.goes_on(row));
    if !going_on.is_empty() {
        wait_for_leaders(target, &going_on, &lost, args.wait);
        println!(
            "{} one replica until more are added: see `quorate ctl status`.",
            counted(going_on.len(), "shard has", "shards have")
        );
    }
    Ok(())
}

/// Runs the recovery, retrying while the controller has too little information. It needs ten seconds after a start or
/// an election.
fn patiently(target: &Target, args: &Recover, lost: &BTreeSet<u64>) -> Result<Vec<Row>, Failure> {
    let mut waiting = Waiting::up_to(args.wait.seconds);
    waiting.tell(
        "waiting until the controller has heard all stores for ten seconds",
        None,
    );
    loop {
        let mut failure = match args.attempt(target, &list(lost)) {
            Ok(plan) => return Ok(plan),
            Err(failure) => failure,
        };
        let stores = || rows(target, &["REGISTRY"]).unwrap_or_default();
        let (mut is_transient, mut advice) = (is_busy(&failure), None);
        if failure.is(CommandError::StoreSilent) {
            let down = &rows::down(&stores()) - lost;
            is_transient = down.is_empty();
            advice = (!is_transient).then(|| subject("store", &down, "is down", "are down"));
        } else if failure.is(CommandError::StoreAlive) {
            let up = &ids(&stores(), "store", |row| row.text("state") == "up") & lost;
            advice = (!up.is_empty()).then(|| subject("store", &up, "is up", "are up"));
        } else if let Some(Error::Unavailable(reason)) = failure.cause.as_deref()
            // That error has this advice already.
            && !matches!(reason, Reason::Server(text) if text.contains(NO_MAJORITY))
        {
            advice = Some(
                "if the controller has lost its majority for good, use `quorate debug recover` first".into(),
            );
        }
        if !is_transient || !waiting.goes_on() {
            failure.message.extend(advice.map(|advice| format!("; {advice}")));
            return Err(failure);
        }
    }
}

/// Shows progress at a terminal until the shards serve again. They recover whether or not this waits.
fn wait_for_leaders(target: &Target, shards: &BTreeSet<u64>, lost: &BTreeSet<u64>, wait: Wait) {
    let mut waiting = Waiting::up_to(if is_interactive() { wait.seconds } else { 0 });
    while waiting.goes_on() {
        let is_rid = |row: &Row| row.numbers("stores").is_disjoint(lost);
        let left = shards
            .difference(&ids(&rows::shard_map(target), "shard", is_rid))
            .count();
        if left == 0 {
            return;
        }
        waiting.tell("shards that serve again", Some(left as u64));
    }
}

fn loss(row: &Row, args: &Recover) -> Loss {
    let number = |name: &str| row.number(name).unwrap_or_default();
    let fate = match row.number("store") {
        _ if !args.is_chosen(row) => Fate::LeftOut,
        None if row.numbers("survivors").is_empty() => {
            Fate::Stuck("no replica, and no store in its group".into())
        }
        None => Fate::Stuck(format!(
            "no replica is fit, on {}",
            named("store", &row.numbers("survivors"))
        )),
        Some(store) if number("empty") == 1 => Fate::Gone(args.create_empty.then_some(store)),
        Some(store) => Fate::GoesOn {
            store,
            committed: number("committed"),
            last: number("last-index"),
            lacks: number("heard-index").saturating_sub(number("last-index")),
            has_missed_changes: number("known-conf-ver") > number("conf-ver"),
        },
    };
    let heard = row.number("silent-ms").map(|ms| format!("{} ago", time(ms)));
    Loss {
        shard: number("shard"),
        range: rows::range(row),
        fate,
        more: ("leader heard", cell(heard)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_s_fields_decide_the_fate() {
        let fate = |more, create_empty| {
            let mut row = rows::row(json!({
                "shard": 3, "store": 2, "empty": 0, "committed": 117, "last-index": 120, "heard-index": 119,
                "survivors": [2], "conf-ver": 4, "known-conf-ver": 4,
            }));
            row.extend(rows::row(more));
            let args = Recover {
                lost: Vec::new(),
                shard: vec![3],
                create_empty,
                dry_run: false,
                yes: false,
                wait: Wait { seconds: 0 },
            };
            loss(&row, &args).fate
        };
        let goes_on = |lacks, has_missed_changes| Fate::GoesOn {
            store: 2,
            committed: 117,
            last: 120,
            lacks,
            has_missed_changes,
        };
        assert_eq!(fate(json!({}), false), goes_on(0, false));
        assert_eq!(fate(json!({"heard-index": 125}), false), goes_on(5, false));
        assert_eq!(fate(json!({"known-conf-ver": 9}), false), goes_on(0, true));
        assert_eq!(fate(json!({"empty": 1}), false), Fate::Gone(None));
        assert_eq!(fate(json!({"empty": 1}), true), Fate::Gone(Some(2)));
        assert_eq!(fate(json!({"shard": 4}), true), Fate::LeftOut);
        assert!(matches!(fate(json!({"store": null}), true), Fate::Stuck(_)));
    }
}
