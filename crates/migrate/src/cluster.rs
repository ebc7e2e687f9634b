//! The connection of imports, exports and comparisons to the Quorate cluster. Requests go through one node in *proxy mode*,
//! in which it forwards them instead of redirecting. After a transient error they are retried through the next node. Bulk
//! writes can first be tried at their leaders.
//!
//! Only one of the 16 databases is *sharded* by hash slot. Its internal number is 0, but in *single mode* clients see it as
//! 15.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_client::Endpoint;
use quorate_client::plain::resolved_first;
use quorate_client::resp::Reply;
use quorate_client::slots::SlotMap;
use quorate_model_redis::{DATABASES, VALUE_BYTES_MAX};

use crate::failure::{Cause, Failure};
use crate::item::parse;
use crate::link::{Link, LinkError, field, retry, text_of};

/// How long a leader may take to accept a connection. The address that it advertises may be unreachable from here.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// How a cluster is reached.
pub struct Nodes {
    /// The addresses of some of its nodes. The others are discovered from these.
    pub addresses: Vec<String>,
    /// The login and TLS settings for all nodes.
    pub common: Endpoint,
    /// How long a node may be silent.
    pub timeout: Duration,
    /// How long a request is retried.
    pub retry_for: Duration,
}

/// The properties of a cluster that determine how data is written to it.
#[derive(Clone, PartialEq, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Shape {
    /// The cluster's id. Empty if the user lacks permission to read it.
    pub(crate) id: String,
    /// The number under which clients select the sharded database. The field's name is stored in an import's state
    /// file.
    pub(crate) spread: u64,
    /// The largest command that the cluster accepts, in bytes.
    pub(crate) bytes_max: usize,
    /// Whether the node is in cluster mode, in which its clients can select only database 0.
    #[serde(skip)]
    pub(crate) is_cluster_mode: bool,
}

impl Shape {
    /// Whether both describe the same cluster in the same mode.
    pub(crate) fn is_same_cluster(&self, other: &Self) -> bool {
        (&self.id, self.spread) == (&other.id, other.spread)
    }

    /// Converts a database's internal number to the number under which clients select it.
    pub(crate) fn shown(&self, database: u8) -> u64 {
        (u64::from(database) + self.spread) % u64::from(DATABASES)
    }

    /// The inverse of [`Self::shown`].
    pub(crate) fn internal(&self, shown: u64) -> u8 {
        ((shown + u64::from(DATABASES) - self.spread) % u64::from(DATABASES)) as u8
    }
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            id: String::new(),
            spread: 0,
            bytes_max: VALUE_BYTES_MAX as usize,
            is_cluster_mode: false,
        }
    }
}

pub(crate) struct Cluster {
    pub(crate) shape: Shape,
    pub(crate) timeout: Duration,
    retry_for: Duration,
    pub(crate) common: Endpoint,
    /// The known nodes. Requests go to the first.
    nodes: Vec<String>,
    link: Option<Link>,
    /// The connections of [`Cluster::at_leaders`], by address. `None` for a node that could not be reached.
    leaders: BTreeMap<String, Option<Link>>,
}

impl Cluster {
    /// Connects, trying each endpoint once. Later requests retry transient errors for `Nodes::retry_for`.
    pub(crate) fn connect(nodes: &Nodes) -> Result<Self, Failure> {
        if nodes.common.database != 0 {
            return Err(Failure::usage(
                "a URL of --endpoints must not name a database here; see --database",
            ));
        }
        let mut cluster = Self {
            shape: Shape::default(),
            timeout: nodes.timeout,
            retry_for: nodes.retry_for,
            common: nodes.common.clone(),
            nodes: nodes.addresses.clone(),
            link: None,
            leaders: BTreeMap::new(),
        };
        if nodes.addresses.is_empty() {
            return Err(Failure::usage("--endpoints is empty"));
        }
        let mut causes = Vec::new();
        for node in resolved_first(&nodes.addresses, nodes.timeout) {
            let node = node.map_err(|error| LinkError::Transient(error.to_string()));
            match node.and_then(|node| cluster.open(node)) {
                Ok((link, shape)) => {
                    (cluster.link, cluster.shape) = (Some(link), shape);
                    return Ok(cluster);
                }
                Err(error) => causes.push(Failure::from(error).message),
            }
        }
        Err(Failure::new(causes.join("; ")).because(Cause::Connection))
    }

    /// Connects to one of the nodes, and makes it the first.
    fn open(&mut self, node: &str) -> Result<(Link, Shape), LinkError> {
        let position = self.nodes.iter().position(|known| known == node);
        self.nodes.rotate_left(position.unwrap_or(0));
        let (mut link, shape) = self.handshake(node, self.timeout)?;
        for addr in slot_map(&mut link)?.addrs() {
            if !self.nodes.contains(addr) {
                self.nodes.push(addr.clone());
            }
        }
        Ok((link, shape))
    }

    fn handshake(&self, node: &str, timeout: Duration) -> Result<(Link, Shape), LinkError> {
        let mut link = Link::open(&self.common.at(node), timeout)?;
        let mut shape = Shape::default();
        let mode = text_of(&link.expect("QUORATE MODE")?);
        shape.is_cluster_mode = mode == "cluster";
        if mode == "single" {
            shape.spread = u64::from(DATABASES) - 1;
            link.expect("QUORATE MODE single")?;
        } else {
            link.expect("QUORATE MODE proxy")?;
        }
        // Copies of different keys need no order. With `work`, most commands on different slots may overtake each other.
        link.ask(&[b"QUORATE", b"ORDER", b"work"])?;
        // The remaining information is optional, because the user may lack permission for it.
        match link.info("INFO quorate") {
            Ok(info) => shape.id = field(&info, "cluster_id"),
            Err(LinkError::Permanent(_)) => {}
            Err(transient) => return Err(transient),
        }
        if let Reply::Array(pair) = link.ask(&[b"CONFIG", b"GET", b"proto-max-bulk-len"])?
            && let [_, Reply::Bulk(bytes)] = &pair[..]
        {
            shape.bytes_max = parse(bytes).unwrap_or(shape.bytes_max);
        }
        Ok((link, shape))
    }

    /// Divides items among the leaders of their slots, and runs `work` on all shares at once, each with a connection to its
    /// leader. That saves forwarding. Returns the results of the shares that have succeeded; the caller sends the others
    /// by [`Cluster::retry`].
    pub(crate) fn at_leaders<I: Send, T: Send>(
        &mut self,
        items: impl Iterator<Item = (u16, I)>,
        work: impl Fn(&mut Link, &[I]) -> Result<T, LinkError> + Sync,
    ) -> Result<Vec<T>, Failure> {
        // Only the id tells whether an advertised address leads to the same cluster from here.
        if self.shape.id.is_empty() {
            return Ok(Vec::new());
        }
        let map = self.retry(slot_map)?;
        let mut shares: BTreeMap<usize, Vec<I>> = BTreeMap::new();
        for (slot, item) in items {
            if let Some(node) = map.node_of_slot(slot) {
                shares.entry(node).or_default().push(item);
            }
        }
        let work = &work;
        Ok(std::thread::scope(|scope| {
            let start = |(node, share): (usize, Vec<I>)| {
                let mut link = self.take_leader(&map.addrs()[node])?;
                let run = move || work(&mut link, &share).map(|result| (node, link, result));
                std::thread::Builder::new().spawn_scoped(scope, run).ok()
            };
            let threads = Vec::from_iter(shares.into_iter().filter_map(start));
            let results = threads.into_iter().filter_map(|thread| {
                let (node, link, result) = thread.join().ok()?.ok()?;
                self.leaders.insert(map.addrs()[node].clone(), Some(link));
                Some(result)
            });
            results.collect()
        }))
    }

    /// Takes the connection to a leader, or opens one. A failure to open it is final, so that it costs time only once.
    fn take_leader(&mut self, addr: &str) -> Option<Link> {
        let link = self.leaders.remove(addr).unwrap_or_else(|| {
            let (link, shape) = self.handshake(addr, LEADER_TIMEOUT).ok()?;
            shape.is_same_cluster(&self.shape).then_some(link)
        });
        if link.is_none() {
            self.leaders.insert(addr.to_owned(), None);
        }
        link
    }

    /// Runs `work`, and retries it through the next node after each transient error, until `retry_for` runs out.
    pub(crate) fn retry<T>(
        &mut self,
        mut work: impl FnMut(&mut Link) -> Result<T, LinkError>,
    ) -> Result<T, Failure> {
        retry(self.retry_for, || {
            let result = self.link().and_then(&mut work);
            if matches!(result, Err(LinkError::Transient(_))) {
                self.link = None;
                self.nodes.rotate_left(1);
            }
            result
        })
    }

    fn link(&mut self) -> Result<&mut Link, LinkError> {
        if let Some(link) = self.link.take() {
            return Ok(self.link.insert(link));
        }
        let resolved = resolved_first(&self.nodes, self.timeout).find_map(Result::ok);
        let node = resolved.unwrap_or(&self.nodes[0]).to_owned();
        // Treat any failure to connect as transient, since the next node may work.
        let opened = self.open(&node);
        let (link, shape) = opened.map_err(|error| LinkError::Transient(Failure::from(error).message))?;
        if !shape.is_same_cluster(&self.shape) {
            let addr = &link.addr;
            return Err(LinkError::Transient(format!(
                "{addr} belongs to another cluster, or is in another mode"
            )));
        }
        Ok(self.link.insert(link))
    }
}

/// The leaders that a node knows. Empty if the user may not ask.
fn slot_map(link: &mut Link) -> Result<SlotMap, LinkError> {
    let mut map = SlotMap::default();
    map.take(&link.ask(&[b"CLUSTER", b"SLOTS"])?, &link.addr);
    Ok(map)
}

/// The names of the ordered key spaces that the node knows. None if the user may not ask.
pub(crate) fn ordered_key_spaces(link: &mut Link) -> Result<BTreeSet<String>, LinkError> {
    // The coordinator and the dedicated shards of databases name a key space too, but no range of keys.
    let key_spaces = key_spaces(link)?.into_iter();
    Ok(key_spaces
        .filter_map(|(name, has_range)| has_range.then_some(name))
        .collect())
}

/// The databases that have shards of their own, by the cluster's own numbers.
pub(crate) fn dedicated_databases(link: &mut Link) -> Result<Vec<u8>, LinkError> {
    let number = |(name, _): &(String, bool)| name.strip_prefix("db")?.parse().ok();
    Ok(key_spaces(link)?.iter().filter_map(number).collect())
}

/// The key space of each shard without slots, and whether the shard has a range of keys.
fn key_spaces(link: &mut Link) -> Result<Vec<(String, bool)>, LinkError> {
    let Reply::Array(shards) = link.ask(&[b"QUORATE", b"SHARDS", b"ALL"])? else {
        return Ok(Vec::new());
    };
    let key_space = |shard: &Reply| {
        let Reply::Array(fields) = shard else { return None };
        let value = |name| {
            fields
                .as_chunks::<2>()
                .0
                .iter()
                .find(|pair| text_of(&pair[0]) == name)
        };
        Some((text_of(&value("key-space")?[1]), value("start-key").is_some()))
    };
    Ok(shards.iter().filter_map(key_space).collect())
}
