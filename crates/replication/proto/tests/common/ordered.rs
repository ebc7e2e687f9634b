//! Generators for ordered key spaces and follower reads. Each list has one value of every kind.

use quorate_proto::ordered::*;
use quorate_proto::{
    Answer, BackupStep, ControlCommand, ControlQuery, FirstRegion, ForwardBody, KeySpace, Manage, Moment, Op,
    Outcome, PeerMessage, PlacementCommand, Query, ReadIndex, Response, SafePoint, SafePointCommand,
    SafePointHold,
};
use quorate_request::{Address, Span};
use quorate_storage::{ClusterId, ShardId, StoreId};

use super::Gen;

type Make<T> = fn(&mut Gen) -> T;

const WRITES: &[Make<OrderedWrite>] = &[
    |g| OrderedWrite::RawWrite {
        column: g.one_of(Column::ALL),
        changes: g.list(|g| (g.bytes(), g.option(Gen::bytes))),
    },
    |g| OrderedWrite::RawDeleteRange {
        column: g.one_of(Column::ALL),
        range: g.key_range(),
    },
    |g| OrderedWrite::RawCompareAndSwap {
        column: g.one_of(Column::ALL),
        key: g.bytes(),
        expected: g.option(Gen::bytes),
        value: g.option(Gen::bytes),
        bytes_max: g.u64() as u32,
    },
    |g| {
        OrderedWrite::Prewrite(Prewrite {
            start_ts: g.u64(),
            primary: g.bytes(),
            ttl_ms: g.u64(),
            for_update_ts: g.u64(),
            options: LockOptions::default(),
            mutations: g.mutations(),
        })
    },
    |g| OrderedWrite::Commit {
        start_ts: g.u64(),
        commit_ts: g.u64(),
        keys: g.list(Gen::bytes),
    },
    |g| OrderedWrite::Rollback {
        start_ts: g.u64(),
        keys: g.list(Gen::bytes),
    },
    |g| {
        OrderedWrite::CheckStatus(CheckStatus {
            primary: g.bytes(),
            start_ts: g.u64(),
            current_ts: g.u64(),
            reader_ts: 0,
            rolls_back_missing: g.bool(),
            met_pessimistic_lock: g.bool(),
        })
    },
    |g| OrderedWrite::Resolve {
        range: g.key_range(),
        outcomes: [(g.u64(), None), (g.u64(), Some(g.u64()))].into(),
    },
    |g| OrderedWrite::ResolveKeys {
        start_ts: g.u64(),
        commit_ts: g.option(Gen::u64),
        keys: g.list(Gen::bytes),
    },
    |g| {
        OrderedWrite::PessimisticLock(PessimisticLock {
            start_ts: g.u64(),
            primary: g.bytes(),
            ttl_ms: g.u64(),
            for_update_ts: g.u64(),
            keys: g.list(|g| (g.bytes(), g.bool())),
            returns_values: g.bool(),
            bytes_max: g.u64() as u32,
        })
    },
    |g| OrderedWrite::PessimisticRollback {
        start_ts: g.u64(),
        for_update_ts: g.u64(),
        keys: g.list(Gen::bytes),
    },
    |g| OrderedWrite::Heartbeat {
        primary: g.bytes(),
        start_ts: g.u64(),
        ttl_ms: g.u64(),
    },
    |g| OrderedWrite::DestroyRange { range: g.key_range() },
    |g| OrderedWrite::RaiseSafePoint {
        range: g.key_range(),
        ts: g.u64(),
    },
    |g| OrderedWrite::Collect {
        range: g.key_range(),
        resolved_ts: g.u64(),
    },
];

const READS: &[Make<OrderedRead>] = &[
    |g| OrderedRead::RawGet {
        column: g.one_of(Column::ALL),
        keys: g.list(Gen::bytes),
    },
    |g| OrderedRead::RawScan {
        column: g.one_of(Column::ALL),
        scan: g.scan(),
    },
    |g| OrderedRead::Get {
        at: g.read_at(),
        keys: g.list(Gen::bytes),
    },
    |g| OrderedRead::Scan {
        at: g.read_at(),
        scan: g.scan(),
    },
    |g| OrderedRead::ScanLocks {
        range: g.key_range(),
        max_ts: g.u64(),
        limit: g.u64() as u32,
    },
    |g| OrderedRead::FindOld {
        range: g.key_range(),
        before_ts: g.u64(),
    },
];

const OTHER_REQUESTS: &[Make<ForwardBody>] = &[
    |g| ForwardBody::Write(Op::SettleAt(g.ordered_address())),
    |g| ForwardBody::Write(Op::ForgetSessionsAt(g.ordered_address())),
    |g| ForwardBody::Manage(Manage::SplitAt(g.ordered_address())),
    |g| {
        ForwardBody::Read(Query::RawBackup {
            start: g.ordered_address(),
            step: BackupStep::Open,
        })
    },
    |g| {
        ForwardBody::Read(Query::TxnTimestamps {
            count: g.u64() as u32,
        })
    },
    |_| ForwardBody::Read(Query::ReadIndex),
    |_| ForwardBody::Read(Query::Control(ControlQuery::SafePoint)),
    |g| SafePointCommand::Set { to: g.u64() }.into_body(),
    |g| SafePointCommand::Follow { to: g.u64() }.into_body(),
    |g| {
        SafePointCommand::Hold {
            service: g.bytes(),
            at: g.u64(),
            ttl_ms: g.u64(),
        }
        .into_body()
    },
    |g| {
        control(ControlCommand::MakeKeySpace {
            space: g.key_space().into(),
            stores: g.list(|g| StoreId(g.u64())),
        })
    },
    |g| control(ControlCommand::RecordKeySpace(g.first_region())),
    |g| control(ControlCommand::RaiseTimestamps { above: g.u64() }),
    |g| {
        control(ControlCommand::Place(PlacementCommand::Split {
            parent: ShardId(g.u64()),
            child: ShardId(g.u64()),
            border: g.ordered_address(),
        }))
    },
];

const ANSWERS: &[Make<OrderedAnswer>] = &[
    |_| OrderedAnswer::Done,
    |g| {
        OrderedAnswer::Values(vec![
            Found::Nothing,
            Found::Value(g.bytes()),
            Found::Locked(g.lock().into()),
        ])
    },
    |g| {
        OrderedAnswer::Page(ScanPage {
            pairs: g.list(|g| (g.bytes(), Found::Value(g.bytes()))),
            rest: g.option(Gen::key_range),
            stop: g.one_of([Stop::End, Stop::Limit, Stop::Budget]),
        })
    },
    |g| OrderedAnswer::Step {
        rest: g.option(Gen::key_range),
    },
    |g| OrderedAnswer::Swapped {
        succeeded: g.bool(),
        previous: g.option(Gen::bytes),
    },
    |g| OrderedAnswer::Locks {
        locks: g.list(Gen::lock),
        rest: g.option(Gen::key_range),
    },
    |g| OrderedAnswer::Status(TxnStatus::Locked(g.lock())),
    |g| OrderedAnswer::Status(TxnStatus::Committed(g.u64())),
    |_| OrderedAnswer::Status(TxnStatus::RolledBack),
    |_| OrderedAnswer::Status(TxnStatus::RolledBackExpired),
    |_| OrderedAnswer::Status(TxnStatus::RolledBackMissing),
    |_| OrderedAnswer::Status(TxnStatus::Forgotten),
    |_| OrderedAnswer::Status(TxnStatus::PessimisticExpired),
    |_| OrderedAnswer::Status(TxnStatus::PessimisticMissing),
    |g| OrderedError::Locked(g.lock()).into(),
    |g| {
        OrderedError::Conflict {
            key: g.bytes(),
            start_ts: g.u64(),
            commit_ts: g.u64(),
        }
        .into()
    },
    |g| OrderedError::AlreadyExists { key: g.bytes() }.into(),
    |g| OrderedError::LockNotFound { key: g.bytes() }.into(),
    |g| OrderedError::Committed { commit_ts: g.u64() }.into(),
    |_| OrderedError::TxnNotFound.into(),
    |g| OrderedError::PrimaryMismatch(g.lock()).into(),
    |g| OrderedError::TooOld { safe_point: g.u64() }.into(),
    |_| OrderedError::BadTimestamp.into(),
    |g| {
        OrderedError::OutsideShard {
            key: g.bytes(),
            shard: g.key_range(),
        }
        .into()
    },
    |_| {
        let limits = [
            Limit::Key,
            Limit::Value,
            Limit::BatchKeys,
            Limit::BatchBytes,
            Limit::Answer,
        ];
        OrderedAnswer::Refused(limits.map(OrderedError::TooLarge).into())
    },
];

const OTHER_MESSAGES: &[Make<PeerMessage>] = &[
    |g| PeerMessage::FirstRegion(g.first_region().into()),
    |g| {
        response(Answer::ReadIndex(ReadIndex {
            index: g.index(),
            term: g.term(),
            wall_ms: g.u64(),
        }))
    },
];

/// The messages that came with cluster version 13.
pub(crate) const TIKV_TRANSACTIONS: &[Make<PeerMessage>] = &[
    |g| {
        let mut mutations = g.mutations();
        (mutations[0].assertion, mutations[1].assertion) = (Assertion::Absent, Assertion::Exists);
        let prewrite = Prewrite {
            start_ts: g.u64(),
            primary: g.bytes(),
            ttl_ms: g.u64(),
            for_update_ts: g.u64(),
            options: g.lock_options(),
            mutations,
        };
        g.request(OrderedWrite::Prewrite(prewrite).into())
    },
    |g| {
        let check = CheckStatus {
            primary: g.bytes(),
            start_ts: g.u64(),
            current_ts: g.u64(),
            reader_ts: g.u64().max(1),
            rolls_back_missing: g.bool(),
            met_pessimistic_lock: g.bool(),
        };
        g.request(OrderedWrite::CheckStatus(check).into())
    },
    |g| {
        let rollback = OrderedWrite::PessimisticRollbackRange {
            start_ts: g.u64(),
            for_update_ts: g.u64(),
            range: g.key_range(),
        };
        g.request(rollback.into())
    },
    |g| {
        let read = OrderedRead::Get {
            at: ReadAt {
                wants_commit_ts: true,
                ..g.read_at()
            },
            keys: g.list(Gen::bytes),
        };
        g.request(read.into())
    },
    |g| {
        let wait = LockWait::new(g.u64(), [(g.u64(), g.bytes())], Some(g.ticket()));
        g.request(ForwardBody::Read(Query::LockWait(wait.into())))
    },
    |g| {
        let lock = LockInfo {
            options: g.lock_options(),
            ..g.lock()
        };
        let version = Found::Version {
            value: g.bytes(),
            commit_ts: g.u64(),
        };
        response(OrderedAnswer::Values(vec![Found::Locked(lock.into()), version]).into())
    },
    |g| response(OrderedAnswer::Waiting(g.ticket()).into()),
    |g| {
        response(
            OrderedAnswer::Deadlock(vec![WaitEdge {
                waiter: g.u64(),
                holder: g.u64(),
                key: g.bytes(),
            }])
            .into(),
        )
    },
    |g| {
        let expired = OrderedError::CommitTsExpired {
            key: g.bytes(),
            start_ts: g.u64(),
            commit_ts: g.u64(),
            min_commit_ts: g.u64(),
        };
        let failed = OrderedError::AssertionFailed {
            key: g.bytes(),
            assertion: Assertion::Exists,
            start_ts: g.u64(),
            commit_ts: g.u64(),
        };
        response(OrderedAnswer::Refused(vec![expired, failed]).into())
    },
];

pub(crate) const PIECES: &[Make<OrderedPiece>] = &[
    |g| {
        OrderedPiece::RawShard(Moment {
            cluster: ClusterId(g.u128()),
            shard: ShardId(g.u64()),
            span: Span::from_keys(KeySpace::Raw, &g.bytes(), b""),
            index: g.index(),
            wall_ms: g.u64(),
        })
    },
    |g| OrderedPiece::RawPairs {
        column: g.one_of(Column::ALL),
        pairs: g.list(|g| (g.bytes(), g.bytes())),
    },
    |g| OrderedPiece::Snapshot(g.u64()),
    |g| OrderedPiece::TxnPairs(g.list(|g| (g.bytes(), g.bytes()))),
    |g| OrderedPiece::End {
        keys: g.u64(),
        digest: g.next(),
    },
];

pub(crate) const MESSAGES: usize =
    WRITES.len() + READS.len() + OTHER_REQUESTS.len() + ANSWERS.len() + OTHER_MESSAGES.len();

fn control(command: ControlCommand) -> ForwardBody {
    ForwardBody::Write(Op::Control(command.into()))
}

fn response(answer: Answer) -> PeerMessage {
    PeerMessage::Response(Response {
        id: 1,
        outcome: Outcome::Done(answer),
    })
}

impl Gen {
    pub(crate) fn ordered_message(&mut self, mut kind: usize) -> PeerMessage {
        let body = if let Some(write) = self.nth(WRITES, &mut kind) {
            write.into()
        } else if let Some(read) = self.nth(READS, &mut kind) {
            read.into()
        } else if let Some(body) = self.nth(OTHER_REQUESTS, &mut kind) {
            body
        } else if let Some(answer) = self.nth(ANSWERS, &mut kind) {
            return response(answer.into());
        } else {
            return OTHER_MESSAGES[kind](self);
        };
        self.request(body)
    }
    pub(crate) fn first_region(&mut self) -> FirstRegion {
        FirstRegion {
            space: self.key_space().into(),
            shard: ShardId(self.u64()),
            members: self.places(),
        }
    }
    pub(crate) fn safe_point(&mut self) -> SafePoint {
        let holds = self.list(|g| {
            (
                g.bytes(),
                SafePointHold {
                    at: g.u64(),
                    until_ms: g.u64(),
                },
            )
        });
        SafePoint {
            at: self.u64(),
            manual_until_ms: self.u64(),
            holds: holds.into_iter().collect(),
        }
    }
    /// Generates the value at index `kind`. If the list is too short, reduces `kind` to an index into the next list.
    fn nth<T>(&mut self, list: &[Make<T>], kind: &mut usize) -> Option<T> {
        let value = list.get(*kind).map(|make| make(self));
        *kind = kind.saturating_sub(list.len());
        value
    }
    fn one_of<T: Copy, const N: usize>(&mut self, all: [T; N]) -> T {
        all[self.below(N as u64) as usize]
    }
    fn key_space(&mut self) -> KeySpace {
        self.one_of([KeySpace::Raw, KeySpace::Txn])
    }
    fn ordered_address(&mut self) -> Address {
        Address::from_key(self.key_space(), &self.bytes())
    }
    fn key_range(&mut self) -> KeyRange {
        KeyRange::new(self.bytes(), self.bytes())
    }
    fn scan(&mut self) -> Scan {
        Scan {
            range: self.key_range(),
            is_reverse: self.bool(),
            keys_only: self.bool(),
            limit: self.u64() as u32,
            bytes_max: self.u64() as u32,
        }
    }
    fn read_at(&mut self) -> ReadAt {
        ReadAt {
            ts: self.u64(),
            wants_commit_ts: false,
            ignored: self.list(Gen::u64).into_iter().collect(),
            committed: self.list(Gen::u64).into_iter().collect(),
        }
    }
    fn lock(&mut self) -> LockInfo {
        LockInfo {
            key: self.bytes(),
            primary: self.bytes(),
            start_ts: self.u64(),
            ttl_ms: self.u64(),
            for_update_ts: self.u64(),
            options: LockOptions::default(),
            kind: self.one_of([
                LockKind::Put,
                LockKind::Delete,
                LockKind::Lock,
                LockKind::Pessimistic,
            ]),
        }
    }
    fn lock_options(&mut self) -> LockOptions {
        LockOptions {
            min_commit_ts: self.u64().max(1),
            txn_size: self.u64(),
        }
    }
    fn ticket(&mut self) -> Ticket {
        Ticket {
            term: self.term(),
            count: self.u64(),
        }
    }
    fn mutations(&mut self) -> Vec<Mutation> {
        let all = [
            (Change::Put(self.bytes()), Guard::SinceStart),
            (Change::Delete, Guard::Locked),
            (Change::Lock, Guard::SinceForUpdate),
            (Change::Insert(self.bytes()), Guard::SinceStart),
            (Change::CheckAbsent, Guard::SinceStart),
        ];
        all.map(|(change, guard)| Mutation {
            key: self.bytes(),
            change,
            assertion: Assertion::None,
            guard,
        })
        .into()
    }
}
