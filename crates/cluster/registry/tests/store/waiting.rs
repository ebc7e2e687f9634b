//! Every place in which a request can wait at a shard, crossed with every event that can interrupt the wait.
//!
//! Each cell of the table gets a new cluster, in which an obstacle makes one request wait in that place. The obstacle stays
//! until the request is answered, except in the column of splits, because a split may have to wait for it too. So an answer
//! shows that the event has ended the wait.
//!
//! Codes such as O5 name rules in `docs/internals/rules.md`.

use quorate_model_redis as kv;
use quorate_proto::{
    Answer, COORDINATOR_SLOT, CrossShard, Delay, FirstRegion, ForwardBody, Op, PeerMessage, Query, Run,
    UnknownReason, Unsplittable, Wait, Work,
};
use quorate_raft::{ReplicaId, Role};
use quorate_redis_shard::{RedisStore as _, Round};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{
    ClientOutcome, ClientRequest, Counters, Input, ReadFrom, Refusal, RequestId, RouteMode, Target,
};

use super::jobs::{Caller, script};
use super::scene::*;

scenes! {
    every_wait_ends_with_one_answer_by_its_deadline
    a_wait_that_arrives_twice_reserves_one_element
}

const TICK_MS: u32 = 50;
const COORDINATOR: ShardId = ShardId(60);
/// The id of the request that waits.
const OBSERVED: RequestId = RequestId(1 << 40);
/// The connection of that request. Other requests use it only to come before it.
const STREAM: u64 = 7;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Event {
    Timeout,
    /// The timeout of a request that ends then whatever the progress, as a call of gRPC does.
    Limit,
    LostLeadership,
    Split,
    Shutdown,
}

/// What the request's client is told.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Told {
    /// The request has run, and has found something.
    Done,
    /// A blocking command's own timeout has passed.
    Nil,
    NotApplied(Refusal),
    Unknown(UnknownReason),
    /// It still waits after its timeout.
    Nothing,
}

struct WaitCase {
    name: &'static str,
    /// Sets up the obstacle.
    obstruct: fn(&mut Scene),
    request: fn() -> ForwardBody,
    read_from: ReadFrom,
    /// Whether the counters of the client's node, before and after the request came, show that it waits in this place.
    waits_here: fn(&Counters, &Counters) -> bool,
    /// Whether the obstacle is work in progress, so that only a request with a limit times out (O5).
    is_at_work: bool,
    /// Removes the obstacle, if it is more than a stalled disk or thread.
    clear: fn(&mut Scene),
    /// After a timeout, lost leadership, a split and a shutdown.
    told: [Told; 4],
}

const STOPPED: Told = Told::NotApplied(Refusal::ShuttingDown);
const LATE: Told = Told::NotApplied(Refusal::Behind);
const SLOW_READ: Told = Told::NotApplied(Refusal::Delayed(Delay::Read));

/// For a request that times out behind `delay`, and is otherwise sent elsewhere.
const fn behind(delay: Delay) -> [Told; 4] {
    [
        Told::NotApplied(Refusal::Delayed(delay)),
        Told::Done,
        Told::Done,
        STOPPED,
    ]
}

/// Most requests are not in the log and can be sent elsewhere. Those in the sequencer change no counter.
const USUAL: WaitCase = WaitCase {
    name: "",
    obstruct: |_| {},
    request: || get("a"),
    read_from: ReadFrom::Leader,
    waits_here: |before, after| taken(before) == taken(after),
    is_at_work: false,
    clear: |_| {},
    told: [LATE, Told::Done, Told::Done, STOPPED],
};

const PLACES: &[WaitCase] = &[
    WaitCase {
        name: "a running script",
        request: || script(&["set", "a", "5"]).into_body(0, true),
        waits_here: |before, after| after.script_rounds > before.script_rounds,
        is_at_work: true,
        told: behind(Delay::Script),
        ..USUAL
    },
    WaitCase {
        name: "a write behind a script",
        obstruct: |scene| _ = scene.ask([script(&["set", "b", "5"]).into_body(0, true)]),
        request: || incr("a"),
        is_at_work: true,
        told: behind(Delay::Script),
        ..USUAL
    },
    WaitCase {
        name: "a read behind a script of its connection",
        obstruct: |scene| send_before(scene, script(&["set", "a", "5"]).into_body(0, true)),
        is_at_work: true,
        told: behind(Delay::Script),
        ..USUAL
    },
    WaitCase {
        name: "a write in the lock queue",
        obstruct: |scene| _ = scene.hold_a(1),
        request: || incr("a"),
        waits_here: |before, after| after.requests_parked > before.requests_parked,
        clear: |scene| scene.send(abort(1), None),
        is_at_work: true,
        told: behind(Delay::Lock),
        ..USUAL
    },
    WaitCase {
        name: "a read in the lock queue",
        obstruct: |scene| _ = scene.hold_a(1),
        waits_here: |before, after| after.requests_parked > before.requests_parked,
        clear: |scene| scene.send(abort(1), None),
        is_at_work: true,
        told: behind(Delay::Lock),
        ..USUAL
    },
    WaitCase {
        name: "a pop behind the reservation of an earlier client",
        obstruct: |scene| {
            scene.ask([blocked(1), blocked(2)]);
            assert_eq!(scene.ask([push()])[1..], [OK, OK]);
        },
        request: || pop(2).into_body(0, true),
        clear: |scene| scene.send(pop(1).into_body(0, true), None),
        ..USUAL
    },
    WaitCase {
        name: "a blocked client",
        request: || blocked(1),
        waits_here: |before, after| after.reads_by_lease > before.reads_by_lease,
        // Nothing but the store at which it waits anew can wake it.
        clear: |scene| scene.send(push(), None),
        told: [Told::Nil, Told::Done, Told::Done, STOPPED],
        ..USUAL
    },
    WaitCase {
        name: "a read that waits for an index",
        obstruct: |scene| {
            // R5: from now on the leader's reads wait for all that is committed.
            scene
                .cluster
                .ask_from(ReadFrom::Follower, scene.followers()[0], 1, get("a"));
            scene.cluster.run();
            scene.cluster.nodes[scene.leader].log_stalls = true;
            scene.ask([incr("b")]);
        },
        waits_here: |before, after| after.reads_by_lease > before.reads_by_lease,
        told: [
            Told::NotApplied(Refusal::NoLeader(SHARD)),
            Told::Done,
            Told::Done,
            STOPPED,
        ],
        ..USUAL
    },
    WaitCase {
        name: "a read in a job",
        obstruct: |scene| {
            let node = &mut scene.cluster.nodes[scene.leader];
            node.disk.set_cold(1, 0);
            node.holds_jobs = true;
        },
        waits_here: |before, after| after.reads_by_lease > before.reads_by_lease && after.jobs > before.jobs,
        // The job's view stays valid under another leader, so the read goes on waiting for it.
        told: [SLOW_READ, SLOW_READ, Told::Done, STOPPED],
        ..USUAL
    },
    WaitCase {
        name: "a read at a follower",
        obstruct: |scene| {
            let follower = scene.followers()[1];
            scene.cluster.nodes[follower].log_stalls = true;
            scene.ask([incr("b")]);
        },
        read_from: ReadFrom::Follower,
        waits_here: |before, after| {
            after.forwards > before.forwards && after.reads_left_to_leader == before.reads_left_to_leader
        },
        // It goes to the leader long before its deadline.
        told: [Told::Done, Told::Done, Told::Done, STOPPED],
        ..USUAL
    },
    WaitCase {
        name: "a transaction in the coordinator's batch",
        obstruct: create_coordinator,
        request: || transaction("a"),
        waits_here: |before, after| after.batch_passes > before.batch_passes,
        is_at_work: true,
        told: behind(Delay::Coordinator),
        ..USUAL
    },
    WaitCase {
        name: "a transaction in the coordinator's queue",
        obstruct: |scene| {
            create_coordinator(scene);
            send_before(scene, transaction("b"));
        },
        request: || transaction("a"),
        waits_here: |before, after| {
            after.commands_across_shards > before.commands_across_shards
                && after.batch_passes == before.batch_passes
        },
        is_at_work: true,
        told: behind(Delay::Coordinator),
        ..USUAL
    },
    WaitCase {
        name: "a write in the log",
        obstruct: |scene| scene.cluster.nodes[scene.leader].log_stalls = true,
        request: || incr("a"),
        waits_here: |before, after| after.proposals > before.proposals,
        // The followers commit it, so "not applied" would be wrong in every column.
        told: [
            Told::Unknown(UnknownReason::Timeout),
            Told::Unknown(UnknownReason::Timeout),
            Told::Done,
            Told::Unknown(UnknownReason::ShuttingDown),
        ],
        ..USUAL
    },
];

fn every_wait_ends_with_one_answer_by_its_deadline(_: &mut Scene) {
    let events = [
        Event::Timeout,
        Event::Limit,
        Event::LostLeadership,
        Event::Split,
        Event::Shutdown,
    ];
    let mut wrong = Vec::new();
    for place in PLACES {
        let [late, deposed, split, stopped] = place.told;
        let timed_out = if place.is_at_work { Told::Nothing } else { late };
        for (event, expected) in events.into_iter().zip([timed_out, late, deposed, split, stopped]) {
            match play(place, event) {
                Ok(told) if told == expected => {}
                other => wrong.push(format!(
                    "{}, {event:?}: {other:?}, and not {expected:?}",
                    place.name
                )),
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Plays one cell. Returns the request's only answer.
fn play(place: &WaitCase, event: Event) -> Result<Told, String> {
    let scene = &mut Scene::new();
    (place.obstruct)(scene);
    scene.cluster.tick(1);
    let (old_leader, body) = (scene.leader, (place.request)());
    let client = if place.read_from == ReadFrom::Leader {
        old_leader
    } else {
        scene.followers()[1]
    };
    let is_blocking = matches!(body, ForwardBody::Read(Query::Wait(_)));
    let shard = if matches!(body, ForwardBody::Write(Op::CrossShard(_))) {
        COORDINATOR
    } else {
        SHARD
    };
    // Locks and reservations end by themselves after half a second, and the request must time out before that.
    let timeout_ms = if matches!(event, Event::Timeout | Event::Limit) {
        400
    } else {
        1_500
    } + if is_blocking { Wait::GRACE_MS } else { 0 };
    let deadline = timeout_ms / TICK_MS;

    let counters = |scene: &Scene| *scene.cluster.nodes[client].store.counters();
    let before = counters(scene);
    scene.cluster.nodes[client].observed = Some((OBSERVED, Vec::new()));
    let request = ClientRequest {
        id: OBSERVED,
        read_from: place.read_from,
        limit_ms: (event == Event::Limit).then_some(timeout_ms),
        ..on_stream(body, timeout_ms)
    };
    let times = scene.cluster.times;
    scene.cluster.nodes[client]
        .store
        .handle(times, Input::Client(request))
        .unwrap();
    scene.cluster.run();
    scene.cluster.tick(1);
    let answers = |scene: &Scene| scene.cluster.nodes[client].observed.clone().unwrap().1;
    if !answers(scene).is_empty() || !(place.waits_here)(&before, &counters(scene)) {
        return Err(format!("it does not wait there: {:?}", answers(scene)));
    }

    let new_leader = scene.followers()[0];
    match event {
        Event::Timeout | Event::Limit => {}
        Event::LostLeadership => {
            let to = scene.cluster.nodes[new_leader].store.id();
            scene.input(Input::TransferLeader { shard, to });
        }
        Event::Split => scene.send(split(), None),
        Event::Shutdown => scene.cluster.nodes[client].store.abandon(),
    }
    scene.cluster.run();
    let mut tick = 1;
    while answers(scene).is_empty() && tick < deadline {
        scene.cluster.tick(1);
        tick += 1;
        match event {
            Event::LostLeadership => run_rounds(scene, new_leader),
            Event::Split if tick >= 3 => unstall(scene),
            _ => {}
        }
        if tick == 3 && (event == Event::Split || event == Event::LostLeadership && is_blocking) {
            (place.clear)(scene);
            scene.cluster.run();
        }
    }
    let told = match answers(scene).first() {
        Some(ClientOutcome::Done(Answer::Nil)) => Told::Nil,
        Some(ClientOutcome::Done(Answer::Reply(reply))) if reply.is_nil() => Told::Nil,
        Some(ClientOutcome::Done(answer)) if !matches!(answer, Answer::Error(_)) => Told::Done,
        Some(ClientOutcome::NotApplied(refusal)) => Told::NotApplied(*refusal),
        Some(ClientOutcome::Unknown(reason)) => Told::Unknown(*reason),
        None if event == Event::Timeout => return Ok(Told::Nothing),
        other => return Err(format!("{other:?} at its deadline")),
    };
    let expected_tick = match told {
        Told::NotApplied(Refusal::ShuttingDown) | Told::Unknown(UnknownReason::ShuttingDown) => 1,
        Told::NotApplied(_) => deadline - 2,
        Told::Unknown(_) => deadline,
        Told::Nil => deadline - Wait::GRACE_MS / TICK_MS,
        Told::Done | Told::Nothing => tick,
    };
    if tick != expected_tick {
        return Err(format!("{told:?} at tick {tick} of {deadline}"));
    }

    // No second answer comes when the obstacle goes or the deadline passes, and a refused write is never applied.
    if event != Event::Split {
        (place.clear)(scene);
    }
    for _ in tick..deadline + 10 {
        unstall(scene);
        scene.cluster.tick(1);
    }
    let has_happened = match event {
        Event::LostLeadership => leads(scene, new_leader, shard),
        Event::Split => scene.store().counters().splits == 1,
        Event::Timeout | Event::Limit | Event::Shutdown => true,
    };
    let is_refused_write = matches!(
        (told, (place.request)()),
        (Told::NotApplied(_), ForwardBody::Write(_))
    );
    if !has_happened || answers(scene).len() != 1 || is_refused_write && has_written(scene) {
        return Err(format!(
            "{:?}; the event has happened: {has_happened}",
            answers(scene)
        ));
    }
    Ok(told)
}

/// The requests that have got past the sequencer.
fn taken(counters: &Counters) -> u64 {
    counters.proposals + counters.reads_by_lease + counters.reads_by_round
}

/// Whether a write has changed `a`, which all of the table's writes but the pop would do.
fn has_written(scene: &mut Scene) -> bool {
    scene.outcomes_at(scene.leader);
    scene.ask([get("a")]) != [value("1")]
}

fn leads(scene: &Scene, node: usize, shard: ShardId) -> bool {
    let replicas = scene.cluster.nodes[node].store.status(scene.cluster.times);
    replicas
        .iter()
        .any(|replica| replica.shard == shard && replica.role == Role::Leader)
}

/// Lets all disks and threads go on.
fn unstall(scene: &mut Scene) {
    for at in 0..scene.cluster.nodes.len() {
        let node = &mut scene.cluster.nodes[at];
        (node.log_stalls, node.holds_jobs) = (false, false);
        node.disk.set_cold(0, 0);
        run_rounds(scene, at);
    }
}

/// Runs a node's scripts and the passes of its coordinator. Without this call they never end.
fn run_rounds(scene: &mut Scene, node: usize) {
    scene.cluster.run();
    while let Some(round) = scene.cluster.nodes[node]
        .store
        .effects()
        .tasks
        .pop()
        .map(Round::from)
    {
        let times = scene.cluster.times;
        scene.cluster.nodes[node]
            .store
            .round_ended(times, round.run(&mut Caller))
            .unwrap();
        scene.cluster.run();
    }
}

fn on_stream(body: ForwardBody, timeout_ms: u32) -> ClientRequest {
    let slot = match &body {
        ForwardBody::Write(Op::CrossShard(_)) => COORDINATOR_SLOT,
        body => kv::address_of_body(body).unwrap().slot(),
    };
    ClientRequest {
        id: RequestId(OBSERVED.0 - 1),
        stream: STREAM,
        target: Target::Slot(slot),
        body,
        session: None,
        mode: RouteMode::Proxy,
        read_from: ReadFrom::Leader,
        timeout_ms,
        limit_ms: None,
        client: None,
    }
}

/// Sends a request on the connection of the one that is to wait.
fn send_before(scene: &mut Scene, body: ForwardBody) {
    scene.input(Input::Client(on_stream(body, scene.timeout_ms)));
    scene.cluster.run();
}

/// Creates the coordinator's shard, and has the leader of the data shard lead it too.
fn create_coordinator(scene: &mut Scene) {
    let nodes = [scene.leader, scene.followers()[0], scene.followers()[1]];
    let members = (61..)
        .zip(nodes)
        .map(|(id, node)| (ReplicaId(id), StoreId(node as u64 + 1)));
    let first = FirstRegion {
        space: Unsplittable::Coordinator.into(),
        shard: COORDINATOR,
        members: members.collect(),
    };
    for node in nodes.into_iter().rev() {
        let from = (node as u64 + 1) % 3 + 1;
        scene
            .cluster
            .peer(node, from, PeerMessage::FirstRegion(Box::new(first.clone())));
    }
    scene.cluster.tick(4);
    assert!(leads(scene, scene.leader, COORDINATOR));
}

fn transaction(key: &'static str) -> ForwardBody {
    let work = Work::Each(vec![(key.into(), Some("5".into()))]);
    ForwardBody::Write(Op::CrossShard(Box::new(CrossShard::new(STREAM, work))))
}

fn a_wait_that_arrives_twice_reserves_one_element(scene: &mut Scene) {
    assert_eq!(scene.ask([blocked(1), blocked(2)]), []);
    assert_eq!(scene.ask([blocked(1)]), [Answer::Nil]);
    assert_eq!(scene.ask([push()])[1..], [OK, OK]);
    assert_eq!(
        scene
            .ask([1, 2].map(|client| pop(client).into_body(0, true)))
            .len(),
        2
    );
}

fn push() -> ForwardBody {
    command(&["rpush", "{a}q", "x", "y"]).into_body(0, true)
}

fn pop(client: u64) -> Run {
    Run {
        seed: client,
        ..command(&["blpop", "{a}q", "0"])
    }
}

/// The request by which a client blocks until its pop would find an element.
fn blocked(client: u64) -> ForwardBody {
    ForwardBody::Read(Query::Wait(Box::new(Wait {
        database: 0,
        run: pop(client),
        since_ms: client,
        session: None,
    })))
}
