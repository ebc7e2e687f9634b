//! Scripted tests of admission control and of the rule for timeouts (A6 to A11 and O5 in `docs/internals/rules.md`).
//!
//! Node 0 leads the only data shard. A row takes 0.1 ms, so `COPY` of the set takes 40 ms with the sweep of the copy before,
//! and a hundred commands are a backlog of several timeouts.
//!
//! `told` returns a request's outcome.

use quorate_sim::script::{Connection, MILLISECOND};
use quorate_sim::{SECOND, Setup, Violation, World};
use quorate_store::Saturation;

type Played = Result<(), Violation>;

seeded_scenes! {
    a_pipeline_that_turns_costly_holds_up_nobody
    one_pipeline_of_long_scripts_saturates_its_shard
    one_pipeline_of_many_scripts_saturates_its_shard
    a_key_that_grows_holds_up_nobody
    the_window_follows_the_speed_of_its_shard
    a_cheap_write_is_answered_before_the_long_one_after_it
    long_reads_take_turns
    commands_across_shards_get_their_turn_among_long_scripts
    commands_across_shards_get_their_turn_among_large_values
    a_backlog_of_bytes_stays_at_its_node
    a_backlog_of_bytes_at_the_leader_holds_up_nobody
    a_small_write_follows_the_large_one_that_waits_for_its_window
    a_small_write_passes_a_narrow_window
    one_value_may_take_several_timeouts_to_send
    the_backlog_of_a_client_that_has_gone_runs
    blocked_clients_are_served_beside_a_backlog
    a_slow_majority_sets_the_pace
    one_slow_follower_does_not
    a_backlog_follows_a_new_leader_and_a_split
    a_follower_that_lags_is_not_handed_the_leadership
    the_child_of_a_split_may_wait_long_for_flushes
    a_backlog_survives_the_death_of_its_leader
    a_backlog_without_a_majority_fails_at_once
    a_long_job_is_no_progress_while_a_read_hangs
}

const SHARD: u64 = 1;
const TIMEOUT_MS: u32 = 1_000;
/// The longest wait of a client that asks little: the window, and some slack.
const NEIGHBOR_MS_MAX: u64 = 400;

const COPY: &str = "copy {s}set {s}copy replace";
const INCR: &str = "incr {s}count";

fn setup(seed: u64) -> Setup {
    setup_of(3, seed)
}

fn setup_of(nodes: u64, seed: u64) -> Setup {
    let mut setup = Setup::new(nodes)
        .replicas(3)
        .seed(seed)
        .ticks(50, 2, 10)
        .work_rows(32);
    let plan = &mut setup.plan;
    plan.transactions
        .get_or_insert_default()
        .limits
        .request_timeout_ms = TIMEOUT_MS;
    (
        plan.row_us,
        plan.store.admitted_rows_max,
        plan.store.read_jobs_min,
    ) = (Some(100), 2_000, 4);
    setup
}

/// The same with the default timeout, which outlasts an election.
fn patient(seed: u64) -> Setup {
    let mut setup = setup(seed);
    setup.plan.transactions = Some(Default::default());
    setup
}

fn expect(property: &'static str, holds: bool, detail: impl std::fmt::Debug) -> Played {
    let detail = format!("{detail:?}");
    holds.then_some(()).ok_or(Violation { property, detail })
}

fn repeated(commands: &[&str], times: usize) -> Vec<String> {
    commands.repeat(times).into_iter().map(Into::into).collect()
}

fn add_members(key: &str) -> String {
    (0..200).fold(format!("sadd {key}"), |line, member| format!("{line} m{member}"))
}

/// A connection, and the commands that it has sent.
struct Sent(Connection, Vec<String>);

struct Scene {
    world: World,
    /// The most requests that were seen waiting at node 0.
    most_waiting: u64,
}

impl Scene {
    fn start(setup: Setup) -> Result<Self, Violation> {
        let mut world = setup.start();
        world.await_nodes()?;
        world.run_for(2 * SECOND)?;
        let first = (0..).find(|node| world.replica(*node, SHARD).is_some());
        world.transfer_leader(SHARD, first.unwrap())?;
        let mut scene = Self {
            world,
            most_waiting: 0,
        };
        scene.ask(0, &add_members("{s}set"))?;
        Ok(scene)
    }

    fn send(&mut self, node: usize, commands: Vec<String>) -> Sent {
        let connection = self.world.connect(node).unwrap();
        let words = Vec::from_iter(commands.iter().map(|line| Vec::from_iter(line.split(' '))));
        self.world.say(connection, &words);
        Sent(connection, commands)
    }

    fn is_answered(&self, Sent(connection, commands): &Sent) -> bool {
        self.world.replies(*connection).len() == commands.len()
    }

    /// Waits for all replies. None may be an error, and those of [`INCR`] must rise.
    fn finish(&mut self, sent: &Sent) -> Result<Vec<String>, Violation> {
        let until_us = self.world.now_us() + 60 * SECOND;
        while !self.is_answered(sent) {
            expect(
                "every command gets its reply",
                self.world.now_us() < until_us,
                sent.0,
            )?;
            self.world.run_for(10 * MILLISECOND)?;
            let waiting = self.saturation().map_or(0, |saturation| saturation.requests);
            self.most_waiting = self.most_waiting.max(waiting);
        }
        let replies = self.world.replies(sent.0);
        let error = replies
            .iter()
            .find(|reply| reply.contains(' ') && !reply.starts_with('['));
        expect("no command fails because of load", error.is_none(), error)?;
        let counts = sent
            .1
            .iter()
            .zip(&replies)
            .filter(|(command, _)| *command == INCR);
        let counts = Vec::from_iter(counts.map(|(_, reply)| reply.parse::<u64>().unwrap()));
        expect(
            "the writes of a pipeline keep their order",
            counts.is_sorted(),
            &counts,
        )?;
        Ok(replies)
    }

    fn ask(&mut self, node: usize, command: &str) -> Result<String, Violation> {
        let sent = self.send(node, vec![command.into()]);
        Ok(self.finish(&sent)?.remove(0))
    }

    fn ask_as_neighbor(&mut self, node: usize, command: &str) -> Played {
        let sent_us = self.world.now_us();
        self.ask(node, command)?;
        let waited_ms = (self.world.now_us() - sent_us) / MILLISECOND;
        let property = "a client that asks little does not wait for the backlog of others";
        expect(property, waited_ms <= NEIGHBOR_MS_MAX, waited_ms)
    }

    /// Sends `command` again and again until the load has ended. It must never wait long.
    fn beside(&mut self, load: &[Sent], node: usize, command: &str) -> Played {
        let began_us = self.world.now_us();
        while !load.iter().all(|sent| self.is_answered(sent)) {
            self.ask_as_neighbor(node, command)?;
        }
        load.iter().try_for_each(|sent| self.finish(sent).map(drop))?;
        let took_ms = (self.world.now_us() - began_us) / MILLISECOND;
        expect(
            "the load outlasts its timeout",
            took_ms > TIMEOUT_MS.into(),
            took_ms,
        )
    }

    fn saturation(&self) -> Option<&Saturation> {
        self.world.replica(0, SHARD)?.saturation.as_ref()
    }

    fn expect_count(&mut self, node: usize, count: usize) -> Played {
        let seen = self.ask(node, "get {s}count")?;
        expect("each write is applied once", seen == count.to_string(), seen)
    }

    fn end(mut self) -> Played {
        self.world.heal_and_check().map(drop)
    }
}

/// The estimate follows the command, and not the connection's past. Operators see who it is, for as long as it lasts.
fn a_pipeline_that_turns_costly_holds_up_nobody(seed: u64) -> Played {
    let mut scene = Scene::start(setup(seed))?;
    let load = scene.send(1, [repeated(&[INCR], 800), repeated(&[COPY], 200)].concat());
    scene.world.run_for(SECOND)?;
    let saturation = scene.saturation().cloned();
    let heaviest = saturation
        .iter()
        .map(|of| (of.clients[0].store.0, of.clients[0].percent))
        .next();
    scene.beside(&[load], 1, "set other 1")?;
    expect(
        "a saturated shard names its clients",
        heaviest == Some((2, 100)),
        saturation,
    )?;
    scene.world.run_for(2 * SECOND)?;
    expect(
        "saturation ends",
        scene.saturation().is_none(),
        scene.saturation(),
    )?;
    scene.end()
}

/// The pipeline is gathered into one request at a time, so nothing waits for admission. A script takes 250 ms.
fn one_pipeline_of_long_scripts_saturates_its_shard(seed: u64) -> Played {
    one_pipeline_saturates_its_shard(seed, 50_000, 30)
}

/// A script takes 25 ms, so no single request stays at the shard for long.
fn one_pipeline_of_many_scripts_saturates_its_shard(seed: u64) -> Played {
    one_pipeline_saturates_its_shard(seed, 5_000, 300)
}

fn one_pipeline_saturates_its_shard(seed: u64, loops: u32, scripts: usize) -> Played {
    let mut setup = patient(seed);
    (setup.plan.row_us, setup.plan.store.admitted_rows_max) = (Some(500), u64::MAX);
    let mut scene = Scene::start(setup)?;
    let script = format!("eval for\ti=1,{loops}\tdo\tend\treturn\tredis.call('incr',KEYS[1]) 1 {{s}}scripts");
    let load = scene.send(1, repeated(&[&script], scripts));
    scene.world.run_for(5 * SECOND)?;
    let saturation = scene.saturation();
    expect(
        "a saturated shard names its clients",
        saturation.is_some_and(|of| of.for_ms > 3_000 && of.clients[0].store.0 == 2),
        saturation,
    )?;
    scene.finish(&load)?;
    scene.end()
}

fn a_key_that_grows_holds_up_nobody(seed: u64) -> Played {
    let mut scene = Scene::start(setup(seed))?;
    let copies = |times| repeated(&["copy {s}growing {s}copy replace"], times);
    let small = scene.send(0, [vec!["sadd {s}growing m0".into()], copies(50)].concat());
    scene.finish(&small)?;
    scene.ask(0, &add_members("{s}growing"))?;
    let load = scene.send(0, copies(150));
    scene.beside(&[load], 2, "set other 1")?;
    scene.end()
}

/// The window has no limit here, and begins with over two seconds of work.
fn the_window_follows_the_speed_of_its_shard(seed: u64) -> Played {
    let mut setup = setup(seed);
    (setup.plan.row_us, setup.plan.store.admitted_rows_max) = (Some(25), u64::MAX);
    let mut scene = Scene::start(setup)?;
    let load = scene.send(0, repeated(&[COPY], 550));
    scene.world.run_for(3 * SECOND)?;
    scene.beside(&[load], 0, "set other 1")?;
    scene.end()
}

/// Both are admitted in one turn, and would share an entry or a job.
fn a_cheap_write_is_answered_before_the_long_one_after_it(seed: u64) -> Played {
    let mut setup = setup(seed | 1);
    (setup.plan.row_us, setup.plan.store.admitted_rows_max) = (Some(100), u64::MAX);
    let mut scene = Scene::start(setup)?;
    let add = (0..5_000).fold("sadd {s}set".to_owned(), |line, member| {
        format!("{line} n{member}")
    });
    scene.ask(0, &add)?;
    let long_value = format!("append other {}", "v".repeat(60_000));
    for cheap in ["incr n", &long_value] {
        let sent = [cheap, COPY].map(|command| scene.send(0, vec![command.into()]));
        scene.finish(&sent[0])?;
        let is_first = !scene.is_answered(&sent[1]);
        expect(
            "a cheap write is answered before the long one after it",
            is_first,
            cheap.len(),
        )?;
        scene.finish(&sent[1])?;
        scene.world.run_for(3 * SECOND)?;
    }
    scene.end()
}

fn long_reads_take_turns(seed: u64) -> Played {
    const SORT: &str = "sort_ro {s}set alpha limit 0 1";
    let mut scene = Scene::start(setup(seed))?;
    scene.ask(0, &add_members("other"))?;
    let load = [0, 1, 2].map(|node| scene.send(node, repeated(&[SORT], 100)));
    scene.beside(&load, 0, "sort_ro other alpha limit 0 1")?;
    expect(
        "reads saturate a shard too",
        scene.most_waiting > 100,
        scene.most_waiting,
    )?;
    scene.end()
}

/// Each uses a key of the busy shard, `{s}…` or `b`, and `a` of the other one. The last command of each is the one that counts.
const ACROSS_SHARDS: [&[&str]; 6] = [
    &["mset a 1 {s}1 1"],
    &["mset a 1 b 1"],
    &["multi", "incr a", "incr {s}1", "exec"],
    &["mget a {s}1 b"],
    &["watch a {s}1", "multi", "incr a", "incr b", "exec"],
    &["eval return\tredis.call('incr',KEYS[1])+redis.call('incr',KEYS[2]) 2 a {s}1"],
];

impl Scene {
    /// Runs commands on a new connection, while each of `load` repeats its command. Returns how long they have taken.
    fn time_beside(&mut self, load: &mut [Sent], commands: &[&str]) -> Result<u64, Violation> {
        let (began_us, sent) = (self.world.now_us(), self.send(1, repeated(commands, 1)));
        while !self.is_answered(&sent) && self.world.now_us() < began_us + 60 * SECOND {
            for client in load.iter_mut() {
                if self.is_answered(client) {
                    self.finish(client)?;
                    self.world
                        .say(client.0, &[Vec::from_iter(client.1[0].split(' '))]);
                    client.1.push(client.1[0].clone());
                }
            }
            self.world.run_for(10 * MILLISECOND)?;
        }
        let took_ms = (self.world.now_us() - began_us) / MILLISECOND;
        expect(ITS_TURN, self.is_answered(&sent), commands)?;
        self.finish(&sent).map(|_| took_ms)
    }

    /// Checks that commands across shards wait for the load's queue once, like a SET. Besides, their first attempt gives way, and
    /// each of their two further steps waits for the command that is running, which takes `step_ms`.
    fn check_turns_across_shards(&mut self, load: &str, clients: usize, step_ms: u64) -> Played {
        self.ask(1, "mset a 1 b 1")?;
        // The first use of a script stores it, which is a write of its own.
        self.ask(1, ACROSS_SHARDS[5][0])?;
        let mut load = Vec::from_iter((0..clients).map(|_| self.send(0, vec![load.into()])));
        let mut single_ms = 0;
        for _ in 0..4 {
            single_ms = single_ms.max(self.time_beside(&mut load, &["set {s}1 1"])?);
        }
        for commands in ACROSS_SHARDS {
            let took_ms = self.time_beside(&mut load, commands)?;
            expect(
                ITS_TURN,
                took_ms <= single_ms + 500 + 2 * step_ms,
                (commands, took_ms, single_ms),
            )?;
        }
        load.iter().try_for_each(|client| self.finish(client).map(drop))
    }
}

const ITS_TURN: &str = "a command across shards gets its turn about as soon as one on a single key";

/// Regression test: the mark of a lock timed out while its request was still waiting, so every attempt failed. A script takes 2.5 s.
fn commands_across_shards_get_their_turn_among_long_scripts(seed: u64) -> Played {
    let mut setup = patient(seed).shards(2);
    (setup.plan.row_us, setup.plan.store.admitted_rows_max) = (Some(5_000), u64::MAX);
    let mut scene = Scene::start(setup)?;
    let script = "eval for\ti=1,50000\tdo\tend\treturn\tredis.call('incr',KEYS[1]) 1 {s}scripts";
    scene.check_turns_across_shards(script, 5, 2_600)?;
    scene.end()
}

/// The same while the request waits for the log. A value takes 3 s on its link.
fn commands_across_shards_get_their_turn_among_large_values(seed: u64) -> Played {
    let mut scene = Scene::start(patient(seed).shards(2).slow_links(100))?;
    scene.check_turns_across_shards(&format!("set {{s}}large {}", "v".repeat(300_000)), 5, 3_100)?;
    scene.end()
}

/// The link from the clients' node is ten times as fast as the leader's own.
fn a_backlog_of_bytes_stays_at_its_node(seed: u64) -> Played {
    let mut setup = setup(seed).slow_links(600);
    (
        setup.plan.store.forwarded_bytes_max,
        setup.plan.store.admitted_rows_max,
    ) = (200_000, 1_000);
    let mut scene = Scene::start(setup)?;
    scene.world.limit_link(1, 0, 6_000);
    let set = format!("set {{s}}value {}", "v".repeat(10_000));
    let load = [(); 3].map(|()| scene.send(1, repeated(&[&set, INCR], 60)));
    let last = scene.send(
        1,
        vec![
            format!("set last {}", "v".repeat(10_000)),
            "set last 1".into(),
            "strlen last".into(),
        ],
    );
    scene.beside(&load, 1, "set other 1")?;
    let replies = scene.finish(&last)?;
    let length = scene.ask(2, "strlen last")?;
    expect(
        "the writes of a pipeline keep their order",
        replies[2] == "1" && length == "1",
        (replies, length),
    )?;
    // Each of up to three workers forwards 20 values, and the small writes between them.
    expect(
        "a leader keeps a bounded backlog",
        scene.most_waiting <= 130,
        scene.most_waiting,
    )?;
    scene.expect_count(2, 180)?;
    scene.end()
}

/// Nothing is forwarded, so only the shard's window keeps the values off the links to the followers.
fn a_backlog_of_bytes_at_the_leader_holds_up_nobody(seed: u64) -> Played {
    let mut setup = setup(seed).slow_links(600);
    setup.plan.store.admitted_rows_max = 1_000;
    let mut scene = Scene::start(setup)?;
    let set = format!("set {{s}}value {}", "v".repeat(10_000));
    let load = [(); 3].map(|()| scene.send(0, repeated(&[&set], 60)));
    scene.beside(&load, 0, "set other 1")?;
    scene.end()
}

/// The window is so wide that a short write does not count in it. Each command is sent by itself, so that none is gathered.
fn a_small_write_follows_the_large_one_that_waits_for_its_window(seed: u64) -> Played {
    let mut setup = patient(seed).slow_links(20_000);
    setup.plan.store.forwarded_bytes_max = 4 << 20;
    let mut scene = Scene::start(setup)?;
    let long = "v".repeat(200_000);
    let mut load = [(); 12].map(|()| scene.send(1, Vec::new()));
    for key in 0..72 {
        let Sent(connection, commands) = &mut load[key % 12];
        for value in [&long, "1"] {
            scene
                .world
                .say(*connection, &[vec!["set", &key.to_string(), value]]);
            commands.push("set".into());
            scene.world.run_for(MILLISECOND / 4)?;
        }
    }
    load.iter().try_for_each(|sent| scene.finish(sent).map(drop))?;
    let lengths = scene.send(2, Vec::from_iter((0..72).map(|key| format!("strlen {key}"))));
    let lengths = scene.finish(&lengths)?;
    let is_in_order = lengths.iter().all(|length| length == "1");
    expect("the writes of a pipeline keep their order", is_in_order, lengths)?;
    scene.end()
}

/// Regression test (seed 1798932869839498 of `overload`): the long values fill the window while they wait at the leader
/// for the copies before them.
fn a_small_write_passes_a_narrow_window(seed: u64) -> Played {
    let mut setup = setup(seed);
    setup.plan.store.forwarded_bytes_max = 20_000;
    let mut scene = Scene::start(setup)?;
    let mut round = repeated(&[COPY], 25);
    round.push(format!("set {{s}}value {}", "v".repeat(15_000)));
    let load = scene.send(1, [round.as_slice(); 4].concat());
    scene.beside(&[load], 1, "set other 1")?;
    scene.end()
}

/// The request, the append and the reply each spend two timeouts on a link.
fn one_value_may_take_several_timeouts_to_send(seed: u64) -> Played {
    let mut scene = Scene::start(setup(seed).slow_links(200))?;
    let value = "v".repeat(400_000);
    scene.ask(1, &format!("set value {value}"))?;
    let length = scene.ask(2, "get value")?.len();
    expect("the value is read back", length == value.len(), length)?;
    scene.end()
}

fn the_backlog_of_a_client_that_has_gone_runs(seed: u64) -> Played {
    let mut scene = Scene::start(setup(seed))?;
    let gone = scene.send(1, repeated(&[COPY, INCR], 100));
    scene.world.run_for(200 * MILLISECOND)?;
    scene.world.disconnect(gone.0);
    scene.world.run_for(4 * SECOND)?;
    scene.expect_count(2, 100)?;
    scene.end()
}

fn blocked_clients_are_served_beside_a_backlog(seed: u64) -> Played {
    let mut scene = Scene::start(setup(seed))?;
    let workers = [0, 1, 2].map(|node| scene.send(node, repeated(&["blpop {s}jobs 0"], 10)));
    let producer = scene.send(1, repeated(&[COPY, COPY, COPY, "rpush {s}jobs job"], 30));
    scene.beside(&[producer], 2, "set other 1")?;
    workers
        .iter()
        .try_for_each(|worker| scene.finish(worker).map(drop))?;
    scene.end()
}

/// Both followers apply four times as slowly as their leader. One of them must take over soon.
fn a_slow_majority_sets_the_pace(seed: u64) -> Played {
    let mut scene = Scene::start(patient(seed))?;
    [1, 2].into_iter().for_each(|node| scene.world.slow_jobs(node, 4));
    let load = scene.send(1, repeated(&[COPY, INCR], 200));
    scene.world.run_for(8 * SECOND)?;
    let count = |scene: &Scene| scene.world.replies(load.0).len() / 2;
    // They have applied 50 copies by now. The leader may be a second of its own work ahead, and a window.
    expect(
        "a leader waits for its majority",
        (50..110).contains(&count(&scene)),
        count(&scene),
    )?;
    // A client that asks little does not wait for them, however slow they are.
    [1, 2]
        .into_iter()
        .for_each(|node| scene.world.slow_jobs(node, 40));
    for _ in 0..20 {
        scene.world.run_for(200 * MILLISECOND)?;
        scene.ask_as_neighbor(0, "set other 1")?;
    }
    [1, 2].into_iter().for_each(|node| scene.world.slow_jobs(node, 1));
    scene.finish(&load)?;
    scene.end()
}

fn one_slow_follower_does_not(seed: u64) -> Played {
    let mut scene = Scene::start(setup(seed))?;
    scene.world.slow_jobs(2, 10);
    let (load, began_us) = (scene.send(1, repeated(&[COPY], 200)), scene.world.now_us());
    scene.beside(&[load], 1, "set other 1")?;
    let took_ms = (scene.world.now_us() - began_us) / MILLISECOND;
    expect("a slow minority slows nobody down", took_ms < 9_000, took_ms)?;
    scene.world.slow_jobs(2, 1);
    scene.end()
}

fn a_backlog_follows_a_new_leader_and_a_split(seed: u64) -> Played {
    let mut scene = Scene::start(patient(seed))?;
    let load = [0, 1, 2].map(|node| scene.send(node, repeated(&[COPY, INCR], 120)));
    scene.world.run_for(SECOND)?;
    scene.world.transfer_leader(SHARD, 1)?;
    scene.world.run_for(SECOND)?;
    let split = scene.world.split(1, SHARD, 100, 3);
    load.iter().try_for_each(|sent| scene.finish(sent).map(drop))?;
    let shards = scene.world.shards().len();
    expect(
        "a saturated shard can be split",
        shards == 3,
        scene.world.told(split),
    )?;
    scene.expect_count(0, 360)?;
    scene.end()
}

fn a_follower_that_lags_is_not_handed_the_leadership(seed: u64) -> Played {
    let mut scene = Scene::start(setup(seed))?;
    scene.world.slow_jobs(2, 10);
    let load = scene.send(1, repeated(&[COPY], 150));
    scene.world.run_for(3 * SECOND)?;
    scene.world.ask_transfer(SHARD, 2);
    scene.beside(&[load], 1, "set other 1")?;
    scene.world.slow_jobs(2, 1);
    scene.end()
}

/// Node 0 has no replica. Node 1 leads, and its own engine is quick.
fn the_child_of_a_split_may_wait_long_for_flushes(seed: u64) -> Played {
    let mut scene = Scene::start(setup_of(4, seed))?;
    (2..4).for_each(|node| scene.world.lengthen_flushes(node, 6 * SECOND));
    scene.world.split(1, SHARD, 100, 3);
    scene.world.run_for(SECOND)?;
    let writes = [0, 1, 2, 3].map(|node| scene.send(node, repeated(&[INCR], 2)));
    scene.world.run_for(4_500 * MILLISECOND)?;
    let early = writes.each_ref().map(|sent| scene.world.replies(sent.0));
    expect(
        "no command fails because of load",
        early.iter().all(Vec::is_empty),
        early,
    )?;
    (2..4).for_each(|node| scene.world.lengthen_flushes(node, 0));
    writes.iter().try_for_each(|sent| scene.finish(sent).map(drop))?;
    scene.expect_count(0, 8)?;
    scene.end()
}

/// The backlog has waited for longer than its timeout by then.
fn a_backlog_survives_the_death_of_its_leader(seed: u64) -> Played {
    let mut scene = Scene::start(patient(seed))?;
    let load = [1, 2].map(|node| scene.send(node, repeated(&[COPY, INCR], 200)));
    scene.world.run_for(6 * SECOND)?;
    scene.world.crash(0);
    load.iter().try_for_each(|sent| scene.finish(sent).map(drop))?;
    scene.expect_count(1, 400)?;
    scene.end()
}

/// As without a backlog, the errors come after three election timeouts, at the leader and at a follower.
fn a_backlog_without_a_majority_fails_at_once(seed: u64) -> Played {
    for survivor in [0, 1] {
        let mut scene = Scene::start(patient(seed))?;
        let load = scene.send(survivor, repeated(&[COPY, INCR], 400));
        scene.world.run_for(2 * SECOND)?;
        (0..3)
            .filter(|node| *node != survivor)
            .for_each(|node| scene.world.crash(node));
        scene.world.run_for(1_900 * MILLISECOND)?;
        let answered = scene.world.replies(load.0).len();
        expect(
            "a backlog without a majority fails in time",
            answered == 800,
            (survivor, answered),
        )?;
        scene.end()?;
    }
    Ok(())
}

/// The job takes several timeouts. Its client waits for it, unless the disk is the reason.
fn a_long_job_is_no_progress_while_a_read_hangs(seed: u64) -> Played {
    for command in [COPY, "sort_ro {s}set alpha limit 0 1"] {
        let mut scene = Scene::start(setup(seed))?;
        (0..3).for_each(|node| scene.world.slow_jobs(node, 300));
        scene.ask(0, command)?;
        (0..3).for_each(|node| scene.world.hang_read(node, true));
        let sent = scene.send(0, vec![command.into()]);
        scene.world.run_for(2 * u64::from(TIMEOUT_MS) * MILLISECOND)?;
        let replies = scene.world.replies(sent.0);
        let has_failed = |reply: &String| {
            ["UNKNOWN", "NOTAPPLIED", "CLUSTERDOWN"]
                .iter()
                .any(|code| reply.contains(code))
        };
        expect(
            "a command fails when its job hangs",
            replies.iter().any(has_failed),
            (command, &replies),
        )?;
        for node in 0..3 {
            scene.world.hang_read(node, false);
            scene.world.slow_jobs(node, 1);
        }
        scene.world.run_for(30 * SECOND)?;
        scene.end()?;
    }
    Ok(())
}
