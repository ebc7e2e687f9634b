//! The *verdict* on a cluster's health, which `ctl status`, `/v1/health` and the metrics show. Each rule here looks at
//! the merged state of the cluster, and may add a *finding*: a level, and a sentence that says what is wrong and what
//! to do.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::cluster::ClusterHealth;
use super::disks;
use super::key_spaces::{FULL, advice};
use super::phrases::{counted, named, subject};
use super::replicas::has_leader;
use super::rows::unknown_slots;
use super::saturation;
use crate::agreement::DISAGREEMENT;

/// The kinds of findings that mean that some writes cannot be restored.
const ARCHIVE_LATE: &str = "archive-late";
const ARCHIVE_INCOMPLETE: &str = "archive-incomplete";
const BACKUP: &str = "backup";

const QUOTA: &str = "quota";

const ONLY_WARNINGS: &str = "all is well, but for the warnings";

/// How bad a finding or the whole cluster is. The numbers are those of the metric.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Nothing was found.
    Well = 0,
    /// The cluster serves with all its replicas.
    Warning = 1,
    /// A further failure may stop it. From here on, `ctl status` fails.
    Problem = 2,
    /// Clients are refused or misled now.
    Outage = 3,
}

/// Something that is wrong.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// How bad it is.
    pub level: Level,
    /// Its subject, for programs.
    pub kind: &'static str,
    /// The fact, and after a semicolon what to do.
    pub text: String,
}

/// The verdict on a cluster.
#[derive(Clone, Debug)]
pub struct HealthVerdict {
    /// The level of the worst finding.
    pub level: Level,
    /// The verdict in a few words.
    pub headline: &'static str,
    /// Problems come before warnings, and causes before their effects.
    pub findings: Vec<Finding>,
}

impl HealthVerdict {
    /// The texts of the findings that are worse than warnings.
    pub fn problems(&self) -> Vec<&str> {
        self.texts(|level| level > Level::Warning)
    }

    /// The texts of the warnings.
    pub fn warnings(&self) -> Vec<&str> {
        self.texts(|level| level == Level::Warning)
    }

    /// Adds a warning that the nodes cannot know of.
    pub fn warn(&mut self, kind: &'static str, text: String) {
        if self.level == Level::Well {
            self.headline = ONLY_WARNINGS;
        }
        self.add(Level::Warning, kind, [text]);
    }

    fn texts(&self, is_wanted: fn(Level) -> bool) -> Vec<&str> {
        let wanted = self.findings.iter().filter(|finding| is_wanted(finding.level));
        wanted.map(|finding| finding.text.as_str()).collect()
    }

    fn add(&mut self, level: Level, kind: &'static str, texts: impl IntoIterator<Item = String>) {
        for text in texts {
            self.level = self.level.max(level);
            self.findings.push(Finding { level, kind, text });
        }
    }
}

impl ClusterHealth {
    /// Applies all rules.
    pub fn verdict(&self) -> HealthVerdict {
        let mut verdict = HealthVerdict {
            level: Level::Well,
            headline: "",
            findings: Vec::new(),
        };
        self.add_problems(&mut verdict);
        self.add_warnings(&mut verdict);
        let has = |kinds: &[&str]| {
            verdict
                .findings
                .iter()
                .any(|finding| kinds.contains(&finding.kind))
        };
        verdict.headline = match verdict.level {
            Level::Outage if self.count_shards(|row| has_leader(row, &self.absent)) == 0 => {
                match self.is_one_view {
                    // A node that is cut off cannot know whether the others serve.
                    true => "no key is served here",
                    false => "no key is served",
                }
            }
            Level::Outage if has(&["leader", "locks"]) => "some keys are not served",
            Level::Outage if has(&["settings"]) => "serving, but the nodes disagree",
            Level::Outage => "writes are refused",
            Level::Problem => "serving, but it needs attention",
            Level::Warning if !self.key_spaces_that_are(FULL).is_empty() => {
                "serving, but a key space is full"
            }
            Level::Warning if has(&[ARCHIVE_LATE, ARCHIVE_INCOMPLETE, BACKUP]) => {
                "serving, but not all can be restored"
            }
            Level::Warning if has(&["zone"]) => "serving, but not safe from the loss of a zone",
            Level::Warning if has(&["saturated"]) => "serving, but overloaded",
            Level::Warning if has(&[QUOTA]) => "serving, but a key space is nearly full",
            Level::Warning => ONLY_WARNINGS,
            Level::Well => "all is well",
        };
        verdict
    }

    fn add_problems(&self, verdict: &mut HealthVerdict) {
        use Level::{Outage, Problem};
        let about = |noun: &str, ids: &BTreeSet<u64>, (one, several): (&str, &str), rest: &str| {
            (!ids.is_empty()).then(|| format!("{} {rest}", subject(noun, ids, one, several)))
        };
        verdict.add(Outage, "settings", self.disagreements());
        let text = "the controller does not answer, so this is one node's view; see docs/repair.md";
        verdict.add(Problem, "controller", self.is_one_view.then(|| text.to_owned()));
        verdict.add(Problem, "disk", disks::hanging(&self.stores));

        let (down, verbs) = (
            &self.down - &disks::hung(&self.stores),
            ("is down; start it,", "are down; start them,"),
        );
        verdict.add(
            Problem,
            "store",
            about("store", &down, verbs, "or see docs/repair.md"),
        );

        let verbs = ("has no leader; start its", "have no leader; start their");
        verdict.add(
            Outage,
            "leader",
            about(
                "shard",
                &self.leaderless(),
                verbs,
                "stores (`quorate ctl shards`)",
            ),
        );
        let unknown = unknown_slots(&self.shards);
        let text = format!("no leader has reported for {unknown} slots; if that lasts, see docs/repair.md");
        verdict.add(Outage, "leader", (unknown > 0).then_some(text));

        let text = "had slots held by a transaction for over 10 s; see docs/repair.md";
        verdict.add(
            Outage,
            "locks",
            about("shard", &self.held(), ("has", "have"), text),
        );
        let text = "had expired or deleted data to remove for over 30 s; see docs/repair.md";
        verdict.add(
            Problem,
            "cleaning",
            about("shard", &self.unswept(), ("has", "have"), text),
        );
        verdict.add(Problem, "network", self.cut_link());
        verdict.add(Problem, "replicas", self.shortage.clone());

        let awaited = self.awaited_version().filter(|_| !self.is_upgrade_held());
        let text = |version| {
            format!("not all stores have switched to cluster version {version} yet; that takes seconds")
        };
        verdict.add(Problem, "upgrade", awaited.map(text));

        let level = if self.unwritable().is_empty() {
            Problem
        } else {
            Outage
        };
        let verbs = ("has a full disk;", "have full disks;");
        verdict.add(
            level,
            "disk",
            about(
                "store",
                &self.stores_with("full"),
                verbs,
                "delete keys or add space",
            ),
        );
        verdict.add(
            Problem,
            "disk",
            disks::slowness(&self.stores, &self.stores_with("slow")),
        );
    }

    fn add_warnings(&self, verdict: &mut HealthVerdict) {
        use Level::Warning;
        let advice = advice("compact, delete keys");
        verdict.add(
            Warning,
            "etcd",
            self.about_key_spaces(FULL, &format!(", so puts are refused; {advice}")),
        );
        for sentence in self.about_nearly_full() {
            verdict.add(Warning, QUOTA, sentence);
        }
        for state in ["importing", "restoring"] {
            let effect = ", so clients are refused until that has ended";
            verdict.add(Warning, "etcd", self.about_key_spaces(state, effect));
        }
        let saturated = self
            .reports
            .values()
            .flatten()
            .flat_map(|report| &report.saturated);
        verdict.add(Warning, "saturated", saturation::finding(saturated));
        verdict.add(Warning, "zone", self.zones.warnings.clone());
        verdict.add(Warning, ARCHIVE_LATE, self.copies.late_archives());
        verdict.add(Warning, ARCHIVE_INCOMPLETE, self.copies.incomplete_archives());
        verdict.add(Warning, "export-late", self.copies.late_exports());
        verdict.add(Warning, BACKUP, self.copies.old_backup());
        verdict.add(Warning, "safe-point", self.copies.forgotten_hold());
        verdict.add(Warning, "upgrade", self.mixed_versions());
        let text = "the upgrade is held, so nodes can go back to the previous release; `quorate ctl finish-upgrade` makes it final";
        verdict.add(
            Warning,
            "upgrade",
            self.is_upgrade_held().then(|| text.to_owned()),
        );
        verdict.add(Warning, "node", self.node_warnings());
    }

    fn cut_link(&self) -> Option<String> {
        let links = self.cut_links();
        let (one, other) = links.first()?;
        let more = match links.len() - 1 {
            0 => String::new(),
            more => format!(", like {}", counted(more, "more pair", "more pairs")),
        };
        Some(format!(
            "stores {one} and {other} are up but not connected{more}; check the network"
        ))
    }

    fn mixed_versions(&self) -> Option<String> {
        let versions = self.versions();
        let each = Vec::from_iter(
            versions
                .iter()
                .map(|(version, stores)| format!("{version} on {}", named("store", stores))),
        );
        (each.len() > 1).then(|| format!("mixed versions, {}; run one release on all", each.join(", ")))
    }

    /// The settings on which nodes disagree. For each, takes the longest warning, which is from the node that compared
    /// the most peers.
    fn disagreements(&self) -> Vec<String> {
        let lines = self
            .reports
            .values()
            .flatten()
            .flat_map(|report| &report.warnings);
        let mut faults = Vec::from_iter(lines.filter(|line| line.starts_with(DISAGREEMENT)));
        faults.sort_by_key(|fault| fault.len());
        let mut by_setting = BTreeMap::new();
        by_setting.extend(faults.into_iter().map(|fault| (fault.split(':').next(), fault)));
        by_setting.into_values().cloned().collect()
    }

    fn node_warnings(&self) -> Vec<String> {
        // Nodes mostly warn of the same things, at other addresses.
        let mut warned = BTreeMap::<&str, (BTreeSet<u64>, BTreeSet<u64>)>::new();
        let mut unasked = (BTreeSet::new(), None);
        for (id, report) in self.reports.iter().filter(|(id, _)| !self.down.contains(id)) {
            match report {
                Ok(report) => {
                    let lines = report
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
        let mut warnings = Vec::from_iter(warned.iter().map(|(what, (stores, ports))| {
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
}

/// Splits `10.0.0.1:7001 serves anybody` into the port and the rest.
fn without_address(warning: &str) -> (Option<u64>, &str) {
    let split = warning.split_once(' ');
    let split = split.and_then(|(first, rest)| Some((first.rsplit_once(':')?.1.parse().ok()?, rest)));
    split.map_or((None, warning), |(port, rest)| (Some(port), rest))
}
