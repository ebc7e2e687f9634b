//! A database that moves to a dedicated shard can be restored to any time of its move.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{ForwardBody, Op, Run, Unsplittable};
use quorate_storage::ShardId;

use super::world::World;

#[test]
fn a_restore_has_each_key_of_a_moving_database() {
    let (mut world, mut shard) = (World::new(), ShardId(1));
    let (mut keys, mut history) = (BTreeMap::new(), Vec::new());
    world.write(shard, Op::CountKeys);
    for step in 0..60 {
        let (key, value) = (format!("k{}", step % 20), step.to_string());
        let run = Run {
            keys: vec![key.clone().into()],
            commands: vec![
                ["set", &key, &value]
                    .map(|word| Bytes::from(word.to_owned()))
                    .to_vec(),
            ],
            ..Run::default()
        };
        let ForwardBody::Write(write) = run.into_body(1, true) else {
            unreachable!("it writes")
        };
        world.write(shard, write);
        keys.insert(key, value);
        history.push((world.now_ms, keys.clone()));
        if (20..45).contains(&step) {
            world.write(shard, Op::MoveDatabase { database: 1, rows: 2 });
        } else if step == 45 {
            shard = world.split(Unsplittable::Database(1).address()).unwrap();
        }
        world.round();
        // One checkpoint has a part of the copy, and one has both shards.
        if step == 28 || step == 55 {
            world.checkpoint();
        }
    }
    let archive = world.store();
    for (time_ms, keys) in history {
        assert_eq!(archive.restore(time_ms).unwrap().redis, keys, "at {time_ms}");
    }
}
