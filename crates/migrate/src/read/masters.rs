//! Finds the masters that hold the keys of a running Redis, and detects conditions under which SCAN would miss keys:
//! restarts, moving slots and disconnected replicas.

use quorate_client::Endpoint;
use quorate_client::slots::{SLOTS, SlotMap};
use quorate_model_redis::commands::dump;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::link::{databases, field, text_of};
use crate::redis::Server;

/// What must stay the same for a scan to find every key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Master {
    pub(crate) addr: String,
    /// Identifies the process. A SCAN cursor is not valid after a restart.
    run_id: String,
    /// A checksum of its slots.
    slots: u64,
    /// `None` outside a cluster.
    arrivals: Option<Arrivals>,
}

/// Counters that change when keys are migrated to a master. They are the only sign that a key was elsewhere when the
/// scan passed it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Arrivals {
    /// Its configuration epoch, which rises when it takes a slot back.
    epoch: String,
    /// How many keys MIGRATE has brought; empty if none, or if it does not tell. A move that is undone halfway changes no epoch.
    migrated: String,
}

impl Arrivals {
    fn of(server: &mut Server) -> Result<Self, Failure> {
        // In this order, a move that ends between the two questions is still seen by one of them.
        let epoch = check_slots(server)?.epoch;
        let counts = text_of(&server.link.ask(&[b"INFO", b"commandstats"])?);
        let migrated = counts
            .lines()
            .find_map(|line| line.strip_prefix("cmdstat_restore-asking:")?.split(',').next());
        Ok(Self {
            migrated: migrated.unwrap_or_default().to_owned(),
            epoch,
        })
    }
}

/// What a server says in CLUSTER NODES.
#[derive(Default)]
struct Listing {
    /// Its own configuration epoch.
    epoch: String,
    /// The living masters without slots.
    slotless: Vec<String>,
}

/// Lists the masters, and calls `visit` with the index of each and a connection to it.
pub(crate) fn masters(
    endpoint: &Endpoint,
    visit: impl FnMut(usize, &mut Server) -> Result<(), Failure>,
) -> Result<Vec<Master>, Failure> {
    Ok(masters_and_slots(endpoint, visit)?.0)
}

/// Like [`masters`], and also returns the index of each slot's master.
pub(crate) fn masters_and_slots(
    endpoint: &Endpoint,
    mut visit: impl FnMut(usize, &mut Server) -> Result<(), Failure>,
) -> Result<(Vec<Master>, SlotMap), Failure> {
    let mut first = Server::open(endpoint)?;
    let mut map = SlotMap::default();
    if first.is_of_cluster() {
        map.take(&first.link.expect("CLUSTER SLOTS")?, &endpoint.addr);
        if !map.is_complete() {
            return Err(Failure::new("some slots of the Redis Cluster have no master"));
        }
        // A new master has keys before it has a slot.
        for addr in check_slots(&mut first)?.slotless {
            let mut server = Server::open_member(endpoint, &addr)?;
            check_slots(&mut server)?;
            if field(&server.info, "role") == "master"
                && databases(&server.info).iter().any(|(_, keys)| *keys > 0)
            {
                return Err(unsettled(&format!("{addr} has keys and no slot")));
            }
        }
    } else {
        map.intern(&endpoint.addr);
    }
    let mut masters = Vec::new();
    for (number, addr) in map.addrs().iter().enumerate() {
        let mut server = Server::open_member(endpoint, addr)?;
        let is_replica = matches!(&field(&server.info, "role")[..], "slave" | "replica");
        if is_replica && field(&server.info, "master_link_status") != "up" {
            return Err(Failure::new(format!(
                "{addr} is a replica whose master_link_status is not up, so it may lack keys; wait for it, or name its master"
            )));
        }
        let arrivals = first
            .is_of_cluster()
            .then(|| Arrivals::of(&mut server))
            .transpose()?;
        visit(number, &mut server)?;
        let slots = (0..SLOTS).filter(|slot| map.node_of_slot(*slot) == Some(number));
        masters.push(Master {
            addr: addr.clone(),
            run_id: field(&server.info, "run_id"),
            slots: slots.fold(1, |checksum, slot| dump::checksum(checksum, &slot.to_le_bytes())),
            arrivals,
        });
    }
    Ok((masters, map))
}

/// Fails if a slot is being migrated to or from this server. Only the server itself reports that.
fn check_slots(server: &mut Server) -> Result<Listing, Failure> {
    let nodes = server.link.expect("CLUSTER NODES").map_err(|error| {
        Failure::new(format!(
            "cannot see whether slots are moving: {}",
            Failure::from(error).message
        ))
    })?;
    let mut listing = Listing::default();
    for line in text_of(&nodes).lines() {
        let words = Vec::from_iter(line.split_whitespace());
        let [_, addr, flags, _, _, _, epoch, _, slots @ ..] = &words[..] else {
            continue;
        };
        if let Some(slot) = slots
            .iter()
            .find_map(|slot| slot.strip_prefix('[')?.split('-').next())
        {
            return Err(unsettled(&format!(
                "slot {slot} is being moved to or from {}",
                server.link.addr
            )));
        }
        let has = |flag| flags.split(',').any(|one| one == flag);
        if has("myself") {
            listing.epoch = (*epoch).to_owned();
        }
        if slots.is_empty() && has("master") && !has("fail") && !has("noaddr") {
            let addr = if has("myself") {
                server.link.addr.as_str()
            } else {
                addr
            };
            listing.slotless.extend(addr.split('@').next().map(str::to_owned));
        }
    }
    Ok(listing)
}

fn unsettled(what: &str) -> Failure {
    Failure::new(format!(
        "{what}, so keys of the Redis Cluster would be missed; let the move end, or run redis-cli --cluster fix"
    ))
}
