use quorate_raft::{ConfChangeKind, ConfChangeSingle, MessageBody};

use crate::LogWrite;

use super::*;

const OWN: ReplicaId = ReplicaId(1);
const LEADER: ReplicaId = ReplicaId(2);
const SHARD: ShardId = ShardId(7);

/// A follower of three, and the log writes that it has made.
struct Follower {
    member: Member<()>,
    last: LogToken,
}

fn config() -> Config {
    Config::new(OWN)
}

fn snapshot() -> SnapshotMeta {
    SnapshotMeta {
        conf_state: ConfState {
            voters: vec![OWN, LEADER, ReplicaId(3)],
            ..ConfState::default()
        },
        ..SnapshotMeta::default()
    }
}

impl Follower {
    fn new() -> Self {
        let log = Log::new(HardState::default(), snapshot(), (Index(0), Term(0)), Vec::new());
        Self {
            member: Member::new(SHARD, config(), log).unwrap(),
            last: LogToken(0),
        }
    }

    /// Gets entries after `prev` from the leader of term 1.
    fn hear(&mut self, prev: u64, payloads: impl IntoIterator<Item = Payload>, commit: u64) {
        let entry = |(index, payload)| Entry {
            term: Term(1),
            index: Index(index),
            payload,
        };
        let body = MessageBody::Append {
            prev_index: Index(prev),
            prev_term: Term(u64::from(prev > 0)),
            commit: Index(commit),
            entries: (prev + 1..).zip(payloads).map(entry).collect(),
        };
        let message = Message {
            from: LEADER,
            to: OWN,
            term: Term(1),
            body,
        };
        self.member.step(message).unwrap();
    }

    /// Runs a turn. Returns the messages that are sent at once, and the log writes.
    fn turn(&mut self) -> (Vec<Message>, Vec<(LogToken, Vec<LogOp>)>) {
        let mut writes = LogWrites::after(self.last);
        let mut sent = Vec::new();
        while self.member.has_ready() {
            let ready = self.member.ready(&mut Buffers::new()).unwrap();
            sent.extend(ready.send_now);
            if let Some(work) = ready.append {
                let appended = self.member.append(work, &mut writes).unwrap();
                sent.extend(appended.answers.unwrap_or_default());
            }
            if let Some(last) = ready
                .apply
                .and_then(|work| work.entries.last().map(|last| last.index))
            {
                self.member.apply_done(last).unwrap();
            }
        }
        let (shared, separate) = writes.finish();
        let written: Vec<_> = shared.into_iter().chain(separate).collect();
        self.last = written.last().map_or(self.last, |(token, _)| *token);
        (
            sent,
            written
                .into_iter()
                .map(|(token, batch)| (token, batch.ops))
                .collect(),
        )
    }

    /// The positions that the follower acknowledges once this write is durable.
    fn acknowledged(&mut self, token: LogToken) -> Vec<u64> {
        let mut indexes = Vec::new();
        while let Some(answers) = self.member.written(token).unwrap() {
            indexes.extend(answers.iter().filter_map(acknowledges));
        }
        indexes
    }
}

fn acknowledges(message: &Message) -> Option<u64> {
    match &message.body {
        MessageBody::AppendResponse { index, reject: None } => Some(index.0),
        _ => None,
    }
}

fn data(bytes: usize) -> Payload {
    Payload::Normal(vec![7; bytes].into())
}

/// One letter for each operation: `a` for appended entries, `h` for a hard state, and so on.
fn kinds(ops: &[LogOp]) -> String {
    ops.iter()
        .map(|op| match op {
            LogOp::Append { .. } => 'a',
            LogOp::HardState { .. } => 'h',
            LogOp::Compact { .. } => 'c',
            LogOp::Reset { .. } => 'r',
            LogOp::Tombstone { .. } => 't',
        })
        .collect()
}

#[test]
fn answers_wait_for_the_write_that_they_vouch_for() {
    let mut follower = Follower::new();
    follower.hear(0, [data(1)], 0);
    let (sent, writes) = follower.turn();
    assert_eq!((sent.len(), writes.len()), (0, 1));
    let first = writes[0].0;
    follower.hear(1, [data(1)], 0);
    let (_, writes) = follower.turn();
    assert_eq!(follower.acknowledged(LogToken(first.0 - 1)), []);
    assert_eq!(follower.acknowledged(first), [1]);
    // The same append again: nothing is stored, but the response waits for the write that is pending.
    follower.hear(1, [data(1)], 0);
    assert_eq!(follower.turn().1.len(), 0);
    assert!(follower.member.is_writing());
    assert_eq!(follower.acknowledged(writes[0].0), [2, 2]);
    follower.hear(1, [data(1)], 0);
    let (sent, _) = follower.turn();
    assert_eq!(
        sent.iter().filter_map(acknowledges).collect::<Vec<_>>(),
        [2],
        "at once"
    );
}

#[test]
fn a_vote_and_a_committed_change_of_the_members_are_worth_a_record() {
    let mut follower = Follower::new();
    follower.hear(0, [data(1)], 0);
    assert_eq!(kinds(&follower.turn().1[0].1), "ah", "a new term");
    follower.hear(1, [data(1)], 1);
    assert_eq!(kinds(&follower.turn().1[0].1), "a");
    follower.hear(2, [], 2);
    assert_eq!(
        follower.turn().1.len(),
        0,
        "the leader tells a commit index again"
    );
    let change = ConfChange {
        changes: vec![ConfChangeSingle {
            kind: ConfChangeKind::Update,
            replica: LEADER,
        }],
        ..ConfChange::default()
    };
    follower.hear(2, [Payload::ConfChange(Box::new(change))], 2);
    assert_eq!(kinds(&follower.turn().1[0].1), "a");
    follower.hear(3, [], 3);
    let (_, writes) = follower.turn();
    assert!(
        matches!(writes[0].1[..], [LogOp::HardState { state, .. }] if state.commit == Index(3)),
        "{writes:?}"
    );
    follower.hear(3, [data(1)], 4);
    assert_eq!(kinds(&follower.turn().1[0].1), "a", "once");
}

#[test]
fn a_large_append_does_not_delay_other_members() {
    let (mut long, mut short) = (Follower::new(), Follower::new());
    short.member.shard = ShardId(8);
    let mut writes = LogWrites::after(LogToken(10));
    let store = |follower: &mut Follower, prev, bytes, writes: &mut LogWrites| {
        follower.hear(prev, [data(bytes)], 0);
        let work = follower
            .member
            .ready(&mut Buffers::new())
            .unwrap()
            .append
            .unwrap();
        assert_eq!(follower.member.append(work, writes), Ok(Appended::default()));
    };
    store(&mut long, 0, 1, &mut writes);
    store(&mut long, 1, LARGE_BYTES_MIN, &mut writes);
    store(&mut long, 2, 1, &mut writes);
    store(&mut short, 0, 1, &mut writes);
    let shards = |(token, batch): &LogWrite| {
        let shards: Vec<u64> = batch.ops.iter().map(|op| op.shard().0).collect();
        (token.0, shards)
    };
    let (shared, separate) = writes.finish();
    assert_eq!(shared.as_ref().map(shards), Some((11, vec![7, 7, 8, 8])));
    assert_eq!(
        separate.iter().map(shards).collect::<Vec<_>>(),
        [(12, vec![7, 7])]
    );

    let mut writes = LogWrites::after(LogToken(12));
    store(&mut long, 3, 1, &mut writes);
    long.member
        .store(long.member.first_records()[0].clone(), &mut writes);
    store(&mut short, 1, 1, &mut writes);
    let (shared, separate) = writes.finish();
    assert_eq!(shared.as_ref().map(shards), Some((13, vec![8])));
    assert_eq!(
        separate.iter().map(shards).collect::<Vec<_>>(),
        [(14, vec![7, 7])]
    );

    assert_eq!(long.acknowledged(LogToken(12)), [1, 2, 3]);
    let mut writes = LogWrites::after(LogToken(14));
    store(&mut long, 4, 1, &mut writes);
    assert_eq!(writes.finish().0.as_ref().map(shards), Some((15, vec![7])));
}

#[test]
fn replaced_entries_are_returned() {
    let mut follower = Follower::new();
    follower.hear(0, [data(1), data(2), data(3)], 0);
    follower.turn();
    let body = MessageBody::Append {
        prev_index: Index(1),
        prev_term: Term(1),
        commit: Index(0),
        entries: vec![Entry {
            term: Term(2),
            index: Index(2),
            payload: data(9),
        }],
    };
    let message = Message {
        from: ReplicaId(3),
        to: OWN,
        term: Term(2),
        body,
    };
    follower.member.step(message).unwrap();
    let work = follower
        .member
        .ready(&mut Buffers::new())
        .unwrap()
        .append
        .unwrap();
    let mut writes = LogWrites::after(follower.last);
    let replaced = follower.member.append(work, &mut writes).unwrap().replaced;
    let lengths: Vec<_> = replaced.iter().map(|entry| entry.payload.len()).collect();
    assert_eq!(lengths, [3, 2]);
}

#[test]
fn a_snapshot_begins_the_log_anew() {
    let mut follower = Follower::new();
    follower.hear(0, [data(1), data(1)], 0);
    let (_, writes) = follower.turn();
    follower.acknowledged(writes[0].0);
    let mut meta = snapshot();
    (meta.index, meta.term) = (Index(9), Term(1));
    let snapshot = quorate_raft::Snapshot {
        meta,
        ..Default::default()
    };
    let message = Message {
        from: LEADER,
        to: OWN,
        term: Term(1),
        body: MessageBody::Snapshot(Box::new(snapshot)),
    };
    follower.member.step(message).unwrap();
    let (_, writes) = follower.turn();
    assert_eq!(kinds(&writes[0].1), "r");
    assert_eq!(
        (follower.member.log().base().0, follower.member.log().len()),
        (Index(9), 0)
    );
    assert_eq!(follower.acknowledged(writes[0].0), [9]);
}

#[test]
fn a_core_that_starts_anew_has_the_same_log() {
    let mut follower = Follower::new();
    follower.hear(0, [data(1), data(1)], 0);
    let (_, writes) = follower.turn();
    follower.acknowledged(writes[0].0);
    let state = HardState {
        term: Term(5),
        vote: None,
        commit: Index(1),
    };
    follower.member.restart(config(), state, snapshot()).unwrap();
    let member = &follower.member;
    assert_eq!(
        (member.term(), member.commit(), member.last_index()),
        (Term(5), Index(1), Index(2))
    );
    let ops = member.first_records();
    assert!(matches!(ops[1], LogOp::HardState { state: of, .. } if of == state));
}
