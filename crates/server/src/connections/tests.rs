//! Tests of client connections on real loopback sockets.

use std::net::{SocketAddr, TcpStream as Client};
use std::time::Instant;

use bytes::Bytes;
use mio::{Events, Poll};
use quorate_proto::Answer;
use quorate_resp::{ClientContext, ClientLimits, NodeCommand, NodeStats, NodeView};
use quorate_storage::{ClusterId, StoreId};
use quorate_store::{ClientOutcome, ClientRequest};

use super::*;

/// The part of the reactor that serves clients, on real sockets. Requests stay until the test answers them.
struct Node {
    poll: Poll,
    listener: mio::net::TcpListener,
    addr: SocketAddr,
    connections: Connections,
    view: NodeView,
    requests: Vec<ClientRequest>,
    node_commands: Vec<NodeCommand>,
    now_us: u64,
}

impl Node {
    fn new(limits: ClientLimits) -> Node {
        let listener = mio::net::TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        Node {
            poll: Poll::new().unwrap(),
            addr: listener.local_addr().unwrap(),
            listener,
            connections: Connections::new(10, ClientMemory::new(4 << 30), Worker { number: 0, count: 1 }),
            view: NodeView {
                regions: Vec::new(),
                disks: Default::default(),
                leaders: Default::default(),
                answers_cluster_probes: true,
                pause: None,
                store: StoreId(1),
                cluster: ClusterId(1),
                mode_default: RouteMode::Proxy,
                numbering: Numbering::CLUSTER,
                settings: Default::default(),
                routes: Vec::new(),
                stores: Vec::new(),
                stats: NodeStats::default(),
                // The view has no shards, so with full order no two slots would have requests in flight together.
                config: ClientLimits {
                    pipeline_order: quorate_resp::PipelineOrder::Slot,
                    ..limits
                },
                key_events: Default::default(),
                scripts: Default::default(),
                sentinel: quorate_resp::Sentinel::new("mymaster").into(),
                diagnosis: Default::default(),
                cursors: Default::default(),
                secret: 1,
                access: Default::default(),
                version: "test",
                cluster_version: quorate_proto::CLUSTER_VERSION_MIN,
                system: &crate::process::ThisSystem,
                pid: 1,
                tcp_port: 1,
            },
            requests: Vec::new(),
            node_commands: Vec::new(),
            now_us: 0,
        }
    }

    /// Lets time pass, and then ticks.
    fn pass(&mut self, ms: u64) {
        self.now_us += ms * 1000;
        self.connections.tick(self.now_us, self.poll.registry());
    }

    fn connect(&mut self) -> Client {
        let client = Client::connect(self.addr).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        // The connection is there already, but the listener does not block.
        let (socket, from) = loop {
            match self.listener.accept() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::yield_now(),
                accepted => break accepted.unwrap(),
            }
        };
        tune(&socket).unwrap();
        let registry = self.poll.registry();
        self.connections
            .add(
                Stream::accepted(socket, None),
                registry,
                (from.port().into(), from.to_string()),
                (RouteMode::Proxy, Numbering::CLUSTER),
                0,
            )
            .unwrap();
        client
    }

    fn process(&mut self, at: usize) {
        if let Some(connection) = self.connections.get(at) {
            let mut context = ClientContext {
                fast_path: None,
                node: &self.view,
                wall_ms: 0,
                requests: &mut self.requests,
                node_commands: &mut self.node_commands,
            };
            connection.session.process(&mut context);
        }
        self.connections.touch(at);
    }

    /// Runs one turn as the reactor does. Waits for events only if nothing can go on without one. Returns whether
    /// anything happened.
    fn turn(&mut self, wait: Duration) -> bool {
        let mut events = Events::with_capacity(64);
        let wait = if self.connections.unfinished() {
            Duration::ZERO
        } else {
            wait
        };
        self.poll.poll(&mut events, Some(wait)).unwrap();
        events.iter().for_each(|event| self.connections.note(event));
        let mut queued = Vec::new();
        self.connections.take_queued(&mut queued);
        for at in queued {
            if self.connections.has_input(at) {
                self.process(at);
            }
            if self.connections.read(at) {
                self.process(at);
            }
        }
        self.connections.flush(self.poll.registry());
        wait.is_zero() || !events.is_empty()
    }

    fn turns_until(&mut self, mut done: impl FnMut(&mut Node) -> bool) {
        let begun = Instant::now();
        while !done(self) {
            assert!(
                begun.elapsed() < Duration::from_secs(20),
                "the connections do not go on"
            );
            self.turn(Duration::from_millis(20));
            self.pass(1);
        }
    }

    /// Runs turns until nothing happens any more.
    fn settle(&mut self) {
        while self.turn(Duration::from_millis(200)) {}
    }

    /// Answers each request with its position in the list.
    fn answer_all(&mut self) {
        self.answer_all_with(|n| n.to_string().into());
    }

    fn answer_all_with(&mut self, value: impl Fn(usize) -> Bytes) {
        for (n, request) in std::mem::take(&mut self.requests).into_iter().enumerate() {
            let at = self
                .connections
                .place_of(ClientSession::connection_of(request.id))
                .unwrap();
            let mut context = ClientContext {
                fast_path: None,
                node: &self.view,
                wall_ms: 0,
                requests: &mut self.requests,
                node_commands: &mut self.node_commands,
            };
            let outcome = ClientOutcome::Done(Answer::Bulk(value(n)));
            self.connections
                .get(at)
                .unwrap()
                .session
                .complete(request.id, outcome, &mut context);
            self.connections.touch(at);
        }
        self.connections.flush(self.poll.registry());
    }
}

fn read_to_end(client: &mut Client) -> String {
    let mut text = String::new();
    client.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn an_end_that_comes_with_the_data_is_not_missed() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    client.write_all(b"PING\r\n").unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    // One event reports both.
    std::thread::sleep(Duration::from_millis(50));
    node.turns_until(|node| node.connections.open() == 0);
    assert_eq!(read_to_end(&mut client), "+PONG\r\n");
}

#[test]
fn a_client_that_ends_its_input_still_gets_what_is_under_way() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    client.write_all(b"GET a\r\nGET b\r\n").unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    node.settle();
    assert_eq!((node.requests.len(), node.connections.open()), (2, 1));
    node.answer_all();
    node.turns_until(|node| node.connections.open() == 0);
    assert_eq!(read_to_end(&mut client), "$1\r\n0\r\n$1\r\n1\r\n");
}

#[test]
fn a_client_that_has_ended_its_input_has_gone_once_it_was_sent_nothing_for_a_timeout() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    client.write_all(b"GET a\r\nGET b\r\n").unwrap();
    node.turns_until(|node| node.requests.len() == 2);
    let second = node.requests.pop().unwrap();
    let id = ClientSession::connection_of(second.id);
    let has_gone =
        |node: &mut Node, at_us: [u64; 3]| at_us.map(|now_us| node.connections.has_gone(id, now_us, 10));
    assert_eq!(has_gone(&mut node, [0, 10, 20]), [false; 3]);
    client.shutdown(std::net::Shutdown::Write).unwrap();
    node.settle();
    assert_eq!(has_gone(&mut node, [30, 39, 40]), [false, false, true]);
    node.answer_all();
    node.settle();
    assert_eq!(has_gone(&mut node, [50, 59, 60]), [false, false, true]);
    let at = node.connections.place_of(id).unwrap();
    node.connections.close(at, node.poll.registry());
    assert_eq!(has_gone(&mut node, [0; 3]), [true; 3]);
}

#[test]
fn a_full_session_leaves_the_rest_in_the_socket_and_goes_on_without_a_new_event() {
    let mut node = Node::new(ClientLimits {
        pipeline_depth_max: 2,
        ..ClientLimits::default()
    });
    let mut client = node.connect();
    client.write_all(b"GET a\r\nGET b\r\nGET c\r\n").unwrap();
    node.turns_until(|node| node.requests.len() == 2);
    // Its event comes and goes while the session needs no input.
    client.write_all(b"GET d\r\nGET e\r\n").unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    node.settle();
    assert_eq!(node.requests.len(), 2);
    let mut answered = 0;
    node.turns_until(|node| {
        answered += node.requests.len();
        node.answer_all();
        node.connections.open() == 0
    });
    assert_eq!(answered, 5);
    assert_eq!(read_to_end(&mut client).lines().count(), 10);
}

#[test]
fn a_client_that_sends_faster_than_it_is_served_does_not_fill_the_memory() {
    let mut node = Node::new(ClientLimits {
        pipeline_depth_max: 4,
        ..ClientLimits::default()
    });
    let mut client = node.connect();
    client.set_nonblocking(true).unwrap();
    let load = b"GET a\r\n".repeat(10_000);
    for _ in 0..200 {
        while client.write(&load).is_ok() {}
        node.answer_all();
        node.turn(Duration::ZERO);
        let connection = node.connections.get(0).unwrap();
        let held = connection.session.input().len();
        assert!(
            held <= READ_BYTES * READS_PER_TURN + load.len(),
            "{held} bytes held"
        );
    }
}

#[test]
fn unread_replies_stop_the_input_and_all_arrive_in_the_end() {
    let mut node = Node::new(ClientLimits {
        output_bytes_max: 100_000,
        ..ClientLimits::default()
    });
    let mut client = node.connect();
    let echo = [
        b"*2\r\n$4\r\nECHO\r\n$50000\r\n".to_vec(),
        vec![b'x'; 50_000],
        b"\r\n".to_vec(),
    ]
    .concat();
    let reply_bytes = echo.len() - b"*2\r\n$4\r\nECHO\r\n".len();
    const ECHOES: usize = 400;
    let mut sender = client.try_clone().unwrap();
    let sending = std::thread::spawn(move || (0..ECHOES).for_each(|_| sender.write_all(&echo).unwrap()));
    node.settle();
    let held = node.connections.get(0).unwrap().session.output().len();
    assert!(held > 0, "the sockets took everything, so nothing is tested");
    assert!(held < 2_000_000, "{held} bytes of replies held");
    let receiving = std::thread::spawn(move || {
        let mut replies = vec![0; ECHOES * reply_bytes];
        client.read_exact(&mut replies).unwrap();
        client
    });
    node.turns_until(|_| receiving.is_finished());
    sending.join().unwrap();
    drop(receiving.join().unwrap());
    node.turns_until(|node| node.connections.open() == 0);
}

/// Most clients do so with every pipeline.
#[test]
fn a_client_that_reads_nothing_before_all_is_sent_gets_all_its_replies() {
    let mut node = Node::new(ClientLimits {
        output_bytes_max: 100_000,
        ..ClientLimits::default()
    });
    let mut client = node.connect();
    let echo = [&b"*2\r\n$4\r\nECHO\r\n$50000\r\n"[..], &[b'x'; 50_000], b"\r\n"].concat();
    let reply_bytes = echo.len() - b"*2\r\n$4\r\nECHO\r\n".len();
    // More than is read ahead at first, and more than the sockets hold.
    const ECHOES: usize = 1000;
    let talking = std::thread::spawn(move || {
        (0..ECHOES).for_each(|_| client.write_all(&echo).unwrap());
        let mut replies = vec![0; ECHOES * reply_bytes];
        client.read_exact(&mut replies).unwrap();
    });
    let mut most_unsent = 0;
    node.turns_until(|node| {
        let connection = node.connections.get(0);
        most_unsent = most_unsent.max(connection.map_or(0, |connection| connection.session.output().len()));
        talking.is_finished()
    });
    talking.join().unwrap();
    assert!(most_unsent < 200_000, "{most_unsent} bytes of replies were kept");
}

#[test]
fn a_client_that_sends_too_much_and_reads_nothing_is_closed() {
    let mut node = Node::new(ClientLimits {
        pipeline_bytes_max: 3_000_000,
        ..ClientLimits::default()
    });
    let (mut client, mut other) = (node.connect(), node.connect());
    let echo = [&b"*2\r\n$4\r\nECHO\r\n$50000\r\n"[..], &[b'x'; 50_000], b"\r\n"].concat();
    let sending = std::thread::spawn(move || while client.write_all(&echo).is_ok() {});
    node.settle();
    node.pass(50);
    node.pass(50);
    node.settle();
    let held = node.connections.get(0).unwrap().session.held();
    assert!((3_000_000..4_000_000).contains(&held), "{held} bytes held");
    node.pass(9_000);
    node.settle();
    assert_eq!(node.connections.open(), 2, "it had no time to read");
    node.pass(2_000);
    assert_eq!((node.connections.open(), node.connections.held), (1, 0));
    sending.join().unwrap();
    other.write_all(b"QUIT\r\n").unwrap();
    node.turns_until(|node| node.connections.open() == 0);
    assert_eq!(read_to_end(&mut other), "+OK\r\n");
}

#[test]
fn the_connection_that_holds_the_most_is_closed_if_all_hold_too_much() {
    let mut node = Node::new(ClientLimits::default());
    node.connections.memory = ClientMemory::new(100_000);
    let mut clients: Vec<Client> = (0..3).map(|_| node.connect()).collect();
    // A huge reply that has been sent excuses nothing.
    (clients.iter_mut()).for_each(|client| client.write_all(b"GETDEL k\r\n").unwrap());
    node.turns_until(|node| node.requests.len() == 3);
    node.answer_all_with(|_| vec![b'v'; 10_000].into());
    (clients.iter_mut()).for_each(|client| client.read_exact(&mut [0; 10_010]).unwrap());
    // These commands are too small to be refused.
    for (client, bytes) in clients.iter_mut().zip([40_000, 50_000, 30_000]) {
        write!(client, "*2\r\n$4\r\nECHO\r\n${}\r\n", bytes + 1).unwrap();
        client.write_all(&vec![b'x'; bytes]).unwrap();
        node.settle();
    }
    assert_eq!(node.connections.open(), 2);
    assert!(node.connections.get(1).is_none(), "the largest is closed");
    for at in [0, 2] {
        clients[at].write_all(b"x\r\nQUIT\r\n").unwrap();
    }
    node.turns_until(|node| node.connections.open() == 0);
    assert_eq!((node.connections.held, node.connections.memory.used()), (0, 0));
}

/// Lets `count` clients each take a value that fills most of the budget.
fn overdraw(node: &mut Node, count: usize) -> (Vec<Client>, usize) {
    let value = Bytes::from(vec![b'v'; 25 << 20]);
    node.connections.memory = ClientMemory::new(32 << 20);
    let mut clients: Vec<Client> = (0..count).map(|_| node.connect()).collect();
    for client in &mut clients {
        client.write_all(b"GETDEL k\r\n").unwrap();
    }
    node.turns_until(|node| node.requests.len() == count);
    node.answer_all_with(|_| value.clone());
    (clients, format!("${}\r\n\r\n", value.len()).len() + value.len())
}

#[test]
fn huge_replies_that_overdraw_the_budget_reach_the_clients_that_read_them() {
    let mut node = Node::new(ClientLimits::default());
    let (mut clients, reply_bytes) = overdraw(&mut node, 4);
    assert!(node.connections.memory.is_overdrawn());
    let _silent = clients.split_off(2);
    let reading = std::thread::spawn(move || {
        for client in &mut clients {
            client.read_exact(&mut vec![0; reply_bytes]).unwrap();
        }
        clients
    });
    while !reading.is_finished() {
        node.turn(Duration::from_millis(20));
    }
    let _readers = reading.join().unwrap();
    node.settle();
    assert_eq!(node.connections.open(), 4);
    node.pass(1);
    node.pass(2_000);
    assert_eq!(node.connections.open(), 2, "the others have read nothing");
    assert!(!node.connections.memory.is_overdrawn());
}

#[test]
fn huge_replies_leave_room_for_other_large_commands() {
    let mut node = Node::new(ClientLimits::default());
    let _readers = overdraw(&mut node, 4);
    let mut writer = node.connect();
    let value = "v".repeat(100_000);
    let command = format!("*3\r\n$3\r\nSET\r\n$1\r\ny\r\n$100000\r\n{value}\r\n");
    writer.write_all(command.as_bytes()).unwrap();
    node.turns_until(|node| node.requests.len() == 1);
    assert!(node.connections.memory.is_overdrawn());
}

#[test]
fn the_overdraft_for_huge_replies_has_a_limit() {
    let mut node = Node::new(ClientLimits::default());
    let _clients = overdraw(&mut node, 20);
    assert_eq!(node.connections.open(), 11);
}

/// The client goes on sending long after the byte that is an error, and reads only then.
#[test]
fn a_protocol_error_arrives_although_the_client_is_still_sending() {
    for (nonsense, reason) in [
        (
            &b"*x\r\n"[..],
            "-ERR Protocol error: invalid multibulk length\r\n",
        ),
        (
            b"*1\r\n$999999999\r\n",
            "-ERR Protocol error: invalid bulk length\r\n",
        ),
    ] {
        let mut node = Node::new(ClientLimits::default());
        let mut client = node.connect();
        let talking = std::thread::spawn(move || {
            client.write_all(b"PING\r\n").unwrap();
            client.write_all(nonsense).unwrap();
            (0..300).for_each(|_| client.write_all(&[b'x'; 100_000]).unwrap());
            read_to_end(&mut client)
        });
        node.turns_until(|_| talking.is_finished());
        assert_eq!(talking.join().unwrap(), format!("+PONG\r\n{reason}"));
        node.turns_until(|node| node.connections.open() == 0);
    }
}

#[test]
fn a_refused_client_gets_the_reason_although_it_sends_first() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    node.connections.refuse(0, "ERR no room");
    assert_eq!(
        (node.connections.tally().served, node.connections.refused()),
        (0, 1)
    );
    let talking = std::thread::spawn(move || {
        (0..200).for_each(|_| client.write_all(&[b'x'; 100_000]).unwrap());
        read_to_end(&mut client)
    });
    node.turns_until(|_| talking.is_finished());
    assert_eq!(talking.join().unwrap(), "-ERR no room\r\n");
    node.turns_until(|node| node.connections.open() == 0);
    assert_eq!(
        (node.connections.tally().served, node.connections.refused()),
        (0, 0)
    );
}

#[test]
fn a_client_that_stays_after_the_last_reply_is_closed() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    client.write_all(b"*x\r\n").unwrap();
    node.settle();
    assert!(read_to_end(&mut client).starts_with("-ERR Protocol error"));
    assert_eq!(node.connections.open(), 1);
    node.pass(50);
    node.pass(6_000);
    assert_eq!(node.connections.open(), 0);
}

/// One client reads a large reply as fast as it can. The replies of the others go between its slices.
#[test]
fn a_large_reply_is_written_a_slice_at_a_time() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    client.write_all(b"GET a\r\n").unwrap();
    node.turns_until(|node| node.requests.len() == 1);
    let request = node.requests.remove(0);
    const BYTES: usize = 20 << 20;
    let value = Bytes::from(vec![b'x'; BYTES]);
    let mut context = ClientContext {
        fast_path: None,
        node: &node.view,
        wall_ms: 0,
        requests: &mut node.requests,
        node_commands: &mut node.node_commands,
    };
    let connection = node.connections.get(0).unwrap();
    let outcome = ClientOutcome::Done(Answer::Bulk(value));
    connection.session.complete(request.id, outcome, &mut context);
    node.connections.touch(0);
    let reading = std::thread::spawn(move || {
        let mut reply = vec![0; BYTES + "$20971520\r\n\r\n".len()];
        client.read_exact(&mut reply).unwrap();
        client
    });
    let (mut before, mut most) = (0, 0);
    node.turns_until(|node| {
        let (_, sent) = node.connections.bytes();
        most = most.max(sent - before);
        before = sent;
        reading.is_finished()
    });
    drop(reading.join().unwrap());
    assert!(most <= WRITE_BYTES as u64, "{most} bytes in one turn");
}

#[test]
fn an_idle_connection_gives_up_its_buffers_and_a_busy_one_loses_nothing() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    let room = |node: &mut Node| {
        node.connections.free_buffers();
        let session = &mut node.connections.get(0).unwrap().session;
        (session.input().capacity(), session.output().capacity())
    };
    client.write_all(b"PING\r\nGET a\r\nGET").unwrap();
    node.turns_until(|node| node.requests.len() == 1);
    node.answer_all();
    assert!(room(&mut node).0 > 0);
    client.write_all(b" b\r\n").unwrap();
    node.turns_until(|node| node.requests.len() == 1);
    node.answer_all();
    assert_eq!(room(&mut node), (0, 0));
    client.write_all(b"QUIT\r\n").unwrap();
    node.settle();
    assert_eq!(read_to_end(&mut client), "+PONG\r\n$1\r\n0\r\n$1\r\n0\r\n+OK\r\n");
}

#[test]
fn a_later_connection_has_a_greater_id() {
    let mut node = Node::new(ClientLimits::default());
    for _ in 0..FREE_PLACES_MIN {
        drop(node.connect());
        node.turns_until(|node| node.connections.open() == 0);
    }
    // The first takes a place that was used before, the second a new one.
    let mut last = FREE_PLACES_MIN as u64;
    let mut clients: Vec<Client> = (0..3).map(|_| node.connect()).collect();
    for client in &mut clients {
        client.write_all(b"CLIENT ID\r\nQUIT\r\n").unwrap();
    }
    node.turns_until(|node| node.connections.open() == 0);
    for client in &mut clients {
        let reply = read_to_end(client);
        let id: u64 = reply[1..].lines().next().unwrap().parse().unwrap();
        assert!(id > last, "{id} after {last}");
        last = id;
    }
}

#[test]
fn a_large_command_is_read_over_several_turns() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    let bytes = 3 * READ_BYTES * READS_PER_TURN;
    let sending = std::thread::spawn(move || {
        write!(client, "*2\r\n$4\r\nECHO\r\n${bytes}\r\n").unwrap();
        client.write_all(&vec![b'x'; bytes]).unwrap();
        client.write_all(b"\r\nQUIT\r\n").unwrap();
        read_to_end(&mut client).len()
    });
    node.turns_until(|_| sending.is_finished());
    let headers = format!("${bytes}\r\n").len() + 2;
    assert_eq!(sending.join().unwrap(), headers + bytes + "+OK\r\n".len());
    assert_eq!(node.connections.open(), 0);
}

#[test]
fn a_client_that_disconnects_is_closed_and_its_id_finds_no_connection() {
    let mut node = Node::new(ClientLimits::default());
    let mut client = node.connect();
    client.write_all(b"PING\r\nGET a\r\n").unwrap();
    node.turns_until(|node| node.requests.len() == 1);
    // Closing with a reply unread resets the connection.
    drop(client);
    node.turns_until(|node| node.connections.open() == 0);
    let id = ClientSession::connection_of(node.requests[0].id);
    assert_eq!(node.connections.place_of(id), None);
    let _others: Vec<Client> = (0..20).map(|_| node.connect()).collect();
    assert_eq!(node.connections.place_of(id), None);
}

#[test]
fn places_are_used_again_late_and_under_other_ids() {
    let mut node = Node::new(ClientLimits::default());
    let mut seen = std::collections::BTreeSet::new();
    for n in 0..FREE_PLACES_MIN + 50 {
        let client = node.connect();
        let at = n % FREE_PLACES_MIN;
        assert!(
            seen.insert(node.connections.get(at).unwrap().id),
            "an id came back"
        );
        drop(client);
        node.turns_until(|node| node.connections.open() == 0);
    }
    assert_eq!(node.connections.places.len(), FREE_PLACES_MIN);
}

#[test]
fn connections_with_a_backlog_share_the_bytes_of_a_turn() {
    const SENT: usize = 32 << 10;
    let mut node = Node::new(ClientLimits::default());
    let mut clients = Vec::from_iter((0..=50).map(|_| node.connect()));
    for (at, client) in clients[..50].iter_mut().enumerate() {
        let mut bytes = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n".to_vec();
        bytes.resize(SENT, b'v');
        client.write_all(&bytes).unwrap();
        node.connections.get(at).unwrap().has_backlog = true;
    }
    clients[50].write_all(b"GET a\r\n").unwrap();
    let mut most = 0;
    while node.connections.bytes_in < 50 * SENT as u64 || node.requests.is_empty() {
        let before = node.connections.bytes_in;
        node.turn(Duration::from_secs(20));
        most = most.max(node.connections.bytes_in - before);
    }
    assert!(
        most <= READ_BYTES_PER_TURN + SENT as u64,
        "{most} bytes in one turn"
    );
}
