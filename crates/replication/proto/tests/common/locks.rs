//! Generators of the messages between the cross-shard coordinator and its shards.

use quorate_proto::*;
use quorate_request::{Address, Span};
use quorate_storage::ShardId;

use super::Gen;

/// The number of kinds that [`Gen::lock_message`] generates.
pub(crate) const LOCK_MESSAGES: u64 = 9;

/// The number of kinds that [`Gen::coordinator_message`] generates.
pub(crate) const COORDINATOR_MESSAGES: u64 = 5;

impl Gen {
    pub(crate) fn coordinator_message(&mut self, kind: u64) -> PeerMessage {
        let work = match kind % COORDINATOR_MESSAGES {
            0 => Work::Run {
                database: self.below(16) as u8,
                watched_in: self.below(16) as u8,
                run: Run {
                    keys: self.list(Gen::bytes),
                    commands: self.list(|g| g.list(Gen::bytes)),
                    is_transaction: self.bool(),
                    watched: self.list(|g| (g.bytes(), g.u64().into())),
                    seed: self.u64(),
                },
            },
            1 => Work::Each(self.list(|g| (g.bytes(), g.option(Gen::bytes)))),
            2 => Work::Settle {
                slot: self.next() as u16,
                fingerprint: self.u64(),
            },
            3 => Work::Moment {
                view: self.u64(),
                databases: self.list(|g| g.below(16) as u8),
            },
            _ => {
                let decide = Decide {
                    commits: Some((self.batch_id(), self.list(|g| g.next() as u16))),
                    forgets: self.list(Gen::batch_id),
                };
                return self.request(ForwardBody::Write(Op::Decide(Box::new(decide))));
            }
        };
        let body = CrossShard::new(self.u64(), work).into_body(kind.is_multiple_of(2));
        self.request(body)
    }
    /// The messages that only a cluster with several coordinators has.
    pub(crate) fn lane_messages(&mut self) -> [PeerMessage; 3] {
        let transaction = CrossShard {
            coordinator: 5,
            ..CrossShard::new(self.u64(), Work::Each(Vec::new()))
        };
        let mut lock = LockSlots {
            waits: true,
            ..self.hold()
        };
        lock.batch.lane = 128;
        let refused = vec![
            Lock::Shard,
            Lock::Slot(7),
            Lock::Key {
                slot: 9,
                hash: 1 << 31,
            },
            Lock::Session(self.u64()),
        ];
        let answer = TimedLockedSlots {
            refused,
            ..self.timed_held()
        };
        assert_eq!(TimedLockedSlots::of(&answer.to_answer()).as_ref(), Some(&answer));
        [
            self.request(transaction.into_body(true)),
            self.request(ForwardBody::Read(Query::LockSlots(Box::new(lock)))),
            PeerMessage::Response(Response {
                id: 1,
                outcome: Outcome::Done(answer.to_answer()),
            }),
        ]
    }
    pub(crate) fn lock_message(&mut self, kind: u64) -> PeerMessage {
        let (at, batch, lock_token) = (self.slot_address(), self.batch_id(), self.lock_token());
        let answered = |answer| {
            PeerMessage::Response(Response {
                id: 1,
                outcome: Outcome::Done(answer),
            })
        };
        let body = match kind % LOCK_MESSAGES {
            0 => ForwardBody::Read(Query::LockSlots(Box::new(self.hold()))),
            1 => ForwardBody::Read(Query::Release(Box::new(Release {
                at,
                batch,
                lock_token,
                batch_writes: self.bool(),
            }))),
            2 => ForwardBody::Write(Op::Prepare(Box::new(self.prepare()))),
            3 => ForwardBody::Write(Op::Finish(Box::new(Finish {
                at,
                batch,
                commits: self.bool(),
            }))),
            4 => ForwardBody::Read(Query::Decision(batch)),
            5 => ForwardBody::Read(Query::OptimisticRead(Box::new(OptimisticRead {
                keys: self.list(Gen::bytes),
                wants_values: self.bool(),
            }))),
            6 => ForwardBody::Read(Query::ValidateRead(Box::new(ValidateRead {
                slots: self.list(|g| g.next() as u16),
                mark: self.look_mark(),
            }))),
            7 => return answered(self.held().to_answer()),
            _ => return answered(self.looked().to_answer()),
        };
        self.request(body)
    }
    pub(crate) fn prepare(&mut self) -> Prepare {
        Prepare {
            at: self.slot_address(),
            batch: self.batch_id(),
            lock_token: self.lock_token(),
            flushes: self.bool(),
            changes: self.list(|g| (g.bytes(), g.option(Gen::bytes))),
            publications: self.list(Gen::publication),
            answers: self.list(|g| PreparedAnswer {
                slot: g.next() as u16,
                write: g.session_write(),
                answer: g.answer_row().answer,
            }),
            generation: self.u64(),
            frees_space: self.bool(),
        }
    }
    pub(crate) fn held(&mut self) -> LockedSlots {
        LockedSlots {
            lock_token: self.lock_token(),
            span: Span::from_slots(0..1 + self.below(16_384) as u16),
            shard_ms: self.u64(),
            generation: self.u64(),
            rows: self.list(|g| (g.bytes(), g.option(Gen::bytes))),
            ranges: self.list(|g| FetchedRange {
                start: g.bytes(),
                end: g.bytes(),
                omits_strings: g.bool(),
                rows: vec![(g.bytes(), g.bytes())],
            }),
            sessions: self.list(|g| {
                (
                    g.session_write(),
                    g.option(|g| Outcome::Done(g.answer_row().answer)),
                )
            }),
            watched: self.list(|g| (g.watched_key(), g.u128())),
            view: None,
        }
    }
    pub(crate) fn timed_held(&mut self) -> TimedLockedSlots {
        TimedLockedSlots {
            blocked: Default::default(),
            held: self.held(),
            wall_ms: self.u64(),
            refused: Vec::new(),
        }
    }
    pub(crate) fn looked(&mut self) -> OptimisticAnswer {
        OptimisticAnswer {
            mark: self.look_mark(),
            answers: self.list(|g| g.option(|g| g.answer_row().answer)),
        }
    }
    fn hold(&mut self) -> LockSlots {
        LockSlots {
            is_whole: self.bool(),
            slots: self.list(|g| g.next() as u16),
            rows: self.list(Gen::bytes),
            ranges: self.list(|g| RowRange {
                start: g.bytes(),
                end: g.bytes(),
                is_descending: g.bool(),
                limit: g.u64() as u32,
                omits_strings: g.bool(),
            }),
            sessions: self.list(|g| (g.next() as u16, g.session_write())),
            watched: self.list(Gen::watched_key),
            ..LockSlots::new(self.slot_address(), self.batch_id(), self.option(Gen::lock_token))
        }
    }
    fn watched_key(&mut self) -> WatchedKey {
        WatchedKey {
            database: self.below(16) as u8,
            key: self.bytes(),
            mark: self.u128(),
        }
    }
    fn slot_address(&mut self) -> Address {
        Address::from_slot(self.below(16_384) as u16)
    }
    fn batch_id(&mut self) -> BatchId {
        BatchId {
            coordinator: ShardId(self.u64()),
            lane: 0,
            term: self.term(),
            number: self.u64(),
        }
    }
    fn lock_token(&mut self) -> LockToken {
        LockToken {
            shard: ShardId(self.u64()),
            term: self.term(),
        }
    }
    fn look_mark(&mut self) -> ReadVersion {
        ReadVersion {
            shard: ShardId(self.u64()),
            term: self.term(),
            index: self.index(),
        }
    }
}
