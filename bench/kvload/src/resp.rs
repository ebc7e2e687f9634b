//! RESP2: codec, Redis Cluster slots, and the pipelining client.

use crate::stats::Stats;
use crate::work::{key_bytes, Ctx, Gen, Kind, OpTimer, KEY_LEN};
use crate::Op;
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub const SLOTS: usize = 16384;
const NO_NODE: u16 = u16::MAX;
const MAX_REDIRECTS: usize = 8;
const REFRESH_EVERY: Duration = Duration::from_millis(250);
const READ_CHUNK: usize = 16 * 1024;

// ---------------------------------------------------------------------------------------------
// Codec

#[derive(Debug, PartialEq)]
pub enum Reply<'a> {
    Simple(&'a [u8]),
    Error(&'a [u8]),
    Int(i64),
    Bulk(&'a [u8]),
    Nil,
    Array(Vec<Reply<'a>>),
}

#[derive(Debug, PartialEq)]
pub struct Malformed;

#[inline]
fn line(buf: &[u8], from: usize) -> Result<Option<(&[u8], usize)>, Malformed> {
    match buf[from..].iter().position(|&b| b == b'\r') {
        Some(i) if from + i + 1 < buf.len() => {
            if buf[from + i + 1] != b'\n' {
                return Err(Malformed);
            }
            Ok(Some((&buf[from..from + i], from + i + 2)))
        }
        _ => Ok(None),
    }
}

#[inline]
fn int(digits: &[u8]) -> Result<i64, Malformed> {
    let (neg, digits) = match digits.first() {
        Some(b'-') => (true, &digits[1..]),
        Some(b'+') => (false, &digits[1..]),
        _ => (false, digits),
    };
    if digits.is_empty() || digits.len() > 19 {
        return Err(Malformed);
    }
    let mut n: i64 = 0;
    for &d in digits {
        if !d.is_ascii_digit() {
            return Err(Malformed);
        }
        n = n
            .checked_mul(10)
            .and_then(|n| n.checked_add(i64::from(d - b'0')))
            .ok_or(Malformed)?;
    }
    Ok(if neg { -n } else { n })
}

/// Parses one reply that starts at `pos`: the reply and the position after it, or None when the
/// buffer ends before the reply does.
pub fn parse(buf: &[u8], pos: usize) -> Result<Option<(Reply<'_>, usize)>, Malformed> {
    let Some(&kind) = buf.get(pos) else {
        return Ok(None);
    };
    let Some((head, mut at)) = line(buf, pos + 1)? else {
        return Ok(None);
    };
    let reply = match kind {
        b'+' => Reply::Simple(head),
        b'-' => Reply::Error(head),
        b':' => Reply::Int(int(head)?),
        b'_' => Reply::Nil,
        b'$' => {
            let len = int(head)?;
            if len < 0 {
                Reply::Nil
            } else {
                let end = at + len as usize;
                if buf.len() < end + 2 {
                    return Ok(None);
                }
                if &buf[end..end + 2] != b"\r\n" {
                    return Err(Malformed);
                }
                let body = &buf[at..end];
                at = end + 2;
                Reply::Bulk(body)
            }
        }
        b'*' => {
            let len = int(head)?;
            if len < 0 {
                Reply::Nil
            } else {
                let mut items = Vec::with_capacity((len as usize).min(1024));
                for _ in 0..len {
                    let Some((item, next)) = parse(buf, at)? else {
                        return Ok(None);
                    };
                    items.push(item);
                    at = next;
                }
                Reply::Array(items)
            }
        }
        _ => return Err(Malformed),
    };
    Ok(Some((reply, at)))
}

struct Encoder {
    set_head: Vec<u8>,
    get_head: Vec<u8>,
    value_size: usize,
}

impl Encoder {
    fn new(value_size: usize) -> Self {
        Encoder {
            set_head: format!("*3\r\n$3\r\nSET\r\n${KEY_LEN}\r\n").into_bytes(),
            get_head: format!("*2\r\n$3\r\nGET\r\n${KEY_LEN}\r\n").into_bytes(),
            value_size,
        }
    }

    fn put(&self, out: &mut Vec<u8>, kind: Kind, key: u64, gen: &mut Gen) {
        match kind {
            Kind::Get => {
                out.extend_from_slice(&self.get_head);
                out.extend_from_slice(&key_bytes(key));
                out.extend_from_slice(b"\r\n");
            }
            Kind::Put => {
                out.extend_from_slice(&self.set_head);
                out.extend_from_slice(&key_bytes(key));
                out.extend_from_slice(b"\r\n$");
                out.extend_from_slice(self.value_size.to_string().as_bytes());
                out.extend_from_slice(b"\r\n");
                let from = out.len();
                out.resize(from + self.value_size, 0);
                gen.fill_value(&mut out[from..]);
                out.extend_from_slice(b"\r\n");
            }
        }
    }
}

// ---------------------------------------------------------------------------------------------
// Cluster slots

const CRC16_TABLE: [u16; 256] = {
    let mut table = [0u16; 256];
    let mut i = 0;
    while i < 256 {
        let mut crc = (i as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 {
                (crc << 1) ^ 0x1021
            } else {
                crc << 1
            };
            bit += 1;
        }
        table[i] = crc;
        i += 1;
    }
    table
};

/// CRC16/XMODEM
pub fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0u16, |crc, &b| {
        (crc << 8) ^ CRC16_TABLE[((crc >> 8) as u8 ^ b) as usize]
    })
}

/// The slot of a key; only the first non-empty {hashtag} is hashed where there is one.
pub fn slot(key: &[u8]) -> usize {
    let mut hashed = key;
    if let Some(open) = key.iter().position(|&b| b == b'{') {
        if let Some(len) = key[open + 1..].iter().position(|&b| b == b'}') {
            if len > 0 {
                hashed = &key[open + 1..open + 1 + len];
            }
        }
    }
    crc16(hashed) as usize % SLOTS
}

/// The slot map, shared by the clients of one thread.
#[derive(Clone)]
pub struct Cluster {
    nodes: Vec<String>,
    slots: Vec<u16>,
    /// True once any slot is known: before that no key is hashed.
    active: bool,
    refresh: bool,
    refreshed_at: Option<Instant>,
}

impl Cluster {
    pub fn new(seeds: &[String], refresh: bool) -> Self {
        Cluster {
            nodes: seeds.to_vec(),
            slots: vec![NO_NODE; SLOTS],
            active: false,
            refresh,
            refreshed_at: None,
        }
    }

    fn node(&mut self, addr: &str) -> usize {
        if let Some(i) = self.nodes.iter().position(|n| n == addr) {
            return i;
        }
        self.nodes.push(addr.to_string());
        self.nodes.len() - 1
    }

    fn set(&mut self, slot: usize, node: usize) {
        if slot < SLOTS {
            self.slots[slot] = node as u16;
            self.active = true;
        }
    }

    fn lookup(&self, key: &[u8]) -> Option<usize> {
        if !self.active {
            return None;
        }
        let node = self.slots[slot(key)];
        (node != NO_NODE).then_some(node as usize)
    }

    fn forget_node(&mut self, node: usize) {
        for s in &mut self.slots {
            if *s == node as u16 {
                *s = NO_NODE;
            }
        }
    }

    /// Takes a CLUSTER SLOTS reply from `from` (host:port); false when it is not one.
    fn fill(&mut self, reply: &Reply, from: &str) -> bool {
        let Reply::Array(ranges) = reply else {
            return false;
        };
        for range in ranges {
            let Reply::Array(r) = range else { continue };
            let (Some(Reply::Int(lo)), Some(Reply::Int(hi)), Some(Reply::Array(master))) =
                (r.first(), r.get(1), r.get(2))
            else {
                continue;
            };
            let host = match master.first() {
                Some(Reply::Bulk(h)) if !h.is_empty() => String::from_utf8_lossy(h).into_owned(),
                _ => host_of(from).to_string(),
            };
            let Some(Reply::Int(port)) = master.get(1) else {
                continue;
            };
            let node = self.node(&format!("{host}:{port}"));
            for s in (*lo).max(0)..=(*hi).min(SLOTS as i64 - 1) {
                self.set(s as usize, node);
            }
        }
        true
    }
}

fn host_of(addr: &str) -> &str {
    addr.rsplit_once(':').map_or(addr, |(h, _)| h)
}

// ---------------------------------------------------------------------------------------------
// Client

enum Outcome {
    Ok,
    Miss,
    Err(String),
    Moved { slot: usize, addr: String },
    Ask { addr: String },
}

fn outcome(reply: Reply) -> Outcome {
    let text = match reply {
        Reply::Simple(_) | Reply::Int(_) | Reply::Bulk(_) | Reply::Array(_) => return Outcome::Ok,
        Reply::Nil => return Outcome::Miss,
        Reply::Error(text) => String::from_utf8_lossy(text).into_owned(),
    };
    let mut words = text.split(' ');
    match (words.next(), words.next(), words.next()) {
        (Some("MOVED"), Some(slot), Some(addr)) => match slot.parse() {
            Ok(slot) => Outcome::Moved {
                slot,
                addr: addr.to_string(),
            },
            Err(_) => Outcome::Err(text),
        },
        (Some("ASK"), Some(_), Some(addr)) => Outcome::Ask {
            addr: addr.to_string(),
        },
        _ => Outcome::Err(text),
    }
}

pub struct Conn {
    pub stream: TcpStream,
    buf: Vec<u8>,
    pos: usize,
}

impl Conn {
    pub async fn open(addr: &str) -> io::Result<Conn> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(Conn {
            stream,
            buf: Vec::with_capacity(READ_CHUNK),
            pos: 0,
        })
    }

    async fn more(&mut self) -> io::Result<()> {
        if self.pos == self.buf.len() {
            self.buf.clear();
            self.pos = 0;
        } else if self.pos > READ_CHUNK {
            self.buf.drain(..self.pos);
            self.pos = 0;
        }
        if self.buf.capacity() - self.buf.len() < READ_CHUNK / 4 {
            self.buf.reserve(READ_CHUNK);
        }
        if self.stream.read_buf(&mut self.buf).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    pub async fn replies(&mut self, n: usize, mut each: impl FnMut(Reply)) -> io::Result<()> {
        for _ in 0..n {
            loop {
                match parse(&self.buf, self.pos) {
                    Ok(Some((reply, next))) => {
                        each(reply);
                        self.pos = next;
                        break;
                    }
                    Ok(None) => self.more().await?,
                    Err(Malformed) => return Err(io::ErrorKind::InvalidData.into()),
                }
            }
        }
        Ok(())
    }
}

/// What a client keeps per node: its connection and the batch being gathered.
#[derive(Default)]
struct Node {
    conn: Option<Conn>,
    batch: Vec<u8>,
    ops: Vec<(Kind, u64)>,
}

struct RespClient {
    ctx: Arc<Ctx>,
    cluster: Rc<RefCell<Cluster>>,
    stats: Rc<RefCell<Stats>>,
    gen: Gen,
    encoder: Encoder,
    timer: OpTimer,
    nodes: Vec<Node>,
    /// Where keys of unknown slots go.
    home: usize,
    outcomes: Vec<Outcome>,
}

/// Fills the map from the first endpoint that answers CLUSTER SLOTS; errors are ignored.
pub async fn discover(cluster: &mut Cluster) {
    for addr in cluster.nodes.clone() {
        let asked = async {
            let mut conn = Conn::open(&addr).await?;
            conn.stream
                .write_all(b"*2\r\n$7\r\nCLUSTER\r\n$5\r\nSLOTS\r\n")
                .await?;
            let mut usable = false;
            conn.replies(1, |reply| usable = cluster.fill(&reply, &addr))
                .await?;
            io::Result::Ok(usable)
        };
        if let Ok(Ok(true)) = tokio::time::timeout(Duration::from_secs(2), asked).await {
            return;
        }
    }
}

pub async fn client(ctx: Arc<Ctx>, id: usize, cluster: Rc<RefCell<Cluster>>, stats: Rc<RefCell<Stats>>) {
    let mut c = RespClient {
        gen: Gen::new(&ctx.args, id),
        encoder: Encoder::new(ctx.args.value_size),
        timer: OpTimer::new(ctx.op_timeout()),
        home: id % ctx.args.endpoints.len(),
        nodes: Vec::new(),
        outcomes: Vec::new(),
        ctx,
        cluster,
        stats,
    };
    c.run().await;
}

impl RespClient {
    async fn run(&mut self) {
        let pipeline = self.ctx.args.pipeline;
        while Instant::now() < self.ctx.t1 {
            let full = loop {
                let Some((kind, key)) = self.gen.next(&self.ctx) else {
                    // A load's last, partial batches.
                    break self.nodes.iter().position(|n| !n.ops.is_empty());
                };
                let i = self.route(key);
                let node = &mut self.nodes[i];
                self.encoder.put(&mut node.batch, kind, key, &mut self.gen);
                node.ops.push((kind, key));
                if node.ops.len() >= pipeline {
                    break Some(i);
                }
            };
            match full {
                Some(i) => self.execute(i).await,
                None => return,
            }
        }
    }

    fn route(&mut self, key: u64) -> usize {
        let i = self.cluster.borrow().lookup(&key_bytes(key)).unwrap_or(self.home);
        self.ensure(i);
        i
    }

    fn ensure(&mut self, i: usize) {
        if self.nodes.len() <= i {
            self.nodes.resize_with(i + 1, Node::default);
        }
    }

    /// Sends node i's batch, takes its replies, follows redirections.
    async fn execute(&mut self, i: usize) {
        let start = Instant::now();
        let mut batch = std::mem::take(&mut self.nodes[i].batch);
        let mut ops = std::mem::take(&mut self.nodes[i].ops);
        let mut outcomes = std::mem::take(&mut self.outcomes);
        outcomes.clear();
        let sent = self.roundtrip(start, i, &batch, ops.len(), &mut outcomes).await;
        let now = Instant::now();

        let answered = outcomes.len();
        let (mut good, mut misses, mut failed) = (0u64, 0u64, false);
        let mut redirected: Vec<((Kind, u64), Outcome)> = Vec::new();
        for (n, out) in outcomes.drain(..).enumerate() {
            match out {
                Outcome::Ok => good += 1,
                Outcome::Miss => {
                    good += 1;
                    misses += 1;
                }
                Outcome::Err(text) => {
                    failed = true;
                    self.failed(now, &text, ops[n]);
                }
                moved => redirected.push((ops[n], moved)),
            }
        }
        self.succeeded(start, now, good, misses);
        if let Err(e) = sent {
            failed = true;
            for &op in &ops[answered..] {
                self.failed(now, &e.to_string(), op);
            }
            self.lost(i);
        }
        for (op, out) in redirected {
            failed |= !self.follow(start, i, op, out).await;
        }

        batch.clear();
        ops.clear();
        self.nodes[i].batch = batch;
        self.nodes[i].ops = ops;
        self.outcomes = outcomes;
        if failed {
            tokio::time::sleep(self.ctx.backoff()).await;
        }
    }

    /// Connects where there is no connection, writes `bytes` and reads `n` replies.
    async fn roundtrip(
        &mut self,
        start: Instant,
        i: usize,
        bytes: &[u8],
        n: usize,
        outcomes: &mut Vec<Outcome>,
    ) -> io::Result<()> {
        if self.nodes[i].conn.is_none() {
            let addr = self.cluster.borrow().nodes[i].clone();
            let opened = self.timer.run(start, Conn::open(&addr)).await;
            self.nodes[i].conn = Some(opened.unwrap_or_else(|| Err(timed_out()))?);
        }
        let conn = self.nodes[i].conn.as_mut().expect("just connected");
        let exchange = async {
            conn.stream.write_all(bytes).await?;
            conn.replies(n, |reply| outcomes.push(outcome(reply))).await
        };
        self.timer
            .run(start, exchange)
            .await
            .unwrap_or_else(|| Err(timed_out()))
    }

    /// Does one redirected operation where it was pointed to; false when that failed.
    async fn follow(&mut self, start: Instant, from: usize, op: (Kind, u64), first: Outcome) -> bool {
        let (mut out, mut at) = (first, from);
        for _ in 0..MAX_REDIRECTS {
            let mut bytes = Vec::with_capacity(64 + self.ctx.args.value_size);
            let mut replies = 1;
            match &out {
                Outcome::Moved { slot, addr } => {
                    let node = {
                        let mut cluster = self.cluster.borrow_mut();
                        let addr = full_address(addr, &cluster.nodes[at]);
                        let node = cluster.node(&addr);
                        cluster.set(*slot, node);
                        node
                    };
                    self.ensure(node);
                    self.refresh(start, node).await;
                    at = node;
                }
                Outcome::Ask { addr } => {
                    at = {
                        let mut cluster = self.cluster.borrow_mut();
                        let addr = full_address(addr, &cluster.nodes[at]);
                        cluster.node(&addr)
                    };
                    self.ensure(at);
                    bytes.extend_from_slice(b"*1\r\n$6\r\nASKING\r\n");
                    replies = 2;
                }
                _ => unreachable!("only redirections are followed"),
            }
            self.stats.borrow_mut().redirects += u64::from(self.ctx.in_window(Instant::now()));
            self.encoder.put(&mut bytes, op.0, op.1, &mut self.gen);
            let mut outcomes = Vec::with_capacity(replies);
            let sent = self.roundtrip(start, at, &bytes, replies, &mut outcomes).await;
            let now = Instant::now();
            if let Err(e) = sent {
                self.failed(now, &e.to_string(), op);
                self.lost(at);
                return false;
            }
            match outcomes.pop().expect("as many outcomes as replies") {
                Outcome::Ok => {
                    self.succeeded(start, now, 1, 0);
                    return true;
                }
                Outcome::Miss => {
                    self.succeeded(start, now, 1, 1);
                    return true;
                }
                Outcome::Err(text) => {
                    self.failed(now, &text, op);
                    return false;
                }
                again => out = again,
            }
        }
        self.failed(Instant::now(), "too many redirections", op);
        false
    }

    /// After a MOVED the whole map may be stale: asks `node` for it, at most every 250 ms.
    async fn refresh(&mut self, start: Instant, node: usize) {
        let now = Instant::now();
        {
            let mut cluster = self.cluster.borrow_mut();
            let recent = cluster.refreshed_at.is_some_and(|at| now - at < REFRESH_EVERY);
            if !cluster.refresh || recent {
                return;
            }
            cluster.refreshed_at = Some(now);
        }
        let addr = self.cluster.borrow().nodes[node].clone();
        let cluster = self.cluster.clone();
        let asked = async {
            let mut conn = Conn::open(&addr).await?;
            conn.stream
                .write_all(b"*2\r\n$7\r\nCLUSTER\r\n$5\r\nSLOTS\r\n")
                .await?;
            conn.replies(1, |reply| {
                let mut cluster = cluster.borrow_mut();
                if !cluster.fill(&reply, &addr) {
                    cluster.refresh = false;
                }
            })
            .await
        };
        // Best effort: the redirection itself is already in the map.
        let _ = self.timer.run(start, asked).await;
    }

    fn succeeded(&mut self, start: Instant, now: Instant, n: u64, misses: u64) {
        if n == 0 || !self.ctx.in_window(now) {
            return;
        }
        let mut stats = self.stats.borrow_mut();
        stats.ok((now - start).as_nanos() as u64, n);
        stats.misses += misses;
        if let Some(gaps) = &self.ctx.gaps {
            gaps.success(now);
        }
    }

    fn failed(&mut self, now: Instant, text: &str, op: (Kind, u64)) {
        if self.ctx.in_window(now) {
            self.stats.borrow_mut().error(text, 1);
        }
        if self.ctx.args.op == Op::Load {
            self.gen.redo.push(op);
        }
    }

    /// The connection to node i failed: its slots become unknown and another seed is asked.
    fn lost(&mut self, i: usize) {
        self.nodes[i].conn = None;
        self.cluster.borrow_mut().forget_node(i);
        if self.home == i {
            self.home = (self.home + 1) % self.ctx.args.endpoints.len();
        }
    }
}

pub fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "client-side op timeout")
}

/// A redirection may name only a port (`:7000`): the host is then the one that sent it.
fn full_address(addr: &str, from: &str) -> String {
    if addr.starts_with(':') {
        format!("{}{addr}", host_of(from))
    } else {
        addr.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc16_and_slots_match_redis() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(slot(b"foo"), 12182);
        assert_eq!(slot(b"{user1000}.following"), slot(b"user1000"));
        assert_eq!(slot(b"foo{}{bar}"), crc16(b"foo{}{bar}") as usize % SLOTS);
        assert_eq!(slot(b"foo{{bar}}zap"), slot(b"{bar"));
    }

    #[test]
    fn every_reply_kind_parses_and_every_prefix_waits() {
        let all: &[(&[u8], Reply)] = &[
            (b"+OK\r\n", Reply::Simple(b"OK")),
            (b"-ERR x\r\n", Reply::Error(b"ERR x")),
            (b":-42\r\n", Reply::Int(-42)),
            (b"$5\r\na\r\nbc\r\n", Reply::Bulk(b"a\r\nbc")),
            (b"$0\r\n\r\n", Reply::Bulk(b"")),
            (b"$-1\r\n", Reply::Nil),
            (b"*-1\r\n", Reply::Nil),
            (
                b"*2\r\n:1\r\n*1\r\n$1\r\nx\r\n",
                Reply::Array(vec![Reply::Int(1), Reply::Array(vec![Reply::Bulk(b"x")])]),
            ),
        ];
        for (bytes, want) in all {
            assert_eq!(parse(bytes, 0), Ok(Some((clone(want), bytes.len()))));
            for cut in 0..bytes.len() {
                assert_eq!(parse(&bytes[..cut], 0), Ok(None), "{bytes:?} cut at {cut}");
            }
        }
        assert_eq!(parse(b"?what\r\n", 0), Err(Malformed));
        assert_eq!(parse(b"$1x\r\n", 0), Err(Malformed));
    }

    fn clone<'a>(r: &Reply<'a>) -> Reply<'a> {
        match r {
            Reply::Simple(b) => Reply::Simple(b),
            Reply::Error(b) => Reply::Error(b),
            Reply::Int(n) => Reply::Int(*n),
            Reply::Bulk(b) => Reply::Bulk(b),
            Reply::Nil => Reply::Nil,
            Reply::Array(v) => Reply::Array(v.iter().map(clone).collect()),
        }
    }

    #[test]
    fn redirections_are_recognised() {
        assert!(matches!(
            outcome(Reply::Error(b"MOVED 3999 127.0.0.1:6381")),
            Outcome::Moved { slot: 3999, addr } if addr == "127.0.0.1:6381"
        ));
        assert!(matches!(
            outcome(Reply::Error(b"ASK 3999 127.0.0.1:6381")),
            Outcome::Ask { .. }
        ));
        assert!(matches!(outcome(Reply::Error(b"ERR no")), Outcome::Err(_)));
        assert_eq!(full_address(":7000", "10.0.0.1:6379"), "10.0.0.1:7000");
    }

    #[test]
    fn cluster_slots_fill_the_map() {
        let mut c = Cluster::new(&["127.0.0.1:7000".into()], true);
        let reply = b"*2\r\n*3\r\n:0\r\n:8191\r\n*2\r\n$9\r\n127.0.0.1\r\n:7000\r\n\
*3\r\n:8192\r\n:16383\r\n*2\r\n$0\r\n\r\n:7001\r\n";
        let (parsed, _) = parse(reply, 0).unwrap().unwrap();
        assert!(c.fill(&parsed, "127.0.0.1:7000"));
        assert_eq!(c.nodes, ["127.0.0.1:7000", "127.0.0.1:7001"]);
        assert_eq!(c.lookup(b"foo"), Some(1));
        c.forget_node(1);
        assert_eq!(c.lookup(b"foo"), None);
    }
}
