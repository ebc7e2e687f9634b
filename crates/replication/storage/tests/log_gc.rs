//! Garbage collection of the Raft log: dead segments are freed, and the live records of every shard survive.

use quorate_raft::{HardState, ReplicaId, Term};
use quorate_random::SplitMix64;
use quorate_storage::ShardId;
use quorate_storage::disk::SimDisk;
use quorate_storage::log::{LogBatch, LogOp, LogOptions, RaftLog};

use crate::log_common::*;

const SEGMENT: u64 = 4096;

/// A busy shard appends and compacts `count` times.
fn churn(log: &mut RaftLog<SimDisk>, batches: &mut Vec<LogBatch>, count: u64) {
    let first = batches.len() as u64 * 3 + 1;
    for n in 0..count {
        let index = first + 3 * n;
        let previous = index - 1;
        let ops = [
            append(1, index, 3, 1),
            hard_state(1, 5, 1, previous),
            compact(1, previous, 1),
        ];
        batches.push(batch(ops));
        log.write(&batches[batches.len() - 1]).unwrap();
        log.sync().unwrap();
        maintain_all(log);
    }
}

#[test]
fn the_log_stays_small_in_a_long_run() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    let mut batches = Vec::new();
    let (mut most, mut files) = (0, 0);
    for _ in 0..200 {
        churn(&mut log, &mut batches, 10);
        most = most.max(log.bytes_on_disk());
        files = files.max(disk.visible().len());
    }
    assert!(most <= 3 * SEGMENT, "{most} bytes");
    assert!(
        files <= 3 + 1 + 2,
        "{files} files: three in use, one prepared, two spares"
    );
    assert!(
        disk.counts().creates < 10,
        "{} files were made instead of recycled",
        disk.counts().creates
    );
    assert_eq!(model_of(&open(&disk, SEGMENT).1), model_after(&batches));
}

#[test]
fn a_log_at_rest_takes_the_same_space_wherever_the_load_ended() {
    let mut most = 0;
    for rounds in 1..40 {
        let disk = SimDisk::new(rounds);
        let (mut log, _) = open(&disk, SEGMENT);
        // Six segments that nobody needs afterwards.
        for first in (1..300).step_by(10) {
            commit(&mut log, [append(2, first, 10, 1)]);
        }
        commit(&mut log, [tombstone(2, 2)]);
        let mut batches = Vec::new();
        churn(&mut log, &mut batches, rounds);
        most = most.max(disk.visible().len());
        log.rest().unwrap();
        assert_eq!(disk.visible().len(), 3, "after {rounds} rounds");
        churn(&mut log, &mut batches, 30);
        let found = model_of(&open(&disk, SEGMENT).1);
        assert_eq!(found[&ShardId(1)], model_after(&batches)[&ShardId(1)]);
    }
    assert!(most > 3, "there were files to remove");
}

/// A freed segment becomes the next one. The half-filled spare that it displaces must not be left over.
#[test]
fn a_log_at_rest_keeps_no_file_that_was_half_filled() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    let is_filling = || disk.visible().values().any(|file| (file.len() as u64) < SEGMENT);
    let mut first = 1;
    while log.bytes_on_disk() < 2 * SEGMENT || !is_filling() {
        assert!(first < 1_000, "no file is filled");
        log.write(&batch([append(2, first, 1, 1)])).unwrap();
        log.sync().unwrap();
        log.maintain().unwrap();
        first += 1;
    }
    log.write(&batch([tombstone(2, 2)])).unwrap();
    maintain_all(&mut log);
    assert!(is_filling());
    log.rest().unwrap();
    maintain_all(&mut log);
    assert!(!is_filling());
}

#[test]
fn a_log_at_rest_gives_up_a_segment_that_a_large_batch_made_longer() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    let batches = [
        batch([append(1, 1, 100, 1), hard_state(1, 5, 1, 100)]),
        batch([compact(1, 99, 1)]),
    ];
    for batch in &batches {
        log.write(batch).unwrap();
        log.sync().unwrap();
        maintain_all(&mut log);
    }
    assert!(log.bytes_on_disk() > 2 * SEGMENT, "a busy log keeps it");
    log.rest().unwrap();
    maintain_all(&mut log);
    assert_eq!(log.bytes_on_disk(), SEGMENT);
    assert_eq!(model_of(&open(&disk, SEGMENT).1), model_after(&batches));
}

#[test]
fn a_straggler_does_not_pin_segments() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    // Everything that a shard may leave: entries, a hard state, a base, a tombstone, an overwritten tail.
    let rests = vec![
        append(2, 1, 6, 1),
        append(2, 4, 2, 2),
        hard_state(2, 8, 2, 3),
        compact(2, 2, 1),
        hard_state(3, 9, 7, 0),
        reset(4, 100, 3),
        append(4, 101, 1, 4),
        append(5, 1, 4, 1),
        hard_state(5, 10, 1, 1),
        tombstone(5, 10),
        tombstone(6, 11),
        hard_state(6, 12, 1, 0),
    ];
    commit(&mut log, rests.clone());
    let mut batches = Vec::new();
    let mut expected = model_after(&[batch(rests)]);
    expected.extend(model_after(&batches));
    let mut most = 0;
    for _ in 0..50 {
        churn(&mut log, &mut batches, 10);
        most = most.max(log.bytes_on_disk());
    }
    assert!(most <= 4 * SEGMENT, "{most} bytes");
    let mut found = model_of(&open(&disk, SEGMENT).1);
    let busy = found.remove(&ShardId(1));
    assert_eq!(busy, model_after(&batches).remove(&ShardId(1)));
    assert_eq!(found, expected);
    assert_eq!(
        found[&ShardId(5)].hard_state,
        HardState::default(),
        "the tombstone voids the hard state"
    );
    assert_eq!(found[&ShardId(6)].tombstone, Some(ReplicaId(11)));
    assert_eq!(found[&ShardId(3)].hard_state.term, Term(7));
}

/// Reading it would find the damage, and would keep writes waiting for the disk.
#[test]
fn a_segment_in_which_only_states_are_live_is_freed_without_being_read() {
    const FIRST: &str = "raft-0000000000000001.log";
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    commit(&mut log, [append(2, 1, 6, 1)]);
    commit(&mut log, [hard_state(2, 8, 1, 6), compact(2, 6, 1)]);
    disk.flip_bit(FIRST, 8 * 1100);
    churn(&mut log, &mut Vec::new(), 100);
    assert!(!disk.visible().contains_key(FIRST));
    let found = &open(&disk, SEGMENT).1.shards[&ShardId(2)];
    assert_eq!((found.base.0.0, found.hard_state.commit.0), (6, 6));
    assert!(!found.quarantined);
}

#[test]
fn moved_entries_can_be_moved_again_overwritten_and_compacted() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    commit(&mut log, [append(2, 1, 12, 1)]);
    let mut batches = Vec::new();
    churn(&mut log, &mut batches, 300);
    commit(&mut log, [append(2, 9, 2, 2)]);
    churn(&mut log, &mut batches, 300);
    commit(&mut log, [compact(2, 5, 1)]);
    churn(&mut log, &mut batches, 300);
    drop(log);
    let expected = model_after(&[batch([append(2, 1, 12, 1), append(2, 9, 2, 2), compact(2, 5, 1)])]);
    assert_eq!(
        model_of(&open(&disk, SEGMENT).1)[&ShardId(2)],
        expected[&ShardId(2)]
    );
}

#[test]
fn many_resting_shards_are_moved_in_steps() {
    let disk = SimDisk::new(1);
    let segment = 256 << 10;
    let (mut log, _) = open(&disk, segment);
    let rests: Vec<_> = (10..3010)
        .flat_map(|shard| [hard_state(shard, shard, 1, 0), append(shard, 1, 1, 1)])
        .collect();
    for ops in rests.chunks(100) {
        commit(&mut log, ops);
    }
    let mut expected = model_after(&[batch(rests)]);
    let mut batches = Vec::new();
    for n in 0..3000 {
        let index = 20 * n + 1;
        batches.push(batch([append(1, index, 20, 1), compact(1, index + 19, 1)]));
        log.write(&batches[n as usize]).unwrap();
        if n % 100 == 0 {
            log.sync().unwrap();
            maintain_all(&mut log);
        }
    }
    maintain_all(&mut log);
    assert!(
        log.bytes_on_disk() <= 12 * segment,
        "{} segments",
        log.bytes_on_disk() / segment
    );
    assert!(
        !disk.visible().contains_key("raft-0000000000000001.log"),
        "nothing was moved"
    );
    expected.extend(model_after(&batches));
    log.sync().unwrap();
    assert!(model_of(&open(&disk, segment).1) == expected);
}

#[test]
fn a_segment_is_not_freed_before_what_made_its_records_dead_is_durable() {
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        let (mut log, _) = open(&disk, SEGMENT);
        let mut last = 0;
        while disk
            .visible()
            .keys()
            .filter(|name| name.starts_with("raft-"))
            .count()
            < 4
        {
            commit(&mut log, [append(1, last + 1, 5, 1)]);
            last += 5;
        }
        log.write(&batch([compact(1, last, 1)])).unwrap();
        maintain_all(&mut log);
        disk.crash(seed);
        let shard = &open(&disk, SEGMENT).1.shards[&ShardId(1)];
        assert_eq!(shard.base.0.0 + shard.entries.len() as u64, last, "seed {seed}");
    }
}

#[test]
fn a_process_that_keeps_crashing_does_not_pile_up_segments() {
    let disk = SimDisk::new(1);
    let mut batches = Vec::new();
    for n in 0..100 {
        let (mut log, recovered) = open(&disk, SEGMENT);
        assert_eq!(model_of(&recovered), model_after(&batches));
        if n % 3 == 0 {
            batches.push(batch([append(1, batches.len() as u64 + 1, 1, 1)]));
            log.write(&batches[batches.len() - 1]).unwrap();
        }
        drop(log);
        disk.process_kill();
    }
    let files = disk.visible();
    assert!(files.len() <= 10, "{:?}", files.keys());
}

#[test]
fn damage_found_while_moving_stops_the_log_and_quarantines_at_the_next_open() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, SEGMENT);
    commit(&mut log, [append(2, 1, 6, 1)]);
    let mut batches = Vec::new();
    churn(&mut log, &mut batches, 10);
    disk.flip_bit("raft-0000000000000001.log", 8 * 1100);
    let mut index = 3 * batches.len() as u64 + 1;
    let error = loop {
        commit(&mut log, [append(1, index, 3, 1), compact(1, index + 1, 1)]);
        index += 3;
        match log.maintain() {
            Ok(_) => {}
            Err(error) => break error.to_string(),
        }
    };
    assert_eq!(
        error,
        "Raft log raft-0000000000000001.log: moving records failed: no valid record at offset 1024"
    );
    let (mut log, recovered) = open(&disk, SEGMENT);
    assert!(recovered.shards[&ShardId(2)].quarantined);
    maintain_all(&mut log);
}

/// A spare's header is overwritten with a new sequence number. If the file could be found under its old
/// segment's name after that, the log would not open.
#[test]
fn a_spare_is_not_overwritten_before_its_name_is_durable() {
    for (dies_in, dies_in_open, seed) in
        (1..8).flat_map(|a| (1..8).flat_map(move |b| (0..6).map(move |s| (a, b, s))))
    {
        let disk = SimDisk::new(seed);
        let (mut log, _) = open(&disk, SEGMENT);
        let mut last = 0;
        while disk
            .visible()
            .keys()
            .filter(|name| name.starts_with("raft-"))
            .count()
            < 3
        {
            commit(&mut log, [append(1, last + 1, 5, 1)]);
            last += 5;
        }
        commit(&mut log, [compact(1, last, 1)]);
        disk.crash_at(dies_in);
        while log.maintain().unwrap_or_default() {}
        disk.process_kill();
        disk.crash_at(dies_in_open);
        let _ = RaftLog::open(disk.clone(), identity(), options(SEGMENT));
        disk.crash(seed);
        let recovered = open(&disk, SEGMENT).1;
        assert_eq!(
            recovered.shards[&ShardId(1)].base.0.0,
            last,
            "{dies_in} {dies_in_open} {seed}"
        );
    }
}

/// Many small live records in small segments take more than twice their live size however often they are moved, because
/// of frames, headers and unused segment ends. Garbage collection must still terminate.
#[test]
fn moving_live_records_that_barely_fit_finds_an_end() {
    let disk = SimDisk::new(1);
    let (mut log, _) = open(&disk, 2048);
    for shard in 1..40 {
        commit(&mut log, [hard_state(shard, shard, 1, 0)]);
        maintain_all(&mut log);
    }
    let expected = model_of(&open(&disk, 2048).1);
    assert_eq!(expected.len(), 39);
}

/// From any state that a random workload leaves, garbage collection ends within a few steps per segment, and loses
/// nothing.
#[test]
fn housekeeping_ends_within_a_few_steps_per_segment() {
    let mut moved = 0;
    for seed in 0..400 {
        let mut rng = SplitMix64::new(seed);
        let segment = 2048 << rng.below(4);
        let options = LogOptions {
            segment_bytes: segment,
            recycled_segments_max: rng.below(3) as usize,
        };
        let shards = 1 + rng.below(60);
        let payload_max = 1 + rng.below(600);
        let disk = SimDisk::new(seed);
        let (mut log, _) = RaftLog::open(disk.clone(), identity(), options.clone()).unwrap();
        let mut batches = Vec::new();
        let mut model = model_after(&batches);
        for _ in 0..1 + rng.below(150) {
            let shard = 1 + rng.below(shards);
            let state = model.entry(ShardId(shard)).or_default();
            let op = match rng.below(4) {
                0 => hard_state(shard, shard, 1, state.last()),
                1 if state.last() > 0 => {
                    let base = state.base.0.0;
                    compact(shard, base + rng.below(state.last() - base + 1), 1)
                }
                _ => {
                    let mut op = append(shard, state.last() + 1, 1 + rng.below(3), 1);
                    if let LogOp::Append { entries, .. } = &mut op {
                        for entry in entries {
                            let len = 8 + rng.below(payload_max) as usize;
                            entry.payload = payload(entry.index.0, 1, len);
                        }
                    }
                    op
                }
            };
            state.apply(&op);
            commit(&mut log, [op.clone()]);
            batches.push(batch([op]));
            if rng.below(8) == 0 {
                moved += maintain_bounded(&mut log, &disk, seed);
            }
        }
        moved += maintain_bounded(&mut log, &disk, seed);
        assert!(!log.maintain().unwrap(), "seed {seed}: at rest");
        assert_eq!(
            model_of(&RaftLog::open(disk, identity(), options).unwrap().1),
            model,
            "seed {seed}"
        );
    }
    assert!(moved > 1000, "{moved} steps: the workload leaves nothing to do");
}

/// Runs garbage collection to completion, and returns the number of steps.
fn maintain_bounded(log: &mut RaftLog<SimDisk>, disk: &SimDisk, seed: u64) -> usize {
    let segments = disk
        .visible()
        .keys()
        .filter(|name| name.starts_with("raft-"))
        .count();
    // At most: 5 steps through the entries, one for the states (there are few), one to free it; the segments
    // that are written meanwhile are prepared in a few steps and then left alone.
    let bound = 8 * segments + 8;
    for steps in 0..=bound {
        if !log.maintain().unwrap() {
            return steps;
        }
    }
    panic!("seed {seed}: more than {bound} steps for {segments} segments");
}

/// Zero-filling a segment of 64 MiB takes tens of milliseconds. It must happen in steps, with writes possible between
/// any two.
#[test]
fn a_new_segment_is_filled_in_steps_and_writes_go_on_between_them() {
    let segment = 8 << 20;
    for writes in [0, 1, 40] {
        let disk = SimDisk::new(1);
        let (mut log, _) = open(&disk, segment);
        let mut batches = Vec::new();
        let mut last = 0;
        while log.bytes_on_disk() <= segment {
            // Larger than a step, so that the segment ends while the next one is in the making.
            let mut op = append(1, last + 1, 1, 1);
            if let LogOp::Append { entries, .. } = &mut op {
                entries[0].payload = payload(last + 1, 1, 300_000);
            }
            last += 1;
            batches.push(batch([op]));
            commit(&mut log, batches[batches.len() - 1].ops.clone());
            let before: usize = disk.visible().values().map(Vec::len).sum();
            if writes == 0 {
                maintain_all(&mut log);
            } else if last % writes == 0 {
                log.maintain().unwrap();
                let after: usize = disk.visible().values().map(Vec::len).sum();
                assert!(
                    after <= before + (1 << 20),
                    "a step allocated {} bytes",
                    after - before
                );
            }
        }
        drop(log);
        assert_eq!(
            model_of(&open(&disk, segment).1),
            model_after(&batches),
            "{writes}"
        );
        assert!(disk.visible().len() <= 4, "{:?}", disk.visible().keys());
    }
}
