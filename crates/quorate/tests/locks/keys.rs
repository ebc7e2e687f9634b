//! Certificates and passwords for the tests.

use std::path::PathBuf;

use quorate::client::{Client, ClientError, Reply};
use quorate_client::{Endpoint, Tls};

use crate::support::{Node, TIMEOUT, ask, quorate, run_to_end};

pub(crate) const PASSWORD: &str = "hush-hush";

/// What `quorate cert` makes: an authority, a node's certificate, a client's, and a secret.
pub(crate) struct Keys(tempfile::TempDir);

impl Keys {
    pub(crate) fn new() -> Self {
        let keys = Self(tempfile::tempdir().unwrap());
        for command in ["ca", "node 127.0.0.1", "client app", "secret"] {
            keys.make(command);
        }
        keys
    }

    pub(crate) fn make(&self, command: &str) {
        let (code, said) = run(&self.flags(&format!("cert --overwrite --dir @ {command}")));
        assert_eq!(code, Some(0), "{said}");
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The words of a text, in which `@name` is a file.
    pub(crate) fn flags(&self, text: &str) -> Vec<String> {
        let word = |word: &str| {
            word.strip_prefix('@')
                .map_or(word.to_owned(), |name| self.path(name).display().to_string())
        };
        text.split_whitespace().map(word).collect()
    }

    /// The flags of a node with TLS and a password, followed by `more`.
    pub(crate) fn locked(&self, more: &str) -> Vec<String> {
        self.flags(&format!(
            "--tls-cert @node.crt --tls-key @node.key --requirepass {PASSWORD} {more}"
        ))
    }

    pub(crate) fn tls(&self, identity: Option<&str>) -> Tls {
        let files = |name| {
            (
                self.path(&format!("{name}.crt")),
                self.path(&format!("{name}.key")),
            )
        };
        Tls {
            authority: Some(self.path("ca.crt")),
            identity: identity.map(files),
        }
    }
}

pub(crate) fn words(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}

pub(crate) fn run(args: &[String]) -> (Option<i32>, String) {
    let mut command = quorate();
    command.args(args);
    run_to_end(command, 6 * TIMEOUT)
}

pub(crate) fn url(port: u16) -> String {
    format!("redis://:{PASSWORD}@127.0.0.1:{port}")
}

/// Logs in as the default user.
pub(crate) fn connect(port: u16, tls: Option<Tls>) -> Result<Client, ClientError> {
    let mut endpoint: Endpoint = url(port).parse().unwrap();
    endpoint.credentials.tls = tls;
    Client::open(&endpoint, 3 * TIMEOUT)
}

#[track_caller]
pub(crate) fn assert_has(text: impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "`{part}` is not in: {text}");
}

/// The error with which a command is answered; empty if there is none.
pub(crate) fn error(client: &mut Client, command: &str) -> String {
    match ask(client, command) {
        Reply::Error(text) => text,
        _ => String::new(),
    }
}

pub(crate) fn log(node: &Node) -> String {
    std::fs::read_to_string(node.log()).unwrap()
}
