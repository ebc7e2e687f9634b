//! Scripted tests of how a connection's later commands, which must keep their order, fare when an earlier one waits
//! or fails (O8, Q7).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions. In an expected reply, `|` separates alternatives. Codes such as O8
//! name rules in `docs/internals/rules.md`.

use quorate_proto::Manage;
use quorate_sim::script::MessageKind;
use quorate_sim::{SECOND, Violation};

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_A, SHARD_B, Sent, Stage, expect, is_raft_of};

scenes! {
    commands_for_other_shards_go_on_beside_a_key_that_stays_locked
    plain_commands_go_on_without_the_coordinator
    a_long_read_is_no_step_of_a_gathered_pipeline
    a_lasting_outage_of_other_stores_fails_commands_at_once
    a_split_of_the_former_leader_refuses_no_command
    a_read_of_an_expired_key_waits_for_a_long_script
    a_blocking_pop_follows_a_write_of_its_connection
    pipelined_reads_go_on_while_writes_stall
}

/// The slot of the key `f`. That of `b` is a little higher, in the same shard.
const SLOT_F: u16 = 3168;

/// The replies that a connection has after at most `seconds`.
fn replies_within(stage: &mut Stage, sent: Sent, seconds: u64) -> Result<Vec<String>, Violation> {
    let began = stage.world.now_us();
    while !stage.is_answered(sent) && stage.world.now_us() < began + seconds * SECOND {
        stage.pass(10)?;
    }
    Ok(stage.world.replies(sent.0))
}

fn commands_for_other_shards_go_on_beside_a_key_that_stays_locked(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let finish = stage.leave_prepared("mset a 1 b 1", "OK")?;
    let sent = stage.send(A, &["incr b; incr c"; 40].join("; "));
    let replies = replies_within(&mut stage, sent, 20)?;
    expect(&replies.len().to_string(), "80")?;
    stage.deliver(finish);
    stage.end()
}

fn plain_commands_go_on_without_the_coordinator(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let decider = stage.decider;
    let majority = stage.detain(move |passing| is_raft_of(passing, decider));
    stage.pass(4000)?;
    stage.check(A, "mget a b", "[nil nil]")?;
    stage.check(A, "incr c; mget a b", "[nil nil]")?;
    stage.check(A, "incr c; mget b f; mget b f", "[nil nil]")?;
    stage.check(A, &["incr a; incr b"; 40].join("; "), "40")?;
    stage.lose(majority);
    stage.end()
}

fn a_long_read_is_no_step_of_a_gathered_pipeline(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let members = Vec::from_iter((0..30_000).map(|member| format!("member-{member}")));
    for chunk in members.chunks(3_000) {
        stage.check(B, &format!("sadd f {}", chunk.join(" ")), "3000")?;
    }
    for (before, after) in [
        ("incr b; get b; incr b", "incr b"),
        ("get a", &["get a; get b"; 20].join("; ")[..]),
    ] {
        let connection = stage.send(A, &["incr unused"; 40].join("; "));
        stage.reply(connection)?;
        let sent = stage.send_more(connection, &format!("{before}; sintercard 1 f; {after}"));
        let alone = stage.detain(|passing| format!("{:?}", passing.message).contains("Read(Run("));
        stage.reach(&alone)?;
        stage.deliver(alone);
        expect(
            &stage.replies(sent)?.contains(&"30000".into()).to_string(),
            "true",
        )?;
    }
    stage.end()
}

fn a_lasting_outage_of_other_stores_fails_commands_at_once(seed: u64) -> Played {
    let mut setup = quorate_sim::Setup::new(3)
        .shards(3)
        .replicas(1)
        .seed(seed)
        .ticks(50, 2, 10);
    setup.plan.transactions.get_or_insert_default();
    let mut stage = Stage {
        world: setup.start(),
        decider: 0,
    };
    stage.pass(5000)?;
    stage.check(A, "mset a 1 b 1 c 1", "OK")?;
    let store = stage.world.first_worker(A).unwrap();
    let (routes, coordinator) = (store.routes(), store.unsplittable_routes()[0].leader);
    // The keys are in the order of their shards. The lost node is neither the client's nor the coordinator's.
    let node_of = |at: usize| routes[at].leader.unwrap().0 as usize - 1;
    let lost = (0..3)
        .find(|at| node_of(*at) != A && routes[*at].leader != coordinator)
        .unwrap();
    let (keys, live) = (["b", "c", "a"], (lost + 1) % 3);
    let (dead, live) = (keys[lost], keys[live]);
    stage.world.crash(node_of(lost));
    let pipeline = vec![format!("incr {live}; incr {dead}"); 4].join("; ");
    // Each worker learns of the outage by itself, so the connection stays the same.
    let first = stage.send(A, &pipeline);
    expect(&stage.reply(first)?, "NOTAPPLIED…")?;
    stage.pass(3000)?;
    let again = stage.send_more(first, &pipeline);
    let replies = replies_within(&mut stage, again, 1)?;
    expect(
        &format!("{} {:?}", replies.len(), replies.get(14)),
        "16 Some(\"9\")",
    )?;
    stage.end()
}

fn a_split_of_the_former_leader_refuses_no_command(seed: u64) -> Played {
    for (node, delay_ms) in [(A, 10), (COORDINATOR, 10), (A, 25), (COORDINATOR, 25)] {
        let mut stage = Stage::new(seed)?;
        stage.slow_commits(SHARD_B, 30);
        let split = Manage::Split {
            slot: Some(SLOT_F + 1),
            ids: None,
        };
        let last = |stage: &Stage| stage.world.log_terms(A, SHARD_B).len();
        let before = last(&stage);
        stage.world.wish(B, SHARD_B, split);
        while last(&stage) == before {
            assert!(stage.world.now_us() < 30 * SECOND, "the split is proposed");
            stage.pass(1)?;
        }
        stage.world.ask_transfer(SHARD_B, A);
        let mut sent = stage.send(node, "ping");
        for _ in 0..30 {
            sent = stage.send_more(sent, "incr b; incr f");
            stage.pass(delay_ms)?;
        }
        let expected = (1..=30).fold("PONG".to_owned(), |text, value| format!("{text} {value} {value}"));
        expect(&stage.replies(sent)?.join(" "), &expected)?;
        stage.end()?;
    }
    Ok(())
}

fn a_read_of_an_expired_key_waits_for_a_long_script(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.world.set_clocks_right();
    stage.check(B, "set b old px 50", "OK")?;
    stage.world.set_round_us(4 * SECOND);
    let script = stage.send(B, "eval return~redis.call('incr',KEYS[1]) 1 f");
    stage.pass(100)?;
    let sent = stage.send(B, "get b");
    expect(&replies_within(&mut stage, sent, 20)?.join(" "), "nil")?;
    expect(&stage.reply(script)?, "1")?;
    stage.world.set_round_us(1000);
    stage.end()
}

fn a_blocking_pop_follows_a_write_of_its_connection(seed: u64) -> Played {
    for pop in [
        "blpop b 0",
        "blpop b c 0",
        "blpop b f 0",
        "blmove b f left left 0",
    ] {
        let mut stage = Stage::new(seed)?;
        stage.check(B, "rpush b 1", "1")?;
        let commits = stage
            .detain(|passing| passing.kind() == MessageKind::AppendResponse && is_raft_of(passing, SHARD_A));
        let sent = stage.send(COORDINATOR, &format!("set a 1; {pop}"));
        stage.pass(40)?;
        stage.check(B, "llen b", "1")?;
        stage.deliver(commits);
        expect(&stage.reply(sent)?, "[b 1] | 1")?;
        stage.end()?;
    }
    Ok(())
}

fn pipelined_reads_go_on_while_writes_stall(seed: u64) -> Played {
    let mut stage = Stage::steady(quorate_sim::Setup::new(3), seed)?;
    stage.world.stall_disk(A, 3 * SECOND);
    stage.world.stall_disk(COORDINATOR, 3 * SECOND);
    let write = stage.send(B, "set b 1");
    stage.pass(20)?;
    let reads = [(B, "get b"), (B, "get b; get f"), (A, "get f; get b")];
    let reads = reads.map(|(node, commands)| stage.send(node, commands));
    stage.pass(1000)?;
    let answered = reads.map(|sent| stage.is_answered(sent));
    expect(
        &format!("{} {answered:?}", stage.is_answered(write)),
        "false [true, true, true]",
    )?;
    stage.end()
}
