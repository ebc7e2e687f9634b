//! The flags and the URL that name a Redis for `import` and `export`.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_client::{Endpoint, Login, Tls};
use quorate_text::Url;

use crate::cli::Failure;

/// The credentials for Redis, in addition to those in its URL.
#[derive(Args, Clone, Debug)]
pub(super) struct RedisArgs {
    /// Log in to Redis as this user [default: that of the URL, or default]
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
        let Some(url) = Url::parse(text) else {
            return Ok(None);
        };
        let endpoint: Endpoint = text.parse().map_err(Failure::usage)?;
        if !url.path.is_empty() {
            let named = u64::from(endpoint.database);
            if *database.get_or_insert(named) != named {
                return Err(Failure::usage("the URL and --database name different databases"));
            }
        }
        let tls = Tls {
            authority: self.redis_cacert.clone(),
            identity: self.redis_cert.clone().zip(self.redis_cert_key.clone()),
        };
        with_files(
            endpoint,
            self.redis_user.as_deref(),
            self.redis_password_file.as_deref(),
            tls,
        )
        .map(Some)
    }
}

/// Completes the endpoint of a URL with the credentials that flags name.
pub(super) fn with_files(
    mut endpoint: Endpoint,
    user: Option<&str>,
    password_file: Option<&Path>,
    tls: Tls,
) -> Result<Endpoint, Failure> {
    let usage = |error: std::io::Error| Failure::usage(error.to_string());
    if let Some(path) = password_file {
        let text = quorate_tls::read_secret(path).map_err(usage)?;
        // Drop trailing blank lines, but keep trailing spaces, which may be part of the password.
        let end = text.trim_end().len();
        let end = text[end..].find(['\r', '\n']).map_or(text.len(), |at| end + at);
        let of_url = endpoint.credentials.login.take().map(|login| login.user);
        let user = user.map(Vec::from).or(of_url);
        endpoint.credentials.login = Some(Login {
            user: user.unwrap_or_else(|| "default".into()),
            password: text[..end].into(),
        });
    }
    if tls != Tls::default() {
        tls.load().map_err(usage)?;
        endpoint.credentials.tls = Some(tls);
    }
    Ok(endpoint)
}
