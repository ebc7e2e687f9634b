//! No call of etcd's data model allocates much more than its memory budget. The calls run on a key space
//! whose keys all belong to one lease.

use bytes::Bytes;
use quorate_model_common::layout;
use quorate_model_common::txn::Budget;
use quorate_model_etcd::messages::etcd::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, SortTarget,
    TxnRequest,
};
use quorate_model_etcd::messages::inner::{
    EventsQuery, Expire, LeaderTime, LeaseCall, RangeQuery, Renewed, Revoke, State,
};
use quorate_model_etcd::{self as etcd, Read, Rows, Write};
use quorate_proto::{Answer, CommandError, limits};
use quorate_storage::engine::View;

use crate::disk::Disk;
use crate::entry::{Applied, BUDGET, DATA_BYTES, LIMITS, Memory, is_refusal};

const LEASE: i64 = 7;
const ORDERED_BUDGET: Budget = Budget {
    rows: LIMITS.ordered_work_rows,
    ..BUDGET
};

fn rows() -> Rows {
    Rows::new(vec![layout::ORDERED; layout::HEADER_BYTES], b"")
}

fn apply(disk: &Disk, write: &Write, budget: Option<Budget>) -> Applied {
    Applied::run(
        disk,
        budget,
        |row| row[0] == layout::ORDERED,
        |txn| etcd::apply(txn, &rows(), None, 1, write),
    )
}

fn read(disk: &dyn View, read: &Read) -> Answer {
    etcd::read(disk, &rows(), None, read).unwrap().0
}

fn txn_of(operations: impl IntoIterator<Item = RequestOp>) -> TxnRequest {
    TxnRequest {
        success: operations.into_iter().collect(),
        ..TxnRequest::default()
    }
}

fn at(now_us: u64) -> Option<LeaderTime> {
    Some(LeaderTime { start_us: 1, now_us })
}

fn filled(key_bytes: usize, value_bytes: usize) -> Disk {
    let grant = Write::Grant(LeaseCall {
        id: LEASE,
        ttl: 9,
        now: at(2),
        ..LeaseCall::default()
    });
    let put = |number: usize| {
        RequestOp::from(PutRequest {
            key: format!("{number:0key_bytes$}").into(),
            value: vec![b'v'; value_bytes].into(),
            lease: LEASE,
            ..PutRequest::default()
        })
    };
    let numbers = Vec::from_iter(0..DATA_BYTES / (key_bytes + value_bytes).max(150));
    let puts = numbers
        .chunks(100)
        .map(|some| Write::Txn(txn_of(some.iter().copied().map(put))));
    let mut disk = Disk::default();
    for write in [grant].into_iter().chain(puts) {
        apply(&disk, &write, None).write_to(&mut disk);
    }
    disk
}

fn all_keys() -> RangeRequest {
    RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..RangeRequest::default()
    }
}

fn ranges() -> [RangeRequest; 4] {
    let (count_only, keys_only, sort_target) = (true, true, SortTarget::VALUE);
    [
        all_keys(),
        RangeRequest {
            count_only,
            ..all_keys()
        },
        RangeRequest {
            keys_only,
            ..all_keys()
        },
        RangeRequest {
            sort_target,
            ..all_keys()
        },
    ]
}

fn delete_all(prev_kv: bool) -> RequestOp {
    RequestOp::from(DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        prev_kv,
    })
}

/// Every call of the table: with an empty message, and with the lease as its first field.
fn each_kind<T>(decode: fn(u8, Bytes) -> Option<T>) -> Vec<T> {
    let messages = [Bytes::new(), vec![1 << 3, LEASE as u8].into()];
    let calls = (0..64).flat_map(|kind| messages.clone().map(|message| decode(kind, message)));
    calls.flatten().collect()
}

/// The writes that remove all keys. They must never be refused.
fn removals() -> [Write; 3] {
    let renewed = Renewed {
        id: LEASE,
        ..Renewed::default()
    };
    [
        Write::Txn(txn_of([delete_all(false)])),
        Write::Revoke(Revoke {
            id: LEASE,
            ..Revoke::default()
        }),
        Write::Expire(Expire {
            now: at(u64::MAX / 2),
            leases: vec![renewed],
        }),
    ]
}

fn writes() -> Vec<Write> {
    let compare = Compare {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Compare::default()
    };
    let operations = ranges()
        .map(RequestOp::from)
        .into_iter()
        .chain([delete_all(true)]);
    let transactions = operations.flat_map(|operation| {
        let both = txn_of([operation.clone(), delete_all(false)]);
        let compare = vec![compare.clone()];
        [
            TxnRequest {
                compare,
                failure: both.success.clone(),
                ..both
            },
            txn_of([txn_of([operation, delete_all(false)]).into()]),
        ]
    });
    [
        each_kind(Write::decode_parts),
        removals().into(),
        transactions.map(Write::Txn).collect(),
    ]
    .concat()
}

fn reads() -> Vec<Read> {
    let range = |request| {
        Read::Range(RangeQuery {
            request: Some(request),
            ..RangeQuery::default()
        })
    };
    let events = Read::Events(EventsQuery {
        key: "\0".into(),
        range_end: "\0".into(),
        revision: 1,
        prev_kv: true,
        ..EventsQuery::default()
    });
    let keys_of_lease = Read::Lease(LeaseCall {
        id: LEASE,
        lists_keys: true,
        now: at(3),
        ..LeaseCall::default()
    });
    let transactions = ranges().map(|request| Read::Txn(txn_of([request.into()])));
    [
        each_kind(Read::decode_parts),
        ranges().map(range).into(),
        transactions.into(),
        vec![events, keys_of_lease],
    ]
    .concat()
}

fn faults_on(disk: &Disk, faults: &mut Vec<String>) {
    for write in writes() {
        let (applied, memory) = Memory::of(|| apply(disk, &write, Some(ORDERED_BUDGET)));
        faults.extend(memory.check().err().map(|fault| format!("{write:?} {fault}")));
        let is_right = if is_refusal(&applied.answer) {
            !applied.has_written() && !removals().contains(&write)
        } else if matches!(
            write,
            Write::Delete(_) | Write::Purge(_) | Write::Clear(_) | Write::Sweep(_)
        ) {
            // The budget sets the length of their steps.
            true
        } else if etcd::decode_answer::<State>(applied.answer.clone()) == Err(etcd::Error::ResponseTooLarge) {
            !applied.has_written() && !removals().contains(&write)
        } else {
            let wanted = limits::with(&LIMITS, || apply(disk, &write, None));
            wanted.answer == applied.answer && wanted.changes() == applied.changes()
        };
        faults.extend((!is_right).then(|| format!("{write:?} has answered {:?}", applied.answer)));
    }
    for call in reads() {
        let (_, memory) = Memory::of(|| read(disk, &call));
        faults.extend(memory.check().err().map(|fault| format!("{call:?} {fault}")));
    }
}

fn state_of(disk: &dyn View) -> State {
    etcd::decode_answer(read(disk, &Read::State(Default::default()))).unwrap()
}

#[test]
fn no_call_allocates_much_more_than_its_budget() {
    let mut faults = Vec::new();
    for (key_bytes, value_bytes) in [(8, 0), (700, 0), (8, 5000)] {
        let full = filled(key_bytes, value_bytes);
        faults_on(&full, &mut faults);
        for removal in removals() {
            let emptied = apply(&full, &removal, Some(ORDERED_BUDGET)).result_on(&full);
            assert_eq!(
                state_of(&emptied).revision,
                state_of(&full).revision + 1,
                "{removal:?}"
            );
        }
        // The history now ends with one revision that has deleted all keys.
        let mut disk = full;
        apply(&disk, &removals()[0], None).write_to(&mut disk);
        faults_on(&disk, &mut faults);
        let (revision, physical) = (state_of(&disk).revision, false);
        apply(
            &disk,
            &Write::Compact(CompactionRequest { revision, physical }),
            None,
        )
        .write_to(&mut disk);
        faults_on(&disk, &mut faults);
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn a_transaction_that_reads_the_keys_again_and_again_is_refused() {
    let disk = filled(8, 0);
    let [_, count, ..] = ranges();
    let [once, often] = [1, 100].map(|times| {
        let operations = vec![count.clone().into(); times]
            .into_iter()
            .chain([delete_all(false)]);
        limits::with(&LIMITS, || {
            apply(&disk, &Write::Txn(txn_of(operations)), Some(ORDERED_BUDGET))
        })
    });
    assert!(once.has_written() && !often.has_written());
    assert_eq!(often.answer, Answer::Error(CommandError::OverWorkBudget));
}
