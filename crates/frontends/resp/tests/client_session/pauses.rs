//! CLIENT PAUSE in a session.

use quorate_resp::Pause;

use crate::client_support::{FakeStore, Harness, view};

#[test]
fn a_pause_holds_back_what_redis_holds_back() {
    for (stops_reads, commands, waits) in [
        (true, "PING", true),
        (true, "GET k", true),
        (true, "CLIENT UNPAUSE", false),
        (false, "GET k", false),
        (false, "SET k 1", true),
        (false, "PUBLISH c m", true),
        (false, "SORT k", true),
        (false, "MULTI\r\nBITFIELD k GET u8 0\r\nEXEC", true),
        (false, "RAW PUT k v", true),
        (false, "MULTI\r\nGET k\r\nEXEC", false),
        (false, "MULTI\r\nSET k 1\r\nEXEC", true),
    ] {
        let mut view = view(&[0]);
        view.pause = Some(Pause {
            until_us: 1,
            stops_reads,
        });
        let mut store = FakeStore::new(view.routes.clone());
        let mut client = Harness::new(view, 1);
        client.line(commands);
        assert!(!waits || client.requests.is_empty(), "{commands}");
        client.settle(&mut store);
        client.view.pause = None;
        assert_eq!(client.session.release(), waits, "{commands}");
        client.send(b"");
        assert!(
            !waits || client.requests.len() == 1 || client.session.has_answered(),
            "{commands}"
        );
    }
}

#[test]
fn the_paused_command_of_a_client_that_has_gone_never_runs() {
    let mut client = Harness::new(view(&[0]), 1);
    client.view.pause = Some(Pause {
        until_us: 1,
        stops_reads: false,
    });
    client.line("INCR k");
    client.session.hang_up();
    client.send(b"");
    client.view.pause = None;
    client.session.release();
    client.send(b"");
    assert!(client.session.closing() && client.requests.is_empty());
}
