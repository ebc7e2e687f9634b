//! How clients find a live node: Sentinel's commands and `/servez`. `scripts/clients/failover-check` tests real client
//! libraries.

use std::time::Duration;

use quorate::client::{Client, Reply};
use rustix::process::Signal;

use crate::support::http::send;
use crate::support::{Cluster, Node, ask, bulk, metric, ok, quorate, run_to_end, until};

const ADDRESS: &str = "SENTINEL get-master-addr-by-name mymaster";
const PATIENCE: Duration = Duration::from_secs(60);

fn status(node: &Node, path: &str) -> u16 {
    send(node, "GET", path, "", "").0
}

fn words(text: &str) -> Vec<Reply> {
    text.split(' ').map(bulk).collect()
}

fn address(node: &Node) -> Reply {
    Reply::Array(words(&format!("127.0.0.1 {}", node.client)))
}

fn list(reply: Reply) -> Vec<Reply> {
    match reply {
        Reply::Array(items) => items,
        other => panic!("{other:?} instead of a list"),
    }
}

fn is_error(reply: &Reply, start: &str) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(start))
}

fn connect(node: &Node, command: &str) -> Client {
    let mut client = Client::connect(&node.addr(), PATIENCE).unwrap();
    assert!(!is_error(&ask(&mut client, command), ""), "{command}");
    client
}

#[test]
fn a_node_names_itself_to_users_who_know_the_name() {
    let cluster = Cluster::alone_with(&["--sentinel-name", "shop", "--requirepass", "sesame"]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.client(0));
    until("it serves, and says so to anybody", || {
        status(node, "/servez") == 200
    });
    assert!(is_error(&ask(client, "SENTINEL masters"), "NOAUTH"));
    assert_eq!(ask(client, "AUTH sesame"), ok());
    assert_eq!(
        list(ask(client, "ROLE")),
        [bulk("master"), Reply::Int(0), Reply::Array(vec![])]
    );
    assert_eq!(ask(client, "ACL SETUSER app on nopass +@all -@admin"), ok());
    assert_eq!(ask(client, "ACL SETUSER reader on nopass +get"), ok());
    assert_eq!(ask(client, "AUTH app any"), ok());

    assert_eq!(
        ask(client, "SENTINEL get-master-addr-by-name shop"),
        address(node)
    );
    let master = ask(client, "SENTINEL master shop");
    assert!(
        list(master.clone()).starts_with(&words(&format!("name shop ip 127.0.0.1 port {}", node.client)))
    );
    assert_eq!(list(ask(client, "SENTINEL masters")), [master]);
    assert_eq!(ask(client, ADDRESS), Reply::Nil);
    for others in ["replicas", "slaves", "sentinels"] {
        assert!(list(ask(client, &format!("SENTINEL {others} shop"))).is_empty());
        assert!(is_error(
            &ask(client, &format!("SENTINEL {others} x")),
            "ERR No such master"
        ));
        assert!(is_error(
            &ask(client, &format!("SENTINEL {others}")),
            "ERR wrong number"
        ));
    }
    assert_eq!(ask(client, "AUTH reader any"), ok());
    assert!(is_error(&ask(client, "SENTINEL masters"), "NOPERM"));
}

#[test]
fn a_name_that_would_garble_an_announcement_is_refused() {
    for name in ["two words", "a,b", &"x".repeat(65)] {
        let mut command = quorate();
        command.args(["serve", "--check", "--data", "unused", "--sentinel-name", name]);
        let (code, said) = run_to_end(command, PATIENCE);
        assert!(
            code == Some(2) && said.contains("1 to 64 letters"),
            "{code:?} {said}"
        );
    }
}

#[test]
fn a_lost_node_is_announced_and_one_that_is_cut_off_sends_its_clients_away() {
    let mut cluster = Cluster::start(3, &["--workers", "2"]);
    let ports = [0, 2].map(|at| cluster.nodes[at].client);
    let flags = |node: &Node| {
        let others = list(ask(&mut connect(node, "PING"), "SENTINEL sentinels mymaster"));
        Vec::from_iter(others.into_iter().filter_map(|other| list(other).pop()))
    };
    until("the first node has seen both others", || {
        metric(&cluster.nodes[0], "peer_connected") > 1.0 && status(&cluster.nodes[0], "/readyz") == 200
    });
    // One for each worker.
    let listeners = [(); 2].map(|()| connect(&cluster.nodes[0], "SUBSCRIBE +switch-master"));
    let mut bystander = connect(&cluster.nodes[0], "PSUBSCRIBE *");
    cluster.nodes[2].kill();
    let node = &cluster.nodes[0];
    let switch = bulk(&format!("mymaster 127.0.0.1 {} 127.0.0.1 {}", ports[1], ports[0]));
    for mut listener in listeners {
        while list(listener.receive().unwrap())[2] != switch {}
    }
    assert_eq!(list(ask(&mut bystander, "PING"))[0], bulk("pong"));
    assert_eq!(flags(node)[1], bulk("s_down,sentinel,disconnected"));

    let names_itself = || {
        let command: Vec<&[u8]> = ADDRESS.split(' ').map(str::as_bytes).collect();
        cluster
            .client(0)
            .command(&command)
            .is_ok_and(|reply| reply == address(node))
    };
    let clients = ["PING", "SUBSCRIBE news"].map(|command| connect(node, command));
    until("it names itself", names_itself);
    cluster.nodes[1].signal(Signal::STOP);
    for client in clients {
        let (socket, _) = client.into_socket();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        assert_eq!(
            socket.peek(&mut [0]).unwrap(),
            0,
            "the node closes the connection"
        );
    }
    until("it does not serve", || status(node, "/servez") == 503);
    assert!(is_error(&ask(&mut cluster.client(0), ADDRESS), "CLUSTERDOWN"));
    assert!(list(ask(&mut cluster.client(0), "SENTINEL masters")).is_empty());

    cluster.nodes[1].signal(Signal::CONT);
    until("it serves again", || {
        names_itself() && status(node, "/servez") == 200
    });
}
