//! Detects nodes whose settings differ where all nodes must agree.
//!
//! Peers announce these settings in the connection handshake (ADR 15). A difference that affects correctness or leader
//! leases is a *fault*, which is logged as an error; any other difference is a warning.

use std::collections::BTreeMap;

use quorate_proto::KeySpace;
use quorate_resp::Findings;
use quorate_storage::StoreId;
use quorate_store::LeaseTiming;

use crate::config::{ByteSize, RedisMode, ServerConfig};

/// The prefix of a fault in the output of `QUORATE WARNINGS`. The setting's key and a colon follow.
pub const DISAGREEMENT: &str = "nodes disagree on ";

/// The prefix of the keys for gRPC addresses; the key space follows. Each node has its own addresses, so they are
/// announced but not compared.
const GRPC: &str = "grpc_";
/// The key of the release number. Releases differ during an upgrade, so they are not compared either.
const RELEASE: &str = "release";
const NO_LEASES: &str = "no lease is used, so reads are slower";
/// The settings in which a difference is a fault, each with the consequence.
const FAULTS: [(&str, &str); 5] = [
    (
        "redis_mode",
        "their clients mean different databases by the same number",
    ),
    ("tick_ms", NO_LEASES),
    ("election_ticks", NO_LEASES),
    ("leases", NO_LEASES),
    ("clock_drift_max", NO_LEASES),
];

/// The settings that a node announces, as `key=value` pairs separated by commas. A key that one side lacks is not
/// compared.
#[derive(Clone, Debug)]
pub(crate) struct AnnouncedSettings(pub(crate) String);

impl AnnouncedSettings {
    /// The settings that this node announces. `redis_mode` is left out while the node does not know how its cluster
    /// numbers the databases. Only `single` mode numbers them differently, so the other modes count as equal.
    pub(crate) fn of(settings: &ServerConfig, knows_numbering: bool) -> Self {
        let switch = |is_on| if is_on { "on" } else { "off" };
        let numbering = match settings.redis_mode {
            _ if !knows_numbering => "",
            RedisMode::Single => "redis_mode=single,",
            RedisMode::Proxy | RedisMode::Cluster => "redis_mode=not single,",
        };
        let ports = settings.grpc.iter();
        let grpc = String::from_iter(ports.map(|port| format!("{GRPC}{}={},", port.space, port.advertised)));
        Self(format!(
            "{grpc}{numbering}tick_ms={},election_ticks={},leases={},clock_drift_max={},frame_bytes_max={},schedule={},sentinel_name={},hold_upgrades={},etcd_retention={},{RELEASE}={}",
            settings.tick_ms,
            settings.election_ticks,
            switch(settings.leases),
            settings.clock_drift_max,
            ByteSize(settings.frame_bytes_max as u64),
            switch(settings.schedule),
            settings.sentinel_name,
            switch(settings.hold_upgrades),
            settings.etcd_retention,
            env!("CARGO_PKG_VERSION"),
        ))
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.split(',').filter_map(|pair| pair.split_once('='))
    }

    fn get(&self, wanted: &str) -> Option<&str> {
        self.pairs()
            .find_map(|(key, value)| (key == wanted).then_some(value))
    }

    pub(crate) fn grpc_address(&self, space: KeySpace) -> Option<&str> {
        self.get(&format!("{GRPC}{space}"))
    }

    pub(crate) fn is_single(&self) -> bool {
        self.get("redis_mode") == Some("single")
    }

    pub(crate) fn holds_upgrades(&self) -> bool {
        self.get("hold_upgrades") == Some("on")
    }

    /// The peer's release.
    pub(crate) fn release(&self) -> &str {
        self.get(RELEASE).unwrap_or_default()
    }

    pub(crate) fn timing(&self) -> Option<LeaseTiming> {
        Some(LeaseTiming {
            tick_us: self.get("tick_ms")?.parse::<u64>().ok()?.saturating_mul(1000),
            election_ticks: self.get("election_ticks")?.parse().ok()?,
            leases: self.get("leases")? == "on",
            clock_drift_max: self.get("clock_drift_max")?.parse().ok()?,
        })
    }
}

/// Lists the differences between this node and its peers. Nodes that are connected to the same stores produce identical
/// lines, so tools can merge them.
pub(crate) fn compare(
    own: (&StoreId, &AnnouncedSettings),
    peers: &BTreeMap<StoreId, AnnouncedSettings>,
) -> Findings {
    let all: BTreeMap<_, _> = peers.iter().chain([own]).collect();
    let mut findings = Findings::default();
    for (key, _) in own
        .1
        .pairs()
        .filter(|(key, _)| !key.starts_with(GRPC) && *key != RELEASE)
    {
        let mut sides = BTreeMap::<&str, Vec<String>>::new();
        for (store, announced) in &all {
            if let Some(value) = announced.get(key) {
                sides.entry(value).or_default().push(store.to_string());
            }
        }
        if sides.len() == 1 {
            continue;
        }
        let sides = sides.iter().map(|(value, stores)| {
            let noun = if stores.len() == 1 { "store" } else { "stores" };
            format!("{} on {noun} {}", value.escape_debug(), stores.join(", "))
        });
        let sides = Vec::from_iter(sides).join(" and ");
        match FAULTS.iter().find(|(fault, _)| *fault == key) {
            Some((_, harm)) => findings
                .faults
                .push(format!("{DISAGREEMENT}{key}: {sides}; {harm}; give all the same")),
            None => findings
                .warnings
                .push(format!("{key} is {sides}; give all the same")),
        }
    }
    findings
}
