//! Files that etcd wrote. `recorded/README.md` says how they were made.

use quorate_etcd_snapshot::{Auth, Role, User, is_snapshot};
use quorate_model_etcd::messages::etcd::{KeyValue, Permission};

use crate::{leases, open, pair, pairs, recorded};

fn expected_pairs() -> Vec<KeyValue> {
    let mut all = vec![
        pair("again", "second", 106),
        pair("large", "x".repeat(70_000), 108),
        KeyValue {
            lease: 7,
            ..pair("leased", "", 109)
        },
    ];
    all.extend(
        (1..50)
            .chain(60..100)
            .map(|i| pair(format!("many/{i:03}"), format!("value {i}"), i + 2)),
    );
    all.push(KeyValue {
        create_revision: 102,
        version: 2,
        ..pair("twice", "new", 103)
    });
    all.extend([pair("txn/a", "2", 112), pair("txn/b", "1", 112)]);
    all
}

fn expected_auth() -> Auth {
    let permissions = vec![
        Permission {
            perm_type: 0,
            key: "many/".into(),
            range_end: "many0".into(),
        },
        Permission {
            perm_type: 2,
            key: "twice".into(),
            range_end: "".into(),
        },
    ];
    Auth {
        is_enabled: true,
        users: vec![
            User {
                name: "app".into(),
                roles: vec!["reader".into()],
                has_password: false,
            },
            User {
                name: "root".into(),
                roles: vec!["root".into()],
                has_password: true,
            },
        ],
        roles: vec![
            Role {
                name: "reader".into(),
                permissions,
            },
            Role {
                name: "root".into(),
                permissions: vec![],
            },
        ],
    }
}

#[test]
fn every_recorded_file_has_what_etcd_showed() {
    for (name, revision, has_checksum) in [
        ("3.4", 113, true),
        ("3.5", 113, true),
        ("3.6", 113, true),
        ("3.7", 113, true),
        ("compacting", 113, true),
        ("bumped", 1113, false),
        ("copied", 113, false),
        ("pages-16k", 113, false),
        ("pages-64k", 113, false),
    ] {
        let file = recorded(name);
        assert!(is_snapshot(&file[..32]), "{name}");
        let mut snapshot = open(&file, b"").unwrap();
        assert_eq!(
            (snapshot.revision, snapshot.has_checksum()),
            (revision, has_checksum),
            "{name}"
        );
        assert_eq!(snapshot.auth, expected_auth(), "{name}");
        assert_eq!(leases(&mut snapshot), [(7, 5000), (300, 6000)], "{name}");
        assert!(pairs(&mut snapshot) == expected_pairs(), "{name}");
    }
}

#[test]
fn a_prefix_selects_keys_but_keeps_the_revision_and_leases() {
    let mut snapshot = open(&recorded("3.7"), b"txn/").unwrap();
    assert_eq!(
        pairs(&mut snapshot),
        [pair("txn/a", "2", 112), pair("txn/b", "1", 112)]
    );
    assert_eq!((snapshot.revision, leases(&mut snapshot).len()), (113, 2));
    assert_eq!(pairs(&mut open(&recorded("3.7"), b"many/05").unwrap()), []);
}

#[test]
fn the_older_meta_page_stands_in_for_a_torn_one() {
    // The last transaction of this file added all of its contents, so the one before has no buckets.
    let file = recorded("pages-16k");
    let torn = |page: usize| {
        let mut file = file.clone();
        file[page * 16384..][..512].fill(0);
        open(&file, b"")
            .map(|snapshot| snapshot.revision)
            .map_err(|error| error.to_string())
    };
    assert_eq!(torn(1), Ok(113));
    assert!(torn(0).unwrap_err().contains("without etcd's buckets"));
}
