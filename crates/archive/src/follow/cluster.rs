//! The archiver's requests to the cluster. Whichever node the client has chosen forwards them.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_client::{Client, Command, Error as ClientError, Reason};
use quorate_proto::{ArchiveAnswer, Base, FirstRegion, LogPage, Merge, decode_archive_answer};
use quorate_raft::{Index, Term};
use quorate_storage::{ClusterId, ShardId};

use super::Error;

/// How long the client retries a request whose answer is small. A round waits for it, so this is short.
const BRIEFLY: Duration = Duration::from_secs(3);
/// How long a new cluster may take to agree on its version.
const VERSION_WAIT: Duration = Duration::from_secs(10);
/// The most replicas of a shard, while all of them move.
const REPLICAS_MAX: u64 = 18;

#[derive(Clone)]
pub(super) struct Cluster {
    client: Client,
}

/// The answer to a request for a page of a base.
pub(super) enum Page {
    Rows(Bytes),
    End,
    /// The node that has the view does not lead the shard any more, or has restarted.
    Lost,
}

impl Cluster {
    pub(super) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
        }
    }

    pub(super) async fn id(&self) -> Result<ClusterId, Error> {
        let begun = Instant::now();
        loop {
            match self.shards().await {
                Err(Error::Unavailable(_)) if begun.elapsed() < VERSION_WAIT => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                listed => return Ok(listed?.0),
            }
        }
    }

    /// The cluster, and its data shards as far as the node knows them.
    pub(super) async fn shards(&self) -> Result<(ClusterId, Vec<ShardId>), Error> {
        match decode(self.ask_briefly(step("SHARDS", &[])).await?)? {
            ArchiveAnswer::Shards { cluster, shards } => Ok((cluster, shards)),
            _ => Err(unexpected("SHARDS")),
        }
    }

    /// The key spaces that were made on demand, and the number of changes to the users.
    pub(super) async fn controller(&self) -> Result<(Vec<FirstRegion>, u64), Error> {
        match decode(self.ask_briefly(step("CONTROLLER", &[])).await?)? {
            ArchiveAnswer::Controller { key_spaces, users } => Ok((key_spaces, users)),
            _ => Err(unexpected("CONTROLLER")),
        }
    }

    /// The entries after this one. `None` if the shard's log does not have it.
    pub(super) async fn log(
        &self,
        shard: ShardId,
        (index, term): (Index, Term),
    ) -> Result<Option<LogPage>, Error> {
        match self
            .ask_for_data(step("LOG", &[shard.0, index.0, term.0]))
            .await?
        {
            Reply::Nil => Ok(None),
            reply => match decode(reply)? {
                ArchiveAnswer::Log(page) => Ok(Some(*page)),
                _ => Err(unexpected("LOG")),
            },
        }
    }

    /// Some entries after this one, from any replica that still has them and answers.
    pub(super) async fn older_log(&self, shard: ShardId, (index, term): (Index, Term)) -> Option<LogPage> {
        for nth in 0..REPLICAS_MAX {
            match self
                .ask_for_data(step("LOG", &[shard.0, index.0, term.0, nth]))
                .await
            {
                // The shard has no further replica.
                Ok(Reply::Simple(_)) => break,
                reply => match reply.and_then(decode) {
                    Ok(ArchiveAnswer::Log(page)) if !page.entries.is_empty() => return Some(*page),
                    _ => {}
                },
            }
        }
        None
    }

    /// Some entries after this one of a shard that a merge has ended, from any store that has kept them.
    pub(super) async fn ended_log(
        &self,
        shard: ShardId,
        (index, term): (Index, Term),
    ) -> Option<(LogPage, Merge)> {
        for nth in 0.. {
            match self
                .ask_for_data(step("ENDED", &[shard.0, index.0, term.0, nth]))
                .await
            {
                Ok(Reply::Nil) => {}
                // One store that is slow to answer must not hide the others.
                Err(Error::Unavailable(_)) if nth < REPLICAS_MAX => {}
                reply => {
                    return match reply.and_then(decode) {
                        Ok(ArchiveAnswer::EndedLog { page, merge }) => Some((*page, *merge)),
                        _ => None,
                    };
                }
            }
        }
        None
    }

    /// Opens a view of a shard, and returns its number.
    pub(super) async fn open(&self, shard: ShardId) -> Result<(i64, Base), Error> {
        match self.ask_briefly(step("OPEN", &[shard.0])).await {
            // Views that other tools have left open time out.
            Err(Error::Refused(why)) if why.starts_with("BUSY") => Err(Error::Unavailable(why)),
            reply => match decode(reply?)? {
                ArchiveAnswer::Opened { view, base } if base.shard == shard => Ok((view, *base)),
                _ => Err(unexpected("OPEN")),
            },
        }
    }

    pub(super) async fn page(&self, shard: ShardId, view: i64, page: u64) -> Result<Page, Error> {
        let command = step("PAGE", &[shard.0])
            .arg(view.to_string())
            .arg(page.to_string());
        Ok(match self.ask_for_data(command).await? {
            Reply::Bulk(pairs) => Page::Rows(pairs.into()),
            Reply::Nil => Page::Lost,
            Reply::Simple(_) => Page::End,
            _ => return Err(unexpected("PAGE")),
        })
    }

    pub(super) async fn close(&self, shard: ShardId, view: i64) {
        // If this fails, the node releases the view after a timeout.
        let _ = self
            .ask_briefly(step("CLOSE", &[shard.0]).arg(view.to_string()))
            .await;
    }

    pub(super) async fn users(&self) -> Result<Bytes, Error> {
        match self
            .ask_briefly(Command::read("QUORATE").arg("USERS").arg("DUMP"))
            .await?
        {
            Reply::Bulk(dump) => Ok(dump.into()),
            _ => Err(Error::Refused("the node sent no dump of the users".to_owned())),
        }
    }

    pub(super) async fn begin(&self) -> Result<(), Error> {
        self.ask_briefly(step("BEGIN", &[])).await.map(drop)
    }

    pub(super) async fn reached(&self, time_ms: u64) -> Result<(), Error> {
        self.ask_briefly(step("REACHED", &[time_ms])).await.map(drop)
    }

    pub(super) async fn forget(&self) -> Result<(), Error> {
        ask(&self.client, step("FORGET", &[])).await.map(drop)
    }

    async fn ask_briefly(&self, command: Command) -> Result<Reply, Error> {
        ask(&self.client.within(BRIEFLY), command).await
    }

    /// For an answer that may have a value of the largest size: an attempt that the short time has cut off is repeated
    /// with the client's own deadline.
    async fn ask_for_data(&self, command: Command) -> Result<Reply, Error> {
        match self.client.within(BRIEFLY).command(&command).await {
            Err(ClientError::Unavailable(Reason::Silence { waited, .. })) if waited >= BRIEFLY * 9 / 10 => {
                ask(&self.client, command).await
            }
            result => result.map_err(error_of),
        }
    }
}

/// Every step is safe to repeat, so the client may treat it as a read.
fn step(name: &str, numbers: &[u64]) -> Command {
    let command = Command::read("QUORATE").arg("ARCHIVE").arg(name);
    numbers.iter().map(u64::to_string).fold(command, Command::arg)
}

async fn ask(client: &Client, command: Command) -> Result<Reply, Error> {
    client.command(&command).await.map_err(error_of)
}

fn error_of(error: ClientError) -> Error {
    match error {
        ClientError::Refused(why) if why.to_string().contains("unknown subcommand") => {
            Error::Refused("the node's release has no archives; upgrade the cluster".to_owned())
        }
        ClientError::Refused(why) if why.code() != "LOADING" => Error::Refused(why.to_string()),
        error => Error::Unavailable(error.to_string()),
    }
}

fn decode(reply: Reply) -> Result<ArchiveAnswer, Error> {
    let Reply::Bulk(bytes) = reply else {
        return Err(Error::Refused(format!(
            "unexpected reply to QUORATE ARCHIVE: {reply:?}"
        )));
    };
    decode_archive_answer(&bytes.into())
        .map_err(|error| Error::Refused(format!("this release cannot read the node's answer: {error}")))
}

fn unexpected(step: &str) -> Error {
    Error::Refused(format!("unexpected reply to QUORATE ARCHIVE {step}"))
}
