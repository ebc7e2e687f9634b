//! The rows that commands on collections write. Replicas of two releases must store the same bytes, so a faster way to run
//! a command must not even number a tree's pages differently.
//!
//! Never regenerate the digests: keep the old code for old revisions instead.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::{EncodingLevel, Generations, Space, Txn, apply, commands};
use quorate_proto::{Answer, Op, Run};
use quorate_random::{Rng, hash_bytes, mix};
use quorate_storage::engine::{Engine, ModelDisk, ModelEngine};

const SPACE: Space = Space(0);
const VERSION: u16 = 19;

/// The levels of encodings for which there are digests.
const LEVELS: [EncodingLevel; 2] = [EncodingLevel::Indexed, EncodingLevel::Packed];

/// Commands, of which random ones run, and the digests of their replies and rows. `#` stands for a number and `@` for a
/// member. What follows a `|` is repeated.
#[rustfmt::skip]
const CASES: &[(&[&str], [u64; 2])] = &[
    (&["zadd k | # @", "zadd k | # @", "zadd k gt | # @", "zincrby k # @", "zrem k | @", "zpopmin k 40", "zunionstore to 2 k to", "copy k to replace"], [0xad0f_a81e_08ae_8ea1, 0x54d6_a3e4_96a1_8559]),
    (&["hset k | @ #", "hincrby k @ #", "hdel k | @", "hset k @ @", "hpexpireat k 9999# fields 1 @", "hgetdel k fields 1 @", "copy k to replace"], [0x785b_8e0a_aa77_f9d7, 0x462b_f164_88d4_d07e]),
    (&["sadd k | @", "sadd other | @", "srem k | @", "spop k 3", "smove k other @", "sunionstore to k other", "sinterstore other other to"], [0x48b3_dd41_9e21_0ecc, 0xd1c1_ce7c_553d_44a5]),
    (&["rpush k | @", "lpush k | @", "lpop k 9", "rpop k", "lmove k k right left", "lset k # @", "linsert k after @ @", "lrem k -2 @", "ltrim k 2 -3", "ltrim to 0 #", "copy k to replace"], [0xa839_72b0_40f7_d253, 0xa0ac_2655_60e1_ff16]),
    (&["xadd k * | f @", "xadd k * f @", "xadd k * f @", "xadd k maxlen 1# * f @", "xdel k 1-#", "xtrim k minid ~ 1-2", "xgroup create k g 0", "xreadgroup group g c count 3 streams k >", "xack k g 1-#", "copy k to replace"], [0x9ca9_c4ea_0fab_44fc, 0x2651_6af8_ac55_5d55]),
];

fn words_of(template: &str, rng: &mut Rng, members: u64) -> Vec<Bytes> {
    let (start, repeated) = template.split_once(" |").unwrap_or((template, ""));
    let most = [3, members / 8][rng.below(2) as usize];
    let line = start.to_owned() + &repeated.repeat(1 + rng.below(most) as usize);
    let word = |word: &str| {
        let number = rng.below(members);
        // Some members need a tail in a tree, and some are too long for the key of a row.
        let length = [200, 600].get(number as usize % 101).copied().unwrap_or(0);
        let member = format!("{number:m>length$}");
        Bytes::from(word.replace('@', &member).replace('#', &number.to_string()))
    };
    line.split(' ').map(word).collect()
}

/// Runs commands on collections that stay near the size at which they become large, and then on trees of three levels.
fn digest_of(templates: &[&str], level: EncodingLevel) -> u64 {
    let (mut rng, mut digest) = (Rng::new(1), 0);
    for members in [40, 200, 4000] {
        let mut engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        let mut generations = Generations::new(SPACE).with_level(level);
        for seed in 0..300 {
            let template = templates[rng.below(templates.len() as u64) as usize];
            let mut words = words_of(template, &mut rng, members);
            commands::correct_as_of(&mut words, VERSION);
            let op = Op::Run(
                Run {
                    keys: Vec::new(),
                    commands: vec![words],
                    is_transaction: false,
                    watched: Vec::new(),
                    seed,
                }
                .into(),
            );
            let mut txn = Txn::new(&engine);
            let Answer::Reply(reply) = apply(&mut txn, SPACE, 1, &mut generations, &op).unwrap() else {
                panic!("{template} has no reply")
            };
            digest = mix(digest, hash_bytes(reply.as_bytes()));
            let batch = txn.into_batch();
            for (row, value) in BTreeMap::from_iter(batch.changes.clone()) {
                digest = mix(
                    mix(digest, hash_bytes(&row)),
                    value.map_or(0, |value| hash_bytes(&value)),
                );
            }
            engine.write(batch).unwrap();
        }
    }
    digest
}

#[test]
fn collections_are_stored_as_they_were() {
    let (found, wanted): (Vec<_>, Vec<_>) = CASES
        .iter()
        .map(|(templates, digest)| (LEVELS.map(|level| digest_of(templates, level)), *digest))
        .unzip();
    assert_eq!(found, wanted, "{found:#x?}");
}
