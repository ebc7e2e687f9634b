//! Fuzzes a secured node's ports with damaged handshakes, certificates and requests. No client gets in, every
//! connection ends, and the node keeps serving. `QUORATE_FUZZ_SECONDS` sets how long each test runs, and `QUORATE_SEED`
//! the first seed.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Instant;

use quorate_random::SplitMix64;
use quorate_tls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use quorate_tls::rustls::{ClientConfig, ClientConnection, SignatureScheme, StreamOwned};

use super::keys::{Keys, connect, log, words};
use crate::support::{Cluster, Node, TIMEOUT, ask, free_ports, ok};

fn dial(config: Arc<ClientConfig>) -> ClientConnection {
    ClientConnection::new(config, quorate_tls::server_name("127.0.0.1").unwrap()).unwrap()
}

pub(crate) fn client_hello(keys: &Keys) -> Vec<u8> {
    let mut hello = Vec::new();
    dial(keys.tls(None).load().unwrap())
        .write_tls(&mut hello)
        .unwrap();
    hello
}

fn damaged(whole: &[u8], random: &mut SplitMix64) -> Vec<u8> {
    let mut below = |bound: usize| (random.next_u64() % bound as u64) as usize;
    let mut bytes = whole.to_vec();
    while bytes == whole || below(2) == 0 {
        let at = below(bytes.len() + 1);
        let (removed, inserted) = match below(10) {
            0 => (bytes.len(), Vec::new()),
            1 => (below(16), Vec::new()),
            2 => (0, whole[below(whole.len())..].to_vec()),
            3 => (0, vec![below(256) as u8; 1 << below(18)]),
            4 => (2, vec![[0, 0x7f, 0x80, 0xff][below(4)]; 2]),
            _ => (1, vec![below(256) as u8]),
        };
        bytes.splice(at..bytes.len().min(at + removed), inserted);
    }
    bytes
}

fn socket(port: u16) -> TcpStream {
    let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(12 * TIMEOUT)).unwrap();
    socket.set_nodelay(true).unwrap();
    socket
}

/// What the node answers until it closes the connection. Unless the input is whole, its end is announced.
fn exchange(port: u16, bytes: &[u8], is_whole: bool) -> String {
    let (mut socket, mut answer) = (socket(port), Vec::new());
    let _ = socket.write_all(bytes);
    if is_whole {
        let _ = socket.peek(&mut [0]);
    }
    let _ = socket.shutdown(Shutdown::Write);
    let ended = socket.read_to_end(&mut answer);
    assert!(
        !ended.is_err_and(|error| error.kind() == ErrorKind::WouldBlock),
        "the node keeps the connection"
    );
    String::from_utf8_lossy(&answer).into_owned()
}

/// `attempt` gets the node and its ports for TLS, and returns whether it was kept out.
fn fuzz(name: &str, keys: &Keys, attempt: impl Fn(&Node, u16, &mut SplitMix64) -> bool) {
    let setting = |name| std::env::var(name).map_or(0, |text| text.parse::<u64>().unwrap());
    let [port] = free_ports();
    let flags = format!(
        "--tls-ca @ca.crt --tls-client-ca @ca.crt --tls-listen 127.0.0.1:{port} --shards 1 --request-timeout-ms 60000"
    );
    let cluster = Cluster::alone_with(&words(&keys.locked(&flags)));
    let node = &cluster.nodes[0];
    let mut admin = connect(node.client, None).unwrap();
    let (began, first, seconds) = (
        Instant::now(),
        setting("QUORATE_SEED"),
        setting("QUORATE_FUZZ_SECONDS"),
    );
    let mut seed = first;
    while seed < first + 600 || began.elapsed().as_secs() < seconds {
        let port = [port, node.peer, node.http][seed as usize % 3];
        assert!(attempt(node, port, &mut SplitMix64::new(seed)), "seed {seed}");
        seed += 1;
    }
    assert_eq!(ask(&mut admin, "SET a 1"), ok());
    let log = log(node);
    assert!(
        !log.contains("panicked") && !log.contains("not a Quorate peer"),
        "{log}"
    );
    let mib = node.memory("VmHWM") >> 20;
    println!(
        "{name}: {} connections, {mib} MiB at most, {} lines of log",
        seed - first,
        log.lines().count()
    );
    assert!(mib < 256);
}

#[test]
fn handshakes() {
    let keys = Keys::new();
    let hello = client_hello(&keys);
    fuzz("handshakes", &keys, |_, port, random| {
        let answer = exchange(port, &damaged(&hello, random), false);
        answer.is_empty()
            || ["\x15", "\x16", "-ERR", "HTTP/1.1 4"]
                .iter()
                .any(|begin| answer.starts_with(begin))
    });
}

#[test]
fn certificates() {
    let keys = Keys::new();
    let config = keys.tls(Some("node")).load().unwrap();
    let right = config
        .client_auth_cert_resolver
        .resolve(&[], &[SignatureScheme::ECDSA_NISTP256_SHA256])
        .unwrap();
    fuzz("certificates", &keys, |_, port, random| {
        let wrong = CertifiedKey::new(vec![damaged(&right.cert[0], random).into()], right.key.clone());
        let mut config = ClientConfig::clone(&config);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(wrong));
        let mut stream = StreamOwned::new(dial(config.into()), socket(port));
        stream
            .write_all(b"GET / HTTP/1.0\r\n\r\n")
            .and_then(|()| stream.read(&mut [0]))
            .unwrap_or(0)
            == 0
    });
}

#[test]
fn http_requests() {
    const REQUESTS: [&str; 4] = [
        "GET /status HTTP/1.1\r\nHost: a\r\n\r\nGET /metrics HTTP/1.0\r\n\r\n",
        "GET /v1/shards?key=%41%7b HTTP/1.1\r\nAuthorization: Digest YXBwOg==\r\n\r\n",
        "POST /v1/join?dry_run=true HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: 20\r\n\r\n{\"groups\":{\"2\":[4]}}",
        "POST /v1/drain HTTP/1.1\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\nb\r\n{\"store\":1}\r\n0\r\n\r\n",
    ];
    fuzz("HTTP", &Keys::new(), |node, _, random| {
        let mut request = REQUESTS[random.next_u64() as usize % 4].to_owned();
        // Seldom, because a wrong password is answered slowly.
        if random.next_u64().is_multiple_of(200) {
            request = request.replace("Digest", "Basic");
        }
        let request = damaged(request.as_bytes(), random);
        let is_whole = request.starts_with(b"GET") && request.ends_with(b"\r\n\r\n");
        !exchange(node.http, &request, is_whole).contains(" 200 OK")
    });
}
