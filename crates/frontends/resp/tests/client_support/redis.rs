//! A real Redis beside a session of ours.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_testing::RedisServer;

use super::reply::are_bytes_alike;
use super::{FakeStore, Harness, encode, view};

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
        Peer { socket, marks: 0 }
    }
}

/// A connection to Redis.
pub struct Peer {
    socket: UnixStream,
    marks: u32,
}

impl Peer {
    /// The raw reply. An ECHO is sent after the request, so the reply ends where the ECHO's begins, or with the
    /// connection.
    pub fn ask(&mut self, request: &[u8]) -> Vec<u8> {
        self.marks += 1;
        let mark = format!("end of reply {}", self.marks);
        let end = format!("${}\r\n{mark}\r\n", mark.len()).into_bytes();
        self.socket.write_all(request).unwrap();
        // After a protocol error the other side may be closed already.
        let _ = self.socket.write_all(&encode(&[b"ECHO", mark.as_bytes()]));
        let mut reply = Vec::new();
        let mut piece = [0; 65536];
        while !reply.ends_with(&end) {
            match self.socket.read(&mut piece) {
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    panic!("Redis does not end its reply to {}", request.escape_ascii())
                }
                Ok(0) | Err(_) => return reply,
                Ok(length) => reply.extend_from_slice(&piece[..length]),
            }
        }
        reply.truncate(reply.len() - end.len());
        reply
    }
}

/// A number from the environment.
pub fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// A session of ours beside a connection to Redis.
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
        view.cluster_version = quorate_proto::CLUSTER_VERSION_MAX;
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
        let reply = self.ours.session.output().split().to_vec();
        // HELLO names a later version than the Redis here has.
        match std::str::from_utf8(&reply) {
            Ok(text) => text
                .replace("version\r\n$5\r\n7.4.0", "version\r\n$6\r\n7.0.15")
                .into(),
            Err(_) => reply,
        }
    }

    pub fn ask_redis(&mut self, request: &[u8]) -> Vec<u8> {
        self.peer.ask(request)
    }

    /// For a connection that may not send ECHO.
    pub fn ask_redis_alone(&mut self, request: &[u8]) -> Vec<u8> {
        self.peer.socket.write_all(request).unwrap();
        let (mut reader, mut reply, mut missing) = (BufReader::new(&self.peer.socket), String::new(), 1);
        while missing > 0 {
            let at = reply.len();
            assert!(
                reader.read_line(&mut reply).unwrap() > 0,
                "Redis has closed the connection"
            );
            match (&reply[at..=at], reply[at + 1..].trim_end().parse::<usize>()) {
                ("$", Ok(length)) => {
                    _ = reader
                        .by_ref()
                        .take(length as u64 + 2)
                        .read_to_string(&mut reply)
                        .unwrap()
                }
                ("*" | "~", Ok(count)) => missing += count,
                ("%", Ok(count)) => missing += 2 * count,
                _ => {}
            }
            missing -= 1;
        }
        reply.into_bytes()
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
