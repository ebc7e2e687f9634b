//! etcd's calls for users and roles. A worker checks who may make them, and answers them from the cluster's table of users.

use prost::Message;
use quorate_acl::{AuthChange, AuthError, Digest, is_valid_permission};
use quorate_api::etcd::{AuthCall, Call};
use quorate_model_etcd::messages::etcd::{
    AuthName, AuthRole, AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest,
    AuthRolesResponse, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGrantRoleRequest,
    AuthUserListResponse, AuthUserRevokeRoleRequest, Done, Empty, Permission, ResponseHeader,
};
use tonic::Status;

use crate::cluster;
use crate::session::{Session, decode};

/// A key space that cannot be read just now makes no call fail, since the users are not stored in it.
async fn header(session: &Session) -> Option<ResponseHeader> {
    let state = cluster::state(&session.as_node()).await;
    session.header(state.map_or(0, |state| state.revision))
}

async fn change(session: &Session, change: AuthChange) -> Result<Done, Status> {
    session.administer(Call::Auth(AuthCall::Change(change))).await?;
    Ok(Done {
        header: header(session).await,
    })
}

async fn read<M: Message + Default>(session: &Session, call: AuthCall) -> Result<M, Status> {
    decode(session.administer(Call::Auth(call)).await?)
}

/// An empty password is none, so that nobody can log in with it.
fn password(text: &str, hashed: &str) -> Result<Option<Digest>, Status> {
    if !hashed.is_empty() {
        return Err(Status::invalid_argument(
            "quorate: a bcrypt hash cannot be used; send the password itself",
        ));
    }
    Ok((!text.is_empty()).then(|| Digest::of(text.as_bytes())))
}

pub(crate) async fn enable(session: &Session, _: Empty) -> Result<Done, Status> {
    change(session, AuthChange::Enable(true)).await
}

pub(crate) async fn disable(session: &Session, _: Empty) -> Result<Done, Status> {
    change(session, AuthChange::Enable(false)).await
}

pub(crate) async fn add(session: &Session, request: AuthUserAddRequest) -> Result<Done, Status> {
    if request.name.is_empty() {
        return Err(Status::invalid_argument("etcdserver: user name is empty"));
    }
    let password = match request.options.is_some_and(|options| options.no_password) {
        true => None,
        false => password(&request.password, &request.hashed_password)?,
    };
    change(session, AuthChange::AddUser(request.name, password)).await
}

pub(crate) async fn change_password(
    session: &Session,
    request: AuthUserChangePasswordRequest,
) -> Result<Done, Status> {
    let password = password(&request.password, &request.hashed_password)?;
    change(session, AuthChange::SetPassword(request.name, password)).await
}

pub(crate) async fn delete(session: &Session, request: AuthName) -> Result<Done, Status> {
    change(session, AuthChange::DeleteUser(request.name)).await
}

pub(crate) async fn grant_role(session: &Session, request: AuthUserGrantRoleRequest) -> Result<Done, Status> {
    change(session, AuthChange::GrantRole(request.user, request.role)).await
}

pub(crate) async fn revoke_role(
    session: &Session,
    request: AuthUserRevokeRoleRequest,
) -> Result<Done, Status> {
    change(session, AuthChange::RevokeRole(request.name, request.role)).await
}

pub(crate) async fn add_role(session: &Session, request: AuthName) -> Result<Done, Status> {
    if request.name.is_empty() {
        return Err(Status::invalid_argument("etcdserver: role name is empty"));
    }
    change(session, AuthChange::AddRole(request.name)).await
}

pub(crate) async fn delete_role(session: &Session, request: AuthRole) -> Result<Done, Status> {
    change(session, AuthChange::DeleteRole(request.role)).await
}

pub(crate) async fn grant_permission(
    session: &Session,
    request: AuthRoleGrantPermissionRequest,
) -> Result<Done, Status> {
    let permission =
        (request.perm).ok_or_else(|| Status::invalid_argument("etcdserver: permission not given"))?;
    if !is_valid_permission(&permission) {
        return Err(Status::invalid_argument(AuthError::Invalid.to_string()));
    }
    change(session, AuthChange::GrantPermission(request.name, permission)).await
}

pub(crate) async fn revoke_permission(
    session: &Session,
    request: AuthRoleRevokePermissionRequest,
) -> Result<Done, Status> {
    let permission = Permission {
        key: request.key,
        range_end: request.range_end,
        ..Permission::default()
    };
    change(session, AuthChange::RevokePermission(request.role, permission)).await
}

pub(crate) async fn list(session: &Session, _: Empty) -> Result<AuthUserListResponse, Status> {
    let response = read(session, AuthCall::Users).await?;
    Ok(AuthUserListResponse {
        header: header(session).await,
        ..response
    })
}

pub(crate) async fn get(session: &Session, request: AuthName) -> Result<AuthRolesResponse, Status> {
    let response = read(session, AuthCall::User(request.name)).await?;
    Ok(AuthRolesResponse {
        header: header(session).await,
        ..response
    })
}

pub(crate) async fn list_roles(session: &Session, _: Empty) -> Result<AuthRolesResponse, Status> {
    let response = read(session, AuthCall::Roles).await?;
    Ok(AuthRolesResponse {
        header: header(session).await,
        ..response
    })
}

pub(crate) async fn get_role(session: &Session, request: AuthRole) -> Result<AuthRoleGetResponse, Status> {
    let response = read(session, AuthCall::Role(request.role)).await?;
    Ok(AuthRoleGetResponse {
        header: header(session).await,
        ..response
    })
}
