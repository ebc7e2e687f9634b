//! Which writes are accepted when the disk is full. The candidates are the commands that Redis allows when it is out of
//! memory.

use bytes::Bytes;
use quorate_model_redis::commands::{correct, frees_space};
use quorate_proto::{ForwardBody, Op};

use crate::client_support::{FakeStore, Harness, view};

fn frees(line: &str) -> bool {
    let mut words: Vec<Bytes> = line
        .split([' ', '|'])
        .map(|word| word.to_owned().into())
        .collect();
    correct(&mut words);
    frees_space(&[words])
}

/// These reach the shard under other names.
fn function_frees(subcommand: &str) -> bool {
    let mut node = Harness::new(view(&[0]), 1);
    node.line(&format!("FUNCTION {subcommand} sync"));
    let ForwardBody::Write(Op::RunIn(sent)) = node.take().remove(0).body else {
        panic!("FUNCTION {subcommand} is a write")
    };
    frees_space(&sent.run.commands)
}

#[test]
fn what_redis_takes_without_memory_frees_space_or_is_known_to_write_rows() {
    let write_rows =
        "move rename renamenx smove swapdb xautoclaim xcfgset xclaim xgroup|setid xnack xreadgroup";
    let (mut node, mut store) = (Harness::new(view(&[0]), 1), FakeStore::new(Vec::new()));
    let mut refused = Vec::new();
    let names = node.ask(&mut store, "COMMAND LIST");
    for name in names.split("\r\n").skip(2).step_by(2) {
        let info = node.ask(&mut store, &format!("COMMAND INFO {name}"));
        let flags: Vec<&str> = info
            .lines()
            .skip(6)
            .map_while(|line| line.strip_prefix('+'))
            .collect();
        if !flags.contains(&"write") || matches!(name.split('|').next(), Some("once" | "raw" | "txn")) {
            continue;
        }
        let frees = match name.strip_prefix("function|") {
            Some(subcommand) => function_frees(subcommand),
            // Without STORE these are reads.
            None if name == "sort" || name.starts_with("georadius") => {
                frees(&format!("{name} k 0 0 0 m STORE k"))
            }
            None => frees(&format!("{name} k 0")),
        };
        if flags.contains(&"denyoom") {
            assert!(!frees, "{name} may add data");
        } else if !frees {
            refused.push(name);
        }
    }
    refused.sort_unstable();
    assert_eq!(
        refused.join(" "),
        write_rows,
        "one that only removes needs `frees` in its declaration"
    );
}

#[test]
fn any_deadline_is_accepted() {
    for line in [
        "expire k 10",
        "pexpireat k 99999999999999",
        "getex k ex 10",
        "hexpire k 10 fields 1 f",
    ] {
        assert!(frees(line), "{line}");
    }
}
