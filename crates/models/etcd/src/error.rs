//! Why a call of etcd's API is refused.

use quorate_storage::engine::EngineError;

macro_rules! errors {
    ($($name:ident = $number:literal, $text:literal;)*) => {
        /// Why a call was refused. Nothing was changed. The numbers are stored, and clients match etcd's texts.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
        pub enum Error {
            $(#[doc = $text] #[error($text)] $name = $number,)*
        }

        impl Error {
            pub(crate) fn of_number(number: u8) -> Option<Self> {
                [$(Self::$name),*].into_iter().find(|error| *error as u8 == number)
            }
        }
    };
}

errors! {
    EmptyKey = 1, "etcdserver: key is not provided";
    KeyNotFound = 2, "etcdserver: key not found";
    ValueProvided = 3, "etcdserver: value is provided";
    LeaseProvided = 4, "etcdserver: lease is provided";
    TooManyOps = 5, "etcdserver: too many operations in txn request";
    DuplicateKey = 6, "etcdserver: duplicate key given in txn request";
    InvalidSort = 7, "etcdserver: invalid sort option";
    Compacted = 8, "etcdserver: mvcc: required revision has been compacted";
    FutureRevision = 9, "etcdserver: mvcc: required revision is a future revision";
    LeaseNotFound = 10, "etcdserver: requested lease not found";
    LeaseExists = 11, "etcdserver: lease already exists";
    TtlTooLarge = 12, "etcdserver: too large lease TTL";
    RequestTooLarge = 13, "etcdserver: request is too large";
    KeyTooLong = 14, "quorate: a key may have at most 8 KiB";
    ResponseTooLarge = 15, "quorate: the response would exceed 32 MiB or the memory budget; ask for fewer keys, or read them with a range by itself, in the order of its keys";
    WriteTooLarge = 16, "quorate: the request deletes too many keys for one revision; delete the range in parts";
    Restoring = 17, "quorate: the key space is being restored or imported";
    NotRestoring = 18, "quorate: no restore is under way";
    OtherKeys = 19, "quorate: the keys of the lease have changed";
    UnknownKeySpace = 20, "quorate: there is no such key space";
    Malformed = 21, "quorate: the request or its answer cannot be decoded";
    NoSpace = 22, "etcdserver: mvcc: database space exceeded";
    KeySpaceExists = 23, "quorate: the key space exists already";
    BeingDeleted = 24, "quorate: a key space of this name is still being deleted; try again";
    InvalidName = 25, "quorate: the name of a key space has 1 to 63 letters, digits, '-', '_' and '.', and begins with a letter or digit";
    NotEmpty = 26, "quorate: the key space has been written to; import into a new one, or delete it first";
    OtherImport = 27, "quorate: another import or a restore has taken over the key space";
    Diverged = 28, "quorate: the source's changes do not follow from what was imported";
}

impl Error {
    /// The text without the server's name, for operators.
    #[must_use]
    pub fn reason(self) -> String {
        self.to_string().trim_start_matches("quorate: ").to_owned()
    }
}

/// Why a call ends early.
pub(crate) enum Stop {
    Refused(Error),
    Engine(EngineError),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}
