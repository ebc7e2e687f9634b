//! `ctl status`: whether all is well, and what to do if not.

use std::collections::{BTreeMap, BTreeSet};

use quorate_server::agreement::DISAGREEMENT;
use quorate_server::json;
use serde_json::json;

use super::copies::Ages;
use super::disks;
use super::rows::{self, Fields as _, Row, ids, rows, unknown_slots};
use super::shortage::{self, Capacity, has_leader};
use super::table::{Format, counted, named, size, subject};
use super::upgrade::Versions;
use super::zones::Risks;
use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Target, text_of};

/// The most problems and warnings in the short format. With the summary and the verdict, that makes ten lines.
const FINDINGS_MAX: usize = 6;
/// The most stores that are queried concurrently, each on its own thread.
const ASKED_AT_ONCE: usize = 64;
/// A cross-shard transaction that locks slots for longer is reported as a problem, as in the alert and on the status
/// page.
const HELD_MS_MAX: u64 = 10_000;
/// The same for a leader that does not catch up with removing expired and deleted data.
const SWEEP_BACKLOG_MS_MAX: u64 = 30_000;

/// The collected state of the cluster.
#[derive(Default)]
struct ClusterStatus {
    /// Whether stores and shards come from one node, because the controller does not answer.
    is_one_view: bool,
    /// The stores, except removed ones.
    stores: Vec<Row>,
    shards: Vec<Row>,
    down: BTreeSet<u64>,
    /// Stores that are down or were removed.
    absent: BTreeSet<u64>,
    moving: usize,
    shortage: Option<String>,
    zones: Risks,
    /// The answer or the error from each store that is not down.
    answers: BTreeMap<u64, Result<Answer, String>>,
}

#[derive(Clone, Default)]
struct Answer {
    version: String,
    /// The version of the cluster as the store knows it, and the newest that it supports. Older releases tell neither.
    cluster_versions: Option<(u64, u64)>,
    is_upgrade_held: bool,
    warnings: Vec<String>,
    /// The stores to which it has no direct connection.
    unconnected: BTreeSet<u64>,
    /// The shards whose replica there is being rebuilt, and cannot vote.
    rebuilding: BTreeSet<u64>,
    /// The shards in which slots have been locked on this store for too long.
    held: BTreeSet<u64>,
    ages: Ages,
    /// The shards led there whose sweeps have had a backlog for too long.
    unswept: BTreeSet<u64>,
}

/// The problems that `ctl status` would list.
pub(super) fn problems(target: &Target) -> Result<Vec<String>, Failure> {
    Ok(ClusterStatus::ask(target)?.problems())
}

pub(super) fn run(target: &Target, format: Format) -> Result<(), Failure> {
    let seen = ClusterStatus::ask(target)?;
    let problems = seen.problems();
    if format == Format::Json {
        let document = json!({
            "stores": seen.stores.len(),
            "stores-up": seen.stores.len() - seen.down.len(),
            "stores-down": seen.down,
            "stores-not-connected": seen.cut_links(),
            "cluster-version": seen.cluster_version(),
            "upgrade-held": seen.is_upgrade_held(),
            "controller-answers": !seen.is_one_view,
            "shards": seen.data_shards(),
            "shards-without-leader": seen.leaderless(),
            "shards-under-replicated": ids(&seen.shards, "shard", |row| shortage::lack(row, &seen.absent).is_some()),
            "shards-with-held-slots": seen.held(),
            "shards-with-sweep-backlog": seen.unswept(),
            "shards-moving": seen.moving,
            "shards-depending-on-zone": seen.zones.shards,
            "disks-full": seen.stores_with("full"),
            "disks-slow": &seen.stores_with("slow") | &disks::hung(&seen.stores),
            "disks-hung": disks::hung(&seen.stores),
            "versions": seen.versions(),
            "archive-age-seconds": seen.ages().archive,
            "backup-age-seconds": seen.ages().backup,
            "problems": problems,
            "warnings": seen.warnings(),
        });
        println!("{document}");
    } else {
        print!("{}", seen.text(format));
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::new("the cluster needs attention"))
    }
}

impl ClusterStatus {
    fn ask(target: &Target) -> Result<Self, Failure> {
        let of_node = rows::stores_of_node(target)?;
        let of_controller = |what: &str| rows(target, &[what]).ok();
        let listed = of_controller("REGISTRY").and_then(|stores| {
            Some((
                stores,
                rows::with_unreported(target, of_controller("MAP")?),
                of_controller("MOVES")?.len(),
            ))
        });
        let is_one_view = listed.is_none();
        let (stores, mut shards, moving) = match listed {
            Some(listed) => listed,
            None => (Vec::new(), rows::shards_of_node(target)?, 0),
        };
        let mut stores = rows::with_unregistered(target, stores);
        let answers = Answer::ask_all(target, &stores);
        // The controller takes ten seconds to notice a dead store. Treat one as down if neither the node nor this
        // program reaches it.
        let cut_off = rows::down(&of_node);
        let is_dead = |id: u64| cut_off.contains(&id) && answers.get(&id).is_some_and(Result::is_err);
        for row in stores
            .iter_mut()
            .filter(|row| row.number("store").is_some_and(is_dead))
        {
            row.insert("state".into(), "down".into());
        }
        add_rebuilding(&mut shards, &answers);
        Ok(Self {
            is_one_view,
            down: rows::down(&stores),
            absent: rows::absent(&stores),
            shortage: shortage::explained(target, &shards, &stores),
            zones: Risks::of(&stores, &shards, || Capacity::ask(target)),
            stores: stores
                .into_iter()
                .filter(|row| row.text("service") != "removed")
                .collect(),
            shards,
            moving,
            answers,
        })
    }

    fn data_shards(&self) -> usize {
        self.count_shards(|_| true)
    }

    /// How many of the shards with keys match.
    fn count_shards(&self, which: impl Fn(&Row) -> bool) -> usize {
        let with_keys = self.shards.iter().filter(|row| rows::keyless_name(row).is_none());
        with_keys.filter(|row| which(row)).count()
    }

    fn leaderless(&self) -> BTreeSet<u64> {
        ids(&self.shards, "shard", |row| !has_leader(row, &self.absent))
    }

    /// The stores that are not down, and have this flag.
    fn stores_with(&self, flag: &str) -> BTreeSet<u64> {
        &ids(&self.stores, "store", |row| row.number(flag) == Some(1)) - &self.down
    }

    fn versions(&self) -> BTreeMap<&str, BTreeSet<u64>> {
        let mut versions = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, answer) in &self.answers {
            if let Ok(answer) = answer {
                versions.entry(answer.version.as_str()).or_default().insert(*id);
            }
        }
        versions
    }

    /// The version of the cluster that all stores which answer have reached.
    fn cluster_version(&self) -> Option<u64> {
        let versions = self.answers.values().flatten();
        versions
            .filter_map(|answer| Some(answer.cluster_versions?.0))
            .min()
    }

    /// The version that all stores support, if some do not use it yet. Then they refuse its commands.
    fn awaited_version(&self) -> Option<u64> {
        let supported = |store: &Row| {
            let answer = self.answers.get(&store.number("store")?)?.as_ref().ok()?;
            Some(answer.cluster_versions?.1)
        };
        let by_all = self.stores.iter().map(supported).min()??;
        (self.cluster_version()? < by_all).then_some(by_all)
    }

    /// Whether the cluster version waits for an operator. After the switch, a store may be behind and still report a hold.
    fn is_upgrade_held(&self) -> bool {
        let answers = || self.answers.values().flatten();
        let newest = answers()
            .filter_map(|answer| Some(answer.cluster_versions?.0))
            .max();
        answers().any(|answer| answer.is_upgrade_held && answer.cluster_versions.map(|of| of.0) == newest)
    }

    /// The pairs of stores that are both up, and have no direct connection.
    fn cut_links(&self) -> BTreeSet<(u64, u64)> {
        let up = &ids(&self.stores, "store", |_| true) - &self.down;
        let mut links = BTreeSet::new();
        for (&id, answer) in self.answers.iter().filter(|(id, _)| up.contains(id)) {
            let others = answer
                .iter()
                .flat_map(|answer| answer.unconnected.intersection(&up));
            links.extend(others.map(|&other| (id.min(other), id.max(other))));
        }
        links
    }

    fn ages(&self) -> Ages {
        Ages::newest(self.answers.values().flatten().map(|answer| answer.ages))
    }

    fn held(&self) -> BTreeSet<u64> {
        let answers = self.answers.values().flatten();
        answers.flat_map(|answer| &answer.held).copied().collect()
    }

    fn unswept(&self) -> BTreeSet<u64> {
        let answers = self.answers.values().flatten();
        answers.flat_map(|answer| &answer.unswept).copied().collect()
    }

    /// All problems, worst first.
    fn problems(&self) -> Vec<String> {
        let of = |noun: &str, ids: &BTreeSet<u64>, one: &str, several: &str, rest: &str| {
            (!ids.is_empty()).then(|| format!("{} {rest}", subject(noun, ids, one, several)))
        };
        let unknown = unknown_slots(&self.shards);
        let links = self.cut_links();
        let all = [
            self.is_one_view.then(|| {
                "the controller does not answer, so this is one node's view; see docs/repair.md".to_owned()
            }),
            disks::hanging(&self.stores),
            of(
                "store",
                &(&self.down - &disks::hung(&self.stores)),
                "is down; start it,",
                "are down; start them,",
                "or see docs/repair.md",
            ),
            of(
                "shard",
                &self.leaderless(),
                "has no leader; start its",
                "have no leader; start their",
                "stores (`quorate ctl shards`)",
            ),
            (unknown > 0).then(|| {
                format!("no leader has reported for {unknown} slots; if that lasts, see docs/repair.md")
            }),
            of(
                "shard",
                &self.held(),
                "has",
                "have",
                "had slots held by a transaction for over 10 s; see docs/repair.md",
            ),
            of(
                "shard",
                &self.unswept(),
                "has",
                "have",
                "had expired or deleted data to remove for over 30 s; see docs/repair.md",
            ),
            links.first().map(|(one, other)| {
                let more = match links.len() - 1 {
                    0 => String::new(),
                    more => format!(", like {}", counted(more, "more pair", "more pairs")),
                };
                format!("stores {one} and {other} are up but not connected{more}; check the network")
            }),
            self.shortage.clone(),
            self.awaited_version()
                .filter(|_| !self.is_upgrade_held())
                .map(|version| {
                    format!(
                        "not all stores have switched to cluster version {version} yet; that takes seconds"
                    )
                }),
            of(
                "store",
                &self.stores_with("full"),
                "has a full disk;",
                "have full disks;",
                "delete keys or add space",
            ),
            disks::slowness(&self.stores, &self.stores_with("slow")),
        ];
        self.disagreements()
            .into_iter()
            .chain(all.into_iter().flatten())
            .collect()
    }

    /// The settings on which nodes disagree. For each, takes the longest warning, which is from the node that compared
    /// the most peers.
    fn disagreements(&self) -> Vec<String> {
        let lines = self
            .answers
            .values()
            .flatten()
            .flat_map(|answer| &answer.warnings);
        let mut faults = Vec::from_iter(lines.filter(|line| line.starts_with(DISAGREEMENT)));
        faults.sort_by_key(|fault| fault.len());
        let mut by_setting = BTreeMap::new();
        by_setting.extend(faults.into_iter().map(|fault| (fault.split(':').next(), fault)));
        by_setting.into_values().cloned().collect()
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = self.zones.warnings.clone();
        warnings.extend(self.ages().warning());
        let versions = self.versions();
        if versions.len() > 1 {
            let each = versions
                .iter()
                .map(|(version, stores)| format!("{version} on {}", named("store", stores)));
            warnings.push(format!(
                "mixed versions, {}; run one release on all",
                Vec::from_iter(each).join(", ")
            ));
        }
        if self.is_upgrade_held() {
            warnings.push(
                "the upgrade is held, so nodes can go back; `quorate ctl finish-upgrade` makes it final"
                    .to_owned(),
            );
        }
        // Nodes mostly warn of the same things, at other addresses.
        let mut warned = BTreeMap::<&str, (BTreeSet<u64>, BTreeSet<u64>)>::new();
        let mut unasked = (BTreeSet::new(), None);
        for (id, answer) in self.answers.iter().filter(|(id, _)| !self.down.contains(id)) {
            match answer {
                Ok(answer) => {
                    let lines = answer
                        .warnings
                        .iter()
                        .filter(|line| !line.starts_with(DISAGREEMENT));
                    for (port, what) in lines.map(|warning| without_address(warning)) {
                        let (stores, ports) = warned.entry(what).or_default();
                        stores.insert(*id);
                        ports.extend(port);
                    }
                }
                Err(why) => {
                    unasked.0.insert(*id);
                    unasked.1.get_or_insert(why);
                }
            }
        }
        warnings.extend(warned.iter().map(|(what, (stores, ports))| {
            let ports = match ports.len() {
                0 => String::new(),
                1 => format!("{} ", named("port", ports)),
                _ => format!("each of {} ", named("port", ports)),
            };
            format!("{}: {ports}{what}", named("store", stores))
        }));
        if let (stores, Some(why)) = unasked {
            warnings.push(format!(
                "{} cannot be asked from here: {why}",
                named("store", &stores)
            ));
        }
        warnings
    }

    fn text(&self, format: Format) -> String {
        let (problems, warnings) = (self.problems(), self.warnings());
        let mut findings = Vec::from_iter(problems.iter().map(|problem| format!("problem: {problem}")));
        findings.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
        if format == Format::Short && findings.len() > FINDINGS_MAX {
            let more = findings.drain(FINDINGS_MAX - 1..).count();
            findings.push(format!("and {more} more; `quorate ctl status --wide` lists all"));
        }
        let verdict = match (problems.len(), warnings.len()) {
            (0, _) if !self.zones.shards.is_empty() => {
                Some("serving, but not safe from the loss of a zone".to_owned())
            }
            (0, 0) => Some("all is well".to_owned()),
            (0, _) => Some("all is well, but for the warnings".to_owned()),
            _ => None,
        };
        let lines = self
            .summary()
            .into_iter()
            .chain(self.ages().summary())
            .chain(findings)
            .chain(verdict);
        lines.map(|line| line + "\n").collect()
    }

    fn summary(&self) -> Vec<String> {
        let up = self.stores.len() - self.down.len();
        let mut stores = format!("stores: {up} of {} up", self.stores.len());
        if let [version] = Vec::from_iter(self.versions().into_keys())[..] {
            stores += &format!(", version {version}");
        }
        if let Some(version) = self.cluster_version() {
            stores += &format!(", cluster version {version}");
        }
        let mut shards = format!("shards: {}", self.data_shards());
        let is_behind = |row: &Row| !rows::behind(row, &self.absent).is_empty();
        for (count, what) in [
            (
                self.count_shards(|row| !has_leader(row, &self.absent)),
                "without a leader",
            ),
            (self.moving, "moving"),
            (self.count_shards(is_behind), "with a replica that is behind"),
        ] {
            if count > 0 {
                shards += &format!(", {count} {what}");
            }
        }
        let running = self.stores.iter().filter(|row| row.text("state") == "up");
        let free = running.filter_map(|row| row.number("free-bytes").zip(row.number("store")));
        let bytes = self.shards.iter().filter_map(|row| row.number("bytes")).sum();
        let disks = free.min().map(|(free, store)| {
            format!(
                "disks:  {} of data; the fullest, of store {store}, has {} free",
                size(bytes),
                size(free)
            )
        });
        [stores, shards].into_iter().chain(disks).collect()
    }
}

/// Lists the replicas that are being rebuilt as pending. Their leader does too, but not while they follow it without a vote.
fn add_rebuilding(shards: &mut [Row], answers: &BTreeMap<u64, Result<Answer, String>>) {
    for row in shards {
        let Some(shard) = row.number("shard") else {
            continue;
        };
        let is_rebuilding = |store: &u64| {
            let answer = answers.get(store).and_then(|answer| answer.as_ref().ok());
            answer.is_some_and(|answer| answer.rebuilding.contains(&shard))
        };
        let mut pending = row.numbers("pending");
        pending.extend(row.numbers("stores").into_iter().filter(is_rebuilding));
        row.insert("pending".into(), json!(pending));
    }
}

/// Splits `10.0.0.1:7001 serves anybody` into the port and the rest.
fn without_address(warning: &str) -> (Option<u64>, &str) {
    let split = warning.split_once(' ');
    let split = split.and_then(|(first, rest)| Some((first.rsplit_once(':')?.1.parse().ok()?, rest)));
    split.map_or((None, warning), |(port, rest)| (Some(port), rest))
}

impl Answer {
    /// Queries the stores that are not known to be absent. This is concurrent, since each query may run into the
    /// timeout.
    fn ask_all(target: &Target, stores: &[Row]) -> BTreeMap<u64, Result<Self, String>> {
        let absent = rows::absent(stores);
        let mut answers = BTreeMap::new();
        for some in stores.chunks(ASKED_AT_ONCE) {
            std::thread::scope(|scope| {
                let asked = some.iter().filter_map(|row| {
                    let id = row.number("store").filter(|id| !absent.contains(id))?;
                    Some((id, scope.spawn(|| Self::ask(target, row.text("client")))))
                });
                let asked = Vec::from_iter(asked).into_iter();
                answers.extend(asked.filter_map(|(id, thread)| Some((id, thread.join().ok()?))));
            });
        }
        answers
    }

    fn ask(target: &Target, address: &str) -> Result<Self, String> {
        let mut client = target.node(address).map_err(|failure| failure.message)?;
        let mut ask = |words: &[&[u8]]| client.command(words).map_err(|error| error.to_string());
        let versions = Versions::of(&text_of(&ask(&[b"INFO", b"server"])?));
        let mut version = versions.release;
        let warnings = match ask(&[b"QUORATE", b"WARNINGS"])? {
            Reply::Array(warnings) => warnings.iter().map(text_of).collect(),
            // The first release has the same number as some later builds.
            Reply::Error(why) if why.contains("unknown subcommand") => {
                version += " (first release)";
                Vec::new()
            }
            Reply::Error(why) => return Err(why),
            other => return Err(crate::kv::unexpected(&other).message),
        };
        let ages = Ages::of(&text_of(&ask(&[b"INFO", b"persistence"])?));
        let mut list =
            |what: &[u8]| ask(&[b"QUORATE", what]).map(|reply| json::rows(&reply).unwrap_or_default());
        let (stores, replicas) = (list(b"STORES")?, list(b"STATUS")?);
        Ok(Self {
            version,
            cluster_versions: versions.cluster,
            is_upgrade_held: versions.is_held,
            warnings,
            ages,
            unconnected: ids(&stores, "store", |row| {
                row.number("up") == Some(0) || row.number("relayed") == Some(1)
            }),
            rebuilding: ids(&replicas, "shard", |row| !row.text("rebuild").is_empty()),
            unswept: ids(&replicas, "shard", |row| {
                row.number("sweep-backlog-ms") > Some(SWEEP_BACKLOG_MS_MAX)
            }),
            held: ids(&replicas, "shard", |row| {
                row.number("held-ms") > Some(HELD_MS_MAX)
            }),
        })
    }
}

#[cfg(test)]
mod tests;
