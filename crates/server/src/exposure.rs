//! Security warnings for the node's log and `ctl status`: ports without authentication or encryption, and expiring
//! certificates.

use std::net::SocketAddr;

use quorate_proto::KeySpace;

use crate::config::ServerConfig;

const DAY_S: u64 = 86_400;
/// How long before a certificate expires the warning begins.
const NOTICE_S: u64 = 14 * DAY_S;

/// Lists the warnings. `is_open` means that clients need no login, and `left_s` is how long the node's certificate
/// remains valid.
pub(crate) fn warnings(config: &ServerConfig, is_open: bool, left_s: Option<u64>) -> Vec<String> {
    let security = &config.security;
    let is_exposed = |address: &SocketAddr| !address.ip().to_canonical().is_loopback();
    let mut warnings = Vec::new();
    let needs_certificate = security.files.client_authority.is_some();
    let tls_only = security.tls_listen.filter(|address| *address != config.listen);
    let grpc = config.grpc.iter().map(|port| port.listen);
    let ports = [config.listen, config.http]
        .into_iter()
        .chain(grpc)
        .chain(config.sentinel.as_ref().map(|port| port.listen))
        .map(|address| (address, security.serves_plain()));
    for (address, is_plain) in ports.chain(tls_only.map(|address| (address, false))) {
        if !is_exposed(&address) {
            continue;
        }
        if is_open && (is_plain || !needs_certificate) {
            warnings.push(format!(
                "{address} serves anybody, without a password; set --requirepass-file"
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
        warnings
            .push("gRPC serves nobody: its clients log in by certificate; set --tls-client-ca".to_owned());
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
        assert!(told("grpc_raw = '192.0.2.1:2'", true, None).starts_with("192.0.2.1:2 serves anybody"));
        assert!(told("grpc_txn = '127.0.0.1:2'", false, None).contains("--tls-client-ca"));
        let wide = "listen = '192.0.2.1:1'\n";
        assert!(told(wide, true, None).starts_with("192.0.2.1:1 serves anybody"));
        assert!(told(wide, false, None).contains("unencrypted"));
        let encrypted = format!("{wide}tls_cert = 'c'\ntls_key = 'k'\n");
        assert_eq!(told(&encrypted, false, None), "");
        assert!(told(&encrypted, true, None).contains("serves anybody"));
        assert_eq!(told(&(encrypted + "tls_client_ca = 'a'"), true, None), "");
        assert!(told("peer = '192.0.2.1:1'", false, None).contains("anybody as a node"));
        assert!(told("cluster_secret_file = 's'\nplain_peers = true", false, None).contains("--plain-peers"));
        assert!(told("", true, Some(2 * DAY_S)).contains("within 2 days"));
    }
}
