//! Reads the keys, events and leases of an external etcd (the *source* of an import or a comparison), through any of its
//! members. It never writes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use prost::Message;
use quorate_etcd_snapshot::{Auth, Role, User};
use quorate_model_etcd::messages::etcd::{
    AuthName, AuthRole, AuthRoleGetResponse, AuthRolesResponse, AuthStatusResponse, AuthUserListResponse,
    Empty, LeaseId, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest,
    RangeResponse, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_model_etcd::messages::inner::Lease;
use quorate_model_etcd::{Error, TTL_MIN};
use tokio::runtime::Runtime;
use tonic::{Code, Status};

use super::grpc::{Connection, Responses};
use super::{Sides, ZERO};
use crate::failure::Failure;
use crate::pace::Pace;

/// The size that a page should have. etcd limits a page only by its number of keys, so that number is adjusted by the size
/// of the last page.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS_MIN: i64 = 8;
/// The next values may be of any size, and etcd holds a whole page in memory. But it also counts all remaining keys for
/// each page. So the limit is the lower end of this range, and rises only if there would be more than `PAGES_MAX` pages.
const PAGE_KEYS_MAX: RangeInclusive<i64> = 64..=2_000;
const PAGES_MAX: i64 = 1_000;
const LEASES_AT_ONCE: usize = 64;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Why work on the source has stopped.
pub(super) enum Stop {
    /// Another connection may do better.
    Broken(String),
    /// The revision that was needed is compacted.
    Compacted,
    Failed(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<Status> for Stop {
    fn from(status: Status) -> Self {
        let text = status.message().to_owned();
        match status.code() {
            _ if text == Error::Compacted.to_string() => Self::Compacted,
            // A change of etcd's users ends the token.
            _ if text.ends_with("auth store is old") => Self::Broken(text),
            Code::PermissionDenied
            | Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::NotFound
            | Code::Unimplemented
            | Code::DataLoss => Failure::new(format!("the source refuses: {text}")).into(),
            _ => Self::Broken(text),
        }
    }
}

pub(super) struct Source<'a> {
    sides: &'a Sides<'a>,
    runtime: Runtime,
    connection: Connection,
    /// The index of the member that it leads to.
    member: usize,
    pub(super) cluster_id: u64,
    /// Since when all connections have broken without any progress.
    failing_since: Option<Instant>,
    page_keys: i64,
    /// Whether a response of the watch has been too large. etcd's work for fragments is quadratic in their events.
    needs_fragments: bool,
    pace: Pace,
}

/// Repeats some work on new connections until it is done.
pub(super) fn retry<T>(
    source: &mut Source<'_>,
    mut work: impl FnMut(&mut Source<'_>) -> Result<T, Stop>,
) -> Result<T, Failure> {
    loop {
        match work(source) {
            Ok(done) => return Ok(done),
            Err(Stop::Broken(why)) => source.reconnect(why)?,
            Err(Stop::Compacted) => {
                return Err(Failure::new(
                    "etcd has compacted the revision that was being read; try again",
                ));
            }
            Err(Stop::Failed(failure)) => return Err(failure),
        }
    }
}

/// A linearizable read that only shows the revision. It needs no right beyond the prefix.
async fn read_header(sides: &Sides<'_>, connection: &Connection) -> Result<ResponseHeader, Status> {
    let request = RangeRequest {
        key: sides.prefixes.first().clone().max(ZERO),
        count_only: true,
        ..RangeRequest::default()
    };
    let response: RangeResponse = connection.call("KV/Range", &request).await?;
    Ok(response.header.unwrap_or_default())
}

/// Connects to a member, and returns its cluster's id too.
async fn open(sides: &Sides<'_>, member: usize) -> Result<(Connection, u64), Status> {
    let connection = Connection::open(&sides.members[member]).await?;
    let header = read_header(sides, &connection).await?;
    Ok((connection, header.cluster_id))
}

impl<'a> Source<'a> {
    /// Tries each member once, so that a wrong address or certificate is reported at once.
    pub(super) fn connect(sides: &'a Sides<'a>) -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::new(format!("cannot watch sockets: {error}")))?;
        let mut causes = Vec::new();
        for (member, endpoint) in sides.members.iter().enumerate() {
            match runtime.block_on(open(sides, member)) {
                Ok((connection, cluster_id)) => {
                    let pace = Pace::new(sides.rate);
                    return Ok(Self {
                        sides,
                        runtime,
                        connection,
                        member,
                        cluster_id,
                        failing_since: None,
                        page_keys: PAGE_KEYS_MIN,
                        needs_fragments: false,
                        pace,
                    });
                }
                Err(status) => causes.push(format!("etcd at {}: {}", endpoint.addr, status.message())),
            }
        }
        Err(Failure::new(format!(
            "{}. Check the address, and whether it needs --etcd-cacert, --etcd-cert or --etcd-user",
            causes.join("; ")
        )))
    }

    /// Replaces a connection that has broken for this reason, until the time for retries has passed without progress.
    pub(super) fn reconnect(&mut self, mut why: String) -> Result<(), Failure> {
        let sides = self.sides;
        let since = *self.failing_since.get_or_insert_with(|| {
            sides
                .observer
                .note(&format!("the source does not answer; trying again: {why}"));
            Instant::now()
        });
        // The last page may have been too large.
        self.page_keys = PAGE_KEYS_MIN;
        while since.elapsed() < sides.nodes.retry_for {
            std::thread::sleep(RETRY_PAUSE);
            self.member = (self.member + 1) % sides.members.len();
            match self.runtime.block_on(open(sides, self.member)) {
                Ok((_, id)) if id != self.cluster_id => {
                    return Err(Failure::new(format!(
                        "{} belongs to another etcd cluster now",
                        sides.members[self.member].addr
                    )));
                }
                Ok((connection, _)) => {
                    self.connection = connection;
                    return Ok(());
                }
                Err(status) => why = status.message().to_owned(),
            }
        }
        Err(Failure::new(format!(
            "gave up on the source after {} s: {why}",
            sides.nodes.retry_for.as_secs()
        )))
    }

    /// The caller has achieved something that a broken connection cannot undo.
    pub(super) fn note_progress(&mut self) {
        self.failing_since = None;
    }

    pub(super) fn revision(&self) -> Result<i64, Stop> {
        Ok(self
            .runtime
            .block_on(read_header(self.sides, &self.connection))?
            .revision)
    }

    /// Some keys from one on; see [`Prefixes::page`](super::Prefixes::page).
    pub(super) fn page(&mut self, key: &Bytes, revision: i64) -> Result<RangeResponse, Stop> {
        let sides = self.sides;
        sides.prefixes.page(key, revision, |range| self.first_page(range))
    }

    fn first_page(&mut self, range: RangeRequest) -> Result<RangeResponse, Stop> {
        let most = self
            .sides
            .rate
            .map_or(i64::MAX, |rate| i64::from(rate.get().div_ceil(10)));
        let request = RangeRequest {
            limit: self.page_keys.min(most),
            ..range
        };
        let page: RangeResponse = self
            .runtime
            .block_on(self.connection.call("KV/Range", &request))?;
        if page.more && page.kvs.is_empty() || page.kvs.iter().any(|pair| pair.key < request.key) {
            return Err(Failure::new("the source answers with other keys than were asked for").into());
        }
        let fitting = (PAGE_BYTES * page.kvs.len() / page.encoded_len().max(1)) as i64;
        let most = (page.count / PAGES_MAX).clamp(*PAGE_KEYS_MAX.start(), *PAGE_KEYS_MAX.end());
        self.page_keys = fitting.min(4 * self.page_keys).clamp(PAGE_KEYS_MIN, most);
        self.pace.wait(page.kvs.len());
        Ok(page)
    }

    /// Watches all keys.
    pub(super) fn watch(&self, start_revision: i64) -> Result<Responses, Stop> {
        let create = WatchCreateRequest {
            key: ZERO,
            range_end: ZERO,
            start_revision,
            fragment: self.needs_fragments,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest {
            create_request: Some(create),
            ..WatchRequest::default()
        };
        Ok(self
            .runtime
            .block_on(self.connection.stream("Watch/Watch", &request))?)
    }

    /// The next response of a watch, which must be behind the source's revision.
    pub(super) fn events(&mut self, watch: &mut Responses) -> Result<WatchResponse, Stop> {
        let is_too_large =
            |status: &Status| matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted);
        let response = self.runtime.block_on(watch.next());
        self.needs_fragments |= response.as_ref().is_err_and(is_too_large);
        match response? {
            WatchResponse {
                compact_revision: 1..,
                ..
            } => Err(Stop::Compacted),
            WatchResponse {
                canceled: true,
                cancel_reason,
                ..
            } => Err(Stop::Broken(format!("the watch is cancelled: {cancel_reason}"))),
            response => Ok(response),
        }
    }

    /// Whether this login may read all keys, and so watch them.
    pub(super) fn may_read_all(&self) -> Result<bool, Stop> {
        let request = RangeRequest {
            key: ZERO,
            range_end: ZERO,
            count_only: true,
            ..RangeRequest::default()
        };
        Ok(self
            .if_permitted::<RangeResponse>("KV/Range", &request)?
            .is_some())
    }

    /// `None` also if the user or role has just been deleted, or if the server has no users at all.
    fn if_permitted<M: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<Option<M>, Stop> {
        match self.runtime.block_on(self.connection.call(method, request)) {
            Err(status)
                if matches!(
                    status.code(),
                    Code::PermissionDenied | Code::FailedPrecondition | Code::Unimplemented
                ) =>
            {
                Ok(None)
            }
            response => Ok(Some(response?)),
        }
    }

    /// The users and roles. A login without the role `root` sees only its own.
    pub(super) fn auth(&self) -> Result<Auth, Stop> {
        let listed = self.if_permitted::<AuthUserListResponse>("Auth/UserList", &Empty {})?;
        let mut auth = Auth {
            is_enabled: self
                .if_permitted::<AuthStatusResponse>("Auth/AuthStatus", &Empty {})?
                .is_some_and(|status| status.enabled),
            ..Auth::default()
        };
        let login = self.sides.members[self.member].credentials.login.iter();
        let own = login.map(|login| String::from_utf8_lossy(&login.user).into_owned());
        if listed.is_none() && self.sides.takes_users == Some(true) {
            self.sides
                .observer
                .note("without the role root, only this login's own user and roles can be read");
        }
        for name in listed.map_or_else(|| own.collect(), |listed| listed.users) {
            let found =
                self.if_permitted::<AuthRolesResponse>("Auth/UserGet", &AuthName { name: name.clone() })?;
            auth.users.extend(found.map(|found| User {
                name,
                roles: found.roles,
                has_password: true,
            }));
        }
        let listed = self.if_permitted::<AuthRolesResponse>("Auth/RoleList", &Empty {})?;
        let granted = auth.users.iter().flat_map(|user| user.roles.clone());
        for name in listed.map_or_else(|| granted.collect(), |listed| listed.roles) {
            let found =
                self.if_permitted::<AuthRoleGetResponse>("Auth/RoleGet", &AuthRole { role: name.clone() })?;
            auth.roles.extend(found.map(|found| Role {
                name,
                permissions: found.perm,
            }));
        }
        Ok(auth)
    }

    /// The leases, each with the TTL that it was granted: all of them, or with a prefix those of `of_prefix` that still exist.
    pub(super) fn leases(&self, of_prefix: &BTreeSet<i64>) -> Result<Vec<Lease>, Stop> {
        let read = async |LeaseId { id }| {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let told: LeaseTimeToLiveResponse =
                self.connection.call("Lease/LeaseTimeToLive", &request).await?;
            Ok::<_, Status>((told.granted_ttl > 0).then(|| Lease {
                id,
                ttl: told.granted_ttl.max(TTL_MIN),
                ..Lease::default()
            }))
        };
        self.runtime.block_on(async {
            // A member lists the leases that it has applied, so it must catch up first.
            read_header(self.sides, &self.connection).await?;
            let listed = match self.sides.prefixes.is_all() {
                true => {
                    (self
                        .connection
                        .call::<LeaseLeasesResponse>("Lease/LeaseLeases", &Empty {})
                        .await?)
                        .leases
                }
                false => of_prefix.iter().map(|id| LeaseId { id: *id }).collect(),
            };
            let reads = stream::iter(listed).map(read).buffer_unordered(LEASES_AT_ONCE);
            Ok(reads
                .try_collect::<Vec<_>>()
                .await?
                .into_iter()
                .flatten()
                .collect())
        })
    }
}
