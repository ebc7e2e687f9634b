//! The space of deleted data returns while writes go on, and when an operator asks for it. The tests play the
//! compaction thread's ticks themselves.

use super::super::compact::BUSY_SAMPLE_TICKS;
use super::*;

const SMALL_KEYS: u64 = 3_000;
const LARGE_KEYS: u64 = 60;

/// Many small values, and a few large ones that take nearly all the space. Half of those are stored apart from their keys.
fn loaded(scratch: &Scratch) -> LsmEngine {
    let mut engine = scratch.open_without_merges(options());
    for n in 0..SMALL_KEYS + LARGE_KEYS {
        let pieces = match n {
            ..SMALL_KEYS => 0,
            _ if n % 2 == 0 => 7,
            _ => 12,
        };
        put(&mut engine, n, Some(value(n).repeat(pieces).into())).unwrap();
    }
    engine.durability().make_durable().unwrap();
    engine.shared.tree.compact_all(MIB).unwrap();
    engine.shared.publish(None).unwrap();
    assert!(engine.figures().table_bytes > 4 * MIB);
    engine
}

/// A tick with one write, so that the store is never idle.
fn busy_tick(engine: &mut LsmEngine, compactor: &mut Compactor<'_>) -> Step {
    put(engine, 0, Some(Bytes::new())).unwrap();
    compactor.tick();
    compactor.free_space().unwrap()
}

#[test]
fn a_few_large_values_give_their_space_back_while_one_key_is_written() {
    let scratch = Scratch::new("trickle");
    let mut engine = loaded(&scratch);
    let shared = Arc::clone(&engine.shared);
    let mut compactor = Compactor::new(&shared);
    for n in SMALL_KEYS..SMALL_KEYS + LARGE_KEYS {
        put(&mut engine, n, None).unwrap();
    }
    for _ in 0..BUSY_SAMPLE_TICKS {
        assert_eq!(busy_tick(&mut engine, &mut compactor), Step::Nothing);
    }
    assert!(engine.figures().dead_bytes > 4 * MIB, "{:?}", engine.figures());
    // The writes go on, because an idle engine would flush by itself.
    let deleted = engine.last_batch();
    wait_until("the flush that the sample has asked for", || {
        put(&mut engine, 0, Some(Bytes::new())).unwrap();
        engine.durable_batch() >= deleted
    });
    assert_eq!(busy_tick(&mut engine, &mut compactor), Step::Done);
    let figures = engine.figures();
    assert!(
        figures.table_bytes < MIB / 4 && figures.dead_bytes == 0,
        "{figures:?}"
    );
    assert_eq!(engine.scan(b"", b"").count() as u64, SMALL_KEYS);
}

#[test]
fn a_busy_store_keeps_a_little_dead_data_until_it_is_told_to_compact() {
    let scratch = Scratch::new("told");
    let mut engine = loaded(&scratch);
    let shared = Arc::clone(&engine.shared);
    let mut compactor = Compactor::new(&shared);
    let (before, durable) = (engine.figures().table_bytes, engine.durable_batch());
    for n in SMALL_KEYS..SMALL_KEYS + LARGE_KEYS / 3 {
        put(&mut engine, n, None).unwrap();
    }
    for _ in 0..3 * BUSY_SAMPLE_TICKS {
        assert_eq!(busy_tick(&mut engine, &mut compactor), Step::Nothing);
    }
    assert_eq!(engine.durable_batch(), durable, "a flush would not pay");
    let dead = engine.figures().dead_bytes;
    assert!(dead.abs_diff(before / 3) < before / 20, "{dead} of {before}");
    engine.compact();
    wait_until("the compaction", || {
        compactor.purge_deletes().unwrap() == Step::Done
    });
    let figures = engine.figures();
    assert!(
        figures.table_bytes < before * 7 / 10 && figures.dead_bytes == 0,
        "{figures:?}"
    );
}
