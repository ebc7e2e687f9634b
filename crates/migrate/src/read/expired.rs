//! While `quorate import` runs a file of commands, detects those that modify a key whose expiry time (*deadline*) has
//! passed since the file was written.
//!
//! Suppose a file has `SET k 1 PXAT t` followed by `INCR k`, and `t` is now in the past. Redis expires no keys while it
//! loads a file, but a running cluster does: the key would vanish at once, and INCR would recreate it with a wrong
//! value and no deadline. Such a command is left out and reported.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

use crate::item::{Command, Item, Part, Reason, has_passed, parse};

/// The most keys that are tracked. Their hashes take 36 MiB.
const KEYS_MAX: usize = 3_000_000;

/// The keys whose deadline in the file has passed.
#[derive(Default)]
pub(super) struct ExpiredKeys {
    hashes: HashSet<u64>,
    hasher: RandomState,
}

impl ExpiredKeys {
    /// Returns the item unchanged, or a `LeftOut` if it modifies an expired key.
    pub(super) fn check(&mut self, item: Item) -> Result<Item, String> {
        match &item {
            Item::Part(Part { key, deadline_ms, .. }) | Item::Stream(Part { key, deadline_ms, .. })
                if has_passed(*deadline_ms) =>
            {
                self.add(key.database, &key.name)
            }
            Item::Command(command) if self.hashes.len() >= KEYS_MAX => {
                return Err(format!(
                    "{}: the deadlines of {KEYS_MAX} keys before it have passed; load the file into a Redis, and import \
                     from there",
                    command.place
                ));
            }
            Item::Command(command) if command.words[0] == "FLUSHALL" => self.hashes.clear(),
            Item::Command(command) if self.misses_a_field(command) => {
                return Ok(command.left_out(Reason::AfterDeadline));
            }
            Item::Command(command) => {
                let (has_expired, overwrites) = (has_passed(deadline_ms(command)), overwrites(command));
                for key in command.keys.iter().map(|at| &command.words[*at][..]) {
                    let hash = self.hasher.hash_one((command.database, key));
                    if has_expired {
                        self.add(command.database, key);
                    } else if overwrites {
                        self.hashes.remove(&hash);
                    } else if self.hashes.contains(&hash) {
                        return Ok(command.left_out(Reason::AfterDeadline));
                    }
                }
            }
            _ => {}
        }
        Ok(item)
    }

    /// Whether the command modifies a hash field that has expired. Covers the commands that servers write to their
    /// logs.
    fn misses_a_field(&mut self, command: &Command) -> bool {
        let words = &command.words;
        let after = |option: &str| {
            (2..words.len())
                .find(|at| words[*at].eq_ignore_ascii_case(option.as_bytes()))
                .map(|at| at + 1)
        };
        let listed = || after("FIELDS").map_or(words.len(), |at| at + 1);
        let (first, step, time_at, overwrites) = match &words[0][..] {
            b"HSET" | b"HMSET" => (2, 2, None, true),
            b"HDEL" => (2, 1, None, true),
            b"HINCRBY" | b"HINCRBYFLOAT" => (2, 2, None, false),
            b"HPEXPIREAT" => (listed(), 1, Some(2), false),
            b"HPERSIST" => (listed(), 1, None, false),
            b"HSETEX" => (listed(), 2, after("PXAT"), after("KEEPTTL").is_none()),
            _ => return false,
        };
        let has_expired = has_passed(time_at.and_then(|at| parse(words.get(at)?)));
        for field in words.iter().skip(first).step_by(step) {
            let hash = self.hasher.hash_one((command.database, &words[1], field));
            if has_expired {
                self.hashes.insert(hash);
            } else if overwrites {
                self.hashes.remove(&hash);
            } else if self.hashes.contains(&hash) {
                return true;
            }
        }
        false
    }

    fn add(&mut self, database: u64, key: &[u8]) {
        if self.hashes.len() < KEYS_MAX {
            self.hashes.insert(self.hasher.hash_one((database, key)));
        }
    }
}

/// The deadline that a command sets, if it names a point in time.
fn deadline_ms(command: &Command) -> Option<i64> {
    let after = |option, unit_ms| command.option(option).map(|at| (at + 1, unit_ms));
    let (at, unit_ms) = match &command.words[0][..] {
        b"PEXPIREAT" => (2, 1),
        b"EXPIREAT" => (2, 1000),
        b"RESTORE" if command.option("ABSTTL").is_some() && command.words[2] != "0" => (2, 1),
        b"SET" => after("PXAT", 1).or(after("EXAT", 1000))?,
        _ => return None,
    };
    Some(parse::<i64>(command.words.get(at)?)?.saturating_mul(unit_ms))
}

/// Whether the command's result is independent of the previous values of its keys.
fn overwrites(command: &Command) -> bool {
    match &command.words[0][..] {
        b"DEL" | b"UNLINK" | b"MSET" | b"SETEX" | b"PSETEX" | b"RESTORE" => true,
        b"SET" => ["XX", "KEEPTTL", "IFEQ", "IFNE", "IFDEQ", "IFDNE"]
            .into_iter()
            .all(|option| command.option(option).is_none()),
        _ => false,
    }
}
