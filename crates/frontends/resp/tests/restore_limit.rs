//! The steps of a restore may be longer than `frame_bytes_max`, but only for a user who may restore.

use quorate_proto::limits::{self, SHRUNK};

use crate::client_support::{FakeStore, Harness, view};

/// Whether a command that ends with an argument of this length is read, under the lowest setting and these rules.
fn is_taken(rules: &str, words: &str, bytes: usize) -> bool {
    let (mut client, mut store) = (Harness::new(view(&[0]), 1), FakeStore::new(view(&[0]).routes));
    client.view.config.wire.frame_bytes_max = 1_000;
    assert_eq!(
        client.ask(&mut store, &format!("ACL SETUSER u on nopass ~* {rules}")),
        "+OK\r\n"
    );
    assert_eq!(client.ask(&mut store, "AUTH u any"), "+OK\r\n");
    let session = client.ask(&mut store, "ONCE OPEN");
    let words = words.replace('?', session.lines().nth(1).unwrap());
    let mut request = format!("*{}\r\n", words.split(' ').count() + 1);
    for word in words.split(' ').chain([&"x".repeat(bytes)[..]]) {
        request += &format!("${}\r\n{word}\r\n", word.len());
    }
    client.send(request.as_bytes());
    let is_taken = !client.take().is_empty();
    assert_eq!(
        client.output().contains("(frame_bytes_max)"),
        !is_taken,
        "{words}"
    );
    is_taken
}

#[test]
fn only_a_permitted_restore_exceeds_the_limit_on_commands() {
    let (limits, load) = (&SHRUNK[0], "QUORATE RESTORE LOAD 0");
    limits::with(limits, || {
        for words in [load, "once ? 1 ack 1 quorate restore load 16383"] {
            assert!(is_taken("+@all", words, limits.backup_page));
            assert!(!is_taken(
                "+@all",
                words,
                limits.backup_page + limits.command_excess
            ));
            assert!(!is_taken("+@all -quorate|restore", words, 2_000));
        }
        assert!(!is_taken("+@all", "SET k", 2_000));
        assert!(!is_taken("+@all", "MSET quorate restore load", 2_000));
    });
}
