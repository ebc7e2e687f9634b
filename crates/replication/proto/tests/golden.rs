//! The bytes of one value of every kind, kept in `tests/golden/*.hex`, so that no format drifts unnoticed.
//!
//! After a change that is meant (with a new version number where one is due), run with
//! `QUORATE_GOLDEN=write` and read the difference as carefully as code.

use std::fmt::Write as _;

use bytes::Bytes;
use quorate_proto::*;
use quorate_raft::{Index, ReplicaId, Term};
use quorate_storage::{ShardId, StoreId};

use crate::common::forms::piece;
use crate::common::locks::{COORDINATOR_MESSAGES, LOCK_MESSAGES};
use crate::common::ordered::{MESSAGES, PIECES, TIKV_TRANSACTIONS};
use crate::common::{
    BODIES, CONTROL_COMMANDS, CONTROL_QUERIES, Gen, NODE_MESSAGES, OPS, OUTCOMES, QUERIES, QUEUE_MESSAGES,
    compare_golden,
};

/// A named value's bytes, and what decoding them must give back, as text.
struct Case {
    name: String,
    bytes: Vec<u8>,
    shown: String,
}

fn check(file: &str, cases: &[Case], decode: impl Fn(Bytes) -> Result<String, DecodeError>) {
    let mut text = String::new();
    for case in cases {
        let hex: String = case.bytes.iter().map(|b| format!("{b:02x}")).collect();
        writeln!(
            text,
            "# {}\n{}: {hex}",
            shown_with_slots(&case.shown)
                .replace("border: slot ", "slot: ")
                .replace(" sender: None,", "")
                .replace(" budget_bytes: None,", ""),
            case.name
        )
        .expect("a string takes everything");
        assert_eq!(
            decode(case.bytes.clone().into()).as_ref(),
            Ok(&case.shown),
            "{}",
            case.name
        );
    }
    compare_golden(file, &text);
}

/// Formats a span as the golden files do: as the two numbers that its bytes hold.
fn shown_with_slots(shown: &str) -> String {
    let mut parts = shown.split("span: slots ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        text + "start_slot: " + &part.replacen("..", ", end_slot: ", 1)
    })
}

fn peer_cases(cases: impl Iterator<Item = (String, PeerMessage)>) -> Vec<Case> {
    cases
        .map(|(name, message)| {
            let mut bytes = vec![];
            message.encode(&mut bytes);
            Case {
                name,
                bytes,
                shown: format!("{message:?}"),
            }
        })
        .collect()
}

fn decode_peer(bytes: Bytes) -> Result<String, DecodeError> {
    PeerMessage::decode(bytes).map(|m| format!("{m:?}"))
}

/// Formats a command as the golden files do: entries of version 1 have no wall clock.
fn shown_without_wall_clock(command: &Command) -> String {
    format!("{command:?}").replace(" behind_ms: None,", "")
}

#[test]
fn commands() {
    let mut g = Gen::new(21);
    let cases: Vec<_> = (0..OPS * 2)
        .map(|kind| {
            let command = g.command(kind);
            let bytes = command.encode_to_bytes().to_vec();
            Case {
                name: format!("command {kind}"),
                bytes,
                shown: shown_without_wall_clock(&command),
            }
        })
        .collect();
    check("command.hex", &cases, |bytes| {
        Command::decode(&bytes).map(|c| shown_without_wall_clock(&c))
    });
}

#[test]
fn commands_of_version_2() {
    let mut g = Gen::new(121);
    let cases: Vec<_> = (0..OPS * 2)
        .map(|kind| {
            let behind_ms = Some(if kind % 3 == 0 { 0 } else { g.u64() });
            let command = Command {
                behind_ms,
                ..g.command(kind)
            };
            Case {
                name: format!("command {kind}"),
                bytes: command.encode_to_bytes().to_vec(),
                shown: format!("{command:?}"),
            }
        })
        .collect();
    check("command-2.hex", &cases, |bytes| {
        Command::decode(&bytes).map(|c| format!("{c:?}"))
    });
}

#[test]
fn conditions_of_a_deadline() {
    use ExpireCondition::{Always, IfEarlier, IfLater, IfNone, IfSome, IfSomeEarlier};
    let cases: Vec<_> = [Always, IfNone, IfSome, IfLater, IfEarlier, IfSomeEarlier]
        .map(|condition| {
            let (key, expiry) = (Bytes::from_static(b"k"), Expiry::At(5));
            let command = Command::new(
                1,
                None,
                Op::Expire {
                    key,
                    expiry,
                    condition,
                },
            );
            Case {
                name: format!("{condition:?}"),
                bytes: command.encode_to_bytes().to_vec(),
                shown: format!("{command:?}"),
            }
        })
        .into();
    check("expire.hex", &cases, |bytes| {
        Command::decode(&bytes).map(|c| format!("{c:?}"))
    });
}

#[test]
fn order_of_messages() {
    let mut g = Gen::new(180);
    let (store, shard) = (quorate_storage::StoreId(3), quorate_storage::ShardId(7));
    let decide = Box::new(Decide {
        commits: None,
        forgets: Vec::new(),
    });
    let publications = vec![Publication::Message {
        channel: g.bytes(),
        is_sharded: false,
        payload: g.bytes(),
    }];
    let commands = [Op::Overdue(store), Op::DecideAndPublish { decide, publications }].map(|op| {
        let command = Command {
            behind_ms: Some(0),
            ..Command::new(g.u64(), None, op)
        };
        let bytes = command.encode_to_bytes().to_vec();
        assert_eq!(bytes[0], Format::MessageOrder as u8);
        Case {
            name: "entry".into(),
            bytes,
            shown: format!("{command:?}"),
        }
    });
    check("message_order_entries.hex", &commands, |bytes| {
        Command::decode(&bytes).map(|c| format!("{c:?}"))
    });
    let published = Published {
        shard,
        term: g.term(),
        index: g.index(),
        wall_ms: g.u64(),
        is_late: false,
        publications: vec![Publication::Overdue(store)],
    };
    let probe = Probe {
        worker: 1,
        sent_us: g.u64(),
        wants_shards: true,
        wants_keys: false,
    };
    let messages = [
        PubSubMessage::Ordered {
            after: EntryMark::default(),
            published,
            sent_in: g.term(),
            is_awaited: true,
        },
        PubSubMessage::ReceiptRequest(ReceiptRequest {
            worker: 1,
            sent_us: g.u64(),
            entries: vec![(shard, (g.term(), g.index()))],
        }),
        PubSubMessage::Receipt(Receipt {
            asker: 1,
            sent_us: g.u64(),
            worker: 2,
            workers: 4,
        }),
        PubSubMessage::EchoWithLease(Echo {
            probe,
            worker: 2,
            workers: 4,
            reported: 0,
            shards: Vec::new(),
        }),
    ];
    let named = messages.map(|message| ("message".into(), PeerMessage::PubSub(Box::new(message))));
    check("message_order.hex", &peer_cases(named.into_iter()), decode_peer);
}

#[test]
fn postponed_receipts() {
    let postponed = PubSubMessage::ReceiptPostponed(Receipt {
        asker: 1,
        sent_us: 5_000_000,
        worker: 2,
        workers: 3,
    });
    let message = ("postponed".to_owned(), PeerMessage::PubSub(Box::new(postponed)));
    check(
        "postponed_receipts.hex",
        &peer_cases([message].into_iter()),
        decode_peer,
    );
}

#[test]
fn directed_messages_and_one_phase_commits() {
    use quorate_proto::ordered::{Change, LockOptions, Mutation, OnePhase, OrderedWrite, Prewrite};
    use quorate_proto::{ForwardBody, OracleQuery, Probe, PubSubMessage, Query, Request, SkippedEntries};
    let mut g = Gen::new(16);
    let skipped = SkippedEntries {
        shard: quorate_storage::ShardId(7),
        after: (g.term(), g.index()),
        through: (g.term(), g.index()),
    };
    let probe = Probe {
        worker: 1,
        sent_us: g.u64(),
        wants_shards: true,
        wants_keys: true,
    };
    let messages = [
        PubSubMessage::SubscribersListed,
        PubSubMessage::Skipped {
            worker: 2,
            entries: vec![skipped],
        },
        PubSubMessage::ProbeWithPrefixes {
            probe,
            prefixes: vec!["user:".into()],
        },
    ];
    let commit = OrderedWrite::CommitInOnePhase(OnePhase {
        commit_ts: 9,
        max_commit_ts: 11,
        prewrite: Prewrite {
            start_ts: 5,
            primary: "k".into(),
            ttl_ms: 3000,
            for_update_ts: 0,
            options: LockOptions::default(),
            mutations: vec![Mutation::new("k", Change::Put("v".into()))],
        },
    });
    let queries = [
        OracleQuery::Offer { count: 3 },
        OracleQuery::Term(quorate_storage::StoreId(2)),
    ];
    let bodies = queries.map(|query| ForwardBody::Read(Query::Oracle(query)));
    let requests = bodies.into_iter().chain([commit.into()]).map(|body| {
        PeerMessage::Request(Request {
            id: 1,
            shard: skipped.shard,
            epoch: quorate_proto::Epoch::default(),
            timeout_ms: 500,
            in_order: false,
            sender: None,
            session: None,
            body,
        })
    });
    let all = messages
        .map(|message| PeerMessage::PubSub(Box::new(message)))
        .into_iter()
        .chain(requests);
    let named = all.map(|message| ("message".into(), message));
    check("directed_and_one_phase.hex", &peer_cases(named), decode_peer);
}

#[test]
fn commands_of_the_controller() {
    let mut g = Gen::new(32);
    let cases: Vec<_> = (0..CONTROL_COMMANDS * 2)
        .map(|kind| {
            let command = Command::new(g.u64(), None, Op::Control(Box::new(g.control_command(kind))));
            Case {
                name: format!("command {kind}"),
                bytes: command.encode_to_bytes().to_vec(),
                shown: format!("{command:?}"),
            }
        })
        .collect();
    check("control.hex", &cases, |bytes| {
        Command::decode(&bytes).map(|c| format!("{c:?}"))
    });
}

#[test]
fn queries_of_the_controller() {
    let mut g = Gen::new(33);
    let cases = peer_cases((0..CONTROL_QUERIES).map(|kind| {
        let query = Query::Control(g.control_query(kind));
        (format!("query {kind}"), g.request(ForwardBody::Read(query)))
    }));
    check("control_query.hex", &cases, decode_peer);
}

#[test]
fn raft_messages() {
    let mut g = Gen::new(22);
    let cases = peer_cases((0..BODIES * 2).map(|kind| (format!("raft {kind}"), g.envelope(kind))));
    check("raft.hex", &cases, decode_peer);
}

#[test]
fn requests() {
    let mut g = Gen::new(23);
    let cases = peer_cases((0..OPS + QUERIES).map(|kind| {
        let body = match kind.checked_sub(OPS) {
            None => ForwardBody::Write(g.op(kind)),
            Some(kind) => ForwardBody::Read(g.query(kind)),
        };
        (format!("request {kind}"), g.request(body))
    }));
    check("request.hex", &cases, decode_peer);
}

#[test]
fn responses() {
    let mut g = Gen::new(24);
    let cases = peer_cases((0..OUTCOMES * 2).map(|kind| (format!("response {kind}"), g.response(kind))));
    check("response.hex", &cases, decode_peer);
}

/// Every reason there is: the lists come from what encodes them.
#[test]
fn refusals() {
    let errors = CommandError::ALL
        .iter()
        .map(|error| Outcome::Done(Answer::Error(*error)));
    let refusals = SessionRefusal::ALL
        .iter()
        .map(|refusal| Outcome::Session(*refusal));
    let reasons = UnknownReason::ALL.iter().map(|reason| Outcome::Unknown(*reason));
    let delays = Delay::ALL.iter().map(|delay| Outcome::Delayed(*delay));
    let outcomes = errors.chain(refusals).chain(reasons).chain(delays);
    let mut cases = peer_cases(outcomes.map(|outcome| {
        let message = PeerMessage::Response(Response { id: 1, outcome });
        ("refusal".into(), message)
    }));
    cases.sort_by(|one, other| one.bytes.cmp(&other.bytes));
    check("refusal.hex", &cases, decode_peer);
}

#[test]
fn merges_and_handovers() {
    let side = |shard, slots| MergeSide {
        shard: ShardId(shard),
        span: quorate_request::Span::from_slots(slots),
        epoch: Epoch {
            version: 3,
            conf_ver: 4,
        },
    };
    let merge = Merge {
        left: side(1, 0..100),
        right: side(2, 100..300),
        merged: ShardId(9),
        replicas: vec![(ReplicaId(10), StoreId(1)), (ReplicaId(11), StoreId(2))],
    };
    let bodies = [
        MergeBody::Prepare,
        MergeBody::Ready {
            shard: ShardId(2),
            leads: true,
        },
        MergeBody::Refused,
        MergeBody::Copy,
        MergeBody::Copying { is_done: true },
    ];
    let steps = bodies.map(|body| {
        let (merge, to) = (merge.clone(), ShardId(1));
        (
            "merge".into(),
            PeerMessage::Merge(Box::new(MergeMessage { merge, to, body })),
        )
    });
    let table = WatchTable {
        shard: ShardId(2),
        index: Index(70),
        term: Term(5),
        watches: vec![IntactWatch {
            database: 1,
            key: "key".into(),
            mark: 6,
            fingerprint: 7 << 64,
        }],
    };
    let watches = ("watches".into(), PeerMessage::Watches(Box::new(table)));
    check(
        "handover.hex",
        &peer_cases(steps.into_iter().chain([watches])),
        decode_peer,
    );
}

#[test]
fn recoveries() {
    let mut g = Gen::new(34);
    let cases = peer_cases((0..8u64).map(|kind| (format!("recovery {kind}"), g.recovery_message(kind))));
    check("recovery.hex", &cases, decode_peer);
}

#[test]
fn recovery_without_databases() {
    let recovery = quorate_proto::Recovery {
        shard: quorate_storage::ShardId(1),
        replica: quorate_raft::ReplicaId(2),
        store: quorate_storage::StoreId(3),
        span: quorate_request::Span::from_slots(0..4),
        epoch: quorate_proto::Epoch {
            conf_ver: 5,
            version: 6,
        },
        term: quorate_raft::Term(7),
        last_replica: quorate_raft::ReplicaId(8),
        left: None,
    };
    let message = PeerMessage::RecoverWithout {
        recovery: Box::new(recovery),
        dedicated: 16,
    };
    let cases = peer_cases([("recover without".to_owned(), message)].into_iter());
    check("recover_without.hex", &cases, decode_peer);
}

#[test]
fn hello_of_a_sentinel() {
    let hello = SentinelHello {
        host: "kv2".into(),
        port: 7031,
        can_serve: true,
        is_candidate: false,
        claim: Some(MasterClaim {
            epoch: 3,
            store: quorate_storage::StoreId(2),
        }),
        sees_master: true,
    };
    let report = quorate_proto::SentinelReport {
        hello,
        uptime_ms: 100,
        probes: [(quorate_storage::StoreId(3), false)].into(),
    };
    let messages = [("report".to_owned(), PeerMessage::SentinelReport(Box::new(report)))];
    let cases = peer_cases(messages.into_iter());
    check("sentinel.hex", &cases, decode_peer);
}

#[test]
fn effects_of_scripts() {
    let mut g = Gen::new(38);
    let cases: Vec<_> = (0..4)
        .map(|number| {
            let mut command = Command::new(g.u64(), g.option(Gen::session_write), g.ran());
            command.behind_ms = Some(g.u64());
            Case {
                name: format!("command {number}"),
                bytes: command.encode_to_bytes().to_vec(),
                shown: format!("{command:?}"),
            }
        })
        .collect();
    check("ran.hex", &cases, |bytes| {
        Command::decode(&bytes).map(|c| format!("{c:?}"))
    });
}

#[test]
fn waits_and_subscriptions() {
    let mut g = Gen::new(39);
    let cases =
        peer_cases((0..QUEUE_MESSAGES * 3).map(|kind| (format!("queue {kind}"), g.queue_message(kind))));
    check("queue.hex", &cases, decode_peer);
}

#[test]
fn ordered_keys() {
    let mut g = Gen::new(40);
    let cases = peer_cases((0..MESSAGES).map(|kind| (format!("ordered {kind}"), g.ordered_message(kind))));
    check("ordered.hex", &cases, decode_peer);
    let cases = Vec::from_iter(PIECES.iter().map(|make| make(&mut g)).map(|value| Case {
        name: "piece".into(),
        bytes: piece(&value),
        shown: format!("{value:?}"),
    }));
    check("ordered_piece.hex", &cases, |bytes| {
        ordered::OrderedPiece::decode(&bytes).map(|value| format!("{value:?}"))
    });
}

#[test]
fn tikv_transactions() {
    let mut g = Gen::new(42);
    let cases = peer_cases(
        TIKV_TRANSACTIONS
            .iter()
            .map(|make| ("message".into(), make(&mut g))),
    );
    check("tikv_transactions.hex", &cases, decode_peer);
}

#[test]
fn opaque_calls() {
    let call = Box::new(OpaqueCall {
        at: quorate_request::Address::from_key(quorate_request::KeySpace::Raw, b"key"),
        kind: 7,
        frees_space: true,
        is_urgent: false,
        data: "arguments".into(),
    });
    let bodies = [
        ForwardBody::Write(Op::Opaque(call.clone())),
        ForwardBody::Read(Query::Opaque(call)),
    ];
    let mut g = Gen::new(54);
    let cases = peer_cases(bodies.into_iter().map(|body| ("call".into(), g.request(body))));
    check("opaque_calls.hex", &cases, decode_peer);
}

#[test]
fn reads_in_views() {
    let call = Box::new(OpaqueCall {
        at: quorate_request::Address::from_key(quorate_request::KeySpace::Etcd, b"name"),
        kind: 33,
        frees_space: false,
        is_urgent: false,
        data: "arguments".into(),
    });
    let request = Gen::new(55).request(ForwardBody::Read(Query::InView { view: -7, call }));
    check(
        "reads_in_views.hex",
        &peer_cases([("read".into(), request)].into_iter()),
        decode_peer,
    );
}

#[test]
fn confirmed_merges() {
    use quorate_request::{Address, KeySpace};
    let borders = [
        Address::from_slot(8_000),
        Address::from_key(KeySpace::Raw, b"key"),
    ];
    let bodies = borders.map(|border| ForwardBody::Read(Query::ConfirmMerge(border)));
    let mut g = Gen::new(62);
    let cases = peer_cases(bodies.into_iter().map(|body| ("query".into(), g.request(body))));
    check("confirmed_merges.hex", &cases, decode_peer);
}

#[test]
fn coordinator() {
    let mut g = Gen::new(22);
    let cases = peer_cases(
        (0..COORDINATOR_MESSAGES).map(|kind| (format!("coordinator {kind}"), g.coordinator_message(kind))),
    );
    check("coordinator.hex", &cases, decode_peer);
}

#[test]
fn lanes() {
    let messages = Gen::new(52).lane_messages().into_iter();
    let cases = peer_cases(messages.map(|message| ("message".into(), message)));
    check("lanes.hex", &cases, decode_peer);
}

#[test]
fn blocked_clients() {
    let key = AwaitedKey {
        key: "jobs".into(),
        blocked_us: 300,
        is_ready: true,
    };
    let answer = TimedLockedSlots {
        blocked: BlockedClients {
            keys: vec![key],
            woken: vec![u64::MAX],
        },
        ..Gen::new(53).timed_held()
    };
    assert_eq!(TimedLockedSlots::of(&answer.to_answer()).as_ref(), Some(&answer));
    let message = PeerMessage::Response(Response {
        id: 1,
        outcome: Outcome::Done(answer.to_answer()),
    });
    check(
        "blocked_clients.hex",
        &peer_cases(std::iter::once(("message".into(), message))),
        decode_peer,
    );
}

#[test]
fn holds() {
    let mut g = Gen::new(41);
    let cases = peer_cases((0..LOCK_MESSAGES).map(|kind| (format!("hold {kind}"), g.lock_message(kind))));
    check("holds.hex", &cases, decode_peer);
}

#[test]
fn snapshots() {
    let mut g = Gen::new(25);
    let cases = peer_cases((0..10u64).map(|kind| match kind {
        0 | 1 => (format!("chunk {kind}"), g.chunk()),
        2 | 3 => (format!("ack {kind}"), g.ack()),
        4 | 5 => (format!("request {kind}"), g.snapshot_request()),
        _ => (format!("report {kind}"), g.snapshot_report()),
    }));
    check("snapshot.hex", &cases, decode_peer);
}

#[test]
fn health() {
    let mut g = Gen::new(28);
    let cases = peer_cases((0..6u64).map(|kind| (format!("health {kind}"), g.health(kind))));
    check("health.hex", &cases, decode_peer);
}

#[test]
fn disk_reports() {
    use DiskState::{Healthy, Hung, Recovering, Slow, Suspect};
    let cases = [Healthy, Suspect, Slow, Recovering(29_000), Hung(5_000)].map(|state| {
        let report = DiskReport {
            state,
            sync_us: 150_000,
            peers_sync_us: (state != Healthy).then_some(1_200),
        };
        (format!("{state:?}"), PeerMessage::DiskReport(report))
    });
    check("disk_report.hex", &peer_cases(cases.into_iter()), decode_peer);
}

#[test]
fn coalesced_heartbeats() {
    let asleep = Some((quorate_raft::Term(5), quorate_raft::Index(6)));
    let coalesced_heartbeat = PeerMessage::CoalescedHeartbeat(CoalescedHeartbeat {
        process: 1,
        worker: 2,
        number: 3,
        news: [(4, asleep), (7, None)]
            .map(|(shard, news)| (quorate_storage::ShardId(shard), news))
            .into(),
    });
    check(
        "coalesced_heartbeat.hex",
        &peer_cases([("coalesced_heartbeat".to_owned(), coalesced_heartbeat)].into_iter()),
        decode_peer,
    );
}

#[test]
fn circuits() {
    let hello = Box::new(CircuitHello {
        incarnation: quorate_storage::Incarnation(4),
        process: 5,
        versions: (11, 12),
        client_address: "c:1".into(),
        http_address: "h:2".into(),
        settings: "leases=on".into(),
    });
    let data = |order, is_bulk| CircuitBody::Data {
        order,
        is_bulk,
        message: Bytes::from_static(&[88, 1]),
    };
    let bodies = [
        CircuitBody::Open(hello.clone()),
        CircuitBody::Accept(hello),
        CircuitBody::Close,
        data(SendOrder::Free, true),
        data(SendOrder::Before(6), false),
        data(SendOrder::Behind(7), false),
    ];
    let messages = bodies.into_iter().enumerate().map(|(kind, body)| {
        let message = CircuitMessage {
            from: quorate_storage::StoreId(2),
            to: quorate_storage::StoreId(1),
            circuit: 3,
            body,
        };
        (format!("circuit {kind}"), PeerMessage::Circuit(Box::new(message)))
    });
    check("circuit.hex", &peer_cases(messages), decode_peer);
}

#[test]
fn heartbeats() {
    let mut g = Gen::new(30);
    let cases = peer_cases((0..8u64).map(|kind| (format!("heartbeat {kind}"), g.heartbeat(kind))));
    check("heartbeat.hex", &cases, decode_peer);
}

#[test]
fn placement() {
    let mut g = Gen::new(29);
    let cases = peer_cases((0..12u64).map(|kind| (format!("placement {kind}"), g.placement(kind))));
    check("placement.hex", &cases, decode_peer);
}

#[test]
fn node_messages() {
    let mut g = Gen::new(27);
    let cases: Vec<_> = (0..NODE_MESSAGES * 2)
        .map(|kind| {
            let (mut bytes, message) = (vec![], g.node_message(kind));
            message.encode(&mut bytes);
            Case {
                name: format!("node {kind}"),
                bytes,
                shown: format!("{message:?}"),
            }
        })
        .collect();
    check("node.hex", &cases, |bytes| {
        NodeMessage::decode(bytes).map(|m| format!("{m:?}"))
    });
}

#[test]
fn stored_forms() {
    let mut g = Gen::new(26);
    macro_rules! form {
        ($file:literal, $encode:ident, $decode:ident, $value:ident) => {
            let cases: Vec<_> = (0..3)
                .map(|number| {
                    let (mut bytes, value) = (vec![], g.$value());
                    $encode(&mut bytes, &value);
                    Case {
                        name: format!("{} {number}", stringify!($value)),
                        bytes,
                        shown: format!("{value:?}"),
                    }
                })
                .collect();
            check($file, &cases, |bytes| {
                $decode(&bytes).map(|v| format!("{v:?}"))
            });
        };
    }
    form!("conf_state.hex", encode_conf_state, decode_conf_state, conf_state);
    form!(
        "conf_change.hex",
        encode_conf_change,
        decode_conf_change,
        conf_change
    );
    form!(
        "snapshot_meta.hex",
        encode_snapshot_meta,
        decode_snapshot_meta,
        snapshot_meta
    );
    form!("entry.hex", encode_entry, decode_entry, entry);
    form!("payload.hex", encode_payload, decode_payload, payload);
    form!("epoch.hex", encode_epoch, decode_epoch, epoch);
    form!("membership.hex", encode_membership, decode_membership, membership);
    form!("shard_info.hex", encode_shard_info, decode_shard_info, shard_info);
    form!("admission.hex", encode_admission, decode_admission, admission);
    form!("config.hex", encode_config, decode_config, config);
    form!("delta.hex", encode_delta, decode_delta, delta);
    form!(
        "first_state.hex",
        encode_first_state,
        decode_first_state,
        first_state
    );
    form!(
        "store_record.hex",
        encode_store_record,
        decode_store_record,
        store_record
    );
    form!("service.hex", encode_service, decode_service, service);
    form!(
        "first_region.hex",
        encode_first_region,
        decode_first_region,
        first_region
    );
    form!("safe_point.hex", encode_safe_point, decode_safe_point, safe_point);
}

#[test]
fn answers_of_the_controller() {
    let mut g = Gen::new(36);
    macro_rules! answer {
        ($file:literal, $encode:ident, $decode:ident, $value:expr) => {
            let cases: Vec<_> = (0..3)
                .map(|number| {
                    let value = $value;
                    Case {
                        name: format!("answer {number}"),
                        bytes: $encode(&value).to_vec(),
                        shown: format!("{value:?}"),
                    }
                })
                .collect();
            check($file, &cases, |bytes| {
                $decode(&bytes).map(|v| format!("{v:?}"))
            });
        };
    }
    answer!(
        "registered.hex",
        encode_registered,
        decode_registered,
        g.registered()
    );
    answer!(
        "stores.hex",
        encode_store_rows,
        decode_store_rows,
        g.list(Gen::store_row)
    );
    answer!("shards.hex", encode_shards, decode_shards, g.list(Gen::shard_row));
    answer!("plan.hex", encode_plan, decode_plan, g.list(Gen::planned_move));
    answer!("moves.hex", encode_moves, decode_moves, g.list(Gen::move_row));
    answer!("losses.hex", encode_losses, decode_losses, g.list(Gen::loss));
}

#[test]
fn rows_of_the_session_table() {
    let mut g = Gen::new(37);
    macro_rules! row {
        ($file:literal, $type:ident, $value:ident) => {
            let cases: Vec<_> = (0..4)
                .map(|number| {
                    let row = g.$value();
                    Case {
                        name: format!("row {number}"),
                        bytes: row.encode(),
                        shown: format!("{row:?}"),
                    }
                })
                .collect();
            check($file, &cases, |bytes| {
                $type::decode(&bytes).map(|r| format!("{r:?}"))
            });
        };
    }
    row!("session_row.hex", SessionRow, session_row);
    row!("answer_row.hex", AnswerRow, answer_row);
    row!("session_totals.hex", SessionTotals, session_totals);
    row!("prepared_row.hex", Prepare, prepare);
}

#[test]
fn pairs() {
    let mut g = Gen::new(27);
    let pairs: Vec<_> = (0..3).map(|_| (g.bytes(), g.bytes())).collect();
    let mut bytes = vec![];
    pairs
        .iter()
        .for_each(|(key, value)| encode_pair(&mut bytes, key, value));
    let cases = [Case {
        name: "pairs".into(),
        bytes,
        shown: format!("{pairs:?}"),
    }];
    check("pairs.hex", &cases, |bytes| {
        decode_pairs(bytes)
            .collect::<Result<Vec<_>, _>>()
            .map(|p| format!("{p:?}"))
    });
}

#[test]
fn an_archivers_requests_and_records() {
    use quorate_raft::{Entry, Index, Payload, SnapshotMeta, Term};
    use quorate_storage::ShardId;

    fn case<T: std::fmt::Debug>(name: &str, value: &T, encode: fn(&mut Vec<u8>, &T)) -> Case {
        let (name, shown, mut bytes) = (name.to_owned(), format!("{value:?}"), Vec::new());
        encode(&mut bytes, value);
        Case { name, bytes, shown }
    }
    let (shard, index, term) = (ShardId(3), Index(300), Term(7));
    let epoch = Epoch {
        conf_ver: 2,
        version: 5,
    };
    let span = quorate_request::Span::from_slots(100..200);
    let base = Box::new(Base {
        shard,
        meta: SnapshotMeta {
            index,
            term,
            conf_state: Default::default(),
        },
        epoch,
        span: span.clone(),
        membership: Membership::default(),
        stamp_ms: 1_001,
        wall_ms: 1_002,
    });
    let entries = vec![Entry {
        term,
        index,
        payload: Payload::Normal("data".into()),
    }];
    let records = [
        ("base", ArchiveRecord::Base(base.clone())),
        (
            "rows",
            ArchiveRecord::Rows {
                shard,
                pairs: "\x01k\x01v".into(),
                is_last: true,
            },
        ),
        (
            "entries",
            ArchiveRecord::Entries {
                shard,
                entries: entries.clone(),
            },
        ),
        ("break", ArchiveRecord::Break { shard }),
        (
            "complete",
            ArchiveRecord::Complete {
                begun_ms: 1_003,
                ended_ms: 1_004,
            },
        ),
        (
            "users",
            ArchiveRecord::Users {
                wall_ms: 1_005,
                dump: "dump".into(),
            },
        ),
    ];
    let cases = records.map(|(name, record)| case(name, &record, encode_archive_record));
    check("archive_record.hex", &cases, |bytes| {
        decode_archive_record(&bytes).map(|value| format!("{value:?}"))
    });

    let cursor = ArchiveCursor {
        index,
        term,
        recoveries: 1,
        has_base: true,
    };
    let state = ArchiveState {
        cursors: [(shard, cursor)].into(),
        children: [(ShardId(9), shard)].into(),
        checkpoint: Some(NextCheckpoint {
            first: 4,
            from_ms: Some(1_004),
        }),
        since_ms: Some(900),
        begun_ms: 1_003,
        ended_ms: 1_004,
    };
    let cases = [case("state", &state, encode_archive_state)];
    check("archive_state.hex", &cases, |bytes| {
        decode_archive_state(&bytes).map(|value| format!("{value:?}"))
    });

    let page = LogPage {
        entries,
        epoch,
        span,
        given_away: 8,
        applied: Index(301),
    };
    let answers = [
        ("log", ArchiveAnswer::Log(Box::new(page))),
        ("opened", ArchiveAnswer::Opened { view: -2, base }),
        (
            "shards",
            ArchiveAnswer::Shards {
                cluster: quorate_storage::ClusterId(1),
                shards: vec![shard],
            },
        ),
        (
            "controller",
            ArchiveAnswer::Controller {
                key_spaces: Vec::new(),
                users: 6,
            },
        ),
    ];
    let cases = answers.map(|(name, answer)| case(name, &answer, encode_archive_answer));
    check("archive_answer.hex", &cases, |bytes| {
        decode_archive_answer(&bytes).map(|value| format!("{value:?}"))
    });

    let request = |body| {
        PeerMessage::Request(Request {
            id: 1,
            shard,
            epoch,
            timeout_ms: 2_000,
            in_order: false,
            sender: None,
            session: None,
            body,
        })
    };
    let read = |query| request(ForwardBody::Read(query));
    let report = ControlCommand::Copied(CopyReport::Archived(1_003));
    let mut copies = Copies::default();
    copies.take_report(CopyReport::BackedUp, 900);
    copies.take_report(CopyReport::Archived(2_000), 1_003);
    let messages = [
        ("log", read(Query::Archive(ArchiveQuery::Log { index, term }))),
        ("open", read(Query::Archive(ArchiveQuery::Base(BackupStep::Open)))),
        ("controller", read(Query::Control(ControlQuery::ForArchiver))),
        (
            "report",
            request(ForwardBody::Write(Op::Control(Box::new(report)))),
        ),
        ("copies", PeerMessage::Copies(copies)),
    ];
    let cases = peer_cases(
        messages
            .into_iter()
            .map(|(name, message)| (name.to_owned(), message)),
    );
    check("archive.hex", &cases, decode_peer);

    let report = ArchiveReport {
        id: 7,
        destination: "s3://b".into(),
        reached_ms: Some(1_003),
        times: vec![(10, 20), (900, 1_003)],
        missing_piece: Some(4),
        clock_difference_ms: None,
    };
    let write = |command| request(ForwardBody::Write(Op::Control(Box::new(command))));
    let messages = [
        ("track", write(ControlCommand::TrackArchive(report.clone()))),
        (
            "forget",
            write(ControlCommand::ForgetArchive(report.destination.clone())),
        ),
        ("archives", read(Query::Control(ControlQuery::Archives))),
        ("holds", read(Query::Control(ControlQuery::Holds))),
    ];
    let cases = peer_cases(
        messages
            .into_iter()
            .map(|(name, message)| (name.to_owned(), message)),
    );
    check("archive_tracking.hex", &cases, decode_peer);
    let progress = copies.archive.unwrap();
    let archives = TrackedArchives {
        by_id: [(7, TrackedArchive { progress, report })].into(),
    };
    check(
        "tracked_archives.hex",
        &[case("one", &archives, encode_tracked_archives)],
        |bytes| decode_tracked_archives(&bytes).map(|archives| format!("{archives:?}")),
    );
}

#[test]
fn dropped_answers() {
    let id = AnswerId {
        client: 7 << 80,
        seq: 300,
        position: 2,
    };
    let command = Command {
        behind_ms: Some(0),
        ..Command::new(1_000, None, Op::DropAnswers(vec![id]))
    };
    let cases = [Case {
        name: "drop".into(),
        bytes: command.encode_to_bytes().to_vec(),
        shown: format!("{command:?}"),
    }];
    check("drop_answers.hex", &cases, |bytes| {
        Command::decode(&bytes).map(|command| format!("{command:?}"))
    });
    let answer = AnswerRow {
        fingerprint: 5,
        slot: Some(9),
        answer: Answer::Dropped,
    };
    let row = SessionRow {
        lowest: 299,
        held: vec![HeldAnswer {
            seq: id.seq,
            position: id.position,
            kept: Kept::Here(answer),
        }],
    };
    check(
        "dropped_answer.hex",
        &[Case {
            name: "row".into(),
            bytes: row.encode(),
            shown: format!("{row:?}"),
        }],
        |bytes| SessionRow::decode(&bytes).map(|row| format!("{row:?}")),
    );
}

#[test]
fn budgets() {
    let mut g = Gen::new(520);
    let Prepare {
        at,
        batch,
        lock_token,
        changes,
        generation,
        ..
    } = g.prepare();
    let stage = Stage {
        at,
        batch,
        lock_token,
        changes,
        generation,
    };
    let counted = Command {
        behind_ms: Some(0),
        budget_bytes: Some(96 << 20),
        ..Command::new(1, None, Op::FlushDatabases)
    };
    let commands = [
        ("budget", counted),
        (
            "stage",
            Command {
                behind_ms: Some(0),
                ..Command::new(1, None, Op::Stage(Box::new(stage)))
            },
        ),
    ];
    let cases = commands.map(|(name, command)| Case {
        name: name.to_owned(),
        bytes: command.encode_to_bytes().to_vec(),
        shown: format!("{command:?}"),
    });
    check("command-20.hex", &cases, |bytes| {
        Command::decode(&bytes).map(|c| format!("{c:?}"))
    });

    let budgets = PeerMessage::Budgets(vec![(StoreId(1), 96 << 20), (StoreId(2), 1 << 40)]);
    check(
        "budgets.hex",
        &peer_cases([("budgets".to_owned(), budgets)].into_iter()),
        decode_peer,
    );
}

#[test]
fn cancelled_reads() {
    let message = ("cancel".to_owned(), PeerMessage::CancelReads(vec![1, 1 << 40]));
    check(
        "cancelled_reads.hex",
        &peer_cases([message].into_iter()),
        decode_peer,
    );
}

#[test]
fn turns_and_progress() {
    let request = |client, spare_ms| {
        PeerMessage::Request(Request {
            id: 1,
            shard: ShardId(3),
            epoch: Epoch {
                conf_ver: 2,
                version: 5,
            },
            timeout_ms: 2_000,
            in_order: false,
            session: None,
            sender: Some(Sender {
                client,
                timeout_ms: 2_750,
                spare_ms,
            }),
            body: ForwardBody::Read(Query::Barrier),
        })
    };
    let report = CatchingUp {
        shard: ShardId(3),
        applied: Index(300),
        idle_ms: 40,
    };
    let messages = [
        ("of a client", request(Some(17), None)),
        ("of the store", request(None, Some(3_000))),
        ("catching up", PeerMessage::CatchingUp(report)),
    ];
    let cases = peer_cases(
        messages
            .map(|(name, message)| (name.to_owned(), message))
            .into_iter(),
    );
    check("turns.hex", &cases, decode_peer);
}
