//! Scripted black-box tests of the order in which subscribers get messages from different shards (rules E9 to E12).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*. In an expected reply, `|` separates alternatives. Codes such as E9 name
//! rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_redis::{self as kv, KeyEvents};
use quorate_proto::{PeerMessage, PubSubMessage, Publication, Run, Topic, TopicKind};
use quorate_sim::script::{Commands, Connection, Fate, FilterId, MILLISECOND, MessageKind};
use quorate_sim::{SECOND, Setup, Violation};
use quorate_store::ClientOutcome;

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_A, SHARD_B, Stage, expect};

scenes! {
    scripts_that_count_publish_their_numbers_in_order
    a_message_sent_after_a_reply_comes_later
    the_events_and_messages_of_a_transaction_come_in_its_order
    a_prepared_shard_does_not_publish_ahead_of_its_batch
    a_split_does_not_let_a_message_overtake
    a_repeat_is_not_answered_ahead_of_its_message
    a_subscriber_that_misses_the_wait_gets_no_older_message
    a_dead_or_slow_subscriber_holds_up_writers_once
    failovers_under_load_keep_the_order_and_the_subscribers
    messages_keep_their_order_under_random_faults
    messages_that_nobody_listens_to_need_no_receipts
    an_answer_waits_for_the_worker_that_has_the_subscriber
    a_withheld_answer_ends_at_its_deadline
    a_coordinator_answers_before_it_hands_over
    a_silent_subscriber_does_not_keep_a_coordinator_from_handing_over
}

const IN_ORDER: &str = "a subscriber gets messages in the order of their commands";
const STAYS: &str = "a subscriber stays connected and gets every message";

/// Sets its other keys, counts in its first one, and publishes the count.
const COUNT: &str = "for~i=2,#KEYS~do~redis.call('set',KEYS[i],1)~end~\
                     return~redis.call('publish','count',redis.call('incr',KEYS[1]))";

/// The ways in which a client publishes the number `N` on `chain`.
const WAYS: [&str; 6] = [
    "multi; set {a}x 1; set b 1; publish chain N; exec",
    "publish chain N",
    "multi; set {a}x 1; publish chain N; exec",
    "spublish chain N",
    "eval return~redis.call('publish','chain',ARGV[1]) 1 c N",
    "select 1; multi; set k 1; publish chain N; exec; select 0",
];

fn demand(holds: bool, property: &'static str, detail: impl std::fmt::Debug) -> Played {
    let detail = format!("{detail:?}");
    if holds {
        Ok(())
    } else {
        Err(Violation { property, detail })
    }
}

fn begin(setup: Setup, seed: u64, subscribers: &[usize]) -> Result<Stage, Violation> {
    let mut stage = Stage::of(setup, seed)?;
    // Database 1 gets a shard of its own.
    stage.check(A, "select 1; set k 1", "OK")?;
    stage.pass(300)?;
    stage.place_leaders()?;
    for node in subscribers {
        subscribe(&mut stage, *node);
        let id = stage.world.confirm(*node);
        stage
            .world
            .wait_until("a subscription is confirmed", SECOND, |world| {
                world.told(id).is_some()
            })?;
    }
    Ok(stage)
}

fn subscribe(stage: &mut Stage, node: usize) {
    for (kind, name) in [(TopicKind::Pattern, "*"), (TopicKind::Sharded, "chain")] {
        stage.world.subscribe(
            node,
            Topic {
                kind,
                name: name.into(),
            },
            1,
        );
    }
}

/// Makes the messages of publish/subscribe from one node to another late. They keep their order.
fn delay(stage: &mut Stage, link: (usize, usize), ms: u64) -> FilterId {
    stage.world.filter(move |passing| match passing.kind() {
        MessageKind::PubSub if (passing.from, passing.to) == link => Fate::Delay(ms * MILLISECOND),
        _ => Fate::Pass,
    })
}

/// The numbers on a channel that each connection of a node's subscriber has got.
fn numbers(stage: &Stage, node: usize, wanted: &str) -> Vec<Vec<u64>> {
    let number = |publication: &Publication| match publication {
        Publication::Message { channel, payload, .. } if channel == wanted => {
            str::from_utf8(payload).ok()?.parse().ok()
        }
        _ => None,
    };
    let connections = stage.world.subscriptions(node);
    connections
        .map(|got| got.iter().filter_map(number).collect())
        .collect()
}

/// Asserts that a subscriber was never disconnected, and received the numbers from 1 to `last` in order.
fn expect_all(stage: &mut Stage, node: usize, channel: &str, last: u64) -> Played {
    stage.pass(200)?;
    let got = numbers(stage, node, channel);
    demand(got.iter().all(|got| got.is_sorted()), IN_ORDER, &got)?;
    demand(got == [Vec::from_iter(1..=last)], STAYS, &got)
}

/// Clients that publish all the time, each with one command under way. The first one numbers its messages on `chain`. The others
/// run [`COUNT`], on one slot or on two.
struct Publishers {
    clients: Vec<Publisher>,
    sent: u64,
    chain: u64,
    /// The numbers on `chain` whose commands have failed. They may be published at any time.
    failed: BTreeSet<u64>,
}

struct Publisher {
    node: usize,
    /// With the number of replies that are due, and when the last command was sent.
    open: Option<(Connection, usize, u64)>,
}

impl Publishers {
    fn on(nodes: &[usize]) -> Self {
        let clients = nodes.iter().map(|node| Publisher {
            node: *node,
            open: None,
        });
        Self {
            clients: clients.collect(),
            sent: 0,
            chain: 0,
            failed: BTreeSet::new(),
        }
    }

    fn run(&mut self, stage: &mut Stage, ms: u64) -> Played {
        for _ in 0..ms {
            for nth in 0..self.clients.len() {
                if self.is_free(stage, nth) {
                    self.send(stage, nth);
                }
            }
            stage.pass(1)?;
        }
        Ok(())
    }

    /// Waits for the last replies.
    fn stop(&mut self, stage: &mut Stage) -> Played {
        while !(0..self.clients.len()).all(|nth| self.is_free(stage, nth)) {
            stage.pass(5)?;
        }
        Ok(())
    }

    fn is_free(&mut self, stage: &Stage, nth: usize) -> bool {
        let client = &mut self.clients[nth];
        let Some((connection, due, sent_us)) = client.open else {
            return true;
        };
        let replies = stage.world.replies(connection);
        if replies.len() < due
            && stage.world.is_up(client.node)
            && stage.world.now_us() < sent_us + 2 * SECOND
        {
            return false;
        }
        let is_good = |reply: &String| {
            ["OK", "QUEUED"].contains(&&**reply)
                || reply.starts_with(|first: char| first == '[' || first.is_ascii_digit())
        };
        if nth == 0 && (replies.len() < due || !replies.iter().all(is_good)) {
            self.failed.insert(self.chain);
        }
        client.open = None;
        true
    }

    fn send(&mut self, stage: &mut Stage, nth: usize) {
        let Some(connection) = stage.world.connect(self.clients[nth].node) else {
            return;
        };
        self.sent += 1;
        let commands = if nth == 0 {
            self.chain += 1;
            let way = WAYS[(self.chain - 1) as usize % WAYS.len()];
            way.replace(" N", &format!(" {}", self.chain))
        } else if nth.is_multiple_of(3) {
            format!("eval {COUNT} 1 a")
        } else {
            format!("eval {COUNT} 2 a new{}", self.sent)
        };
        let words = |line: &str| Vec::from_iter(line.split(' ').map(|word| word.replace('~', " ")));
        let lines = Vec::from_iter(commands.split("; ").map(words));
        stage.world.say(connection, &lines);
        self.clients[nth].open = Some((connection, lines.len(), stage.world.now_us()));
    }

    /// Checks that the numbers increase on each connection of a node's subscriber. Returns how many were received.
    fn judge(&self, stage: &Stage, node: usize) -> Result<usize, Violation> {
        let mut chains = numbers(stage, node, "chain");
        for got in &mut chains {
            got.retain(|number| !self.failed.contains(number));
        }
        let all = [chains, numbers(stage, node, "count")].concat();
        for got in &all {
            demand(got.is_sorted_by(|one, next| one < next), IN_ORDER, (node, got))?;
        }
        Ok(all.iter().map(Vec::len).sum())
    }
}

fn scripts_that_count_publish_their_numbers_in_order(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[A, B, COORDINATOR])?;
    delay(&mut stage, (COORDINATOR, B), 12);
    delay(&mut stage, (A, COORDINATOR), 12);
    let mut publishers = Publishers::on(&[A, A, B, COORDINATOR, COORDINATOR]);
    publishers.run(&mut stage, 800)?;
    publishers.stop(&mut stage)?;
    let count = stage.ask(A, "get a")?.parse().unwrap();
    assert!(count >= 20, "only {count} scripts have run");
    for node in [A, B, COORDINATOR] {
        expect_all(&mut stage, node, "count", count)?;
    }
    stage.end()
}

fn a_message_sent_after_a_reply_comes_later(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[A, B, COORDINATOR])?;
    delay(&mut stage, (COORDINATOR, A), 20);
    delay(&mut stage, (A, COORDINATOR), 20);
    delay(&mut stage, (COORDINATOR, B), 20);
    let mut publishers = Publishers::on(&[B]);
    publishers.run(&mut stage, 800)?;
    publishers.stop(&mut stage)?;
    assert!(publishers.chain > 2 * WAYS.len() as u64 && publishers.failed.is_empty());
    for node in [A, B, COORDINATOR] {
        expect_all(&mut stage, node, "chain", publishers.chain)?;
    }
    stage.end()
}

fn the_events_and_messages_of_a_transaction_come_in_its_order(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[COORDINATOR])?;
    stage.world.set_key_events(A, KeyEvents::parse(b"E$").unwrap());
    stage.pass(50)?;
    stage.ask(
        A,
        "multi; set a 1; publish news one; set b 1; set c 1; publish news two; set a 2; exec",
    )?;
    let text = |publication: &Publication| match publication {
        Publication::KeyEvent { key: text, .. } | Publication::Message { payload: text, .. } => {
            text.escape_ascii().to_string()
        }
        other => format!("{other:?}"),
    };
    stage.pass(50)?;
    let got = Vec::from_iter(stage.world.subscriptions(COORDINATOR).flatten().map(text));
    demand(got == ["a", "one", "b", "c", "two", "a"], IN_ORDER, &got)?;
    stage.end()
}

/// The receipt takes several ticks, so the shard of `a` asks the coordinator for its decision meanwhile.
fn a_prepared_shard_does_not_publish_ahead_of_its_batch(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[B])?;
    delay(&mut stage, (COORDINATOR, B), 120);
    let first = stage.send(A, &format!("eval {COUNT} 2 a b"));
    stage.pass(30)?;
    stage.check(A, &format!("eval {COUNT} 1 a"), "1")?;
    stage.reply(first)?;
    expect_all(&mut stage, B, "count", 2)?;
    stage.end()
}

fn a_split_does_not_let_a_message_overtake(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[B])?;
    delay(&mut stage, (A, B), 120);
    let first = stage.send(A, &format!("eval {COUNT} 1 a"));
    stage.pass(5)?;
    let shards = stage.world.shards().len();
    stage.world.split(A, SHARD_A, kv::slot_of(b"a"), 3);
    stage
        .world
        .wait_until("a shard is split", SECOND, |world| world.shards().len() > shards)?;
    let child = *stage.world.shards().last().unwrap();
    stage.world.transfer_leader(child, COORDINATOR)?;
    stage.check(COORDINATOR, &format!("eval {COUNT} 1 a"), "1")?;
    stage.reply(first)?;
    expect_all(&mut stage, B, "count", 2)?;
    stage.end()
}

/// The leader dies before its message is out. The client's node repeats the write, and the next leader has its answer.
fn a_repeat_is_not_answered_ahead_of_its_message(seed: u64) -> Played {
    let mut stage = begin(Setup::new(5).replicas(5), seed, &[4])?;
    stage.world.transfer_leader(SHARD_B, 4)?;
    stage.pass(250)?;
    stage
        .world
        .filter(|passing| match (passing.kind(), passing.from, passing.to) {
            (MessageKind::PubSub, A, 4) => Fate::Drop,
            (MessageKind::PubSub, _, 4) => Fate::Delay(60 * MILLISECOND),
            _ => Fate::Pass,
        });
    let first = stage.send(3, "multi; set a 1; publish chain 1; exec");
    stage.pass(60)?;
    stage.world.crash(A);
    // The subscriber's node must now prove that this one has not overtaken an answered message.
    stage.check(4, "publish news meanwhile", "1")?;
    stage.reply(first)?;
    stage.check(4, "publish chain 2", "2 | 1")?;
    expect_all(&mut stage, 4, "chain", 2)?;
    stage.world.start_all();
    stage.end()
}

fn a_subscriber_that_misses_the_wait_gets_no_older_message(seed: u64) -> Played {
    // The message is late on its connection, or is sent again by the next leader.
    for does_leader_die in [false, true] {
        let mut stage = begin(Setup::new(3), seed, &[B])?;
        stage.pass(250)?;
        if does_leader_die {
            stage.world.cut(A, B);
        } else {
            delay(&mut stage, (A, B), 1000);
        }
        stage.check(A, "multi; set a 1; publish chain 1; exec", "[OK…")?;
        stage.check(B, "publish chain 2", "1")?;
        if does_leader_die {
            stage.world.crash(A);
        }
        stage.pass(1500)?;
        let got = numbers(&stage, B, "chain");
        demand(got[0] == [2] && got.len() > 1, IN_ORDER, &got)?;
        stage.world.start_all();
        stage.end()?;
    }
    Ok(())
}

fn a_dead_or_slow_subscriber_holds_up_writers_once(seed: u64) -> Played {
    for is_dead in [true, false] {
        let mut stage = begin(Setup::new(3), seed, &[COORDINATOR])?;
        if is_dead {
            stage.world.crash(COORDINATOR);
        } else {
            delay(&mut stage, (A, COORDINATOR), 600);
        }
        let mut took_ms = Vec::new();
        for _ in 0..12 {
            let began_us = stage.world.now_us();
            stage.check(A, "multi; set a 1; publish news x; exec", "[OK…")?;
            took_ms.push((stage.world.now_us() - began_us) / MILLISECOND);
            stage.pass(100)?;
        }
        // An election timeout is 200 ms here, and a tick 20 ms.
        let is_short = took_ms[0] < if is_dead { 300 } else { 520 } && took_ms[1..].iter().all(|ms| *ms < 60);
        demand(
            is_short,
            "a subscriber holds up writers briefly, and once",
            &took_ms,
        )?;
        stage.world.start_all();
        stage.end()?;
    }
    Ok(())
}

/// Both transactions are decided in one batch, which waits for a receipt when the transfer begins.
fn a_coordinator_answers_before_it_hands_over(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[B])?;
    let id = stage.ask(A, "once open")?;
    let write = |number| format!("multi; incr a; incr b; publish news x; once {id} {number} exec");
    let receipts = stage.detain(|passing| {
        let is_receipt = |message: &PubSubMessage| matches!(message, PubSubMessage::Receipt(_));
        passing.to == COORDINATOR
            && matches!(passing.message, PeerMessage::PubSub(message) if is_receipt(message))
    });
    let sent = stage.send(A, &[write(1), write(2)].join("; "));
    stage.reach(&receipts)?;
    stage.world.ask_transfer(stage.decider, A);
    stage.pass(50)?;
    stage.deliver(receipts);
    let replies = stage.replies(sent)?;
    expect(&replies[4], "[1 1 1]")?;
    expect(&replies[9], "[2 2 1]")?;
    await_coordinator_at(&mut stage, A, 100)?;
    stage.end()
}

fn a_silent_subscriber_does_not_keep_a_coordinator_from_handing_over(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[B])?;
    let slow = delay(&mut stage, (B, COORDINATOR), 1_000);
    let sent = stage.send(A, "multi; incr a; incr b; publish news x; exec");
    stage.pass(60)?;
    stage.world.ask_transfer(stage.decider, A);
    await_coordinator_at(&mut stage, A, 200)?;
    expect(&stage.reply(sent)?, "[1 1 1]")?;
    stage.world.unfilter(slow);
    stage.end()
}

fn await_coordinator_at(stage: &mut Stage, node: usize, within_ms: u64) -> Played {
    let shard = stage.decider;
    let has_moved = |world: &quorate_sim::World| world.leader_of(shard) == Some(node);
    (stage
        .world
        .wait_until("a coordinator hands over", within_ms * MILLISECOND, has_moved))
    .map(drop)
}

fn failovers_under_load_keep_the_order_and_the_subscribers(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[A, B, COORDINATOR])?;
    let mut publishers = Publishers::on(&[B, B, B, B]);
    publishers.run(&mut stage, 100)?;
    for (shard, to) in [
        (SHARD_A, COORDINATOR),
        (SHARD_B, A),
        (stage.decider, A),
        (SHARD_A, A),
    ] {
        stage.world.ask_transfer(shard, to);
        publishers.run(&mut stage, 100)?;
    }
    stage.world.crash(A);
    publishers.run(&mut stage, 1000)?;
    publishers.stop(&mut stage)?;
    let count = stage.ask(B, "get a")?.parse().unwrap();
    for node in [B, COORDINATOR] {
        expect_all(&mut stage, node, "count", count)?;
        publishers.judge(&stage, node)?;
    }
    stage.world.start_all();
    stage.end()
}

fn messages_keep_their_order_under_random_faults(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[A, B, COORDINATOR])?;
    let mut publishers = Publishers::on(&[seed as usize % 3, A, B, COORDINATOR]);
    let mut rng = quorate_random::Rng::new(seed);
    for _ in 0..5 {
        let node = rng.below(3) as usize;
        let (other, ms) = ((node + 1 + rng.below(2) as usize) % 3, 20 + rng.below(800));
        match rng.below(6) {
            0 => stage.world.crash(node),
            1 => stage.world.pause(node, ms * MILLISECOND),
            2 => stage.world.isolate(node),
            3 => stage.world.cut(node, other),
            4 => stage.world.cut_one_way(node, other),
            _ => stage
                .world
                .ask_transfer(*rng.pick(&[SHARD_A, SHARD_B, stage.decider]), node),
        }
        publishers.run(&mut stage, ms)?;
        stage.world.heal_network();
        if !stage.world.is_up(node) {
            stage.world.start_node(node);
            publishers.run(&mut stage, 50)?;
            subscribe(&mut stage, node);
            stage.world.confirm(node);
        }
        publishers.run(&mut stage, 50 + rng.below(400))?;
    }
    publishers.stop(&mut stage)?;
    let mut judged = 0;
    for node in [A, B, COORDINATOR] {
        judged += publishers.judge(&stage, node)?;
    }
    assert!(judged > 30, "only {judged} messages were delivered");
    stage.end()
}

fn messages_that_nobody_listens_to_need_no_receipts(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[])?;
    let topic = Topic {
        kind: TopicKind::Channel,
        name: "other".into(),
    };
    stage.world.subscribe(B, topic, 1);
    stage.world.filter(|passing| {
        let asks = matches!(passing.message, PeerMessage::PubSub(message) if matches!(**message, PubSubMessage::ReceiptRequest(_)));
        assert!(!asks, "only matching subscribers are waited for");
        Fate::Pass
    });
    let mut publishers = Publishers::on(&[A, B]);
    publishers.run(&mut stage, 200)?;
    assert!(publishers.chain > WAYS.len() as u64);
    stage.end()
}

/// A simulated node's subscriber is a client of its last worker.
fn an_answer_waits_for_the_worker_that_has_the_subscriber(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[B])?;
    stage.world.filter(|passing| match passing.message {
        PeerMessage::PubSub(message) => match **message {
            PubSubMessage::Receipt(receipt) if receipt.worker + 1 == receipt.workers => {
                Fate::Delay(100 * MILLISECOND)
            }
            _ => Fate::Pass,
        },
        _ => Fate::Pass,
    });
    let began_us = stage.world.now_us();
    stage.check(A, "multi; set a 1; publish news x; exec", "[OK 1]")?;
    let took_ms = (stage.world.now_us() - began_us) / MILLISECOND;
    demand(
        took_ms >= 100,
        "an answer waits for the receipts of all workers",
        took_ms,
    )?;
    stage.end()
}

/// A write under a session goes back to its node's queue when an attempt ends as unknown. It must not stay there for another tick.
fn a_withheld_answer_ends_at_its_deadline(seed: u64) -> Played {
    let mut stage = begin(Setup::new(3), seed, &[B])?;
    stage.world.filter(|passing| match passing.message {
        PeerMessage::PubSub(message) if matches!(**message, PubSubMessage::Receipt(_)) => Fate::Drop,
        _ => Fate::Pass,
    });
    let commands = Commands {
        limit_ms: None,
        connection: 1,
        database: 0,
        run: Run {
            keys: vec!["a".into()],
            commands: vec![vec!["publish".into(), "news".into(), "x".into()]],
            is_transaction: false,
            watched: Vec::new(),
            seed,
        },
        session: Some(stage.world.open_session().next_write()),
        timeout_ms: 100,
    };
    let ticket = stage.world.send(A, commands);
    // A tick is 20 ms long, and may come a little late.
    stage.pass(122)?;
    let outcome = stage.world.outcome(ticket);
    demand(
        matches!(outcome, Some(ClientOutcome::Unknown(_))),
        "every request is answered by its deadline",
        outcome,
    )
}
