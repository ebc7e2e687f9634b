//! The calls that delete a range of keys. Each writes to the audit log when it begins and when it ends.
//!
//! The workers audit the other administrative calls. But they see a range only as its many steps, each of which would
//! get its own lines.

use bytes::Bytes;
use quorate_proto::KeySpace;
use quorate_proto::ordered::{Column, KeyRange, OrderedWrite};
use tonic::Status;

use crate::errors::Error;
use crate::messages::kvrpcpb as pb;
use crate::scope::Scope;
use crate::session::Session;
use crate::{raw, txn};

pub(crate) async fn raw(session: &Session, request: pb::RawDeleteRangeRequest) -> Result<(), Error> {
    let family = request.cf.escape_default();
    let call = format!(
        "RawDeleteRange {} {family}",
        shown(&request.start_key, &request.end_key)
    );
    audited(session, call, raw::delete_range(session, request)).await
}

pub(crate) async fn txn(session: &Session, request: pb::DeleteRangeRequest) -> Result<(), Error> {
    if request.notify_only {
        return txn::delete_range(session, request).await;
    }
    let call = format!("KvDeleteRange {}", shown(&request.start_key, &request.end_key));
    audited(session, call, txn::delete_range(session, request)).await
}

/// Removes a range from the key space of the port, in all column families or with all versions and locks. Clients send
/// this to every store, since TiKV deletes only that store's copy. Here the first call deletes all, through Raft.
pub(crate) async fn destroy(session: &Session, request: pb::UnsafeDestroyRangeRequest) -> Result<(), Error> {
    let space = session.space;
    let call = format!(
        "UnsafeDestroyRange {space} {}",
        shown(&request.start_key, &request.end_key)
    );
    let range = KeyRange::new(request.start_key, request.end_key);
    let work = async {
        let scope = Scope::new(session, space, request.context)?;
        if space == KeySpace::Txn {
            return scope
                .write_range(range, &|range| OrderedWrite::DestroyRange { range })
                .await;
        }
        for column in Column::ALL {
            scope
                .write_range(range.clone(), &|range| OrderedWrite::RawDeleteRange {
                    column,
                    range,
                })
                .await?;
        }
        Ok(())
    };
    // The Go client would take a response with a region error for a success.
    audited(session, call, work).await.map_err(|error| match error {
        Error::Region(error) => Status::unavailable(error.message).into(),
        other => other,
    })
}

async fn audited(
    session: &Session,
    call: String,
    work: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let audit = session.node.audit(call.trim_end());
    audit.log("begun");
    let outcome = work.await;
    audit.log(outcome.as_ref().err().map_or("ok", Error::text));
    outcome
}

fn shown(start: &Bytes, end: &Bytes) -> String {
    format!("[{}, {})", start.escape_ascii(), end.escape_ascii())
}
