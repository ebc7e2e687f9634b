//! The connection to the cluster for backups and restores. The client library finds leaders and retries requests.

use std::time::Duration;

use quorate_client::resp::Reply;
use quorate_client::{Client, Command, Error, Options};
use quorate_migrate::{Cause, Failure, Nodes};

/// Multiples of `--timeout-ms`: the limit for one attempt, which can carry 64 MiB, and the limit including retries.
/// Waiting out an election or a restart is better than abandoning an hour's work.
const ATTEMPT: u32 = 3;
pub(crate) const DEADLINE: u32 = 10;

/// What all backups and restores need.
pub struct Settings {
    pub(crate) nodes: Nodes,
    pub(crate) rate: Option<u64>,
    pub(crate) note: fn(&str),
}

impl Settings {
    /// `rate` is the most bytes in a second, and `note` shows a warning or a decision to the user. The time for retries is
    /// derived from the nodes' timeout.
    #[must_use]
    pub fn new(mut nodes: Nodes, rate: Option<u64>, note: fn(&str)) -> Self {
        nodes.retry_for = nodes.timeout.saturating_mul(DEADLINE);
        Self { nodes, rate, note }
    }
}

/// A client with the patience that a backup or an archive needs. These cover all databases, so one in a URL is ignored.
///
/// # Errors
/// If no node answers, or the login is refused.
pub async fn connect(nodes: &Nodes) -> Result<Client, Failure> {
    let timeout = nodes.timeout.min(Duration::from_millis(u32::MAX.into()));
    let options = Options::default()
        .connect_max(timeout)
        .attempt_max(timeout * ATTEMPT)
        .deadline(timeout * DEADLINE)
        .credentials(nodes.common.credentials.clone());
    let connected = Client::connect_with(nodes.addresses.clone(), options).await;
    connected.map_err(|error| {
        let message = match error {
            Error::Refused(why) => why.to_string(),
            error => format!("no node answers: {error}"),
        };
        Failure::new(message).because(Cause::Connection)
    })
}

#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) timeout: Duration,
    pub(crate) note: fn(&str),
}

impl Cluster {
    pub(crate) async fn connect(settings: &Settings) -> Result<Self, Failure> {
        Ok(Self {
            client: connect(&settings.nodes).await?,
            timeout: settings.nodes.timeout,
            note: settings.note,
        })
    }

    /// Tells the cluster of a finished backup, whose age its nodes then show. The backup is good even if that fails, as
    /// it does without the controller.
    pub(crate) async fn report_backup(&self) {
        let done = Command::read("QUORATE").arg("BACKUP").arg("DONE").arg("0");
        let _ = self.client.within(self.timeout).command(&done).await;
    }

    pub(crate) async fn ask(&self, command: &Command) -> Result<Reply, Failure> {
        Ok(self.client.command(command).await?)
    }
}

pub(crate) fn unexpected(reply: &Reply) -> Failure {
    Failure::new(format!("unexpected reply from the server: {reply:?}"))
}

pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(format!("cannot watch sockets: {error}")))?;
    runtime.block_on(work)
}
