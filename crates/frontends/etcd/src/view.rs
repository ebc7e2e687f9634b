//! A *view* is a snapshot of the storage engine that the shard's leader keeps open, as it does for a backup. All its reads see
//! the key space at one revision, whatever is written or compacted meanwhile. It is lost when the leader changes.

use std::sync::Arc;

use prost::Message;
use quorate_api::Done;
use quorate_api::etcd::Call;
use quorate_model_etcd::{Error, Read};
use quorate_proto::{Answer, BackupStep, Token};
use tonic::Status;

use crate::errors::{self, refusal};
use crate::node::Permit;
use crate::session::{Session, decode};

/// How many views a call opens at most, if they get lost.
const ATTEMPTS: usize = 3;

/// An open view. It is closed when this is dropped, also by a cancelled call, because a shard has only a few, and
/// backups need them too.
pub(crate) struct View {
    session: Session,
    number: i64,
    /// The caller's turn to have a view, which lasts until this one is closed.
    turn: Permit,
}

/// Runs `read` on a new view, and again on another if it fails because its view is lost.
pub(crate) async fn with_view<T, F>(
    session: &Session,
    turn: &Permit,
    read: impl Fn(View) -> F,
) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    for _ in 0..ATTEMPTS {
        // A task of its own gets the answer even if the client hangs up first, and so can close the view.
        let opening = tokio::spawn(View::open(session.clone(), Arc::clone(turn)));
        match read(opening.await.map_err(|_| errors::stopping())??).await {
            Err(status) if errors::is_view_lost(&status) => {}
            result => return result,
        }
    }
    Err(errors::view_lost())
}

impl View {
    /// Opening needs no permission. Each read is checked against the client's.
    async fn open(session: Session, turn: Permit) -> Result<Self, Status> {
        let number = match session
            .as_node()
            .call_majority(Call::View(BackupStep::Open))
            .await?
        {
            Done::Answer(Answer::Reply(reply)) => reply.tokens().nth(1),
            _ => None,
        };
        let Some(Token::Int(number)) = number else {
            return Err(refusal(Error::Malformed));
        };
        Ok(Self {
            session,
            number,
            turn,
        })
    }

    /// Reads as if the key space were still as the view shows it.
    pub(crate) async fn read<M: Message + Default>(&self, read: Read) -> Result<M, Status> {
        decode(self.call(Call::InView(self.number, read)).await?)
    }

    /// A page of a backup of all leases and keys, or `None` after the last. The pages are read in order, from 0.
    pub(crate) async fn backup_page(&self, page: u64) -> Result<Option<bytes::Bytes>, Status> {
        let view = self.number;
        match self.call(Call::View(BackupStep::Page { view, page })).await? {
            Done::Answer(Answer::Bulk(piece)) => Ok(Some(piece)),
            Done::Answer(Answer::Ok) => Ok(None),
            _ => Err(refusal(Error::Malformed)),
        }
    }

    async fn call(&self, call: Call) -> Result<Done, Status> {
        match self.session.call_majority(call).await? {
            Done::Answer(Answer::Nil) => Err(errors::view_lost()),
            done => Ok(done),
        }
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let (node, close) = (self.session.as_node(), BackupStep::Close { view: self.number });
        // Without a runtime the node is stopping. If the call fails, the view ends after a timeout.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let turn = Arc::clone(&self.turn);
            runtime.spawn(async move {
                _ = node.call(Call::View(close)).await;
                drop(turn);
            });
        }
    }
}
