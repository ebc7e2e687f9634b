//! Validates and combines settings that depend on each other: the store's identity, how it bootstraps or joins, and its
//! advertised addresses.

use std::net::{Ipv4Addr, SocketAddr};

use quorate_proto::{GROUP, KeySpace, Labels, are_labels};
use quorate_storage::StoreId;

use super::settings::SETTINGS;
use super::{
    Bootstrap, ConfigError, ConfigLayer, GrpcPort, HostPort, HostPorts, LabelList, Members, RedisMode,
    Security, SentinelPort, ServerConfig, Settings, invalid,
};

impl ServerConfig {
    /// Fills in the defaults and checks every value. Resolves host names of the three listening addresses.
    pub fn resolve(layer: ConfigLayer) -> Result<Self, ConfigError> {
        let mut settings = Settings::resolve(&layer)?;
        let (security, join) = Security::resolve(&layer, &settings)?;
        let given = SETTINGS.keys().copied().filter(|key| layer.has(key)).collect();
        let data = layer.data.filter(|data| !data.as_os_str().is_empty());
        let data = data.ok_or(ConfigError::Missing {
            what: "the data directory",
            cure: "give --data DIR, QUORATE_DATA or `data` in the file",
        })?;
        super::check_tilde(&data)?;
        let bootstrap = bootstrap(
            layer.bootstrap,
            layer.bootstrap_token,
            layer.store_id,
            (settings.shards, settings.replicas),
        )?;
        if layer.store_id == Some(0) {
            return Err(invalid("store_id", 0, "store ids are counted from 1"));
        }
        if let Some(group @ 2..) = layer.group
            && bootstrap.is_some()
        {
            return Err(invalid(
                "group",
                group,
                "the members of --bootstrap are group 1; stores of other groups use --join",
            ));
        }
        let is_alone = begins_alone(bootstrap.as_ref(), join.as_ref(), settings.new_cluster)?;
        check_distinct(&settings)?;
        check_sentinel_name(&settings.sentinel_name)?;

        let members = bootstrap.iter().flat_map(|bootstrap| &bootstrap.members);
        let own_peer = members
            .filter(|member| Some(member.store) == layer.store_id)
            .map(|member| member.peer.clone())
            .next();
        let mut guessed = Vec::new();
        let mut advertised = |name, value, bound| {
            let told = advertised(name, value, bound, is_alone)?;
            guessed.extend(told.is_guessed.then_some(name));
            Ok(told.address)
        };
        let advertise_listen = advertised("advertise_listen", layer.advertise_listen, settings.listen)?;
        let advertise_peer = advertised("advertise_peer", layer.advertise_peer.or(own_peer), settings.peer)?;
        let advertise_http = advertised("advertise_http", layer.advertise_http, settings.http)?;
        // A node that is alone, as in a container that somebody tries out, has no use for an unprotected peer port.
        if guessed.contains(&"advertise_peer") && !security.authenticates_peers() && !settings.open_peers {
            settings.peer.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let grpc = [
            grpc_port(
                KeySpace::Raw,
                layer.grpc_raw,
                layer.advertise_grpc_raw,
                &advertise_listen,
            )?,
            grpc_port(
                KeySpace::Txn,
                layer.grpc_txn,
                layer.advertise_grpc_txn,
                &advertise_listen,
            )?,
            grpc_port(
                KeySpace::Etcd,
                layer.etcd_listen,
                layer.advertise_etcd,
                &advertise_listen,
            )?,
        ];
        let grpc = Vec::from_iter(grpc.into_iter().flatten());
        check_distinct_grpc(&settings, &grpc)?;
        let sentinel = optional_port(
            ["sentinel_listen", "advertise_sentinel"],
            layer.sentinel_listen,
            layer.advertise_sentinel,
            &advertise_listen,
        )?;
        let sentinel = sentinel.map(|(listen, advertised)| SentinelPort { listen, advertised });
        if let Some(port) = &sentinel {
            check_sentinel_port(port.listen, &settings, &security, &grpc)?;
        }

        Ok(Self {
            data,
            store_id: layer.store_id.map(StoreId),
            bootstrap,
            join: join.map_or_else(Vec::new, |HostPorts(nodes)| nodes),
            labels: labels(layer.label, layer.group)?,
            advertise_listen,
            advertise_peer,
            advertise_http,
            guessed,
            grpc,
            sentinel,
            given,
            security,
            settings,
        })
    }

    /// Fails if an advertised address was guessed, which is allowed only for a node without peers.
    pub(crate) fn check_advertised(&self) -> Result<(), ConfigError> {
        match self.guessed.first() {
            None => Ok(()),
            Some(&name) => Err(unreachable(name, "0.0.0.0")),
        }
    }
}

/// Adds the group to the labels, which is how the controller learns it.
fn labels(given: Option<LabelList>, group: Option<u64>) -> Result<Labels, ConfigError> {
    let mut labels = given.map(|LabelList(labels)| labels).unwrap_or_default();
    let Some(group) = group else {
        return Ok(labels);
    };
    if group == 0 || i64::try_from(group).is_err() {
        return Err(invalid(
            "group",
            group,
            "groups are counted from 1, and below 2^63",
        ));
    }
    labels.insert(GROUP.into(), group.to_string().into());
    if !are_labels(&labels) {
        return Err(invalid(
            "group",
            group,
            "it counts as a label, and the store has too many",
        ));
    }
    Ok(labels)
}

fn bootstrap(
    members: Option<Members>,
    token: Option<String>,
    store_id: Option<u64>,
    (shards, replicas): (u32, u32),
) -> Result<Option<Bootstrap>, ConfigError> {
    let Some(Members(members)) = members else {
        return Ok(None);
    };
    let token = token.filter(|t| !t.is_empty()).ok_or(ConfigError::Missing {
        what: "the bootstrap token",
        cure: "--bootstrap needs --bootstrap-token TEXT, the same on every member, another one for every cluster",
    })?;
    let own = store_id.ok_or(ConfigError::Missing {
        what: "the store id",
        cure: "--bootstrap needs --store-id ID, to say which of the members this is",
    })?;
    if !members.iter().any(|m| m.store == own) {
        let listed: Vec<String> = members.iter().map(|m| m.store.to_string()).collect();
        let rule = format!("--bootstrap lists only {}", listed.join(", "));
        return Err(invalid("store_id", own, &rule));
    }
    Ok(Some(Bootstrap {
        members,
        token,
        shards,
        replicas,
    }))
}

/// The name must not contain spaces or commas: they separate fields in Sentinel messages and in the peer handshake.
fn check_sentinel_name(name: &str) -> Result<(), ConfigError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
    if (1..=64).contains(&name.len()) && name.chars().all(is_plain) {
        return Ok(());
    }
    Err(invalid(
        "sentinel_name",
        format!("{name:?}"),
        "it must have 1 to 64 letters, digits and - _ . :",
    ))
}

/// Whether an empty directory becomes a single-store cluster, because the store neither bootstraps nor joins.
fn begins_alone(
    bootstrap: Option<&Bootstrap>,
    join: Option<&HostPorts>,
    new_cluster: bool,
) -> Result<bool, ConfigError> {
    if let (Some(_), Some(join)) = (bootstrap, join) {
        let rule = "a new store either joins a cluster or forms one with --bootstrap";
        return Err(invalid("join", join, rule));
    }
    let is_alone = bootstrap.is_none() && join.is_none();
    if new_cluster && !is_alone {
        let rule = "it cannot be combined with --bootstrap or --join";
        return Err(invalid("new_cluster", "on", rule));
    }
    Ok(is_alone)
}

fn check_distinct(settings: &Settings) -> Result<(), ConfigError> {
    let Settings {
        listen, peer, http, ..
    } = *settings;
    for (name, addr, other) in [
        ("peer", peer, listen),
        ("http", http, listen),
        ("http", http, peer),
    ] {
        if addr == other {
            let rule = "it is used for another of the three addresses already";
            return Err(invalid(name, addr, rule));
        }
    }
    Ok(())
}

fn grpc_settings(space: KeySpace) -> [&'static str; 2] {
    match space {
        KeySpace::Raw => ["grpc_raw", "advertise_grpc_raw"],
        KeySpace::Txn => ["grpc_txn", "advertise_grpc_txn"],
        KeySpace::Etcd => ["etcd_listen", "advertise_etcd"],
    }
}

fn grpc_port(
    space: KeySpace,
    listen: Option<HostPort>,
    told: Option<HostPort>,
    for_redis: &HostPort,
) -> Result<Option<GrpcPort>, ConfigError> {
    let port = optional_port(grpc_settings(space), listen, told, for_redis)?;
    Ok(port.map(|(listen, advertised)| GrpcPort {
        space,
        listen,
        advertised,
    }))
}

/// The bound and the advertised address of a port that a node need not have, from the two settings with these names.
fn optional_port(
    [name, told_name]: [&'static str; 2],
    listen: Option<HostPort>,
    told: Option<HostPort>,
    for_redis: &HostPort,
) -> Result<Option<(SocketAddr, HostPort)>, ConfigError> {
    let listen: SocketAddr = match (listen, &told) {
        (Some(listen), _) => super::declare::convert(name, listen)?,
        (None, Some(told)) => return Err(invalid(told_name, told, &format!("it needs {name}"))),
        (None, None) => return Ok(None),
    };
    let usual = listen.ip().is_unspecified().then(|| HostPort {
        host: for_redis.host.clone(),
        port: listen.port(),
    });
    let advertised = advertised(told_name, told.or(usual), listen, false)?.address;
    // DNS's limit.
    if advertised.host.len() > 253 {
        return Err(invalid(told_name, &advertised, "a host has at most 253 bytes"));
    }
    Ok(Some((listen, advertised)))
}

fn check_sentinel_port(
    listen: SocketAddr,
    settings: &Settings,
    security: &Security,
    grpc: &[GrpcPort],
) -> Result<(), ConfigError> {
    let usual = [settings.listen, settings.peer, settings.http].into_iter();
    let mut taken = usual
        .chain(security.tls_listen)
        .chain(grpc.iter().map(|port| port.listen));
    let rule = if taken.any(|address| address == listen) {
        "it needs an address of its own"
    } else if settings.redis_mode == RedisMode::Cluster {
        "Sentinel clients do not follow the redirects of --redis-mode cluster"
    } else {
        return Ok(());
    };
    Err(invalid("sentinel_listen", listen, rule))
}

fn check_distinct_grpc(settings: &Settings, ports: &[GrpcPort]) -> Result<(), ConfigError> {
    // The addresses are announced in the peers' handshake, which has room for no more.
    const HOSTS_BYTES_MAX: usize = 640;
    if let [.., last] = ports
        && ports.iter().map(|port| port.advertised.host.len()).sum::<usize>() > HOSTS_BYTES_MAX
    {
        let [_, name] = grpc_settings(last.space);
        return Err(invalid(
            name,
            &last.advertised,
            "the hosts of the three key spaces have at most 640 bytes together",
        ));
    }
    let mut taken = vec![settings.listen, settings.peer, settings.http];
    for port in ports {
        if taken.contains(&port.listen) {
            let [name, _] = grpc_settings(port.space);
            return Err(invalid(
                name,
                port.listen,
                "each key space needs an address of its own",
            ));
        }
        taken.push(port.listen);
    }
    Ok(())
}

/// An advertised address.
struct Advertised {
    address: HostPort,
    is_guessed: bool,
}

/// Chooses the address to advertise. Others cannot connect to `0.0.0.0`, so that is an error. The exception is a node
/// without peers, such as a container that somebody tries out: it advertises the machine's host name.
fn advertised(
    name: &'static str,
    value: Option<HostPort>,
    bound: SocketAddr,
    is_alone: bool,
) -> Result<Advertised, ConfigError> {
    let is_given = value.is_some();
    let address = value.unwrap_or_else(|| bound.into());
    let is_usable = address
        .host
        .parse::<std::net::IpAddr>()
        .map_or(true, |ip| !ip.is_unspecified());
    if is_usable {
        return Ok(Advertised {
            address,
            is_guessed: false,
        });
    }
    let machine = (is_alone && !is_given).then(machine_name).flatten();
    let host = machine.ok_or_else(|| unreachable(name, &address.to_string()))?;
    Ok(Advertised {
        address: HostPort { host, ..address },
        is_guessed: true,
    })
}

fn unreachable(name: &'static str, value: &str) -> ConfigError {
    let flag = name.replace('_', "-");
    let rule = format!(
        "others cannot connect to that: give the address or name by which they reach this node (--{flag}, QUORATE_{})",
        name.to_uppercase()
    );
    invalid(name, value, &rule)
}

/// The machine's host name, if it is usable in an address.
fn machine_name() -> Option<String> {
    let name = crate::platform::host_name()?;
    let address: HostPort = format!("{}:1", name.trim()).parse().ok()?;
    Some(address.host)
}

#[cfg(test)]
mod tests {
    use quorate_storage::ClusterId;

    use super::*;
    use crate::config::FirstShards;

    fn layer() -> ConfigLayer {
        ConfigLayer {
            data: Some("d".into()),
            ..ConfigLayer::default()
        }
    }

    fn from_toml(text: &str) -> Result<ServerConfig, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("quorate.toml");
        std::fs::write(&path, text).unwrap();
        ServerConfig::load(layer(), Some(&path)).map_err(|e| e.to_string())
    }

    #[test]
    fn defaults_are_valid() {
        let config = ServerConfig::resolve(layer()).unwrap();
        assert_eq!(config.listen.to_string(), "127.0.0.1:7001");
        assert_eq!(config.advertise_http.to_string(), "127.0.0.1:7201");
        assert_eq!(config.frame_bytes_max, 64 << 20);
        assert!(config.leases);
    }

    #[test]
    fn grpc_addresses_are_distinct_and_can_be_reached() {
        let config = from_toml("grpc_txn = '0.0.0.0:9'\nadvertise_listen = 'kv:1'").unwrap();
        assert_eq!(config.grpc[0].advertised.to_string(), "kv:9");
        let long = format!(
            "grpc_raw = '0.0.0.0:9'\nadvertise_grpc_raw = '{}:9'",
            "h".repeat(254)
        );
        for (text, why) in [
            (long.as_str(), "at most 253 bytes"),
            ("grpc_raw = '127.0.0.1:9'\ngrpc_txn = '127.0.0.1:9'", "of its own"),
            ("advertise_grpc_raw = 'kv:9'", "needs grpc_raw"),
        ] {
            assert!(from_toml(text).unwrap_err().contains(why), "{text}");
        }
    }

    #[test]
    fn flags_come_before_the_file() {
        let config = from_toml("tick_ms = 20\nshards = 4\ndata = \"other\"\nleases = false\n").unwrap();
        assert_eq!((config.tick_ms, config.data.to_str()), (20, Some("d")));
        assert!(!config.leases);
    }

    #[test]
    fn the_file_names_what_it_does_not_know() {
        let error = from_toml("tick_ms = 20\nheartbeat_tics = 3\n").unwrap_err();
        assert!(
            error.contains("line 2") && error.contains("heartbeat_tics"),
            "{error}"
        );
        let error = from_toml("log_segment_bytes = \"many\"\n").unwrap_err();
        assert!(
            error.contains("line 1") && error.contains("not a size"),
            "{error}"
        );
        let error = from_toml("tick_ms = \"fast\"\n").unwrap_err();
        assert!(error.contains("tick_ms") || error.contains("line 1"), "{error}");
        assert!(!error.contains('\n'), "one line: {error}");
    }

    #[test]
    fn values_out_of_range_say_what_would_be_right() {
        for (text, why) in [
            ("shards = 0", "from 1 to 16384"),
            ("group = 0", "counted from 1"),
            (
                "snapshot_bytes_per_second = -1",
                "auto, or a size from 0 to 1024GiB",
            ),
            ("tick_ms = 1", "from 5 to 1000"),
            ("replace_after_s = 5", "from 30 to 2592000"),
            ("election_ticks = 5", "from 6 (three heartbeats"),
            ("clock_drift_max = 0.9", "0 to 0.5"),
            ("frame_bytes_max = 1", "from 64KiB to 64MiB"),
            ("log_retention_bytes = \"64MiB\"", "from 128MiB"),
            (
                "listen = \"0.0.0.0:7001\"\njoin = \"127.0.0.1:7002\"",
                "--advertise-listen, QUORATE_ADVERTISE_LISTEN",
            ),
            ("advertise_http = \"0.0.0.0:7201\"", "others cannot connect"),
            (
                "new_cluster = true\njoin = \"127.0.0.1:7002\"",
                "cannot be combined",
            ),
            ("peer = \"127.0.0.1:7001\"", "used for another"),
            ("sentinel_listen = '127.0.0.1:7001'", "of its own"),
            (
                "sentinel_listen = '127.0.0.1:9'\nredis_mode = 'cluster'",
                "do not follow",
            ),
            ("advertise_sentinel = 'kv:9'", "needs sentinel_listen"),
            ("bootstrap = \"1=127.0.0.1:7101\"", "--bootstrap-token"),
            ("join = \"here\"", "not HOST:PORT"),
            ("roles = \"store,leader\"", "`leader` is not a role"),
            (
                "join = \"127.0.0.1:7001\"\nbootstrap = \"1=127.0.0.1:7101\"\nbootstrap_token = \"t\"\nstore_id = 1",
                "either joins",
            ),
            (
                "bootstrap = \"1=127.0.0.1:7101\"\nbootstrap_token = \"t\"",
                "--store-id",
            ),
            (
                "bootstrap = \"1=127.0.0.1:7101\"\nbootstrap_token = \"t\"\nstore_id = 2",
                "lists only 1",
            ),
        ] {
            let error = from_toml(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    /// As in a container that somebody tries out.
    #[test]
    fn a_node_alone_may_listen_everywhere_without_a_word() {
        let config = from_toml("listen = \"0.0.0.0:7001\"\npeer = \"[::]:7101\"").unwrap();
        assert_eq!(config.guessed, ["advertise_listen", "advertise_peer"]);
        assert_eq!(Some(config.advertise_peer.host), machine_name());
        assert_eq!(config.settings.peer.to_string(), "127.0.0.1:7101");
        assert_eq!(config.advertise_http.to_string(), "127.0.0.1:7201");
    }

    #[test]
    fn members_agree_on_the_cluster_id() {
        let cut = |members: &str, token: &str, shards, replicas| {
            let Members(members) = members.parse().unwrap();
            Bootstrap {
                members,
                token: token.to_owned(),
                shards,
                replicas,
            }
            .cluster_id(FirstShards::Separate)
        };
        let of = |members: &str, token: &str, shards| cut(members, token, shards, 3);
        let id = of("1=a:1,2=b:2,3=c:3", "x", 8);
        assert_eq!(
            id,
            of("3=c:33,1=a:11,2=b:22", "x", 8),
            "order and addresses do not count"
        );
        assert_ne!(id, of("1=a:1,2=b:2,3=c:3", "y", 8));
        assert_ne!(id, of("1=a:1,2=b:2", "x", 8));
        assert_ne!(id, of("1=a:1,2=b:2,3=c:3", "x", 16));
        assert_ne!(id, cut("1=a:1,2=b:2,3=c:3", "x", 8, 2));
        assert_eq!(
            id,
            cut("1=a:1,2=b:2,3=c:3", "x", 8, 5),
            "there is no choice who holds what"
        );
    }

    fn member(more: &str) -> ServerConfig {
        let three = "store_id = 1\nbootstrap = '1=a:1,2=b:2,3=c:3'\nbootstrap_token = 'x'";
        from_toml(&format!("data = 'd'\n{three}\n{more}")).unwrap()
    }

    /// Existing data directories hold these ids: if they change, the directories are refused.
    #[test]
    fn the_cluster_id_tells_how_the_shards_began() {
        let bootstrap = member("").bootstrap.unwrap();
        let ids = [
            (
                0x27e6_1f20_dc96_6d86_b313_eb05_5625_1696,
                Some(FirstShards::Separate),
            ),
            (
                0x737f_f6ff_a6db_630d_d249_dab4_8f01_e404,
                Some(FirstShards::Merged),
            ),
            (1, None),
        ];
        for (id, first) in ids {
            assert_eq!(bootstrap.first_shards_of(ClusterId(id)), first);
        }
    }

    #[test]
    fn shards_begin_merged_only_where_the_scheduler_would_merge_and_split_them() {
        for more in ["", "workers = 4", "redis_mode = 'single'", "replicas = 5"] {
            assert_eq!(member(more).first_shards(), FirstShards::Merged, "{more}");
        }
        for more in [
            "shards = 8",
            "shards = 1",
            "replicas = 2",
            "schedule = false",
            "split_by_load = false",
            "split_bytes = 0",
            "merge_after_s = 0",
            "redis_mode = 'cluster'",
        ] {
            assert_eq!(member(more).first_shards(), FirstShards::Separate, "{more}");
        }
        let alone = |more: &str| from_toml(&format!("data = 'd'\n{more}")).unwrap().first_shards();
        assert_eq!(alone("replicas = 1"), FirstShards::Merged);
        assert_eq!(alone("roles = 'controller'"), FirstShards::Separate);
    }

    #[test]
    fn the_own_entry_of_the_bootstrap_is_advertised() {
        let config = ServerConfig::resolve(ConfigLayer {
            store_id: Some(2),
            bootstrap: Some("1=one:7101,2=two:7101".parse().unwrap()),
            bootstrap_token: Some("t".to_owned()),
            peer: Some("0.0.0.0:7101".parse().unwrap()),
            ..layer()
        })
        .unwrap();
        assert_eq!(config.advertise_peer.to_string(), "two:7101");
    }
}
