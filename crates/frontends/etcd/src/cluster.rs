//! What etcd's clients ask at their start and for health: members, status, alarms, hashes, versions and logins. Also
//! moving the leader.

use std::time::Duration;

use quorate_acl::{DEFAULT, Digest};
use quorate_api::etcd::{Call, Destination};
use quorate_api::ordered::ReadFrom;
use quorate_model_etcd::Read;
use quorate_model_etcd::messages::etcd::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, AuthStatusResponse,
    AuthenticateRequest, AuthenticateResponse, Done, Empty, HashKVRequest, HashKVResponse, HashResponse,
    HealthCheckResponse, Member, MemberListResponse, MoveLeaderRequest, StatusResponse,
};
use quorate_model_etcd::messages::inner::State;
use quorate_storage::StoreId;
use tonic::{Code, Status};

use crate::node::Login;
use crate::range;
use crate::session::{Session, revision_of, wall_ms};
use crate::tokens::TOKEN_MS;

/// The version of etcd whose API is served. Clients choose their calls by it, and some parse it as three plain numbers.
pub(crate) const VERSION: &str = "3.7.0";

/// How often, and at what interval, a node looks whether it has learned of a moved leader.
const LEADER_POLLS: usize = 100;
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The state as the local replica has it, so that a node without a leader can still say how it is.
pub(crate) async fn state(session: &Session) -> Result<State, Status> {
    session
        .read_serializable(Read::State(Empty {}), ReadFrom::Stale, |state: &State| {
            state.revision
        })
        .await
}

pub(crate) async fn members(session: &Session, _: Empty) -> Result<MemberListResponse, Status> {
    // Without keys, this only checks that the client has some access to its key space.
    session.call(Call::MayRead(Vec::new())).await?;
    let scheme = if session.is_encrypted { "https" } else { "http" };
    let member = |(id, address)| {
        let urls = vec![format!("{scheme}://{address}")];
        Member {
            id,
            name: format!("store-{id}"),
            // Clients expect one, and take only the host from it.
            peer_urls: urls.clone(),
            client_urls: urls,
        }
    };
    let members = session.server.node.members().into_iter().map(member).collect();
    Ok(MemberListResponse {
        header: session.header(0),
        members,
    })
}

pub(crate) async fn status(session: &Session, _: Empty) -> Result<StatusResponse, Status> {
    let (state, facts) = (state(session).await?, session.facts());
    let member_id = session.server.options.member_id;
    let errors = [
        (facts.leader == 0).then(|| "etcdserver: no leader".to_owned()),
        (facts.is_disk_full || state.is_full()).then(|| format!("memberID:{member_id} alarm:NOSPACE")),
    ];
    // etcd's is never 0, and etcdctl divides by it.
    let db_size = state.used_bytes().max(1).cast_signed();
    Ok(StatusResponse {
        header: session.header(state.revision),
        version: VERSION.into(),
        db_size,
        leader: facts.leader,
        raft_index: facts.commit,
        raft_term: facts.term,
        raft_applied_index: facts.applied,
        errors: errors.into_iter().flatten().collect(),
        db_size_in_use: db_size,
        db_size_quota: state.quota_bytes.try_into().unwrap_or(i64::MAX),
        storage_version: VERSION.into(),
        downgrade_info: Some(Empty {}),
    })
}

/// The only alarm is that of a full disk or key space. It ends by itself, so there is nothing to disarm.
pub(crate) async fn alarm(session: &Session, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    if request.action == AlarmAction::ACTIVATE {
        return Err(Status::unimplemented(
            "Quorate raises an alarm only by itself, while a disk or a key space is full",
        ));
    }
    let state = state(session).await?;
    let (header, is_full) = (
        session.header(state.revision),
        state.is_full() || session.facts().is_disk_full,
    );
    let is_listed = request.action == AlarmAction::GET && request.alarm != AlarmType::CORRUPT;
    let alarm = AlarmMember {
        member_id: session.server.options.member_id,
        alarm: AlarmType::NOSPACE,
    };
    let alarms = Vec::from_iter((is_listed && is_full).then_some(alarm));
    Ok(AlarmResponse { header, alarms })
}

/// Does nothing, because the engine reclaims space by itself. Maintenance scripts can stay as they are.
pub(crate) async fn defragment(session: &Session, _: Empty) -> Result<Done, Status> {
    Ok(Done {
        header: session.header(state(session).await?.revision),
    })
}

pub(crate) async fn hash_kv(session: &Session, request: HashKVRequest) -> Result<HashKVResponse, Status> {
    let (hash, header) = range::hash(session, request.revision).await?;
    let state: State = session.read_linearizable(Read::State(Empty {})).await?;
    Ok(HashKVResponse {
        hash,
        compact_revision: state.compacted,
        hash_revision: if request.revision > 0 {
            request.revision
        } else {
            revision_of(&header)
        },
        header,
    })
}

pub(crate) async fn hash(session: &Session, _: Empty) -> Result<HashResponse, Status> {
    let (hash, header) = range::hash(session, 0).await?;
    Ok(HashResponse { header, hash })
}

/// Any node takes this call, not only the leader.
pub(crate) async fn move_leader(session: &Session, request: MoveLeaderRequest) -> Result<Done, Status> {
    session
        .administer(Call::MoveLeader(StoreId(request.target_id)))
        .await?;
    // A client that asks this node for its status next expects the new leader.
    for _ in 0..LEADER_POLLS {
        if session.facts().leader == request.target_id {
            break;
        }
        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
    }
    Ok(Done {
        header: session.header(0),
    })
}

/// Authentication is off for a client that is served without a login.
#[allow(clippy::unused_async, reason = "all methods have one form")]
pub(crate) async fn auth_status(session: &Session, _: Empty) -> Result<AuthStatusResponse, Status> {
    let is_anonymous = session
        .user()
        .is_ok_and(|user| user.name() == DEFAULT && user.is_open());
    Ok(AuthStatusResponse {
        header: session.header(0),
        enabled: !is_anonymous,
    })
}

pub(crate) async fn authenticate(
    session: &Session,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    if !session.has_users() {
        return Err(Status::failed_precondition(
            "etcdserver: authentication is not enabled",
        ));
    }
    let (mut session, password) = (session.clone(), Digest::of(request.password.as_bytes()));
    session.caller.login = Login::Password(request.name.clone().into(), password);
    let failed =
        || Status::invalid_argument("etcdserver: authentication failed, invalid user ID or password");
    let own = Destination {
        name: session.key_space().unwrap_or_default(),
        id: None,
    };
    match session.call_on(own, Call::MayRead(Vec::new())).await {
        Err(status) if status.code() == Code::Unauthenticated => return Err(failed()),
        // A refusal by the user's rules shows that the password is right.
        Err(status) if status.code() != Code::PermissionDenied => return Err(status),
        _ => {}
    }
    let users = session.server.node.users();
    let user = users.get(request.name.as_bytes()).ok_or_else(failed)?;
    Ok(AuthenticateResponse {
        header: session.header(0),
        token: user.token(password, wall_ms() + TOKEN_MS),
    })
}

/// gRPC's standard health check. It asks about this node alone, because an outage must not get the survivors restarted.
#[allow(clippy::unused_async, reason = "all methods have one form")]
pub(crate) async fn health(session: &Session, _: Empty) -> Result<HealthCheckResponse, Status> {
    const SERVING: i32 = 1;
    const NOT_SERVING: i32 = 2;
    Ok(HealthCheckResponse {
        status: if *session.is_closing.borrow() {
            NOT_SERVING
        } else {
            SERVING
        },
    })
}
