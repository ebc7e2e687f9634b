//! Tests of the log writer on a real disk: ordering, inline and threaded writes, and failures.

use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use quorate_raft::{Entry, Index, Payload, Term};
use quorate_storage::log::{LogOp, LogOptions, LogSet, Recovered};
use quorate_storage::{ClusterId, Identity, Incarnation, ShardId, StoreId};
use tempfile::TempDir;

use super::*;

const SHARD: ShardId = ShardId(1);

fn open(dir: &TempDir) -> (RaftLog<PrefixedDisk<RealDisk>>, Recovered) {
    let identity = Identity {
        cluster: ClusterId(1),
        store: StoreId(1),
        incarnation: Incarnation(1),
    };
    let options = LogOptions {
        segment_bytes: 1 << 20,
        ..LogOptions::default()
    };
    let set = LogSet::find(RealDisk::open(dir.path()).unwrap(), identity, options);
    set.unwrap().open(0).unwrap()
}

/// A writer, and a receiver that gets a message whenever its thread wakes the reactor.
fn writer(dir: &TempDir, placement: LogSync) -> (LogWriter, mpsc::Receiver<()>) {
    let (woken, wakes) = mpsc::channel();
    let writer = LogWriter::spawn(open(dir).0, placement, move || {
        let _ = woken.send(());
    })
    .unwrap();
    (writer, wakes)
}

/// A batch with one entry.
fn batch(index: u64) -> (LogToken, LogBatch) {
    let payload = Payload::Normal(Bytes::from(vec![index as u8; 100]));
    let entries = vec![Entry {
        term: Term(1),
        index: Index(index),
        payload,
    }];
    (
        LogToken(index),
        LogBatch {
            ops: vec![LogOp::Append {
                shard: SHARD,
                entries,
            }],
            sync: true,
        },
    )
}

fn wait_for(writer: &mut LogWriter, wakes: &mpsc::Receiver<()>, token: LogToken) -> Result<(), LogError> {
    while writer.reported < token {
        wakes
            .recv_timeout(Duration::from_secs(20))
            .expect("the thread reports what it has written");
        writer.completed()?;
    }
    Ok(())
}

fn indexes(dir: &TempDir) -> Vec<u64> {
    open(dir).1.shards[&SHARD]
        .entries
        .iter()
        .map(|entry| entry.index.0)
        .collect()
}

#[test]
fn inline_writes_are_durable_on_return() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, wakes) = writer(&dir, LogSync::Inline);
    assert_eq!(writer.submit(&mut Vec::new()).unwrap(), None);
    let mut batches = vec![batch(1), batch(2)];
    assert_eq!(writer.submit(&mut batches).unwrap(), Some(LogToken(2)));
    assert!(batches.is_empty());
    let stats = writer.stats();
    assert_eq!(
        (stats.syncs, stats.written_bytes),
        (1, 2 * (24 + 13 + 100)),
        "one sync for a turn"
    );
    assert!(stats.sync_us_max <= stats.sync_us);
    assert!(wakes.try_recv().is_err(), "the reactor need not be woken");
    drop(writer);
    assert_eq!(indexes(&dir), [1, 2]);
}

#[test]
fn writes_on_the_thread_are_reported_in_order_and_share_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, wakes) = writer(&dir, LogSync::Thread);
    let shared = Arc::clone(&writer.shared);
    let busy = shared.lock();
    for index in 1..=50 {
        assert_eq!(writer.submit(&mut vec![batch(index)]).unwrap(), None);
    }
    drop(busy);
    wait_for(&mut writer, &wakes, LogToken(50)).unwrap();
    assert!(writer.stats().syncs < 50, "{:?}", writer.stats());
    drop((writer, shared));
    assert_eq!(indexes(&dir), (1..=50).collect::<Vec<_>>());
}

#[test]
fn the_last_writes_are_done_before_the_writer_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, _wakes) = writer(&dir, LogSync::Thread);
    for index in 1..=20 {
        writer.submit(&mut vec![batch(index)]).unwrap();
    }
    drop(writer);
    assert_eq!(indexes(&dir).len(), 20);
}

#[test]
fn auto_placement_moves_to_the_thread_and_back_without_one_write_overtaking_another() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, wakes) = writer(&dir, LogSync::Auto);
    assert_eq!(
        writer.submit(&mut vec![batch(1)]).unwrap(),
        Some(LogToken(1)),
        "quick until shown otherwise"
    );

    writer.shared.average_us.store(SLOW_US + 1, Ordering::Relaxed);
    let shared = Arc::clone(&writer.shared);
    let busy = shared.lock();
    assert_eq!(writer.submit(&mut vec![batch(2)]).unwrap(), None);
    // Quick again, but the thread has not written yet.
    writer.shared.average_us.store(0, Ordering::Relaxed);
    assert_eq!(writer.submit(&mut vec![batch(3)]).unwrap(), None);
    drop(busy);
    wait_for(&mut writer, &wakes, LogToken(3)).unwrap();
    // The thread reports a write before it lets go of the log.
    drop(shared.lock());

    writer.shared.average_us.store(0, Ordering::Relaxed);
    assert_eq!(writer.submit(&mut vec![batch(4)]).unwrap(), Some(LogToken(4)));
    drop((writer, shared));
    assert_eq!(indexes(&dir), [1, 2, 3, 4]);
}

#[test]
fn housekeeping_in_the_way_sends_an_inline_write_to_the_thread() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, wakes) = writer(&dir, LogSync::Inline);
    let shared = Arc::clone(&writer.shared);
    let busy = shared.lock();
    writer.maintain_now();
    assert_eq!(writer.submit(&mut vec![batch(1)]).unwrap(), None);
    assert_eq!(writer.bytes_on_disk(), None);
    drop(busy);
    wait_for(&mut writer, &wakes, LogToken(1)).unwrap();
}

#[test]
fn p2_an_error_ends_all_writing_inline_and_on_the_thread() {
    for placement in [LogSync::Inline, LogSync::Thread] {
        let dir = tempfile::tempdir().unwrap();
        let (mut writer, wakes) = writer(&dir, placement);
        // During housekeeping an inline write would go to the thread.
        writer.until_maintain = u64::MAX;
        let mut submit = |index| -> Result<(), LogError> {
            if writer.submit(&mut vec![batch(index)])?.is_none() {
                wait_for(&mut writer, &wakes, LogToken(index))?;
            }
            Ok(())
        };
        submit(1).unwrap();
        // The log refuses a gap with an error, as it reports a failed write.
        submit(5).unwrap_err();
        if placement == LogSync::Inline {
            submit(2).unwrap_err();
        }
        drop(writer);
        assert_eq!(indexes(&dir), [1]);
    }
}

/// A batch with one entry of this many bytes on a shard.
fn batch_of(token: u64, shard: u64, index: u64, length: usize) -> (LogToken, LogBatch) {
    let entries = vec![Entry {
        term: Term(1),
        index: Index(index),
        payload: Payload::Normal(Bytes::from(vec![token as u8; length])),
    }];
    let ops = vec![LogOp::Append {
        shard: ShardId(shard),
        entries,
    }];
    (LogToken(token), LogBatch { ops, sync: true })
}

#[test]
fn large_writes_go_to_the_thread_on_a_quick_disk_too() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, wakes) = writer(&dir, LogSync::Inline);
    writer.until_maintain = u64::MAX;
    let large = batch_of(1, 1, 1, INLINE_BYTES_MAX as usize);
    assert_eq!(writer.submit(&mut vec![large]).unwrap(), None);
    wait_for(&mut writer, &wakes, LogToken(1)).unwrap();
    let small = batch_of(2, 1, 2, 1000);
    assert_eq!(writer.submit(&mut vec![small]).unwrap(), Some(LogToken(2)));
}

/// Drives the queue by hand, so that the speed of the thread does not matter.
#[test]
fn writes_of_other_shards_overtake_a_large_one_and_those_of_its_own_wait() {
    let dir = tempfile::tempdir().unwrap();
    let (writer, _wakes) = writer(&dir, LogSync::Thread);
    let shared = Arc::clone(&writer.shared);
    let mut queue = Queue::default();
    let up_to = |token| Durable::UpTo(LogToken(token));
    let ahead = |token, shard| Durable::Ahead(LogToken(token), vec![ShardId(shard)]);
    const LARGE: usize = 12 << 20;

    let done = queue.write(
        &shared,
        vec![
            batch_of(1, 2, 1, 10),
            batch_of(2, 1, 1, LARGE),
            batch_of(3, 3, 1, 10),
        ],
    );
    assert_eq!(done.unwrap(), [up_to(1), ahead(3, 3)]);
    assert_eq!(queue.step(&shared).unwrap(), []);
    // A batch of the same shard, one of another shard, a large one, and one after that.
    let waits = vec![
        batch_of(4, 1, 2, 10),
        batch_of(5, 2, 2, 10),
        batch_of(6, 4, 1, LARGE),
        batch_of(7, 4, 2, 10),
    ];
    assert_eq!(queue.write(&shared, waits).unwrap(), [ahead(5, 2)]);
    let mut steps = 0;
    let done = loop {
        assert!(queue.is_busy() && steps < 1000, "after {steps} steps");
        let done = queue.step(&shared).unwrap();
        if !done.is_empty() {
            break done;
        }
        steps += 1;
    };
    assert!(steps > 3, "written in {steps} steps");
    assert_eq!(done, [up_to(5)], "the second large one is next");
    assert_eq!(
        queue.write(&shared, vec![batch_of(8, 1, 3, 10)]).unwrap(),
        [ahead(8, 1)]
    );
    while queue.is_busy() {
        let done = queue.step(&shared).unwrap();
        assert!(done.is_empty() || done == [up_to(8)], "{done:?}");
    }
    drop((writer, shared));
    let shards = open(&dir).1.shards;
    let lengths = |shard| -> Vec<usize> {
        let entries = shards[&ShardId(shard)].entries.iter();
        entries.map(|entry| entry.payload.len()).collect()
    };
    assert_eq!(lengths(1), [LARGE, 10, 10]);
    assert_eq!((lengths(2), lengths(3)), (vec![10, 10], vec![10]));
    assert_eq!(lengths(4), [LARGE, 10]);
}

#[test]
fn a_large_write_is_finished_before_the_writer_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, _wakes) = writer(&dir, LogSync::Auto);
    let batches = &mut vec![
        batch_of(1, 1, 1, 9 << 20),
        batch_of(2, 1, 2, 10),
        batch_of(3, 2, 1, 10),
    ];
    assert_eq!(writer.submit(batches).unwrap(), None);
    drop(writer);
    let shards = open(&dir).1.shards;
    assert_eq!(
        (
            shards[&ShardId(1)].entries.len(),
            shards[&ShardId(2)].entries.len()
        ),
        (2, 1)
    );
}
