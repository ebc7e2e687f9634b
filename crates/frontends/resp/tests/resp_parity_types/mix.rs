//! Mixes commands, watches and transactions in random order. The tests on real nodes include this file too.

use quorate_testing::parity::{Rule, rule_of};

use super::beside::{Beside, words};
use super::generator::Generator;

/// A random command whose reply can be compared with Redis's. `sees_all` says whether commands on a whole
/// database work without restriction, and `is_queued` whether the command is for a transaction.
fn command(generator: &mut Generator, sees_all: bool, is_queued: bool) -> Vec<String> {
    loop {
        let command = generator.command();
        let fits = match command[0].as_str() {
            "move" | "swapdb" => sees_all,
            "keys" | "dbsize" => sees_all || !is_queued,
            // Their replies are checked by further commands, for which it is too late after EXEC.
            name => !is_queued || !matches!(rule_of(name), Some(Rule::Membership | Rule::FullScan)),
        };
        if fits {
            return command;
        }
    }
}

/// Compares so many commands.
pub(crate) fn compare(
    mut beside: Beside,
    generator: &mut Generator,
    (protocol, database): (&str, &str),
    commands: u64,
) {
    // Keys have tags where there is no coordinator.
    let sees_all = database != "0" || !generator.has_tags;
    beside.choose_protocol(protocol);
    beside.run(&words(&["flushall"]));
    for database in ["2", database] {
        beside.run(&words(&["select", database]));
        beside.run(&words(&["rpush", &generator.other_type(), "a"]));
    }
    while beside.compared < commands {
        match generator.rng.below(40) {
            0..3 => {
                let key = generator.key();
                if generator.rng.one_in(3) {
                    beside.run(&words(&["watch", &key]));
                    beside.run(&words(&[*generator.rng.pick(&["del", "type", "persist"]), &key]));
                }
                let count = generator.rng.below(8);
                let queued = (0..count).map(|_| command(generator, sees_all, true)).collect();
                beside.transaction(
                    queued,
                    if generator.rng.one_in(10) {
                        "discard"
                    } else {
                        "exec"
                    },
                );
            }
            3 | 5..10 => beside.watch(&command(generator, sees_all, true)),
            // Otherwise most keys would end up with another type than their commands want.
            4 => beside.run(&words(&["del", &generator.key(), &generator.key()])),
            _ => beside.run(&command(generator, sees_all, false)),
        }
    }
    println!(
        "RESP{protocol}, database {database}: {} commands, {} of them refused",
        beside.compared, beside.refused
    );
}
