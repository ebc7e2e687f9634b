//! The requests that RAW and TXN, the commands on ordered keys, send to the store. Whatever the connection's
//! mode, they are not redirected, and transactions read no stale data.

use quorate_store::{ReadFrom, RouteMode};

use crate::client_support::{Harness, view};

#[test]
fn reads_are_never_redirected_and_snapshots_never_stale() {
    for (line, from) in [
        ("RAW GET k", ReadFrom::Stale),
        ("TXN GET 1 k", ReadFrom::Follower),
    ] {
        let mut node = Harness::new(view(&[0]), 1);
        node.line("QUORATE MODE cluster");
        node.line("QUORATE READS stale");
        node.line(line);
        let request = node.take().remove(0);
        assert_eq!((request.mode, request.read_from), (RouteMode::Proxy, from));
    }
}

#[test]
fn the_options_of_a_raw_scan_come_in_any_order() {
    let request = |command: &str| {
        let view = view(&[0]);
        let mut client = Harness::new(view, 1);
        client.line(command);
        client.take().pop().map(|request| request.body)
    };
    let usual = request("RAW SCAN FROM k LIMIT 5 CF write");
    assert!(usual.is_some() && usual != request("RAW SCAN FROM k LIMIT 5"));
    assert_eq!(request("RAW SCAN CF write FROM k LIMIT 5"), usual);
    assert_eq!(request("TXN SCAN 1 CF write"), None);
}
