//! Passwords, permissions and TLS on the Sentinel port.

use quorate::client::{Client, Reply};
use quorate_client::Endpoint;

use super::keys::{Keys, assert_has, connect, error, words};
use crate::support::{Cluster, TIMEOUT, ask, bulk, free_ports, ok, until};

#[test]
fn the_sentinel_port_is_locked_like_the_client_port() {
    let (keys, [port]) = (Keys::new(), free_ports());
    let cluster = Cluster::alone_with(&words(
        &keys.locked(&format!("--sentinel-listen 127.0.0.1:{port}")),
    ));
    let node = &cluster.nodes[0];
    assert_has(connect(port, None).unwrap_err(), "TLS only");
    let rules = "ACL SETUSER finder on >secret -@all +ping +subscribe +sentinel|get-master-addr-by-name &+switch-master";
    let admin = &mut connect(node.client, Some(keys.tls(None))).unwrap();
    assert_eq!(ask(admin, rules), ok());

    let mut endpoint: Endpoint = format!("127.0.0.1:{port}").parse().unwrap();
    endpoint.credentials.tls = Some(keys.tls(None));
    let client = &mut Client::open(&endpoint, 3 * TIMEOUT).unwrap();
    let address = "SENTINEL get-master-addr-by-name mymaster";
    for command in [address, "ROLE", "PSUBSCRIBE *"] {
        assert_has(error(client, command), "NOAUTH");
    }
    assert_eq!(ask(client, "AUTH finder secret"), ok());
    let own = Reply::Array(vec![bulk("127.0.0.1"), bulk(&node.client.to_string())]);
    until("it names itself", || ask(client, address) == own);
    for command in ["SENTINEL masters", "ROLE", "SUBSCRIBE +sdown"] {
        assert_has(error(client, command), "NOPERM");
    }
    assert_eq!(error(client, "SUBSCRIBE +switch-master"), "");
}
