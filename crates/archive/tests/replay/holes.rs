//! A time that an archive lacks is refused, with the times that it has (Y1 in `docs/internals/rules.md`).

use std::fs;
use std::path::{Path, PathBuf};

use quorate_archive::replay::{Error, Refusal};
use quorate_proto::{ArchiveRecord, Op};
use quorate_request::Address;
use quorate_storage::ShardId;

use super::world::{Stored, World};

/// Counts up the key `n`, and archives that in a piece of its own. Returns a time just after the write.
fn count(world: &mut World) -> u64 {
    let shard = world.holder(&Address::hashed(b"n"));
    world.write(
        shard,
        Op::Increment {
            key: "n".into(),
            delta: 1,
        },
    );
    let time_ms = world.now_ms;
    world.round();
    world.round();
    world.end_piece();
    time_ms
}

#[track_caller]
fn counted(archive: &Stored, time_ms: u64) -> String {
    archive.restore(time_ms).unwrap().redis["n"].clone()
}

#[track_caller]
fn refusal(archive: &Stored, time_ms: u64) -> Refusal {
    match archive.restore(time_ms) {
        Err(Error::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .collect()
}

#[test]
fn a_time_outside_the_archive_is_refused() {
    let mut world = World::new();
    count(&mut world);
    let archive = world.store();
    let times = archive.times();
    let (first, last) = (*times[0].start(), *times[0].end());
    assert!(archive.restore(first).unwrap().redis.is_empty());
    assert_eq!(counted(&archive, last), "1");
    for time_ms in [0, first - 1, last + 1, u64::MAX] {
        let refusal = refusal(&archive, time_ms);
        assert_eq!(refusal.times, times);
        assert_eq!(refusal.to_string().contains("try again"), time_ms == last + 1);
    }
    assert_eq!(
        refusal(&archive, 0).to_string(),
        "cannot restore 1970-01-01T00:00:00.000Z: the time is outside the archive; the archive has the times from \
         2023-11-14T22:13:20.007Z to 2023-11-14T22:13:20.017Z"
    );
}

#[test]
fn lost_entries_leave_a_hole_until_the_next_checkpoint() {
    for (is_recorded, cause) in [
        (true, "could not follow the log of shard 1"),
        (false, "lacks the entries of shard 1"),
    ] {
        let mut world = World::new();
        let (before_ms, shard) = (count(&mut world), ShardId(1));
        world.write(shard, Op::Noop);
        world.logs.get_mut(&shard).unwrap().archived += 1;
        world.write(shard, Op::Noop);
        world
            .records
            .extend(is_recorded.then_some(ArchiveRecord::Break { shard }));
        let within_ms = count(&mut world);
        let from_ms = world.checkpoint();
        let (after_ms, archive) = (count(&mut world), world.store());

        let refused = refusal(&archive, within_ms);
        assert!(refused.to_string().contains(cause), "{refused}");
        let [first, second] = &refused.times[..] else {
            panic!("{refused}")
        };
        assert_eq!((*first.end(), *second.start()), (before_ms, from_ms));
        assert_eq!(
            [before_ms, from_ms, after_ms].map(|time_ms| counted(&archive, time_ms)),
            ["1", "2", "3"]
        );
        for time_ms in [before_ms + 1, from_ms - 1] {
            refusal(&archive, time_ms);
        }
    }
}

#[test]
fn no_missing_or_damaged_file_gives_a_wrong_restore() {
    let mut world = World::new();
    let mut times = vec![count(&mut world), count(&mut world)];
    world.checkpoint();
    times.extend([count(&mut world), count(&mut world)]);
    let (archive, mut refusals) = (world.store(), 0);
    for file in files(archive.directory.path()) {
        let whole = fs::read(&file).unwrap();
        let mut damaged = whole.clone();
        damaged[whole.len() / 2] ^= 1;
        for content in [Some(damaged), None] {
            content
                .map_or_else(|| fs::remove_file(&file), |content| fs::write(&file, content))
                .unwrap();
            for (count, time_ms) in (1..).zip(&times) {
                match archive.restore(*time_ms) {
                    Ok(keys) => assert_eq!(keys.redis["n"], count.to_string(), "{file:?}"),
                    Err(Error::Refused(refused)) => {
                        assert!(
                            !refused.times.iter().any(|range| range.contains(time_ms)),
                            "{file:?}: {refused}"
                        );
                        refusals += 1;
                    }
                    Err(Error::Failed(_)) => {}
                }
            }
        }
        fs::write(&file, whole).unwrap();
    }
    assert!(refusals >= 2 * times.len());
}
