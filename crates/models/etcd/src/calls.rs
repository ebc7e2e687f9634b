//! The model's requests and answers. To the store, a request is an [`OpaqueCall`] that is routed by the name of its key
//! space. An answer is a byte, 0 or the number of an [`Error`], followed by a message.
//!
//! A request may also name the id of its key space, and is then refused by any other that has or gets the same name.

use bytes::{Buf, Bytes};
use prost::Message;
use quorate_proto::{Answer, Feature, ForwardBody, KeySpace, Op, OpaqueCall, Query};
use quorate_request::Address;
use quorate_storage::engine::EngineError;

use crate::error::{Error, Stop};
use crate::messages::etcd::{CompactionRequest, Empty, TxnRequest};
use crate::messages::inner::{
    BackupPage, Create, EventsQuery, Expire, ImportStep, LeaseCall, LeasesQuery, Quota, RangeQuery,
    Recoveries, RestoreStep, Retain, Revoke, SetRetention, UsageQuery,
};
use crate::txn::Operation;

/// Added to the kind of a transaction that names a range, so that admission control learns its cost separately.
const WITH_RANGES: u8 = 128;
/// Added to the kind of a call whose data begins with the id of its key space.
const WITH_ID: u8 = 64;

macro_rules! calls {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident($message:ty) = $kind:literal $(by $mark:ident)?,)* }) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub enum $name {
            $($(#[$variant_doc])* $variant($message),)*
        }

        impl $name {
            /// `None` if the call is not of this type.
            #[must_use]
            pub fn decode(call: &OpaqueCall) -> Option<Self> {
                Self::decode_parts(call.kind, call.data.clone())
            }

            /// The inverse of [`Self::encode`].
            #[must_use]
            pub fn decode_parts(kind: u8, mut data: Bytes) -> Option<Self> {
                if kind & WITH_ID != 0 {
                    data.try_get_u64().ok()?;
                }
                match kind & !(WITH_RANGES | WITH_ID) {
                    $($kind => <$message>::decode(data).ok().map(Self::$variant),)*
                    _ => None,
                }
            }

            /// The kind and the data of its call, for the key space with this id, or for any.
            #[must_use]
            pub fn encode(&self, id: Option<u64>) -> (u8, Bytes) {
                match self {
                    $(Self::$variant(message) => encode($kind, id, message),)*
                }
            }

            /// The request for whichever key space has this name.
            #[must_use]
            pub fn body(&self, name: &[u8]) -> ForwardBody {
                self.body_with_id(name, None)
            }

            /// Whether calls of this kind are marked `leader` in the table.
            fn is_for_leader(kind: u8) -> bool {
                match kind {
                    $($kind => stringify!($($mark)?) == "leader",)*
                    _ => false,
                }
            }
        }
    };
}

calls! {
    /// A call that goes through the log. Each names the message of its answer.
    Write {
        /// Also a single put or delete. `TxnResponse`.
        Txn(TxnRequest) = 1,
        /// `State`.
        Compact(CompactionRequest) = 2 by leader,
        /// Removes some rows of compacted revisions. `State`, whose `new_events` are those before the step.
        Sweep(Empty) = 3,
        /// `LeaseStatus`.
        Grant(LeaseCall) = 4 by leader,
        /// Renews a lease that has a checkpoint. `LeaseStatus`.
        Renew(LeaseCall) = 5 by leader,
        /// `State`.
        Revoke(Revoke) = 6 by leader,
        /// `LeasesPage`.
        Expire(Expire) = 7 by leader,
        /// Begins a restore, and deletes some of the old rows. `State`.
        Clear(RestoreStep) = 8 by leader,
        /// Adds a page of the backup. `Empty`.
        Load(BackupPage) = 9,
        /// Ends the restore. `State`.
        Open(RestoreStep) = 10 by leader,
        /// Makes an empty key space. Its leader first gives it a shard. `State`.
        Create(Create) = 11 by leader,
        /// Deletes the key space, and some of its rows. `State`.
        Delete(Empty) = 12 by leader,
        /// Removes further rows if the key space is deleted. `State`.
        Purge(Empty) = 13,
        /// `State`.
        SetQuota(Quota) = 14 by leader,
        /// `State`.
        Import(ImportStep) = 15 by leader,
        /// Raises the revision if the shard has been through a further forced recovery. `State`.
        Recover(Recoveries) = 16 by leader,
        /// `State`.
        SetRetention(SetRetention) = 17 by leader,
        /// Compacts as far as the retention allows. `Retained`.
        Retain(Retain) = 18 by leader,
    }
}

calls! {
    /// A call that changes no row. Each names the message of its answer.
    Read {
        /// `State`.
        State(Empty) = 32,
        /// `RangePage`.
        Range(RangeQuery) = 33,
        /// A transaction without puts and deletes. `TxnResponse`.
        Txn(TxnRequest) = 34,
        /// `EventsPage`.
        Events(EventsQuery) = 35,
        /// `LeaseStatus`.
        Lease(LeaseCall) = 36 by leader,
        /// The same, but the leader counts it as a renewal.
        KeepAlive(LeaseCall) = 37 by leader,
        /// `LeasesPage`.
        Leases(LeasesQuery) = 38 by leader,
        /// `UsagePage`.
        Usage(UsageQuery) = 39,
    }
}

/// Whether the shard's leader takes note of a call, or completes it. Others pass it without being decoded.
#[must_use]
pub fn is_for_leader(call: &OpaqueCall) -> bool {
    let kind = call.kind & !(WITH_RANGES | WITH_ID);
    Write::is_for_leader(kind) || Read::is_for_leader(kind)
}

/// Whether a call may change keys: a transaction that writes, or the revocation or expiry of leases.
#[must_use]
pub fn may_make_revision(call: &OpaqueCall) -> bool {
    // The kind alone tells, so the data is left out.
    let empty = Write::decode_parts(call.kind & !WITH_ID, Bytes::new());
    matches!(empty, Some(Write::Txn(_) | Write::Revoke(_) | Write::Expire(_)))
}

/// The id of the key space that a call with this kind and data is for, if it names one.
#[must_use]
pub fn id_of(kind: u8, mut data: &[u8]) -> Option<u64> {
    data.try_get_u64().ok().filter(|_| kind & WITH_ID != 0)
}

fn encode(kind: u8, id: Option<u64>, message: &impl Message) -> (u8, Bytes) {
    let mut data = Vec::with_capacity(id.map_or(0, |_| size_of::<u64>()) + message.encoded_len());
    data.extend(id.into_iter().flat_map(u64::to_be_bytes));
    message.encode_raw(&mut data);
    (kind | id.map_or(0, |_| WITH_ID), data.into())
}

fn call(name: &[u8], (kind, data): (u8, Bytes)) -> Box<OpaqueCall> {
    Box::new(OpaqueCall {
        at: Address::from_key(KeySpace::Etcd, name),
        kind,
        frees_space: false,
        is_urgent: false,
        data,
    })
}

impl Write {
    /// Leaves out of a restore's step what replicas below this cluster version would not store. The key space then keeps all
    /// its history, and does not notice a second restore that runs at the same time.
    pub fn fit_to(&mut self, cluster_version: u16) {
        match self {
            _ if cluster_version >= Feature::EtcdAdministration.since() => {}
            Self::Load(page) => (page.retention, page.run) = (None, 0),
            Self::Clear(step) | Self::Open(step) => step.run = 0,
            _ => {}
        }
    }

    /// The cluster version from which all replicas apply it alike.
    #[must_use]
    pub fn cluster_version(&self) -> u16 {
        let is_newer = match self {
            Self::SetRetention(_) | Self::Retain(_) => true,
            Self::Import(step) => step
                .begin
                .as_ref()
                .is_some_and(|begin| !begin.prefixes.is_empty()),
            _ => false,
        };
        if is_newer {
            Feature::EtcdAdministration.since()
        } else {
            0
        }
    }

    /// The request for the key space with this name, and with this id if one is given.
    #[must_use]
    pub fn body_with_id(&self, name: &[u8], id: Option<u64>) -> ForwardBody {
        let mut call = call(name, self.encode(id));
        call.frees_space = match self {
            Self::Txn(txn) => !txn.any(&|operation| matches!(operation, Operation::Put(_))),
            Self::Grant(_) | Self::Load(_) | Self::Create(_) | Self::Import(_) => false,
            _ => true,
        };
        // A lease must not expire, nor outlive its holder, because other writes have a backlog.
        call.is_urgent = matches!(self, Self::Renew(_) | Self::Revoke(_) | Self::Expire(_));
        if matches!(self, Self::Txn(txn) if txn.names_ranges()) {
            call.kind |= WITH_RANGES;
        }
        ForwardBody::Write(Op::Opaque(call))
    }
}

impl Read {
    /// The request for the key space with this name, and with this id if one is given.
    #[must_use]
    pub fn body_with_id(&self, name: &[u8], id: Option<u64>) -> ForwardBody {
        ForwardBody::Read(Query::Opaque(call(name, self.encode(id))))
    }

    /// The same, but the request reads an open view of the shard.
    #[must_use]
    pub fn body_in_view(&self, name: &[u8], id: Option<u64>, view: i64) -> ForwardBody {
        let call = call(name, self.encode(id));
        ForwardBody::Read(Query::InView { view, call })
    }
}

/// The answer that [`decode_answer`] reads as this message.
pub fn answer(message: impl Message) -> Answer {
    let mut bytes = Vec::with_capacity(1 + message.encoded_len());
    bytes.push(0);
    message.encode_raw(&mut bytes);
    Answer::Bulk(bytes.into())
}

/// Turns a refusal into an answer.
pub(crate) fn settle(answered: Result<Answer, Stop>) -> Result<Answer, EngineError> {
    answered.or_else(|stop| match stop {
        Stop::Refused(error) => Ok(error.into()),
        Stop::Engine(error) => Err(error),
    })
}

impl From<Error> for Answer {
    fn from(error: Error) -> Self {
        Self::Bulk(vec![error as u8].into())
    }
}

/// Reads the answer to a call.
///
/// # Errors
/// Why the call was refused.
pub fn decode_answer<M: Message + Default>(answer: Answer) -> Result<M, Error> {
    let Answer::Bulk(mut bytes) = answer else {
        return Err(Error::Malformed);
    };
    match bytes.try_get_u8() {
        Ok(0) => M::decode(bytes).map_err(|_| Error::Malformed),
        number => Err(number.ok().and_then(Error::of_number).unwrap_or(Error::Malformed)),
    }
}
