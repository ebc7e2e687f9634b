//! What a cluster's search indexes are, and what they find.

use quorate::client::{Client, Reply};

use super::{Cluster, ask, until};

/// A connection to a cluster whose version has search.
pub fn searching(cluster: &Cluster) -> Client {
    let mut client = cluster.client(0);
    until("the cluster has search", || {
        matches!(ask(&mut client, "FT._LIST"), Reply::Array(_))
    });
    client
}

/// The names of the indexes, between spaces.
pub fn names(client: &mut Client) -> String {
    let Reply::Array(names) = ask(client, "FT._LIST") else {
        return "?".to_owned();
    };
    let name = |name| match name {
        Reply::Bulk(name) => String::from_utf8(name).unwrap(),
        other => panic!("{other:?}"),
    };
    Vec::from_iter(names.into_iter().map(name)).join(" ")
}

/// How many documents `FT.SEARCH index query` finds. `None` after an error.
pub fn found(client: &mut Client, index_and_query: &str) -> Option<i64> {
    match ask(client, &format!("FT.SEARCH {index_and_query} LIMIT 0 0")) {
        Reply::Array(reply) if let [Reply::Int(count)] = reply[..] => Some(count),
        _ => None,
    }
}
