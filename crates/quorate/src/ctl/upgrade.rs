//! `ctl finish-upgrade`, and what a node's `INFO` says about its release and the cluster version.
//!
//! The *cluster version* says which formats and messages all nodes may use. While an upgrade is *held*, it stays as it
//! was, so that nodes can be rolled back. Finishing the upgrade raises it. The *controller* is the Raft group that
//! manages the cluster.
//!
//! Only the controller's leader can finish an upgrade, and no node forwards the request. So it goes to every store, which
//! also makes those without a replica of the controller learn of the switch at once.

use std::collections::{BTreeMap, BTreeSet};

use quorate_server::json;
use serde_json::json;

use super::rows::{Fields as _, Row, with_all_stores};
use super::table::{named, subject};
use super::wait::Waiting;
use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Target, text_of};

const TIMEOUT_S: u64 = 30;

/// A node's release, and its knowledge of the cluster version.
#[derive(Clone, Default)]
pub(super) struct Versions {
    pub(super) release: String,
    /// The cluster version in force there, and the newest that it supports. `None` if the user may not read `INFO`.
    pub(super) cluster: Option<(u64, u64)>,
    pub(super) is_held: bool,
}

impl Versions {
    /// Reads the reply to `INFO server`.
    pub(super) fn of(info: &str) -> Self {
        let field = |name: &str| {
            info.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        };
        let number = |name: &str| field(name)?.parse::<u64>().ok();
        Self {
            release: field("quorate_version").unwrap_or("unknown").to_owned(),
            cluster: number("quorate_cluster_version").zip(number("quorate_cluster_version_max")),
            is_held: number("quorate_cluster_version_held") == Some(1),
        }
    }
}

pub(super) fn finish(target: &Target, json: bool) -> Result<(), Failure> {
    let stores = with_all_stores(target, |ask| match ask(&[b"INFO", b"server"])? {
        Reply::Error(why) => Some(Err(Failure::new(why))),
        info => Some(Ok(Versions::of(&text_of(&info)))),
    })?;
    let stores = all_ok(stores)?;
    let newest = supported_by_all(&stores)?;
    let is_finished = |store: &Versions| store.cluster == Some((newest, newest));
    let was_finished = stores.values().all(is_finished);
    if !was_finished {
        switch(target, newest)?;
    }
    if json {
        println!(
            "{}",
            json!({ "cluster-version": newest, "changed": !was_finished })
        );
    } else if was_finished {
        println!("no upgrade is held; the cluster has version {newest}");
    } else {
        println!("the upgrade is finished; the cluster has version {newest}");
    }
    Ok(())
}

/// The newest cluster version of any of these stores. Fails if another one does not support it.
fn supported_by_all(stores: &BTreeMap<u64, Versions>) -> Result<u64, Failure> {
    let supported = |store: &Versions| Some(store.cluster?.1);
    let newest = stores.values().filter_map(supported).max().ok_or_else(|| {
        Failure::new(
            "no store answers at its advertised address; run this where `quorate ctl status` reaches them",
        )
    })?;
    let older = stores.iter().filter(|(_, store)| supported(store) < Some(newest));
    check_obstacles(&older.map(|(id, _)| *id).collect(), &BTreeSet::new())?;
    Ok(newest)
}

fn check_obstacles(older: &BTreeSet<u64>, absent: &BTreeSet<u64>) -> Result<(), Failure> {
    let reason = if !older.is_empty() {
        subject(
            "store",
            older,
            "runs an older release; upgrade it",
            "run an older release; upgrade them",
        )
    } else if !absent.is_empty() {
        subject(
            "store",
            absent,
            "is not connected to the controller, and may come back with an older release; start or remove it",
            "are not connected to the controller, and may come back with an older release; start or remove them",
        )
    } else {
        return Ok(());
    };
    Err(Failure::new(format!(
        "the upgrade cannot be finished: {reason} first"
    )))
}

/// Repeats the request until every store that answers has the version.
fn switch(target: &Target, version: u64) -> Result<(), Failure> {
    let mut waiting = Waiting::up_to(TIMEOUT_S);
    // Once a leader has accepted, its entry may be committed whatever a later answer says.
    let mut is_proposed = false;
    loop {
        let answers = with_all_stores(target, |ask| match ask(&[b"QUORATE", b"FINISHUPGRADE"])? {
            Reply::Error(why) => Some(Err(Failure::new(why))),
            reply => json::row(&reply).map(Ok),
        });
        let answers = match answers.and_then(all_ok) {
            Err(_) if is_proposed => BTreeMap::new(),
            answers => answers?,
        };
        let is_behind = |row: &Row| row.number("cluster-version") < Some(version);
        let behind = answers.iter().filter(|(_, row)| is_behind(row));
        let behind = BTreeSet::from_iter(behind.map(|(id, _)| *id));
        let has_switched = behind.len() < answers.len();
        if has_switched && behind.is_empty() {
            return Ok(());
        }
        let leaders = answers
            .values()
            .filter(|row| row.number("leads-controller") == Some(1));
        let verdicts = leaders.map(|row| check_obstacles(&row.numbers("older"), &row.numbers("absent")));
        let (accepted, refused): (Vec<_>, Vec<_>) = verdicts.partition(Result::is_ok);
        is_proposed |= has_switched || !accepted.is_empty();
        if !is_proposed {
            refused.into_iter().collect::<Result<(), _>>()?;
        }
        waiting.tell(format!("waiting for cluster version {version}"), None);
        if !waiting.goes_on() {
            return Err(Failure::new(if has_switched {
                format!(
                    "the upgrade is finished, but {} not learned of it",
                    subject("store", &behind, "has", "have")
                )
            } else if is_proposed {
                "the upgrade may or may not be finished; roll no node back, and run this again".to_owned()
            } else {
                format!(
                    "the upgrade cannot be finished: the controller's leader is not among {}; see `quorate ctl status`",
                    named("store", &behind)
                )
            }));
        }
    }
}

fn all_ok<T>(answers: Vec<(u64, Result<T, Failure>)>) -> Result<BTreeMap<u64, T>, Failure> {
    answers
        .into_iter()
        .map(|(id, answer)| Ok((id, answer?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: &str =
        "quorate_version:0.1.6\r\nquorate_cluster_version:19\r\nquorate_cluster_version_max:21\r\n";
    const NEWER: &str =
        "quorate_version:0.2.0\r\nquorate_cluster_version:19\r\nquorate_cluster_version_max:22\r\n";
    const OLD: &str =
        "quorate_version:0.1.5\r\nquorate_cluster_version:19\r\nquorate_cluster_version_max:19\r\n";

    fn verdict(infos: &[&str]) -> Result<u64, String> {
        let stores = (1..).zip(infos.iter().copied().map(Versions::of)).collect();
        supported_by_all(&stores).map_err(|failure| failure.message)
    }

    #[test]
    fn stores_with_an_older_release_are_named() {
        assert_eq!(verdict(&[NEW, NEW]), Ok(21));
        for (infos, named) in [
            (
                &[NEW, OLD, NEW],
                "store 2 runs an older release; upgrade it first",
            ),
            (&[NEW, NEWER, NEW], "stores 1, 3 run an older release"),
        ] {
            let refusal = verdict(infos).unwrap_err();
            assert!(refusal.contains(named), "{refusal}");
        }
    }
}
