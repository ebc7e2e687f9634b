//! Sends the same requests to a real Redis and to a `ClientSession`, and compares the replies.

use std::io::{BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_testing::RedisServer;
use quorate_testing::parity::are_bytes_alike;
use quorate_testing::resp::{Reply, exchange};

use super::{FakeStore, Harness, view};

/// A Redis for one test, killed at the end. It listens on a socket file and not on a port, because another test could
/// take a free port before Redis binds it.
pub struct Redis(RedisServer);

impl Redis {
    pub fn start() -> Self {
        Self(RedisServer::start())
    }

    pub fn connect(&self) -> Peer {
        let socket = self.0.connect();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Peer(socket)
    }
}

/// A connection to Redis.
pub struct Peer(UnixStream);

impl Peer {
    /// Sends a request, and returns the bytes of all its replies.
    pub fn ask(&mut self, request: &[u8]) -> Vec<u8> {
        exchange(&mut self.0, request)
    }
}

/// Rewrites each reply to HELLO among these as that of the version which Quorate announces.
fn as_announced(replies: &[u8]) -> Vec<u8> {
    let replies = with_field(replies, b"$5\r\nredis\r\n$7\r\nversion\r\n", b"$5\r\n7.4.0\r\n");
    without_modules(&replies)
}

/// Empties the list of modules in each reply to HELLO, because each side has others built in.
fn without_modules(replies: &[u8]) -> Vec<u8> {
    with_field(replies, b"$6\r\nmaster\r\n$7\r\nmodules\r\n", b"*0\r\n")
}

/// Replaces the value that follows each occurrence of `name`.
fn with_field(mut replies: &[u8], name: &[u8], value: &[u8]) -> Vec<u8> {
    let mut rewritten = Vec::new();
    while let Some(at) = replies.windows(name.len()).position(|part| part == name) {
        rewritten.extend([&replies[..at], name, value].concat());
        replies = &replies[at + name.len()..];
        Reply::read(&mut replies);
    }
    [&rewritten, replies].concat()
}

fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// A `ClientSession` and a connection to Redis, which get the same requests.
pub struct Pair {
    peer: Peer,
    pub ours: Harness,
    store: FakeStore,
    begin: Instant,
    compared: usize,
    differences: Vec<String>,
}

impl Pair {
    pub fn new(redis: &Redis) -> Self {
        let mut peer = redis.connect();
        peer.ask(b"FLUSHALL\r\n");
        let id = String::from_utf8(peer.ask(b"CLIENT ID\r\n")).unwrap();
        let mut view = view(&[0]);
        view.config.wire.frame_bytes_max = 600 << 20;
        let store = FakeStore::new(view.routes.clone());
        let ours = Harness::new(view, id[1..].trim_end().parse().unwrap());
        Pair {
            peer,
            ours,
            store,
            begin: Instant::now(),
            compared: 0,
            differences: Vec::new(),
        }
    }

    pub fn age(&self) -> Duration {
        self.begin.elapsed()
    }

    pub fn ask_ours(&mut self, request: &[u8]) -> Vec<u8> {
        self.ours.wall_ms = wall_ms();
        self.ours.send(request);
        self.ours.settle(&mut self.store);
        without_modules(&self.ours.session.output().split())
    }

    pub fn ask_redis(&mut self, request: &[u8]) -> Vec<u8> {
        as_announced(&self.peer.ask(request))
    }

    /// Sends one command without the ECHO that `ask_redis` adds, for a user who may not run ECHO.
    pub fn ask_redis_alone(&mut self, request: &[u8]) -> Vec<u8> {
        self.peer.0.write_all(request).unwrap();
        as_announced(&Reply::read(&mut BufReader::new(&self.peer.0)).into_bytes())
    }

    /// The first word of `shown` chooses the rule by which the replies are compared.
    pub fn compare(&mut self, shown: &str, request: &[u8]) {
        let (ours, theirs) = (self.ask_ours(request), self.ask_redis(request));
        self.compared += 1;
        if !are_bytes_alike(shown.split(' ').next().unwrap(), &ours, &theirs, self.age()) {
            let text = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(600)]).into_owned();
            self.differences.push(format!(
                "{shown}\n   ours: {:?}\n  redis: {:?}",
                text(&ours),
                text(&theirs)
            ));
        }
    }

    /// Compares commands of plain words, one per line.
    pub fn lines(&mut self, script: &str) {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            self.compare(line, format!("{line}\r\n").as_bytes());
        }
    }

    pub fn finish(self) -> usize {
        assert!(
            self.differences.is_empty(),
            "{} of {} differ:\n{}",
            self.differences.len(),
            self.compared,
            self.differences.join("\n")
        );
        self.compared
    }
}
