//! Conditions on a string's value or digest (IFEQ and the like), and the commands DELEX, DELIFEQ and DIGEST.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use quorate_proto::ReplyWriter;
use xxhash_rust::xxh3::xxh3_64;

use super::{Args, Done, Failure, Function, Stop, commands};
use crate::keys::strings::value;
use crate::keys::{Class, Keys};
use crate::layout::{Kind, Stored};

commands! {
    for Function { group: "string", acl: "string" }

    /// Delete a key, optionally only if a comparison with its value or its digest holds
    "delex" "key [condition(IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest)]" => delete_if {
        arity: -2, flags: "write fast", keys: &[key(1, "RW delete variable_flags")], frees: Always,
        key_flags: Some(|args| if args.count() > 2 { "RW access delete" } else { "RM delete" }), order: Plain,
        added: NewerCommands, since: "8.4.0", complexity: "O(N), N being the length of the value",
    }

    /// Delete a key if it holds the given value
    "delifeq" "key value" => delete_if_equal {
        arity: 3, flags: "write fast", keys: &[key(1, "RM delete")], frees: Always, order: Plain,
        added: NewerCommands, since: "9.0.0", complexity: "O(N), N being the length of the value",
    }

    /// Get the digest of a string, as IFDEQ and IFDNE compare it
    "digest" "key" => get_digest {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: NewerCommands, since: "8.4.0", complexity: "O(N), N being the length of the value",
    }
}

const DIGEST_DIGITS: usize = 16;

/// IFEQ, IFNE, IFDEQ or IFDNE.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison {
    is_of_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    const EQUAL: Self = Self {
        is_of_digest: false,
        wants_equal: true,
    };

    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let all = [
            ("ifeq", false, true),
            ("ifne", false, false),
            ("ifdeq", true, true),
            ("ifdne", true, false),
        ];
        let (_, is_of_digest, wants_equal) = all
            .into_iter()
            .find(|(name, ..)| word.eq_ignore_ascii_case(name.as_bytes()))?;
        Some(Self {
            is_of_digest,
            wants_equal,
        })
    }

    /// Whether the condition holds for a key's string. To compare values, reading one byte more than `given`
    /// has is enough.
    pub(super) fn holds_of(
        self,
        keys: &Keys<'_, '_>,
        key: &[u8],
        stored: Option<&Stored>,
        given: &[u8],
    ) -> Result<bool, Stop> {
        let end = if self.is_of_digest {
            usize::MAX
        } else {
            given.len() + 1
        };
        let value = stored.map(|stored| keys.part(key, stored, 0..end)).transpose()?;
        Ok(self.holds(value.as_deref(), given)?)
    }

    /// A missing key equals nothing.
    pub(super) fn holds(self, value: Option<&[u8]>, given: &[u8]) -> Result<bool, Failure> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.is_of_digest => value == given,
            Some(value) if given.len() == DIGEST_DIGITS => {
                given.eq_ignore_ascii_case(digest(value).as_bytes())
            }
            Some(_) => return Err(Failure::new("ERR must be exactly 16 hexadecimal characters")),
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn digest(value: &[u8]) -> String {
    format!("{:0DIGEST_DIGITS$x}", xxh3_64(value))
}

fn get_digest(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let digest = value(keys, args.get(1)?)?.map(|value| digest(&value));
    reply.bulk_or_nil(digest.as_ref().map(String::as_bytes));
    Ok(())
}

fn delete_if(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if !matches!(args.len(), 2 | 4) {
        return Err(args.wrong_number().into());
    }
    let key = args.get(1)?;
    let holds = match keys.find(key)? {
        None => false,
        Some(_) if args.len() == 2 => true,
        Some(stored) if stored.kind == Kind::String => {
            let invalid = Failure::new("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
            let comparison = Comparison::parse(args.get(2)?).ok_or(invalid)?;
            comparison.holds_of(keys, key, Some(&stored), args.get(3)?)?
        }
        Some(_) => {
            return Err(Failure::new("ERR Key should be of string type if conditions are specified").into());
        }
    };
    delete(keys, key, holds, reply)
}

fn delete_if_equal(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let stored = keys.string(key)?;
    let holds = Comparison::EQUAL.holds_of(keys, key, stored.as_ref(), args.get(2)?)?;
    delete(keys, key, holds, reply)
}

fn delete(keys: &mut Keys<'_, '_>, key: &[u8], holds: bool, reply: &mut ReplyWriter) -> Done {
    if holds {
        keys.delete(key)?;
        keys.notify(Class::Generic, "del", key);
    }
    reply.int(holds.into());
    Ok(())
}
