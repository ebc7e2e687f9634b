//! Calls on etcd's key spaces, and the permissions that they need. A cluster can have several such key spaces, each with a
//! name and each like an etcd of its own.
//!
//! A call is allowed by the user's roles or by its ACL rules. Those name Redis commands, so each call is checked as `get`,
//! `set` or `del`.
//!
//! Codes such as U1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_acl::{Rights, Space, User};
use quorate_model_etcd::messages::etcd::{CompactionRequest, Empty, TxnRequest};
use quorate_model_etcd::messages::inner::{Create, Quota, SetRetention, State};
use quorate_model_etcd::{Error, Keys, Name, Operation, Read, Write, decode_answer};
use quorate_proto::ordered::KeyRange;
use quorate_proto::{Answer, BackupStep, Feature, ForwardBody, KeySpace, Manage, Query, Retention};
use quorate_request::Address;
use quorate_storage::StoreId;
use quorate_store::{ReadFrom, Refusal, ShardRoute, Target};

use crate::arguments::Invalid;
pub use crate::etcd_auth::AuthCall;
use crate::field::{Field, Row};
use crate::gate::Forbidden;
use crate::ordered::{may_in, may_on};
use crate::outcome::{Expected, Failed, Fault};
use crate::request::Prepared;

/// The quota of a key space that is created without one. It keeps a tenant that never compacts from filling the disks of all.
pub const QUOTA_BYTES_DEFAULT: u64 = 8 << 30;

/// The refusal of a request that [needs a newer cluster version](crate::Request::cluster_version).
pub const TOO_EARLY: &str = "this works only once all nodes run this release and the upgrade is finished";

const ALL_KEYS: Keys<'static> = Keys::From(b"");

/// The key space that a call is for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Destination {
    /// Its name. The caller's user must be bound to it.
    pub name: Name,
    /// With an id, the call is refused by a later key space of the same name.
    pub id: Option<u64>,
}

/// An operator's request about a key space. [`describe`] reads its answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admin {
    /// Reads its state at the nearest replica, which needs no leader.
    Show,
    /// Creates it, with a quota of so many bytes or 0 for none.
    Create(u64),
    /// Changes its quota.
    SetQuota(u64),
    /// Gives it a retention of its own, or with `None` that of the cluster.
    SetRetention(Option<Retention>),
    /// Forgets its history before this revision.
    Compact(i64),
    /// Deletes it. The [eviction](quorate_acl::Table::eviction) of its users must come first.
    Delete,
}

impl Admin {
    /// A change needs the same rights as a restore, which can replace any key space.
    pub(crate) fn authorize(self, user: &User) -> Result<(), Forbidden> {
        match self {
            Self::Show => may_in(user, Space::Redis, "quorate|map", [], None),
            _ => may_in(
                user,
                Space::Redis,
                "quorate|restore",
                [],
                Some(&KeyRange::default()),
            ),
        }
    }

    /// The cluster version from which the request may be made.
    #[must_use]
    pub fn cluster_version(self) -> u16 {
        match self {
            Self::SetRetention(_) => Feature::EtcdAdministration.since(),
            _ => 0,
        }
    }

    /// The request for the store.
    #[must_use]
    pub fn body(self, name: &Name) -> ForwardBody {
        let write = match self {
            Self::Show => return Read::State(Empty {}).body(name.address()),
            Self::Create(quota_bytes) => Write::Create(Create {
                quota_bytes,
                ..Create::default()
            }),
            Self::SetQuota(bytes) => Write::SetQuota(Quota {
                bytes,
                ..Quota::default()
            }),
            Self::SetRetention(retention) => Write::SetRetention(SetRetention {
                retention: retention.map(Into::into),
            }),
            Self::Compact(revision) => Write::Compact(CompactionRequest {
                revision,
                physical: false,
            }),
            Self::Delete => Write::Delete(Empty {}),
        };
        write.body(name.address())
    }
}

/// Parses the retention of a key space. `default` stands for that of the cluster.
///
/// # Errors
/// The forms that there are.
pub fn parse_retention(text: &str) -> Result<Option<Retention>, &'static str> {
    (!text.eq_ignore_ascii_case("default"))
        .then(|| text.parse())
        .transpose()
}

/// The state of a key space, from the answer to an [`Admin`] request. `None` if there is no such key space.
///
/// # Errors
/// Why the request was refused.
pub fn describe(answer: Answer) -> Result<Option<Row>, Failed> {
    let state: State = match decode_answer(answer) {
        Ok(state) => state,
        Err(Error::UnknownKeySpace) => return Ok(None),
        Err(error @ Error::BeingDeleted) => {
            return Err(Fault::Unavailable.because(format!("BUSY {}", error.reason())));
        }
        Err(error) => return Err(Fault::Refused.because(format!("ERR {}", error.reason()))),
    };
    Ok(Some(state_row(&state)))
}

/// What operators see of a key space.
#[must_use]
pub fn state_row(state: &State) -> Row {
    let conditions = [
        (state.is_deleted, "deleting"),
        (state.import.is_some(), "importing"),
        (state.is_restoring, "restoring"),
        (state.is_full(), "full"),
    ];
    let condition = conditions
        .into_iter()
        .find_map(|(holds, name)| holds.then_some(name));
    vec![
        ("state", Field::Text(condition.unwrap_or("serving").into())),
        ("revision", Field::Number(state.revision.try_into().ok())),
        ("compacted", Field::Number(state.compacted.try_into().ok())),
        ("bytes", Field::Number(Some(state.used_bytes()))),
        (
            "quota-bytes",
            Field::Number(Some(state.quota_bytes).filter(|bytes| *bytes > 0)),
        ),
        ("leases", Field::Number(Some(state.leases))),
        (
            "retention",
            Field::Text(state.effective_retention().to_string().into()),
        ),
    ]
}

/// A typed request about etcd's keys. The store's answer is passed on unchanged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    /// Only checks that the caller may read these keys, each given as a key and a range end.
    MayRead(Vec<(Bytes, Bytes)>),
    /// The same for writing them.
    MayWrite(Vec<(Bytes, Bytes)>),
    /// Reads, at the replicas that may answer.
    Read(Read, ReadFrom),
    /// Writes.
    Write(Write),
    /// Opens, reads or closes a view of all keys and leases at one revision.
    View(BackupStep),
    /// Reads the open view with this number. The answer is Nil if that is lost.
    InView(i64, Read),
    /// Makes this store the leader of the key space's shard.
    MoveLeader(StoreId),
    /// Reads or changes the key space's users and roles.
    Auth(AuthCall),
}

impl Call {
    /// Whether a node that cannot confirm its ACL users may check this call against those that it last knew (U1). That
    /// holds for reads of the local replica, which etcd too serves without a majority. It also holds for lease renewals:
    /// the key space's shard may still have its majority, and would let the leases expire.
    #[must_use]
    pub fn accepts_stale_users(&self) -> bool {
        matches!(
            self,
            Self::MayRead(_)
                | Self::MayWrite(_)
                | Self::Read(_, ReadFrom::Stale)
                | Self::Read(Read::KeepAlive(_), _)
                | Self::Write(Write::Renew(_))
        )
    }

    pub(crate) fn authorize(&self, user: &User, name: &Name) -> Result<(), Forbidden> {
        let may_run = |command| may(user, name, command, None);
        // Facts that name no key, such as the revision, are open to readers and writers alike.
        let may_look_up = || may_run("set").or_else(|_| may_run("get"));
        let may_delete_all = || may(user, name, "del", Some(ALL_KEYS));
        let may_read_all = || may(user, name, "get", Some(ALL_KEYS));
        match self {
            Self::MayRead(ranges) => {
                ranges
                    .iter()
                    .try_for_each(|(key, end)| may_use(user, name, "get", key, end))?;
                // The list may be empty, as for the list of members. The user must then still have some access.
                may_look_up()
            }
            Self::MayWrite(ranges) => {
                (ranges.iter()).try_for_each(|(key, end)| may_use(user, name, "set", key, end))
            }
            Self::Read(Read::Txn(txn), _) | Self::Write(Write::Txn(txn)) => authorize_txn(user, name, txn),
            Self::Read(Read::Range(query), _) => (query.request.iter())
                .try_for_each(|range| may_use(user, name, "get", &range.key, &range.range_end)),
            Self::Read(Read::Events(query), _) => may_use(user, name, "get", &query.key, &query.range_end),
            // Which keys a lease has is not known yet, so listing them needs the right to read all. The front end avoids
            // that: it lists them under the node's own login, and then checks the client with `MayRead`.
            Self::Read(Read::Lease(call) | Read::KeepAlive(call), _) if call.lists_keys => may_read_all(),
            Self::Read(Read::Usage(_), _) | Self::View(_) => may_read_all(),
            Self::InView(_, read) => Self::Read(read.clone(), ReadFrom::Leader).authorize(user, name),
            Self::Auth(call) => call.authorize(user, name),
            Self::Read(Read::State(_) | Read::Lease(_) | Read::Leases(_), _) => may_look_up(),
            Self::Read(Read::KeepAlive(_), _) | Self::Write(Write::Grant(_) | Write::Renew(_)) => {
                may_run("set")
            }
            // Revoking a lease deletes its keys. A limited revocation names them, and fails if the lease has any other.
            Self::Write(Write::Revoke(revoke)) if revoke.is_limited => {
                may_run("del")?;
                (revoke.keys.iter()).try_for_each(|key| may(user, name, "del", Some(Keys::One(key))))
            }
            Self::Write(Write::Revoke(_) | Write::Compact(_) | Write::Sweep(_) | Write::Expire(_))
            | Self::MoveLeader(_) => may_delete_all(),
            Self::Write(
                Write::Clear(_)
                | Write::Load(_)
                | Write::Open(_)
                | Write::Import(_)
                | Write::Create(_)
                | Write::Delete(_)
                | Write::Purge(_)
                | Write::Recover(_)
                | Write::SetQuota(_)
                | Write::SetRetention(_)
                | Write::Retain(_),
            ) => Admin::Delete.authorize(user),
        }
    }

    /// The request for the store. `None` if the store is not involved.
    pub(crate) fn prepare(
        &self,
        to: &Destination,
        routes: &[ShardRoute],
    ) -> Result<Option<Prepared>, Invalid> {
        let address = || Address::from_key(KeySpace::Etcd, to.name.address());
        Ok(Some(Prepared::on_keys(match *self {
            Self::MayRead(_) | Self::MayWrite(_) | Self::Auth(_) => return Ok(None),
            Self::Read(ref read, _) => read.body_with_id(to.name.address(), to.id),
            Self::Write(ref write) => write.body_with_id(to.name.address(), to.id),
            Self::View(step) => ForwardBody::Read(Query::RawBackup {
                start: address(),
                step,
            }),
            Self::InView(view, ref read) => read.body_in_view(to.name.address(), to.id, view),
            Self::MoveLeader(to) => {
                let route = routes.iter().find(|route| *route.span.start() == address());
                let route = route.filter(|route| route.stores.contains(&to));
                return Ok(Some(Prepared {
                    target: Target::Shard(route.ok_or(Invalid("etcdserver: bad leader transferee"))?.shard),
                    body: ForwardBody::Manage(Manage::Transfer { to }),
                    expected: Expected::Change,
                }));
            }
        })))
    }
}

/// Whether a user may put any key of a key space.
#[must_use]
pub fn may_write_all(user: &User, name: &Name) -> bool {
    may(user, name, "set", Some(ALL_KEYS)).is_ok()
}

/// Both branches are checked, whichever will run.
fn authorize_txn(user: &User, name: &Name, txn: &TxnRequest) -> Result<(), Forbidden> {
    (txn.compare.iter())
        .try_for_each(|compare| may_use(user, name, "get", &compare.key, &compare.range_end))?;
    for op in txn.success.iter().chain(&txn.failure) {
        let none = &Bytes::new();
        let (command, key, end, reads_too) = match op.operation() {
            Ok(Operation::Range(range)) => ("get", &range.key, &range.range_end, false),
            Ok(Operation::Put(put)) => ("set", &put.key, none, put.prev_kv),
            Ok(Operation::Delete(delete)) => ("del", &delete.key, &delete.range_end, delete.prev_kv),
            Ok(Operation::Txn(nested)) => {
                authorize_txn(user, name, nested)?;
                continue;
            }
            // An empty operation has no key to check, and the model refuses it.
            Err(_) => continue,
        };
        may_use(user, name, command, key, end)?;
        if reads_too {
            may_use(user, name, "get", key, end)?;
        }
    }
    Ok(())
}

fn may_use(user: &User, name: &Name, command: &str, key: &Bytes, range_end: &Bytes) -> Result<(), Forbidden> {
    may(user, name, command, Some(Keys::of(key, range_end)))
}

/// Whether a user may run a command on all these keys; with `None`, on any key.
fn may(user: &User, name: &Name, command: &str, keys: Option<Keys<'_>>) -> Result<(), Forbidden> {
    let needed = Rights {
        read: command == "get",
        write: command != "get",
    };
    if user.has_role_for(name, keys, needed) {
        return Ok(());
    }
    let (key, range) = match keys {
        None => (None, None),
        Some(Keys::One(key)) => (Some(key), None),
        Some(Keys::From(start)) => (None, Some((start, &[][..]))),
        Some(Keys::Between(start, end)) => (None, Some((start, end))),
    };
    may_on(user, Space::Etcd(name), command, key, range)
}

/// Whether a write has failed because a disk is full, for which etcd's clients know an error of its own.
#[must_use]
pub fn is_disk_full(failed: &Failed) -> bool {
    failed.refusal == Some(Refusal::DiskFull)
}
