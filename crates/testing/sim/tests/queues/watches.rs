//! Scripted tests of WATCH (rules V): which writes abort a transaction, across pipelines, retries and leader changes.
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply. Codes such as H2 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::commands::Internal;
use quorate_model_redis::{self as kv, watches};
use quorate_proto::{Content, ForwardBody, Op, Record};
use quorate_sim::script::{Call, Commands, MILLISECOND};
use quorate_sim::{SECOND, Violation};

use super::scene::{ELECTED_US, SOON_US, Scene};

const KEY: &str = "{t}n";
const SCRIPT: &str = "eval return redis.call('set', '{t}n', 1)";
/// The transaction without a script, and with one.
const TRANSACTIONS: [&str; 2] = ["set {t}ran 1", "eval return redis.call('set', '{t}ran', 1)"];

scenes! {
    a_write_breaks_a_watch_whatever_it_leaves_and_nothing_else_does
    a_key_that_came_and_went_or_expired_breaks_a_watch
    flushes_swaps_and_restores_break_the_watches_of_their_keys
    a_write_that_is_proposed_before_watch_and_applied_behind_it_counts
    a_write_of_the_same_round_counts
    a_repeat_is_judged_by_its_original_watch
    a_transaction_that_is_proposed_again_is_judged_again
    a_transaction_behind_a_split_keeps_its_watches
    the_oldest_watches_go_when_there_are_too_many
}

type Watched = Vec<(Bytes, u128)>;

impl Scene {
    pub(super) fn watch_all(&mut self, keys: Vec<Bytes>) -> Result<Watched, Violation> {
        let mut run = self.commands(&[]).run;
        run.commands = keys
            .iter()
            .map(|key| vec![Internal::Fingerprint.name().into(), key.clone()])
            .collect();
        let answer = self.call(run.into_body(self.database, false))?;
        Ok(keys.into_iter().zip(watches::numbers(&answer)).collect())
    }

    fn call(&mut self, body: ForwardBody) -> Result<quorate_proto::Answer, Violation> {
        let client = self.world.client("watcher");
        let ended = self
            .world
            .ask(client, Call::new(KEY.as_bytes(), body).via(self.nodes[0]))?;
        Ok(ended.answer().expect("a healthy shard answers").clone())
    }

    fn watch(&mut self) -> Result<Watched, Violation> {
        self.watch_all(vec![KEY.into()])
    }

    pub(super) fn guarded(&mut self, watched: &Watched, line: &str) -> Commands {
        assert!(!watched.is_empty());
        let mut commands = self.commands(&[line]);
        commands.run.is_transaction = true;
        commands.run.watched.clone_from(watched);
        commands
    }

    /// Sends commands and a transaction in one pipeline, so that none of them is applied when the transaction comes.
    fn exec_behind(
        &mut self,
        before: &[&str],
        transaction: Commands,
        expected: &str,
    ) -> Result<(), Violation> {
        for line in before {
            let commands = Commands {
                connection: transaction.connection,
                ..self.commands(&[line])
            };
            self.world.send(self.nodes[0], commands);
        }
        let ticket = self.world.send(self.nodes[0], transaction);
        self.expect(ticket, ELECTED_US, expected)
            .map_err(|violation| Violation {
                detail: format!("behind {before:?}, {}", violation.detail),
                ..violation
            })
    }

    fn exec(&mut self, watched: &Watched, expected: &str) -> Result<(), Violation> {
        let transaction = self.guarded(watched, TRANSACTIONS[0]);
        self.exec_behind(&[], transaction, expected)
    }

    /// WATCH, these commands, and each kind of transaction.
    fn between(&mut self, lines: &[&str], expected: &str) -> Result<(), Violation> {
        for line in TRANSACTIONS {
            let watched = self.watch()?;
            let transaction = self.guarded(&watched, line);
            self.exec_behind(lines, transaction, expected)?;
        }
        Ok(())
    }
}

fn with_key(seed: u64) -> Result<Scene, Violation> {
    let mut scene = Scene::new(seed)?;
    scene.ask(scene.nodes[0], "set {t}n 1", "OK")?;
    Ok(scene)
}

fn a_write_breaks_a_watch_whatever_it_leaves_and_nothing_else_does(seed: u64) -> Result<(), Violation> {
    let mut scene = with_key(seed)?;
    scene.between(&["decrby {t}n 30", "incrby {t}n 30"], "nil")?;
    scene.between(&["set {t}n 1"], "nil")?;
    scene.between(&[SCRIPT], "nil")?;
    scene.between(&["rename {t}n {t}m", "rename {t}m {t}n"], "nil")?;
    scene.between(
        &[
            "set {t}other {t}n",
            "setnx {t}n 2",
            "lpush {t}n a",
            "persist {t}n",
        ],
        "OK",
    )?;
    scene.between(&["eval redis.call('incr', '{t}n') while true do end"], "OK")?;
    scene.end()
}

fn a_key_that_came_and_went_or_expired_breaks_a_watch(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let node = scene.nodes[1];
    scene.between(&["del {t}n"], "OK")?;
    scene.between(&["set {t}n 1", "del {t}n"], "nil")?;
    scene.between(
        &["eval redis.call('set', '{t}n', 1) redis.call('del', '{t}n')"],
        "nil",
    )?;

    let pop = scene.block(node, "blpop {t}n 0")?;
    let watched = scene.watch()?;
    scene.ask(node, "rpush {t}n a", "1")?;
    scene.expect(pop, SOON_US, "{t}n a")?;
    scene.exec(&watched, "nil")?;

    scene.ask(node, "set {t}n 1 px 50", "OK")?;
    let watched = scene.watch()?;
    scene.world.run_for(50 * MILLISECOND)?;
    scene.exec(&watched, "nil")?;

    // This one has expired before it is watched.
    scene.ask(node, "set {t}n 1 px 5", "OK")?;
    scene.world.run_for(5 * MILLISECOND)?;
    let watched = scene.watch()?;
    scene.world.run_for(SECOND)?;
    scene.exec(&watched, "OK")?;
    scene.end()
}

fn flushes_swaps_and_restores_break_the_watches_of_their_keys(seed: u64) -> Result<(), Violation> {
    let mut scene = with_key(seed | 1)?;
    let node = scene.nodes[1];
    let record = Record {
        database: 1,
        key: KEY.into(),
        deadline_ms: None,
        is_first: true,
        is_last: true,
        content: Content::String("1".into()),
    };
    let mut records = Vec::new();
    record.encode(&mut records);
    let watched = scene.watch()?;
    scene.call(ForwardBody::Write(Op::Load {
        slot: kv::DATABASES_SLOT,
        records: records.into(),
    }))?;
    scene.exec(&watched, "nil")?;

    let there_and_back = ["swapdb 1 2"; 2];
    scene.between(&there_and_back, "nil")?;
    scene.between(&["eval for _ = 1, 2 do redis.call('swapdb', 1, 2) end"], "nil")?;
    scene.between(&["swapdb 3 4", "copy {t}n {t}n db 3 replace"], "OK")?;
    scene.between(&["flushdb", "set {t}n 1"], "nil")?;
    scene.ask(node, "move {t}n 2", "1")?;
    scene.between(&there_and_back, "nil")?;
    scene.between(&["set {t}other 1", "flushdb", "swapdb 1 5"], "OK")?;
    scene.between(&["set {t}other 1", "flushdb", "set {t}n 1", "flushdb"], "nil")?;
    scene.end()
}

fn a_write_that_is_proposed_before_watch_and_applied_behind_it_counts(seed: u64) -> Result<(), Violation> {
    let mut scene = with_key(seed)?;
    for (line, expected) in [("set {t}n 1", "nil"), ("set {t}other 1", "OK")] {
        // For less than an election timeout, or the leader would hand over (H2), which breaks every watch.
        for node in scene.nodes {
            scene.world.stall_disk(node, SOON_US);
        }
        let write = scene.send(scene.nodes[0], line);
        scene.world.run_for(5 * MILLISECOND)?;
        let watched = scene.watch()?;
        assert_eq!(scene.world.outcome(write), None, "a write waits for the disks");
        scene.exec(&watched, expected)?;
    }
    scene.end()
}

fn a_write_of_the_same_round_counts(seed: u64) -> Result<(), Violation> {
    let mut scene = with_key(seed)?;
    let leader = scene.nodes[0];
    for (before, expected) in [(SCRIPT, "nil"), ("eval return 1", "OK")] {
        let watched = scene.watch()?;
        let transaction = scene.guarded(&watched, TRANSACTIONS[0]);
        let connection = transaction.connection;
        let look = scene.commands(&["eval return redis.call('getdel', '{t}ran')"]);
        let [_, transaction, look] = [scene.commands(&[before]), transaction, look].map(|commands| {
            scene.world.send(
                leader,
                Commands {
                    connection,
                    ..commands
                },
            )
        });
        scene.expect(transaction, SECOND, expected)?;
        scene.expect(look, SECOND, if expected == "OK" { "1" } else { "nil" })?;
    }
    scene.end()
}

fn a_repeat_is_judged_by_its_original_watch(seed: u64) -> Result<(), Violation> {
    let mut scene = with_key(seed)?;
    let [leader, follower, _] = scene.nodes;
    let once = |scene: &mut Scene| {
        let watched = scene.watch()?;
        Ok::<_, Violation>(Commands {
            session: Some(scene.world.open_session().next_write()),
            ..scene.guarded(&watched, "incr {t}n")
        })
    };
    // The first attempt never arrives. Then the key changes, and is watched afresh.
    let lost = once(&mut scene)?;
    scene.ask(leader, "incr {t}n", "2")?;
    let fresh = once(&mut scene)?;
    // Each keeps its first answer, although the second one breaks its own watch, and the next leader knows neither.
    for leads in [follower, leader] {
        for (commands, expected) in [(&lost, "nil"), (&fresh, "3"), (&fresh, "3")] {
            let ticket = scene.repeat(follower, commands);
            scene.expect(ticket, ELECTED_US, expected)?;
        }
        scene.world.transfer_leader(1, leads)?;
    }
    scene.ask(leader, "get {t}n", "3")?;
    scene.end()
}

fn a_transaction_that_is_proposed_again_is_judged_again(seed: u64) -> Result<(), Violation> {
    let mut scene = with_key(seed)?;
    let [leader, follower, _] = scene.nodes;
    let watched = scene.watch()?;
    // The isolated leader accepts the transaction, and no other node gets the entry.
    scene.world.isolate(leader);
    let mut transaction = scene.guarded(&watched, TRANSACTIONS[0]);
    transaction.timeout_ms = 20_000;
    let ticket = scene.world.send(leader, transaction);
    scene.world.run_for(5 * MILLISECOND)?;
    scene.ask(follower, "set {t}n 1", "OK")?;
    scene.world.rejoin(leader);
    scene.expect(ticket, ELECTED_US, "nil")?;
    scene.end()
}

/// The transaction's entry follows that of a split which takes its keys away, so it is sent on to the new shard.
fn a_transaction_behind_a_split_keeps_its_watches(seed: u64) -> Result<(), Violation> {
    // A split moves only keys of database 0.
    let mut scene = with_key(seed & !1)?;
    let leader = scene.nodes[0];
    let watched = scene.watch()?;
    scene.ask(leader, "set {t}n 2", "OK")?;
    for node in scene.nodes {
        scene.world.stall_disk(node, SOON_US);
    }
    let split = scene.world.split(leader, 1, kv::slot_of(KEY.as_bytes()), 3);
    scene.world.run_for(5 * MILLISECOND)?;
    assert_eq!(scene.world.told(split), None, "a split waits for the disks");
    scene.exec(&watched, "nil")?;
    assert_eq!(scene.world.shards().len(), 3);
    scene.ask(leader, "exists {t}ran", "0")?;
    scene.end()
}

fn the_oldest_watches_go_when_there_are_too_many(seed: u64) -> Result<(), Violation> {
    const KEY_BYTES: usize = 60_000;
    let mut scene = with_key(seed)?;
    let oldest = scene.watch()?;
    let long = |number| Bytes::from(format!("{{t}}{number}{}", "x".repeat(KEY_BYTES)));
    let most = watches::BYTES_MAX / KEY_BYTES;
    scene.watch_all((10..most).map(long).collect())?;
    scene.world.run_for(SECOND)?;
    scene.exec(&oldest, "OK")?;
    let newest = scene.watch_all((0..10).map(long).collect())?;
    scene.world.run_for(SECOND)?;
    scene.exec(&oldest, "nil")?;
    scene.exec(&newest, "OK")?;
    scene.end()
}
