//! How long it takes to write and to read what every write passes through. Run it with
//! `CARGO_PROFILE_DEV_OPT_LEVEL=3 cargo test --workspace --test proto speed:: -- --ignored --nocapture`.

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use quorate_proto::*;
use quorate_raft::{Entry, Index, Message, MessageBody, Payload, ReplicaId, Term};
use quorate_storage::ShardId;

/// Prints the time of one run: the minimum over many rounds, because noise only adds to it.
fn time<T>(name: &str, mut run: impl FnMut() -> T) {
    const RUNS: u32 = 2_000;
    let round = |_| {
        let start = Instant::now();
        for _ in 0..RUNS {
            black_box(run());
        }
        start.elapsed()
    };
    let least = (0..2_000).map(round).min().unwrap_or_default();
    println!("{name}: {:.1} ns", least.as_nanos() as f64 / f64::from(RUNS));
}

#[test]
#[ignore = "measures"]
fn entries_and_append_messages() {
    let session = SessionWrite {
        session: Session {
            client: 7 << 100,
            seq: 300,
            lowest: 299,
            position: 0,
        },
        fingerprint: 5 << 60,
    };
    let set = Command {
        budget_bytes: None,
        stamp_ms: 1_700_000_000_000,
        behind_ms: Some(0),
        session: Some(session),
        op: Op::Set {
            key: Bytes::from_static(b"user:00012345"),
            value: vec![b'v'; 100].into(),
            expiry: SetExpiry::Clear,
            condition: SetCondition::Always,
            get: false,
        },
    };
    let entry = set.encode_to_bytes();
    time("SET entry, encode", || black_box(&set).encode_to_bytes());
    time("SET entry, decode", || Command::decode(black_box(&entry)));

    let entries = (0..16).map(|number| Entry {
        term: Term(7),
        index: Index(100_000 + number),
        payload: Payload::Normal(entry.clone()),
    });
    let append = PeerMessage::Raft(RaftEnvelope {
        shard: ShardId(130),
        sent_at_us: 123_456_789,
        message: Message {
            from: ReplicaId(301),
            to: ReplicaId(302),
            term: Term(7),
            body: MessageBody::Append {
                prev_index: Index(99_999),
                prev_term: Term(7),
                commit: Index(99_990),
                entries: entries.collect(),
            },
        },
    });
    let mut out = Vec::with_capacity(8192);
    append.encode(&mut out);
    let frame = Bytes::from(out.clone());
    time("append of 16 entries, encode", || {
        out.clear();
        black_box(&append).encode(&mut out);
        out.len()
    });
    time("append of 16 entries, decode", || {
        PeerMessage::decode(black_box(&frame).clone())
    });
}
