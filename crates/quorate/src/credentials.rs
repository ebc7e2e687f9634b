//! The flags for logging in and for TLS. Also hides secrets in the command line from process listings.

use std::fs;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use clap::Args;
use quorate_client::{Credentials, Endpoint, Login, Tls};
use quorate_text::phrases;

use crate::cli::Failure;

/// The credentials for a cluster that requires a login or TLS.
#[derive(Args, Clone, Debug, Default)]
pub struct CredentialArgs {
    /// Log in as this user [default: default]
    #[arg(
        long,
        global = true,
        help_heading = "Login",
        env = "QUORATE_USER",
        value_name = "NAME"
    )]
    user: Option<String>,
    /// File with the password; or set QUORATE_PASSWORD, or use a URL: redis://USER:PASSWORD@HOST:PORT
    #[arg(
        long,
        global = true,
        help_heading = "Login",
        env = "QUORATE_PASSWORD_FILE",
        value_name = "FILE"
    )]
    password_file: Option<PathBuf>,
    /// Use TLS, and trust this authority; with a rediss:// URL alone, those of the system are trusted
    #[arg(
        long,
        global = true,
        help_heading = "Login",
        env = "QUORATE_CACERT",
        value_name = "FILE"
    )]
    cacert: Option<PathBuf>,
    /// Use TLS, and show this client certificate
    #[arg(
        long,
        global = true,
        help_heading = "Login",
        env = "QUORATE_CERT",
        value_name = "FILE"
    )]
    cert: Option<PathBuf>,
    /// The key of --cert
    #[arg(
        long,
        global = true,
        help_heading = "Login",
        env = "QUORATE_CERT_KEY",
        value_name = "FILE"
    )]
    cert_key: Option<PathBuf>,
}

impl CredentialArgs {
    /// The credentials from environment variables alone.
    pub(crate) fn of_environment() -> Option<Self> {
        let matches = Self::augment_args(clap::Command::new(""))
            .try_get_matches_from([""])
            .ok()?;
        clap::FromArgMatches::from_arg_matches(&matches).ok()
    }

    /// Parses `nodes` into addresses, and an endpoint with the login, TLS and database for all of them.
    pub(crate) fn with(&self, nodes: &[String], database: u8) -> Result<(Vec<String>, Endpoint), Failure> {
        let usage = |error: std::io::Error| Failure::usage(error.to_string());
        let password = match &self.password_file {
            Some(path) => Some(quorate_tls::read_secret(path).map_err(usage)?.into_bytes()),
            None => std::env::var_os("QUORATE_PASSWORD").map(|password| password.into_vec()),
        };
        let login = (self.user.is_some() || password.is_some()).then(|| Login {
            user: self.user.as_deref().unwrap_or("default").into(),
            password: password.unwrap_or_default(),
        });
        if self.cert.is_some() != self.cert_key.is_some() {
            return Err(Failure::usage("--cert and --cert-key are needed together"));
        }
        let tls = Tls {
            authority: self.cacert.clone(),
            identity: self.cert.clone().zip(self.cert_key.clone()),
        };
        let tls = Some(tls).filter(|tls| *tls != Tls::default());
        tls.as_ref().map(Tls::load).transpose().map_err(usage)?;
        Endpoint::parse_all(nodes, Credentials { login, tls }, database).map_err(Failure::usage)
    }
}

/// Appends advice on the relevant flag to a connection error.
pub(crate) fn with_advice(error: &str) -> String {
    let advice = [
        (
            "NOAUTH",
            " Give --password-file or QUORATE_PASSWORD, and --user unless it is the default one.",
        ),
        (phrases::UNTRUSTED, " (--cacert)"),
        (phrases::NEEDS_CERTIFICATE, " (--cert and --cert-key)"),
        (phrases::TLS_ONLY, " (--cacert)"),
    ];
    let advice = advice.iter().find(|(sign, _)| error.contains(sign));
    format!("{error}{}", advice.map_or("", |(_, advice)| advice))
}

/// Overwrites secrets in the arguments of this process, which every user of the machine can list. They were visible until
/// now, and stay so where the system has no `/proc`.
pub(crate) fn hide_arguments() -> Option<()> {
    let mut line = fs::read("/proc/self/cmdline").ok()?;
    let before = line.clone();
    hide(&mut line);
    if line == before {
        return None;
    }
    // Field 48 is the address of the arguments. The second one, the name, may hold spaces.
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let address = stat.rsplit_once(") ")?.1.split(' ').nth(45)?.parse().ok()?;
    let memory = fs::File::options()
        .read(true)
        .write(true)
        .open("/proc/self/mem")
        .ok()?;
    let mut found = vec![0; line.len()];
    memory
        .read_exact_at(&mut found, address)
        .ok()
        .filter(|()| found == before)?;
    memory.write_all_at(&line, address).ok()
}

/// Overwrites the secrets in `line`, which holds zero-terminated arguments.
fn hide(line: &mut [u8]) {
    let mut is_secret = false;
    for argument in line.split_mut(|byte| *byte == 0) {
        let name = argument.split(|byte| *byte == b'=').next().unwrap_or_default();
        let (is_flag, length) = (matches!(name, b"--requirepass" | b"--join-token"), name.len());
        if std::mem::replace(&mut is_secret, is_flag && length == argument.len()) {
            argument.fill(b'*');
        } else if is_flag {
            argument.iter_mut().skip(length + 1).for_each(|byte| *byte = b'*');
        } else if let Some(begin) = argument.windows(3).position(|bytes| bytes == b"://")
            && let Some(end) = argument
                .iter()
                .rposition(|byte| *byte == b'@')
                .filter(|end| *end > begin)
        {
            argument[begin + 3..end].fill(b'*');
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn secrets_are_overwritten_and_nothing_else() {
        let mut line =
            b"q\0--requirepass\0ab\0--join-token=cd\0--requirepass-file\0f\0--join=redis://u:p@h:1\0"
                .to_vec();
        super::hide(&mut line);
        assert_eq!(
            line,
            b"q\0--requirepass\0**\0--join-token=**\0--requirepass-file\0f\0--join=redis://***@h:1\0"
        );
    }
}
