//! On an idle cluster no command waits for the next timer tick to make progress. The simulator shows that for the store
//! and the sessions, with every command. This test is for the real event loop (the reactor), which must not go to sleep
//! with work left, and for the commands that it answers itself.
//!
//! Ticks are a second long here. Hundreds of commands that each wait for one would outlast the patience of any test.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use quorate::client::Reply;

use crate::support::{Cluster, TIMEOUT, ask, until};

const ROUNDS: usize = 4;
const EACH_ROUND: usize = 40;

/// Calls `send` with each node, and with numbers that are new each time.
fn in_rounds(what: &str, mut send: impl FnMut(usize, std::ops::Range<usize>)) {
    let mut round = 0;
    until(&format!("{what} ends without the help of ticks"), || {
        for node in 0..3 {
            let first = (3 * round + node) * EACH_ROUND;
            send(node, first..first + EACH_ROUND);
        }
        round += 1;
        round == ROUNDS
    });
}

#[test]
fn no_command_waits_for_a_tick() {
    let slow = [
        "--tick-ms",
        "1000",
        "--heartbeat-ticks",
        "1",
        "--election-ticks",
        "3",
    ];
    let cluster = Cluster::start(3, &slow);
    let mut clients = [0, 1, 2].map(|node| cluster.client(node));
    for client in &mut clients {
        until("the cluster runs scripts", || {
            ask(client, "EVAL return(1) 1 k") == Reply::Int(1)
        });
    }

    // Each script is sent on by its session only when the one before has its reply.
    in_rounds("a pipeline of scripts", |node, numbers| {
        let mut socket = TcpStream::connect(cluster.nodes[node].addr()).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let script = |n| format!("EVAL \"return redis.call('INCR', KEYS[1])\" 1 counter:{n}\r\n");
        socket
            .write_all(String::from_iter(numbers.map(script)).as_bytes())
            .unwrap();
        for reply in BufReader::new(socket).lines().take(EACH_ROUND) {
            assert_eq!(reply.unwrap(), ":1");
        }
    });

    let everything = Vec::from_iter((0..3 * ROUNDS * EACH_ROUND).map(|n| n.to_string()));
    ask(&mut clients[0], &format!("RPUSH jobs {}", everything.join(" ")));
    for commands in [
        "BRPOP jobs 0",
        "SUBSCRIBE news; UNSUBSCRIBE news",
        "CLIENT TRACKING on; CLIENT TRACKING off",
        "CONFIG SET notify-keyspace-events KE",
        "CLIENT KILL ID 1; INFO stats; PUBSUB CHANNELS; SLOWLOG LEN; QUORATE STATUS",
    ] {
        in_rounds(commands, |node, numbers| {
            for _ in numbers {
                for command in commands.split("; ") {
                    let reply = ask(&mut clients[node], command);
                    assert!(
                        !matches!(reply, Reply::Error(_) | Reply::Nil),
                        "{command}: {reply:?}"
                    );
                }
            }
        });
    }
}
