//! Sends the transactions of `import --follow` and `export --follow` to a Quorate cluster under `ONCE`. That command gives
//! a write a session id and a sequence number, under which the cluster keeps its reply.
//!
//! A command can fail while the rest of its transaction commits. So a transaction stores its own [`CommitAttempt`], and whoever
//! finds that after a broken connection or a crash can still learn of the error.

use std::time::Instant;

use quorate_client::resp::Reply;
use serde::{Deserialize, Serialize};

use crate::import::once::SESSION_AGE_MAX;
use crate::link::{Link, LinkError, text_of};

#[derive(Default)]
pub(crate) struct Session {
    opened_at: Option<Instant>,
    last: CommitAttempt,
}

/// Names one attempt to commit.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct CommitAttempt {
    session: String,
    seq: u64,
}

impl Session {
    /// Each attempt needs a new request, because one whose watch broke has used up its number.
    pub(crate) fn next_request(&mut self, link: &mut Link) -> Result<CommitAttempt, LinkError> {
        if self.opened_at.is_none_or(|at| at.elapsed() >= SESSION_AGE_MAX) {
            let session = text_of(&link.expect("ONCE OPEN")?);
            (self.last, self.opened_at) = (CommitAttempt { session, seq: 0 }, Some(Instant::now()));
        }
        self.last.seq += 1;
        Ok(self.last.clone())
    }
}

impl CommitAttempt {
    /// Queues the EXEC. It frees the replies before those of `committed`, the last request that is known to have run.
    pub(crate) fn push_exec(&self, link: &mut Link, committed: &Self) {
        let lowest = if committed.session == self.session {
            committed.seq
        } else {
            1
        };
        let (seq, lowest) = (self.seq.to_string(), lowest.to_string());
        link.push(&["ONCE", &self.session, &seq, "ACK", &lowest, "EXEC"].map(str::as_bytes));
    }

    /// The replies of a transaction that has committed, and whose first key is in the selected database. `None` if the
    /// cluster has forgotten them, or hides them from this user.
    pub(crate) fn replies(&self, link: &mut Link, first_key: &str) -> Result<Option<Vec<Reply>>, LinkError> {
        let seq = self.seq.to_string();
        match link.ask(&["ONCE", "STATUS", &self.session, &seq, first_key].map(str::as_bytes))? {
            Reply::Error(why) if LinkError::is_transient(&why) => Err(LinkError::Transient(why)),
            Reply::Array(mut status) => match status.pop() {
                Some(Reply::Array(replies)) => Ok(Some(replies)),
                _ => Ok(None),
            },
            _ => Ok(None),
        }
    }
}
