//! Random commands of all types and transactions of them, sent to a real Redis and to a session, in RESP2 and RESP3, in database 0
//! and in others. Replies are compared byte by byte, except as `docs/internals/testing.md` says.
//!
//! `QUORATE_PARITY_COMMANDS` sets the number of commands in all (default 40,000), and `QUORATE_PARITY_SEED` the seed.

mod beside;
mod generator;
mod mix;

use beside::Beside;
use generator::Generator;
use quorate_testing::resp::Reply;
use quorate_testing::setting;

use crate::client_support::redis::{Pair, Redis};

#[test]
#[ignore = "needs Redis 8"]
fn types_and_transactions_answer_alike() {
    let redis = Redis::start();
    let mut generator = Generator::new(setting("QUORATE_PARITY_SEED", 1));
    let commands = setting("QUORATE_PARITY_COMMANDS", 40_000) / 4;
    for place in [("2", "0"), ("3", "0"), ("2", "1"), ("3", "1")] {
        mix::compare(Beside::new(Pair::new(&redis)), &mut generator, place, commands);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn the_generator_has_every_command_of_these_families() {
    let redis = Redis::start();
    let page = include_str!("../../../../../docs/commands.md");
    let missing = page
        .lines()
        .find(|row| row.starts_with("| unsupported"))
        .unwrap()
        .to_lowercase();
    // They would keep collections small. The tables of `resp_parity.rs` have them.
    let mut known = vec!["flushall", "flushdb"];
    // They would block Redis. `scripts/scenes` has them.
    known.extend("blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin".split(' '));
    known.extend(missing.split(' '));
    known.extend(Generator::new(0).names().collect::<Vec<_>>());
    for family in "string bitmap hyperloglog keyspace hash list set sortedset geo".split(' ') {
        let list = redis
            .connect()
            .ask(format!("COMMAND LIST FILTERBY ACLCAT {family}\r\n").as_bytes());
        let names = Reply::read(&mut &list[..]).texts();
        assert!(names.len() > 2, "{family}");
        for name in names {
            assert!(known.contains(&name.split('|').next().unwrap()), "{name}");
        }
    }
}
