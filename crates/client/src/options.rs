//! Settings of a client.

use std::time::Duration;

use crate::{Credentials, Login, Tls};

/// Settings of a [`Client`](crate::Client). The defaults suit most programs.
///
/// ```
/// use std::time::Duration;
/// use quorate_client::Options;
///
/// let options = Options::default().deadline(Duration::from_secs(2)).in_flight_max(64);
/// # let _ = options;
/// ```
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) deadline: Duration,
    pub(crate) attempt_max: Duration,
    pub(crate) connect_max: Duration,
    pub(crate) in_flight_max: usize,
    pub(crate) reopen: Duration,
    pub(crate) outage_ends: bool,
    pub(crate) database: u8,
    pub(crate) credentials: Credentials,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(10),
            attempt_max: Duration::from_secs(2),
            connect_max: Duration::from_secs(1),
            in_flight_max: 1024,
            reopen: Duration::from_secs(3600),
            outage_ends: false,
            database: 0,
            credentials: Credentials::default(),
        }
    }
}

impl Options {
    /// The time within which each command is answered or fails, including all attempts and pauses. 10 s if not set.
    /// With zero every command fails.
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// The time after which another node is asked if one does not answer. 2 s if not set. An election takes up to about
    /// 1 s, so shorter times only cause needless attempts.
    #[must_use]
    pub fn attempt_max(mut self, attempt_max: Duration) -> Self {
        self.attempt_max = attempt_max;
        self
    }

    /// The most time for connecting to a node, and for looking up its name before that. 1 s if not set. A command waits at
    /// most 250 ms for a name, and tries other nodes while the lookup goes on.
    #[must_use]
    pub fn connect_max(mut self, connect_max: Duration) -> Self {
        self.connect_max = connect_max;
        self
    }

    /// The most commands that can be under way at a time. Others wait, within their deadline. At least 1; 1024 if not
    /// set.
    #[must_use]
    pub fn in_flight_max(mut self, in_flight_max: usize) -> Self {
        self.in_flight_max = in_flight_max.max(1);
        self
    }

    /// The time after which an exactly-once write session is replaced by a new one. 1 h if not set. It must be much
    /// less than the time after which nodes forget sessions, which is 24 hours unless configured otherwise.
    #[must_use]
    pub fn reopen(mut self, reopen: Duration) -> Self {
        self.reopen = reopen;
        self
    }

    /// The database whose keys the commands are about, as `SELECT` names it. 0 if not set. If the cluster does not have it,
    /// commands fail.
    #[must_use]
    pub fn database(mut self, database: u8) -> Self {
        self.database = database;
        self
    }

    /// Logs in as this user; use `default` if the cluster has only a password. A login in a URL takes precedence.
    #[must_use]
    pub fn login(mut self, user: impl Into<Vec<u8>>, password: impl Into<Vec<u8>>) -> Self {
        self.credentials.login = Some(Login {
            user: user.into(),
            password: password.into(),
        });
        self
    }

    /// Encrypts all connections. The files are read for each new connection, so certificates can be rotated.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.credentials.tls = Some(tls);
        self
    }

    /// [`Options::login`] and [`Options::tls`] at once.
    #[must_use]
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = credentials;
        self
    }

    /// Whether a command ends as soon as every node reports that the shard has no majority, or cannot be reached. This
    /// suits tools with a waiting user. If not set, commands are repeated until their deadline, so that programs
    /// survive a short outage.
    #[must_use]
    pub fn outage_ends(mut self, ends: bool) -> Self {
        self.outage_ends = ends;
        self
    }
}
