//! `ctl compact`: asks one store for a full compaction of its state engine (the LSM tree with the applied
//! data).

use serde_json::json;

use super::rows::{self, Fields as _};
use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Target, unexpected};

/// Returns once the store has taken the request.
pub(super) fn run(target: &Target, store: u64, json: bool) -> Result<(), Failure> {
    let stores = rows::stores_of_node(target)?;
    let row = stores.iter().find(|row| row.number("store") == Some(store));
    let row =
        row.ok_or_else(|| Failure::new(format!("there is no store {store}; see `quorate ctl stores`")))?;
    let reply = target
        .node(row.text("client"))?
        .command(&[b"QUORATE", b"COMPACT"]);
    match reply.map_err(|error| Failure::new(format!("store {store} does not answer: {error}")))? {
        Reply::Simple(_) if json => println!("{}", json!({ "store": store, "compacting": true })),
        Reply::Simple(_) => println!("store {store} is compacting in the background"),
        Reply::Error(why) => return Err(Failure::new(why)),
        other => return Err(unexpected(&other)),
    }
    Ok(())
}
