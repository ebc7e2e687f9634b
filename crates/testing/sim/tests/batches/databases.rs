//! A database that has keys moves to a dedicated shard while clients use it, and commands between databases work before,
//! during and after that (rules I).
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_sim::script::{BatchStep, MILLISECOND};
use quorate_sim::{SECOND, Setup, Violation, World};

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Stage, asks, expect};

scenes! {
    commands_between_databases_work_across_shards
    writes_during_the_copy_reach_the_new_shard
    a_pipeline_keeps_its_order_across_shards
    clients_of_a_moving_database_see_no_error
    a_move_survives_a_fault_at_each_step
    a_snapshot_has_the_copy
    a_stored_script_stays_known_while_its_database_moves
}

/// The shard of slot 0, which has the databases at first.
const HOME: u64 = SHARD_B;

/// An element that makes its collection take a row for each element.
fn long() -> String {
    "x".repeat(5_000)
}

/// A cluster whose steps copy ten rows each. Database 1 has some dozens of rows, among them the list `l` and the hash `h`.
fn stage(setup: Setup, seed: u64) -> Result<Stage, Violation> {
    let mut stage = Stage::of(setup.work_rows(2), seed)?;
    let numbers = Vec::from_iter((0..20).map(|number| number.to_string())).join(" ");
    let fill = format!(
        "select 1; mset {numbers}; rpush l {} {numbers}; hset h long {} {numbers}; hexpire h 1000 fields 1 0; \
         set t 1 ex 1000; dbsize",
        long(),
        long()
    );
    stage.check(A, &fill, "13")?;
    Ok(stage)
}

fn shard_of(world: &World, database: u8) -> Option<u64> {
    let mut replicas = (0..world.node_count()).flat_map(|node| world.status(node));
    replicas
        .find(|replica| replica.span.database() == Some(database))
        .map(|replica| replica.shard.0)
}

impl Stage {
    fn begin_move(&mut self, database: u8) -> Played {
        self.send(A, &format!("quorate split database {database}"));
        self.pass(10)
    }

    /// Waits until a database has its shard and all nodes know that, and compares the replicas of both shards.
    fn end_move(&mut self, database: u8) -> Result<u64, Violation> {
        self.world.wait_until("the move ends", 20 * SECOND, |world| {
            shard_of(world, database).is_some()
        })?;
        let shard = shard_of(&self.world, database).unwrap();
        self.world.await_leader(shard)?;
        self.pass(200)?;
        self.compare(shard)?;
        Ok(shard)
    }

    fn dedicate(&mut self, database: u8) -> Result<u64, Violation> {
        self.begin_move(database)?;
        self.end_move(database)
    }

    /// Has the oracles check the rows of a shard's replicas.
    fn compare(&mut self, shard: u64) -> Played {
        (0..self.world.node_count()).try_for_each(|node| self.world.content(node, shard).map(drop))
    }

    /// Repeats commands, through one node after the other, until the last one's reply is no error of the cluster.
    fn insist(&mut self, commands: &str) -> Result<String, Violation> {
        for node in (0..3).cycle().take(100) {
            if self.world.connect(node).is_some() {
                let sent = self.send(node, commands);
                for _ in 0..100 {
                    if self.is_answered(sent) {
                        let reply = self.reply(sent)?;
                        if !["NOTAPPLIED", "UNKNOWN", "CLUSTERDOWN", "LOADING"]
                            .iter()
                            .any(|code| reply.starts_with(code))
                        {
                            return Ok(reply);
                        }
                        break;
                    }
                    self.pass(5)?;
                }
            }
            self.pass(20)?;
        }
        panic!("no reply to {commands}")
    }
}

fn commands_between_databases_work_across_shards(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    let (one, three) = (stage.dedicate(1)?, stage.dedicate(3)?);
    let once = format!("once {:032x}", stage.world.open_session().write(1, 1).client);
    let script = |calls: &str| format!("eval return~redis.call({calls}) 0");
    for (commands, reply) in [
        // To a colocated database, to a dedicated one, to database 0, and back.
        ("select 1; move l 2", "1"),
        ("select 2; move l 3", "1"),
        ("select 3; move l 0", "1"),
        ("move l 1", "1"),
        ("select 1; lrange l -2 -1", "[18 19]"),
        ("select 1; copy h g db 3", "1"),
        ("select 3; hlen g", "11"),
        ("select 3; hpersist g fields 2 0 2", "[1 -1]"),
        ("select 3; set t 2; select 1; move t 3", "0"),
        ("swapdb 1 3", "OK"),
        ("select 1; dbsize", "2"),
        ("select 3; swapdb 2 3; dbsize", "0"),
        (
            "select 2; multi; dbsize; llen l; persist t; hpersist h fields 1 0; exec",
            "[13 21 1 [1]]",
        ),
        (
            "multi; set k 0; select 1; incr t; dbsize; keys t*; select 3; set k 3; exec",
            "[OK OK 3 2 [t] OK OK]",
        ),
        (&format!("select 3; {}", script("'move','k',1")), "1"),
        (&format!("select 2; {}", script("'copy','t','u','db',3")), "1"),
        ("eval redis.call('select',1)~return~redis.call('get','k') 0", "3"),
        // A retry gets the first answer, also from the dedicated shard.
        (&format!("select 1; {once} 1 move k 3"), "1"),
        (&format!("select 1; {once} 1 move k 3"), "1"),
        (
            &format!("select 1; {} 1 k", once.replace("once", "once status")),
            "[ran 1]",
        ),
        ("select 1; watch t; multi; select 3; incr k; exec", "[OK 4]"),
        ("select 1; watch t; incr t; multi; select 3; incr k; exec", "nil"),
        ("select 3; multi; flushdb; select 1; dbsize; exec", "[OK OK 2]"),
        (
            "select 3; set k 3; multi; flushall; dbsize; select 1; dbsize; select 2; dbsize; exec",
            "[OK 0 OK 0 OK 0]",
        ),
        ("select 1; set k 1; flushall; dbsize", "0"),
    ] {
        expect(
            &format!("{commands}: {}", stage.ask(A, commands)?),
            &format!("{commands}: {reply}"),
        )?;
        [HOME, one, three]
            .into_iter()
            .try_for_each(|shard| stage.compare(shard))?;
    }

    // A command of the coordinator wakes a blocked client.
    let blocked = stage.send(B, "select 1; blpop jobs 5");
    stage.pass(50)?;
    stage.check(A, "select 2; rpush jobs one; move jobs 1", "1")?;
    expect(&stage.reply(blocked)?, "[jobs one]")?;

    // The shard is locked while it is prepared, also under its next leader.
    stage.world.transfer_leader(one, B)?;
    let finish = stage.detain(move |passing| {
        asks(passing, BatchStep::Question)
            || asks(passing, BatchStep::Finish) && passing.shard().unwrap().0 == one
    });
    stage.check(A, "select 2; set n 1; move n 1", "1")?;
    let read = stage.send(A, "select 1; get n");
    stage.pass(30)?;
    stage.world.transfer_leader(one, A)?;
    stage.pass(30)?;
    stage.lose(finish);
    expect(&stage.reply(read)?, "1")?;
    stage.end()
}

/// Each of these writes meets a copy that has got a little further, by the seed's pause.
fn writes_during_the_copy_reach_the_new_shard(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    stage.check(
        A,
        &format!("select 2; rpush in {0} a; rpush swapped {0} b", long()),
        "2",
    )?;
    // The controller gives out no ids, so the shard cannot split before the writes are done.
    let ids = stage.slow_commits(0, 60_000);
    stage.begin_move(1)?;
    for (commands, reply) in [
        ("select 1; rpush l last", "22"),
        ("select 1; lpush l first", "23"),
        ("select 1; hdel h 2", "1"),
        ("select 1; expire 0 1000", "1"),
        ("select 1; persist t", "1"),
        ("select 2; move in 1", "1"),
        (&format!("select 1; sadd new {} a", long()), "2"),
        ("select 1; eval return~redis.call('sadd','new','b') 0", "1"),
        ("multi; select 1; sadd new c; exec", "[OK 1]"),
        ("select 1; rename l renamed", "OK"),
        ("select 1; move new 2", "1"),
        ("select 2; move new 1", "1"),
        ("select 1; move h 2", "1"),
        ("swapdb 1 2", "OK"),
        ("swapdb 1 2", "OK"),
        ("select 1; del 2", "1"),
    ] {
        stage.check(A, commands, reply)?;
        stage.pass(seed % 3 * 20)?;
        stage.compare(HOME)?;
    }
    stage.world.unfilter(ids);
    stage.end_move(1)?;
    let all = "select 1; multi; dbsize; lrange renamed 0 0; llen renamed; llen in; scard new; ttl t; persist 0; exec";
    stage.check(B, all, "[13 [first] 23 2 4 -1 1]")?;
    stage.check(
        B,
        "select 2; multi; dbsize; hlen h; llen swapped; exec",
        "[2 10 2]",
    )?;
    stage.end()
}

fn a_pipeline_keeps_its_order_across_shards(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    let (one, two) = (stage.dedicate(1)?, stage.dedicate(2)?);
    stage.world.transfer_leader(one, B)?;
    stage.world.transfer_leader(two, B)?;
    // Through the leader's own node, and through another.
    for (node, count) in [(B, "1"), (A, "2")] {
        let slow = stage.slow_commits(one, 100);
        let sent = stage.send(
            node,
            "select 1; incr first; select 2; incr second; select 3; incr third",
        );
        stage.pass(50)?;
        stage.check(
            COORDINATOR,
            &format!("select 2; eval_ro return~redis.call('get','second')=='{count}' 0"),
            "nil",
        )?;
        stage.check(
            COORDINATOR,
            &format!("select 3; eval_ro return~redis.call('get','third')=='{count}' 0"),
            "nil",
        )?;
        expect(&stage.reply(sent)?, count)?;
        stage.world.unfilter(slow);
    }
    stage.end()
}

/// Transactions with a MOVE are sent so often that some follow the split in the log.
fn clients_of_a_moving_database_see_no_error(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    let blocked = stage.send(COORDINATOR, "select 1; blpop jobs 0");
    let once = format!(
        "once {:032x} 1 move early 1",
        stage.world.open_session().write(1, 1).client
    );
    stage.check(A, &format!("select 2; set early 1; {once}"), "1")?;
    let slow = stage.slow_commits(HOME, 8);
    stage.begin_move(1)?;
    let mut sent = Vec::new();
    while shard_of(&stage.world, 1).is_none() {
        let key = format!("k{}", sent.len());
        let commands = format!("select 2; multi; set {key} 1; move {key} 1; exec; select 1; incr {key}");
        sent.push(stage.send(sent.len() % 3, &commands));
        stage.world.run_for(6 * MILLISECOND)?;
        assert!(sent.len() < 500, "the move ends under writes");
    }
    stage.world.unfilter(slow);
    stage.end_move(1)?;
    for sent in &sent {
        expect(&stage.replies(*sent)?[4..].join(" "), "[OK 1] OK 2")?;
    }
    stage.check(A, "select 2; dbsize", "0")?;
    stage.check(A, "select 1; dbsize", &(14 + sent.len()).to_string())?;
    // The write has run in one shard, and its retry needs two.
    stage.check(A, &format!("select 2; {once}"), "1")?;
    stage.check(A, "select 1; rpush jobs one", "1")?;
    expect(&stage.reply(blocked)?, "[jobs one]")?;
    stage.end()
}

/// One move for each kind of fault. The seed decides after how many steps it comes.
fn a_move_survives_a_fault_at_each_step(seed: u64) -> Played {
    let mut stage = Stage::of(Setup::new(3).work_rows(2).log_entries(8), seed)?;
    let once = format!("once {:032x}", stage.world.open_session().write(1, 1).client);
    let mut seq = 0;
    for database in 1..=6 {
        stage.insist(&format!(
            "select {database}; del l; rpush l {}{}",
            long(),
            " 0".repeat(30)
        ))?;
        let mut length = 31;
        let mut push = |stage: &mut Stage| {
            (seq, length) = (seq + 1, length + 1);
            expect(
                &stage.insist(&format!("select {database}; {once} {seq} rpush l 1"))?,
                &length.to_string(),
            )
        };
        let leader = stage.world.await_leader(HOME)?;
        let other = (leader + 1) % 3;
        stage.send(leader, &format!("quorate split database {database}"));
        push(&mut stage)?;
        stage.pass((seed + u64::from(database)) % 7 * 18)?;
        match database {
            1 => stage.world.crash_power(leader),
            2 => stage.world.power_loss_everywhere(),
            3 => stage.world.isolate(leader),
            // This replica misses so many entries that it gets a snapshot.
            4 => stage.world.crash(other),
            5 => _ = stage.world.lose_engine(other),
            _ => _ = stage.send(other, &format!("quorate split {HOME} 100")),
        }
        for nth in 0..12 {
            push(&mut stage)?;
            if nth == 1 + seed % 2 * 10 {
                stage.world.heal_network();
                stage.world.start_all();
            }
        }
        stage.end_move(database)?;
        push(&mut stage)?;
        stage.world.await_equal(HOME, 20 * SECOND)?;
    }
    stage.end()
}

fn a_snapshot_has_the_copy(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3).log_entries(8), seed)?;
    stage.world.transfer_leader(HOME, B)?;
    // The controller gives out no ids, so the shard cannot split yet.
    let ids = stage.slow_commits(0, 60_000);
    stage.world.crash(COORDINATOR);
    stage.begin_move(1)?;
    for length in 22..50 {
        expect(&stage.insist("select 1; rpush l 0")?, &length.to_string())?;
        stage.pass(20)?;
    }
    stage.world.start_all();
    stage.pass(1_000)?;
    assert_eq!(shard_of(&stage.world, 1), None);
    stage.world.unfilter(ids);
    let shard = stage.end_move(1)?;
    stage.world.await_equal(shard, 20 * SECOND)?;
    stage.world.transfer_leader(shard, COORDINATOR)?;
    stage.check(A, "select 1; llen l", "49")?;
    stage.end()
}

/// Calls are sent so often that some were meant for the shard of slot 0, and reach the new one. Once any database has a
/// dedicated shard, the node keeps such a call and sends it to the coordinator.
fn a_stored_script_stays_known_while_its_database_moves(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    let digest = stage.ask(A, "script load return~redis.call('incr','calls')")?;
    for database in [1, 2] {
        let commands = format!("select {database}; multi; incr before; evalsha {digest} 0; exec");
        let slow = stage.slow_commits(HOME, 8);
        stage.begin_move(database)?;
        let mut sent = Vec::new();
        while shard_of(&stage.world, database).is_none() {
            sent.push(stage.send(sent.len() % 3, &commands));
            stage.world.run_for(6 * MILLISECOND)?;
            assert!(sent.len() < 500, "the move ends under calls");
        }
        stage.world.unfilter(slow);
        stage.end_move(database)?;
        let mut ran = 0;
        for sent in sent {
            let reply = stage.reply(sent)?;
            if database == 2 || !reply.starts_with("NOTAPPLIED") {
                // Both counters have the same value.
                let count = String::from_iter(reply.chars().skip(1).take_while(char::is_ascii_digit));
                expect(&reply, &format!("[{count} {count}]"))?;
                ran += 1;
            }
        }
        stage.check(A, &commands, &format!("[{0} {0}]", ran + 1))?;
        let unknown = stage.ask(A, &format!("select {database}; evalsha {:040} 0", 0))?;
        expect(&unknown, "NOSCRIPT…")?;
    }
    stage.end()
}
