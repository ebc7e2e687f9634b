//! The Raft log notices that it has lost records because a file is missing or cut short, also if bits are flipped
//! besides. It never mistakes a crash for such a loss (P10 in `docs/internals/rules.md`).

use std::collections::BTreeMap;

use quorate_random::Rng;
use quorate_storage::ShardId;
use quorate_storage::disk::{Disk, SimDisk};
use quorate_storage::log::{LogError, MANIFEST, OpenError, RaftLog, exists, vouched, vouched_frames};

use crate::log_common::{
    Model, append, batch, commit, compact, hard_state, identity, model_after, model_of, newest_segment, open,
    options, reset, tombstone,
};

const SEGMENT: u64 = 4096;
/// Where a segment file has the first copy of the log's bounds, which name its oldest and its newest segment.
const BOUNDS_AT: usize = 544;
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

type Files = BTreeMap<String, Vec<u8>>;

fn disk_with(files: &Files) -> SimDisk {
    let disk = SimDisk::new(1);
    for (name, content) in files {
        disk.write_at(&disk.create(name, 0).unwrap(), 0, content).unwrap();
    }
    disk
}

/// What may be left of `files`: each of their subsets, and all of them with one cut short.
fn remainders(files: &Files) -> Vec<Files> {
    let subset = |mask: u32| {
        let kept = files.iter().enumerate().filter(|(n, _)| mask >> n & 1 == 1);
        kept.map(|(_, (name, content))| (name.clone(), content.clone()))
            .collect()
    };
    let mut remainders: Vec<Files> = (0..1 << files.len()).map(subset).collect();
    for (name, content) in files {
        // These two offsets are between frames, where a cut leaves no part of one.
        let frames = vouched(content);
        let ends = [frames.start, frames.end].map(|end| end as usize);
        for len in ends
            .into_iter()
            .chain([content.len() / 2, content.len().saturating_sub(1)])
        {
            let mut rest = files.clone();
            rest.insert(name.clone(), content[..len].to_vec());
            remainders.push(rest);
        }
    }
    remainders
}

fn is_whole(disk: &SimDisk, acknowledged: u64) -> bool {
    let shards = open(disk, SEGMENT).1.shards;
    let last = shards.get(&ShardId(1)).and_then(|shard| shard.entries.last());
    last.map_or(0, |entry| entry.index.0) >= acknowledged
        && (acknowledged == 0 || shards.contains_key(&ShardId(2)))
        && shards.values().all(|shard| !shard.quarantined)
}

#[test]
fn p10_after_a_crash_at_any_step_the_loss_of_any_files_is_noticed_or_harmless() {
    lose_files_at_each_step();
}

pub(crate) fn lose_files_at_each_step() {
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
        for files in remainders(&disk.visible()) {
            let rest = disk_with(&files);
            let left = BTreeMap::from_iter(files.iter().map(|(name, content)| (name, content.len())));
            match exists(&rest, &identity()) {
                Ok(true) => {
                    assert!(
                        is_whole(&rest, acknowledged),
                        "a lost segment is noticed\nround {round}: {left:?}"
                    );
                    harmless += 1;
                }
                Ok(false) => gone += 1,
                Err(error) => {
                    let (text, causes) = (error.to_string(), ["is missing", "is cut short", "is shorter"]);
                    assert!(causes.iter().any(|cause| text.contains(cause)), "{text}");
                    let is_hit = |(name, content): (&String, &Vec<u8>)| {
                        name.starts_with("raft-") && files.get(name) != Some(content)
                    };
                    assert!(disk.visible().iter().any(is_hit), "{left:?}: {text}");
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

/// A log in which replicas of four shards come, vote, append and go, and what it holds.
fn log_of_changing_replicas(rng: &mut Rng) -> (SimDisk, Model) {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    let mut batches = Vec::new();
    for term in 1..rng.range(5, 60) {
        let shard = rng.below(4);
        let held = model_after(&batches).remove(&ShardId(shard)).unwrap_or_default();
        let ops = match (held.replica, rng.below(5)) {
            (None, _) => vec![reset(shard, 5, 1), hard_state(shard, term, term, 5)],
            (Some(replica), 0) => vec![tombstone(shard, replica.0)],
            (Some(replica), 1) => vec![hard_state(shard, replica.0, term, 5)],
            (Some(_), _) => vec![append(shard, held.last() + 1, 2, term)],
        };
        commit(&mut log, ops.clone());
        batches.push(batch(ops));
    }
    (disk, model_after(&batches))
}

/// Flips bits in synced frames, cuts files and removes them, in any combination.
fn damage_at_random(disk: &SimDisk, rng: &mut Rng) {
    for _ in 0..rng.range(1, 3) {
        let files = Vec::from_iter(disk.visible());
        if files.is_empty() {
            return;
        }
        let (name, content) = rng.pick(&files);
        let synced = vouched(content);
        match rng.below(8) {
            0 => disk.remove(name).unwrap(),
            1 => disk.cut(name, rng.range(0, content.len() as u64)),
            2 | 3 if !synced.is_empty() => {
                disk.flip_bit(name, rng.range(8 * synced.start, 8 * synced.end - 1))
            }
            // It takes a flip in every frame of a shard to erase it.
            kind => {
                let shard = ShardId(rng.below(4));
                for (name, content) in &files {
                    for frame in vouched_frames(content) {
                        let bytes = if kind % 2 == 0 { frame.header } else { frame.body };
                        if frame.shards.contains(&shard) {
                            disk.flip_bit(name, rng.range(8 * bytes.start, 8 * bytes.end - 1));
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn p10_a_randomly_damaged_log_is_refused_or_says_what_it_may_have_lost() {
    let (mut refused, mut in_doubt) = (0, 0);
    for seed in 0..400 {
        let mut rng = Rng::new(seed);
        let (disk, written) = log_of_changing_replicas(&mut rng);
        damage_at_random(&disk, &mut rng);
        if !matches!(exists(&disk, &identity()), Ok(true)) {
            refused += 1;
            continue;
        }
        // The first open replaces the evidence by its own records.
        for _ in 0..2 {
            let recovered = open(&disk, SEGMENT).1;
            let found = model_of(&recovered);
            for (shard, written) in &written {
                let found = found.get(shard);
                let is_noticed = found.map_or(recovered.unlisted_quarantined, |found| found.quarantined);
                // Nothing matters of a removed replica but that it is gone.
                let is_whole = found.is_some_and(|found| {
                    (found.replica, found.hard_state, &found.entries)
                        == (written.replica, written.hard_state, &written.entries)
                });
                assert!(
                    is_whole || is_noticed,
                    "seed {seed}: {written:?} is now {found:?}"
                );
                let is_listed = found.is_some_and(|found| found.replica == written.replica);
                assert!(
                    is_listed || !recovered.lists_all_replicas(),
                    "seed {seed}: {written:?} is forgotten: {found:?}"
                );
                in_doubt += u32::from(!is_listed && !recovered.unlisted_quarantined);
            }
        }
    }
    assert!(refused > 20 && in_doubt > 20, "{refused}, {in_doubt}");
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
    // One copy of the bounds is enough.
    segments
        .iter()
        .for_each(|name| disk.flip_bit(name, 8 * BOUNDS_AT as u64));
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

#[test]
fn p10_a_segment_that_was_made_for_one_large_batch_is_refused_if_it_is_cut_short() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    let large = batch([append(1, 1, 500, 1)]);
    while !log.write_in_steps(&large).unwrap() {}
    log.sync().unwrap();
    let name = newest_segment(&disk);
    let len = disk.visible()[&name].len() as u64;
    assert!(len > SEGMENT);
    disk.cut(&name, len - 1);
    let error = exists(&disk, &identity()).unwrap_err().to_string();
    assert!(error.starts_with(&format!("{name}: is cut short")), "{error}");
}

/// The segments on `disk` as releases up to 0.1.4 write them: without their lengths and the log's bounds.
fn segments_of_earlier_release(disk: &SimDisk) -> Files {
    let mut files = disk.visible();
    for content in files.values_mut() {
        content[64..72].fill(0);
        let crc = crc32c::crc32c_append(crc32c::crc32c(&content[..12]), &content[16..512]);
        content[12..16].copy_from_slice(&crc.to_le_bytes());
        content[BOUNDS_AT..1024].fill(0);
    }
    files
}

#[test]
fn p10_a_cut_at_any_byte_of_an_earlier_releases_newest_segment_is_noticed_or_harmless() {
    cut_earlier_segment_at_each_byte();
}

pub(crate) fn cut_earlier_segment_at_each_byte() {
    // The last of these batches get a segment of their own length.
    for batches in [&[3, 10, 1][..], &[10; 9], &[2, 200]] {
        let disk = SimDisk::new(1);
        let (mut log, _) = open(&disk, SEGMENT);
        commit(&mut log, [hard_state(2, 20, 7, 0)]);
        let mut last = 0;
        for count in batches {
            commit(&mut log, [append(1, last + 1, *count, 1)]);
            last += count;
        }
        let (files, newest) = (segments_of_earlier_release(&disk), newest_segment(&disk));
        assert!(is_whole(&disk_with(&files), last));
        for len in 0..files[&newest].len() as u64 {
            let disk = disk_with(&files);
            disk.cut(&newest, len);
            match RaftLog::open(disk.clone(), identity(), options(SEGMENT)).err() {
                None => assert!(
                    is_whole(&disk, last),
                    "a cut segment is noticed\n{batches:?} at {len}"
                ),
                Some(error) => assert!(error.to_string().contains("short"), "{error}"),
            }
        }
    }
}

#[test]
fn p10_an_earlier_releases_segment_opens_after_the_size_of_segments_has_changed() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    commit(&mut log, [hard_state(2, 20, 7, 0), append(1, 1, 10, 1)]);
    for size in [SEGMENT / 2, SEGMENT * 2] {
        let (_, recovered) = open(&disk_with(&segments_of_earlier_release(&disk)), size);
        assert_eq!(recovered.shards[&ShardId(1)].entries.len(), 10);
    }
}

/// A log of three segments or more as release 0.1.4 writes it, with the bounds in a manifest.
fn log_with_a_manifest() -> (Files, Vec<String>) {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    commit(&mut log, [hard_state(2, 20, 7, 0)]);
    for first in (1..150).step_by(10) {
        commit(&mut log, [append(1, first, 10, 1)]);
    }
    let mut files = segments_of_earlier_release(&disk);
    let segments = Vec::from_iter(files.keys().cloned());
    assert!(segments.len() >= 3);
    let mut record = [1, segments.len() as u64].map(u64::to_le_bytes).concat();
    record.extend(crc32c::crc32c(&record).to_le_bytes());
    files.insert(MANIFEST.into(), [vec![0; 512], record.repeat(2)].concat());
    (files, segments)
}

#[test]
fn p10_the_manifest_of_an_earlier_release_counts_until_the_segments_have_the_bounds() {
    let (files, segments) = log_with_a_manifest();
    for lost in &segments {
        let disk = disk_with(&files);
        disk.remove(lost).unwrap();
        assert!(exists(&disk, &identity()).is_err(), "{lost}");
    }
    let disk = disk_with(&files);
    assert!(is_whole(&disk, 150));
    assert!(!disk.durable().contains_key(MANIFEST));
    let mut segments = disk.list().unwrap();
    segments.retain(|name| name.starts_with("raft-"));
    for lost in segments[1..].iter().rev() {
        disk.remove(lost).unwrap();
        assert!(exists(&disk, &identity()).is_err(), "{lost}");
    }
}
