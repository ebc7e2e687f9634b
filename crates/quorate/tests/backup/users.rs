//! Backups, archives and full restores have the users, unless they are declined.

use std::fs;
use std::path::Path;
use std::process::Output;

use quorate::client::Reply;
use serde_json::json;

use super::following::times_once_current;
use super::{assert_refused, done, fed, patient, report, say, start, tool};
use crate::archiver::Archiver;
use crate::support::{Cluster, ask, bulk, ok, until};

fn logs_in(cluster: &Cluster, login: &str) -> bool {
    let mut reply = ok();
    until("the login is judged", || {
        reply = ask(&mut patient(cluster), &format!("AUTH {login}"));
        reply == ok() || format!("{reply:?}").contains("WRONGPASS")
    });
    reply == ok()
}

#[test]
fn users_come_back_with_their_passwords_in_another_cluster() {
    let (source, target) = (start(1, 1, &[]), start(1, 1, &[]));
    let file = source.dir.path().join("backup");
    // These wait until the clusters have their version.
    done(&source, "backup", &file);
    done(&target, "backup", &file);
    let locked = |cluster, words: &str| {
        tool(cluster, words, &file)
            .env("QUORATE_PASSWORD", "old")
            .output()
            .unwrap()
    };
    let (mut old, mut new) = (patient(&source), patient(&target));
    for rules in ["app ~app:* +get (~b +set)", "both ~* +quorate", "default"] {
        say(&mut old, &format!("ACL SETUSER {rules} on >old"));
    }
    say(&mut old, "SET key value");
    say(&mut new, "ACL SETUSER both on >old >new");
    // The node remembers this hash, which is of no use with another salt.
    assert!(logs_in(&target, "both old"));

    assert_eq!(
        report(locked(&source, "backup --no-users --user both"))["has-users"],
        false
    );
    assert!(
        fs::read(&file)
            .unwrap()
            .starts_with(b"QUORATE-BAK\n\x01\0\0\0\x01")
    );
    assert_refused(&locked(&source, "restore --users"), 1, "has no users");
    assert_refused(&locked(&source, "backup --users --user both"), 1, "NOPERM");
    report(locked(&source, "backup"));
    assert_refused(&locked(&source, "restore --users --user both"), 1, "NOPERM");

    assert_eq!(done(&target, "restore --no-users", &file)["keys-counted"], 1);
    assert!(!logs_in(&target, "app old"));
    assert_eq!(
        done(&target, "restore --users", &file)["users"],
        json!(["app", "default"])
    );
    assert!(logs_in(&target, "both new") && !logs_in(&target, "default new"));
    report(locked(&target, "restore --users --existing replace"));
    assert!(logs_in(&target, "both old") && !logs_in(&target, "both new"));
    assert_eq!(say(&mut new, "ACL LIST"), say(&mut old, "ACL LIST"));
    say(&mut new, "ACL SETUSER app >second");
    assert!(logs_in(&target, "app old") && logs_in(&target, "app second"));
}

fn run_as(cluster: &Cluster, user: &str, words: &str, file: &Path) -> Output {
    let mut command = tool(cluster, &format!("{words} --user {user}"), file);
    command.env("QUORATE_PASSWORD", "pw").output().unwrap()
}

#[test]
fn a_full_restore_closes_the_cluster_although_that_ends_its_own_login() {
    let source = start(1, 1, &[]);
    let [file, archive] = ["backup", "archive"].map(|name| source.dir.path().join(name));
    let mut old = patient(&source);
    say(&mut old, "SET secret hush");
    say(&mut old, "ACL SETUSER admin on >pw ~* +@all");
    let archiver = Archiver::start(&source, &archive, &[]);
    times_once_current(&source, &archive);
    say(&mut old, "ACL SETUSER default off");
    assert_eq!(archiver.terminate(), Some(0));
    report(run_as(&source, "admin", "backup", &file));

    for (from, input) in [
        (&*file, Vec::new()),
        (Path::new("-"), fs::read(&file).unwrap()),
        (&archive, Vec::new()),
    ] {
        let target = start(1, 2, &[]);
        let output = fed(tool(&target, "restore", from), &input);
        assert_refused(&output, 0, "Log in as in the cluster that was backed up");
        assert_eq!(report(output)["users"], json!(["admin", "default"]), "{from:?}");
        let mut new = patient(&target);
        let refused = ask(&mut new, "GET secret");
        assert!(
            matches!(&refused, Reply::Error(why) if why.starts_with("NOAUTH")),
            "{refused:?}"
        );
        say(&mut new, "AUTH admin pw");
        assert_eq!(say(&mut new, "GET secret"), bulk("hush"));
    }
}

#[test]
fn reading_the_users_takes_a_right_that_cannot_change_them() {
    let cluster = start(1, 1, &[]);
    let [file, old, new] = ["backup", "old", "new"].map(|name| cluster.dir.path().join(name));
    let mut client = patient(&cluster);
    say(&mut client, "SET key value");
    say(
        &mut client,
        "ACL SETUSER job on >pw ~* +quorate|backup +quorate|restore",
    );
    let password = tempfile::NamedTempFile::new().unwrap();
    fs::write(&password, "pw").unwrap();
    let archive = |path: &Path, more: &[&str]| {
        let login = [
            "--user",
            "job",
            "--password-file",
            password.path().to_str().unwrap(),
        ];
        let archiver = Archiver::start(&cluster, path, &[&login, more].concat());
        times_once_current(&cluster, path);
        assert_eq!(archiver.terminate(), Some(0));
        done(&cluster, "backup verify", path)["has-users"].clone()
    };

    // A job without the right keeps saving keys, but none begins without it.
    assert_refused(&run_as(&cluster, "job", "backup", &file), 5, "+acl|save");
    assert_eq!(done(&cluster, "backup verify", &file)["keys"], 1);
    assert_refused(&run_as(&cluster, "job", "archive", &new), 1, "+acl|save");
    assert_eq!(archive(&old, &["--no-users"]), false);
    assert_eq!(archive(&old, &[]), false);

    say(&mut client, "ACL SETUSER saver on >pw +acl|save");
    let mut saver = patient(&cluster);
    say(&mut saver, "AUTH saver pw");
    assert!(matches!(ask(&mut saver, "QUORATE USERS DUMP"), Reply::Error(why) if why.starts_with("NOPERM")));
    say(&mut client, "ACL SETUSER job +acl|save");
    assert_eq!(archive(&old, &[]), true);
    assert_eq!(
        report(run_as(&cluster, "job", "backup", &file))["has-users"],
        true
    );
    say(&mut client, "FLUSHALL");
    assert_refused(&run_as(&cluster, "job", "restore --users", &file), 1, "NOPERM");
    assert_refused(&run_as(&cluster, "job", "restore", &file), 1, "+acl|setuser");
    assert_eq!(say(&mut client, "DBSIZE"), Reply::Int(0));
    report(run_as(&cluster, "job", "restore --no-users", &file));
}

#[test]
fn a_restore_names_the_users_that_have_no_grant_for_its_ordered_keys() {
    let (source, target) = (start(1, 1, &[]), start(1, 1, &[]));
    let (file, mut old) = (source.dir.path().join("backup"), patient(&source));
    say(&mut old, "RAW PUT key value");
    for rules in ["plain on", "granted on keyspaces=raw", "disabled off"] {
        say(&mut old, &format!("ACL SETUSER {rules} >pw ~* +@all"));
    }
    done(&source, "backup", &file);
    let output = tool(&target, "restore", &file).output().unwrap();
    assert_refused(&output, 0, "up to 0.1.5: plain. If one");
}
