//! A database that has keys moves to a dedicated shard while clients use it, and commands between databases work before,
//! during and after that (rules I).
//!
//! The rules are listed in `docs/internals/rules.md`.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`).

use quorate_proto::Manage;
use quorate_sim::script::{BatchStep, Fate, MILLISECOND, MessageKind};
use quorate_sim::{SECOND, Setup, Violation, World};
use quorate_storage::ShardId;

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Stage, asks, expect, is_raft_of};

scenes! {
    commands_between_databases_work_across_shards
    once_status_finds_a_write_in_either_shard
    writes_during_the_copy_reach_the_new_shard
    scripts_rename_large_values_during_the_copy
    a_pipeline_keeps_its_order_across_shards
    clients_of_a_moving_database_see_no_error
    pipelines_keep_their_order_while_a_database_leaves
    a_move_survives_a_fault_at_each_step
    a_snapshot_and_a_restart_keep_the_copy
    stored_code_stays_known_while_its_database_moves
    a_transaction_may_begin_before_its_database_moves
    a_move_and_a_merge_both_end_wherever_they_meet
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

/// The shard whose first hash slot this is.
fn shard_from(world: &World, slot: u16) -> Option<u64> {
    let replicas = (0..world.node_count()).flat_map(|node| world.status(node));
    replicas
        .filter(|replica| replica.span.has_hash_slots() && replica.span.slots().start == slot)
        .map(|replica| replica.shard.0)
        .find(|shard| world.shards().contains(shard))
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
        // The rows as the split has left them, before a sweep removes what is marked as garbage.
        self.compare(shard)?;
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

    /// Compares the replicas of a shard whose log keeps growing, and so often that they are seen at equal positions.
    fn compare_for_some_steps(&mut self, shard: u64) -> Played {
        for _ in 0..20 {
            self.compare(shard)?;
            self.pass(5)?;
        }
        Ok(())
    }

    /// Stores a script and a function `bump` that count up their key, and a script and a function `peek` that only read.
    /// Returns the digests of the scripts.
    fn store_code(&mut self) -> Result<[String; 2], Violation> {
        let library = "#!lua~name=library\n\
            redis.register_function('bump',function(keys)~return~redis.call('incr',keys[1])~end)\n\
            redis.register_function{function_name='peek',callback=function()~return~'seen'~end,flags={'no-writes'}}";
        self.check(A, &format!("function load {library}"), "library")?;
        Ok([
            self.ask(A, "script load return~redis.call('incr',KEYS[1])")?,
            self.ask(A, "script load return~'seen'")?,
        ])
    }

    /// Repeats commands, through one node after the other, until the last one's reply is no error of the cluster.
    fn insist(&mut self, commands: &str) -> Result<String, Violation> {
        for node in (0..3).cycle().take(100) {
            if self.world.connect(node).is_some() {
                let sent = self.send(node, commands);
                for _ in 0..100 {
                    if self.is_answered(sent) {
                        let reply = self.reply(sent)?;
                        if !["NOTAPPLIED", "UNKNOWN", "CLUSTERDOWN"]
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

fn once_status_finds_a_write_in_either_shard(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    stage.dedicate(3)?;
    let id = stage.ask(A, "once open")?;
    for (seq, command, reply) in [(1, "swapdb 1 2", "[OK]"), (3, "incr n", "[1]")] {
        let write = |seq| format!("select 3; multi; {command}; once {id} {seq} exec");
        let status = |seq| format!("select 3; once status {id} {seq} n");
        stage.check(A, &write(seq), reply)?;
        stage.check(B, &status(seq), &format!("[ran {reply}]"))?;
        stage.check(B, &write(seq), reply)?;
        stage.check(B, &status(seq + 1), "[never nil]")?;
        stage.check(A, &write(seq + 1), "NOTAPPLIED…")?;
    }
    // A blocking command that times out asks that shard too. Otherwise it could miss what an earlier attempt has taken,
    // as in seed 1798688851623571 of `everything`, and a later attempt could still take something.
    let pop = format!("select 3; once {id} 5 blpop jobs 0.01");
    stage.check(A, &pop, "nil")?;
    stage.check(B, "select 3; rpush jobs a", "1")?;
    stage.check(A, &pop, "nil")?;
    stage.check(B, "select 3; llen jobs", "1")?;
    stage.check(A, "select 2; dbsize", "13")?;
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
        // No key of the copy refers to this value any more, unlike to `h`, whose database was copied during the swap.
        (&format!("select 1; sadd gone {} a", long()), "2"),
        ("select 1; move gone 3", "1"),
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

/// Commits are slow, so scripts run on steps of the move that are executed in advance. A rename changes what those copy.
fn scripts_rename_large_values_during_the_copy(seed: u64) -> Played {
    const LISTS: usize = 24;
    let mut stage = stage(Setup::new(3), seed)?;
    for list in 0..LISTS {
        let fill = format!("select 1; rpush a{list} {}{}", long(), " 0".repeat(14));
        stage.check(A, &fill, "15")?;
    }
    let slow = stage.slow_commits(HOME, 12);
    stage.begin_move(1)?;
    let (mut sent, mut names) = (Vec::new(), [["a", "b"]; LISTS]);
    while shard_of(&stage.world, 1).is_none() {
        let list = sent.len() * 7 % LISTS;
        let [from, to] = names[list];
        let rename = "eval return~redis.call('rename',KEYS[1],KEYS[2]) 2";
        if let Some(previous) = sent.len().checked_sub(LISTS) {
            stage.reply(sent[previous])?;
        }
        sent.push(stage.send(B, &format!("select 1; {rename} {from}{list} {to}{list}")));
        names[list].reverse();
        stage.pass(3)?;
        assert!(sent.len() < 5_000, "the move ends under scripts");
    }
    stage.world.unfilter(slow);
    stage.end_move(1)?;
    for sent in sent {
        expect(&stage.reply(sent)?, "OK")?;
    }
    for (list, [name, _]) in names.iter().enumerate() {
        stage.check(A, &format!("select 1; llen {name}{list}"), "15")?;
    }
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

/// Each connection always has writes under way, for the database that moves and for one that stays. The requests of one
/// node are slow, so that it learns of the split while some are still in the network.
fn pipelines_keep_their_order_while_a_database_leaves(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    let library = "#!lua~name=new\nredis.register_function('f',function()~end)";
    let slow = stage.slow_commits(HOME, 8);
    let late = stage
        .world
        .filter(|passing| match (passing.from, passing.kind()) {
            (A, MessageKind::Request) => Fate::Delay(20 * MILLISECOND),
            _ => Fate::Pass,
        });
    let moves = "eval redis.call('set',KEYS[1],1)~return~redis.call('move',KEYS[1],1) 1";
    let mut clients = Vec::new();
    for (commands, replies) in [
        ("select 1; incr KEY; select 2; incr KEY".to_owned(), "1 1"),
        (format!("select 2; {moves} KEY; select 1; incr KEY"), "1 2"),
        (
            "select 1; multi; script exists 0; incr KEY; exec; incr KEY".to_owned(),
            "[[0] 1] 2",
        ),
        (
            format!("select 1; multi; function load replace {library}; incr KEY; exec"),
            "[new 1]",
        ),
    ] {
        clients.extend([A, B].map(|node| (stage.send(node, "select 1"), commands.clone(), replies)));
    }
    // A change of libraries waits for the leases of the previous leader.
    stage.check(A, &format!("function load {library}"), "new")?;
    stage.begin_move(1)?;
    let (mut rounds, mut rounds_left) = (0, 8);
    while rounds_left > 0 {
        for (nth, (sent, commands, _)) in clients.iter_mut().enumerate() {
            *sent = stage.send_more(*sent, &commands.replace(" KEY", &format!(" k{nth}.{rounds}")));
        }
        stage.pass(6)?;
        rounds += 1;
        rounds_left -= u8::from(shard_of(&stage.world, 1).is_some());
        assert!(rounds < 500, "the move ends under writes");
    }
    stage.world.unfilter(slow);
    stage.world.unfilter(late);
    stage.end_move(1)?;
    for (sent, _, expected) in clients {
        let mut replies = stage.replies(sent)?;
        replies.retain(|reply| reply != "OK" && reply != "QUEUED");
        expect(&replies.join(" "), &vec![expected; rounds].join(" "))?;
    }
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

fn a_snapshot_and_a_restart_keep_the_copy(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3).log_entries(8), seed)?;
    stage.world.transfer_leader(HOME, B)?;
    // The controller gives out no ids, so the shard cannot split yet.
    let ids = stage.slow_commits(0, 60_000);
    stage.world.crash(COORDINATOR);
    stage.begin_move(1)?;
    stage.pass(300)?;
    // The copy keeps this value as garbage. So a replica that has lost its copy cannot make an equal one.
    expect(&stage.insist("select 1; move h 2")?, "1")?;
    for length in 22..50 {
        expect(&stage.insist("select 1; rpush l 0")?, &length.to_string())?;
        stage.pass(20)?;
    }
    stage.world.start_all();
    stage.pass(1_000)?;
    stage.compare_for_some_steps(HOME)?;
    stage.world.crash(COORDINATOR);
    stage.world.start_all();
    stage.compare_for_some_steps(HOME)?;
    assert_eq!(shard_of(&stage.world, 1), None);
    stage.world.unfilter(ids);
    let shard = stage.end_move(1)?;
    stage.world.await_equal(shard, 20 * SECOND)?;
    stage.world.transfer_leader(shard, COORDINATOR)?;
    stage.check(A, "select 1; llen l", "49")?;
    stage.end()
}

/// Calls are sent so often that some were made for the shard of slot 0, and have to go to the new one. At the second move
/// the nodes of each version expect that a script may need the coordinator.
fn stored_code_stays_known_while_its_database_moves(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    let [bump, peek] = stage.store_code()?;
    for database in [1, 2] {
        let slow = stage.slow_commits(HOME, 8);
        let late = stage.world.filter(|passing| match passing.to {
            A if is_raft_of(passing, HOME) => Fate::Delay(20 * MILLISECOND),
            _ => Fate::Pass,
        });
        stage.begin_move(database)?;
        let (mut sent, mut rounds_left) = (Vec::new(), 2);
        while rounds_left > 0 {
            let nth = sent.len();
            let pipeline = |key: char| {
                format!(
                    "evalsha {bump} 1 {key}{nth}; incr {key}{nth}; fcall bump 1 {key}{nth}; getdel {key}{nth}"
                )
            };
            for (node, commands, replies) in [
                (A, pipeline('a'), "1 2 3 3"),
                (B, pipeline('b'), "1 2 3 3"),
                (A, format!("multi; {}; exec", pipeline('c')), "[1 2 3 3]"),
                (A, format!("evalsha_ro {peek} 0"), "seen"),
                (A, "fcall_ro peek 0".to_owned(), "seen"),
            ] {
                let commands = format!("select {database}; {commands}");
                sent.push((stage.send(node, &commands), replies));
            }
            stage.pass(8)?;
            rounds_left -= u8::from(shard_of(&stage.world, database).is_some());
            assert!(nth < 1_000, "the move ends under calls");
        }
        stage.world.unfilter(slow);
        stage.world.unfilter(late);
        stage.end_move(database)?;
        for (sent, expected) in sent {
            let mut replies = stage.replies(sent)?;
            replies.retain(|reply| reply != "OK" && reply != "QUEUED");
            expect(&replies.join(" "), expected)?;
        }
    }
    stage.end()
}

/// These commands are queued for the shard of slot 0, and EXEC sends them to the new one.
fn a_transaction_may_begin_before_its_database_moves(seed: u64) -> Played {
    let mut stage = stage(Setup::new(3), seed)?;
    let seven = stage.ask(A, "script load return~7")?;
    stage.check(A, "script flush", "OK")?;
    let [bump, _] = stage.store_code()?;
    let mut open = Vec::new();
    for (commands, reply) in [
        (format!("evalsha {bump} 1 n; fcall bump 1 n"), "[1 2]"),
        (format!("evalsha {:040} 0", 0), "[NOSCRIPT…"),
        ("fcall missing 0".to_owned(), "[ERR Function not found…"),
        // The dedicated shard would acknowledge the script, and store it nowhere.
        (
            format!("script load return~7; evalsha {bump} 1 n"),
            &format!("[{seven} 3]"),
        ),
        (format!("script exists {seven}; get n"), "[[1] 3]"),
        (
            "set m 1; eval return~redis.call('move','m',2) 0".to_owned(),
            "[OK 1]",
        ),
    ] {
        let sent = stage.send(open.len() % 3, &format!("select 1; multi; {commands}"));
        stage.reply(sent)?;
        open.push((sent, reply.to_owned()));
    }
    stage.dedicate(1)?;
    for (sent, reply) in open {
        let sent = stage.send_more(sent, "exec");
        expect(&stage.reply(sent)?, &reply)?;
    }
    stage.check(A, "select 1; get n", "3")?;
    stage.check(B, &format!("select 2; evalsha {seven} 0"), "7")?;
    stage.end()
}

/// One move for each tick at which an operator may order a merge of the shard of slot 0: from before the move is asked for
/// until it has ended. A client appends to the database all the time.
fn a_move_and_a_merge_both_end_wherever_they_meet(seed: u64) -> Played {
    const BORDER: u16 = 100;
    const TICK_MS: u64 = 20;
    const MOVE_TICK: u16 = 3;
    let mut stage = Stage::of(Setup::new(3).work_rows(2), seed)?;
    let mut merges_during_a_move = 0;
    for database in 1..=15 {
        // Elements of this length have a row each, so the move takes many steps.
        let elements = format!(" {:0201}", 0).repeat(30);
        let fill = format!("select {database}; rpush l {}{elements}", long());
        stage.check(A, &fill, "31")?;
        let left = shard_from(&stage.world, 0).unwrap();
        stage.ask(A, &format!("quorate split {left} {BORDER}"))?;
        stage
            .world
            .wait_until("the shard is split", 5 * SECOND, |world| {
                shard_from(world, BORDER).is_some()
            })?;
        let right = ShardId(shard_from(&stage.world, BORDER).unwrap());
        stage.pass(100)?;

        let mut pushes = stage.send(B, &format!("select {database}"));
        let (merge_tick, mut length) = (u16::from(database) - 1, 31);
        let (mut is_merge_last, mut is_move_last) = (false, false);
        for tick in 0.. {
            let is_merged = !stage.world.shards().contains(&left);
            let is_moved = shard_of(&stage.world, database).is_some();
            is_merge_last |= is_moved && tick <= merge_tick;
            is_move_last |= is_merged && !is_moved;
            if is_merged && is_moved {
                break;
            }
            if tick == MOVE_TICK {
                stage.send(A, &format!("quorate split database {database}"));
            }
            // The order is repeated, because it is refused while the split is in the log.
            if tick >= merge_tick && !is_merged {
                let is_automatic = false;
                stage.world.wish(A, left, Manage::Merge { right, is_automatic });
            }
            (pushes, length) = (stage.send_more(pushes, "rpush l 1"), length + 1);
            stage.pass(TICK_MS)?;
            assert!(
                tick < 500,
                "the move of database {database} and the merge both end"
            );
        }
        merges_during_a_move += u8::from(is_move_last && merge_tick > MOVE_TICK);

        stage.end_move(database)?;
        let lengths = Vec::from_iter((32..=length).map(|length: u32| length.to_string()));
        expect(&stage.replies(pushes)?[1..].join(" "), &lengths.join(" "))?;
        stage.check(A, &format!("select {database}; llen l"), &length.to_string())?;
        stage.compare(shard_from(&stage.world, 0).unwrap())?;
        if is_merge_last {
            assert!(merges_during_a_move > 0, "a merged shard has gone on with a move");
            return stage.end();
        }
    }
    panic!("no move has ended before its merge was ordered")
}
