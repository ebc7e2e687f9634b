//! Reads that must be up to date even on a connection that accepts stale data: those under WATCH, and lookups of Lua
//! code.

use quorate_store::ReadFrom;

use crate::client_support::{FakeStore, Harness, view};

fn stale() -> Harness {
    let mut client = Harness::new(view(&[0]), 1);
    client.line("QUORATE READS stale");
    assert_eq!(client.output(), "+OK\r\n");
    client
}

#[test]
fn a_watch_guards_no_stale_read() {
    let (mut client, mut store) = (stale(), FakeStore::new(view(&[0]).routes));
    assert!(
        client
            .ask(&mut store, "WATCHMARK k")
            .contains("cannot guard stale reads")
    );
    assert_eq!(client.ask(&mut store, "WATCH k"), "+OK\r\n");
    for line in ["GET k", "UNWATCH", "GET k"] {
        client.line(line);
    }
    let chosen = Vec::from_iter(client.take().iter().map(|request| request.read_from));
    assert_eq!(chosen, [ReadFrom::Follower, ReadFrom::Stale]);
}

#[test]
fn code_comes_from_the_leader() {
    for line in ["FCALL f 1 k", &format!("EVALSHA {:040} 1 k", 1)] {
        let mut client = stale();
        client.line(line);
        assert_eq!(client.take()[0].read_from, ReadFrom::Leader, "{line}");
    }
}
