//! Brings an etcd's users and roles into a key space of the cluster.
//!
//! The users are bound to that key space, and have no passwords. etcd keeps only bcrypt hashes, which Quorate cannot check a
//! login against, and a running etcd does not even hand those out.

use bytes::Bytes;
use quorate_acl::{AuthChange, ROOT, Table};
use quorate_etcd_snapshot::Auth;
use quorate_model_etcd::messages::etcd::Permission;
use quorate_model_etcd::{Keys, Name};
use serde::Serialize;

use super::target::Target;
use crate::failure::Failure;

/// What becomes of an etcd's users and roles. `--json` shows these fields.
#[derive(Clone, Default, Debug, Serialize)]
pub struct Logins {
    /// The roles that are brought.
    pub roles: Vec<String>,
    /// The users that are brought.
    pub users: Vec<String>,
    /// Those of them that have, or may have, a password in etcd.
    pub need_passwords: Vec<String>,
    /// The users and roles that the key space has already. They stay as they are.
    pub kept: Vec<String>,
    /// What cannot be brought, and why.
    pub left_out: Vec<String>,
}

/// The part of a permission that is under a prefix.
fn within(permission: &Permission, prefix: &[u8]) -> Option<Permission> {
    let [start, end] = Keys::with_prefix(prefix).map(Bytes::from);
    let range_end = match (
        Keys::of(&permission.key, &permission.range_end),
        Keys::of(&start, &end),
    ) {
        (Keys::One(key), _) => return key.starts_with(prefix).then(|| permission.clone()),
        (Keys::From(_), _) => end,
        (_, Keys::From(_)) => permission.range_end.clone(),
        _ => end.min(permission.range_end.clone()),
    };
    let key = start.max(permission.key.clone());
    Keys::of(&key, &range_end).contains(&key).then_some(Permission {
        perm_type: permission.perm_type,
        key,
        range_end,
    })
}

/// Makes the changes together, or none of them.
fn change(table: &mut Table, name: &Name, calls: Vec<AuthChange>) -> Result<(), String> {
    let mut changed = table.clone();
    for call in calls {
        let change = call
            .within(name)
            .and_then(|change| changed.changed(&change, 1, 0));
        changed = change.map_err(|error| error.reason().trim_start_matches("quorate: ").to_owned())?;
    }
    *table = changed;
    Ok(())
}

/// The users and roles that the key space `name` is to get, in a cluster that has those of `existing`.
///
/// With a prefix, these are the roles that reach under it, cut down to that part, and their users. The role `root` is about the
/// whole etcd, so it does not count then.
pub(super) fn plan(auth: &Auth, prefix: &[u8], name: &Name, existing: &Table) -> (Table, Logins) {
    let (mut table, mut logins) = (Table::default(), Logins::default());
    for role in auth
        .roles
        .iter()
        .filter(|role| prefix.is_empty() || role.name != ROOT)
    {
        let permissions = role.permissions.iter().filter_map(|it| within(it, prefix));
        let mut calls = vec![AuthChange::AddRole(role.name.clone())];
        calls.extend(permissions.map(|it| AuthChange::GrantPermission(role.name.clone(), it)));
        if calls.len() == 1 && !prefix.is_empty() {
            continue;
        }
        match change(&mut table, name, calls) {
            Err(why) => logins.left_out.push(format!("role {:?}: {why}", role.name)),
            Ok(())
                if existing
                    .role(name, &role.name)
                    .is_ok_and(|has| table.role(name, &role.name) != Ok(has)) =>
            {
                logins.kept.push(format!("role {}", role.name));
            }
            Ok(()) => logins.roles.push(role.name.clone()),
        }
    }
    for user in &auth.users {
        let is_brought =
            |role: &&String| table.role(name, role).is_ok() || *role == ROOT && prefix.is_empty();
        let roles = Vec::from_iter(user.roles.iter().filter(is_brought).cloned());
        if roles.is_empty() && !prefix.is_empty() {
            continue;
        }
        // A repeated import finds its own users, and reports them as the first one did.
        let known = existing.user_of(name, &user.name).ok();
        if known.is_some_and(|known| {
            known.passwords() != Some(0) || !roles.iter().all(|role| known.roles().any(|has| has == role))
        }) {
            logins.kept.push(format!("user {}", user.name));
            continue;
        } else if known.is_none() && existing.get(user.name.as_bytes()).is_some() {
            let why = "the cluster has a user of that name outside this key space";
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
        logins
            .need_passwords
            .extend(user.has_password.then(|| user.name.clone()));
    }
    (table, logins)
}

/// Adds the users and roles to the cluster, in one change.
pub(super) fn bring(auth: &Auth, prefix: &[u8], target: &mut Target) -> Result<Logins, Failure> {
    if auth.users.is_empty() && auth.roles.is_empty() {
        return Ok(Logins::default());
    }
    let advised = |failure: Failure| Failure {
        message: format!(
            "etcd's users and roles cannot be added: {}; --no-users leaves them out",
            failure.message
        ),
        ..failure
    };
    let existing = target.users().map_err(advised)?;
    let (table, logins) = plan(auth, prefix, &target.name, &existing);
    target.add_users(&table).map_err(advised)?;
    Ok(logins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_is_cut_down_to_the_prefix() {
        let permission = |[key, range_end]: [&'static str; 2]| Permission {
            perm_type: 1,
            key: key.into(),
            range_end: range_end.into(),
        };
        for (granted, prefix, kept) in [
            (["/a/x", ""], "/a/", Some(["/a/x", ""])),
            (["/b/x", ""], "/a/", None),
            (["\0", "\0"], "/a/", Some(["/a/", "/a0"])),
            (["/", "/a/m"], "/a/", Some(["/a/", "/a/m"])),
            (["/a/m", "/z"], "/a/", Some(["/a/m", "/a0"])),
            (["/a0", "\0"], "/a/", None),
            (["/", "/a/"], "/a/", None),
            (["", "\0"], "", Some(["\0", "\0"])),
            (["/a", "/b"], "", Some(["/a", "/b"])),
        ] {
            assert_eq!(
                within(&permission(granted), prefix.as_bytes()),
                kept.map(permission),
                "{granted:?}"
            );
        }
    }
}
