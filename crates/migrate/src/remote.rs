//! A connection to what a URL names, which may be a Redis or another Quorate cluster. Transient errors are retried.

use std::time::Duration;

use quorate_client::Endpoint;
use quorate_client::resp::Reply;

use crate::cluster::{Cluster, Nodes};
use crate::failure::Failure;
use crate::link::{Link, LinkError, retry};
use crate::redis::Server;

/// How long the server may be silent before the request is repeated on a new connection.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) enum Remote {
    Quorate(Cluster),
    Redis(Redis),
}

pub(crate) struct Redis {
    endpoint: Endpoint,
    addr: String,
    retry_for: Duration,
    /// `None` after an error.
    link: Option<Link>,
    pub(crate) is_of_cluster: bool,
}

impl Remote {
    pub(crate) fn open(endpoint: &Endpoint, retry_for: Duration) -> Result<Self, Failure> {
        let server = Server::open(endpoint)?;
        if !server.info.iter().any(|(name, _)| name == "quorate_version") {
            return Ok(Self::of_redis(endpoint, server, retry_for));
        }
        let mut common = endpoint.clone();
        common.database = 0;
        let nodes = Nodes {
            addresses: vec![endpoint.addr.clone()],
            common,
            timeout: TIMEOUT,
            retry_for,
        };
        Cluster::connect(&nodes).map(Self::Quorate)
    }

    /// `server` is the endpoint itself, or another node of its Redis Cluster.
    pub(crate) fn of_redis(endpoint: &Endpoint, server: Server, retry_for: Duration) -> Self {
        Self::Redis(Redis {
            endpoint: endpoint.clone(),
            addr: server.link.addr.clone(),
            retry_for,
            is_of_cluster: server.is_of_cluster(),
            link: Some(server.link),
        })
    }

    /// Runs `work`, and after each transient error again on a new connection, until the time for retries runs out.
    pub(crate) fn retry<T>(
        &mut self,
        mut work: impl FnMut(&mut Link) -> Result<T, LinkError>,
    ) -> Result<T, Failure> {
        match self {
            Self::Quorate(cluster) => cluster.retry(work),
            Self::Redis(redis) => retry(redis.retry_for, || redis.attempt(&mut work)),
        }
    }
}

impl Redis {
    fn attempt<T>(&mut self, work: impl FnOnce(&mut Link) -> Result<T, LinkError>) -> Result<T, LinkError> {
        let reopen = || Server::open_member(&self.endpoint, &self.addr).map(|server| server.link);
        let link = self.link.take().map_or_else(reopen, Ok);
        let mut link = link.map_err(|failure| LinkError::Transient(failure.message))?;
        link.set_timeout(TIMEOUT)?;
        let done = work(&mut link)?;
        self.link = Some(link);
        Ok(done)
    }
}

/// Reads the next reply, and turns an error reply into an error. A Redis that runs a slow script is waited for.
pub(crate) fn checked_reply(link: &mut Link, command: &str) -> Result<Reply, LinkError> {
    let reply = link.reply()?;
    checked(link, command, reply)
}

/// Like [`checked_reply`], for a reply that is read already.
pub(crate) fn checked(link: &Link, command: &str, reply: Reply) -> Result<Reply, LinkError> {
    match reply {
        Reply::Error(why) if why.starts_with("BUSY ") => Err(LinkError::Transient(why)),
        Reply::Error(why) => {
            // An error about an unknown command quotes its arguments, which are the user's data.
            let why = why.split(", with args").next().unwrap_or_default();
            Err(link.unexpected(command, &Reply::Error(why.to_owned())))
        }
        reply => Ok(reply),
    }
}
