//! A write that is repeated runs once, through every node and after every process was killed. These are K-04 and X-01
//! of `docs/internals/scenarios.md`, on real sockets and disks, without splits.
//!
//! `ONCE OPEN` opens a session, and `ONCE ID SEQ COMMAND` runs a command as the session's write number `SEQ`. `ACK N`
//! lets the shard forget the replies to writes before `N`.

use quorate::client::Reply;

use crate::support::{Cluster, ask, ok, until};

fn text(reply: Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8(bytes).unwrap(),
        Reply::Error(text) | Reply::Simple(text) => text,
        other => panic!("{other:?} is no text"),
    }
}

#[test]
fn a_repeated_write_runs_once_through_every_node_and_after_they_were_killed() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.wait_ready();
    let id = text(ask(&mut cluster.client(0), "ONCE OPEN"));
    for node in 0..3 {
        let mut client = cluster.client(node);
        assert_eq!(ask(&mut client, &format!("ONCE {id} 1 INCR n")), Reply::Int(1));
        let other = ask(&mut client, &format!("ONCE {id} 2 ACK 1 SET {{n}}a {node}"));
        if node == 0 {
            assert_eq!(other, ok());
        } else {
            assert!(text(other).starts_with("ERR another command ran"));
        }
    }
    cluster.restart();
    for node in 0..3 {
        let mut client = cluster.client(node);
        assert_eq!(ask(&mut client, &format!("ONCE {id} 1 INCR n")), Reply::Int(1));
    }
    let mut client = cluster.client(1);
    assert_eq!(
        ask(&mut client, &format!("ONCE {id} 3 ACK 3 INCR n")),
        Reply::Int(2)
    );
    // Leaders move after the restart. One that has not applied the ACK may still give the first answer.
    let mut repeated = Reply::Int(1);
    until("the first answer is forgotten", || {
        repeated = ask(&mut client, &format!("ONCE {id} 1 INCR n"));
        repeated != Reply::Int(1)
    });
    let forgotten = text(repeated);
    assert!(
        forgotten.starts_with("UNKNOWN the shard has forgotten"),
        "{forgotten}"
    );
    let future = "ffffffffffff00000000000000000001";
    let refused = text(ask(&mut client, &format!("ONCE {future} 1 INCR n")));
    assert!(
        refused.starts_with("ERR the session was opened in the future"),
        "{refused}"
    );
    assert_eq!(ask(&mut client, &format!("ONCE {id} 4 INCR n")), Reply::Int(3));
}
