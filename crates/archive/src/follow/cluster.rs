//! The archiver's requests to a real cluster, mostly `QUORATE ARCHIVE` commands: it lists shards, reads their logs and
//! snapshots (*bases*), and reports its progress. The node to which the client is connected forwards them.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_client::{Client, Command, Error as ClientError, Reason};
use quorate_proto::{
    ArchiveAnswer, ArchiveReport, Base, CommandError, FirstRegion, LogPage, Merge, decode_archive_answer,
    encode_archive_report,
};
use quorate_raft::{Index, Term};
use quorate_storage::{ClusterId, ShardId};

use super::{Error, Older, Page, Source};

/// How long the client retries a request whose answer is small. The reading of all logs waits for it, so this is
/// short.
const BRIEFLY: Duration = Duration::from_secs(3);
/// A search among the stores is given up after this many requests have failed.
const FAILURES_MAX: u32 = 9;

/// An archive or an `export --follow` that the cluster knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Tracked {
    pub(crate) id: u64,
    pub(crate) destination: String,
    /// How far it has come.
    pub(crate) time_ms: i64,
}

impl Tracked {
    fn of(row: &Reply) -> Option<Self> {
        let Reply::Array(fields) = row else { return None };
        let value = |name: &str| {
            let is_named = |pair: &&[Reply; 2]| pair[0] == Reply::Bulk(name.into());
            fields.as_chunks().0.iter().find(is_named).map(|pair| &pair[1])
        };
        match (value("id")?, value("destination")?, value("time-ms")?) {
            (Reply::Bulk(id), Reply::Bulk(destination), Reply::Int(time_ms)) => Some(Self {
                id: u64::from_str_radix(str::from_utf8(id).ok()?, 16).ok()?,
                destination: String::from_utf8_lossy(destination).into_owned(),
                time_ms: *time_ms,
            }),
            _ => None,
        }
    }
}

#[derive(Clone)]
pub(crate) struct Cluster {
    client: Client,
}

impl Cluster {
    pub(crate) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
        }
    }

    pub(super) async fn id(&self) -> Result<ClusterId, Error> {
        Ok(self.shards().await?.0)
    }

    /// Returns whether the cluster has known such an archive.
    pub(crate) async fn forget(&self, destination: Option<String>) -> Result<bool, Error> {
        let command = destination.into_iter().fold(step("FORGET", &[]), Command::arg);
        Ok(ask(&self.client, command).await? != Reply::Int(0))
    }

    /// Forgets one archive, whichever others have its destination. Returns whether the cluster has known it.
    pub(crate) async fn forget_id(&self, id: u64) -> Result<bool, Error> {
        if !self.tracks(id).await? {
            return Ok(false);
        }
        // The controller forgets by destination, so the archive first gets one of its own.
        let destination = format!("redis://ended-{id:016x}");
        let renamed = ArchiveReport {
            id,
            destination: destination.clone().into(),
            ..ArchiveReport::default()
        };
        self.report(renamed).await?;
        self.forget(Some(destination)).await.map(|_| true)
    }

    pub(crate) async fn tracked(&self) -> Result<Vec<Tracked>, Error> {
        let rows = match self.ask_briefly(step("LIST", &[])).await? {
            Reply::Array(rows) => rows.iter().map(Tracked::of).collect(),
            _ => None,
        };
        rows.ok_or_else(|| unexpected("LIST"))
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

impl Source for Cluster {
    async fn shards(&self) -> Result<(ClusterId, Vec<ShardId>), Error> {
        match decode(self.ask_briefly(step("SHARDS", &[])).await?)? {
            ArchiveAnswer::Shards { cluster, shards } => Ok((cluster, shards)),
            _ => Err(unexpected("SHARDS")),
        }
    }

    async fn controller(&self) -> Result<(Vec<FirstRegion>, u64), Error> {
        match decode(self.ask_briefly(step("CONTROLLER", &[])).await?)? {
            ArchiveAnswer::Controller { key_spaces, users } => Ok((key_spaces, users)),
            _ => Err(unexpected("CONTROLLER")),
        }
    }

    async fn log(&self, shard: ShardId, (index, term): (Index, Term)) -> Result<Option<LogPage>, Error> {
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

    async fn older_log(&self, shard: ShardId, (index, term): (Index, Term)) -> Older {
        // A fourth number in the request asks the `nth` store instead of the shard's leader.
        let (mut older, mut failures) = (Older::Gone, 0);
        for nth in 0.. {
            match self
                .ask_for_data(step("LOG", &[shard.0, index.0, term.0, nth]))
                .await
            {
                // There is no further store.
                Ok(Reply::Simple(_)) => break,
                Ok(Reply::Nil) => {}
                // The store is not connected.
                Ok(Reply::Int(_)) => older = Older::Unanswered,
                reply => match reply.and_then(decode) {
                    Ok(ArchiveAnswer::Log(page)) if !page.entries.is_empty() => return Older::Found(*page),
                    Ok(_) => {}
                    Err(_) if failures == FAILURES_MAX => break,
                    Err(_) => (older, failures) = (Older::Unanswered, failures + 1),
                },
            }
        }
        older
    }

    async fn ended_log(&self, shard: ShardId, (index, term): (Index, Term)) -> Option<(LogPage, Merge)> {
        let mut failures = 0;
        for nth in 0.. {
            match self
                .ask_for_data(step("ENDED", &[shard.0, index.0, term.0, nth]))
                .await
            {
                Ok(Reply::Nil) => {}
                // One store that is slow to answer must not hide the others.
                Err(Error::Unavailable(_)) if failures < FAILURES_MAX => failures += 1,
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

    async fn open(&self, shard: ShardId) -> Result<(i64, Base), Error> {
        match self.ask_briefly(step("OPEN", &[shard.0])).await {
            // Views that other tools have left open time out.
            Err(Error::Refused(why)) if why.starts_with("BUSY") => Err(Error::Unavailable(why)),
            reply => match decode(reply?)? {
                ArchiveAnswer::Opened { view, base } if base.shard == shard => Ok((view, *base)),
                _ => Err(unexpected("OPEN")),
            },
        }
    }

    async fn page(&self, shard: ShardId, view: i64, page: u64) -> Result<Page, Error> {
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

    async fn close(&self, shard: ShardId, view: i64) {
        let _ = self
            .ask_briefly(step("CLOSE", &[shard.0]).arg(view.to_string()))
            .await;
    }

    async fn users(&self) -> Result<Bytes, Error> {
        match self
            .ask_briefly(Command::read("QUORATE").arg("USERS").arg("DUMP"))
            .await?
        {
            Reply::Bulk(dump) => Ok(dump.into()),
            _ => Err(Error::Refused("the node sent no dump of the users".to_owned())),
        }
    }

    async fn tracks(&self, archive_id: u64) -> Result<bool, Error> {
        Ok(self.tracked().await?.iter().any(|known| known.id == archive_id))
    }

    fn connections_opened(&self) -> u64 {
        self.client.connections_opened()
    }

    async fn report(&self, report: ArchiveReport) -> Result<(), Error> {
        let mut bytes = Vec::new();
        encode_archive_report(&mut bytes, &report);
        match self.ask_briefly(step("REPORT", &[]).arg(bytes)).await {
            Err(Error::Refused(why)) if why == CommandError::OutOfRange.to_string() => Err(Error::Refused(
                "the cluster has too many archives; give one up with `quorate archive --forget DESTINATION`"
                    .to_owned(),
            )),
            sent => sent.map(drop),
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
