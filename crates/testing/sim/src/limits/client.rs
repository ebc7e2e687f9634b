//! The Redis client of the simulator's workload for size limits. It retries until it knows an outcome, so that its programs
//! can check replies without regard to faults. Writes go under ONCE, Quorate's command for exactly-once writes: the shard
//! stores the answer for a session's id and sequence number, and gives it to a retry.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;

use quorate_client_core::resp::Reply;

use crate::counts::LimitCounts;
use crate::transactions::{Action, Harness};

/// The longest pause before a retry, and the time after which a silent node is given up.
const RETRY_US_MAX: u64 = 100_000;
const TIMEOUT_US: u64 = 8_000_000;

/// A command's name and arguments.
pub(super) type Words = Vec<Vec<u8>>;

/// Makes the [`Words`] of anything that is bytes.
macro_rules! words {
    ($($word:expr),* $(,)?) => { vec![$(AsRef::<[u8]>::as_ref(&$word).to_vec()),*] };
}
pub(super) use words;

/// Why the outcome of an exactly-once write stays unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lost {
    /// The shard has forgotten the session, or the write's answer.
    Forgotten,
    /// A clock has jumped, so that the session seems to the shard to have been opened in the future.
    FromFuture,
}

pub(super) struct Client {
    pub(super) harness: Harness,
    counts: Rc<RefCell<LimitCounts>>,
    is_connected: bool,
    /// The session's id, and the number of its last write.
    session: Option<(Vec<u8>, u64)>,
}

impl Client {
    pub(super) fn new(harness: &Harness, counts: &Rc<RefCell<LimitCounts>>) -> Self {
        Self {
            harness: harness.clone(),
            counts: counts.clone(),
            is_connected: false,
            session: None,
        }
    }

    pub(super) fn counts(&self) -> RefMut<'_, LimitCounts> {
        self.counts.borrow_mut()
    }

    /// Makes the next command go to a random node.
    pub(super) fn reconnect(&mut self) {
        self.is_connected = false;
    }

    /// Sends a pipeline once. Returns its first error, or else its last reply. `None` if a fault has kept it from an outcome.
    pub(super) async fn attempt(&mut self, lines: &[Words]) -> Option<Reply> {
        if !self.is_connected {
            // Older versions have lower limits, and lack some of the guarantees that are checked here.
            self.harness.wait(Action::ConnectAtNewestVersion).await;
        }
        let ask = Action::Ask {
            lines: lines.to_vec(),
            timeout_us: Some(TIMEOUT_US),
        };
        let replies = self.harness.wait(ask).await;
        let is_complete = replies.len() == lines.len();
        let outcome = replies
            .into_iter()
            .map(|(_, reply)| reply)
            .reduce(|earlier, later| match earlier {
                Reply::Error(_) => earlier,
                _ => later,
            });
        let outcome = outcome.filter(|reply| is_complete && !is_transient(reply));
        self.is_connected = outcome.is_some();
        if !self.is_connected {
            self.harness.think(RETRY_US_MAX).await;
        }
        outcome
    }

    /// Repeats a pipeline until it has an outcome.
    pub(super) async fn repeat(&mut self, lines: &[Words]) -> Reply {
        loop {
            if let Some(reply) = self.attempt(lines).await {
                return reply;
            }
        }
    }

    /// Runs a command, or a transaction, exactly once.
    pub(super) async fn write(&mut self, lines: Vec<Words>) -> Result<Reply, Lost> {
        let lines = self.under_once(lines).await;
        self.resend(&lines).await
    }

    /// Gives the last of these commands the session's next number.
    pub(super) async fn under_once(&mut self, mut lines: Vec<Words>) -> Vec<Words> {
        let (id, last) = match self.session.take() {
            Some(session) => session,
            None => match self.repeat(&[words!["ONCE", "OPEN"]]).await {
                Reply::Bulk(id) => (id, 0),
                other => panic!("ONCE OPEN replies {other:?}"),
            },
        };
        let seq = (last + 1).to_string();
        if let Some(line) = lines.last_mut() {
            line.splice(..0, words!["ONCE", id, seq, "ACK", seq]);
        }
        self.session = Some((id, last + 1));
        lines
    }

    /// Repeats what [`Self::under_once`] has returned until it has an outcome.
    pub(super) async fn resend(&mut self, lines: &[Words]) -> Result<Reply, Lost> {
        match self.repeat(lines).await {
            Reply::Error(text) if text.starts_with(FORGOTTEN) => Err(Lost::Forgotten),
            Reply::Error(text) if text.starts_with("ERR the session was opened in the future") => {
                self.session = None;
                self.harness.think(RETRY_US_MAX).await;
                Err(Lost::FromFuture)
            }
            reply => Ok(reply),
        }
    }
}

const FORGOTTEN: &str = "UNKNOWN the shard has forgotten";

fn is_transient(reply: &Reply) -> bool {
    let Reply::Error(text) = reply else { return false };
    let codes = ["UNKNOWN", "NOTAPPLIED", "CLUSTERDOWN", "BUSY "];
    codes.iter().any(|code| text.starts_with(code)) && !text.starts_with(FORGOTTEN)
}
