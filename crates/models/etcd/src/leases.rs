//! Leases: keys that are deleted together once their holder stops renewing them.
//!
//! Time is measured by the monotonic clock of the shard's leader, whose readings come with the calls. A renewal is usually
//! known only to that leader. So a new leader does not count the time before its own start, and a change of leader never
//! makes a lease expire early. To keep frequent changes from prolonging a long lease for ever, the leader records how
//! much of the TTL is used (a *checkpoint*). The next renewal must then erase that through the log.

use quorate_model_common::Txn;
use quorate_storage::engine::{EngineError, View};

use crate::error::{Error, Stop};
use crate::messages::inner::{Expire, LeaderTime, Lease, LeaseCall, LeaseStatus, LeasesPage, Revoke, State};
use crate::range::{Room, page_bytes};
use crate::rows::Rows;
use crate::writer::{DELETES_PER_STEP, Writer, successor};

/// The shortest TTL in seconds, as in etcd. A holder needs time to find a new leader.
pub const TTL_MIN: i64 = 2;
/// A lease lasts this much longer than its TTL, because its holder counts that from the answer to a grant or a renewal. The
/// front end makes up for an answer that takes longer.
pub const GRACE_MS: u64 = 250;
pub(crate) const TTL_MAX: i64 = 9_000_000_000;

/// One log entry begins no further revocation after it has deleted this many keys.
const EXPIRED_KEYS_MAX: u64 = 4_096;
/// About the size of a lease in a page.
const LEASE_BYTES: usize = 128;

/// The TTL that a lease gets if its client asks for this one.
///
/// # Errors
/// If it is too large.
pub fn granted_ttl(wanted: i64) -> Result<i64, Error> {
    (wanted <= TTL_MAX)
        .then_some(wanted.max(TTL_MIN))
        .ok_or(Error::TtlTooLarge)
}

impl Lease {
    /// How much of the TTL is left, by its `used_ms`.
    #[must_use]
    pub fn left_ms(&self) -> u64 {
        (self.ttl.cast_unsigned() * 1000).saturating_sub(self.used_ms)
    }

    /// The lease as of `now`. `renewed_us` is the time of the last renewal that this leader has seen, or 0.
    fn aged(self, now: Option<&LeaderTime>, renewed_us: u64) -> Self {
        let Some(now) = now else { return self };
        let ms_since = |then_us: u64| now.now_us.saturating_sub(then_us) / 1000;
        let recorded = self.at.as_ref().filter(|at| at.start_us == now.start_us);
        let by_row = self.used_ms + ms_since(recorded.map_or(now.start_us, |at| at.now_us));
        Self {
            used_ms: if renewed_us > 0 {
                by_row.min(ms_since(renewed_us))
            } else {
                by_row
            },
            at: Some(now.clone()),
            ..self
        }
    }

    fn status(&self, state: &State) -> LeaseStatus {
        LeaseStatus {
            revision: state.revision,
            ttl: self.ttl,
            left_ms: self.left_ms().cast_signed(),
            ..LeaseStatus::default()
        }
    }
}

/// Stores a lease with its whole TTL ahead.
fn begin(txn: &mut Txn<'_>, rows: &Rows, call: &LeaseCall, ttl: i64) -> Lease {
    let lease = Lease {
        id: call.id,
        ttl,
        used_ms: 0,
        at: call.now.clone(),
    };
    rows.put_lease(txn, &lease);
    lease
}

/// The status of an unknown lease, which has the TTL 0.
fn unknown(state: &State) -> LeaseStatus {
    Lease::default().status(state)
}

pub(crate) fn grant(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    call: &LeaseCall,
) -> Result<LeaseStatus, Stop> {
    let ttl = granted_ttl(call.ttl)?;
    if call.id == 0 {
        return Err(Error::LeaseNotFound.into());
    } else if rows.lease(txn, call.id)?.is_some() {
        return Err(Error::LeaseExists.into());
    } else if state.is_full() {
        return Err(Error::NoSpace.into());
    }
    state.leases += 1;
    Ok(begin(txn, rows, call, ttl).status(state))
}

pub(crate) fn renew(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &State,
    call: &LeaseCall,
) -> Result<LeaseStatus, Stop> {
    Ok(match rows.lease(txn, call.id)? {
        Some(lease) => begin(txn, rows, call, lease.ttl).status(state),
        None => unknown(state),
    })
}

pub(crate) fn status(
    view: &dyn View,
    rows: &Rows,
    state: &State,
    call: &LeaseCall,
) -> Result<LeaseStatus, Stop> {
    let Some(lease) = rows.lease(view, call.id)? else {
        return Ok(unknown(state));
    };
    let has_checkpoint = lease.used_ms > 0;
    let mut status = lease.aged(call.now.as_ref(), call.renewed_us).status(state);
    status.has_checkpoint = has_checkpoint;
    if call.lists_keys {
        let mut room = Room::of_read();
        for key in rows.attached(view, call.id) {
            let key = key?;
            room.take(key.len() + size_of::<u32>())?;
            status.keys.push(key);
        }
    }
    Ok(status)
}

pub(crate) fn page(view: &dyn View, rows: &Rows, state: &State, from_id: u64) -> Result<LeasesPage, Stop> {
    let (leases, has_more) = some_leases(view, rows, from_id)?;
    Ok(LeasesPage {
        leases,
        has_more,
        state: Some(state.clone()),
    })
}

/// The leases of a page, and whether more follow.
pub(crate) fn some_leases(
    view: &dyn View,
    rows: &Rows,
    from_id: u64,
) -> Result<(Vec<Lease>, bool), EngineError> {
    let mut all = rows.leases(view, from_id);
    let leases = all
        .by_ref()
        .take(page_bytes() / LEASE_BYTES)
        .collect::<Result<_, _>>()?;
    Ok((leases, all.next().transpose()?.is_some()))
}

pub(crate) fn revoke(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    revoke: &Revoke,
) -> Result<State, Stop> {
    rows.lease(txn, revoke.id)?.ok_or(Error::LeaseNotFound)?;
    if revoke.is_limited {
        for key in rows.attached(txn, revoke.id) {
            revoke.keys.binary_search(&key?).map_err(|_| Error::OtherKeys)?;
        }
    }
    remove(txn, rows, state, revoke.id)?;
    Ok(State {
        revision: state.revision,
        ..State::default()
    })
}

/// Removes a lease, and deletes its keys in one revision.
fn remove(txn: &mut Txn<'_>, rows: &Rows, state: &mut State, id: i64) -> Result<(), EngineError> {
    let (start, mut from) = (txn.mark(), Some(Vec::new()));
    rows.delete_lease(txn, id);
    state.leases = state.leases.saturating_sub(1);
    let mut writer = Writer::new(txn, rows, state);
    while let Some(first) = from {
        let keys = rows.attached_from(writer.txn, id, &first).take(DELETES_PER_STEP);
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        from = keys.get(DELETES_PER_STEP - 1).map(|last| successor(last));
        for key in keys {
            let head = rows.head(writer.txn, &key)?.filter(|head| head.lease == id);
            let malformed = || quorate_model_common::layout::malformed("etcd lease with a key of another");
            writer.delete(&key, head.ok_or_else(malformed)?);
        }
    }
    txn.waive(start);
    Ok(())
}

/// Answers each lease that it has looked at. It may leave out the last ones.
pub(crate) fn expire(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    expire: &Expire,
) -> Result<LeasesPage, Stop> {
    let (mut page, events_before) = (LeasesPage::default(), state.new_events);
    for renewed in &expire.leases {
        let lease = rows.lease(txn, renewed.id)?;
        let gone = Lease {
            id: renewed.id,
            ..Lease::default()
        };
        page.leases.push(
            match lease.map(|lease| lease.aged(expire.now.as_ref(), renewed.at_us)) {
                None => gone,
                Some(lease) if lease.left_ms() == 0 => remove(txn, rows, state, lease.id).map(|()| gone)?,
                Some(lease) => {
                    rows.put_lease(txn, &lease);
                    lease
                }
            },
        );
        if state.new_events - events_before >= EXPIRED_KEYS_MAX {
            break;
        }
    }
    Ok(page)
}
