//! What is encoded decodes to the same value, for every variant.

use bytes::Bytes;
use quorate_proto::*;
use quorate_raft::{Index, ReplicaId, Term};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};

use crate::common::{BODIES, Gen, NODE_MESSAGES, OPS, OUTCOMES, QUERIES, QUEUE_MESSAGES, plain_set};

const ROUNDS: u64 = 500;

fn peer_round_trip(message: &PeerMessage) {
    let mut out = vec![];
    message.encode(&mut out);
    assert_eq!(PeerMessage::decode(out.into()).as_ref(), Ok(message));
}

#[test]
fn commands_of_every_kind() {
    let mut g = Gen::new(1);
    for kind in (0..OPS).cycle().take((OPS * ROUNDS) as usize) {
        let mut command = g.command(kind);
        // Only the first version lacks the wall clock, and a split at an unsplittable key space needs a later one.
        command.behind_ms = command.op.format().map(|_| 0);
        assert_eq!(Command::decode(&command.encode_to_bytes()), Ok(command));
    }
}

#[test]
fn a_split_is_found_in_entries_of_every_version() {
    let mut g = Gen::new(7);
    let ops: Vec<_> = (0..OPS)
        .map(|kind| g.op(kind))
        .chain(ops_on_data_types())
        .collect();
    // The wall clock may lag by any number of milliseconds. That includes 16, the tag of a split, which must not be
    // mistaken for one.
    let behind = (0..=300).chain([86_400_000, u64::MAX]).map(Some);
    for behind_ms in behind.chain([None]) {
        for op in &ops {
            let mut command = Command::new(g.u64(), None, op.clone());
            command.behind_ms = behind_ms;
            let bytes = command.encode_to_bytes();
            assert_eq!(is_split(&bytes), matches!(op, Op::Split(_)), "{command:?}");
            assert_eq!(is_merge_step(&bytes), matches!(op, Op::Merge(_)), "{command:?}");
            let is_first_version = behind_ms.is_none() && !ops_on_data_types().contains(op);
            assert_eq!(bytes[0] == Format::First as u8, is_first_version, "{command:?}");
        }
    }
}

#[test]
fn the_example_in_the_documentation() {
    let drawn = "01 00 00 68 e5 cf 8b 01 00 00   01 00   01 6b   05 68 65 6c 6c 6f";
    let page = include_str!("../../../../docs/internals/formats-wire.md");
    assert!(page.contains(drawn));
    let hex: Vec<_> = drawn.split_whitespace().collect();
    let bytes = plain_set(1_700_000_000_000, "k", "hello");
    assert_eq!(bytes.iter().map(|b| format!("{b:02x}")).collect::<Vec<_>>(), hex);
}

#[test]
fn peer_messages_of_every_kind() {
    let mut g = Gen::new(3);
    for _ in 0..ROUNDS {
        for kind in 0..BODIES {
            peer_round_trip(&g.envelope(kind));
        }
        for kind in 0..OPS {
            let op = g.op(kind);
            peer_round_trip(&g.request(ForwardBody::Write(op)));
        }
        for kind in 0..QUERIES {
            let query = g.query(kind);
            peer_round_trip(&g.request(ForwardBody::Read(query)));
        }
        for kind in 0..OUTCOMES {
            peer_round_trip(&g.response(kind));
        }
        peer_round_trip(&g.chunk());
        peer_round_trip(&g.ack());
        peer_round_trip(&g.snapshot_request());
        peer_round_trip(&g.snapshot_report());
        (0..3).for_each(|kind| peer_round_trip(&g.health(kind)));
        (0..2).for_each(|kind| peer_round_trip(&g.heartbeat(kind)));
        (0..2).for_each(|kind| peer_round_trip(&g.recovery_message(kind)));
        (0..QUEUE_MESSAGES).for_each(|kind| peer_round_trip(&g.queue_message(kind)));
        let (op, query) = (g.recover(), g.losses_query());
        peer_round_trip(&g.request(ForwardBody::Write(op)));
        peer_round_trip(&g.request(ForwardBody::Read(query)));
    }
}

/// A list's length is checked against the remaining bytes. That must not reject a list of the shortest values.
#[test]
fn a_survivor_of_the_fewest_bytes_is_read() {
    let zero = Survivor {
        shard: ShardId(0),
        replica: ReplicaId(0),
        span: Span::NONE,
        epoch: Epoch::default(),
        known: Epoch::default(),
        members: Vec::new(),
        removed: Vec::new(),
        last_replica: ReplicaId(0),
        term: Term(0),
        commit: Index(0),
        last: Index(0),
        runs: Vec::new(),
        heard: None,
        silent_ms: None,
        sessions: 0,
        is_unfit: false,
    };
    peer_round_trip(&PeerMessage::Survivors(vec![zero]));
}

/// Every way in which a request can fail, as it goes back to the node that forwarded it. The kinds of reasons come from
/// what encodes them, so that a new one is among them; a new kind of outcome does not compile here.
#[test]
fn ps_10_every_kind_of_failure_survives_the_wire() {
    let mut g = Gen::new(8);
    let info = g.shard_info();
    let mut outcomes = vec![
        Outcome::NotLeader { leader: None },
        Outcome::NotLeader {
            leader: Some(StoreId(u64::MAX)),
        },
        Outcome::StaleEpoch {
            epoch: info.epoch,
            shards: vec![info.clone(), info],
        },
        Outcome::Busy,
        Outcome::Superseded,
        Outcome::DiskFull,
        Outcome::TooLong(u32::MAX),
        Outcome::Working(4_000),
        Outcome::Late {
            silent: Some(ShardId(3)),
        },
    ];
    outcomes.extend(
        CommandError::ALL
            .iter()
            .map(|error| Outcome::Done(Answer::Error(*error))),
    );
    outcomes.extend(Delay::ALL.iter().map(|delay| Outcome::Delayed(*delay)));
    outcomes.extend(
        SessionRefusal::ALL
            .iter()
            .map(|refusal| Outcome::Session(*refusal)),
    );
    outcomes.extend(UnknownReason::ALL.iter().map(|reason| Outcome::Unknown(*reason)));
    let reasons = quorate_proto::CoordinatorReason::ALL.iter();
    outcomes.extend(reasons.map(|reason| Outcome::NeedsCoordinator(*reason)));
    let kind = |outcome: &Outcome| match outcome {
        Outcome::Done(_) => 0,
        Outcome::NotLeader { .. } => 1,
        Outcome::StaleEpoch { .. } => 2,
        Outcome::Busy => 3,
        Outcome::Superseded => 4,
        Outcome::DiskFull => 5,
        Outcome::Session(_) => 6,
        Outcome::Unknown(_) => 7,
        Outcome::TooLong(_) => 8,
        Outcome::Late { .. } => 10,
        Outcome::Working(_) => 11,
        Outcome::NeedsCoordinator(_) => 12,
        Outcome::Delayed(_) => 13,
    };
    let kinds: std::collections::BTreeSet<_> = outcomes.iter().map(kind).collect();
    assert_eq!(kinds.len(), 13, "each kind of outcome");
    let mut forms = std::collections::BTreeSet::new();
    for outcome in outcomes {
        let message = PeerMessage::Response(Response { id: 1, outcome });
        peer_round_trip(&message);
        let mut bytes = vec![];
        message.encode(&mut bytes);
        assert!(forms.insert(bytes), "{message:?} has the bytes of another");
    }
}

#[test]
fn node_messages_of_every_kind() {
    let mut g = Gen::new(7);
    for kind in (0..NODE_MESSAGES).cycle().take((NODE_MESSAGES * ROUNDS) as usize) {
        let message = g.node_message(kind);
        let mut out = vec![];
        message.encode(&mut out);
        assert_eq!(NodeMessage::decode(out.into()), Ok(message));
    }
}

#[test]
fn many_messages_in_a_row() {
    let mut g = Gen::new(4);
    let messages: Vec<_> = (0..200).map(|_| g.peer_message()).collect();
    let mut out = vec![];
    messages.iter().for_each(|m| m.encode(&mut out));
    let decoded: Result<Vec<_>, _> = PeerMessage::decode_all(out.into()).collect();
    assert_eq!(decoded, Ok(messages));
}

#[test]
fn messages_behind_an_error_are_not_invented() {
    let mut out = vec![];
    let message = Gen::new(5).ack();
    message.encode(&mut out);
    out.push(0xff);
    message.encode(&mut out);
    let mut messages = PeerMessage::decode_all(out.into());
    assert_eq!(messages.next(), Some(Ok(message)));
    assert_eq!(
        messages.next().map(|m| m.map_err(|e| e.problem)),
        Some(Err(DecodeProblem::UnknownTag(0xff)))
    );
    assert_eq!(messages.next(), None);
}

#[test]
fn stored_forms() {
    let mut g = Gen::new(6);
    for _ in 0..ROUNDS {
        macro_rules! check {
            ($encode:ident, $decode:ident, $value:expr) => {
                let (mut out, value) = (vec![], $value);
                $encode(&mut out, &value);
                assert_eq!($decode(&out.into()), Ok(value));
            };
        }
        check!(encode_conf_state, decode_conf_state, g.conf_state());
        check!(encode_conf_change, decode_conf_change, g.conf_change());
        check!(encode_snapshot_meta, decode_snapshot_meta, g.snapshot_meta());
        check!(encode_entry, decode_entry, g.entry());
        check!(encode_payload, decode_payload, g.payload());
        check!(encode_epoch, decode_epoch, g.epoch());
        check!(encode_recovery, decode_recovery, g.recovery());
        let losses = g.list(Gen::loss);
        assert_eq!(decode_losses(&encode_losses(&losses)), Ok(losses));
    }
}

#[test]
fn pairs_in_a_row() {
    let mut g = Gen::new(7);
    let pairs: Vec<_> = (0..100).map(|_| (g.bytes(), g.bytes())).collect();
    let mut out = vec![];
    pairs
        .iter()
        .for_each(|(key, value)| encode_pair(&mut out, key, value));
    let decoded: Result<Vec<_>, _> = decode_pairs(out.clone().into()).collect();
    assert_eq!(decoded, Ok(pairs));
    out.pop();
    let last = decode_pairs(out.into()).last();
    assert!(
        matches!(
            last,
            Some(Err(DecodeError {
                problem: DecodeProblem::Truncated { .. },
                ..
            }))
        ),
        "{last:?}"
    );
}

#[test]
fn decoding_borrows_from_the_input() {
    let bytes = plain_set(1, "key", "value");
    let Ok(Command {
        op: Op::Set { key, value, .. },
        ..
    }) = Command::decode(&bytes)
    else {
        panic!("not a set")
    };
    for slice in [&key, &value] {
        assert!(bytes.as_ptr_range().contains(&slice.as_ptr()), "copied");
    }
}

#[test]
fn rows_of_the_session_table() {
    let mut g = Gen::new(11);
    for _ in 0..ROUNDS {
        let row = g.session_row();
        assert_eq!(SessionRow::decode(&row.encode().into()), Ok(row));
        let row = g.answer_row();
        assert_eq!(AnswerRow::decode(&row.encode().into()), Ok(row));
        let totals = g.session_totals();
        assert_eq!(SessionTotals::decode(&totals.encode().into()), Ok(totals));
    }
}

/// The operations of entries of version 3.
fn ops_on_data_types() -> [Op; 2] {
    let run = Run {
        keys: vec![Bytes::from_static(b"k")],
        commands: vec![
            vec![Bytes::from_static(b"hset"), Bytes::from_static(b"k")],
            vec![],
        ],
        is_transaction: true,
        watched: vec![(Bytes::from_static(b"w"), u128::MAX - 1)],
        seed: 7,
    };
    [
        Op::Run(run.into()),
        Op::SweepElements {
            slot: 300,
            generation: 9,
        },
    ]
}

#[test]
fn commands_of_a_restore_have_a_version_of_their_own() {
    let records = Bytes::from_static(b"r");
    for (op, end) in [
        (Op::Load { slot: 300, records }, &[24, 0xac, 2, 1, b'r'][..]),
        (Op::ForgetSessions { slot: 7 }, &[25, 7]),
    ] {
        let mut command = Command::new(5, None, op);
        command.behind_ms = Some(0);
        let bytes = command.encode_to_bytes();
        assert_eq!((bytes[0], &bytes[11..]), (6, end));
        assert_eq!(Command::decode(&bytes).unwrap(), command);
    }
}

#[test]
fn a_step_of_a_database_s_move_needs_version_16() {
    let mut command = Command::new(5, None, Op::MoveDatabase { database: 3, rows: 9 });
    command.behind_ms = Some(0);
    let bytes = command.encode_to_bytes();
    assert_eq!((bytes[0], &bytes[11..]), (16, &[222, 3, 9][..]));
    assert_eq!(Command::decode(&bytes).unwrap(), command);
}

#[test]
fn packing_needs_version_22() {
    let mut command = Command::new(5, None, Op::BeginPacking);
    command.behind_ms = Some(0);
    let bytes = command.encode_to_bytes();
    assert_eq!((bytes[0], &bytes[11..]), (22, &[102][..]));
    assert_eq!(Command::decode(&bytes).unwrap(), command);
}

#[test]
fn conversions_need_version_11() {
    let (key, next) = (Bytes::from_static(b"k"), Some(Bytes::from_static(b"d")));
    for (op, end) in [
        (
            Op::ConversionProgress { pass: 2, next },
            &[100, 2, 1, 1, b'd'][..],
        ),
        (Op::CountKeys, &[104]),
        (Op::Convert { database: 3, key }, &[101, 3, 1, b'k']),
    ] {
        let mut command = Command::new(5, None, op);
        command.behind_ms = Some(0);
        let bytes = command.encode_to_bytes();
        assert_eq!((bytes[0], &bytes[11..]), (11, end));
        assert_eq!(Command::decode(&bytes).unwrap(), command);
    }
}

#[test]
fn a_step_of_an_index_needs_version_23() {
    let mut command = Command::new(5, None, Op::IndexStep { fills: true });
    command.behind_ms = Some(0);
    let bytes = command.encode_to_bytes();
    assert_eq!((bytes[0], &bytes[11..]), (23, &[105, 1][..]));
    assert_eq!(Command::decode(&bytes).unwrap(), command);
}

#[test]
fn a_write_with_an_answer_for_each_key_needs_version_14() {
    let pairs = vec![("a".into(), Some("1".into())), ("b".into(), None)];
    let mut command = Command::new(5, None, Op::Each(pairs));
    command.behind_ms = Some(0);
    let bytes = command.encode_to_bytes();
    let end = [74, 2, 1, b'a', 1, 1, b'1', 1, b'b', 0];
    assert_eq!((bytes[0], &bytes[11..]), (14, &end[..]));
    assert_eq!(Command::decode(&bytes).unwrap(), command);
}

#[test]
fn scripts_need_version_7() {
    let mut g = Gen::new(9);
    for _ in 0..ROUNDS {
        let mut command = Command::new(5, None, g.ran());
        command.behind_ms = Some(0);
        let bytes = command.encode_to_bytes();
        assert_eq!((bytes[0], bytes[11]), (7, 26));
        assert_eq!(Command::decode(&bytes), Ok(command));
        let mut older = bytes.to_vec();
        older[0] = 6;
        assert!(Command::decode(&older.into()).is_err());
    }
}

#[test]
fn commands_on_data_types_survive() {
    for op in ops_on_data_types() {
        let mut command = Command::new(5, None, op);
        command.behind_ms = Some(0);
        let bytes = command.encode_to_bytes();
        assert_eq!(bytes[0], Format::Commands as u8);
        assert_eq!(Command::decode(&bytes).unwrap(), command);
        // What was written for an older version is no such command.
        let mut older = bytes.to_vec();
        older[0] = 2;
        assert!(Command::decode(&older.into()).is_err());
    }
}

#[test]
fn the_question_whether_a_node_may_stop_comes_back_as_it_was() {
    use quorate_proto::{ClientsMessage, ClientsQuery, Seen, StopReport, Subject};
    use quorate_storage::{ShardId, StoreId};
    let query = ClientsQuery::Survey(Subject::Stop { reserves: true });
    let seen = Seen::Stop(Box::new(StopReport {
        is_stopping: true,
        peers: vec![StoreId(2)],
        can_vote: [(ShardId(0), true), (ShardId(7), false)].into(),
        ..StopReport::default()
    }));
    let number = 1;
    for message in [
        ClientsMessage::Ask { number, query },
        ClientsMessage::Report { number, seen },
    ] {
        peer_round_trip(&PeerMessage::Clients(Box::new(message)));
    }
}

#[test]
fn questions_about_clients_come_back_as_they_were() {
    use quorate_proto::{ClientsMessage, ClientsQuery};
    let queries = [
        ClientsQuery::List {
            ids: vec![1, u64::MAX],
            subscribes: Some(true),
        },
        ClientsQuery::Unblock {
            client: 7,
            with_error: true,
        },
        ClientsQuery::Pause {
            ms: u64::MAX,
            stops_reads: true,
        },
        ClientsQuery::Unpause,
        ClientsQuery::RunningFunction,
    ];
    let asked = queries.map(|query| ClientsMessage::Ask { number: 1, query });
    let found = [None, Some("id=7\n".into())].map(|lines| ClientsMessage::Found { number: 1, lines });
    for message in asked.into_iter().chain(found) {
        peer_round_trip(&PeerMessage::Clients(Box::new(message)));
    }
}

#[test]
fn probes_and_changed_keys_come_back_as_they_were() {
    use quorate_proto::{ChangedKeys, Echo, EntryMark, Probe, PubSubMessage, ShardProgress};
    let mut g = Gen::new(1);
    let probe = Probe {
        worker: 31,
        sent_us: u64::MAX,
        wants_shards: true,
        wants_keys: false,
    };
    let progress = ShardProgress {
        shard: quorate_storage::ShardId(7),
        span: quorate_request::Span::ALL_SLOTS,
        leads: true,
        merges_into: 0,
        term: g.term(),
        applied: g.index(),
        published: EntryMark {
            term: g.term(),
            index: g.index(),
            wall_ms: g.u64(),
        },
    };
    let entries = Some(vec![ChangedKeys {
        forward: Some(9),
        keys: vec![g.bytes()],
    }]);
    for message in [
        PubSubMessage::Probe(probe),
        PubSubMessage::Handover(progress.clone()),
        PubSubMessage::Echo(Echo {
            probe,
            worker: 1,
            workers: 2,
            reported: 3,
            shards: vec![progress],
        }),
        PubSubMessage::Changed {
            worker: 1,
            number: 4,
            entries,
        },
    ] {
        peer_round_trip(&PeerMessage::PubSub(Box::new(message)));
    }
}

#[test]
fn an_event_with_fields_keeps_its_bytes() {
    let event = Publication::FieldEvent {
        database: 1,
        event: "hdel".into(),
        key: "k".into(),
        fields: vec!["a".into(), "bc".into()],
    };
    let published = Published {
        shard: ShardId(1),
        term: Term(1),
        index: Index(1),
        wall_ms: 0,
        is_late: false,
        publications: vec![event],
    };
    let message = PeerMessage::PubSub(Box::new(crate::common::queues::ordered(published)));
    let mut out = Vec::new();
    message.encode(&mut out);
    assert!(out.ends_with(b"\x03\x01\x04hdel\x01k\x02\x01a\x02bc\x01\x00"));
    peer_round_trip(&message);
}

/// The golden files show that a heartbeat without usage is encoded as it always was.
#[test]
fn usage_in_heartbeats_comes_back_as_it_was() {
    let mut g = Gen::new(1);
    let mut beat = Heartbeat {
        traffic: Default::default(),
        seq: 1,
        store: g.store_heartbeat(),
        shards: vec![g.shard_heartbeat(); 3],
    };
    beat.store.usage = Some(StoreUsage {
        capacity_bytes: Some(1 << 40),
        round_trips_us: [(StoreId(2), 350)].into(),
        ..StoreUsage::default()
    });
    beat.traffic = quorate_proto::Traffic {
        commands: 256,
        samples: vec![Default::default(); 2],
        processors: Some(Default::default()),
    };
    beat.shards[0].usage = Some(ShardUsage::default());
    beat.shards[2].usage = Some(ShardUsage {
        work: Some(ShardWork {
            leader_us: 9_000,
            database_us: [(3, 4_000)].into(),
            ..ShardWork::default()
        }),
        has_load_border: true,
        ..ShardUsage::default()
    });
    peer_round_trip(&PeerMessage::Heartbeat(Box::new(beat)));
}
