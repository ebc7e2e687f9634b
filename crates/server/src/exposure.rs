//! Keeps a node from serving other hosts by accident, and lists the security warnings for its log and `ctl status`.
//!
//! A port beyond loopback needs a password, a secret or a certificate, unless the operator has opened it. A node that can
//! tell that one lacks all of them does not start. Passwords are replicated state and can be removed later, so each client
//! also gets an [`Origin`], by which its logins are checked.

use std::net::SocketAddr;

use quorate_acl::{Origin, Table};
use quorate_proto::{Feature, KeySpace};
use quorate_store::Store;
use tokio_rustls::rustls::ServerConnection;

use crate::cluster_version::PREVIOUS_RELEASE;
use crate::config::{ConfigError, ServerConfig};

const DAY_S: u64 = 86_400;
/// How long before a certificate expires the warning begins.
const NOTICE_S: u64 = 14 * DAY_S;

fn is_exposed(address: &SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// The origin of a client without a certificate. `open_clients` is that setting.
pub(crate) fn origin_at(address: SocketAddr, open_clients: bool) -> Origin {
    Origin {
        is_stranger: is_exposed(&address) && !open_clients,
        certificate: None,
    }
}

/// The origin of a client that has shown a certificate in its finished handshake; `None` for any other.
pub(crate) fn certified_origin(tls: &ServerConnection) -> Option<Origin> {
    tls.peer_certificates().map(|_| Origin {
        is_stranger: false,
        certificate: quorate_tls::node::client_name(tls).map(Into::into),
    })
}

/// The clients' ports beyond loopback that ask for no certificate, each with whether it serves without TLS.
fn uncertified_ports(config: &ServerConfig) -> impl Iterator<Item = (SocketAddr, bool)> {
    let security = &config.security;
    let tls_only = security.tls_listen.filter(|address| *address != config.listen);
    let (files, serves_plain) = (&security.files, security.serves_plain());
    let is_certified =
        move |space| space == KeySpace::Etcd && files.etcd_authority().is_some() && !serves_plain;
    let grpc = config.grpc.iter().filter(move |port| !is_certified(port.space));
    [config.listen, config.http]
        .into_iter()
        .chain(grpc.map(|port| port.listen))
        .chain(config.sentinel.as_ref().map(|port| port.listen))
        .map(|address| (address, security.serves_plain()))
        .chain(tls_only.map(|address| (address, false)))
        .filter(|(address, is_plain)| {
            is_exposed(address) && (*is_plain || security.files.client_authority.is_none())
        })
}

/// Fails if other hosts could reach a port without any proof. `is_open` means that the default user has no password.
pub(crate) fn check(config: &ServerConfig, is_open: bool) -> Result<(), ConfigError> {
    let mut faults = Vec::new();
    if let Some((address, _)) = uncertified_ports(config).next()
        && is_open
        && !config.open_clients
    {
        faults.push(format!(
            "other hosts can reach {address}, and the default user has no password: give --requirepass-file \
             (QUORATE_REQUIREPASS_FILE), or --open-clients (QUORATE_OPEN_CLIENTS=on) to serve anybody"
        ));
    }
    if is_exposed(&config.peer) && !config.security.authenticates_peers() && !config.open_peers {
        faults.push(format!(
            "other hosts can reach {}, and nodes need no secret: give all nodes --cluster-secret-file or --tls-ca, or \
             --open-peers (QUORATE_OPEN_PEERS=on) to accept anybody as a node",
            config.peer
        ));
    }
    if faults.is_empty() {
        return Ok(());
    }
    Err(ConfigError::Unusable(format!(
        "{} (docs/security.md)",
        faults.join("; ")
    )))
}

/// Names the users from which the switch to [`Feature::Grants`] might take keys away, and what to do about it.
pub(crate) fn missing_grants(stores: &[Store], users: &Table) -> Option<String> {
    let has_ordered_keys = |store: &Store| {
        KeySpace::ALL
            .iter()
            .any(|space| !store.regions(*space).is_empty())
    };
    if stores[0].knows(Feature::Grants) || !stores.iter().any(has_ordered_keys) {
        return None;
    }
    let names = users
        .users()
        .filter(|user| user.lacks_grants() && user.accepts_certificate())
        .map(|user| String::from_utf8_lossy(user.name()));
    let names = Vec::from_iter(names).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "from cluster version {} on, these users have no access to etcd's and TiKV's keys: {names}; grant what each needs \
             with ACL SETUSER NAME keyspaces=redis,raw,txn,etcd, and then run `quorate ctl finish-upgrade`",
            Feature::Grants.since()
        )
    })
}

/// Fails if grants may be missing, and the operator would have no time to make them. `stores` are those of all workers.
pub(crate) fn check_grants(
    config: &ServerConfig,
    stores: &[Store],
    users: &Table,
) -> Result<(), ConfigError> {
    match missing_grants(stores, users).filter(|_| !config.hold_upgrades) {
        Some(missing) => Err(ConfigError::Unusable(format!(
            "upgrade all nodes with QUORATE_HOLD_UPGRADES=on: {missing}; the hold leaves a way back to {PREVIOUS_RELEASE}, but to \
             no earlier release (CHANGELOG.md)"
        ))),
        None => Ok(()),
    }
}

/// Lists the warnings. `is_open` is as for [`check`], and `left_s` is how long the node's certificate remains valid.
pub(crate) fn warnings(config: &ServerConfig, is_open: bool, left_s: Option<u64>) -> Vec<String> {
    let security = &config.security;
    let mut warnings = Vec::new();
    let needs_certificate = security.files.client_authority.is_some();
    for (address, is_plain) in uncertified_ports(config) {
        if is_open && config.open_clients {
            warnings.push(format!(
                "{address} serves anybody, without a password; set --requirepass-file"
            ));
        } else if is_open {
            warnings.push(format!(
                "{address} refuses other hosts, because the default user has no password; set --requirepass-file"
            ));
        } else if is_plain {
            warnings.push(format!(
                "{address} accepts passwords and data unencrypted; see --tls-cert"
            ));
        }
    }
    let serves_tikv = config
        .grpc
        .iter()
        .any(|port| KeySpace::TIKV.contains(&port.space));
    if serves_tikv && !is_open && !needs_certificate {
        warnings.push(
            "TiKV's API serves nobody: its clients log in by certificate; set --tls-client-ca".to_owned(),
        );
    }
    if security.authenticates_peers() && config.plain_peers {
        warnings.push(
            "nodes without the cluster's secret are accepted; remove --plain-peers when all have it"
                .to_owned(),
        );
    } else if !security.authenticates_peers() && is_exposed(&config.peer) {
        warnings.push(format!(
            "{} accepts anybody as a node; set --cluster-secret-file or --tls-ca",
            config.peer
        ));
    }
    warnings.extend(
        left_s
            .filter(|left_s| *left_s < NOTICE_S)
            .map(|left_s| match left_s.div_ceil(DAY_S) {
                0 => "the node's certificate has expired, so new connections fail; replace its files"
                    .to_owned(),
                1 => "the node's certificate expires within a day; replace its files".to_owned(),
                days => format!("the node's certificate expires within {days} days; replace its files"),
            }),
    );
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(settings: &str, is_open: bool, left_s: Option<u64>) -> String {
        let layer = toml::from_str(&format!("data = 'd'\n{settings}")).unwrap();
        warnings(&ServerConfig::resolve(layer).unwrap(), is_open, left_s).join("\n")
    }

    #[test]
    fn insecure_ports_beyond_loopback_are_reported() {
        assert_eq!(told("", true, Some(NOTICE_S)), "");
        assert!(
            told("grpc_raw = '192.0.2.1:2'\nopen_clients = true", true, None)
                .starts_with("192.0.2.1:2 serves anybody")
        );
        assert!(told("grpc_txn = '127.0.0.1:2'", false, None).contains("--tls-client-ca"));
        let wide = "listen = '192.0.2.1:1'\n";
        assert!(told(wide, true, None).starts_with("192.0.2.1:1 refuses other hosts"));
        assert!(told(wide, false, None).contains("unencrypted"));
        let encrypted = format!("{wide}tls_cert = 'c'\ntls_key = 'k'\n");
        assert_eq!(told(&encrypted, false, None), "");
        assert!(told(&encrypted, true, None).contains("refuses other hosts"));
        assert_eq!(told(&(encrypted + "tls_client_ca = 'a'"), true, None), "");
        assert!(told("peer = '192.0.2.1:1'", false, None).contains("anybody as a node"));
        assert!(told("cluster_secret_file = 's'\nplain_peers = true", false, None).contains("--plain-peers"));
        assert!(told("", true, Some(2 * DAY_S)).contains("within 2 days"));
    }
}
