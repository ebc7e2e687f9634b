//! Each worker thread of a store has its own Raft log. When the number of workers changes, the shards are
//! redistributed over new logs without any loss (P9 in `docs/internals/rules.md`).

use quorate_storage::disk::{Disk, Fault, SimDisk};
use quorate_storage::log::{LogSet, OpenError, OpenLog, Recovered, RecoveredShard, vouched};
use quorate_storage::{ShardId, StoreId};

use crate::log_common::{
    Model, append, batch, commit, compact, hard_state, identity, model_of, options, reset, tombstone,
};

const SEGMENT_BYTES: u64 = 32 << 10;

fn worker_of(shard: ShardId, count: usize) -> usize {
    shard.0 as usize % count
}

fn open(disk: &SimDisk, count: usize) -> Result<Vec<OpenLog<SimDisk>>, OpenError> {
    let set = LogSet::find(disk.clone(), identity(), options(SEGMENT_BYTES))?;
    let is_new = disk.visible().is_empty();
    assert_eq!(set.lost()?, vec![is_new; set.count()], "a crash is no loss");
    set.open_for(count, |shard| worker_of(shard, count), LogSet::open_each)
}

/// What the logs hold, each of which must have only the shards of its worker.
fn held(logs: Vec<OpenLog<SimDisk>>) -> Recovered {
    for (worker, (_, recovered)) in logs.iter().enumerate() {
        assert!(
            recovered
                .shards
                .keys()
                .all(|shard| worker_of(*shard, logs.len()) == worker)
        );
    }
    Recovered::joined(logs.into_iter().map(|(_, recovered)| recovered))
}

/// A disk with the logs of so many workers, and records of every kind in them.
fn filled(count: usize, seed: u64) -> (SimDisk, Model) {
    let disk = SimDisk::new(seed);
    let mut logs = open(&disk, count).unwrap();
    let mut ops = vec![
        hard_state(4, 40, 2, 0),
        tombstone(4, 40),
        hard_state(5, 50, 7, 90),
        reset(5, 90, 6),
    ];
    for shard in 0..4 {
        ops.push(hard_state(shard, 10 + shard, 3, 5));
        ops.extend((0..12).map(|nth| append(shard, 1 + 10 * nth, 10, 3)));
        ops.push(compact(shard, shard * 7, 3));
    }
    for op in ops {
        commit(&mut logs[worker_of(op.shard(), count)].0, [op]);
    }
    drop(logs);
    let model = model_of(&held(open(&disk, count).unwrap()));
    assert_eq!((model.len(), model[&ShardId(3)].entries.len()), (6, 99));
    (disk, model)
}

fn assert_only_one_set(disk: &SimDisk) {
    let names = disk.list().unwrap();
    let set = |name: &String| {
        name.starts_with("set")
            .then(|| name.split('.').next().unwrap().to_owned())
    };
    assert!(
        names
            .iter()
            .all(|name| set(name) == set(&names[0]) && name.ends_with(".log")),
        "{names:?}"
    );
}

#[test]
fn every_number_of_workers_finds_the_same_records() {
    let (disk, model) = filled(1, 1);
    for count in [3, 2, 2, 7, 1, 4] {
        let logs = open(&disk, count).unwrap();
        assert_eq!(logs.len(), count);
        assert_eq!(model_of(&held(logs)), model, "{count} workers");
        assert_only_one_set(&disk);
    }
}

#[test]
fn a_crash_at_any_step_loses_nothing_and_leaves_nothing_behind() {
    crash_at_each_step();
}

pub(crate) fn crash_at_each_step() {
    for (before, tried, after) in [(1, 3, 3), (1, 3, 1), (3, 2, 4), (2, 1, 2)] {
        for step in 1.. {
            let (disk, model) = filled(before, step);
            disk.crash_at(step);
            if open(&disk, tried).is_ok() {
                assert!(step > 20, "only {step} steps");
                break;
            }
            // A kill keeps what is not durable, and the power may fail in the start after it.
            if step % 2 == 0 {
                disk.process_kill();
                disk.crash_at(1 + step / 2 % 9);
                drop(open(&disk, after));
            }
            disk.crash(step);
            let found = held(open(&disk, after).unwrap());
            assert!(
                model_of(&found) == model,
                "the new logs hold what the old ones held\n{before}, {tried}, {after} workers, step {step}"
            );
            assert!(!found.unlisted_quarantined);
            assert_only_one_set(&disk);
        }
    }
}

#[test]
fn damage_quarantines_the_shards_of_its_log_whoever_gets_them() {
    damage_one_log();
}

pub(crate) fn damage_one_log() {
    let (disk, _) = filled(2, 1);
    let files = disk.visible();
    let (name, content) = files
        .iter()
        .find(|(name, _)| name.starts_with("set1.1of2.raft-"))
        .unwrap();
    // The header of a frame, so that nothing says whose records it had.
    let frames = vouched(content);
    (0..64).for_each(|byte| disk.flip_bit(name, 8 * (frames.start + byte)));

    for (start, count) in [3, 1, 2].into_iter().enumerate() {
        let logs = open(&disk, count).unwrap();
        assert!(logs.iter().all(|(_, recovered)| recovered.unlisted_quarantined));
        let found = held(logs);
        let quarantined = found
            .shards
            .iter()
            .filter(|(_, of)| of.quarantined)
            .map(|(shard, _)| shard.0);
        assert!(
            quarantined.eq([1, 3, 5]),
            "a quarantine moves with its shard\n{count} workers"
        );
        assert_eq!(
            found.notes.iter().any(|note| note.starts_with(name)),
            start == 0,
            "{:?}",
            found.notes
        );
    }
}

#[test]
fn without_room_for_new_logs_the_old_ones_stay() {
    let (disk, model) = filled(1, 1);
    let used: usize = disk.visible().values().map(Vec::len).sum();
    disk.set_capacity(used as u64 + SEGMENT_BYTES);
    let logs = open(&disk, 4).unwrap();
    assert_eq!(logs.len(), 1);
    let found = held(logs);
    assert_eq!(model_of(&found), model);
    assert!(
        found.notes[0].starts_with("not enough disk space for the logs of 4 workers"),
        "{:?}",
        found.notes
    );
    assert_only_one_set(&disk);
}

#[test]
fn a_stray_file_of_a_later_set_is_named_and_nothing_is_removed() {
    let (disk, _) = filled(2, 1);
    let before = disk.visible();
    let (name, content) = before.iter().find(|(name, _)| name.contains("raft-")).unwrap();
    let stray = name.replace("set1.", "set9.");
    let file = disk.create(&stray, 0).unwrap();
    disk.write_at(&file, 0, content).unwrap();
    let mut other = identity();
    other.store = StoreId(2);

    let set = LogSet::find(disk.clone(), other, options(SEGMENT_BYTES)).unwrap();
    let error = set.open_for(2, |_| 0, LogSet::open_each).err().unwrap();
    assert!(
        error.to_string().starts_with(&format!("{stray}: belongs to")),
        "{error}"
    );
    assert!(before.keys().all(|name| disk.visible().contains_key(name)));
}

#[test]
fn a_write_that_fails_names_the_file_as_it_lies_in_the_directory() {
    let (disk, _) = filled(2, 1);
    let (mut log, _) = open(&disk, 2).unwrap().remove(1);
    disk.fail_write(1, Fault::Device);
    for _ in 0..2 {
        let error = log.write(&batch([hard_state(1, 11, 4, 5)])).unwrap_err();
        assert!(error.file.starts_with("set1.1of2.raft-"), "{error}");
        assert!(disk.visible().contains_key(&error.file), "{error}");
    }
}

#[test]
fn p10_without_its_marker_an_unfinished_set_lacks_only_whole_logs() {
    lose_the_marker_at_each_step();
}

pub(crate) fn lose_the_marker_at_each_step() {
    let mut unfinished = 0;
    for step in 1.. {
        let (disk, model) = filled(1, step);
        disk.crash_at(step);
        if open(&disk, 2).is_ok() {
            break;
        }
        disk.crash(step);
        if disk.remove("set1.unfinished").is_err() {
            continue;
        }
        let set = LogSet::find(disk.clone(), identity(), options(SEGMENT_BYTES)).unwrap();
        let lost = set.lost().unwrap();
        unfinished += usize::from(lost.contains(&true));
        for worker in (0..set.count()).filter(|worker| !lost[*worker]) {
            let mut own = model.clone();
            own.retain(|shard, _| worker_of(*shard, set.count()) == worker);
            assert!(
                model_of(&set.open(worker).unwrap().1) == own,
                "a half-written log is noticed\nstep {step}, worker {worker}"
            );
        }
    }
    assert!(unfinished > 10, "only {unfinished} steps");
}

#[test]
fn p10_a_lost_log_is_replaced_whole_or_not_at_all() {
    replace_a_log_at_each_step();
}

pub(crate) fn replace_a_log_at_each_step() {
    let quarantined = RecoveredShard {
        quarantined: true,
        ..RecoveredShard::default()
    };
    // So many that the records do not fit into the new log's first segment.
    let records = Recovered {
        shards: (0..900)
            .map(|shard| (ShardId(shard), quarantined.clone()))
            .collect(),
        ..Recovered::default()
    };
    for removed in ["set1.1of3.", "set1.1of3.raft-"] {
        for step in 1.. {
            let (disk, model) = filled(3, step);
            for name in disk.list().unwrap() {
                if name.starts_with(removed) {
                    disk.remove(&name).unwrap();
                }
            }
            disk.sync_dir().unwrap();
            let set = LogSet::find(disk.clone(), identity(), options(SEGMENT_BYTES)).unwrap();
            assert_eq!(set.lost().unwrap(), [false, true, false]);
            let replace = || set.replace_lost(records.clone(), |shard| worker_of(shard, 3));
            disk.crash_at(step);
            let is_replaced = replace().is_ok();
            disk.crash(step);
            assert!(!is_replaced || set.lost().unwrap() == [false; 3]);
            replace().unwrap();

            let mut found = held(open(&disk, 3).unwrap());
            let replaced = found
                .shards
                .iter()
                .filter(|(shard, _)| worker_of(**shard, 3) == 1);
            assert!(
                replaced.filter(|(_, of)| of.quarantined).count() == 300,
                "a half-written log is noticed\nstep {step}"
            );
            found.shards.retain(|shard, _| worker_of(*shard, 3) != 1);
            assert!(model_of(&found).iter().all(|(shard, of)| model[shard] == *of));
            assert_only_one_set(&disk);
            if is_replaced {
                break;
            }
        }
    }
}
