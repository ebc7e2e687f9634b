//! Backs up and restores the ACL users. Their dump is opaque to this program: only nodes parse it.

use bytes::Bytes;
use quorate_client::Command;
use quorate_client::resp::Reply;

use super::Common;
use super::cluster::Cluster;
use crate::cli::Failure;
use crate::kv::{text_of, unexpected};
use crate::migrate::Existing;

pub(super) async fn dump(cluster: &Cluster) -> Result<Bytes, Failure> {
    match cluster
        .ask(&Command::read("QUORATE").arg("USERS").arg("DUMP"))
        .await?
    {
        Reply::Bulk(dump) => Ok(dump.into()),
        other => Err(unexpected(&other)),
    }
}

/// Restores the users atomically, and prints their names.
pub(super) async fn restore(dump: &[u8], existing: Option<Existing>, common: &Common) -> Result<(), Failure> {
    let step = match existing {
        None | Some(Existing::Keep) => "ADD",
        Some(Existing::Replace) => "REPLACE",
    };
    // Do not retry: the command may have changed the login under which it runs.
    let command = Command::plain("QUORATE").arg("USERS").arg(step).arg(dump);
    let names = text_of(&Cluster::connect(&common.target).await?.ask(&command).await?);
    let names = Vec::from_iter(names.lines());
    if common.json {
        println!("{}", serde_json::json!({"users": names}));
    } else if names.is_empty() {
        println!("restored no user; the cluster has them all");
    } else {
        println!("restored users: {}", names.join(" "));
    }
    Ok(())
}
