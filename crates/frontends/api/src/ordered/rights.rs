//! Permissions for *ordered keys*: the key spaces `raw` and `txn` of TiKV's clients. ACL rules name Redis commands, so each
//! call is checked as `get`, `set` or `del` on its keys and its range.
//!
//! A call also has a *reach*: the key spaces for which the user needs a grant, and whether it destroys data in bulk. The
//! *safe point* is the timestamp before which old versions may be garbage collected.

use bytes::Bytes;
use quorate_acl::{CheckedCommand, Denial, Rights, Space, User};
use quorate_proto::ordered::{Change, KeyRange, OnePhase, OrderedRead, OrderedWrite};
use quorate_proto::{ControlCommand, ForwardBody, KeySpace, Op, Query, SafePointCommand};

use crate::gate::{self, Forbidden, Reach};

/// Checks a request with [`authorize_read`] or [`authorize_write`]. Any other read is treated as a request for timestamps, and
/// any other write as a change of the safe point.
///
/// # Errors
/// What the user's rules forbid.
pub fn authorize(user: &User, body: &ForwardBody) -> Result<(), Forbidden> {
    match body {
        ForwardBody::Read(Query::Ordered(read)) => authorize_read(user, read),
        ForwardBody::Write(Op::Ordered(write)) => authorize_write(user, write),
        ForwardBody::Read(_) => may_look_up(user),
        _ => may_change_safe_point(user),
    }
}

/// Whether a user may make a read.
///
/// # Errors
/// What its rules forbid.
pub fn authorize_read(user: &User, read: &OrderedRead) -> Result<(), Forbidden> {
    may(user, "get", read.keys(), read.range())
}

/// Whether a user may make a write. Resolving another client's transaction is a write too, since the caller decides its
/// outcome.
///
/// # Errors
/// What its rules forbid.
pub fn authorize_write(user: &User, write: &OrderedWrite) -> Result<(), Forbidden> {
    use OrderedWrite as Write;
    let on_key = |is_delete, key: &Bytes| may(user, if is_delete { "del" } else { "set" }, [key], None);
    let on_all = |command| may(user, command, write.keys(), write.range());
    match write {
        Write::RawWrite { changes, .. } if !changes.is_empty() => changes
            .iter()
            .try_for_each(|(key, value)| on_key(value.is_none(), key)),
        Write::RawCompareAndSwap { key, value, .. } => on_all("get").and(on_key(value.is_none(), key)),
        Write::RawDeleteRange { .. } | Write::DestroyRange { .. } => on_all("del"),
        // A client that meets one of these locks may write a rollback at the primary key.
        Write::Prewrite(prewrite) | Write::CommitInOnePhase(OnePhase { prewrite, .. }) => {
            on_key(false, &prewrite.primary)?;
            let mut mutations = prewrite.mutations.iter();
            mutations.try_for_each(|mutation| on_key(mutation.change == Change::Delete, &mutation.key))
        }
        Write::PessimisticLock(lock) => on_key(false, &lock.primary).and(on_all("get")).and(on_all("set")),
        Write::RawWrite { .. }
        | Write::Commit { .. }
        | Write::Rollback { .. }
        | Write::CheckStatus(_)
        | Write::Resolve { .. }
        | Write::ResolveKeys { .. }
        | Write::PessimisticRollback { .. }
        | Write::PessimisticRollbackRange { .. }
        | Write::Heartbeat { .. } => on_all("set"),
        Write::RaiseSafePoint { .. } | Write::Collect { .. } => may_change_safe_point(user),
    }
}

/// The reach of a request on ordered keys, timestamps or the safe point.
#[must_use]
pub fn reach(body: &ForwardBody) -> Reach {
    match body {
        ForwardBody::Read(Query::Ordered(read)) => reach_of_read(read),
        ForwardBody::Write(Op::Ordered(write)) => reach_of_write(write),
        ForwardBody::Write(Op::Control(command)) => match &**command {
            ControlCommand::SafePoint(command) => reach_of_safe_point(command),
            _ => ANY,
        },
        _ => ANY,
    }
}

/// The reach of what the clients of both key spaces need, such as timestamps and the list of stores.
pub(super) const ANY: Reach = Reach {
    spaces: &KeySpace::TIKV,
    destroys: false,
};

pub(super) fn reach_of_read(read: &OrderedRead) -> Reach {
    Reach::of(if read.is_raw() {
        KeySpace::Raw
    } else {
        KeySpace::Txn
    })
}

pub(super) fn reach_of_write(write: &OrderedWrite) -> Reach {
    Reach {
        destroys: matches!(
            write,
            OrderedWrite::RawDeleteRange { .. } | OrderedWrite::DestroyRange { .. }
        ),
        ..Reach::of(if write.is_raw() {
            KeySpace::Raw
        } else {
            KeySpace::Txn
        })
    }
}

pub(super) fn reach_of_safe_point(command: &SafePointCommand) -> Reach {
    Reach {
        destroys: matches!(command, SafePointCommand::Set { to: 1.. }),
        ..Reach::of(KeySpace::Txn)
    }
}

/// `FLUSHALL` is the closest of the commands in the category `@dangerous`.
pub(crate) fn may_destroy(user: &User) -> Result<(), Forbidden> {
    may(user, "flushall", [], None)
}

/// Readers and writers alike need regions (shards of ordered keys), timestamps and the safe point.
pub(super) fn may_look_up(user: &User) -> Result<(), Forbidden> {
    may(user, "set", [], None).or_else(|_| may(user, "get", [], None))
}

/// Raising the safe point removes old versions of all keys, so it needs `del` on the whole key space.
pub(super) fn may_change_safe_point(user: &User) -> Result<(), Forbidden> {
    may(user, "del", [], Some(&KeyRange::default()))
}

pub(super) fn may<'a>(
    user: &User,
    command: &str,
    keys: impl IntoIterator<Item = &'a Bytes>,
    range: Option<&KeyRange>,
) -> Result<(), Forbidden> {
    may_in(user, Space::Tikv, command, keys, range)
}

/// Whether a user may run a command on these keys and this range. Without keys and range, only the command is checked.
/// `KeyRange::default()` is the range of all keys.
pub(crate) fn may_in<'a>(
    user: &User,
    space: Space<'_>,
    command: &str,
    keys: impl IntoIterator<Item = &'a Bytes>,
    range: Option<&KeyRange>,
) -> Result<(), Forbidden> {
    let range = range.map(|range| (&range.start[..], &range.end[..]));
    may_on(user, space, command, keys.into_iter().map(|key| &key[..]), range)
}

/// The same for borrowed keys. An empty end of the range is open.
pub(crate) fn may_on<'a>(
    user: &User,
    space: Space<'_>,
    command: &str,
    keys: impl IntoIterator<Item = &'a [u8]>,
    range: Option<(&[u8], &[u8])>,
) -> Result<(), Forbidden> {
    let rights = Rights {
        read: command == "get",
        write: command != "get",
    };
    let keys = keys.into_iter().map(|key| (key, rights)).collect();
    let request = CheckedCommand {
        command,
        keys,
        space,
        ..CheckedCommand::default()
    };
    gate::authorize(user, &request)?;
    match range {
        Some((start, end)) if !user.may_use_range(&request, start, end, rights) => Err(Forbidden {
            denial: Denial::Key(0),
            object: start.to_vec(),
        }),
        _ => Ok(()),
    }
}
