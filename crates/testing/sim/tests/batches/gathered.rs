//! Scripted tests of gathered pipelines, which keep the order of their commands but are no transactions (Q6).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions. A pipeline is *gathered* if several of its commands (*steps*) travel
//! in one request. Codes such as Q6 name rules in `docs/internals/rules.md`.

use quorate_sim::script::MessageKind;

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Stage, expect, is_raft_of};

scenes! {
    each_step_has_its_own_reply_and_rollback
    steps_before_a_lost_shard_keep_their_results
    a_step_that_leaves_its_shard_keeps_its_place
    long_replies_end_a_pipeline_and_the_rest_follows
    a_pipeline_whose_answer_is_lost_runs_once
    a_step_under_once_runs_once
    a_step_under_once_sees_the_earlier_steps
    reads_see_no_later_write_of_their_pipeline
    the_empty_key_is_used_in_its_own_shard
    an_unsorted_set_is_sorted_only_for_a_script
}

fn incr(key: &str) -> String {
    format!("eval return~redis.call('incr',KEYS[1]) 1 {key}")
}

/// The replies to a pipeline, each cut after its first word.
fn ask_all(stage: &mut Stage, node: usize, commands: &[&str]) -> Result<String, quorate_sim::Violation> {
    let sent = stage.send(node, &commands.join("; "));
    let replies = stage.replies(sent)?;
    let words = replies.iter().filter_map(|reply| reply.split(' ').next());
    Ok(Vec::from_iter(words).join(" "))
}

/// A cluster whose nodes know the text of [`incr`], which would otherwise be sent by itself.
fn stage(seed: u64) -> Result<Stage, quorate_sim::Violation> {
    let mut stage = Stage::new(seed)?;
    for node in 0..stage.world.node_count() {
        stage.ask(node, &incr("known"))?;
    }
    Ok(stage)
}

fn each_step_has_its_own_reply_and_rollback(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let looping = "eval if~ARGV[1]~then~redis.call('incr',KEYS[1])~while~true~do~end~end 1";
    stage.check(A, &format!("{looping} a"), "nil")?;
    for (b, expected) in [
        ("b", "1 1 WRONGTYPE CUTOFF 1 string 2 2"),
        ("{a}b", "3 1 WRONGTYPE CUTOFF 1 string 4 2"),
    ] {
        let (wrong, aborted) = (format!("lpush {b} 1"), format!("{looping} {b} loop"));
        let (get, kind) = (format!("get {b}"), format!("type {b}"));
        let pipeline = [
            &incr("a"),
            &incr(b),
            &wrong,
            &aborted,
            &get,
            &kind,
            &incr("a"),
            &incr(b),
        ];
        expect(&ask_all(&mut stage, A, &pipeline.map(String::as_str))?, expected)?;
    }
    stage.end()
}

fn steps_before_a_lost_shard_keep_their_results(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let majority = stage.detain(|passing| is_raft_of(passing, SHARD_B));
    stage.pass(4000)?;
    let pipeline = [incr("a"), incr("c"), incr("a"), incr("b"), incr("c")];
    let replies = ask_all(&mut stage, A, &pipeline.each_ref().map(String::as_str))?;
    expect(&replies, "1 1 2 NOTAPPLIED NOTAPPLIED")?;
    stage.lose(majority);
    stage.pass(2000)?;
    stage.check(A, "mget a b c", "[2 nil 1]")?;
    stage.end()
}

fn a_step_that_leaves_its_shard_keeps_its_place(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let copy = "eval if~ARGV[1]~then~return~redis.call('append',ARGV[1],redis.call('get',KEYS[1]))~end 1 a";
    stage.check(B, copy, "nil")?;
    let (step, leaving) = (incr("a"), format!("{copy} b"));
    let replies = ask_all(&mut stage, B, &[&step, &step, &leaving, &step, &leaving, &step])?;
    expect(&replies, "1 2 1 3 2 4")?;
    stage.check(B, "get b", "23")?;
    stage.end()
}

fn long_replies_end_a_pipeline_and_the_rest_follows(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    stage.check(A, "setrange b 1200000 x; setrange f 600000 x", "600001")?;
    let step = incr("a");
    let sent = stage.send(
        A,
        &[&step, "get b", &step, "get f", &step, "get f", &step, &step].join("; "),
    );
    let shown = |reply: &String| {
        if reply.len() > 9 {
            reply.len().to_string()
        } else {
            reply.clone()
        }
    };
    let replies = Vec::from_iter(stage.replies(sent)?.iter().map(shown));
    expect(&replies.join(" "), "1 1200001 2 600001 3 600001 4 5")?;
    stage.end()
}

fn a_pipeline_whose_answer_is_lost_runs_once(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    for (keys, leader, expected) in [(["a", "b"], COORDINATOR, "1 1 2 2"), (["f", "f"], B, "1 2 3 4")] {
        let answers = stage.detain(move |passing| {
            (passing.from, passing.to, passing.kind()) == (leader, A, MessageKind::Response)
        });
        let sent = stage.send(
            A,
            &[keys, keys]
                .concat()
                .into_iter()
                .map(incr)
                .collect::<Vec<_>>()
                .join("; "),
        );
        stage.reach(&answers)?;
        stage.lose(answers);
        stage.world.cut(A, leader);
        stage.world.heal(A, leader);
        expect(&stage.replies(sent)?.join(" "), expected)?;
        stage.pass(500)?;
        stage.place_leaders()?;
    }
    stage.check(A, "mget a b f", "[2 2 4]")?;
    stage.end()
}

fn a_step_under_once_runs_once(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let id = stage.ask(A, "once open")?;
    let commands = [incr("a"), incr("b"), "incr c".into(), incr("a"), incr("b")];
    let steps = Vec::from_iter(
        commands
            .iter()
            .zip(1..)
            .map(|(command, seq)| format!("once {id} {seq} {command}")),
    );
    let steps = Vec::from_iter(steps.iter().map(String::as_str));
    let batches = |stage: &Stage| {
        stage
            .world
            .counters(COORDINATOR)
            .map(|counters| counters.batch_transactions)
    };
    let before = batches(&stage);
    expect(&ask_all(&mut stage, A, &steps[..4])?, "1 1 1 2")?;
    stage.pass(100)?;
    assert!(batches(&stage) > before, "they were gathered");
    // A retry may be grouped in another way.
    expect(&ask_all(&mut stage, B, &steps[1..])?, "1 1 2 2")?;
    stage.check(COORDINATOR, steps[2], "1")?;
    stage.check(A, "mget a b c", "[2 2 1]")?;
    stage.end()
}

fn a_step_under_once_sees_the_earlier_steps(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let id = stage.ask(A, "once open")?;
    for (steps, replies) in [
        ([("1", "a"), ("2", "b"), ("1", "a"), ("2", "b")], "1 1 1 1"),
        // Another command under a number that is taken.
        ([("3", "a"), ("4", "b"), ("5", "a"), ("4", "{b}2")], "2 2 3 ERR"),
        // A number that is acknowledged.
        (
            [("7", "a"), ("8 ack 7", "b"), ("9", "a"), ("6", "b")],
            "4 3 5 UNKNOWN",
        ),
    ] {
        let steps = steps.map(|(number, key)| format!("once {id} {number} {}", incr(key)));
        expect(
            &ask_all(&mut stage, A, &steps.each_ref().map(String::as_str))?,
            replies,
        )?;
    }
    stage.check(A, "mget a b {b}2", "[5 3 nil]")?;
    stage.end()
}

fn reads_see_no_later_write_of_their_pipeline(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    for node in 0..stage.world.node_count() {
        let pairs = vec![format!("get n{node}; incr n{node}"); 200].join("; ");
        let sent = stage.send(node, &format!("select 1; set n{node} 0; {pairs}"));
        let expected = Vec::from_iter((0..200).map(|count| format!("{count} {}", count + 1)));
        expect(&stage.replies(sent)?[2..].join(" "), &expected.join(" "))?;
    }
    stage.end()
}

/// The other keys are in two slots of another shard, which could run the pipeline by itself.
fn the_empty_key_is_used_in_its_own_shard(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    stage.check(A, "set  old", "OK")?;
    let (first, last) = (incr("a"), incr("e"));
    expect(
        &ask_all(&mut stage, A, &[&first, "get ", &last, &first])?,
        "1 old 1 2",
    )?;
    expect(
        &ask_all(&mut stage, A, &[&first, "get ", "set  new", &last])?,
        "3 old OK 2",
    )?;
    stage.check(B, "get ", "new")?;
    stage.check(B, "dbsize", "4")?;
    stage.end()
}

/// A step runs in the same place as a script, but is none.
fn an_unsorted_set_is_sorted_only_for_a_script(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let script = "eval return~redis.call('sort',KEYS[1],'by','nosort') 1 s";
    stage.check(A, &format!("sadd s pear apple fig; {script}"), "[apple fig pear]")?;
    let sent = stage.send(A, &format!("{script}; sort s by nosort; {script}"));
    expect(
        &stage.replies(sent)?.join(" "),
        "[apple fig pear] [pear apple fig] [apple fig pear]",
    )?;
    stage.end()
}
