//! The connection to the cluster for backups and restores. The client library finds leaders and retries requests.

use std::time::Duration;

use quorate_client::resp::Reply;
use quorate_client::{Client, Command, Error, Options};

use crate::cli::{Failure, UNKNOWN};
use crate::credentials::with_advice;
use crate::kv::Target;

/// Multiples of `--timeout-ms`: the limit for one attempt, which can carry 64 MiB, and the limit including retries.
/// Waiting out an election or a restart is better than abandoning an hour's work.
const ATTEMPT: u32 = 3;
pub(super) const DEADLINE: u32 = 10;

#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) client: Client,
    pub(super) timeout: Duration,
}

impl Cluster {
    pub(super) async fn connect(target: &Target) -> Result<Self, Failure> {
        // A backup covers all databases, so a database in a URL is ignored.
        let (nodes, common) = target.credentials.with(&target.endpoints, 0)?;
        let timeout = Duration::from_millis(target.timeout_ms.clamp(1, u32::MAX.into()));
        let options = Options::default()
            .connect_max(timeout)
            .attempt_max(timeout * ATTEMPT)
            .deadline(timeout * DEADLINE)
            .credentials(common.credentials);
        match Client::connect_with(nodes, options).await {
            Ok(client) => Ok(Self { client, timeout }),
            Err(Error::Refused(why)) => Err(Failure::new(with_advice(&why.to_string()))),
            Err(error) => Err(Failure::new(with_advice(&format!("no node answers: {error}")))),
        }
    }

    /// Tells the cluster of a finished backup, whose age its nodes then show. The backup is good even if that fails, as
    /// it does without the controller.
    pub(super) async fn report_backup(&self) {
        let done = Command::read("QUORATE").arg("BACKUP").arg("DONE").arg("0");
        let _ = self.client.within(self.timeout).command(&done).await;
    }

    pub(super) async fn ask(&self, command: &Command) -> Result<Reply, Failure> {
        self.client.command(command).await.map_err(|error| match error {
            // No key is named, so there is no write that `quorate settle` could ask about.
            Error::Unknown { .. } => Failure::new(error.to_string()).with_code(UNKNOWN),
            error => error.into(),
        })
    }
}
