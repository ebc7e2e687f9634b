//! Sends the subcommands (*steps*) of `QUORATE BACKUP ORDERED` and `QUORATE RESTORE ORDERED`, and decodes their
//! answers. They read and write the *ordered* key spaces that a cluster has beside Redis's: `raw` and `txn` for
//! TiKV's clients, and `etcd`.

use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_migrate::Failure;
use quorate_proto::ordered::{OrderedAnswer, OrderedRead, OrderedWrite, ScanPage};

use crate::cluster::Cluster;
use crate::cluster::unexpected;

pub(super) fn backup_step(step: &str) -> Command {
    Command::read("QUORATE").arg("BACKUP").arg("ORDERED").arg(step)
}

/// Builds a `RESTORE ORDERED` command. These are idempotent, so they are retried like reads, without a session.
pub(super) fn restore_step(step: &str) -> Command {
    Command::read("QUORATE").arg("RESTORE").arg("ORDERED").arg(step)
}

pub(super) async fn number(cluster: &Cluster, command: &Command) -> Result<u64, Failure> {
    match cluster.ask(command).await? {
        Reply::Int(number @ 0..) => Ok(number.cast_unsigned()),
        other => Err(unexpected(&other)),
    }
}

pub(super) async fn timestamp(cluster: &Cluster) -> Result<u64, Failure> {
    number(cluster, &backup_step("TIMESTAMP")).await
}

pub(super) async fn scan(cluster: &Cluster, read: &OrderedRead) -> Result<ScanPage, Failure> {
    match call(cluster, backup_step("READ"), |out| read.encode(out)).await? {
        OrderedAnswer::Page(page) => Ok(page),
        other => Err(refused(&other)),
    }
}

/// Sends a write under a session, so that a delayed retry cannot undo a later write.
pub(super) async fn write(cluster: &Cluster, write: &OrderedWrite) -> Result<OrderedAnswer, Failure> {
    let step = Command::write("QUORATE")
        .arg("RESTORE")
        .arg("ORDERED")
        .arg("WRITE");
    call(cluster, step, |out| write.encode(out)).await
}

pub(super) async fn call(
    cluster: &Cluster,
    step: Command,
    encode: impl FnOnce(&mut Vec<u8>),
) -> Result<OrderedAnswer, Failure> {
    let mut bytes = Vec::new();
    encode(&mut bytes);
    match cluster.ask(&step.arg(bytes)).await? {
        Reply::Bulk(answer) => OrderedAnswer::decode(&answer.into())
            .map_err(|error| Failure::new(format!("the cluster's answer cannot be read: {error}"))),
        other => Err(unexpected(&other)),
    }
}

/// The error for a refusal or an unexpected answer.
pub(super) fn refused(answer: &OrderedAnswer) -> Failure {
    match answer {
        OrderedAnswer::Refused(errors) if !errors.is_empty() => {
            Failure::new(format!("ordered keys: {}", errors[0]))
        }
        _ => Failure::new("ordered keys: unexpected answer from the cluster"),
    }
}
