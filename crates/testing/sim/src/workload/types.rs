//! Generates the simulated clients' commands on large collections, including commands that the checker's model does not
//! cover. The replies are not checked. Instead, the simulator compares the resulting data between replicas, and checks
//! its structure.

use bytes::Bytes;
use quorate_proto::{Op, Run};

use crate::rng::Rng;

/// Elements of a command that makes a collection large.
const MANY: u64 = 200;
/// More elements than one garbage collection entry removes.
const BEYOND_A_SWEEP: usize = 1100;

/// A write on this key, or a transaction of several on it and on a neighbour in its slot.
pub(super) fn write(rng: &mut Rng, key: &Bytes) -> Op {
    let neighbour = Bytes::from([b"{", &key[..], b"}'"].concat());
    let count = if rng.one_in(3) { rng.range(2, 4) } else { 1 };
    let mut commands: Vec<_> = (0..count).map(|_| command(rng, key, &neighbour)).collect();
    if rng.one_in(150) {
        // It is deleted at once, or it would be in every digest and snapshot.
        let delete = vec!["del".into(), key.clone()];
        let push = [
            vec!["rpush".into(), key.clone()],
            vec![Bytes::new(); BEYOND_A_SWEEP],
        ]
        .concat();
        commands.extend([delete.clone(), push, delete]);
    }
    Op::Run(
        Run {
            keys: vec![key.clone(), neighbour],
            is_transaction: commands.len() > 1,
            commands,
            // A WATCH with a made-up mark instead of one that the shard gave out.
            watched: if rng.one_in(20) {
                vec![(key.clone(), 0)]
            } else {
                Vec::new()
            },
            seed: rng.next_u64(),
        }
        .into(),
    )
}

fn command(rng: &mut Rng, key: &Bytes, neighbour: &Bytes) -> Vec<Bytes> {
    let name = if rng.one_in(4) { neighbour } else { key }.clone();
    let other = if name == *key { neighbour } else { key }.clone();
    let element = |rng: &mut Rng| Bytes::from(rng.range_log(1, 2 * MANY).to_string());
    let elements = |rng: &mut Rng| -> Vec<Bytes> {
        let count = if rng.one_in(8) { MANY } else { rng.range(1, 4) };
        let first = rng.range_log(1, MANY);
        (first..first + count)
            .map(|number| number.to_string().into())
            .collect()
    };
    let word = |word: &'static str| Bytes::from_static(word.as_bytes());
    let with = |command: &'static str, arguments: Vec<Bytes>| {
        [vec![word(command), name.clone()], arguments].concat()
    };
    let scored = |elements: Vec<Bytes>| {
        elements
            .into_iter()
            .flat_map(|element| [element.clone(), element])
            .collect()
    };
    match rng.below(23) {
        0..=1 => with("hset", scored(elements(rng))),
        2 => with("hdel", elements(rng)),
        3..=4 => with("rpush", elements(rng)),
        5 => with("lpop", vec![element(rng)]),
        6 => with("linsert", vec![word("before"), element(rng), element(rng)]),
        7 => with("lrem", vec![word("0"), element(rng)]),
        8..=9 => with("sadd", elements(rng)),
        10 => with("spop", vec![element(rng)]),
        11 => with("srem", elements(rng)),
        12..=13 => with("zadd", scored(elements(rng))),
        14 => with("zpopmin", vec![element(rng)]),
        15 => with("zremrangebyscore", vec![element(rng), element(rng)]),
        16 => with("rename", vec![other]),
        17 => with("copy", vec![other, word("replace")]),
        18 => with("pexpire", vec![element(rng)]),
        19 => with("bf.madd", elements(rng)),
        20 => with("json.set", vec![word("$"), json_array(rng)]),
        21 if rng.one_in(2) => with("json.arrinsert", vec![word("$"), word("-1"), json_array(rng)]),
        21 => with("json.arrpop", vec![word("$"), element(rng)]),
        _ => with("del", Vec::new()),
    }
}

/// An array that is sometimes long enough to be stored in several chunks.
fn json_array(rng: &mut Rng) -> Bytes {
    let texts = [(); 3].map(|()| "j".repeat(rng.range_log(1, 12_000) as usize));
    format!("{texts:?}").into()
}
