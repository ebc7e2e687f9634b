//! Backups and archives have the search indexes of their moment.

use std::process::Stdio;

use quorate::client::Client;
use serde_json::json;

use super::at_a_time::{Archiver, now};
use super::{assert_refused, done, fed, report, say, start, tool};
use crate::support::indexes::{found, names, searching};
use crate::support::{ask, ok, quorate, until};

fn write(client: &mut Client, lines: &str) {
    lines.split("; ").for_each(|line| drop(say(client, line)));
}

#[test]
fn a_restore_creates_the_indexes_of_the_backup() {
    let (source, target) = (start(1, 4, &[]), start(1, 2, &[]));
    let (old, new) = (&mut searching(&source), &mut searching(&target));
    let path = source.dir.path().join("saved");
    let version = || u32::from_le_bytes(std::fs::read(&path).unwrap()[12..16].try_into().unwrap());
    write(
        old,
        "HSET u:1 t red n 1; HSET u:2 t blue n 2; HSET u:3 t red n 3; JSON.SET j $ {\"n\":1}",
    );
    assert_eq!(done(&source, "backup", &path)["indexes"], json!([]));
    assert!(version() < 300, "the last release reads a backup without indexes");
    assert_refused(
        &tool(&target, "restore --indexes", &path).output().unwrap(),
        1,
        "no search indexes",
    );

    write(
        old,
        "FT.CREATE a PREFIX 1 u: SCHEMA t TAG; FT.ALTER a SCHEMA ADD n NUMERIC; FT.ALIASADD x a",
    );
    write(old, "FT.CREATE b ON JSON SCHEMA $.n AS n NUMERIC");
    for words in ["backup --shard-by-shard", "backup", "backup verify"] {
        assert_eq!(done(&source, words, &path)["indexes"], json!(["a", "b"]));
    }
    assert!(version() > 300);

    // One index has a name of the backup, and another has one as its alias.
    write(
        new,
        "FT.CREATE a SCHEMA other TEXT; FT.CREATE own SCHEMA t TAG; FT.ALIASADD b own; FT.ALIASADD x own",
    );
    report(fed(tool(&target, "restore", "-"), &std::fs::read(&path).unwrap()));
    assert_eq!(names(new), "a b own");
    assert_eq!(
        ["x @t:{red}", "x @n:[2,9]", "b @n:[1,1]"].map(|query| found(new, query)),
        [Some(2), Some(2), Some(1)]
    );

    write(new, "FLUSHALL; FT.CREATE a SCHEMA t TEXT");
    let partial = tool(&target, "restore --match u:[12]", &path).output().unwrap();
    assert_refused(&partial, 0, "--indexes restores them");
    assert_eq!((names(new), found(new, "a red")), ("a".to_owned(), Some(1)));
    let counts = done(&target, "restore --indexes", &path);
    assert_eq!(
        (&counts["indexes"], &counts["indexes_kept"]),
        (&json!(1), &json!(1))
    );
    assert_eq!(found(new, "a @n:[2,9]"), Some(0));
    assert_eq!(
        done(&target, "restore --indexes --existing replace", &path)["indexes"],
        2
    );
    assert_eq!(found(new, "x @n:[2,9]"), Some(1));
}

#[test]
fn an_archive_has_the_indexes_of_each_time() {
    let (source, target) = (start(1, 2, &["--schedule", "off"]), start(1, 1, &[]));
    let (old, new) = (&mut searching(&source), &mut searching(&target));
    let path = source.dir.path().join("archive");
    write(old, "FT.CREATE based SCHEMA t TAG");
    // Enough for an index to be filled and removed in several steps.
    for hundred in 0..60 {
        let script = "for i = 1, 100 do redis.call('HSET', KEYS[1] .. i, 't', 'red', 'n', i) end";
        super::insist(
            old,
            &[
                b"EVAL",
                script.as_bytes(),
                b"1",
                format!("{{{hundred}}}").as_bytes(),
            ],
        );
    }
    let mut archive = quorate();
    archive
        .arg("archive")
        .arg(&path)
        .env("QUORATE_ENDPOINTS", source.addrs().join(","));
    let _archiver = Archiver(
        archive
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let has = |words: &str| {
        tool(&target, &format!("restore --dry-run{words}"), &path)
            .output()
            .unwrap()
            .status
            .success()
    };
    until("the first time", || has(""));

    write(old, "FT.CREATE a SCHEMA t TAG; FT.ALIASADD x a");
    let created = now();
    until("the split", || ask(old, "QUORATE SPLIT 1 4000") == ok());
    write(
        old,
        "FT.ALTER a SCHEMA ADD n NUMERIC; FT.DROPINDEX based; FT.ALIASDEL x",
    );
    let altered = now();
    write(old, "FLUSHALL; HSET k t red; FT.CREATE later SCHEMA t TAG");
    let flushed = now();
    until("the last time", || has(&format!(" --at {flushed}")));

    for (time, expected, query, count) in [
        (&created, "a based", "x @t:{red}", Some(6000)),
        (&created, "a based", "a @n:[1,1]", Some(0)),
        (&altered, "a", "a @n:[1,1]", Some(60)),
        (&altered, "a", "x *", None),
        (&flushed, "later", "later @t:{red}", Some(1)),
    ] {
        write(new, "FLUSHALL");
        done(&target, &format!("restore --at {time}"), &path);
        assert_eq!((&names(new)[..], found(new, query)), (expected, count), "{query}");
    }
}
