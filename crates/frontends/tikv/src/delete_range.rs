//! TiKV's calls that delete a range of keys. Each writes to the audit log when it begins and when it ends.
//!
//! Other administrative calls are audited by the worker threads that run them. But a range is deleted in many steps,
//! and a worker sees only those, so each step would get its own lines.

use bytes::Bytes;
use quorate_proto::KeySpace;
use quorate_proto::ordered::{Column, KeyRange, OrderedWrite};
use tonic::Status;

use crate::errors::Error;
use crate::messages::kvrpcpb as pb;
use crate::scope::Scope;
use crate::session::Session;
use crate::{raw, txn};

const INTERRUPTED: &str = "the call was cancelled or has timed out; a part of the range may be deleted";

pub(crate) async fn raw(session: &Session, request: pb::RawDeleteRangeRequest) -> Result<(), Error> {
    let family = request.cf.escape_default();
    let call = format!(
        "RawDeleteRange {} {family}",
        shown(&request.start_key, &request.end_key)
    );
    audited(session, call, raw::delete_range(session, request)).await
}

pub(crate) async fn txn(session: &Session, request: pb::DeleteRangeRequest) -> Result<(), Error> {
    // Such a call deletes nothing, so it is not audited.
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
    // The Go client would treat a response with a region error as a success.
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
    logged(|outcome| audit.log(outcome), work).await
}

/// Logs that the work begins, and how it ends.
async fn logged(log: impl Fn(&str), work: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    log("begun");
    let mut last = LastLine {
        log,
        outcome: INTERRUPTED.to_owned(),
    };
    let result = work.await;
    result
        .as_ref()
        .err()
        .map_or("ok", Error::text)
        .clone_into(&mut last.outcome);
    result
}

/// Logs an outcome when it is dropped, because a call that is cancelled never returns.
struct LastLine<L: Fn(&str)> {
    log: L,
    outcome: String,
}

impl<L: Fn(&str)> Drop for LastLine<L> {
    fn drop(&mut self) {
        (self.log)(&self.outcome);
    }
}

fn shown(start: &Bytes, end: &Bytes) -> String {
    format!("[{}, {})", start.escape_ascii(), end.escape_ascii())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::{pending, ready};
    use std::task::{Context, Waker};

    use super::*;

    /// The lines of a call that is polled once, and then dropped.
    fn lines(work: impl Future<Output = Result<(), Error>>) -> Vec<String> {
        let lines = RefCell::new(Vec::new());
        let mut call = Box::pin(logged(|line| lines.borrow_mut().push(line.to_owned()), work));
        let _ = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        drop(call);
        lines.into_inner()
    }

    #[test]
    fn a_delete_has_one_last_line_however_it_ends() {
        assert_eq!(lines(ready(Ok(()))), ["begun", "ok"]);
        assert_eq!(lines(ready(Err(Error::invalid("no")))), ["begun", "no"]);
        assert_eq!(lines(pending()), ["begun", INTERRUPTED]);
    }
}
