//! A test fixture: a cluster of real processes with a proxy on every link, which injects faults. A *row* is a scenario
//! of docs/internals/scenarios.md, except for the type `Row`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate::client::{Client, Reply};

use crate::support::proxy::{End, LinkFaults, Proxy};
use crate::support::{Cluster, TIMEOUT, ask};

/// The longest time that any recovery may take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// The unreliable network of scenario NET-01, between nodes. Losses are in ten thousandths.
pub(crate) const BETWEEN_NODES: LinkFaults = LinkFaults {
    delay_ms_max: 26,
    loss: 50,
};
/// The same between clients and nodes.
pub(crate) const BEFORE_NODES: LinkFaults = LinkFaults {
    delay_ms_max: 26,
    loss: 1_000,
};
/// The limit of a shard's log, in bytes. It is the least that a node keeps, and replaces the limit of MIT 6.5840.
pub(crate) const M: u64 = 64 << 10;

/// Whether `ctl` failed because the cluster did not serve just then. It names the outcome in words, without the code of
/// the node's reply.
pub(crate) fn was_not_served(stderr: &str) -> bool {
    let outcomes = ["outcome unknown: ", "not applied: ", "no answer: "];
    outcomes.iter().any(|outcome| stderr.contains(outcome))
}

/// Repeats a command while its shard does not serve. It must do no harm if it runs twice.
pub(crate) fn until_answered(addr: &str, command: &str) -> Reply {
    let deadline = Instant::now() + PATIENCE;
    let codes = ["NOTAPPLIED ", "UNKNOWN ", "CLUSTERDOWN "];
    loop {
        match ask(&mut Client::connect(addr, PATIENCE).unwrap(), command) {
            Reply::Error(why) if codes.iter().any(|code| why.starts_with(code)) => {
                assert!(Instant::now() < deadline, "{command}: {why}");
            }
            reply => return reply,
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// The random numbers of a row, from its seed.
pub(crate) struct Chance(u64);

impl Chance {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33) % end
    }

    pub(crate) fn range(&mut self, from: u64, end: u64) -> u64 {
        from + self.below(end - from)
    }
}

/// A replica as its node reports it.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) replica: u64,
    pub(crate) leads: bool,
    pub(crate) applied: u64,
    pub(crate) last: u64,
    pub(crate) log_base: u64,
    pub(crate) log_bytes: u64,
}

pub(crate) struct Net {
    pub(crate) cluster: Cluster,
    pub(crate) proxy: Proxy,
    /// The addresses at which clients reach the nodes through the proxy.
    pub(crate) addrs: Vec<String>,
    pub(crate) seed: u64,
}

impl Net {
    /// Starts nodes with one data shard on all of them, and waits until they are ready. The schedulers are off, so the
    /// row decides which stores hold it.
    pub(crate) fn start(row: &str, nodes: u16, more: &[&str]) -> Self {
        let replicas = nodes.to_string();
        let all = ["--replicas", &replicas, "--schedule", "off"];
        Self::start_with(row, nodes, 1, &[&all, more].concat())
    }

    /// Starts nodes with this many shards, and waits until they are ready.
    pub(crate) fn start_with(row: &str, nodes: u16, shards: u16, more: &[&str]) -> Self {
        let seed = std::env::var("QUORATE_SEED")
            .ok()
            .and_then(|seed| seed.parse().ok());
        let clock = || {
            u64::from(
                std::time::SystemTime::now()
                    .duration_since(std::time::UNIX_EPOCH)
                    .unwrap()
                    .subsec_micros(),
            )
        };
        let seed = seed.unwrap_or_else(clock);
        println!("row {row}, QUORATE_SEED={seed}");
        let proxy = Proxy::new(seed);
        let more = [&["--log-segment-bytes", "4MiB"], more].concat();
        let mut cluster = Cluster::prepare_each(nodes, shards, &more, |own, peers| {
            let reached = |(to, port): (usize, &u16)| {
                if to == own {
                    *port
                } else {
                    proxy.link(End::Node(own), End::Node(to), *port)
                }
            };
            peers.iter().enumerate().map(reached).collect()
        });
        let mut addrs = Vec::new();
        for (at, node) in cluster.nodes.iter_mut().enumerate() {
            let addr = format!(
                "127.0.0.1:{}",
                proxy.link(End::Clients, End::Node(at), node.client)
            );
            node.args.extend(["--advertise-listen".to_owned(), addr.clone()]);
            addrs.push(addr);
            node.start();
        }
        cluster.wait_ready();
        Self {
            cluster,
            proxy,
            addrs,
            seed,
        }
    }

    pub(crate) fn nodes(&self) -> usize {
        self.cluster.nodes.len()
    }

    pub(crate) fn chance(&self) -> Chance {
        Chance::new(self.seed)
    }

    pub(crate) fn unreliable(&self) {
        self.proxy.set_faults(BETWEEN_NODES);
        self.proxy.set_client_faults(BEFORE_NODES);
    }

    pub(crate) fn reliable(&self) {
        self.proxy.set_faults(LinkFaults::default());
        self.proxy.set_client_faults(LinkFaults::default());
        self.proxy.heal();
    }

    /// A client that is connected to one node directly, not through the proxy.
    pub(crate) fn at(&self, node: usize) -> Client {
        Client::connect(&self.cluster.nodes[node].addr(), PATIENCE).unwrap()
    }

    /// The replicas of a node by shard. Empty while the node is down.
    pub(crate) fn rows(&self, node: usize) -> BTreeMap<u64, Row> {
        let addr = self.cluster.nodes[node].addr();
        let reply =
            Client::connect(&addr, TIMEOUT).and_then(|mut client| client.command(&[b"QUORATE", b"STATUS"]));
        let Ok(Reply::Array(rows)) = reply else {
            return BTreeMap::new();
        };
        let row = |row: Reply| {
            let Reply::Array(fields) = row else {
                panic!("{row:?}")
            };
            let field = |name: &str| {
                let is_it = |pair: &&[Reply]| {
                    pair[0] == Reply::Bulk(name.into()) || pair[0] == Reply::Simple(name.into())
                };
                fields
                    .chunks(2)
                    .find(is_it)
                    .map(|pair| pair[1].clone())
                    .unwrap_or_else(|| panic!("{name} in {fields:?}"))
            };
            let number = |name: &str| match field(name) {
                Reply::Int(number) => number as u64,
                other => panic!("{name}: {other:?}"),
            };
            let leads = matches!(field("role"), Reply::Bulk(role) if role == b"leader")
                || field("role") == Reply::Simple("leader".into());
            let row = Row {
                replica: number("replica"),
                leads,
                applied: number("applied"),
                last: number("last"),
                log_base: number("log-base"),
                log_bytes: number("log-bytes"),
            };
            (number("shard"), row)
        };
        rows.into_iter().map(row).collect()
    }

    /// Waits until one of these nodes leads the shard and answers a read.
    pub(crate) fn leader(&self, shard: u64, among: &[usize]) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leads = |node: &&usize| self.rows(**node).get(&shard).is_some_and(|row| row.leads);
            if let Some(node) = among.iter().find(leads)
                && !matches!(ask(&mut self.at(*node), "GET any"), Reply::Error(_))
            {
                return *node;
            }
            assert!(Instant::now() < deadline, "none of {among:?} leads shard {shard}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub(crate) fn all(&self) -> Vec<usize> {
        self.all_but(&[])
    }

    pub(crate) fn all_but(&self, these: &[usize]) -> Vec<usize> {
        (0..self.nodes()).filter(|node| !these.contains(node)).collect()
    }

    /// Makes a node lead a shard, so that its answers come from its own engine. Within half a second it may hand the
    /// leadership back to the store that is meant to lead, so this returns as soon as it can.
    pub(crate) fn make_leader(&self, shard: u64, node: usize) {
        let deadline = Instant::now() + PATIENCE;
        let mut next_wish = Instant::now();
        while !self.rows(node).get(&shard).is_some_and(|row| row.leads) {
            if Instant::now() >= next_wish {
                let wish = format!("QUORATE TRANSFER {shard} {}", node + 1);
                let said = ask(&mut self.at(node), &wish);
                assert!(
                    Instant::now() < deadline,
                    "node {node} does not come to lead shard {shard}: {said:?}"
                );
                next_wish = Instant::now() + Duration::from_millis(200);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits until the condition holds.
    pub(crate) fn wait(&self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !holds(self) {
            let rows: Vec<_> = (0..self.nodes()).map(|node| self.rows(node)).collect();
            assert!(Instant::now() < deadline, "not in {PATIENCE:?}: {what}; {rows:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// How many snapshots a node has installed since its start.
    pub(crate) fn snapshots_installed(&self, node: usize) -> u64 {
        let page = crate::support::page(&self.cluster.nodes[node], "/status");
        let page: serde_json::Value = serde_json::from_str(&page).unwrap();
        // A node that has just started does not report this yet.
        let counters = page["node"].as_object().map(|node| &node["counters"]);
        counters.map_or(0, |counters| counters["snapshots_installed"].as_u64().unwrap())
    }

    /// Kills all nodes with SIGKILL, pauses, and starts them.
    pub(crate) fn crash_all(&mut self, pause: Duration) {
        for node in &mut self.cluster.nodes {
            node.kill();
        }
        std::thread::sleep(pause);
        for node in &mut self.cluster.nodes {
            node.start();
        }
    }

    /// Divides the nodes into two random sets. One of them may be empty.
    pub(crate) fn split_in_two(&self, chance: &mut Chance) {
        let (a, b): (Vec<_>, Vec<_>) = self.all().into_iter().partition(|_| chance.below(2) == 0);
        self.proxy.partition(self.nodes(), &[&a, &b]);
    }

    pub(crate) fn report(&self) {
        println!("  {}", self.proxy.passed());
    }
}
