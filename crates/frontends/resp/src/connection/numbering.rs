//! Maps between the database numbers that clients use and those of the cluster.
//!
//! The cluster's database 0 is sharded, and each of the others is in a single shard. Applications written for a
//! standalone Redis mostly use database 0, and expect that any of its keys can be changed together. So in single mode
//! the numbers are rotated: clients call the cluster's database 1 "0", and the sharded one "15".

use bytes::Bytes;
use quorate_model_redis::{DATABASES, commands};

use crate::wire::parse_i64;

/// How a connection numbers databases.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Numbering {
    /// The database that clients call 0.
    first: u8,
}

impl Numbering {
    /// Clients use the cluster's own numbers.
    pub const CLUSTER: Self = Self { first: 0 };
    /// Single mode: the databases that clients call 0 to 14 are unsharded.
    pub const SINGLE: Self = Self { first: 1 };

    /// The cluster's number for the database that clients call `shown`.
    pub(crate) fn real(self, shown: u8) -> u8 {
        (shown + self.first) % DATABASES
    }

    /// The number that clients use for a database of the cluster.
    pub fn shown(self, real: u8) -> u8 {
        (real + DATABASES - self.first) % DATABASES
    }

    /// Replaces the database numbers in a command. An invalid number is left as it is, for the shard to refuse.
    pub(crate) fn translate(self, args: &mut [Bytes]) {
        if self == Self::CLUSTER {
            return;
        }
        for number in commands::databases_of(args) {
            let shown = parse_i64(number).and_then(|shown| u8::try_from(shown).ok());
            if let Some(shown) = shown.filter(|shown| *shown < DATABASES) {
                *number = self.real(shown).to_string().into();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_database_has_one_name() {
        for numbering in [Numbering::CLUSTER, Numbering::SINGLE] {
            for real in 0..DATABASES {
                assert_eq!(numbering.real(numbering.shown(real)), real);
            }
        }
        assert_eq!((Numbering::SINGLE.real(0), Numbering::SINGLE.shown(0)), (1, 15));
    }

    #[test]
    fn numbers_are_translated_where_a_command_names_databases() {
        for (told, meant) in [
            ("move db 0", "move db 1"),
            ("MOVE 1 15", "MOVE 1 0"),
            ("swapdb 0 3", "swapdb 1 4"),
            ("copy db 2 DB 2", "copy db 2 DB 3"),
            ("copy a b replace db 9", "copy a b replace db 10"),
            ("copy a b db", "copy a b db"),
            ("copy 1 2", "copy 1 2"),
            ("move a 16", "move a 16"),
            ("move a b", "move a b"),
            ("set 0 1", "set 0 1"),
            ("move", "move"),
        ] {
            let words =
                |text: &str| -> Vec<Bytes> { text.split(' ').map(|word| word.to_owned().into()).collect() };
            let mut args = words(told);
            Numbering::SINGLE.translate(&mut args);
            assert_eq!(args, words(meant));
            let mut args = words(told);
            Numbering::CLUSTER.translate(&mut args);
            assert_eq!(args, words(told));
        }
    }
}
