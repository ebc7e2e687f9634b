//! `import` and `compare` with an `etcd://` address or a snapshot file of etcd: their flags, and what is printed.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_client::{Credentials, Endpoint, Login, Tls};
use quorate_migrate::etcd::{Difference, Imported, Logins, Mismatch, Prefixes, Preview, is_snapshot};
use quorate_model_etcd::Name;
use quorate_text::{Url, host_and_port};
use serde_json::{Value, json};

use super::redis::with_files;
use crate::cli::Failure;
use crate::ctl::etcd::parse_name;
use crate::ctl::table::{self, Format, size};

/// A dry run lists so many prefixes.
const PREFIXES_MAX: usize = 200;

/// The key space, and the credentials for etcd in addition to those in its URL.
#[derive(Args, Clone, Default, PartialEq, Debug)]
pub(super) struct EtcdArgs {
    /// The key space of the cluster [default: default]
    #[arg(long, help_heading = "etcd", value_name = "NAME", value_parser = parse_name)]
    pub(super) etcd_key_space: Option<Name>,
    /// Take only the keys with this prefix, which they keep; an import also brings the roles for them, and their users. May be repeated
    #[arg(long, help_heading = "etcd", value_name = "PREFIX")]
    etcd_prefix: Vec<OsString>,
    /// Log in to etcd as this user, who must be allowed to read the keys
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
    pub(super) fn prefixes(&self) -> Prefixes {
        let bytes = |prefix: &OsString| Bytes::copy_from_slice(prefix.as_encoded_bytes());
        Prefixes::new(self.etcd_prefix.iter().map(bytes).collect())
    }

    /// Whether an import is to read `source` as a snapshot file of etcd. The flags can say so too, so that a file whose start
    /// is damaged gets the error of such a file.
    pub(super) fn is_file(&self, source: &str) -> bool {
        if Url::parse(source).is_some() {
            return false;
        }
        // Reading from a pipe would take the bytes away from another kind of import.
        let mut first = Vec::new();
        if std::fs::metadata(source).is_ok_and(|found| found.is_file()) {
            _ = File::open(source).and_then(|file| file.take(64).read_to_end(&mut first));
        }
        is_snapshot(&first) || self.etcd_key_space.is_some() || !self.etcd_prefix.is_empty()
    }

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
                    "the --etcd-… flags need an address of the form etcd://HOST:PORT; only `import` also takes a snapshot file",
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

pub(super) fn report(imported: &Imported, time: Duration, as_json: bool) -> String {
    let (
        Imported {
            keys,
            leases,
            revision,
            logins,
        },
        seconds,
    ) = (imported, time.as_millis() as f64 / 1000.0);
    if as_json {
        return json!({ "keys": keys, "leases": leases, "revision": revision, "seconds": seconds, "logins": logins }).to_string();
    }
    let mut lines = vec![format!(
        "imported {keys} keys and {leases} leases at revision {revision} in {seconds:.1} s"
    )];
    lines.extend(logins.iter().flat_map(login_lines));
    lines.join("\n")
}

/// What a dry run prints.
pub(super) fn preview(preview: Preview, as_json: bool) -> String {
    let bytes = preview.quota_bytes();
    let Preview {
        revision,
        keys,
        leases,
        prefixes,
        refused,
        reasons,
        logins,
        ..
    } = preview;
    let (leases, (largest, rest)) = (leases.len(), prefixes.largest(PREFIXES_MAX));
    let mut rows = Vec::from_iter(
        largest
            .iter()
            .map(|sum| (sum.prefix.escape_ascii().to_string(), sum)),
    );
    rows.extend((rest.keys > 0).then(|| ("(others)".to_owned(), &rest)));
    if as_json {
        let prefixes = rows
            .iter()
            .map(|(prefix, sum)| json!({ "prefix": prefix, "keys": sum.keys, "bytes": sum.live_bytes }));
        let prefixes = Vec::from_iter(prefixes);
        return json!({
            "keys": keys, "leases": leases, "revision": revision, "bytes": bytes, "prefixes": prefixes,
            "refused": refused, "reasons": reasons, "logins": logins,
        })
        .to_string();
    }
    let mut lines = vec![format!(
        "would import {keys} keys with {leases} leases at revision {revision}, which take {} of a quota",
        size(bytes)
    )];
    let rows = rows.into_iter().map(|(prefix, sum)| {
        vec![
            ("keys", sum.keys.to_string()),
            ("size", size(sum.live_bytes)),
            ("prefix", prefix),
        ]
    });
    lines.extend(
        table::text(&Vec::from_iter(rows), Format::Wide)
            .lines()
            .map(str::to_owned),
    );
    lines.extend(logins.iter().flat_map(login_lines));
    lines.extend(reasons.iter().map(|reason| format!("refused: {reason}")));
    lines.join("\n")
}

fn login_lines(logins: &Logins) -> Vec<String> {
    let lists = [
        ("roles", &logins.roles, ""),
        ("users", &logins.users, ""),
        (
            "roles that were there already, and stay as they are",
            &logins.kept,
            "",
        ),
        (
            "users that were there already, and are off",
            &logins.disabled,
            "; see ACL SETUSER NAME on",
        ),
        (
            "lose their rights outside the prefixes",
            &logins.reach_further,
            "; --etcd-prefix may be repeated",
        ),
        (
            "passwords cannot be copied",
            &logins.need_passwords,
            "; each of these logs in by a certificate in its name, or after ACL SETUSER NAME '>PASSWORD'",
        ),
    ];
    let lists = lists.into_iter().filter(|(_, names, _)| !names.is_empty());
    let lines = lists.map(|(what, names, advice)| format!("{what}: {}{advice}", names.join(", ")));
    lines
        .chain(logins.left_out.iter().map(|what| format!("left out: {what}")))
        .collect()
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
