//! Imports the users of a running Redis or an ACL file. Both describe a user by a line of the form `user NAME RULE…`.

use std::io::Read as _;
use std::path::Path;

use quorate_client::resp::Reply;

use crate::cluster::{Cluster, Nodes};
use crate::failure::Failure;
use crate::item::Reason;
use crate::link::{LinkError, text_of};
use crate::observer::Observer;
use crate::plan::Existing;
use crate::redis::Server;
use crate::tally::{Outcome, Tally};

/// Far more than the rules that a cluster takes.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct Users(Vec<User>);

struct User {
    name: Vec<u8>,
    rules: Vec<Vec<u8>>,
}

impl Users {
    pub(super) fn of_server(Server { mut link, .. }: Server) -> Result<Self, Failure> {
        let reply = link.expect("ACL LIST")?;
        let user = |line: &Reply| match line {
            Reply::Bulk(line) => User::parse(line),
            _ => None,
        };
        let users = match &reply {
            Reply::Array(lines) => lines.iter().map(user).collect(),
            _ => None,
        };
        Ok(Self(users.ok_or_else(|| link.unexpected("ACL LIST", &reply))?))
    }

    pub(super) fn of_file(path: &Path) -> Result<Self, Failure> {
        let wrong = |why: String| Failure::new(format!("{}: {why}", path.display()));
        let mut text = Vec::new();
        let read =
            std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut text));
        if read.map_err(|error| wrong(format!("cannot be read: {error}")))? as u64 > FILE_BYTES_MAX {
            return Err(wrong("it is too large for an ACL file".to_owned()));
        }
        let text = quorate_text::without_mark(&text).map_err(|why| wrong(why.to_owned()))?;
        let lines = (1..).zip(text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(b"#"));
        // The error does not quote the line, which may hold a password.
        let user = |(number, line)| {
            User::parse(line).ok_or_else(|| wrong(format!("line {number} does not begin with `user NAME`")))
        };
        lines.map(user).collect::<Result<_, _>>().map(Self)
    }

    /// The names of all users but a `default` that needs no password, which every cluster has.
    pub(super) fn configured(&self) -> Vec<String> {
        let is_open_default = |user: &User| user.name == b"default" && user.has("on") && user.has("nopass");
        let users = self.0.iter().filter(|user| !is_open_default(user));
        users.map(|user| user.name.escape_ascii().to_string()).collect()
    }

    /// Creates the users in the cluster. This must come last in an import, because it may revoke the import's own login.
    pub(super) fn create(
        mut self,
        cluster: &mut Cluster,
        nodes: &Nodes,
        existing: Option<Existing>,
        tally: &mut Tally,
        observer: &dyn Observer,
    ) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let own = text_of(&cluster.retry(|link| link.expect("ACL WHOAMI"))?);
        let present = cluster.retry(|link| link.expect("ACL USERS"))?;
        let has_login = nodes.common.credentials.login.is_some();
        self.0.sort_by_key(|user| user.name == own.as_bytes());
        for user in &self.0 {
            // Every cluster has a default user. It counts as configured only if the import had to log in.
            let is_default = user.name == b"default";
            let exists = (has_login || !is_default)
                && matches!(&present, Reply::Array(names) if names.contains(&Reply::Bulk(user.name.clone())));
            let name = user.name.escape_ascii();
            if exists && existing != Some(Existing::Replace) {
                observer.note(&format!("user {name} is there already, and is kept"));
                continue;
            }
            let refusal = if exists && is_default && user.has("nopass") && user.has("on") {
                Some("it would open the cluster to clients without a password".to_owned())
            } else {
                user.create(cluster)?
            };
            match refusal {
                None => tally.users += 1,
                Some(why) => {
                    observer.left_out(&format!("user {name}: {why}"));
                    tally.count(Outcome::LeftOut(Reason::Refused));
                }
            }
        }
        Ok(())
    }
}

impl User {
    fn parse(line: &[u8]) -> Option<Self> {
        let mut words = line
            .split(u8::is_ascii_whitespace)
            .filter(|word| !word.is_empty());
        words.next().filter(|word| *word == b"user")?;
        let name = words.next()?.to_vec();
        // Valkey lists `alldbs` for a user who may select any database, as all of Quorate's may.
        let rules = words.filter(|rule| *rule != b"alldbs").map(Vec::from).collect();
        Some(Self { name, rules })
    }

    fn has(&self, rule: &str) -> bool {
        self.rules
            .iter()
            .any(|own| own.eq_ignore_ascii_case(rule.as_bytes()))
    }

    /// Returns the error if the cluster refuses the rules.
    fn create(&self, cluster: &mut Cluster) -> Result<Option<String>, Failure> {
        let mut words: Vec<&[u8]> = vec![b"ACL", b"SETUSER", &self.name, b"reset"];
        words.extend(self.rules.iter().map(Vec::as_slice));
        let refusal = cluster.retry(|link| match link.ask(&words)? {
            Reply::Error(why) if LinkError::is_transient(&why) => Err(LinkError::Transient(why)),
            Reply::Error(why) => Ok(Some(why)),
            _ => Ok(None),
        })?;
        // An error quotes the rule that was refused, which may be a password or its hash.
        let secrets = self.rules.iter().filter(|rule| b"><#!".contains(&rule[0]));
        Ok(refusal.map(|why| {
            secrets.fold(why, |why, secret| {
                why.replace(&*String::from_utf8_lossy(secret), "…")
            })
        }))
    }
}
