//! JSON documents and Bloom filters survive every way of moving data out of a cluster and back.

use quorate::client::{Client, Reply};

use super::run;
use super::standby::write;
use crate::archiver::Archiver;
use crate::backup::following::times_once_current;
use crate::documents::node;
use crate::support::ask;

const KEYS: [&str; 5] = ["short", "long", "grown", "wide", "empty"];

/// The base of an append-only file, whose key `f` belongs to an unknown module.
pub(super) const FOREIGN_FILTER: &[u8] = b"REDIS0003\xfa\x08aof-base\xc0\x01\x07\x01f\x01\0\xff";

/// Writes the [`KEYS`]. `wide` fills more than a page of a backup, and `empty` more than a part of an import.
pub(super) fn fill(client: &mut Client) {
    let (items, text) = (
        String::from_iter((0..300).map(|item| format!(" {item}"))),
        "x".repeat(40_000),
    );
    write(
        client,
        &format!(r#"JSON.SET short $ {{"z":1.0,"a":[2]}}; JSON.SET long $ ["{text}",1]"#),
    );
    write(
        client,
        &format!("BF.MADD grown{items}; BF.INSERT wide CAPACITY 250000 ITEMS{items}"),
    );
    write(
        client,
        "BF.RESERVE empty 0.01 100000; PEXPIREAT long 4102444800123; PEXPIREAT wide 4102444800123",
    );
}

pub(super) fn described(client: &mut Client) -> [[Reply; 2]; KEYS.len()] {
    KEYS.map(|key| ["DUMP", "PEXPIRETIME"].map(|command| ask(client, &format!("{command} {key}"))))
}

#[test]
fn backups_and_exports_keep_them() {
    let cluster = node();
    let mut client = cluster.client(0);
    fill(&mut client);
    let wanted = described(&mut client);
    for (out, back) in [
        ("export rdb --format rdb", "import rdb"),
        ("export resp --format resp", "import resp"),
        ("export lines --format commands", "import lines"),
        ("backup part", "restore part --database 0"),
        ("backup all", "restore all"),
    ] {
        run(&cluster, out, 0);
        ask(&mut client, "FLUSHALL");
        run(&cluster, back, 0);
        assert!(described(&mut client) == wanted, "{back}");
    }
    let backup = std::fs::read(cluster.dir.path().join("all")).unwrap();
    assert_eq!(backup[12], 202, "older builds refuse this version");
}

#[test]
fn an_export_names_what_needs_modules_or_leaves_it_out() {
    let cluster = node();
    let mut client = cluster.client(0);
    fill(&mut client);
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    write(
        &mut client,
        &format!(
            "SET plain 1; JSON.SET deep $ {}; JSON.SET deeper $ {}",
            nested(127),
            nested(128)
        ),
    );
    let said = run(&cluster, "export all.rdb", 0).1;
    assert!(
        said.contains("the modules") && said.contains("and 6 more"),
        "{said}"
    );
    assert!(
        said.contains("\"deeper\" of database 0 is nested") && said.matches("is nested").count() == 1,
        "{said}"
    );
    run(&cluster, "export plain.rdb --no-modules", 0);
    ask(&mut client, "FLUSHALL");
    run(&cluster, "import plain.rdb", 0);
    assert_eq!(
        ask(&mut client, "KEYS *"),
        Reply::Array(vec![Reply::Bulk("plain".into())])
    );
}

#[test]
fn an_archive_keeps_them_and_their_changes() {
    let (source, target) = (node(), node());
    let (mut client, path) = (source.client(0), source.dir.path().join("archive"));
    fill(&mut client);
    let archiver = Archiver::start(&source, &path, &[]);
    times_once_current(&source, &path);
    write(&mut client, "BF.ADD wide new; JSON.ARRINSERT long $ 0 2");
    times_once_current(&source, &path);
    assert_eq!(archiver.terminate(), Some(0));
    run(&target, &format!("restore {}", path.display()), 0);
    assert!(described(&mut target.client(0)) == described(&mut client));
}

#[test]
fn a_log_creates_no_filter_in_place_of_a_skipped_one() {
    let cluster = node();
    let commands = "BF.ADD f a\nCOPY f copy\nBF.MADD copy a b\nBF.INSERT seeded SEED 1 ITEMS a\n\
                    BF.INSERT seeded ITEMS b\nBF.ADD new a\n";
    std::fs::write(
        cluster.dir.path().join("log.aof"),
        [FOREIGN_FILTER, commands.as_bytes()].concat(),
    )
    .unwrap();
    let (counts, said) = run(&cluster, "import log.aof", 5);
    assert_eq!(counts["left_out"]["refused"], 4, "{said}");
    assert_eq!(super::logs::text(&ask(&mut cluster.client(0), "KEYS *")), "new");
}
