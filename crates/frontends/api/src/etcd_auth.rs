//! etcd's calls for users and roles: who may make them, and the answers to those that only read.

use prost::Message;
use quorate_acl::{AuthChange, AuthError, DEFAULT, Denial, ROOT, Table, User};
use quorate_model_etcd::messages::etcd::{
    AuthRoleGetResponse, AuthRolesResponse, AuthUserListResponse, Permission, PermissionType,
};
use quorate_model_etcd::{Name, answer};

use crate::gate::Forbidden;
use crate::outcome::{Done, Fault, Outcome};

/// A call about the users and roles of a key space.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AuthCall {
    /// Lists the users. `AuthUserListResponse`.
    Users,
    /// Lists the roles. `AuthRolesResponse`.
    Roles,
    /// Lists the roles of a user. `AuthRolesResponse`.
    User(String),
    /// Lists the permissions of a role. `AuthRoleGetResponse`.
    Role(String),
    /// Changes them, and has no answer.
    Change(AuthChange),
}

impl AuthCall {
    /// The calls are for an administrator. As in etcd, any user may look at itself and at its own roles.
    pub(crate) fn authorize(&self, user: &User, key_space: &Name) -> Result<(), Forbidden> {
        let is_own = match self {
            Self::User(name) => user.name() == name.as_bytes(),
            Self::Role(name) => user.roles().any(|role| role == name),
            _ => false,
        };
        if user.administers(key_space) || is_own && user.etcd_key_space() == Some(key_space) {
            return Ok(());
        }
        Err(Forbidden {
            denial: Denial::Command,
            object: b"acl|setuser".to_vec(),
        })
    }

    /// Answers a call that changes nothing.
    ///
    /// # Errors
    /// If the key space has no such user or role.
    pub fn read(&self, table: &Table, key_space: &Name) -> Outcome {
        fn done(message: impl Message) -> Outcome {
            Ok(Done::Answer(answer(message)))
        }
        let refused = |error: AuthError| Fault::Refused.because(error.to_string());
        let roles = |names: Vec<&str>| AuthRolesResponse {
            header: None,
            roles: names.into_iter().map(str::to_owned).collect(),
        };
        match self {
            Self::Users => done(AuthUserListResponse {
                header: None,
                users: table
                    .users_of(key_space)
                    .filter(|user| user.name() != DEFAULT)
                    .map(|user| String::from_utf8_lossy(user.name()).into_owned())
                    .collect(),
            }),
            Self::Roles => done(roles(table.roles_of(key_space).collect())),
            Self::User(name) => done(roles(
                table.user_of(key_space, name).map_err(refused)?.roles().collect(),
            )),
            Self::Role(name) => {
                let mut perm = table.role(key_space, name).map_err(refused)?.to_vec();
                if name == ROOT {
                    perm = vec![Permission {
                        perm_type: PermissionType::READWRITE,
                        range_end: vec![0].into(),
                        ..Permission::default()
                    }];
                }
                done(AuthRoleGetResponse { header: None, perm })
            }
            Self::Change(_) => Ok(Done::Ok),
        }
    }
}
