//! Tests of races between the workers of one store that whole-cluster runs hardly ever hit (rules K).
//!
//! Codes such as K3 name rules in `docs/internals/rules.md`.

use quorate_controller::Controller;
use quorate_proto::{CLUSTER_VERSION_MAX, Command, Op, PeerMessage, RaftEnvelope, Split};
use quorate_raft::{Entry, Index, Message, MessageBody, Payload, ReplicaId, Term};
use quorate_request::Address;
use quorate_storage::disk::SimDisk;
use quorate_storage::engine::{ModelDisk, ModelEngine};
use quorate_storage::log::{LogOptions, LogSet};
use quorate_storage::{ClusterId, Identity, Incarnation, ShardId, StoreId};
use quorate_store::rsm::StateMachine;
use quorate_store::{Bootstrap, Input, Store, StoreOptions, Times, worker_of};

const PEER: StoreId = StoreId(2);
const TIMES: Times = Times {
    mono_us: 1,
    wall_ms: 1,
};

/// The workers of a new store. The second has shard 1.
fn two_workers() -> [Store; 2] {
    let identity = Identity {
        cluster: ClusterId(1),
        store: StoreId(1),
        incarnation: Incarnation(1),
    };
    let first = Bootstrap {
        cluster: identity.cluster,
        stores: vec![identity.store, PEER],
        shards: 1,
        replicas: 2,
        is_merged: false,
    };
    let mut engine = ModelEngine::open(&ModelDisk::new()).unwrap();
    first
        .write(&mut engine, identity.store, &mut Controller::default())
        .unwrap();
    let options = LogOptions {
        segment_bytes: 8192,
        ..LogOptions::default()
    };
    let set = LogSet::find(SimDisk::new(1), identity, options).unwrap();
    set.open(0)
        .unwrap()
        .0
        .write(&first.log_batch(identity.store))
        .unwrap();
    let logs = set
        .open_for(2, |shard| worker_of(shard, 2), LogSet::open_each)
        .unwrap();
    let parts = logs.into_iter().map(|(_, recovered)| {
        let machine: Box<dyn StateMachine> = Box::new(Controller::default());
        (engine.clone(), recovered, machine)
    });
    let workers = Store::open(
        identity,
        1,
        StoreOptions::default(),
        (quorate_registry::MODELS, quorate_registry::SERVICES),
        parts.collect(),
        TIMES,
    );
    workers.unwrap().try_into().ok().unwrap()
}

fn pass_mail(from: &mut Store, to: &mut Store) {
    for (_, message) in std::mem::take(from.mail()) {
        to.receive(TIMES, message).unwrap();
    }
}

/// K3: the second worker is descheduled before it hands its message to the first. Meanwhile the connection breaks and
/// is re-established.
pub(crate) fn send_late() {
    // A relayed connection has no worker links.
    let up = Input::RelayedPeerUp {
        store: PEER,
        version: quorate_proto::CLUSTER_VERSION_MAX,
        timing: None,
        holds_upgrades: false,
    };
    for reconnects in [false, true] {
        let [mut first, mut second] = two_workers();
        first.handle(TIMES, up.clone()).unwrap();
        let message = PeerMessage::ShardQuery { shard: ShardId(1) };
        first.handle(TIMES, Input::Peer { from: PEER, message }).unwrap();
        pass_mail(&mut first, &mut second);
        if reconnects {
            first.handle(TIMES, Input::PeerDown { store: PEER }).unwrap();
            first.handle(TIMES, up.clone()).unwrap();
        }
        // What a store tells each peer that connects.
        first.effects().sends.clear();
        pass_mail(&mut second, &mut first);
        let is_answered =
            (first.effects().sends.iter()).any(|sent| matches!(sent, (PEER, PeerMessage::ShardInfo(_))));
        assert!(
            is_answered != reconnects,
            "a message goes out on the connection that its worker knew of"
        );
    }
}

/// K3: a query arrives on a worker link, which the second worker or a third one reads. The connection is replaced
/// before the query is read, before the second worker has it, before the answer is sent, or never.
pub(crate) fn use_an_old_worker_link() {
    let up = Input::PeerUp {
        store: PEER,
        version: CLUSTER_VERSION_MAX,
        timing: None,
        holds_upgrades: false,
    };
    for (number, replaced_at) in [(1, 0), (1, 1), (1, 2), (2, 0), (2, 2)] {
        let [mut first, mut second] = two_workers();
        first.handle(TIMES, up.clone()).unwrap();
        pass_mail(&mut first, &mut second);
        let message = PeerMessage::ShardQuery { shard: ShardId(1) };
        let question = Input::WorkerLink {
            from: PEER,
            link: first.link(PEER).unwrap(),
            number,
            message,
        };
        // This stands in for a third worker, whose messages are not ordered with the first worker's.
        let [mut reader, _] = two_workers();
        reader.handle(TIMES, up.clone()).unwrap();
        reader.mail().clear();
        for step in 0..2 {
            if step == replaced_at {
                first.handle(TIMES, Input::PeerDown { store: PEER }).unwrap();
                first.handle(TIMES, up.clone()).unwrap();
                pass_mail(&mut first, &mut second);
            }
            if step == 0 {
                let reading = if number == 1 { &mut second } else { &mut reader };
                reading.handle(TIMES, question.clone()).unwrap();
                pass_mail(&mut reader, &mut second);
            }
        }
        let mut sent = second.effects().sends.iter();
        let is_answered = sent.any(|(_, message)| matches!(message, PeerMessage::ShardInfo(_)));
        assert!(
            is_answered == (replaced_at == 2),
            "a worker link ends with its connection: {number}, {replaced_at}"
        );
    }
}

#[test]
fn nothing_passes_from_the_worker_links_of_one_connection_to_the_next() {
    use_an_old_worker_link();
}

#[test]
fn a_message_for_a_connection_that_is_gone_is_dropped() {
    send_late();
}

fn from_leader(shard: ShardId, to: ReplicaId, body: MessageBody) -> Input {
    let message = Message {
        from: ReplicaId(to.0 + 1),
        to,
        term: Term(2),
        body,
    };
    let message = PeerMessage::Raft(RaftEnvelope {
        shard,
        sent_at_us: 0,
        message,
    });
    Input::Peer { from: PEER, message }
}

/// K2: the second worker applies a split. The first worker, which will own the new shard, hears from that shard's
/// leader before it reads its mailbox. An empty replica would overwrite the state that the split has written.
pub(crate) fn hear_of_a_child_early() {
    let [mut first, mut second] = two_workers();
    let parent = second.descriptor(ShardId(1)).unwrap().clone();
    let child = (10..)
        .map(ShardId)
        .find(|shard| worker_of(*shard, 2) == 0)
        .unwrap();
    let own = ReplicaId(100);
    let split = Split {
        is_automatic: false,
        border: Address::from_slot(8000),
        child,
        replicas: vec![(own, StoreId(1)), (ReplicaId(own.0 + 1), PEER)],
        epoch: parent.epoch,
    };
    let command = Command::new(1, None, Op::Split(split.into()));
    let append = MessageBody::Append {
        prev_index: Index(1),
        prev_term: Term(1),
        commit: Index(2),
        entries: vec![Entry {
            term: Term(2),
            index: Index(2),
            payload: Payload::Normal(command.encode_to_bytes()),
        }],
    };
    second
        .handle(TIMES, from_leader(parent.shard, parent.replica, append))
        .unwrap();
    while second.has_work() {
        second.advance(TIMES).unwrap();
        second.apply(TIMES).unwrap();
        for job in std::mem::take(&mut second.effects().jobs) {
            second.job_ended(TIMES, job.run()).unwrap();
        }
        for (token, _) in std::mem::take(&mut second.effects().log) {
            second.handle(TIMES, Input::LogWritten { token }).unwrap();
        }
    }
    assert_ne!(second.descriptor(parent.shard).unwrap().span, parent.span);

    let heartbeat = MessageBody::Heartbeat {
        commit: Index(0),
        context: None,
    };
    first.handle(TIMES, from_leader(child, own, heartbeat)).unwrap();
    assert!(
        first.descriptor(child).is_none(),
        "no empty replica replaces the child of a split"
    );
    pass_mail(&mut second, &mut first);
    assert_eq!(first.descriptor(child).unwrap().span.first_slot(), 8000);
}

#[test]
fn a_leader_that_is_heard_before_the_split_creates_no_empty_replica() {
    hear_of_a_child_early();
}
