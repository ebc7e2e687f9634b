//! P10: the loss of a file with records is noticed, and a crash is never taken for one.

use quorate_storage::ShardId;
use quorate_storage::disk::{Disk, SimDisk};
use quorate_storage::log::{LogError, MANIFEST, OpenError, RaftLog, exists};

use crate::log_common::{
    append, batch, commit, compact, hard_state, identity, newest_segment, open, options,
};

const SEGMENT: u64 = 4096;
const ENTRIES_PER_BATCH: u64 = 10;

/// Creates, rotates, collects and reopens a log. `acknowledged` is the last index that was reported as synced.
fn work(disk: &SimDisk, acknowledged: &mut u64) -> Option<()> {
    for batches in [1, 14, 3, 12] {
        let (mut log, _) = RaftLog::open(disk.clone(), identity(), options(SEGMENT)).ok()?;
        for _ in 0..batches {
            write_next(&mut log, acknowledged).ok()?;
        }
    }
    Some(())
}

fn write_next(log: &mut RaftLog<SimDisk>, last: &mut u64) -> Result<(), LogError> {
    let mut ops = vec![append(1, *last + 1, ENTRIES_PER_BATCH, 1)];
    match *last {
        // Nothing else refers to this vote, so no gap in the entries would reveal its loss.
        0 => ops.push(hard_state(2, 20, 7, 0)),
        100.. => ops.push(compact(1, *last - 60, 1)),
        _ => {}
    }
    let batch = batch(ops);
    if last.is_multiple_of(3) {
        while !log.write_in_steps(&batch)? {
            log.maintain()?;
        }
    } else {
        log.write(&batch)?;
    }
    log.sync()?;
    *last += ENTRIES_PER_BATCH;
    while log.maintain()? {}
    Ok(())
}

fn copy_without(disk: &SimDisk, lost: &str) -> SimDisk {
    let copy = SimDisk::new(1);
    for (name, content) in disk.visible().iter().filter(|(name, _)| *name != lost) {
        copy.write_at(&copy.create(name, 0).unwrap(), 0, content).unwrap();
    }
    copy
}

fn is_whole(disk: &SimDisk, acknowledged: u64) -> bool {
    let shards = open(disk, SEGMENT).1.shards;
    let last = shards.get(&ShardId(1)).and_then(|shard| shard.entries.last());
    last.map_or(0, |entry| entry.index.0) >= acknowledged
        && (acknowledged == 0 || shards.contains_key(&ShardId(2)))
        && shards.values().all(|shard| !shard.quarantined)
}

#[test]
fn p10_after_a_crash_at_any_step_the_loss_of_any_file_is_noticed_or_harmless() {
    lose_each_file_at_each_step();
}

pub(crate) fn lose_each_file_at_each_step() {
    let (mut refused, mut gone, mut harmless) = (0, 0, 0);
    for round in 2.. {
        let (disk, mut acknowledged) = (SimDisk::new(round), 0);
        disk.crash_at(round / 2);
        if work(&disk, &mut acknowledged).is_some() {
            break;
        }
        match round % 2 {
            0 => disk.crash(round),
            _ => disk.process_kill(),
        }
        let found = exists(&disk, &identity());
        assert!(
            matches!(found, Ok(is_there) if is_there || acknowledged == 0),
            "a crash is no loss\nround {round}: {found:?}"
        );
        for lost in disk.list().unwrap() {
            let rest = copy_without(&disk, &lost);
            match exists(&rest, &identity()) {
                Ok(true) => {
                    assert!(
                        is_whole(&rest, acknowledged),
                        "a lost segment is noticed\nround {round}: {lost}"
                    );
                    harmless += 1;
                }
                Ok(false) => gone += 1,
                Err(error) => {
                    assert!(error.to_string().contains("is missing"), "{error}");
                    assert!(lost.starts_with("raft-"), "{lost}: {error}");
                    refused += 1;
                }
            }
        }
        assert!(is_whole(&disk, acknowledged), "round {round}");
    }
    assert!(
        refused > 100 && gone > 10 && harmless > 100,
        "{refused}, {gone}, {harmless}"
    );
}

#[test]
fn p10_a_log_that_lacks_a_segment_stays_untouched_until_that_is_put_back() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    commit(&mut log, [hard_state(2, 20, 7, 0)]);
    for first in (1..150).step_by(10) {
        commit(&mut log, [append(1, first, 10, 1)]);
    }
    let mut segments = disk.list().unwrap();
    segments.retain(|name| name.starts_with("raft-"));
    assert!(segments.len() >= 3);
    // One copy of the manifest's record is enough.
    disk.flip_bit(MANIFEST, 8 * 512);
    for name in segments {
        disk.rename(&name, "away").unwrap();
        let before = disk.visible();
        let error = RaftLog::open(disk.clone(), identity(), options(SEGMENT)).err();
        assert!(
            matches!(&error, Some(OpenError::Damaged { file, .. }) if *file == name),
            "{name}: {error:?}"
        );
        assert!(disk.visible() == before);
        disk.rename("away", &name).unwrap();
    }
    assert!(is_whole(&disk, 150));
}

/// Releases up to 0.1.3 remove each spare that is shorter than a segment, as this one does.
#[test]
fn p10_an_earlier_release_removes_the_manifest_and_the_next_start_writes_it_again() {
    let (disk, mut acknowledged) = (SimDisk::new(1), 0);
    work(&disk, &mut acknowledged).unwrap();
    let ordinary = MANIFEST.replace("-0", "-1");
    disk.rename(MANIFEST, &ordinary).unwrap();
    assert!(is_whole(&disk, acknowledged));
    assert!(!disk.visible().contains_key(&ordinary));
    disk.remove(&newest_segment(&disk)).unwrap();
    assert!(exists(&disk, &identity()).is_err());
}
