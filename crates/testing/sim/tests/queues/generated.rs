//! Tests that replicas stay equal under generated Lua scripts, which use randomness, time, expiry and large collections
//! of all types.

use quorate_random::Rng;
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Setup, Violation};

use super::scene::Scene;

const BATCH: u64 = 50;
/// The number of scripts that one cluster runs.
const SCRIPTS: u64 = 1_000;

/// `K` stands for a key that mostly has the right type, `O` for any key, `V` for a value and `N` for a number.
const COMMANDS: [(&str, &[&str]); 7] = [
    (
        "n",
        &[
            "set K V",
            "set K N px N",
            "incrby K N",
            "append K V",
            "getdel K",
            "incrbyfloat K 0.1",
        ],
    ),
    (
        "l",
        &[
            "rpush K V V",
            "lpush K V",
            "lpop K",
            "ltrim K 0 N",
            "lrem K 0 V",
            "lmove K O left right",
        ],
    ),
    (
        "s",
        &[
            "sadd K V V",
            "spop K",
            "srandmember K",
            "srem K V",
            "sunionstore O K",
            "smembers K",
        ],
    ),
    (
        "h",
        &[
            "hset K V V",
            "hdel K V",
            "hincrby K N N",
            "hrandfield K",
            "hgetall K",
        ],
    ),
    (
        "z",
        &[
            "zadd K N V",
            "zincrby K N V",
            "zpopmin K",
            "zremrangebyscore K 0 N",
            "zrange K 0 -1",
        ],
    ),
    (
        "x",
        &[
            "xadd K maxlen N * V V",
            "xgroup create K g 0 mkstream",
            "xreadgroup group g V count 2 streams K >",
            "xautoclaim K g V 0 0",
            "xgroup delconsumer K g V",
        ],
    ),
    (
        "n",
        &[
            "del O",
            "rename O O",
            "copy O O replace",
            "pexpire O N",
            "persist O",
            "pttl O",
            "publish news V",
        ],
    ),
];

fn command(rng: &mut Rng) -> String {
    let (kind, lines) = *rng.pick(&COMMANDS);
    let line = *rng.pick(lines);
    let word = |word| match word {
        "K" => format!("'{{t}}{kind}{}'", rng.below(2)),
        "O" => format!("'{{t}}{}{}'", rng.pick(&COMMANDS).0, rng.below(2)),
        "N" if rng.one_in(2) => "math.random(100)".into(),
        "N" => rng.range_log(1, 200).to_string(),
        "V" if rng.one_in(30) => "string.rep('x', 4200)".into(),
        "V" => (*rng.pick(&["'a'", "'b'", "math.random(300)", "math.random()", "type(last)"])).into(),
        word => format!("'{word}'"),
    };
    let words: Vec<_> = line.split(' ').map(word).collect();
    let call = if rng.one_in(10) { "call" } else { "pcall" };
    format!("last = redis.{call}({})", words.join(", "))
}

fn script(rng: &mut Rng) -> String {
    let statement = |_| match rng.below(40) {
        0 => "while true do end".into(),
        1 => "if last then error('raised') end".into(),
        2..=5 => format!("for i = 1, {} do {} end", rng.range_log(1, 40), command(rng)),
        6..=12 => format!(
            "if last and math.random(2) == 1 then {} else {} end",
            command(rng),
            command(rng)
        ),
        _ => command(rng),
    };
    let statements: Vec<String> = (0..4).map(statement).collect();
    format!("eval local last {} return last", statements.join(" "))
}

/// Returns how many scripts replied without an error.
fn run(seed: u64) -> Result<u64, Violation> {
    // A node that is away comes back by a snapshot, and then keeps the shard in other spaces than the rest.
    let mut scene = Scene::of(Setup::new(3).log_entries(2), seed)?;
    let (mut rng, mut succeeded) = (Rng::new(seed), 0);
    for batch in 0..SCRIPTS / BATCH {
        let away = (batch / 5 % 3) as usize;
        match batch % 5 {
            0 => scene.world.crash(away),
            3 => scene.world.start_node(away),
            _ => {}
        }
        scene.world.run_for(20 * MILLISECOND)?;
        let leader = scene.world.await_leader(1)?;
        let tickets: Vec<_> = (0..BATCH)
            .map(|_| scene.send(leader, &script(&mut rng)))
            .collect();
        for ticket in tickets {
            let reply = scene.reply(ticket, 5 * SECOND)?;
            succeeded += u64::from(!["ERR", "CUTOFF", "WRONGTYPE"].contains(&&reply[..]));
        }
        if batch % 5 == 4 {
            scene.world.await_equal(1, 10 * SECOND)?;
            let contents = [0, 1, 2].map(|node| scene.world.content(node, 1));
            assert!(matches!(contents[0], Ok(Some(_))), "seed {seed}: {contents:?}");
            assert!(
                contents.iter().all(|content| *content == contents[0]),
                "seed {seed}: {contents:?}"
            );
        }
    }
    assert!(scene.world.counts().snapshots > 0, "seed {seed}");
    scene.end().map(|()| succeeded)
}

fn replicas_stay_equal(scripts: u64) {
    for seed in 0..scripts / SCRIPTS {
        let succeeded = run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        assert!(
            succeeded > SCRIPTS / 3,
            "seed {seed}: only {succeeded} scripts have succeeded"
        );
    }
}

#[test]
fn replicas_are_equal_after_generated_scripts() {
    replicas_stay_equal(2 * SCRIPTS);
}

#[test]
#[ignore = "takes minutes; run in release"]
fn replicas_are_equal_after_a_million_scripts() {
    replicas_stay_equal(1_000_000);
}
