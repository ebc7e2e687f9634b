//! Brings an etcd's users and roles into a key space of the cluster.
//!
//! The users are bound to that key space, and have no passwords. etcd keeps only bcrypt hashes, which Quorate cannot check a
//! login against, and a running etcd does not even hand those out.

use quorate_acl::{AuthChange, ROOT, Table};
use quorate_etcd_snapshot::Auth;
use quorate_model_etcd::Name;
use serde::Serialize;

use super::Sides;
use super::prefixes::Prefixes;
use super::target::{self, Target};
use crate::cluster::Cluster;
use crate::failure::Failure;

/// What becomes of an etcd's users and roles. `--json` shows these fields.
#[derive(Clone, Default, Debug, Serialize)]
pub struct Logins {
    /// The roles that are brought.
    pub roles: Vec<String>,
    /// The users that are brought. One that the key space has already only gains the roles.
    pub users: Vec<String>,
    /// The imported users that have, or may have, a password in etcd.
    pub need_passwords: Vec<String>,
    /// The imported users that already exist in the key space, and are disabled there.
    pub disabled: Vec<String>,
    /// The roles that the key space has already, with other permissions. They stay as they are.
    pub kept: Vec<String>,
    /// The users that also have rights outside the prefixes, each with the first key of one such permission.
    pub reach_further: Vec<String>,
    /// What cannot be brought, and why.
    pub left_out: Vec<String>,
}

/// Makes the changes together, or none of them.
fn change(table: &mut Table, name: &Name, calls: Vec<AuthChange>) -> Result<(), String> {
    let mut changed = table.clone();
    for call in calls {
        let change = call
            .within(name, changed.default_user())
            .and_then(|change| changed.changed(&change, 1, 0));
        changed = change.map_err(|error| error.reason().trim_start_matches("quorate: ").to_owned())?;
    }
    *table = changed;
    Ok(())
}

/// The users and roles that the key space `name` is to get, in a cluster that has those of `existing`.
///
/// With prefixes, these are the roles that reach under them, cut down to that part, and their users. The role `root` is about the
/// whole etcd, so it does not count then.
fn plan(auth: &Auth, prefixes: &Prefixes, name: &Name, existing: &Table) -> (Table, Logins) {
    let (mut table, mut logins) = (Table::default(), Logins::default());
    for role in auth
        .roles
        .iter()
        .filter(|role| prefixes.is_all() || role.name != ROOT)
    {
        let permissions = role.permissions.iter().flat_map(|it| prefixes.parts(it));
        let mut calls = vec![AuthChange::AddRole(role.name.clone())];
        calls.extend(permissions.map(|it| AuthChange::GrantPermission(role.name.clone(), it)));
        if calls.len() == 1 && !prefixes.is_all() {
            continue;
        }
        match change(&mut table, name, calls) {
            Err(why) => logins.left_out.push(format!("role {:?}: {why}", role.name)),
            Ok(())
                if existing
                    .role(name, &role.name)
                    .is_ok_and(|has| table.role(name, &role.name) != Ok(has)) =>
            {
                logins.kept.push(role.name.clone());
            }
            Ok(()) => logins.roles.push(role.name.clone()),
        }
    }
    for user in &auth.users {
        let is_brought =
            |role: &&String| table.role(name, role).is_ok() || *role == ROOT && prefixes.is_all();
        let roles = Vec::from_iter(user.roles.iter().filter(is_brought).cloned());
        if roles.is_empty() && !prefixes.is_all() {
            continue;
        }
        let own = auth.roles.iter().filter(|role| user.roles.contains(&role.name));
        let mut permissions = own
            .flat_map(|role| &role.permissions)
            .filter(|_| !prefixes.is_all());
        if let Some(cut) = permissions.find(|it| prefixes.parts(it).next().as_ref() != Some(it)) {
            logins
                .reach_further
                .push(format!("{} (from {})", user.name, cut.key.escape_ascii()));
        }
        let known = existing.user_of(name, &user.name).ok();
        if known.is_none() && existing.get(user.name.as_bytes()).is_some() {
            let rules = String::from_iter(roles.iter().map(|role| format!(" role={role}")));
            let why = format!(
                "the cluster has that name outside this key space; give its client a second login: ACL SETUSER NAME on etcd={name}{rules}"
            );
            logins.left_out.push(format!("user {:?}: {why}", user.name));
            continue;
        }
        let mut calls = vec![AuthChange::AddUser(user.name.clone(), None)];
        calls.extend(
            roles
                .into_iter()
                .map(|role| AuthChange::GrantRole(user.name.clone(), role)),
        );
        if let Err(why) = change(&mut table, name, calls) {
            logins.left_out.push(format!("user {:?}: {why}", user.name));
            continue;
        }
        logins.users.push(user.name.clone());
        if user.has_password && known.is_none_or(|known| known.passwords() == Some(0)) {
            logins.need_passwords.push(user.name.clone());
        }
        if known.is_some_and(|known| !known.accepts_certificate()) {
            logins.disabled.push(user.name.clone());
        }
    }
    (table, logins)
}

impl Sides<'_> {
    /// Whether these users and roles are to be brought.
    fn wants(&self, auth: &Auth) -> bool {
        if self.takes_users.is_none() && (auth.is_enabled || !auth.users.is_empty()) {
            self.observer.note(
                "the etcd has users, which are not copied without --users; whoever has the key space here can use all its keys",
            );
        }
        self.takes_users == Some(true)
    }

    /// What an import would do with the users and roles, if they are wanted. It needs no cluster, but asks one that answers.
    pub(super) fn plan_users(&self, auth: &Auth) -> Option<Logins> {
        if !self.wants(auth) {
            return None;
        }
        let existing = Cluster::connect(&self.nodes).and_then(|mut cluster| target::users(&mut cluster));
        let existing = existing.unwrap_or_else(|failure| {
            let cause = failure.message;
            self.observer.note(&format!(
                "names of users that the cluster has already are not checked: {cause}"
            ));
            Table::default()
        });
        Some(plan(auth, &self.prefixes, &self.name, &existing).1)
    }

    /// Adds the users and roles to the cluster in one change, if they are wanted.
    pub(super) fn bring_users(&self, auth: &Auth, target: &mut Target) -> Result<Option<Logins>, Failure> {
        if !self.wants(auth) {
            return Ok(None);
        } else if auth.users.is_empty() && auth.roles.is_empty() {
            return Ok(Some(Logins::default()));
        }
        let advised = |failure: Failure| Failure {
            message: format!(
                "etcd's users and roles cannot be added: {}; --no-users leaves them out",
                failure.message
            ),
            ..failure
        };
        let existing = target::users(&mut target.cluster).map_err(advised)?;
        let (table, logins) = plan(auth, &self.prefixes, &self.name, &existing);
        target::add_users(&mut target.cluster, &table).map_err(advised)?;
        for user in table
            .users_of(&self.name)
            .filter(|user| existing.get(user.name()).is_some())
        {
            target::grant_roles(&mut target.cluster, user).map_err(advised)?;
        }
        // The report comes only after the cutover, which is too late to prepare for this.
        for what in &logins.left_out {
            self.observer.note(&format!("will leave out {what}"));
        }
        Ok(Some(logins))
    }
}
