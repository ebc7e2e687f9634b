//! The connection to a Redis server, with advice for common login and TLS errors.

use std::time::Duration;

use quorate_client::Endpoint;
use quorate_client::resp::Reply;
use quorate_client::slots::slot_of;
use quorate_model_redis::DATABASES;
use quorate_text::phrases;
use quorate_tls::rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::link::{Link, LinkError, databases, field};

/// How long a Redis may be silent. It dumps a large collection in one step.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long it may take to accept a connection and answer INFO.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to a Redis, and what its INFO says.
pub(crate) struct Server {
    pub(crate) link: Link,
    pub(crate) info: Vec<(String, String)>,
    selected: u64,
}

impl Server {
    pub(crate) fn open(endpoint: &Endpoint) -> Result<Self, Failure> {
        Self::open_as(endpoint, None, OPEN_TIMEOUT)
    }

    /// Connects to another node of the endpoint's Redis Cluster. Some hosted services list IP addresses but have
    /// certificates for the URL's host name, so that name is tried too.
    pub(crate) fn open_member(endpoint: &Endpoint, addr: &str) -> Result<Self, Failure> {
        Self::open_member_within(endpoint, addr, OPEN_TIMEOUT)
    }

    /// Like [`Server::open_member`], but gives up on a server that is silent for `timeout`.
    pub(crate) fn open_member_within(
        endpoint: &Endpoint,
        addr: &str,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let member = endpoint.at(addr);
        let is_ip = matches!(quorate_tls::server_name(addr), Ok(ServerName::IpAddress(_)));
        match Self::open_as(&member, None, timeout) {
            Err(failure) if is_ip && member.credentials.tls.is_some() => {
                Self::open_as(&member, Some(&endpoint.addr), timeout).map_err(|second| {
                    Failure::new(format!(
                        "{}; under the URL's name: {}",
                        failure.message, second.message
                    ))
                })
            }
            opened => opened,
        }
    }

    fn open_as(endpoint: &Endpoint, certified: Option<&str>, timeout: Duration) -> Result<Self, Failure> {
        let open = || {
            let mut link = Link::open_as(endpoint, certified, timeout)?;
            let info = link.info("INFO")?;
            link.set_timeout(TIMEOUT)?;
            if field(&info, "loading") == "1" {
                return Err(Failure::new(format!("{} is still loading its data", link.addr)));
            }
            if has_mode(&info, "sentinel") {
                return Err(Failure::new(format!(
                    "{} is a Sentinel, which has no keys; name the master, whose address SENTINEL MASTERS tells",
                    link.addr
                )));
            }
            Ok(Self {
                link,
                info,
                selected: 0,
            })
        };
        open().map_err(|mut failure: Failure| {
            let login = endpoint.credentials.login.as_ref();
            let has_spaces = login.is_some_and(|login| login.password.trim_ascii() != login.password);
            let spaces = if has_spaces {
                " The password begins or ends with spaces, which count."
            } else {
                ""
            };
            let advice = [
                ("WRONGPASS", spaces),
                ("NOAUTH", " Give --redis-password-file."),
                (phrases::UNTRUSTED, " (--redis-cacert)"),
                (phrases::NEEDS_CERTIFICATE, " (--redis-cert and --redis-cert-key)"),
            ];
            let advice = advice.iter().find(|(sign, _)| failure.message.contains(sign));
            failure.message = format!(
                "Redis: {}{}",
                failure.message,
                advice.map_or("", |(_, advice)| advice)
            );
            failure
        })
    }

    pub(crate) fn is_of_cluster(&self) -> bool {
        field(&self.info, "cluster_enabled") == "1" || has_mode(&self.info, "cluster")
    }

    /// Sends nothing if the database is selected already, since some services have no SELECT.
    pub(crate) fn select(&mut self, database: u64) -> Result<(), LinkError> {
        if self.selected != database {
            self.link.expect(&format!("SELECT {database}"))?;
            self.selected = database;
        }
        Ok(())
    }

    /// The databases that may have keys, or `only` this one. A proxy's INFO may list none although they have some.
    pub(crate) fn databases(&mut self, only: Option<u64>) -> Result<Vec<u64>, LinkError> {
        let mut all = vec![only.unwrap_or(0)];
        if only.is_some() {
            return Ok(all);
        }
        let listed = databases(&self.info);
        all.extend(
            listed
                .iter()
                .map(|(database, _)| *database)
                .filter(|database| *database > 0),
        );
        for database in (1..u64::from(DATABASES)).filter(|_| listed.is_empty()) {
            if let Reply::Error(_) = self.link.ask(&[b"SELECT", database.to_string().as_bytes()])? {
                break;
            }
            self.selected = database;
            all.push(database);
        }
        Ok(all)
    }
}

/// What INFO says about a server's writes. Each save resets the count, and expiry does not raise it.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct WriteCount {
    pub(crate) since_save: String,
    saved_at: String,
}

impl WriteCount {
    pub(crate) fn of(server: &Server) -> Self {
        Self {
            since_save: field(&server.info, "rdb_changes_since_last_save"),
            saved_at: field(&server.info, "rdb_last_save_time"),
        }
    }
}

/// Whether a key's slot lies in one of these inclusive ranges, which must be in order.
pub(crate) fn is_in_slots(key: &[u8], ranges: &[(u16, u16)]) -> bool {
    let slot = slot_of(key);
    let at = ranges.partition_point(|(_, last)| *last < slot);
    ranges.get(at).is_some_and(|(first, _)| *first <= slot)
}

fn has_mode(info: &[(String, String)], mode: &str) -> bool {
    field(info, "redis_mode") == mode || field(info, "server_mode") == mode
}
