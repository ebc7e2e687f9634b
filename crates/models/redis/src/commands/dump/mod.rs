//! DUMP and RESTORE: values in Redis's RDB format. Import and export of RDB files use the same readers and
//! writers, so those are public. A payload is:
//!
//! ```text
//! type:u8 value version:u16 checksum:u64
//! ```
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. Tests such as
//! `is_corrected` select the command's *revision*, so that old log entries replay as before.

mod checksum;
mod cursor;
pub mod libraries;
mod lzf;
pub mod module;
mod packed;
mod payload;
mod reader;
pub mod replay;
mod restored_collection;
mod restored_stream;
mod stream;
mod stream_reader;
pub mod timed_hash;
mod writer;

use bytes::Bytes;
use quorate_proto::{Expiry, ReplyWriter, limits};

use self::cursor::Cursor;
use self::payload::{BAD_FORMAT, VERSION, checked, is_newer};
use self::restored_collection::{Checked, Encodings};
use self::restored_stream::Parsed;
use super::{Args, Done, Failure, Function, Internal, commands};
use crate::bloom::Filter;
use crate::json::{Allowance, Canonical, Document};
use crate::keys::{Class, Keys, Revision};

pub use checksum::extend as checksum;
pub use cursor::Input;
pub use payload::{REDIS_VERSION_MAX, VALKEY_VERSION, put_length, put_string, seal};
pub use reader::{Reader, Value, kind_of};
pub use stream::put_stream_node;
pub use stream_reader::{StreamItem, StreamReader};
pub use writer::{encoding_of, put_elements};

commands! {
    for Function { group: "generic", acl: "keyspace" }

    /// Return a serialized version of the value stored at the specified key.
    "dump" "key" => dump {
        arity: 2, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        added: Databases, since: "2.6.0",
        complexity: "O(1) to access the key and additional O(N*M) to serialize it, where N is the number of Redis \
                     objects composing the value and M their average size. For small string values the time \
                     complexity is thus O(1)+O(1*M) where M is small, so simply O(1).",
    }

    /// Create a key using the provided serialized value, previously obtained using DUMP.
    "restore" "key ttl:int serialized-value [REPLACE@3.0.0] [ABSTTL@5.0.0] [IDLETIME seconds:int@5.0.0] \
               [FREQ frequency:int@5.0.0]" => restore {
        arity: -4, flags: "write denyoom", acl: "keyspace dangerous", keys: &[key(1, "OW update")],
        later_options: &[
            (FieldDeadlines, |args| args.count() > 3 && timed_hash::is_one(args.word(3))),
            (Redis8Behavior, |args| args.count() > 3 && is_newer(args.word(3)) && !timed_hash::is_one(args.word(3))),
            (ModuleTypes, |args| args.count() > 3 && module::is_one(args.word(3))),
        ],
        order: Announces,
        corrections: &[LongElements, Redis88Results],
        added: Databases, since: "2.6.0",
        complexity: "O(1) to create the new key and additional O(N*M) to reconstruct the serialized value, where N \
                     is the number of Redis objects composing the value and M their average size. For small string \
                     values the time complexity is thus O(1)+O(1*M) where M is small, so simply O(1). However for \
                     sorted set values the complexity is O(N*M*log(N)) because inserting values into sorted sets is \
                     O(log(N)).",
    }

    /// RESTORE as the MIGRATE of a Redis Cluster sends it
    "restore-asking" "key ttl:int serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds:int] [FREQ frequency:int]" => restore {
        arity: -4, flags: "write denyoom asking", acl: "keyspace dangerous", keys: &[key(1, "OW update")],
        later_options: &[(ModuleTypes, |args| args.count() > 3 && module::is_one(args.word(3)))],
        corrections: &[Redis8Behavior, LongElements, Redis88Results], order: Announces,
        added: Redis8Behavior, since: "3.0.0", complexity: "O(N*M*log(N)) for N elements of M bytes",
    }

    /// RESTORE of a stream
    RestoreStream => restore {
        arity: -4, writes: true, added: Queues, order: Announces,
    }
}

/// Renames a RESTORE of a stream of Redis 7.0 or earlier to its internal name, which clients cannot send. Leaves other commands
/// unchanged.
pub fn name_restore(args: &mut [Bytes]) {
    if let [name, _, _, payload, ..] = args
        && name.eq_ignore_ascii_case(b"restore")
        && matches!(payload.first(), Some(&(stream::ENCODING | stream::OLD_ENCODING)))
        && !is_newer(payload)
    {
        *name = Internal::RestoreStream.name().into();
    }
}

/// What a payload holds.
enum Restored {
    Collection(Checked),
    Stream(Parsed),
    OfModule(Value),
}

fn dump(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let Some(stored) = keys.find(key)? else {
        reply.nil();
        return Ok(());
    };
    let version = stored.field_times().map_or(VERSION, |_| timed_hash::VERSION);
    reply.bulk(&seal(writer::write(keys, key, &stored)?, version));
    Ok(())
}

/// The options of RESTORE.
#[derive(Default)]
struct Options {
    replace: bool,
    is_absolute: bool,
}

impl Options {
    fn parse(args: &Args<'_>) -> Result<Self, Failure> {
        let mut options = Self::default();
        // IDLETIME and FREQ are validated and then ignored, because keys are never evicted.
        let (mut has_age, mut has_frequency) = (false, false);
        let mut at = 4;
        while at < args.len() {
            let has_value = at + 1 < args.len();
            if args.is(at, "replace") {
                options.replace = true;
            } else if args.is(at, "absttl") {
                options.is_absolute = true;
            } else if args.is(at, "idletime") && has_value && !has_frequency {
                has_age = true;
                at += 1;
                check_range(args, at, i64::MAX, "ERR Invalid IDLETIME value, must be >= 0")?;
            } else if args.is(at, "freq") && has_value && !has_age {
                has_frequency = true;
                at += 1;
                check_range(args, at, 255, "ERR Invalid FREQ value, must be >= 0 and <= 255")?;
            } else {
                return Err(Failure::SYNTAX);
            }
            at += 1;
        }
        Ok(options)
    }
}

/// Reads a number from 0 to `most`.
fn check_range(args: &Args<'_>, at: usize, most: i64, otherwise: &'static str) -> Result<i64, Failure> {
    let number = args.int(at)?;
    if (0..=most).contains(&number) {
        Ok(number)
    } else {
        Err(Failure::new(otherwise))
    }
}

fn restore(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let options = Options::parse(args)?;
    let key = args.get(1)?;
    if !options.replace && keys.find(key)?.is_some() {
        return Err(Failure::new("BUSYKEY Target key name already exists.").into());
    }
    let time_ms = check_range(args, 2, i64::MAX, "ERR Invalid TTL value, must be >= 0")?;
    // A few compressed bytes may hold many elements.
    keys.txn.charge(args.get(3)?.len() as u64 / 4)?;
    let is_timed = keys.is_corrected() && timed_hash::is_one(args.get(3)?);
    let is_newer = keys.follows_redis_8() && is_newer(args.get(3)?);
    let encoding = args.get(3)?.first();
    let is_stream = encoding.is_some_and(|encoding| StreamReader::ENCODINGS.contains(encoding));
    let version_max = if is_timed || is_newer { u16::MAX } else { VERSION };
    let payload = Cursor(checked(args.get(3)?, version_max)?);
    keys.txn.note_buffer(payload.0.len());
    let restored = if args.is(0, Internal::RestoreStream.name()) || is_stream && keys.follows_redis_8() {
        Restored::Stream(Parsed::read(keys, payload)?)
    } else if keys.is_extended() && module::is_one(&payload.0) {
        let value = module::read_in_revision(
            &mut Reader::new(Cursor(payload.0.slice(1..))),
            limits::current().value as u64,
            keys.revision,
        );
        Restored::OfModule(value.and_then(Result::ok).ok_or(BAD_FORMAT)?)
    } else {
        let encodings = match (is_timed, is_newer) {
            (true, _) => Encodings::Timed,
            (false, true) => Encodings::Newer,
            (false, false) => Encodings::Old,
        };
        let checked = Checked::read(keys, payload, encodings)?;
        // Compression, or a script, can put more into a payload than a client's command carries.
        if keys.revision >= Revision::LongElements || keys.is_in_script {
            checked.fields.clone()?;
        }
        Restored::Collection(checked)
    };
    let expiry = match time_ms {
        0 => None,
        at_ms if options.is_absolute => Some(Expiry::At(at_ms)),
        _ => Some(Expiry::At(time_ms.saturating_add_unsigned(keys.now_ms()))),
    };
    let deadline_ms = expiry.map(|expiry| keys.future_ms(expiry));
    let has_no_field_left = matches!(&restored, Restored::Collection(checked) if checked.has_expired);
    if deadline_ms == Some(None) || has_no_field_left {
        if keys.delete(key)? {
            keys.notify(Class::Generic, "del", key);
        }
    } else {
        match restored {
            Restored::Collection(checked) => checked.put(keys, key)?,
            Restored::Stream(parsed) => parsed.put(keys, key)?,
            Restored::OfModule(Value::Bloom(chunks)) => {
                keys.delete(key)?;
                Filter::load(keys, key, &chunks)?;
            }
            Restored::OfModule(Value::Json(text)) => put_document(keys, key, &text)?,
            Restored::OfModule(_) => unreachable!("modules have no other types"),
        }
        set_deadline(keys, key, deadline_ms.flatten())?;
        keys.notify(Class::Generic, "restore", key);
    }
    reply.ok();
    Ok(())
}

/// Replaces a key's value by a document whose text is not validated yet.
pub(crate) fn put_document(keys: &mut Keys<'_, '_>, key: &[u8], text: &[u8]) -> Done {
    let document = Canonical::parse(text, &mut Allowance::default().on(keys.txn))?;
    keys.delete(key)?;
    Ok(Document::default().replace(keys, key, document.text)?)
}

fn set_deadline(keys: &mut Keys<'_, '_>, key: &[u8], deadline_ms: Option<u64>) -> Done {
    let at = keys.at(key);
    if deadline_ms.is_some()
        && let Some(stored) = keys.load(key, &at)?
    {
        keys.put_deadline(key, at, &stored, deadline_ms);
    }
    Ok(())
}
