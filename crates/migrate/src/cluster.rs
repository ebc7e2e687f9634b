//! The connection to the Quorate cluster. All requests go through one node in proxy mode. After a transient error they
//! are retried through the next node.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_client::Endpoint;
use quorate_client::plain::resolved_first;
use quorate_client::resp::Reply;
use quorate_client::slots::SlotMap;
use quorate_model_redis::{DATABASES, VALUE_BYTES_MAX};

use crate::failure::{Cause, Failure};
use crate::item::parse;
use crate::link::{Link, LinkError, field, text_of};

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
    /// Whether hashes whose fields have deadlines are imported. Older clusters, and imports that an older version has begun,
    /// leave them out.
    #[serde(default)]
    pub(crate) has_field_deadlines: bool,
    /// The same for documents and Bloom filters.
    #[serde(default)]
    pub(crate) has_module_types: bool,
}

impl Shape {
    /// Converts a database's internal number to the number under which clients select it.
    pub(crate) fn shown(&self, database: u8) -> u64 {
        (u64::from(database) + self.spread) % u64::from(DATABASES)
    }
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            id: String::new(),
            spread: 0,
            bytes_max: VALUE_BYTES_MAX as usize,
            has_field_deadlines: true,
            has_module_types: true,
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
                    cluster.retry(has_databases)?;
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
        let mut link = Link::open(&self.common.at(node), self.timeout)?;
        let mut shape = Shape::default();
        if link.expect("QUORATE MODE")? == Reply::Bulk(b"single".to_vec()) {
            shape.spread = u64::from(DATABASES) - 1;
            link.expect("QUORATE MODE single")?;
        } else {
            link.expect("QUORATE MODE proxy")?;
        }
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
        let mut map = SlotMap::default();
        map.take(&link.ask(&[b"CLUSTER", b"SLOTS"])?, &link.addr);
        for addr in map.addrs() {
            if !self.nodes.contains(addr) {
                self.nodes.push(addr.clone());
            }
        }
        Ok((link, shape))
    }

    /// Runs `work`, and retries it through the next node after each transient error, until `retry_for` runs out.
    pub(crate) fn retry<T>(
        &mut self,
        mut work: impl FnMut(&mut Link) -> Result<T, LinkError>,
    ) -> Result<T, Failure> {
        let (mut since, mut pause) = (None, Duration::from_millis(20));
        loop {
            let why = match self.link().and_then(&mut work) {
                Ok(done) => return Ok(done),
                Err(LinkError::Permanent(failure)) => return Err(failure),
                Err(LinkError::Transient(why)) => why,
            };
            if since.get_or_insert_with(Instant::now).elapsed() >= self.retry_for {
                let seconds = self.retry_for.as_secs();
                return Err(Failure::new(format!("gave up after {seconds} s: {why}")));
            }
            self.link = None;
            self.nodes.rotate_left(1);
            std::thread::sleep(pause);
            pause = (2 * pause).min(Duration::from_millis(500));
        }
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
        if (&shape.id, shape.spread) != (&self.shape.id, self.shape.spread) {
            let addr = &link.addr;
            return Err(LinkError::Transient(format!(
                "{addr} belongs to another cluster, or is in another mode"
            )));
        }
        Ok(self.link.insert(link))
    }
}

/// Returns a transient error until the cluster supports databases and data types. A new cluster does so shortly after
/// it starts serving, and an old one once all nodes are upgraded.
fn has_databases(link: &mut Link) -> Result<(), LinkError> {
    match link.ask(&[b"SELECT", b"1"])? {
        Reply::Error(why) if why.starts_with("ERR DB index") => Err(LinkError::Transient(
            "the cluster has no data types and databases until all nodes are newer than version 0.1"
                .to_owned(),
        )),
        Reply::Error(why) if why.starts_with("LOADING") => Err(LinkError::Transient(why)),
        _ => Ok(()),
    }
}

pub(crate) fn has_field_deadlines(link: &mut Link) -> Result<bool, LinkError> {
    knows(link, &[b"HTTL", b"", b"FIELDS", b"1", b""])
}

pub(crate) fn has_module_types(link: &mut Link) -> Result<bool, LinkError> {
    knows(link, &[b"BF.CARD", b""])
}

/// Whether a server has the command of this read.
fn knows(link: &mut Link, read: &[&[u8]]) -> Result<bool, LinkError> {
    Ok(match link.ask(read)? {
        Reply::Error(why) => !why.starts_with("ERR unknown command") && !why.contains("needs version"),
        _ => true,
    })
}

/// The names of the ordered key spaces that the node knows. None if it is too old to have any, or the user may not ask.
pub(crate) fn ordered_key_spaces(link: &mut Link) -> Result<BTreeSet<String>, LinkError> {
    let Reply::Array(shards) = link.ask(&[b"QUORATE", b"SHARDS", b"ALL"])? else {
        return Ok(BTreeSet::new());
    };
    let key_space = |shard: &Reply| {
        let Reply::Array(fields) = shard else { return None };
        let value = |name| fields.chunks_exact(2).find(|pair| text_of(&pair[0]) == name);
        // The coordinator and the dedicated shards of databases name a key space too, but no range of keys.
        value("start-key")?;
        Some(text_of(&value("key-space")?[1]))
    };
    Ok(shards.iter().filter_map(key_space).collect())
}
