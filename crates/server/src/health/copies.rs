//! The part of the cluster's health report about its *copies*: archives (continuous backups), exports that keep another server
//! up to date, and the last backup. It also covers *holds*, by which a service keeps the garbage collector from removing old
//! MVCC versions. It gives their ages, and warns of those that lag or look forgotten.

use serde::Serialize;

use super::facts::Reports;
use super::phrases::{counted, time};
use super::rows::{Fields as _, Row};

const DAY_S: u64 = 24 * 3600;
/// A healthy archive is a few seconds behind, plus its `--interval` of up to 20 s.
const ARCHIVE_AGE_S_MAX: u64 = 60;
/// Weekly backups stay below this.
const BACKUP_AGE_S_MAX: u64 = 8 * DAY_S;
/// A hold has probably been forgotten if it keeps older versions than this, or if it expires later than this.
const HOLD_AGE_S_MAX: u64 = DAY_S;
const HOLD_LEFT_S_MAX: u64 = 365 * DAY_S;

#[derive(Clone, Debug, Default)]
pub(crate) struct Copies {
    pub(crate) archives: Vec<Archive>,
    pub(crate) exports: Vec<Export>,
    pub(crate) holds: Vec<Hold>,
    pub(super) backup_age_s: Option<u64>,
    now_ms: u64,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Archive {
    pub(crate) id: String,
    /// Empty if only the age is known, as without the controller.
    pub(crate) destination: String,
    pub(crate) age_seconds: u64,
    restorable: bool,
    /// The ranges that can be restored, each with `from-ms` and `to-ms`.
    times: Vec<Row>,
    pub(crate) holes: usize,
    missing_piece: Option<u64>,
    clock_difference_ms: Option<u64>,
}

/// A following export. It reports like an archive whose destination is a `redis://` URL.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Export {
    pub(crate) id: String,
    pub(crate) destination: String,
    pub(crate) lag_seconds: u64,
    /// False while the target is being copied, and after it was emptied or damaged.
    usable: bool,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Hold {
    service: String,
    timestamp: u64,
    /// The age of the versions that it keeps.
    pub(crate) age_seconds: u64,
    expires_in_seconds: u64,
}

impl Copies {
    pub(super) fn of(archives: &[Row], holds: &[Row], reports: &Reports, own_clock_ms: u64) -> Self {
        let reports = || reports.values().flatten();
        // The median, so that one wrong clock changes no age.
        let mut clocks = Vec::from_iter(reports().filter_map(|report| report.wall_ms));
        clocks.sort_unstable();
        let now_ms = clocks.get(clocks.len() / 2).copied().unwrap_or(own_clock_ms);
        let age_s = |row: &Row| now_ms.saturating_sub(row.number("time-ms").unwrap_or(0)) / 1000;
        let mut archives = Vec::from_iter(archives.iter().map(|row| Archive {
            id: row.text("id").to_owned(),
            destination: row.text("destination").replace(char::is_control, "?"),
            age_seconds: age_s(row),
            restorable: row.number("restorable") == Some(1),
            times: row.rows("times").into_iter().cloned().collect(),
            holes: row.rows("times").len().saturating_sub(1),
            missing_piece: row.number("missing-piece"),
            clock_difference_ms: row.number("clock-difference-ms"),
        }));
        archives.sort_by(|one, other| one.destination.cmp(&other.destination));
        // A node that is cut off from the controller knows older ages, so the lowest counts.
        if archives.is_empty()
            && let Some(age_seconds) = reports().filter_map(|report| report.archive_age_s).min()
        {
            let restorable = reports().any(|report| report.is_archive_restorable);
            archives.push(Archive {
                age_seconds,
                restorable,
                ..Archive::default()
            });
        }
        let exports = archives.extract_if(.., |archive| archive.destination.starts_with("redis://"));
        let exports = Vec::from_iter(exports.map(|reported| Export {
            id: reported.id,
            destination: reported.destination,
            lag_seconds: reported.age_seconds,
            usable: !reported.times.is_empty(),
        }));
        let holds = holds.iter().filter_map(|row| {
            Some(Hold {
                service: row.text("service").to_owned(),
                timestamp: row.number("timestamp")?,
                age_seconds: age_s(row),
                expires_in_seconds: row.number("until-ms")?.checked_sub(now_ms)? / 1000,
            })
        });
        Self {
            archives,
            exports,
            holds: holds.collect(),
            backup_age_s: reports().filter_map(|report| report.backup_age_s).min(),
            now_ms,
        }
    }

    /// The age of the archive that is furthest behind.
    pub(super) fn archive_age_s(&self) -> Option<u64> {
        self.archives.iter().map(|archive| archive.age_seconds).max()
    }

    /// The lines for `ctl status`.
    pub(super) fn summary(&self) -> Vec<String> {
        let last = self.archives.iter().max_by_key(|archive| archive.age_seconds);
        let which = if self.archives.len() > 1 { "an" } else { "the" };
        let archive = last.map(|last| match last.restorable {
            true => format!("{which} archive is {} behind", duration(last.age_seconds)),
            false => format!("{which} archive cannot be restored yet"),
        });
        let backup = self
            .backup_age_s
            .map(|age| format!("the last backup is {} old", duration(age)));
        let known = Vec::from_iter(archive.into_iter().chain(backup));
        let mut lines = Vec::from_iter((!known.is_empty()).then(|| format!("copies: {}", known.join("; "))));
        for archive in &self.archives {
            if let Some((first, last)) = archive.times.first().zip(archive.times.last()) {
                let (from, to) = (self.ago(first, "from-ms"), self.ago(last, "to-ms"));
                lines.push(format!(
                    "        {} restores times from {from} to {to}",
                    archive.destination
                ));
            }
        }
        lines.extend(
            self.exports
                .iter()
                .map(|export| format!("export: {}", export.state())),
        );
        lines.extend(
            self.holds
                .iter()
                .max_by_key(|hold| hold.age_seconds)
                .map(|oldest| {
                    let (count, age) = (self.holds.len(), duration(oldest.age_seconds));
                    format!(
                        "holds:  {count} on the safe point; {} keeps the versions of the last {age}",
                        oldest.service
                    )
                }),
        );
        lines
    }

    fn ago(&self, range: &Row, end: &str) -> String {
        format!(
            "{} ago",
            time(self.now_ms.saturating_sub(range.number(end).unwrap_or(0)))
        )
    }

    /// A warning for each archive that lacks the newest writes, or is about to.
    pub(super) fn late_archives(&self) -> impl Iterator<Item = String> {
        self.archives.iter().filter_map(|archive| {
            let (name, age) = (archive.name(), duration(archive.age_seconds));
            if let Some(ms) = archive.clock_difference_ms {
                Some(format!(
                    "the clocks of a node and of the writer of {name} differ by {}; synchronize them",
                    time(ms)
                ))
            } else if !archive.restorable {
                Some(format!(
                    "{name} cannot restore any time; wait for its bases, or look at `quorate archive`"
                ))
            } else {
                (archive.age_seconds > ARCHIVE_AGE_S_MAX).then(|| {
                    format!(
                        "{name} lacks the last {age}; start `quorate archive`, or give it up with --forget"
                    )
                })
            }
        })
    }

    /// A warning for each following export whose target could not take over now.
    pub(super) fn late_exports(&self) -> impl Iterator<Item = String> {
        let is_late = |export: &&Export| !export.usable || export.lag_seconds > ARCHIVE_AGE_S_MAX;
        self.exports.iter().filter(is_late).map(|export| {
            // A detach at that address might end the wrong one.
            let is_namesake = |other: &&Export| other.destination == export.destination;
            let how = match self.exports.iter().filter(is_namesake).count() {
                1 => "--detach".to_owned(),
                _ => format!("`quorate archive --forget --id {}`", export.id),
            };
            format!(
                "{}; look at `quorate export --follow`, or give it up with {how}",
                export.state()
            )
        })
    }

    /// A warning for each archive that has lost times of its past.
    pub(super) fn incomplete_archives(&self) -> impl Iterator<Item = String> {
        self.archives.iter().filter_map(|archive| {
            let holes = archive.times.last_chunk().map(|[before, after]| {
                let holes = counted(archive.holes, "hole", "holes, the last");
                format!(
                    "has {holes} from {} to {}",
                    self.ago(before, "to-ms"),
                    self.ago(after, "from-ms")
                )
            });
            let piece = archive
                .missing_piece
                .map(|piece| format!("has lost piece {piece}"));
            let faults = Vec::from_iter(piece.into_iter().chain(holes)).join(", and ");
            (!faults.is_empty()).then(|| {
                format!(
                    "{} {faults}; `quorate backup verify` lists its times",
                    archive.name()
                )
            })
        })
    }

    /// A cluster that has never had a backup may need none, and one with an archive needs no other.
    pub(super) fn old_backup(&self) -> Option<String> {
        let age = self
            .backup_age_s
            .filter(|age| *age > BACKUP_AGE_S_MAX && self.archives.is_empty())?;
        Some(format!(
            "the last backup is {} old; run `quorate backup` or `quorate archive`",
            duration(age)
        ))
    }

    /// A warning about the oldest hold that looks forgotten.
    pub(super) fn forgotten_hold(&self) -> Option<String> {
        let is_endless = |hold: &Hold| hold.expires_in_seconds > HOLD_LEFT_S_MAX;
        let suspects = self
            .holds
            .iter()
            .filter(|hold| is_endless(hold) || hold.age_seconds > HOLD_AGE_S_MAX);
        let hold = suspects.max_by_key(|hold| hold.age_seconds)?;
        let how = if is_endless(hold) {
            "without an end".to_owned()
        } else {
            format!("{} back", duration(hold.age_seconds))
        };
        Some(format!(
            "the service {0} holds the safe point {how}, so old versions pile up; `TXN HOLD {0} 0 0` releases it",
            hold.service
        ))
    }
}

impl Export {
    fn state(&self) -> String {
        match self.usable {
            true => format!("{} is {} behind", self.destination, duration(self.lag_seconds)),
            false => format!("{} has no complete copy", self.destination),
        }
    }
}

impl Archive {
    fn name(&self) -> String {
        format!("the archive {}", self.destination).trim_end().to_owned()
    }
}

fn duration(seconds: u64) -> String {
    time(seconds.saturating_mul(1000))
}
