//! How a Redis is named on the command line, and reached.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_client::{Endpoint, Login, Tls};

use super::link::{Link, field};
use crate::cli::Failure;

/// How long a Redis may be silent. It dumps a large collection in one step.
const TIMEOUT: Duration = Duration::from_secs(120);

/// What a Redis asks for, beside what its URL says.
#[derive(Args, Clone, Debug)]
pub(super) struct RedisArgs {
    /// Log in to Redis as this user [default: default]
    #[arg(
        long,
        help_heading = "Redis",
        value_name = "NAME",
        requires = "redis_password_file"
    )]
    redis_user: Option<String>,
    /// File with the password of Redis
    #[arg(long, help_heading = "Redis", value_name = "FILE")]
    redis_password_file: Option<PathBuf>,
    /// Use TLS with Redis, and trust this authority; with rediss:// alone, those of the system are trusted
    #[arg(long, help_heading = "Redis", value_name = "FILE")]
    redis_cacert: Option<PathBuf>,
    /// Use TLS with Redis, and show this client certificate
    #[arg(
        long,
        help_heading = "Redis",
        value_name = "FILE",
        requires = "redis_cert_key"
    )]
    redis_cert: Option<PathBuf>,
    /// The key of --redis-cert
    #[arg(long, help_heading = "Redis", value_name = "FILE", requires = "redis_cert")]
    redis_cert_key: Option<PathBuf>,
}

impl RedisArgs {
    /// The Redis, if `text` is a URL. If that names a database, `database` is set to it.
    pub(super) fn endpoint(
        &self,
        text: &str,
        database: &mut Option<u64>,
    ) -> Result<Option<Endpoint>, Failure> {
        let Some((_, rest)) = text.split_once("://") else {
            return Ok(None);
        };
        let mut endpoint: Endpoint = text.parse().map_err(Failure::usage)?;
        let host = rest.rsplit('@').next().unwrap_or(rest);
        if host.split_once('/').is_some_and(|(_, number)| !number.is_empty()) {
            let named = u64::from(endpoint.database);
            if *database.get_or_insert(named) != named {
                return Err(Failure::usage("the URL and --database name different databases"));
            }
        }
        let usage = |error: std::io::Error| Failure::usage(error.to_string());
        if let Some(path) = &self.redis_password_file {
            endpoint.credentials.login = Some(Login {
                user: self.redis_user.as_deref().unwrap_or("default").into(),
                password: quorate_tls::read_secret(path).map_err(usage)?.into_bytes(),
            });
        }
        let tls = Tls {
            authority: self.redis_cacert.clone(),
            identity: self.redis_cert.clone().zip(self.redis_cert_key.clone()),
        };
        if tls != Tls::default() {
            tls.load().map_err(usage)?;
            endpoint.credentials.tls = Some(tls);
        }
        Ok(Some(endpoint))
    }
}

/// A connection to a Redis, and what its INFO says.
pub(super) struct Server {
    pub(super) link: Link,
    pub(super) info: Vec<(String, String)>,
}

impl Server {
    pub(super) fn open(endpoint: &Endpoint) -> Result<Self, Failure> {
        let open = || {
            let mut link = Link::open(endpoint, Duration::from_secs(10))?;
            let info = link.info("INFO")?;
            link.set_timeout(TIMEOUT)?;
            if field(&info, "loading") == "1" {
                return Err(Failure::new(format!("{} is still loading its data", link.addr)));
            }
            Ok(Self { link, info })
        };
        open().map_err(|mut failure: Failure| {
            let advice = [
                ("NOAUTH", " Give --redis-password-file."),
                ("authority that is trusted here", " (--redis-cacert)"),
                ("ertificateRequired", " (--redis-cert and --redis-cert-key)"),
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

    pub(super) fn is_of_cluster(&self) -> bool {
        field(&self.info, "cluster_enabled") == "1"
    }
}
