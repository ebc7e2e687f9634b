//! Redis Cluster's hash slots: the slot of a key, and the map of which node serves each slot.

use super::codec::Reply;
use super::connection::Conn;
use std::io;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

const SLOTS: usize = 16384;
const NO_NODE: u16 = u16::MAX;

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
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0u16, |crc, &b| {
        (crc << 8) ^ CRC16_TABLE[((crc >> 8) as u8 ^ b) as usize]
    })
}

/// The slot of a key; only the first non-empty {hashtag} is hashed where there is one.
fn slot(key: &[u8]) -> usize {
    let mut hashed = key;
    if let Some(open) = key.iter().position(|&b| b == b'{')
        && let Some(len @ 1..) = key[open + 1..].iter().position(|&b| b == b'}')
    {
        hashed = &key[open + 1..open + 1 + len];
    }
    crc16(hashed) as usize % SLOTS
}

/// The slot map, shared by the clients of one thread.
#[derive(Clone)]
pub struct Cluster {
    pub(super) nodes: Vec<String>,
    slots: Vec<u16>,
    /// True once any slot is known: before that no key is hashed.
    active: bool,
    pub(super) refresh: bool,
    pub(super) refreshed_at: Option<Instant>,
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

    pub(super) fn node(&mut self, addr: &str) -> usize {
        if let Some(i) = self.nodes.iter().position(|n| n == addr) {
            return i;
        }
        self.nodes.push(addr.to_string());
        self.nodes.len() - 1
    }

    pub(super) fn set(&mut self, slot: usize, node: usize) {
        if slot < SLOTS {
            self.slots[slot] = node as u16;
            self.active = true;
        }
    }

    pub(super) fn lookup(&self, key: &[u8]) -> Option<usize> {
        if !self.active {
            return None;
        }
        let node = self.slots[slot(key)];
        (node != NO_NODE).then_some(node as usize)
    }

    pub(super) fn forget_node(&mut self, node: usize) {
        for s in &mut self.slots {
            if *s == node as u16 {
                *s = NO_NODE;
            }
        }
    }

    /// Takes a CLUSTER SLOTS reply from `from` (host:port); false when it is not one.
    pub(super) fn fill(&mut self, reply: &Reply, from: &str) -> bool {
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

/// A redirection may name only a port (`:7000`): the host is then the one that sent it.
pub(super) fn full_address(addr: &str, from: &str) -> String {
    if addr.starts_with(':') {
        format!("{}{addr}", host_of(from))
    } else {
        addr.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::codec::parse;

    #[test]
    fn crc16_and_slots_match_redis() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(slot(b"foo"), 12182);
        assert_eq!(slot(b"{user1000}.following"), slot(b"user1000"));
        assert_eq!(slot(b"foo{}{bar}"), crc16(b"foo{}{bar}") as usize % SLOTS);
        assert_eq!(slot(b"foo{{bar}}zap"), slot(b"{bar"));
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
