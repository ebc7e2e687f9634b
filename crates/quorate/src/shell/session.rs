//! The shell's connection. It tracks the login, mode and database, to restore them after reconnecting.

use std::time::{Duration, Instant};

use quorate_client::{Endpoint, Login};

use super::help;
use crate::cli::{Failure, UNKNOWN};
use crate::client::{Client, Reply};
use crate::kv::{Connection, text_of, with_any_node};

/// A connection that was idle this long is tested with PING first. If the command itself found it broken, its outcome
/// would be unknown.
const IDLE: Duration = Duration::from_millis(200);

pub(super) struct Session {
    /// The nodes, starting with the one that answered last.
    nodes: Vec<String>,
    /// The current login, TLS settings and database.
    common: Endpoint,
    /// What `QUORATE MODE` has chosen.
    mode: Option<String>,
    timeout: Duration,
    client: Option<Client>,
    used: Instant,
    transaction: Transaction,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    None,
    Watching,
    Queuing,
    /// The connection broke during MULTI or WATCH. The remaining commands are refused, because on a new connection they
    /// would run one by one, unguarded.
    Lost,
}

impl Session {
    pub(super) fn new(Connection { target, database }: &Connection) -> Result<Self, Failure> {
        let (nodes, common) = target.credentials.with(&target.endpoints, *database)?;
        Ok(Self {
            nodes,
            common,
            mode: None,
            timeout: target.timeout(),
            client: None,
            used: Instant::now(),
            transaction: Transaction::None,
        })
    }

    /// As redis-cli's: `127.0.0.1:7001[2](TX)> `.
    pub(super) fn prompt(&self) -> String {
        let node = self.client.as_ref().map_or("not connected", Client::addr);
        let database = match self.common.database {
            0 => String::new(),
            number => format!("[{number}]"),
        };
        let is_open = matches!(self.transaction, Transaction::Queuing | Transaction::Lost);
        format!("{node}{database}{}> ", if is_open { "(TX)" } else { "" })
    }

    /// Whether commands wait for EXEC.
    pub(super) fn is_queuing(&self) -> bool {
        self.transaction == Transaction::Queuing
    }

    pub(super) fn connect(&mut self) -> Result<(), Failure> {
        self.client = Some(self.open_any(None)?);
        Ok(())
    }

    /// Sends a command once.
    pub(super) fn command(&mut self, words: &[&[u8]]) -> Result<Reply, Failure> {
        let names = help::lowercase(words);
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        // In a transaction PING would be queued, and nothing runs before EXEC anyway.
        if self.used.elapsed() > IDLE
            && !self.is_queuing()
            && self
                .client
                .as_mut()
                .is_some_and(|client| client.command(&[b"PING"]).is_err())
        {
            self.disconnect();
        }
        if self.transaction == Transaction::Lost {
            return self.end_lost(names[0]);
        }
        let mut client = match self.client.take() {
            Some(client) => client,
            // AUTH must get through even if the earlier password no longer holds.
            None => self.open_any(login_of(&names, words).as_ref())?,
        };
        let reply = client.blocking_command(words).map_err(|error| {
            let may_have_written = match names[0] {
                "exec" => true,
                _ => !self.is_queuing() && help::may_write(&names),
            };
            if matches!(names[0], "exec" | "discard") {
                self.transaction = Transaction::None;
            }
            self.disconnect();
            let mut failure = Failure::from(error);
            if may_have_written {
                failure.message += "; it is unknown whether the command ran";
                failure.code = UNKNOWN;
            }
            failure
        })?;
        self.used = Instant::now();
        self.client = Some(client);
        self.follow(&names, words, &reply);
        Ok(reply)
    }

    /// Waits for the next thing that comes after a subscription.
    pub(super) fn listen(&mut self) -> Result<Reply, Failure> {
        let client = self
            .client
            .as_mut()
            .ok_or_else(|| Failure::new("not connected"))?;
        let received = client.receive();
        received.inspect_err(|_| self.disconnect()).map_err(Failure::from)
    }

    fn open_any(&mut self, login: Option<&Login>) -> Result<Client, Failure> {
        let client = with_any_node(&self.nodes, self.timeout, |node| self.open(node, login))?;
        let position = self.nodes.iter().position(|node| node == client.addr());
        self.nodes.rotate_left(position.unwrap_or(0));
        Ok(client)
    }

    fn open(&self, node: &str, login: Option<&Login>) -> Result<Client, Failure> {
        // The mode decides what the number of a database means, so it comes first.
        let mut endpoint = self.common.at(node);
        endpoint.database = 0;
        endpoint.credentials.login = login.cloned().or(endpoint.credentials.login);
        let mut client = Client::open(&endpoint, self.timeout)?;
        set_mode(&mut client, self.mode.as_deref())?;
        let database = self.common.database.to_string();
        if database != "0"
            && let Reply::Error(why) = client.command(&[b"SELECT", database.as_bytes()])?
        {
            return Err(Failure::new(format!("cannot select database {database}: {why}")));
        }
        Ok(client)
    }

    fn disconnect(&mut self) {
        self.client = None;
        if self.transaction != Transaction::None {
            self.transaction = Transaction::Lost;
        }
    }

    /// Reconnects in the given mode, with database 0. On the old connection, the selected database would depend on the
    /// previous mode.
    fn begin_anew(&mut self, mode: Option<String>) {
        (self.mode, self.common.database) = (mode, 0);
        self.disconnect();
        // If this fails, the next command tries again and says why.
        let _ = self.connect();
    }

    fn end_lost(&mut self, name: &str) -> Result<Reply, Failure> {
        const LOST: &str = "the transaction was lost with its connection, and none of it ran";
        match name {
            "discard" | "unwatch" | "exec" => self.transaction = Transaction::None,
            _ => return Err(Failure::new(format!("not sent: {LOST}; DISCARD ends it"))),
        }
        Ok(match name {
            "exec" => Reply::Error(format!("EXECABORT {LOST}")),
            _ => Reply::Simple("OK".to_owned()),
        })
    }

    /// Notes what a command has changed about the connection.
    fn follow(&mut self, names: &[&str], words: &[&[u8]], reply: &Reply) {
        let is_refused = matches!(reply, Reply::Error(_));
        match names {
            // EXEC ends a transaction even if it fails.
            ["exec"] if self.is_queuing() => self.transaction = Transaction::None,
            _ if is_refused || *reply == Reply::Simple("QUEUED".to_owned()) => return,
            ["multi"] => self.transaction = Transaction::Queuing,
            ["watch", ..] => self.transaction = Transaction::Watching,
            ["discard" | "unwatch"] => self.transaction = Transaction::None,
            ["select", number] => self.common.database = number.parse().unwrap_or(0),
            ["quorate", "mode", mode] => self.begin_anew(Some((*mode).to_owned())),
            ["reset"] => {
                (self.common.credentials.login, self.transaction) = (None, Transaction::None);
                self.begin_anew(None);
            }
            _ => {}
        }
        if let Some(login) = login_of(names, words) {
            self.common.credentials.login = Some(login);
            // Without a login the node may have refused to tell its mode.
            if self.mode.is_none()
                && self
                    .client
                    .as_mut()
                    .is_some_and(|client| set_mode(client, None).is_err())
            {
                self.disconnect();
            }
        }
    }
}

/// Sets the mode that was chosen. Without one, a node in cluster mode is asked to serve all keys instead of saying MOVED.
fn set_mode(client: &mut Client, chosen: Option<&str>) -> Result<(), Failure> {
    let mode = match chosen {
        Some(mode) => mode,
        None if text_of(&client.command(&[b"QUORATE", b"MODE"])?) == "cluster" => "proxy",
        None => return Ok(()),
    };
    match client.command(&[b"QUORATE", b"MODE", mode.as_bytes()])? {
        Reply::Error(why) => Err(Failure::new(format!("cannot set the mode {mode}: {why}"))),
        _ => Ok(()),
    }
}

/// The login that an AUTH or HELLO command sets.
fn login_of(names: &[&str], words: &[&[u8]]) -> Option<Login> {
    let (user, password) = match (names[0], words) {
        ("auth", [_, password]) => (&b"default"[..], *password),
        ("auth", [_, user, password]) => (*user, *password),
        ("hello", _) => {
            let login = words
                .windows(3)
                .find(|three| three[0].eq_ignore_ascii_case(b"auth"))?;
            (login[1], login[2])
        }
        _ => return None,
    };
    Some(Login {
        user: user.to_vec(),
        password: password.to_vec(),
    })
}
