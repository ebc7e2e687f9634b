//! The Sentinel port, on real nodes. `failover` tests the Sentinel commands of the client port.

use std::time::Duration;

use quorate::client::{Client, Reply};
use rustix::process::Signal;

use crate::support::proxy::{End, Proxy};
use crate::support::{Cluster, Node, SHARDS, ask, bulk, free_ports, ok, until};

const ADDRESS: &str = "SENTINEL get-master-addr-by-name mymaster";
const PATIENCE: Duration = Duration::from_secs(60);
/// For tests in which no node fails. A master that stalls for three election timeouts is replaced, by default after 1.5 s.
const SLOW_FAILOVER: &[&str] = &["--election-ticks=20"];
/// The fields of Redis 8's Sentinel: those of every instance, and those that follow for each role.
const FIELDS: &str = "name ip port runid flags link-pending-commands link-refcount last-ping-sent last-ok-ping-reply \
                      last-ping-reply down-after-milliseconds";
const OF_MASTER: &str = "info-refresh role-reported role-reported-time config-epoch num-slaves num-other-sentinels \
                         quorum failover-timeout parallel-syncs";
const OF_REPLICA: &str = "info-refresh role-reported role-reported-time master-link-down-time master-link-status \
                          master-host master-port slave-priority slave-repl-offset replica-announced";
const OF_SENTINEL: &str = "last-hello-message voted-leader voted-leader-epoch";

/// Three nodes, each with a Sentinel port.
struct Sentinels {
    cluster: Cluster,
    ports: [u16; 3],
    /// The client ports that the nodes advertise.
    advertised: [u16; 3],
}

impl Sentinels {
    fn start(cluster: Cluster) -> Self {
        let advertised = [0, 1, 2].map(|at| cluster.nodes[at].client);
        Self::advertising(cluster, advertised)
    }

    fn advertising(mut cluster: Cluster, advertised: [u16; 3]) -> Self {
        let ports = free_ports();
        for ((node, port), client) in cluster.nodes.iter_mut().zip(ports).zip(advertised) {
            node.args.push(format!("--advertise-listen=127.0.0.1:{client}"));
            node.args.push(format!("--sentinel-listen=127.0.0.1:{port}"));
            node.start();
        }
        cluster.wait_ready();
        Self {
            cluster,
            ports,
            advertised,
        }
    }

    /// The node that a Sentinel names as the master, if it answers.
    fn named_by(&self, at: usize) -> Option<usize> {
        let reply = try_ask(self.ports[at], ADDRESS)?;
        let is_named = |port: &u16| text(&reply) == format!("127.0.0.1 {port}");
        self.advertised.iter().position(is_named)
    }

    /// Waits until these Sentinels name one of themselves, and each lists the others as healthy replicas.
    fn master_among(&self, among: &[usize]) -> usize {
        let mut master = None;
        until("the Sentinels agree", || {
            master = self.named_by(among[0]).filter(|master| among.contains(master));
            let agrees = |at: &usize| {
                let replicas = try_ask(self.ports[*at], "SENTINEL replicas mymaster");
                let healthy = replicas.map(|replicas| text(&replicas).matches("flags slave ").count());
                self.named_by(*at) == master && healthy == Some(among.len() - 1)
            };
            master.is_some() && among.iter().all(agrees)
        });
        master.unwrap()
    }

    fn listen(&self, at: usize, command: &str) -> Client {
        let mut client = connect(self.ports[at]);
        assert!(text(&ask(&mut client, command)).contains("subscribe"));
        client
    }

    /// Waits until all but `old` have announced a new master, by name and by pattern. Returns that master.
    fn fail_over(&mut self, old: usize, fault: impl FnOnce(&mut Node)) -> usize {
        let others = Vec::from_iter((0..3).filter(|at| *at != old));
        let commands = ["SUBSCRIBE +switch-master", "PSUBSCRIBE *"];
        let listeners = others
            .iter()
            .flat_map(|at| commands.map(|command| self.listen(*at, command)));
        let listeners: Vec<Client> = listeners.collect();
        fault(&mut self.cluster.nodes[old]);
        let new = self.master_among(&others);
        let [from, to] = [old, new].map(|at| self.advertised[at]);
        for mut listener in listeners {
            let event = next_on(&mut listener, "+switch-master");
            assert_eq!(event, format!("mymaster 127.0.0.1 {from} 127.0.0.1 {to}"));
        }
        new
    }
}

fn connect(port: u16) -> Client {
    Client::connect(&format!("127.0.0.1:{port}"), PATIENCE).unwrap()
}

/// `None` if the node closes the connection.
fn try_ask(port: u16, command: &str) -> Option<Reply> {
    let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    connect(port).command(&words).ok()
}

/// The words of a reply.
fn text(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text.clone(),
        Reply::Int(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Nil => "nil".to_owned(),
        Reply::Array(items) => Vec::from_iter(items.iter().map(text)).join(" "),
    }
}

fn say(client: &mut Client, command: &str) -> String {
    text(&ask(client, command))
}

/// The next message on a channel.
fn next_on(listener: &mut Client, channel: &str) -> String {
    loop {
        let message = text(&listener.receive().unwrap());
        if let Some((_, payload)) = message.split_once(&format!(" {channel} ")) {
            return payload.to_owned();
        }
    }
}

/// The values of a field in a list of instances that have exactly these fields.
fn values(instances: &str, of_role: &str, field: &str) -> Vec<String> {
    let names = Vec::from_iter(FIELDS.split(' ').chain(of_role.split(' ')));
    let words = Vec::from_iter(instances.split(' '));
    for instance in words.chunks(2 * names.len()) {
        assert_eq!(Vec::from_iter(instance.iter().step_by(2).copied()), names);
    }
    let pairs = words.chunks(2).filter(|pair| pair[0] == field);
    let mut values: Vec<String> = pairs.map(|pair| pair[1].to_owned()).collect();
    values.sort();
    values
}

#[test]
fn the_port_replies_as_redis_sentinel_and_its_replicas_serve_reads() {
    let sentinels = Sentinels::start(Cluster::prepare(3, SLOW_FAILOVER));
    let master = sentinels.master_among(&[0, 1, 2]);
    let (cluster, client) = (&sentinels.cluster, &mut connect(sentinels.ports[1]));
    let port = cluster.nodes[master].client;
    let but = |skipped: usize, ports: [u16; 3]| {
        let mut others = Vec::from_iter((0..3).filter(|at| *at != skipped).map(|at| ports[at].to_string()));
        others.sort();
        others
    };
    for (command, reply) in [
        ("PING", "PONG"),
        ("ROLE", "sentinel mymaster"),
        ("CLIENT SETNAME app", "OK"),
        ("CLIENT TRACKING ON OPTIN", "OK"),
        ("INFO replication", ""),
        ("SENTINEL get-master-addr-by-name other", "nil"),
        ("SENTINEL ckquorum other", "ERR No such master with that name"),
        (
            "SENTINEL ckquorum mymaster",
            "OK 3 usable Sentinels. Quorum and failover authorization can be reached",
        ),
        (
            "GET a",
            "ERR unknown command 'GET', with args beginning with: 'a' ",
        ),
        (
            "SELECT 0",
            "ERR unknown command 'SELECT', with args beginning with: '0' ",
        ),
        (
            "SPUBLISH a b",
            "ERR unknown command 'SPUBLISH', with args beginning with: 'a' 'b' ",
        ),
        (
            "PUBLISH +switch-master b",
            "ERR Only HELLO messages are accepted by Sentinel instances.",
        ),
    ] {
        assert_eq!(say(client, command), reply);
    }
    assert!(say(client, "HELLO 2").ends_with(" mode sentinel modules "));
    let info = say(client, "INFO");
    for line in [
        "redis_mode:sentinel".to_owned(),
        format!("tcp_port:{}", sentinels.ports[1]),
        format!("master0:name=mymaster,status=ok,address=127.0.0.1:{port},slaves=2,sentinels=3"),
    ] {
        assert!(info.lines().any(|given| given == line), "{line} is not in {info}");
    }
    for command in ["SENTINEL masters", "SENTINEL master mymaster"] {
        assert_eq!(
            values(&say(client, command), OF_MASTER, "port"),
            [port.to_string()]
        );
    }
    let others = say(client, "SENTINEL sentinels mymaster");
    assert_eq!(values(&others, OF_SENTINEL, "port"), but(1, sentinels.ports));
    let replicas = say(client, "SENTINEL slaves mymaster");
    let clients = [0, 1, 2].map(|at| cluster.nodes[at].client);
    assert_eq!(values(&replicas, OF_REPLICA, "port"), but(master, clients));
    assert_eq!(values(&replicas, OF_REPLICA, "master-link-status"), ["ok", "ok"]);
    assert_eq!(
        values(&replicas, OF_REPLICA, "master-port"),
        vec![port.to_string(); 2]
    );

    assert_eq!(ask(&mut cluster.client(master), "SET k v"), ok());
    for at in 0..3 {
        let client = &mut cluster.client(at);
        assert_eq!(ask(client, "GET k"), bulk("v"));
        assert_eq!(say(client, "ROLE"), "master 0 ");
        assert!(!say(client, "INFO all").contains("# Sentinel"));
        assert_eq!(ask(client, "CLIENT SETINFO lib-name rueidis"), ok());
        let of_replica = format!("slave 127.0.0.1 {port} connected 0");
        assert_eq!(
            say(client, "ROLE"),
            if at == master { "master 0 " } else { &of_replica }
        );
    }
}

#[test]
fn no_client_can_forge_an_event_on_either_port() {
    let [port] = free_ports();
    let cluster = Cluster::alone_with(&[&format!("--sentinel-listen=127.0.0.1:{port}")]);
    until("it answers", || {
        try_ask(port, "PING").is_some_and(|reply| text(&reply) == "PONG")
    });
    let mut listeners = [port, cluster.nodes[0].client].map(connect);
    for listener in &mut listeners {
        assert_eq!(say(listener, "PSUBSCRIBE *"), "psubscribe * 1");
    }
    let client = &mut cluster.client(0);
    let session = say(client, "ONCE OPEN");
    for command in [
        "PUBLISH +switch-master forged",
        "PUBLISH +reboot forged",
        "SPUBLISH +switch-master forged",
        "EVAL return(redis.call('publish','+switch-master','forged')) 0",
        &format!("ONCE {session} 1 PUBLISH +sentinel forged"),
    ] {
        assert!(
            say(client, command).starts_with("ERR this channel is reserved"),
            "{command}"
        );
    }
    assert_eq!(ask(client, "MULTI"), ok());
    assert!(say(client, "PUBLISH +switch-master forged").starts_with("ERR this channel is reserved"));
    assert!(say(client, "EXEC").starts_with("EXECABORT"));
    assert_eq!(
        say(client, "PUBLISH news hello"),
        "1",
        "only the client port counts"
    );
    assert_eq!(text(&listeners[1].receive().unwrap()), "pmessage * news hello");
    assert_eq!(say(&mut listeners[0], "PING"), "pong ");
    assert!(say(client, "SENTINEL ckquorum mymaster").starts_with("OK 1 usable Sentinels"));
}

#[test]
fn the_master_changes_when_it_crashes_hangs_or_stops_and_not_when_it_returns() {
    let mut sentinels = Sentinels::start(Cluster::prepare(3, &[]));
    let first = sentinels.master_among(&[0, 1, 2]);
    let second = sentinels.fail_over(first, Node::kill);
    let mut listener = sentinels.listen(second, "SUBSCRIBE -sdown");
    sentinels.cluster.nodes[first].start();
    let replica = format!(
        "slave 127.0.0.1:{0} 127.0.0.1 {0} @ mymaster ",
        sentinels.cluster.nodes[first].client
    );
    while !next_on(&mut listener, "-sdown").starts_with(&replica) {}
    assert_eq!(sentinels.master_among(&[0, 1, 2]), second);

    let third = sentinels.fail_over(second, |node| node.signal(Signal::STOP));
    sentinels.cluster.nodes[second].signal(Signal::CONT);
    until("the old master answers", || {
        let named = sentinels.named_by(second);
        assert_ne!(named, Some(second), "it calls its clients back");
        named.is_some()
    });
    assert_eq!(sentinels.master_among(&[0, 1, 2]), third);
    sentinels.fail_over(third, |node| node.signal(Signal::TERM));
}

#[test]
fn a_sentinel_that_has_lost_the_master_does_not_list_it_as_healthy() {
    // One worker answers both questions, so the second answer is no older than the first.
    let mut sentinels = Sentinels::start(Cluster::prepare(3, &["--workers", "1"]));
    let old = sentinels.master_among(&[0, 1, 2]);
    let other = (old + 1) % 3;
    let (client, sentinel) = (
        &mut sentinels.cluster.client(other),
        &mut connect(sentinels.ports[other]),
    );
    sentinels.cluster.nodes[old].kill();
    until("the connection breaks", || {
        say(client, "CLUSTER NODES").contains("disconnected")
    });
    let master = say(sentinel, "SENTINEL master mymaster");
    let is_old = master.contains(&format!("port {} ", sentinels.advertised[old]));
    assert!(!is_old || master.contains("master,disconnected"), "{master}");
}

#[test]
fn a_master_that_is_cut_off_is_replaced_and_sends_its_clients_away() {
    let proxy = Proxy::new(1);
    let cluster = Cluster::prepare_each(3, SHARDS, &[], |own, peers| {
        let reached = |(to, port): (usize, &u16)| match to == own {
            true => *port,
            false => proxy.link(End::Node(own), End::Node(to), *port),
        };
        peers.iter().enumerate().map(reached).collect()
    });
    let mut sentinels = Sentinels::start(cluster);
    let old = sentinels.master_among(&[0, 1, 2]);
    let clients = [
        sentinels.listen(old, "SUBSCRIBE +switch-master"),
        sentinels.cluster.client(old),
    ];
    let new = sentinels.fail_over(old, |_| proxy.partition(3, &[&[(old + 1) % 3, (old + 2) % 3]]));
    for client in clients {
        let (socket, _) = client.into_socket();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        assert_eq!(
            socket.peek(&mut [0]).unwrap(),
            0,
            "the node closes the connection"
        );
    }
    let client = &mut connect(sentinels.ports[old]);
    for command in ["HELLO 2", "PING", ADDRESS, "SENTINEL replicas mymaster"] {
        assert!(say(client, command).starts_with("CLUSTERDOWN"), "{command}");
    }
    assert!(say(client, "SENTINEL ckquorum mymaster").starts_with("NOQUORUM 1 usable"));
    proxy.heal();
    assert_eq!(sentinels.master_among(&[0, 1, 2]), new);
}

#[test]
fn a_master_whose_client_address_fails_is_replaced() {
    let (proxy, cluster) = (Proxy::new(1), Cluster::prepare(3, &[]));
    let advertised = [0, 1, 2].map(|at| proxy.link(End::Clients, End::Node(at), cluster.nodes[at].client));
    let mut sentinels = Sentinels::advertising(cluster, advertised);
    let old = sentinels.master_among(&[0, 1, 2]);
    let new = sentinels.fail_over(old, |_| proxy.refuse_clients(old));
    until("the old master agrees", || sentinels.named_by(old) == Some(new));
    assert_eq!(ask(&mut connect(advertised[new]), "SET k v"), ok());
}

#[test]
fn an_administrator_moves_the_master_even_if_no_node_reaches_the_advertised_addresses() {
    let sentinels = Sentinels::advertising(Cluster::prepare(3, SLOW_FAILOVER), free_ports());
    let old = sentinels.master_among(&[0, 1, 2]);
    let log = |at: usize| std::fs::read_to_string(sentinels.cluster.nodes[at].log()).unwrap();
    until("all probes fail", || {
        (0..3).all(|at| log(at).matches("Sentinel cannot reach").count() >= 2)
    });
    assert_eq!(sentinels.master_among(&[0, 1, 2]), old);

    let failover = "SENTINEL failover mymaster";
    assert_eq!(
        say(&mut sentinels.cluster.client(0), failover),
        "NOGOODSLAVE No suitable replica to promote"
    );
    let client = &mut connect(sentinels.ports[0]);
    assert_eq!(
        say(client, "SENTINEL failover other"),
        "ERR No such master with that name"
    );
    assert_eq!(say(client, "ACL SETUSER app on >secret +sentinel"), "OK");
    assert!(
        !say(client, "ACL GETUSER app").contains("failover"),
        "older nodes can read the rules"
    );
    assert_eq!(
        say(client, "ACL SETUSER operator on >secret +sentinel|failover"),
        "OK"
    );
    assert_eq!(say(client, "AUTH app secret"), "OK");
    assert!(say(client, failover).starts_with("NOPERM"));
    assert_eq!(say(client, "AUTH operator secret"), "OK");
    let mut listener = sentinels.listen(1, "SUBSCRIBE +switch-master +sdown");
    listener.receive().unwrap();
    until("a replica can take over", || say(client, failover) == "OK");
    let event = text(&listener.receive().unwrap());
    let [from, to] = [old, sentinels.master_among(&[0, 1, 2])].map(|at| sentinels.advertised[at]);
    assert_eq!(
        event,
        format!("message +switch-master mymaster 127.0.0.1 {from} 127.0.0.1 {to}")
    );
    until("it is audited", || {
        log(0)
            .lines()
            .any(|line| line.contains(failover) && line.contains("operator"))
    });
}
