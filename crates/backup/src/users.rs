//! Backs up and restores the ACL users.

use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use quorate_acl::{DEFAULT, Table, User};
use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_migrate::{Cause, Existing, Failure};

use crate::cluster::{Cluster, Settings, block_on, unexpected};
use crate::reading::{about, verify};

/// What to do about a user that may read all keys, but not the users.
pub const USERS_ADVICE: &str = "grant this user +acl|save, or give --no-users";

/// What a restore has done with the users of a backup.
pub struct Restored {
    /// The names of those that were created or replaced.
    pub names: Vec<String>,
    /// The names of those that the cluster had already, and that stay as they were.
    kept: Vec<String>,
    /// Whether `default` is now that of the backup, and takes no client without a password.
    has_locked: bool,
    /// The names of those that were restored, can log in, and have no grant for the backup's ordered keys.
    without_grants: Vec<String>,
}

impl Restored {
    /// The report, a sentence a line.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![match &self.names[..] {
            [] => "restored no user".to_owned(),
            names => format!("restored users: {}", names.join(" ")),
        }];
        if !self.kept.is_empty() {
            lines.push(format!("there already, and kept: {}", self.kept.join(" ")));
        }
        lines
    }

    /// Tells the operator, whose own login may just have ended, how to get in, and which users may need a grant.
    pub fn advise(&self, note: fn(&str)) {
        if !self.without_grants.is_empty() {
            note(&format!(
                "note: these users have no access to etcd's and TiKV's keys, which needed no grant up to 0.1.5: {}. If one \
                 uses such keys, list all that it needs: ACL SETUSER NAME keyspaces=redis,raw,txn,etcd",
                self.without_grants.join(" ")
            ));
        }
        if self.has_locked {
            note(
                "note: the user `default` is now that of the backup. Log in as in the cluster that was backed up, with \
                 --user and --password-file. If nobody can, restart one node with --reset-default-user and --requirepass-file",
            );
        }
    }
}

pub(super) async fn dump(cluster: &Cluster) -> Result<Bytes, Failure> {
    match cluster
        .ask(&Command::read("QUORATE").arg("USERS").arg("DUMP"))
        .await?
    {
        Reply::Bulk(dump) => Ok(dump.into()),
        other => Err(unexpected(&other)),
    }
}

/// Whether the dump is that of a cluster in which no user was ever set up.
pub(super) fn is_empty(dump: &[u8]) -> bool {
    Table::default()
        .decode_next(dump)
        .is_some_and(|table| set_up(&table).next().is_none())
}

/// All users but a `default` that is as in a new cluster.
fn set_up(table: &Table) -> impl Iterator<Item = &User> {
    let new = Table::default();
    table.users().filter(move |user| *user != &**new.default_user())
}

/// Fails if this login may not restore users.
pub(super) async fn check_permitted(cluster: &Cluster) -> Result<(), Failure> {
    // A node checks permissions before arguments, and without a dump the command does nothing.
    match cluster
        .ask(&Command::read("QUORATE").arg("USERS").arg("ADD"))
        .await
    {
        Err(failure) if failure.cause == Cause::Forbidden => Err(Failure::new(format!(
            "the backup's users cannot be restored: {}; grant this user +acl|setuser, or give --no-users; nothing was written",
            failure.message
        ))),
        _ => Ok(()),
    }
}

/// Restores the users atomically. Nothing can be sent afterwards, because that may have ended this program's login.
pub(super) async fn load(
    cluster: &Cluster,
    dump: &[u8],
    existing: Existing,
    has_ordered_keys: bool,
) -> Result<Restored, Failure> {
    let step = match existing {
        Existing::Keep => "ADD",
        Existing::Replace => "REPLACE",
    };
    // For the same reason it is not retried.
    let command = Command::plain("QUORATE").arg("USERS").arg(step).arg(dump);
    let names = match cluster.ask(&command).await? {
        Reply::Bulk(lines) => Vec::from_iter(String::from_utf8_lossy(&lines).lines().map(str::to_owned)),
        other => return Err(unexpected(&other)),
    };
    let table = Table::default().decode_next(dump).unwrap_or_default();
    let name_of = |user: &User| user.name().escape_ascii().to_string();
    Ok(Restored {
        kept: set_up(&table)
            .map(name_of)
            .filter(|name| !names.contains(name))
            .collect(),
        without_grants: (table.users())
            .filter(|user| has_ordered_keys && user.lacks_grants() && user.accepts_certificate())
            .map(name_of)
            .filter(|name| names.contains(name))
            .collect(),
        has_locked: names.iter().any(|name| name.as_bytes() == DEFAULT) && !table.default_user().is_open(),
        names,
    })
}

/// Restores the users of a backup, and no keys.
///
/// # Errors
/// If the backup is damaged or has no users, or the cluster refuses them.
pub fn restore_users(
    settings: &Settings,
    (input, path): (impl Read, &Path),
    existing: Existing,
) -> Result<Restored, Failure> {
    let report = verify(input, path)?;
    let dump = report.users.ok_or_else(|| about(path, "it has no users"))?;
    block_on(async {
        load(
            &Cluster::connect(settings).await?,
            &dump,
            existing,
            report.ordered.is_some(),
        )
        .await
    })
}
