//! The report of what a *recovery* loses, for `ctl recover` and `debug recover`. A recovery forces a shard that has
//! lost its majority for good to continue with one surviving replica.
//!
//! The surviving replicas know only a lower bound of the loss (docs/adr/0006). So the report never claims that nothing
//! is lost, and never gives an upper bound.

use std::collections::BTreeSet;

use super::table::{self, Format, Line, cell, counted, named};

/// The most shards in the short table.
const ROWS_MAX: usize = 20;

/// A shard without a majority.
pub(crate) struct Loss {
    pub(crate) shard: u64,
    /// Its slots or keys. The controller's shard has none.
    pub(crate) range: Option<String>,
    pub(crate) fate: Fate,
    /// An extra column: its heading and its value.
    pub(crate) more: (&'static str, String),
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// No replica can continue, for this reason.
    Stuck(String),
    /// No replica is left. If a store is given, the shard is recreated there, empty.
    Gone(Option<u64>),
    GoesOn {
        store: u64,
        /// The replica's log is known to be committed up to this index.
        committed: u64,
        last: u64,
        /// The number of entries that a leader is known to have had and this replica lacks.
        lacks: u64,
        /// Whether the replica missed a membership change.
        has_missed_changes: bool,
    },
    /// The operator has chosen other shards.
    LeftOut,
}

/// The summary line for each severity, worst first. The last severity has none.
const GRADES: [&str; 7] = [
    "CANNOT BE RECOVERED",
    "ALL DATA IS LOST; only --create-empty lets these serve again",
    "ALL DATA IS LOST; these begin again, empty",
    "The survivor missed a change of the members, and ALL WRITES SINCE",
    "The survivor lacks entries that a leader had",
    "Left out by --shard, and still without a leader",
    "",
];

impl Loss {
    /// The index in [`GRADES`].
    fn grade(&self) -> usize {
        match self.fate {
            Fate::Stuck(_) => 0,
            Fate::Gone(None) => 1,
            Fate::Gone(Some(_)) => 2,
            Fate::GoesOn {
                has_missed_changes: true,
                ..
            } => 3,
            Fate::GoesOn { lacks: 1.., .. } => 4,
            Fate::LeftOut => 5,
            Fate::GoesOn { .. } => 6,
        }
    }

    fn line(&self, format: Format) -> Line {
        let (store, log, remark) = match &self.fate {
            Fate::Stuck(why) => (None, None, why.clone()),
            Fate::Gone(store) => (*store, None, "no replica is left".to_owned()),
            Fate::LeftOut => (None, None, "left out".to_owned()),
            Fate::GoesOn {
                store,
                committed,
                last,
                lacks,
                has_missed_changes,
            } => {
                let entries = |count: u64| counted(count as usize, "entry", "entries");
                let (_, remark) = table::remarks([
                    has_missed_changes.then(|| "missed a change of the members".to_owned()),
                    (*lacks > 0).then(|| format!("lacks {} or more", entries(*lacks))),
                    (last > committed)
                        .then(|| format!("keeps {} of unknown outcome", entries(last - committed))),
                ]);
                (Some(*store), Some((committed, last)), remark)
            }
        };

        let mut line = vec![
            ("shard", self.shard.to_string()),
            (
                "slots",
                self.range.clone().unwrap_or_else(|| "controller".to_owned()),
            ),
            ("survivor", cell(store.map(|store| format!("store {store}")))),
            self.more.clone(),
        ];
        if format == Format::Wide {
            line.push(("committed", cell(log.map(|(committed, _)| committed))));
            line.push(("last index", cell(log.map(|(_, last)| last))));
        }
        line.push(("remarks", remark));
        line
    }
}

pub(crate) struct Report(pub(crate) Vec<Loss>);

impl Report {
    /// Sentences on all shards and, if wanted, a table of them with the worst first.
    pub(crate) fn text(mut self, format: Format, with_table: bool) -> String {
        self.0.sort_by_key(|loss| (loss.grade(), loss.shard));
        let mut text = String::new();
        let going_on = self
            .0
            .iter()
            .filter(|loss| matches!(loss.fate, Fate::GoesOn { .. }))
            .count();
        if going_on > 0 {
            text += &format!(
                "{} on with one replica. Acknowledged writes that it lacks are lost, and cannot be listed:\n\
                 the last ones before the failure, or many more if the survivor was behind or cut off.\n\
                 A transaction over shards may be lost in one of them and kept in another.\n",
                counted(going_on, "shard goes", "shards go")
            );
        }
        for losses in self.0.chunk_by(|one, other| one.grade() == other.grade()) {
            let shards: BTreeSet<u64> = losses.iter().map(|loss| loss.shard).collect();
            match GRADES[losses[0].grade()] {
                "" => {}
                grade => text += &format!("{grade}: {}.\n", named("shard", &shards)),
            }
        }
        if with_table {
            let shown = if format == Format::Wide {
                self.0.len()
            } else {
                ROWS_MAX
            };
            let lines = Vec::from_iter(self.0.iter().take(shown).map(|loss| loss.line(format)));
            text += &format!("\n{}", table::text(&lines, format));
            if self.0.len() > shown {
                text += &format!(
                    "and {} more, none of them known to be worse; --wide lists all\n",
                    self.0.len() - shown
                );
            }
            text += "\n";
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_thousand_shards_the_worst_are_shown() {
        let goes_on = |lacks, has_missed_changes| Fate::GoesOn {
            store: 2,
            committed: 7,
            last: 7 + lacks,
            lacks,
            has_missed_changes,
        };
        let loss = |shard| Loss {
            shard,
            range: Some(format!("{shard}-{shard}")),
            fate: match shard {
                600 => goes_on(3, false),
                700 => goes_on(0, true),
                800 => Fate::Gone(None),
                900 => Fate::Stuck("its log was damaged".to_owned()),
                _ => goes_on(0, false),
            },
            more: ("more", String::new()),
        };
        let report = || Report((1..=1000).map(loss).collect());
        let text = report().text(Format::Short, true);
        let wanted = "\
998 shards go on with one replica. Acknowledged writes that it lacks are lost, and cannot be listed:
the last ones before the failure, or many more if the survivor was behind or cut off.
A transaction over shards may be lost in one of them and kept in another.
CANNOT BE RECOVERED: shard 900.
ALL DATA IS LOST; only --create-empty lets these serve again: shard 800.
The survivor missed a change of the members, and ALL WRITES SINCE: shard 700.
The survivor lacks entries that a leader had: shard 600.

shard  slots    survivor  remarks
900    900-900  -         its log was damaged
800    800-800  -         no replica is left
700    700-700  store 2   missed a change of the members
600    600-600  store 2   lacks 3 entries or more; keeps 3 entries of unknown outcome
1      1-1      store 2
";
        assert!(text.starts_with(wanted), "{text}");
        assert!(
            text.lines().count() == 31 && text.contains("and 980 more"),
            "{text}"
        );
        assert_eq!(report().text(Format::Wide, true).lines().count(), 1010);
        assert_eq!(report().text(Format::Short, false).lines().count(), 7);
    }
}
