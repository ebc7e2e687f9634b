//! Finds the Redis servers that `import --follow` must replicate: one server, or each master of a Redis Cluster, and their
//! successors after a failover. Also asks how far their replication streams have come.

use quorate_client::Endpoint;
use quorate_client::slots::{SLOTS, SlotMap};
use serde::{Deserialize, Serialize};

use crate::dialect::has_reference_json;
use crate::failure::Failure;
use crate::link::field;
use crate::read::masters::masters_and_slots;
use crate::redis::{Server, WriteCount, is_in_slots};

/// The longest chain of replicas that is walked up to its master.
const CHAIN_MAX: usize = 8;

/// A server that is replicated, and a position in its stream.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Master {
    pub(super) addr: String,
    /// The addresses of its replicas, one of which may take its place.
    pub(super) replicas: Vec<String>,
    /// The first and last slot of each of its ranges, in order. Empty outside a Redis Cluster.
    pub(super) slots: Vec<(u16, u16)>,
    /// The replication id, which names the history that `offset` counts in.
    pub(super) id: String,
    /// The number of bytes in the stream before this position.
    pub(super) offset: u64,
    /// The database that the stream has selected there.
    pub(super) database: u64,
    /// Its `run_id`. `None` for a replica, whose data can be replaced while it runs.
    pub(super) process: Option<String>,
    /// Whether it is known to run JSON commands as Redis 8.8 does.
    #[serde(skip)]
    pub(super) has_reference_json: bool,
    /// The id of the history that it had before its promotion or restart, and the first offset of it that it lacks.
    #[serde(skip)]
    pub(super) forked_from: Option<(String, u64)>,
    #[serde(skip)]
    pub(super) writes: WriteCount,
}

impl Master {
    pub(super) fn of(server: &Server) -> Self {
        Self {
            addr: server.link.addr.clone(),
            replicas: replicas(server).map(|(addr, _)| addr).collect(),
            id: field(&server.info, "master_replid"),
            offset: field(&server.info, "master_repl_offset")
                .parse()
                .unwrap_or(u64::MAX),
            process: is_master(server).then(|| field(&server.info, "run_id")),
            has_reference_json: has_reference_json(&server.info),
            writes: WriteCount::of(server),
            forked_from: field(&server.info, "second_repl_offset")
                .parse()
                .ok()
                .map(|offset| (field(&server.info, "master_replid2"), offset)),
            ..Self::default()
        }
    }

    pub(super) fn is_of_cluster(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Whether the search indexes are taken from this master. In a Redis Cluster, each has all of them.
    pub(super) fn defines_indexes(&self) -> bool {
        self.slots.first().is_none_or(|(first, _)| *first == 0)
    }

    pub(super) fn owns(&self, key: &[u8]) -> bool {
        !self.is_of_cluster() || is_in_slots(key, &self.slots)
    }

    /// Whether this server's history includes that position. An offset of 0 stands for an unknown one.
    pub(super) fn includes(&self, earlier: &Self) -> bool {
        self.id == earlier.id
            || self
                .fork_offset(earlier)
                .is_some_and(|end| (1..end).contains(&earlier.offset))
    }

    fn fork_offset(&self, earlier: &Self) -> Option<u64> {
        self.forked_from
            .as_ref()
            .filter(|(id, _)| *id == earlier.id)
            .map(|(_, offset)| *offset)
    }

    /// Whether this server's data may replace a copy of `earlier`. That of a server that has restarted empty, or from an
    /// older file, may not: the copy is then all that is left.
    pub(super) fn succeeds(&self, earlier: &Self) -> bool {
        // A master takes a new id whenever it creates or frees its backlog.
        let is_same_process = self.process.is_some() && self.process == earlier.process;
        // A replica may lack its master's last writes, but its promotion has made it the source.
        let is_promoted = self.addr != earlier.addr && self.fork_offset(earlier).is_some();
        self.includes(earlier) || is_same_process || is_promoted
    }

    /// Fails unless one of these servers succeeds this master.
    pub(super) fn check_successor(&self, found: &[Self]) -> Result<(), Failure> {
        if found.iter().any(|server| server.succeeds(self)) {
            return Ok(());
        }
        Err(Failure::new(format!(
            "{} has another history now and may have lost data, so the cluster keeps its copy (--copy-again replaces it)",
            self.addr
        )))
    }

    /// Connects to the server that succeeds this master. Without one the master counts as unreachable, because a replica
    /// may yet be promoted, and a cutover must stay possible.
    pub(super) fn locate(&self, url: &Endpoint) -> Result<Server, Failure> {
        let server = self.find_role(url)?;
        self.check_successor(&[Self::of(&server)])?;
        Ok(server)
    }

    /// Connects to the server that has this master's role now, whatever its data.
    fn find_role(&self, url: &Endpoint) -> Result<Server, Failure> {
        let open = |addr: &String| Server::open_member(url, addr);
        let others = std::iter::once(&url.addr)
            .chain(&self.replicas)
            .filter(|addr| **addr != self.addr);
        let mut others = others.filter_map(|addr| open(addr).ok());
        if let Some((slot, _)) = self.slots.first() {
            let mut server = open(&self.addr).or_else(|failure| others.next().ok_or(failure))?;
            let mut map = SlotMap::default();
            map.take(&server.link.expect("CLUSTER SLOTS")?, &server.link.addr);
            let owner = map
                .node_of_slot(*slot)
                .ok_or_else(|| Failure::new(format!("slot {slot} has no master")))?;
            return open(&map.addrs()[owner]);
        }
        match open(&self.addr) {
            Ok(server) if Self::of(&server).succeeds(self) => Ok(server),
            // A replica that was promoted goes before a former master that has restarted, perhaps without its data.
            known => {
                // A master that was demoted some time after the promotion has stopped listing its successor, but replicates it.
                let named = known
                    .as_ref()
                    .ok()
                    .and_then(upstream)
                    .and_then(|addr| open(&addr).ok());
                let mut candidates = named.into_iter().chain(others);
                match candidates.find(|server| is_master(server) && Self::of(server).succeeds(self)) {
                    Some(promoted) => Ok(promoted),
                    None if self.addr == url.addr => known,
                    None => known.or_else(|_| Server::open(url)),
                }
            }
        }
    }
}

/// The masters at the ends of their streams, ordered by slot. `known` are earlier ones, which help if the URL's server is gone.
pub(super) fn survey(url: &Endpoint, known: &[Master]) -> Result<Vec<Master>, Failure> {
    let server = match known.first() {
        Some(master) if master.is_of_cluster() => Server::open(url).or_else(|_| master.find_role(url))?,
        Some(master) => master.locate(url)?,
        None => Server::open(url)?,
    };
    if !server.is_of_cluster() {
        return Ok(vec![Master::of(&server)]);
    }
    let mut masters = Vec::new();
    let (_, map) = masters_and_slots(&url.at(&server.link.addr), |_, server| {
        masters.push(Master::of(server));
        Ok(())
    })?;
    for (slot, owner) in (0..SLOTS).filter_map(|slot| Some((slot, map.node_of_slot(slot)?))) {
        match masters[owner].slots.last_mut() {
            Some((_, last)) if *last + 1 == slot => *last = slot,
            _ => masters[owner].slots.push((slot, slot)),
        }
    }
    masters.retain(Master::is_of_cluster);
    masters.sort_by_key(|master| master.slots[0]);
    Ok(masters)
}

/// Like [`survey`], but for a source that is a replica it asks the master, which may have acknowledged more writes.
pub(super) fn latest(url: &Endpoint, known: &[Master]) -> Result<Vec<Master>, Failure> {
    let Some(master) = known.first().filter(|master| !master.is_of_cluster()) else {
        return survey(url, known);
    };
    let mut server = master.locate(url)?;
    for _ in 0..CHAIN_MAX {
        let Some(addr) = upstream(&server) else {
            return Ok(vec![Master::of(&server)]);
        };
        server = Server::open_member(url, &addr)?;
    }
    Err(Failure::new(format!(
        "{} is a replica that leads to no master",
        master.addr
    )))
}

pub(super) fn have_same_slots(one: &[Master], other: &[Master]) -> bool {
    one.iter()
        .map(|master| &master.slots)
        .eq(other.iter().map(|master| &master.slots))
}

/// The address of each replica that a server lists, and whether that replica is known to be still connected.
pub(super) fn replicas(server: &Server) -> impl Iterator<Item = (String, bool)> {
    server.info.iter().filter_map(|(name, value)| {
        name.strip_prefix("slave")?.parse::<u32>().ok()?;
        let part = |prefix| value.split(',').find_map(|part| part.strip_prefix(prefix));
        // Followers such as this one have no port.
        let addr = address(part("ip=")?, part("port=").filter(|port| *port != "0")?);
        // A replica acknowledges every second, once it has its snapshot. One that is cut off stays listed for a minute.
        let is_responsive = part("state=") != Some("online") || matches!(part("lag="), Some("0" | "1"));
        Some((addr, is_responsive))
    })
}

/// The address of the server that this one replicates. `None` for a master.
pub(super) fn upstream(server: &Server) -> Option<String> {
    let part = |name| field(&server.info, name);
    (!is_master(server)).then(|| address(&part("master_host"), &part("master_port")))
}

fn is_master(server: &Server) -> bool {
    field(&server.info, "role") == "master"
}

fn address(host: &str, port: &str) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
