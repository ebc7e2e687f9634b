//! The peer addresses of the other stores, kept in the data directory.
//!
//! An address given with `--bootstrap` takes precedence, because this node may reach a peer under another name than the
//! peer reports. All other addresses come from the *controller* (the Raft group that manages the cluster), or from the
//! stores themselves when they connect.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::StoreRecord;
use quorate_storage::StoreId;

use crate::config::ServerConfig;
use crate::data_dir::{DataDir, DataDirError};

/// The peer addresses. Owns the data directory, and so keeps it locked while the node runs.
pub(crate) struct AddressBook {
    dir: DataDir,
    own: StoreId,
    /// Stores whose address is from `--bootstrap`.
    given: BTreeSet<StoreId>,
    /// All stores but this one.
    peers: BTreeMap<StoreId, String>,
}

/// The addresses of `--bootstrap`.
pub(crate) fn given(config: &ServerConfig) -> BTreeMap<StoreId, String> {
    let members = config.bootstrap.iter().flat_map(|bootstrap| &bootstrap.members);
    members
        .map(|member| (StoreId(member.store), member.peer.to_string()))
        .collect()
}

impl AddressBook {
    /// Reads the saved addresses, and adds those of `--bootstrap`.
    pub(crate) fn open(dir: DataDir, own: StoreId, config: &ServerConfig) -> Result<Self, DataDirError> {
        let given = given(config);
        let mut peers = dir.saved_peers()?;
        peers.extend(given.clone());
        peers.remove(&own);
        let book = Self {
            dir,
            own,
            given: given.into_keys().collect(),
            peers,
        };
        book.dir.save_peers(&book.peers)?;
        Ok(book)
    }

    pub(crate) fn peers(&self) -> &BTreeMap<StoreId, String> {
        &self.peers
    }

    /// Records the address that a store reports. Returns whether the address changed.
    pub(crate) fn learn(&mut self, store: StoreId, address: &str) -> Result<bool, DataDirError> {
        let is_known = self.peers.get(&store).is_some_and(|known| known == address);
        if store == self.own || self.given.contains(&store) || is_known {
            return Ok(false);
        }
        self.peers.insert(store, address.to_owned());
        self.dir.save_peers(&self.peers)?;
        Ok(true)
    }

    /// Records the addresses that the controller reports. Returns the stores whose address changed, with the new
    /// address. `None` means that the store was removed; removal also drops an address from `--bootstrap`.
    pub(crate) fn update(
        &mut self,
        stores: &[StoreRecord],
    ) -> Result<Vec<(StoreId, Option<String>)>, DataDirError> {
        let mut changed = Vec::new();
        for record in stores {
            if record.peer.is_empty() {
                if self.peers.remove(&record.store).is_some() {
                    changed.push((record.store, None));
                }
                continue;
            }
            let address = String::from_utf8_lossy(&record.peer).into_owned();
            let is_known = self.peers.get(&record.store) == Some(&address);
            if record.store != self.own && !self.given.contains(&record.store) && !is_known {
                self.peers.insert(record.store, address.clone());
                changed.push((record.store, Some(address)));
            }
        }
        if !changed.is_empty() {
            self.dir.save_peers(&self.peers)?;
        }
        Ok(changed)
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::Incarnation;

    use super::*;
    use crate::config::ConfigLayer;

    fn config(dir: &std::path::Path, bootstrap: Option<&str>) -> ServerConfig {
        let layer = ConfigLayer {
            data: Some(dir.to_owned()),
            store_id: bootstrap.map(|_| 1),
            bootstrap: bootstrap.map(|members| members.parse().unwrap()),
            bootstrap_token: bootstrap.map(|_| "t".to_owned()),
            ..ConfigLayer::default()
        };
        ServerConfig::resolve(layer).unwrap()
    }

    fn book(dir: &tempfile::TempDir, bootstrap: Option<&str>) -> AddressBook {
        let data = DataDir::open(dir.path()).unwrap();
        AddressBook::open(data, StoreId(1), &config(dir.path(), bootstrap)).unwrap()
    }

    fn record(store: u64, peer: &'static str) -> StoreRecord {
        StoreRecord {
            store: StoreId(store),
            incarnation: Incarnation(1),
            client: "c:1".into(),
            peer: peer.into(),
            http: "h:1".into(),
            labels: quorate_proto::Labels::new(),
            roles: Default::default(),
        }
    }

    #[test]
    fn the_controllers_addresses_are_kept_and_those_of_a_flag_hold() {
        let dir = tempfile::tempdir().unwrap();
        let mut first = book(&dir, Some("1=one:7101,2=two:7101"));
        let changed = first.update(&[record(1, "other:1"), record(2, "other:2"), record(3, "three:1")]);
        assert_eq!(changed.unwrap(), [(StoreId(3), Some("three:1".to_owned()))]);
        assert_eq!(first.update(&[record(3, "three:1")]).unwrap(), [], "nothing new");
        assert!(!first.learn(StoreId(2), "other:2").unwrap(), "given by flag");
        drop(first);
        // Without the flag, the saved addresses hold until the controller reports others.
        let mut later = book(&dir, None);
        let addresses = |book: &AddressBook| -> Vec<String> { book.peers().values().cloned().collect() };
        assert_eq!(addresses(&later), ["two:7101", "three:1"]);
        later.update(&[record(2, "other:2")]).unwrap();
        drop(later);
        let mut last = book(&dir, None);
        assert_eq!(addresses(&last), ["other:2", "three:1"]);
        // An address that the store itself reports is kept too.
        assert!(last.learn(StoreId(3), "three:2").unwrap());
        assert!(!last.learn(StoreId(3), "three:2").unwrap(), "nothing new");
        // A store that was removed has no address any more.
        assert_eq!(last.update(&[record(3, "")]).unwrap(), [(StoreId(3), None)]);
        assert_eq!(last.update(&[record(3, "")]).unwrap(), []);
        drop(last);
        assert_eq!(addresses(&book(&dir, None)), ["other:2"]);
    }
}
