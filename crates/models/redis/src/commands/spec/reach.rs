//! Which keys a command may use besides those that it names. A command's declaration says so, and that decides
//! whether one shard can run it, or it needs a cross-shard transaction.

use bytes::Bytes;

use crate::layout::DATABASES;
use crate::text::integer;

/// The keys that a request may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// Only the keys that it names, in the selected database.
    NamedKeys,
    /// Any key of the selected database.
    OwnDatabase,
    /// The keys that it names, also in this database.
    Database(u8),
    /// Any key of any database.
    Everything,
}

impl Reach {
    /// The reach of a request whose argument `at` may be the number of another database.
    pub(crate) fn into_database(words: &[Bytes], at: usize) -> Self {
        let number = words.get(at).and_then(|word| integer::parse(word));
        number
            .and_then(|number| u8::try_from(number).ok())
            .filter(|other| *other < DATABASES)
            .map_or(Self::NamedKeys, Self::Database)
    }
}
