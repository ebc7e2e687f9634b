//! How people name a store: by its id, or by one of its addresses.

use std::str::FromStr;

use quorate_server::config::HostPort;

use super::rows::{Fields as _, Listing, Row, as_registered, ids};
use super::table::named;
use crate::cli::Failure;
use crate::kv::Target;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum StoreName {
    Id(u64),
    Address(String),
}

impl FromStr for StoreName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text.parse(), text.parse::<HostPort>()) {
            (Ok(id), _) => Ok(Self::Id(id)),
            (_, Ok(_)) => Ok(Self::Address(text.to_owned())),
            _ => Err("it is neither a store's id, such as 4, nor its address, HOST:PORT"),
        }
    }
}

impl StoreName {
    pub(super) fn id(&self, target: &Target) -> Result<u64, Failure> {
        match self {
            Self::Id(id) => Ok(*id),
            Self::Address(address) => {
                let stores = Listing::stores(target)?.rows.into_iter().map(as_registered);
                store_at(address, &stores.collect::<Vec<_>>())
            }
        }
    }

    pub(super) fn ids(names: &[Self], target: &Target) -> Result<Vec<u64>, Failure> {
        names.iter().map(|name| name.id(target)).collect()
    }
}

fn store_at(address: &str, stores: &[Row]) -> Result<u64, Failure> {
    let has_it = |row: &Row| {
        ["client", "peer", "http"]
            .iter()
            .any(|of| row.text(of) == address)
    };
    let found = ids(stores, "store", has_it);
    match (found.first(), found.len()) {
        (Some(id), 1) => Ok(*id),
        (None, _) => Err(Failure::new(format!(
            "no store has the address {address}; `quorate ctl stores` lists the addresses"
        ))),
        // This happens when a node has rejoined with an empty directory, and so has a new id.
        _ => Err(Failure::new(format!(
            "{} have the address {address}; use the store's id instead",
            named("store", &found)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::rows::row;
    use super::*;

    #[test]
    fn an_address_names_a_store_only_if_no_other_has_it() {
        let stores = [(1, "a:1", "a:2"), (2, "b:1", "b:2"), (3, "b:1", "b:3")];
        let stores =
            stores.map(|(id, client, peer)| row(json!({"store": id, "client": client, "peer": peer})));
        let at = |address: &str| store_at(address, &stores).map_err(|failure| failure.message);
        assert_eq!((at("a:1"), at("b:3")), (Ok(1), Ok(3)));
        assert!(at("b:1").unwrap_err().starts_with("stores 2, 3 have the address"));
        assert!(at("c:1").unwrap_err().starts_with("no store has"));
        for wrong in ["", "a", "-1", "a:b"] {
            assert!(wrong.parse::<StoreName>().is_err(), "{wrong}");
        }
    }
}
