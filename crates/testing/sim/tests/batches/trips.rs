//! Counts the round trips between nodes that pipelines take, through each node.

use super::Played;
use super::stage::{Stage, expect};

scenes! {
    a_write_takes_a_trip_to_its_leader_and_one_to_a_quorum
    a_pipeline_of_a_hundred_takes_a_few_trips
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
