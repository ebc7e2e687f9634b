//! The flags with which `restore` brings some keys into a cluster that has data.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::time::Instant;

use clap::{Args, ValueEnum};
use quorate_backup::{OldKeys, OrderedRestore, Settings, restore_keys, restore_ordered};
use quorate_migrate::Choices;
use quorate_model_etcd::Name;
use quorate_request::KeySpace;

use crate::cli::Failure;
use crate::ctl::etcd::parse_name;
use crate::migrate::{Existing, Screen, report, verdict};

pub(super) const HEADING: &str = "Into a cluster that has data";

#[derive(Args, Debug)]
pub(super) struct Selection {
    /// Only this key space [default with the flags below: redis]
    #[arg(long, help_heading = HEADING, value_name = "NAME", conflicts_with_all = ["users", "functions"])]
    key_space: Option<Space>,
    /// Only this one of etcd's key spaces; it is created if need be
    #[arg(long, help_heading = HEADING, value_name = "NAME", value_parser = parse_name)]
    #[arg(conflicts_with_all = ["key_space", "database", "patterns", "existing", "users", "functions"])]
    etcd_key_space: Option<Name>,
    /// Restore that key space under this name
    #[arg(long = "as", help_heading = HEADING, value_name = "NAME", value_parser = parse_name, requires = "etcd_key_space")]
    new_name: Option<Name>,
    /// Only this database, as Redis clients number it
    #[arg(long, help_heading = HEADING, value_name = "N", value_parser = clap::value_parser!(u64).range(..16))]
    database: Option<u64>,
    /// Put that database into this one
    #[arg(long, help_heading = HEADING, value_name = "N", value_parser = clap::value_parser!(u64).range(..16), requires = "database")]
    into: Option<u64>,
    /// Only keys that match this pattern, as for KEYS; may be repeated
    #[arg(long = "match", help_heading = HEADING, value_name = "PATTERN")]
    patterns: Vec<OsString>,
    /// What happens to a key or a user that the cluster has already [default: keep]
    #[arg(long, help_heading = HEADING, value_name = "WHAT")]
    pub(super) existing: Option<Existing>,
    /// Only count the chosen keys
    #[arg(long, help_heading = HEADING)]
    dry_run: bool,
}

/// `--key-space`
#[derive(ValueEnum, Clone, Copy, Debug)]
enum Space {
    /// The keys of the 16 databases
    Redis,
    /// The ordered keys without transactions, in all column families
    Raw,
    /// The ordered keys with transactions
    Txn,
    /// All key spaces of etcd, in place of the cluster's; needs --replace-ordered
    Etcd,
}

impl Selection {
    pub(super) fn is_given(&self) -> bool {
        let chooses_keys = self.key_space.is_some() || self.database.is_some() || !self.patterns.is_empty();
        chooses_keys || self.etcd_key_space.is_some() || self.existing.is_some() || self.dry_run
    }

    fn patterns(&self) -> Vec<Vec<u8>> {
        self.patterns.iter().cloned().map(OsString::into_vec).collect()
    }
}

/// Restores the chosen keys, and prints the counts.
pub(super) fn restore(
    settings: &Settings,
    backup: (File, &Path),
    selection: &Selection,
    replace_ordered: bool,
    json: bool,
) -> Result<(), Failure> {
    let begun = Instant::now();
    let space = match selection.key_space {
        None => selection.etcd_key_space.as_ref().map(|_| KeySpace::Etcd),
        Some(Space::Redis) => None,
        Some(Space::Raw) => Some(KeySpace::Raw),
        Some(Space::Txn) => Some(KeySpace::Txn),
        Some(Space::Etcd) => Some(KeySpace::Etcd),
    };
    let is_whole = (replace_ordered || selection.dry_run)
        && selection.patterns.is_empty()
        && selection.database.is_none();
    if matches!(selection.key_space, Some(Space::Etcd)) && !is_whole {
        return Err(Failure::usage(
            "etcd's keys share one history, so they are restored only all together, in place of the present ones: give \
             --replace-ordered, and neither --match nor --database. --etcd-key-space restores one key space",
        ));
    }
    if space.is_some() && selection.database.is_some() {
        return Err(Failure::usage(
            "raw and txn have no databases; --database is for Redis's keys",
        ));
    }
    if space.is_none() && replace_ordered {
        return Err(Failure::usage(
            "--replace-ordered is for raw, txn and etcd; --existing replace overwrites Redis's keys",
        ));
    }
    let old_keys = match selection.existing {
        _ if replace_ordered => OldKeys::Delete,
        Some(Existing::Replace) => OldKeys::Replace,
        Some(Existing::Keep) | None => OldKeys::Keep,
    };
    let screen = Screen::new();
    let ended = match space {
        None => {
            let choices = Choices {
                existing: selection.existing.map(Into::into),
                database: selection.database,
                into: selection.into,
            };
            let on_ordered_keys = || {
                if selection.key_space.is_none() {
                    eprintln!(
                        "quorate: the backup's ordered keys are left out; --key-space raw, txn or etcd restores them"
                    );
                }
            };
            restore_keys(
                settings,
                backup,
                (choices, selection.patterns()),
                &screen,
                on_ordered_keys,
                selection.dry_run,
            )
        }
        Some(space) => {
            let restore = OrderedRestore {
                space,
                etcd: (selection.etcd_key_space.clone())
                    .map(|name| (name.clone(), selection.new_name.clone().unwrap_or(name))),
                patterns: selection.patterns(),
                old_keys,
                observer: &screen,
            };
            restore_ordered(settings, backup, &restore, selection.dry_run)
        }
    };
    screen.clear();
    let (tally, verb) = (ended?, if selection.dry_run { "read" } else { "restored" });
    println!("{}", report(&tally, verb, begun.elapsed(), json));
    verdict(&tally)
}
