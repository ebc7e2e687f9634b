//! The table of etcd's methods: their paths for gRPC and for the JSON gateway, their messages, and their handlers.

use bytes::Bytes;
use quorate_api::ordered::ReadFrom;
use quorate_model_etcd::Error;
use quorate_tikv::transport::{Reply, decode};
use quorate_tikv::{Ending, Pending};
use tonic::{Code, Status};

use crate::exchange::{Requests, Responses};
use crate::session::Session;
use crate::timer::{Timer, ending};
use crate::{cluster, errors, kv, leases, range, recipes, snapshot, users, watch};

pub(crate) struct Method {
    /// Its path for gRPC, without the package.
    pub(crate) name: &'static str,
    /// Its path in the gateway, after the version.
    json_path: &'static str,
    /// The names of its request and its response.
    pub(crate) messages: [&'static str; 2],
    pub(crate) kind: Kind,
    pub(crate) handler: Handler,
}

/// How a method counts in the metrics, and whether it needs a login.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It reads the keys that the first field of its request names.
    ReadsKeys,
    /// It changes them.
    WritesKeys,
    /// It reads or writes, by its operations.
    Txn,
    /// It reads keys or leases.
    Reads,
    /// It changes keys or leases.
    Writes,
    /// It is about neither.
    Other,
    /// It waits for another client, or goes through the whole key space.
    Long,
    /// A stream that lasts as long as its client wants. It is not counted.
    Endless,
    /// It needs no login.
    Anonymous,
}

type Unary = fn(&Session, Bytes) -> Pending<'_, Result<Reply, Status>>;
type Streaming = for<'a> fn(&'a Session, Requests, Responses<'a>) -> Pending<'a, Result<(), Status>>;

pub(crate) enum Handler {
    Unary(Unary),
    Stream(Streaming),
}

// A row is: gRPC path, gateway path (empty if there is none), request, response, kind, form and handler. A `unary`
// handler gets its request decoded, an `encoded` one gets the bytes, and a `stream` gets the call's streams.
macro_rules! methods {
    ($($name:literal, $json_path:literal, $request:ident, $response:ident, $kind:ident, $form:ident $handler:path;)*) => {
        &[$(Method {
            name: $name,
            json_path: $json_path,
            messages: [stringify!($request), stringify!($response)],
            kind: Kind::$kind,
            handler: methods!(@$form $handler),
        }),*]
    };
    (@unary $handler:path) => {
        Handler::Unary(|session, request| Box::pin(async move { Ok($handler(session, decode(request)?).await?.into()) }))
    };
    (@encoded $handler:path) => {
        Handler::Unary(|session, request| Box::pin(async move { Ok($handler(session, request).await?.into()) }))
    };
    (@stream $handler:path) => {
        Handler::Stream(|session, requests, responses| Box::pin($handler(session, requests, responses)))
    };
}

static METHODS: &[Method] = methods! {
    "KV/Range", "kv/range", RangeRequest, RangeResponse, ReadsKeys, unary range::unary;
    "KV/Txn", "kv/txn", TxnRequest, TxnResponse, Txn, encoded kv::encoded_txn;
    "KV/Put", "kv/put", PutRequest, PutResponse, WritesKeys, unary kv::put;
    "KV/DeleteRange", "kv/deleterange", DeleteRangeRequest, DeleteRangeResponse, WritesKeys, unary kv::delete;
    "KV/RangeStream", "", RangeRequest, RangeStreamResponse, Reads, stream range::stream;
    "KV/Compact", "kv/compaction", CompactionRequest, Done, Writes, unary kv::compact;
    "Watch/Watch", "watch", WatchRequest, WatchResponse, Endless, stream watch::serve;
    "Lease/LeaseGrant", "lease/grant", LeaseGrantRequest, LeaseGrantResponse, Writes, unary leases::grant;
    "Lease/LeaseRevoke", "lease/revoke", LeaseId, Done, Writes, unary leases::revoke;
    "Lease/LeaseKeepAlive", "lease/keepalive", LeaseId, LeaseGrantResponse, Endless, stream leases::keep_alive;
    "Lease/LeaseTimeToLive", "lease/timetolive", LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Reads, unary leases::time_to_live;
    "Lease/LeaseLeases", "lease/leases", Empty, LeaseLeasesResponse, Reads, unary leases::list;
    "Lock/Lock", "lock/lock", LockRequest, LockResponse, Long, unary recipes::lock;
    "Lock/Unlock", "lock/unlock", UnlockRequest, Done, WritesKeys, unary recipes::unlock;
    "Election/Campaign", "election/campaign", CampaignRequest, CampaignResponse, Long, unary recipes::campaign;
    "Election/Proclaim", "election/proclaim", ProclaimRequest, Done, Writes, unary recipes::proclaim;
    "Election/Leader", "election/leader", LeaderRequest, LeaderResponse, ReadsKeys, unary recipes::leader;
    "Election/Observe", "election/observe", LeaderRequest, LeaderResponse, Endless, stream recipes::observe;
    "Election/Resign", "election/resign", ResignRequest, Done, Writes, unary recipes::resign;
    "Cluster/MemberList", "cluster/member/list", Empty, MemberListResponse, Other, unary cluster::members;
    "Maintenance/Status", "maintenance/status", Empty, StatusResponse, Other, unary cluster::status;
    "Maintenance/Alarm", "maintenance/alarm", AlarmRequest, AlarmResponse, Other, unary cluster::alarm;
    "Maintenance/Defragment", "maintenance/defragment", Empty, Done, Other, unary cluster::defragment;
    "Maintenance/Snapshot", "maintenance/snapshot", Empty, SnapshotResponse, Long, stream snapshot::serve;
    "Maintenance/HashKV", "maintenance/hashkv", HashKVRequest, HashKVResponse, Long, unary cluster::hash_kv;
    "Maintenance/Hash", "maintenance/hash", Empty, HashResponse, Long, unary cluster::hash;
    "Maintenance/MoveLeader", "maintenance/transfer-leadership", MoveLeaderRequest, Done, Other, unary cluster::move_leader;
    "Auth/AuthEnable", "auth/enable", Empty, Done, Other, unary users::enable;
    "Auth/AuthDisable", "auth/disable", Empty, Done, Other, unary users::disable;
    "Auth/UserAdd", "auth/user/add", AuthUserAddRequest, Done, Other, unary users::add;
    "Auth/UserGet", "auth/user/get", AuthName, AuthRolesResponse, Other, unary users::get;
    "Auth/UserList", "auth/user/list", Empty, AuthUserListResponse, Other, unary users::list;
    "Auth/UserDelete", "auth/user/delete", AuthName, Done, Other, unary users::delete;
    "Auth/UserChangePassword", "auth/user/changepw", AuthUserChangePasswordRequest, Done, Other, unary users::change_password;
    "Auth/UserGrantRole", "auth/user/grant", AuthUserGrantRoleRequest, Done, Other, unary users::grant_role;
    "Auth/UserRevokeRole", "auth/user/revoke", AuthUserRevokeRoleRequest, Done, Other, unary users::revoke_role;
    "Auth/RoleAdd", "auth/role/add", AuthName, Done, Other, unary users::add_role;
    "Auth/RoleGet", "auth/role/get", AuthRole, AuthRoleGetResponse, Other, unary users::get_role;
    "Auth/RoleList", "auth/role/list", Empty, AuthRolesResponse, Other, unary users::list_roles;
    "Auth/RoleDelete", "auth/role/delete", AuthRole, Done, Other, unary users::delete_role;
    "Auth/RoleGrantPermission", "auth/role/grant", AuthRoleGrantPermissionRequest, Done, Other, unary users::grant_permission;
    "Auth/RoleRevokePermission", "auth/role/revoke", AuthRoleRevokePermissionRequest, Done, Other, unary users::revoke_permission;
    "Auth/AuthStatus", "auth/status", Empty, AuthStatusResponse, Anonymous, unary cluster::auth_status;
    "Auth/Authenticate", "auth/authenticate", AuthenticateRequest, AuthenticateResponse, Anonymous, unary cluster::authenticate;
    "Health/Check", "", Empty, HealthCheckResponse, Anonymous, unary cluster::health;
};

/// What to use instead of the methods that are not served, by how their paths begin for gRPC and in the gateway.
const ADVICE: &[(&str, &str, &str)] = &[
    (
        "Cluster/",
        "cluster/",
        "add a node with `quorate serve --join`, and remove one with `quorate ctl store`",
    ),
    (
        "Maintenance/Downgrade",
        "maintenance/downgrade",
        "keep an upgrade reversible with `--hold-upgrades`",
    ),
];

fn unimplemented(path: &str, advice: Option<&(&str, &str, &str)>) -> Status {
    let advice = advice.map_or(String::new(), |(_, _, advice)| format!("; {advice}"));
    Status::unimplemented(format!("Quorate does not serve {path:.128}{advice}"))
}

/// The method with this path for gRPC.
pub(crate) fn by_path(path: &str) -> Result<&'static Method, Status> {
    let packages = [
        "/etcdserverpb.",
        "/v3lockpb.",
        "/v3electionpb.",
        "/grpc.health.v1.",
    ];
    let name = packages
        .iter()
        .find_map(|package| path.strip_prefix(package))
        .unwrap_or_default();
    let method = METHODS.iter().find(|method| method.name == name);
    method.ok_or_else(|| unimplemented(path, ADVICE.iter().find(|(start, ..)| name.starts_with(start))))
}

/// The method with this path in the gateway.
pub(crate) fn by_json_path(path: &str) -> Result<&'static Method, Status> {
    let rest = path
        .strip_prefix("/v3/")
        .or(path.strip_prefix("/v3beta/"))
        .unwrap_or_default();
    // Some methods of leases have a second, older path.
    let rest = rest
        .strip_prefix("kv/")
        .filter(|rest| rest.starts_with("lease/"))
        .unwrap_or(rest);
    let method = METHODS
        .iter()
        .find(|method| !rest.is_empty() && method.json_path == rest);
    method.ok_or_else(
        || match ADVICE.iter().find(|(_, start, _)| rest.starts_with(start)) {
            None => Status::not_found("Not Found"),
            advice => unimplemented(path, advice),
        },
    )
}

impl Method {
    /// The session for a call with these headers, and the size limit of its requests.
    pub(crate) async fn admit(
        &self,
        connection: &Session,
        headers: &http::HeaderMap,
    ) -> Result<(Session, usize), Status> {
        // Enough for a name and a password.
        const WITHOUT_LOGIN_BYTES_MAX: usize = 1 << 10;
        // Enough for a range of the longest keys.
        const REFUSED_WATCH_BYTES_MAX: usize = 24 << 10;
        // As in etcd, a request that is a little too large is read, and gets an error that its client recognizes.
        const EXCESS_BYTES: usize = 512 << 10;
        if self.kind == Kind::Anonymous {
            let session = (connection.with_token(headers)).unwrap_or_else(|_| connection.anonymous(headers));
            session.check_leader().await?;
            return Ok((session, WITHOUT_LOGIN_BYTES_MAX));
        }
        let mut session = match async { connection.with_token(headers)?.logged_in().await }.await {
            // Clients log in again when a watch is refused, but not when its stream fails.
            Err(status) if self.name == "Watch/Watch" && errors::needs_login(&status) => {
                let session = Session {
                    failed_login: Some(status),
                    ..connection.anonymous(headers)
                };
                return Ok((session, REFUSED_WATCH_BYTES_MAX));
            }
            session => session?,
        };
        session.check_leader().await?;
        // A stream cannot be repeated if its key space turns out to have been deleted and created anew. So the key
        // space is looked up first.
        if matches!(self.handler, Handler::Stream(_))
            && !session.is_leaderless()
            && let Err(status) = Box::pin(session.find_tenant(ReadFrom::Follower)).await
            && !session.outlasts(&status)
        {
            return Err(status);
        }
        Ok((
            session,
            connection.server.options.request_bytes_max + EXCESS_BYTES,
        ))
    }

    /// Runs a streaming call, and counts it.
    pub(crate) async fn streamed<'a>(
        &self,
        session: &'a Session,
        handler: Streaming,
        requests: Requests,
        responses: Responses<'a>,
    ) -> Result<(), Status> {
        let timer = Timer::start(session, self, Bytes::new());
        timer.end(handler(session, requests, responses).await)
    }

    /// Runs a unary call, and counts it.
    pub(crate) async fn timed(
        &self,
        session: &Session,
        handler: Unary,
        request: Bytes,
    ) -> Result<Reply, Status> {
        let timer = Timer::start(session, self, request.clone());
        let replied = match handler(session, request.clone()).await {
            // The key space was deleted, perhaps long before this call, and another may have its name.
            Err(status) if errors::is(&status, Error::UnknownKeySpace) => {
                let mut session = session.clone();
                match Box::pin(session.find_tenant(ReadFrom::Follower)).await {
                    Ok(()) => handler(&session, request).await,
                    Err(status) => Err(status),
                }
            }
            replied => replied,
        };
        let replied = timer.end(replied.and_then(|reply| reply.held(&session.budget)));
        // etcd's locks and elections pass on the refusals of their inner calls without a code.
        let is_recipe = self.name.starts_with("Lock/") || self.name.starts_with("Election/");
        replied.map_err(|status| match ending(status.code()) {
            Ending::Refused if is_recipe && status.code() != Code::Unauthenticated => {
                Status::unknown(status.message())
            }
            _ => status,
        })
    }
}
