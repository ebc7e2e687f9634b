//! A node opens neither its ports nor its files to others by accident. `grpc/access.py` has the clients on other hosts.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::support::{Cluster, PATIENCE, ask, files_under, ok, quorate, run_to_end};

#[test]
fn a_port_beyond_loopback_needs_a_proof_or_the_operators_word() {
    let folder = tempfile::tempdir().unwrap();
    let run = |words: &str| {
        let mut command = quorate();
        command.current_dir(folder.path()).args(words.split_whitespace());
        run_to_end(command, PATIENCE)
    };
    for made in ["ca", "node kv", "secret"] {
        assert_eq!(run(&format!("cert --dir . {made}")).0, Some(0));
    }
    // The check binds nothing.
    let check = |port: &str, flags: &str, refusal: Option<&str>| {
        let (code, said) = run(&format!("serve --check --data data --{port} 192.0.2.1:9 {flags}"));
        assert_eq!(code, Some(refusal.map_or(0, |_| 2)), "{port} {flags}: {said}");
        assert!(
            said.contains(refusal.unwrap_or_default()),
            "{port} {flags}: {said}"
        );
    };
    let tls = "--tls-cert node.crt --tls-key node.key";
    let mutual = format!("{tls} --tls-client-ca ca.crt");
    let also_plain = format!("{mutual} --tls-listen 127.0.0.1:8");
    for port in [
        "listen",
        "http",
        "sentinel-listen",
        "grpc-raw",
        "grpc-txn",
        "etcd-listen",
    ] {
        for flags in [
            "",
            "--open-peers",
            "--cluster-secret-file cluster.secret",
            tls,
            &also_plain,
        ] {
            check(port, flags, Some("--open-clients"));
        }
        for flags in ["--open-clients", "--requirepass hush", &mutual] {
            check(port, flags, None);
        }
    }
    check("tls-listen", tls, Some("--open-clients"));
    for flags in ["", "--open-clients", "--requirepass hush", &mutual] {
        check("peer", flags, Some("--open-peers"));
    }
    for flags in [
        "--open-peers",
        "--cluster-secret-file cluster.secret",
        &format!("{tls} --tls-ca ca.crt"),
    ] {
        check("peer", flags, None);
    }
}

#[test]
fn the_data_is_private_even_if_its_directory_was_not() {
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let mut cluster = Cluster::prepare(1, &[]);
    let data = cluster.nodes[0].data.clone();
    fs::create_dir(&data).unwrap();
    fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "SET k v"), ok());
    cluster.nodes[0].kill();
    assert_eq!(mode(&data), 0o700);
    for file in files_under(&data) {
        let modes = (mode(&file), mode(file.parent().unwrap()));
        assert_eq!(modes, (0o600, 0o700), "{}", file.display());
    }
}
