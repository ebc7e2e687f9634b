//! Counts the round trips between nodes that pipelines take, through each node.
//!
//! `Stage` is a simulated cluster.

use super::Played;
use super::stage::{Stage, expect};

scenes! {
    a_write_takes_a_trip_to_its_leader_and_one_to_a_quorum
    a_pipeline_of_a_hundred_takes_a_few_trips
    new_scripts_of_a_pipeline_are_stored_together
    a_script_is_not_stored_ahead_of_a_command_that_would_notice
}

/// `@` stands for a key that differs in each repetition.
const PIPELINES: [&str; 11] = [
    "set @ 1",
    "hset h@ f 1; expire h@ 999",
    "set @ 1; lpush l@ 1",
    "eval return~redis.call('incr',KEYS[1]) 1 @",
    "eval return~redis.call('incr',KEYS[1]) 1 {one}@",
    "eval_ro return~redis.call('get',KEYS[1]) 1 @",
    "multi; incr @; expire @ 999; exec",
    "multi; incr @; incr n@; exec",
    "sadd s@ 1; lpush l@ 1",
    "set @ 1; publish news @",
    "get @; set n@ 1",
];

const TRIPS_MAX: u64 = 8;

fn a_write_takes_a_trip_to_its_leader_and_one_to_a_quorum(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    for (node, trips) in ["1", "2", "2"].into_iter().enumerate() {
        let ((), taken) = stage.count_trips(|stage| stage.check(node, "set a 1", "OK"))?;
        expect(&taken.to_string(), trips)?;
    }
    stage.end()
}

fn a_pipeline_of_a_hundred_takes_a_few_trips(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    for (node, database) in [0, 1, 2].into_iter().flat_map(|node| [(node, 0), (node, 1)]) {
        let mut connection = stage.send(node, &format!("select {database}"));
        for (nth, unit) in PIPELINES.into_iter().enumerate() {
            let pipeline = |count: usize| {
                let units = (0..count).map(|key| unit.replace('@', &format!("{nth}:{key}")));
                Vec::from_iter(units).join("; ")
            };
            // The node learns the script's text, and the connection that its replies are short.
            connection = stage.send_more(connection, &pipeline(10));
            stage.reply(connection)?;
            let (replies, trips) = stage.count_trips(|stage| {
                connection = stage.send_more(connection, &pipeline(100));
                stage.replies(connection)
            })?;
            let failure = replies
                .iter()
                .find(|reply| reply.contains(' ') && !reply.starts_with('['));
            expect(failure.map_or("none", String::as_str), "none")?;
            let said = |trips| {
                format!("100 times {unit}, in database {database} through node {node}: {trips} trips")
            };
            expect(&said(trips), &said(trips.min(TRIPS_MAX)))?;
        }
    }
    stage.end()
}

/// The digest of `return 1`.
const DIGEST: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

fn new_scripts_of_a_pipeline_are_stored_together(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let connection = stage.send(1, &["get a"; 10].join("; "));
    stage.reply(connection)?;
    let calls = Vec::from_iter((0..100).map(|number| format!("eval return~{number} 1 k{number}")));
    let (replies, trips) = stage.count_trips(|stage| {
        let sent = stage.send_more(connection, &calls.join("; "));
        stage.replies(sent)
    })?;
    for (number, reply) in replies[10..].iter().enumerate() {
        expect(reply, &number.to_string())?;
    }
    // A read and a write of the scripts' shard come first.
    expect(&trips.to_string(), &trips.min(3 + TRIPS_MAX).to_string())?;
    stage.check(2, &format!("evalsha {DIGEST} 1 a"), "1")?;
    stage.end()
}

fn a_script_is_not_stored_ahead_of_a_command_that_would_notice(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let sent = stage.send(
        1,
        &format!("eval return~2 1 a; eval ( 1 a; evalsha {DIGEST} 1 a; eval return~1 1 a"),
    );
    for (reply, wanted) in stage.replies(sent)?.iter().zip(["2", "ERR", "NOSCRIPT", "1"]) {
        expect(reply.split(' ').next().unwrap(), wanted)?;
    }
    stage.end()
}
