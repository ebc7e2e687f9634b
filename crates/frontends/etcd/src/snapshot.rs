//! `etcdctl snapshot save`: sends the client's key space as a file in etcd's own format.
//!
//! The keys and leases come from a *view*, which the shard's leader keeps at one revision as it does for a backup. So neither
//! writes nor compactions disturb the reading. etcd's file is ordered by revision, not by key. It is therefore built in
//! temporary files first, and sent when it is whole.

use std::io::{self, Read as _};
use std::sync::Arc;

use prost::Message;
use quorate_api::etcd::Call;
use quorate_etcd_snapshot::{CHECKSUM_BYTES, Contents, Writer};
use quorate_model_etcd::messages::etcd::{Empty, SnapshotResponse};
use quorate_model_etcd::messages::inner::{BackupPage, State};
use quorate_model_etcd::{Error, Read};
use quorate_proto::ordered::OrderedPiece;
use quorate_tikv::transport::blocking;
use tonic::Status;

use crate::errors::refusal;
use crate::exchange::{Requests, Responses};
use crate::node::Permit;
use crate::session::Session;
use crate::view::{View, with_view};

const CHUNK_BYTES: u64 = 256 << 10;
/// Sorting the keys and writing the file take up to so many times their size, besides what is on disk already.
const DISK_FACTOR: u64 = 3;

fn disk_failure(error: io::Error) -> Status {
    Status::resource_exhausted(format!("quorate: the snapshot cannot be written: {error}"))
}

pub(crate) async fn serve(
    session: &Session,
    mut requests: Requests,
    mut responses: Responses<'_>,
) -> Result<(), Status> {
    let _: Empty = requests.only().await?;
    // A client without the permission must not wait for a turn, nor keep others from theirs.
    session
        .call(Call::MayRead(vec![(vec![0].into(), vec![0].into())]))
        .await?;
    let prepare = async {
        let turn: Permit = Arc::new(Arc::clone(&session.tenant.snapshots).acquire_owned().await);
        let _building = session.server.snapshots.acquire().await;
        build(session, &turn).await.map(|built| (turn, built))
    };
    let (_turn, (revision, mut contents)) = tokio::select! {
        prepared = prepare => prepared?,
        status = responses.cancelled() => return Err(status),
        status = session.stopping() => return Err(status),
    };
    let mut left = contents.length();
    while left > 0 {
        // The file ends with its SHA-256, which etcd sends in a response of its own.
        let length = match left.saturating_sub(CHECKSUM_BYTES) {
            0 => left,
            before_checksum => before_checksum.min(CHUNK_BYTES),
        };
        let mut blob = vec![0; length as usize];
        let read = blocking(move || contents.read_exact(&mut blob).map(|()| (contents, blob)));
        (contents, blob) = read.await.map_err(disk_failure)?;
        left -= length;
        let response = SnapshotResponse {
            header: session.header(revision),
            remaining_bytes: left.saturating_sub(CHECKSUM_BYTES),
            blob: blob.into(),
            // The file names no storage version, so that all releases of etcd open it.
            version: String::new(),
        };
        responses.send(session, response).await?;
    }
    Ok(())
}

/// The file, and its revision.
async fn build(session: &Session, turn: &Permit) -> Result<(i64, Contents), Status> {
    let (revision, writer) = with_view(session, turn, |view| read_all(session, view)).await?;
    let contents = blocking(move || writer.finish(revision)).await;
    Ok((revision, contents.map_err(disk_failure)?))
}

/// The view's revision, and a writer that has all its leases and keys.
async fn read_all(session: &Session, view: View) -> Result<(i64, Writer), Status> {
    // A view goes by the name alone, so it could be that of a later key space. This read is refused then.
    session.read_linearizable::<State>(Read::State(Empty {})).await?;
    let directory = session.budget.temporary_directory(0).map_err(disk_failure)?;
    let (mut writer, mut revision, mut bytes) = (Writer::new(directory), 0, 0);
    for number in 0.. {
        let Some(piece) = view.backup_page(number).await? else {
            break;
        };
        let page = decode_page(&piece).map_err(refusal)?;
        (revision, bytes) = (page.revision, bytes + page.encoded_len() as u64);
        let budget = session.budget.clone();
        let add = move || {
            budget.temporary_directory(DISK_FACTOR * bytes)?;
            page.leases
                .iter()
                .try_for_each(|lease| writer.add_lease(lease.id, lease.ttl))?;
            page.kvs.iter().try_for_each(|pair| writer.add_pair(pair))?;
            Ok(writer)
        };
        writer = blocking(add).await.map_err(disk_failure)?;
    }
    Ok((revision, writer))
}

fn decode_page(piece: &bytes::Bytes) -> Result<BackupPage, Error> {
    let Ok(OrderedPiece::EtcdPage(page)) = OrderedPiece::decode(piece) else {
        return Err(Error::Malformed);
    };
    match BackupPage::decode(page).map_err(|_| Error::Malformed)? {
        BackupPage { revision: 0, .. } => Err(Error::UnknownKeySpace),
        BackupPage {
            is_unfinished: true, ..
        } => Err(Error::Restoring),
        page => Ok(page),
    }
}
