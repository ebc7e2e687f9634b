//! Scripted tests of forwarded writes that share a log entry (rule S8 in docs/internals/rules.md).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions. In an expected reply, `|` separates alternatives.

use quorate_model_redis::slot_of;
use quorate_proto::{Publication, Topic, TopicKind};
use quorate_sim::script::{MILLISECOND, MessageKind};
use quorate_sim::{SECOND, Setup, Violation};

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Sent, Stage, expect};

scenes! {
    the_writes_that_nodes_forward_together_share_an_entry
    a_batch_that_is_retried_after_a_split_runs_each_write_once
    all_messages_of_a_shared_entry_arrive_in_order
}

/// Sends pipelines through these nodes so that they reach the leader of [`SHARD_B`] in one turn, and checks that they
/// get one entry.
fn send_together(stage: &mut Stage, pipelines: &[(usize, &str)]) -> Result<Vec<Sent>, Violation> {
    let entries = |stage: &Stage| stage.world.log_terms(B, SHARD_B).len();
    let before = entries(stage);
    stage.world.pause(B, 20 * MILLISECOND);
    let sent = Vec::from_iter(
        pipelines
            .iter()
            .map(|(node, commands)| stage.send(*node, commands)),
    );
    stage.pass(40)?;
    expect(&format!("{} entries", entries(stage) - before), "1 entries")?;
    Ok(sent)
}

/// The nodes have one worker. Several may read the two connections, and hand the writes over in different turns.
fn the_writes_that_nodes_forward_together_share_an_entry(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed | 1)?;
    let pipelines = [
        (A, "incr b; hset {b}h x 1 y 2; incr {b}h; incr b"),
        (COORDINATOR, "set f 5 ex 100; incrby f 2"),
    ];
    let sent = send_together(&mut stage, &pipelines)?;
    for (seen, wanted) in stage.replies(sent[0])?.iter().zip(["1", "2", "WRONGTYPE…", "2"]) {
        expect(seen.trim_start_matches('-'), wanted)?;
    }
    expect(&stage.replies(sent[1])?.join(" "), "OK 7")?;
    stage.check(A, "ttl f", "100 | 99")?;
    stage.end()
}

/// The answers are lost, and the split gives `b` to a new shard while `f` stays.
fn a_batch_that_is_retried_after_a_split_runs_each_write_once(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let answers = stage
        .detain(|passing| (passing.from, passing.to) == (B, A) && passing.kind() == MessageKind::Response);
    let sent = send_together(
        &mut stage,
        &[(A, "incr f; incr b; incrby f 10; incrby b 20; incr {b}alone")],
    )?;
    let shards = stage.world.shards().len();
    stage.world.split(B, SHARD_B, slot_of(b"b"), 3);
    stage
        .world
        .wait_until("a shard is split", SECOND, |world| world.shards().len() > shards)?;
    assert!(!stage.is_answered(sent[0]) && !stage.lose(answers).is_empty());
    stage.world.cut(A, B);
    stage.pass(150)?;
    stage.world.heal(A, B);
    expect(&stage.replies(sent[0])?.join(" "), "1 1 11 21 1")?;
    let values = stage.send(A, "get f; get b; get {b}alone");
    expect(&stage.replies(values)?.join(" "), "11 21 1")?;
    stage.end()
}

fn all_messages_of_a_shared_entry_arrive_in_order(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let topic = Topic {
        kind: TopicKind::Pattern,
        name: "*".into(),
    };
    stage.world.subscribe(COORDINATOR, topic, 1);
    stage.pass(300)?;
    let sent = send_together(
        &mut stage,
        &[(A, "publish news 1; publish news 2; publish news 3")],
    )?;
    expect(&stage.replies(sent[0])?.join(" "), "1 1 1")?;
    let published = stage.world.delivered(COORDINATOR).iter();
    let messages =
        published
            .flat_map(|entry| &entry.publications)
            .filter_map(|publication| match publication {
                Publication::Message { payload, .. } => Some(String::from_utf8_lossy(payload)),
                _ => None,
            });
    expect(&Vec::from_iter(messages).join(" "), "1 2 3")?;
    stage.end()
}
