//! Restores some keys into a cluster that has data. The file is read twice: first to verify it and count the keys, and
//! then to write them.

use std::fs::File;
use std::num::NonZeroU32;
use std::path::Path;

use quorate_migrate::{Choices, Failure, Observer, Restore, Tally};
use quorate_request::KeySpace;

use crate::cluster::{Cluster, Settings, block_on};
use crate::ordered::{self, OldKeys, OrderedRestore};
use crate::reading::{pages, pieces, rereadable, user_data_of, verify_file};

/// Restores keys of one ordered key space. A dry run only counts them.
///
/// # Errors
/// If the backup is damaged or lacks such keys, or the cluster refuses them.
pub fn restore_ordered(
    settings: &Settings,
    (file, path): (File, &Path),
    restore: &OrderedRestore<'_>,
    is_dry_run: bool,
) -> Result<Tally, Failure> {
    let file = rereadable(file, path)?;
    let survey = restore.survey(pieces(&file, path)?)?;
    if is_dry_run {
        return Ok(survey.counts());
    }
    block_on(async {
        let cluster = Cluster::connect(settings).await?;
        if restore.space == KeySpace::Etcd && restore.etcd.is_none() && restore.old_keys == OldKeys::Delete {
            ordered::check_no_tenant_is_lost(&cluster, &verify_file(&file, path)?).await?;
        }
        restore
            .write(&cluster, survey, pieces(&file, path)?, settings.rate)
            .await
    })
}

/// Restores those of Redis's keys that are chosen and match any of the patterns. A dry run only counts them.
///
/// # Errors
/// If the backup is damaged or lacks such keys, or the cluster refuses them.
pub fn restore_keys(
    settings: &Settings,
    (file, path): (File, &Path),
    (choices, patterns): (Choices, Vec<Vec<u8>>),
    observer: &dyn Observer,
    on_ordered_keys: impl FnOnce(),
    is_dry_run: bool,
) -> Result<Tally, Failure> {
    let file = rereadable(file, path)?;
    // The survey needs the true deadlines, and the key that tells of an import may come last.
    let report = verify_file(&file, path)?;
    if report.ordered.is_some() {
        on_ordered_keys();
    }
    if !report.contents.indexes.is_empty() {
        (settings.note)("note: the backup's search indexes are left out; --indexes restores them");
    }
    let user_data = user_data_of(&report, settings.note);
    let restore = Restore {
        choices,
        patterns,
        rate: (settings.rate).and_then(|rate| NonZeroU32::new(rate.try_into().unwrap_or(u32::MAX))),
        observer,
    };
    let survey = restore.survey(&settings.nodes, pages(&file, path, user_data)?)?;
    if is_dry_run {
        return Ok(survey.tally);
    }
    restore.write(survey, pages(&file, path, user_data)?)
}
