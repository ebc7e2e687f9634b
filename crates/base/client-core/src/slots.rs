//! The slot of a key, and the map from slots to nodes, for programs that talk to nodes directly.

#[doc(inline)]
pub use quorate_request::{DATABASES_SLOT, SLOTS, slot_of};

use crate::resp::Reply;

/// Which node serves each slot, as CLUSTER SLOTS and MOVED tell.
#[derive(Clone, Debug, Default)]
pub struct SlotMap {
    addrs: Vec<String>,
    /// Index into `addrs` by slot; empty: nothing is known.
    owner: Vec<Option<u16>>,
    /// The number of slots of each node, derived from `owner`.
    owned: Vec<u16>,
}

impl SlotMap {
    /// All known nodes, in the order in which they were learned. A node's index never changes.
    #[must_use]
    pub fn addrs(&self) -> &[String] {
        &self.addrs
    }

    /// Adds a node without slots if it is new, and returns its index.
    pub fn intern(&mut self, addr: &str) -> usize {
        self.addrs.iter().position(|a| a == addr).unwrap_or_else(|| {
            self.addrs.push(addr.to_owned());
            self.owned.push(0);
            self.addrs.len() - 1
        })
    }

    /// Updates the map from a CLUSTER SLOTS reply of the node `from` (host:port). Returns false if the reply is
    /// malformed or empty.
    pub fn take(&mut self, reply: &Reply, from: &str) -> bool {
        let Reply::Array(runs) = reply else {
            return false;
        };
        let mut any = false;
        for run in runs {
            let Reply::Array(run) = run else { continue };
            let (Some(Reply::Int(first)), Some(Reply::Int(last)), Some(Reply::Array(node))) =
                (run.first(), run.get(1), run.get(2))
            else {
                continue;
            };
            let Some(Reply::Int(port)) = node.get(1) else {
                continue;
            };
            let host = match node.first() {
                Some(Reply::Bulk(host)) if !host.is_empty() => String::from_utf8_lossy(host).into_owned(),
                // An empty host means the node that was asked.
                _ => host_of(from).to_owned(),
            };
            let (Ok(first), Ok(last)) = (u16::try_from(*first), u16::try_from(*last)) else {
                continue;
            };
            let node = self.intern(&format!("{host}:{port}"));
            for slot in first..=last.min(SLOTS - 1) {
                self.set(slot, node);
                any = true;
            }
        }
        any
    }

    /// Updates the map from a MOVED error that the node `from` sent for `slot`.
    pub fn moved(&mut self, slot: u16, addr: &str, from: &str) {
        // `:7001` means the host that was asked.
        let node = if addr.starts_with(':') {
            self.intern(&format!("{}{addr}", host_of(from)))
        } else {
            self.intern(addr)
        };
        self.set(slot, node);
    }

    /// The index in [`Self::addrs`] of the node that serves `key`.
    #[must_use]
    pub fn node_of(&self, key: &[u8]) -> Option<usize> {
        // Nothing known: the key need not be hashed.
        if self.owner.is_empty() {
            return None;
        }
        self.node_of_slot(slot_of(key))
    }

    /// The index in [`Self::addrs`] of the node that serves `slot`.
    #[must_use]
    pub fn node_of_slot(&self, slot: u16) -> Option<usize> {
        self.owner
            .get(usize::from(slot))
            .copied()
            .flatten()
            .map(usize::from)
    }

    /// Whether the node of every slot is known.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.owner.is_empty() && self.owner.iter().all(Option::is_some)
    }

    /// Unassigns the slots of a node that does not answer.
    pub fn forget(&mut self, node: usize) {
        // Return early: when a connection breaks, each of its many pending commands calls this.
        if self.owned.get(node).is_none_or(|owned| *owned == 0) {
            return;
        }
        self.owned[node] = 0;
        for owner in &mut self.owner {
            if *owner == Some(node as u16) {
                *owner = None;
            }
        }
    }

    fn set(&mut self, slot: u16, node: usize) {
        if self.owner.is_empty() {
            self.owner = vec![None; usize::from(SLOTS)];
        }
        if let Some(owner) = self.owner.get_mut(usize::from(slot)) {
            if let Some(before) = owner.replace(node as u16) {
                self.owned[usize::from(before)] -= 1;
            }
            self.owned[node] += 1;
        }
    }
}

/// Reads `MOVED 3999 127.0.0.1:7002`.
#[must_use]
pub fn parse_moved(error: &str) -> Option<(u16, &str)> {
    let (slot, addr) = error.strip_prefix("MOVED ")?.split_once(' ')?;
    Some((slot.parse().ok().filter(|slot| *slot < SLOTS)?, addr))
}

fn host_of(addr: &str) -> &str {
    addr.rsplit_once(':').map_or(addr, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::decode;

    #[test]
    fn slots_are_counted_by_node_whatever_is_said_of_them() {
        let mut map = SlotMap::default();
        let mut chance = 7u64;
        for _ in 0..5_000 {
            chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let (slot, node) = ((chance >> 40) as u16 % 300, chance >> 60);
            match (chance >> 32) % 20 {
                0 => map.forget(node as usize),
                1 => map.forget(99),
                _ => map.moved(slot, &format!("10.0.0.{node}:7001"), "10.0.0.1:7001"),
            }
            for (node, owned) in map.owned.iter().enumerate() {
                let found = map
                    .owner
                    .iter()
                    .flatten()
                    .filter(|owner| usize::from(**owner) == node);
                assert_eq!(found.count(), usize::from(*owned), "node {node}");
            }
        }
        for node in 0..map.addrs().len() {
            map.forget(node);
        }
        assert!(map.owner.iter().all(Option::is_none) && map.owned.iter().all(|owned| *owned == 0));
    }

    #[test]
    fn cluster_slots_and_moved_fill_the_map() {
        let (reply, _) = decode(
            b"*2\r\n*3\r\n:0\r\n:8191\r\n*2\r\n$9\r\n127.0.0.1\r\n:7000\r\n\
              *3\r\n:8192\r\n:16383\r\n*2\r\n$0\r\n\r\n:7001\r\n",
        )
        .unwrap()
        .unwrap();
        let mut map = SlotMap::default();
        assert_eq!(map.node_of(b"foo"), None);
        assert!(map.take(&reply, "127.0.0.1:7000"));
        assert_eq!(map.addrs(), ["127.0.0.1:7000", "127.0.0.1:7001"]);
        assert_eq!(map.node_of(b"foo"), Some(1));
        let (slot, addr) = parse_moved("MOVED 12182 :7000").unwrap();
        map.moved(slot, addr, "127.0.0.1:7001");
        assert_eq!(map.node_of(b"foo"), Some(0));
        map.forget(0);
        assert_eq!(map.node_of(b"foo"), None);
        assert!(!map.take(&Reply::Error("ERR disabled".into()), "x:1"));
        assert_eq!(parse_moved("MOVED 99999 x:1"), None);
        assert_eq!(parse_moved("ERR no"), None);
    }
}
