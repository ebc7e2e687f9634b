//! The model's requests and answers. To the store, a request is an [`OpaqueCall`] that is routed by the name of its key
//! space. An answer is a byte, 0 or the number of an [`Error`], followed by a message.

use bytes::{Buf, Bytes};
use prost::Message;
use quorate_proto::{Answer, ForwardBody, KeySpace, Op, OpaqueCall, Query};
use quorate_request::Address;
use quorate_storage::engine::EngineError;

use crate::error::{Error, Stop};
use crate::messages::etcd::{CompactionRequest, Empty, TxnRequest};
use crate::messages::inner::{
    BackupPage, EventsQuery, Expire, LeaseCall, LeasesQuery, RangeQuery, RestoreStep, Revoke,
};
use crate::txn::Operation;

/// Added to the kind of a transaction that names a range, so that admission control learns its cost separately.
const WITH_RANGES: u8 = 128;

macro_rules! calls {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident($message:ty) = $kind:literal,)* }) => {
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
            pub fn decode_parts(kind: u8, data: Bytes) -> Option<Self> {
                match kind & !WITH_RANGES {
                    $($kind => <$message>::decode(data).ok().map(Self::$variant),)*
                    _ => None,
                }
            }

            /// The kind and the data of its call.
            #[must_use]
            pub fn encode(&self) -> (u8, Bytes) {
                match self {
                    $(Self::$variant(message) => ($kind, message.encode_to_vec().into()),)*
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
        Compact(CompactionRequest) = 2,
        /// Removes some rows of compacted revisions. `State`, whose `new_events` are those before the step.
        Sweep(Empty) = 3,
        /// `LeaseStatus`.
        Grant(LeaseCall) = 4,
        /// Renews a lease that has a checkpoint. `LeaseStatus`.
        Renew(LeaseCall) = 5,
        /// `State`.
        Revoke(Revoke) = 6,
        /// `LeasesPage`.
        Expire(Expire) = 7,
        /// Begins a restore, and deletes some of the old rows. `State`.
        Clear(RestoreStep) = 8,
        /// Adds a page of the backup. `Empty`.
        Load(BackupPage) = 9,
        /// Ends the restore. `State`.
        Open(RestoreStep) = 10,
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
        Lease(LeaseCall) = 36,
        /// The same, but the leader counts it as a renewal.
        KeepAlive(LeaseCall) = 37,
        /// `LeasesPage`.
        Leases(LeasesQuery) = 38,
    }
}

/// Whether the shard's leader takes note of a call, or completes it. Others pass it without being decoded.
#[must_use]
pub fn is_for_leader(call: &OpaqueCall) -> bool {
    // The kinds of transactions, sweeps and revocations, and of the reads that do not concern leases.
    !matches!(call.kind & !WITH_RANGES, 1 | 3 | 6 | 32..=35)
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
    /// The request for the key space with this name.
    #[must_use]
    pub fn body(&self, name: &[u8]) -> ForwardBody {
        let mut call = call(name, self.encode());
        call.frees_space = match self {
            Self::Txn(txn) => !txn.any(&|operation| matches!(operation, Operation::Put(_))),
            Self::Grant(_) | Self::Load(_) => false,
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
    /// The request for the key space with this name.
    #[must_use]
    pub fn body(&self, name: &[u8]) -> ForwardBody {
        ForwardBody::Read(Query::Opaque(call(name, self.encode())))
    }
}

pub(crate) fn answer(message: impl Message) -> Answer {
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
