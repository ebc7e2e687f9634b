//! Crashes between any two steps (P6), on a disk that loses and tears what was not synced.
//!
//! Codes such as P6 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_member::LogToken;
use quorate_raft::{ConfState, Entry, HardState, Index, Payload, Snapshot, SnapshotMeta, Storage, Term};
use quorate_storage::disk::{Disk, SimDisk};
use quorate_storage::log::{LogBatch, LogOp};
use quorate_storage::{ClusterId, Incarnation};

use super::{Durable, LOG, Restored, Write};
use crate::members::{AddressBook, SnapshotBody};
use crate::{Config, FatalError, NodeId, OpenError, Start};

const OWN: NodeId = NodeId(1);

fn config() -> Config {
    let voters = BTreeMap::from([(OWN, "a:1".to_owned()), (NodeId(2), "b:2".to_owned())]);
    let mut config = Config::new(ClusterId(5), OWN, Start::Bootstrap { voters });
    config.log.segment_bytes = 16 << 10;
    config
}

fn open(disk: &SimDisk) -> Result<(Durable<SimDisk>, Restored), OpenError> {
    Durable::open(disk.clone(), &config(), Incarnation(7))
}

fn snapshot(index: u64, term: u64, commands: u64) -> Snapshot {
    let body = SnapshotBody {
        commands,
        book: AddressBook::default(),
        data: Bytes::from(vec![index as u8; 3000]),
    };
    Snapshot {
        meta: SnapshotMeta {
            index: Index(index),
            term: Term(term),
            conf_state: ConfState {
                voters: vec![OWN, NodeId(2)],
                ..ConfState::default()
            },
        },
        data: body.encode(),
    }
}

fn write(snapshot: Option<Snapshot>, ops: Vec<LogOp>) -> Write {
    Write {
        token: LogToken(1),
        snapshot,
        batch: LogBatch { ops, sync: true },
    }
}

fn append(from: u64, to: u64, term: u64) -> LogOp {
    let entry = |index| Entry {
        term: Term(term),
        index: Index(index),
        payload: Payload::Normal(Bytes::from_static(b"\x01x")),
    };
    LogOp::Append {
        shard: LOG,
        entries: (from..=to).map(entry).collect(),
    }
}

fn hard_state(term: u64) -> LogOp {
    let state = HardState {
        term: Term(term),
        vote: None,
        commit: Index(1),
    };
    LogOp::HardState {
        shard: LOG,
        replica: OWN,
        state,
    }
}

/// The position of the newest snapshot, the base of the log, and the number of commands in all.
fn found(restored: &Restored) -> (u64, u64, u64) {
    let last = restored.log.last_index().unwrap();
    let commands = restored.numbers.through(last);
    (restored.snapshot.meta.index.0, restored.log.base().0.0, commands)
}

fn perform(durable: &mut Durable<SimDisk>, write: &Write) -> Result<(), FatalError> {
    durable.write(write)?;
    durable.sync()
}

/// For every `n`, crashes the process or the machine in the `n`-th change that `steps` makes to the disk, opens the
/// directory again and checks the result.
fn at_every_step(
    prepare: impl Fn(&SimDisk),
    steps: impl Fn(&SimDisk) -> bool,
    check: impl Fn(u64, Restored, bool),
) {
    for n in 1..200 {
        for fate in 0..4 {
            let disk = SimDisk::new(n * 10 + fate);
            prepare(&disk);
            disk.crash_at(n);
            let done = steps(&disk);
            if fate == 0 {
                disk.process_kill();
            } else {
                disk.crash(n + fate);
            }
            let (_, restored) = open(&disk).unwrap_or_else(|error| panic!("step {n}, fate {fate}: {error}"));
            check(n, restored, done);
            if done && fate == 3 {
                return;
            }
        }
    }
    panic!("the steps do not end");
}

#[test]
fn p4_a_crash_anywhere_in_formatting_begins_it_again_or_finds_it_done() {
    at_every_step(
        |_| {},
        |disk| open(disk).is_ok(),
        |n, restored, _| {
            assert_eq!(found(&restored), (1, 1, 0), "step {n}");
            assert_eq!(restored.body.book.addresses.len(), 2, "step {n}");
        },
    );
}

#[test]
fn p5_a_crash_anywhere_in_an_installation_leaves_the_old_state_or_the_new_one() {
    at_every_step(
        |disk| {
            let (mut durable, _) = open(disk).unwrap();
            // Entries of an older term, where the snapshot will be.
            perform(&mut durable, &write(None, vec![append(2, 40, 2), hard_state(2)])).unwrap();
        },
        |disk| {
            let Ok((mut durable, _)) = open(disk) else {
                return false;
            };
            let reset = LogOp::Reset {
                shard: LOG,
                index: Index(30),
                term: Term(3),
            };
            let install = write(Some(snapshot(30, 3, 25)), vec![reset, hard_state(3)]);
            perform(&mut durable, &install).is_ok()
        },
        |n, restored, done| {
            if restored.snapshot.meta.index == Index(30) {
                assert_eq!(found(&restored), (30, 30, 25), "step {n}");
                assert_eq!(restored.body.commands, 25, "step {n}");
            } else {
                assert!(!done, "step {n}: acknowledged, and gone");
                assert_eq!(found(&restored), (1, 1, 39), "step {n}");
            }
        },
    );
}

#[test]
fn p5_a_crash_anywhere_in_making_a_snapshot_and_forgetting_the_log_loses_no_command() {
    at_every_step(
        |disk| {
            let (mut durable, _) = open(disk).unwrap();
            perform(&mut durable, &write(None, vec![append(2, 40, 2), hard_state(2)])).unwrap();
        },
        |disk| {
            let Ok((mut durable, _)) = open(disk) else {
                return false;
            };
            let compact = LogOp::Compact {
                shard: LOG,
                index: Index(20),
                term: Term(2),
            };
            perform(&mut durable, &write(Some(snapshot(20, 2, 19)), vec![])).is_ok()
                && perform(&mut durable, &write(None, vec![compact])).is_ok()
        },
        |n, restored, _| {
            let (snapshot, base, commands) = found(&restored);
            assert!(snapshot == 20 || (snapshot, base) == (1, 1), "step {n}");
            assert_eq!(
                commands, 39,
                "step {n}: the entries behind the snapshot, or all of them"
            );
        },
    );
}

#[test]
fn p2_after_a_failed_sync_nothing_more_is_written() {
    use quorate_storage::disk::Fault;
    let disk = SimDisk::new(3);
    let (mut durable, _) = open(&disk).unwrap();
    disk.fail_sync(1, Fault::Device);
    assert!(perform(&mut durable, &write(None, vec![append(2, 3, 2), hard_state(2)])).is_err());
    assert!(perform(&mut durable, &write(None, vec![append(4, 5, 2)])).is_err());
}

#[test]
fn a_member_that_has_lost_its_log_is_refused_at_every_start() {
    let disk = SimDisk::new(1);
    let (mut durable, _) = open(&disk).unwrap();
    perform(&mut durable, &write(None, vec![hard_state(3)])).unwrap();
    for name in disk.list().unwrap().iter().filter(|name| name.ends_with(".log")) {
        disk.remove(name).unwrap();
    }
    for _ in 0..2 {
        let error = open(&disk).err().unwrap().to_string();
        assert!(error.contains("its files are missing"), "{error}");
    }
}
