//! `import` and `compare` with an `etcd://` address: its flags, and what is printed.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_client::{Credentials, Endpoint, Login, Tls};
use quorate_migrate::etcd::{Difference, Imported, Mismatch};
use quorate_model_etcd::Name;
use quorate_text::{Url, host_and_port};
use serde_json::{Value, json};

use super::redis::with_files;
use crate::cli::Failure;
use crate::ctl::etcd::parse_name;

/// The key space, and the credentials for etcd in addition to those in its URL.
#[derive(Args, Clone, Default, PartialEq, Debug)]
pub(super) struct EtcdArgs {
    /// The key space of the cluster [default: default]
    #[arg(long, help_heading = "etcd", value_name = "NAME", value_parser = parse_name)]
    pub(super) etcd_key_space: Option<Name>,
    /// Log in to etcd as this user, who must be allowed to read all keys
    #[arg(
        long,
        help_heading = "etcd",
        value_name = "NAME",
        requires = "etcd_password_file"
    )]
    etcd_user: Option<String>,
    /// File with the password of that user
    #[arg(long, help_heading = "etcd", value_name = "FILE")]
    etcd_password_file: Option<PathBuf>,
    /// Use TLS with etcd, and trust this authority; with etcds:// alone, those of the system are trusted
    #[arg(long, help_heading = "etcd", value_name = "FILE")]
    etcd_cacert: Option<PathBuf>,
    /// Use TLS with etcd, and show this client certificate
    #[arg(long, help_heading = "etcd", value_name = "FILE", requires = "etcd_cert_key")]
    etcd_cert: Option<PathBuf>,
    /// The key of --etcd-cert
    #[arg(long, help_heading = "etcd", value_name = "FILE", requires = "etcd_cert")]
    etcd_cert_key: Option<PathBuf>,
}

impl EtcdArgs {
    /// The members, if `text` is `etcd[s]://[USER:PASSWORD@]HOST:PORT[,HOST:PORT…]`.
    pub(super) fn members(&self, text: &str) -> Result<Option<Vec<Endpoint>>, Failure> {
        let url = match Url::parse(text) {
            Some(url) if matches!(&*url.scheme, "etcd" | "etcds") => url,
            Some(url) if matches!(&*url.scheme, "http" | "https") => {
                return Err(Failure::usage(
                    "for an etcd, write etcd://HOST:PORT instead of http://, or etcds://… instead of https://",
                ));
            }
            _ if *self == Self::default() => return Ok(None),
            _ => {
                return Err(Failure::usage(
                    "the --etcd-… flags need an address of the form etcd://HOST:PORT",
                ));
            }
        };
        let wrong = || {
            Failure::usage("the form is etcd://[USER:PASSWORD@]HOST:PORT[,HOST:PORT…], or etcds://… for TLS")
        };
        if !url.path.is_empty() {
            return Err(wrong());
        }
        let member = |address: &str| {
            host_and_port(address).map_err(|_| wrong())?;
            let endpoint = Endpoint {
                addr: address.to_owned(),
                credentials: Credentials {
                    login: (url.login.clone()).map(|(user, password)| Login { user, password }),
                    tls: (url.scheme == "etcds").then(Tls::default),
                },
                database: 0,
            };
            let tls = Tls {
                authority: self.etcd_cacert.clone(),
                identity: self.etcd_cert.clone().zip(self.etcd_cert_key.clone()),
            };
            with_files(
                endpoint,
                self.etcd_user.as_deref(),
                self.etcd_password_file.as_deref(),
                tls,
            )
        };
        url.hosts
            .split(',')
            .map(member)
            .collect::<Result<_, _>>()
            .map(Some)
    }
}

pub(super) fn report(imported: Imported, time: Duration, as_json: bool) -> String {
    let (
        Imported {
            keys,
            leases,
            revision,
        },
        seconds,
    ) = (imported, time.as_millis() as f64 / 1000.0);
    match as_json {
        true => {
            json!({ "keys": keys, "leases": leases, "revision": revision, "seconds": seconds }).to_string()
        }
        false => format!("imported {keys} keys and {leases} leases at revision {revision} in {seconds:.1} s"),
    }
}

pub(super) fn json_of(difference: &Difference) -> Value {
    match difference {
        Difference::Key(key, mismatch) => {
            json!({ "key": key.escape_ascii().to_string(), "difference": mismatch })
        }
        Difference::Lease(id, [ours, theirs]) => {
            json!({ "lease": format!("{id:x}"), "difference": "ttl", "cluster": ours, "other": theirs })
        }
        Difference::Revision([ours, theirs]) => {
            json!({ "difference": "revision", "cluster": ours, "other": theirs })
        }
    }
}

pub(super) fn describe(difference: &Difference) -> String {
    match difference {
        Difference::Key(key, mismatch) => {
            let what = match mismatch {
                Mismatch::OnlyInCluster => "only in the cluster",
                Mismatch::OnlyInOther => "only in etcd",
                Mismatch::Value => "the values differ",
                Mismatch::Lease => "the leases differ",
                Mismatch::Revisions => "the revisions or versions differ",
            };
            format!("key \"{}\": {what}", key.escape_ascii())
        }
        Difference::Lease(id, [None, _]) => format!("lease {id:x}: only in etcd"),
        Difference::Lease(id, [_, None]) => format!("lease {id:x}: only in the cluster"),
        Difference::Lease(id, [Some(ours), Some(theirs)]) => {
            format!("lease {id:x}: the TTL is {ours} in the cluster, {theirs} in etcd")
        }
        Difference::Revision([ours, theirs]) => {
            format!("the revision is {ours} in the cluster, {theirs} in etcd")
        }
    }
}
