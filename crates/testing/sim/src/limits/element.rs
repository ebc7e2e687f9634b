//! The test data of the simulator's workload for size limits: an element of a string, a collection or a document, whose size
//! lies around the limits. This file builds the commands that store it by each `Route`, read it back and remove it.

use bytes::Bytes;
use quorate_client_core::resp::Reply;
use quorate_model_redis::commands::dump::{put_length, seal};
use quorate_model_redis::slot_of;
use quorate_proto::{Content, Record, limits};

use super::client::{Words, words};
use crate::transactions::Harness;

/// Runs the command in `ARGV` on `KEYS[1]`. An argument such as `*300v` stands for 300 times `v`, so that the script can make
/// longer ones than a client can send. A second key is written too, which takes the script to a coordinator.
const SCRIPT: &str = "
local words = {ARGV[1], KEYS[1]}
for at = 2, #ARGV do
  local count, byte = string.match(ARGV[at], '^%*(%d+)(.)$')
  words[at + 1] = count and string.sub(string.rep(string.rep(byte, 512), count / 512 + 1), 1, tonumber(count)) or ARGV[at]
end
local reply = redis.pcall(unpack(words))
if KEYS[2] then redis.call('SET', KEYS[2], 1) end
return reply";

/// The version of the payloads of RESTORE.
const RDB_VERSION: u16 = 9;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    String,
    Document,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
    /// A pair of the ordered key space `raw`.
    Raw,
}

/// How an element gets to its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    Command,
    Transaction,
    CrossShardTransaction,
    Script,
    CrossShardScript,
    /// RESTORE, with a compressed payload.
    Payload,
    /// The restore of a backup of release 0.1.4, whose scripts could store elements beyond the limit.
    OldBackup,
}

/// The only element of a key.
#[derive(Clone, Debug)]
pub(super) struct Element {
    pub(super) kind: Kind,
    pub(super) route: Route,
    /// The start of the key, which is padded to `key_bytes`.
    name: String,
    key_bytes: usize,
    /// The length of its field, in a hash or a stream.
    field_bytes: usize,
    value_bytes: usize,
}

impl Element {
    pub(super) fn draw(harness: &Harness, name: String) -> Self {
        use Kind::{Document, Hash, List, Raw, Set, SortedSet, Stream};
        use Route::{
            Command, CrossShardScript, CrossShardTransaction, OldBackup, Payload, Script, Transaction,
        };
        let below = |end: usize| harness.below(end as u64) as usize;
        let kinds = [
            Kind::String,
            Document,
            List,
            List,
            Set,
            SortedSet,
            Hash,
            Hash,
            Hash,
            Stream,
            Raw,
        ];
        let kind = kinds[below(kinds.len())];
        let routes = [
            Command,
            Transaction,
            CrossShardTransaction,
            Script,
            CrossShardScript,
            Payload,
            OldBackup,
        ];
        let routes = match kind {
            Raw => &routes[..1],
            // The script does not make quotes.
            Document => &routes[..3],
            Kind::String | Stream => &routes[..5],
            List | Set | SortedSet | Hash => &routes[..],
        };
        let limits = limits::current();
        let (key_max, value_max) = match kind {
            Raw => (limits.ordered_key, limits.ordered_value),
            _ => (limits.key, limits.value),
        };
        let value_bytes = match below(8) {
            0 => 1 + below(value_max / 2),
            1 | 2 => value_max,
            3 | 4 => value_max - below(100),
            5 => value_max + 1 + below(limits.command_excess),
            _ => value_max + 1 + below(limits.effects - value_max),
        };
        let field_bytes = match below(4) {
            _ if !matches!(kind, Hash | Stream) => 0,
            0 => 1,
            1 | 2 => limits.command_excess - below(limits.command_excess / 2),
            _ => value_max - below(value_max / 2),
        };
        let route = routes[below(routes.len())];
        Self {
            kind,
            route,
            key_bytes: if harness.one_in(2) { name.len() } else { key_max },
            name,
            field_bytes,
            value_bytes: match route {
                OldBackup => value_bytes.min(limits.longest_stored() - field_bytes),
                _ => value_bytes,
            },
        }
    }

    pub(super) fn key(&self) -> String {
        format!("{:.<1$}", self.name, self.key_bytes)
    }

    fn field(&self) -> String {
        "f".repeat(self.field_bytes)
    }

    fn value(&self) -> String {
        match self.kind {
            Kind::Document => format!("\"{}\"", "v".repeat(self.value_bytes.saturating_sub(2))),
            _ => "v".repeat(self.value_bytes),
        }
    }

    /// Whether the manual promises that the element is accepted.
    pub(super) fn is_within_limits(&self) -> bool {
        let limits = limits::current();
        let (bytes, key_bytes) = (self.field_bytes + self.value_bytes, self.key_bytes);
        match (self.route, self.kind) {
            (Route::OldBackup, _) => true,
            (_, Kind::Raw) => bytes <= limits.ordered_value,
            // A transaction counts all its words, and its keys twice. An entry of a stream counts its framing.
            (Route::Transaction | Route::CrossShardTransaction, _) | (_, Kind::Stream) => {
                bytes + 2 * key_bytes + limits.framing <= limits.value
            }
            _ => bytes <= limits.value,
        }
    }

    /// The commands that store the element. The last is a write.
    pub(super) fn store(&self) -> Vec<Words> {
        let (key, other) = (self.key(), format!("other {}", self.name.len()));
        let command = |field: String, value: String| match self.kind {
            Kind::String => words!["SET", key, value],
            Kind::Document => words!["JSON.SET", key, "$", value],
            Kind::List => words!["RPUSH", key, value],
            Kind::Set => words!["SADD", key, value],
            Kind::SortedSet => words!["ZADD", key, "1", value],
            Kind::Hash => words!["HSET", key, field, value],
            Kind::Stream => words!["XADD", key, "1-1", field, value],
            Kind::Raw => words!["RAW", "PUT", key, value],
        };
        let whole = || command(self.field(), self.value());
        let script = |keys: Words| {
            let mut call = command(
                format!("*{}f", self.field_bytes),
                format!("*{}v", self.value_bytes),
            );
            call.remove(1);
            vec![[words!["EVAL", SCRIPT, keys.len().to_string()], keys, call].concat()]
        };
        match self.route {
            Route::Command => vec![whole()],
            Route::Transaction => vec![words!["MULTI"], whole(), words!["EXEC"]],
            Route::CrossShardTransaction => {
                vec![
                    words!["MULTI"],
                    words!["SET", other, "1"],
                    whole(),
                    words!["EXEC"],
                ]
            }
            Route::Script => script(words![key]),
            Route::CrossShardScript => script(words![key, other]),
            Route::Payload => vec![words!["RESTORE", key, "0", self.payload()]],
            Route::OldBackup => vec![load(&self.record())],
        }
    }

    fn payload(&self) -> Vec<u8> {
        let mut payload = match self.kind {
            Kind::List => vec![1, 1],
            Kind::Set => vec![2, 1],
            Kind::Hash => vec![4, 1],
            _ => vec![5, 1],
        };
        if self.kind == Kind::Hash {
            put_compressed(&mut payload, b'f', self.field_bytes);
        }
        put_compressed(&mut payload, b'v', self.value_bytes);
        if self.kind == Kind::SortedSet {
            payload.extend(1f64.to_le_bytes());
        }
        seal(payload, RDB_VERSION)
    }

    fn record(&self) -> Record {
        let value = Bytes::from(self.value());
        Record {
            database: 0,
            key: self.key().into(),
            deadline_ms: None,
            is_first: true,
            is_last: true,
            content: match self.kind {
                Kind::List => Content::List(vec![value]),
                Kind::Set => Content::Set(vec![value]),
                Kind::Hash => Content::Hash(vec![(self.field().into(), value)]),
                _ => Content::SortedSet(vec![(value, 1.0)]),
            },
        }
    }

    /// A command that must reply with the element. For one of an old backup, only a streamed reply is promised.
    pub(super) fn read(&self) -> Option<Words> {
        let key = self.key();
        Some(match (self.kind, self.route) {
            (Kind::List, Route::OldBackup) => words!["LRANGE", key, "0", "-1"],
            (Kind::Set, Route::OldBackup) => words!["SMEMBERS", key],
            (Kind::Hash, Route::OldBackup) => words!["HGETALL", key],
            (_, Route::OldBackup) => return None,
            (Kind::String, _) => words!["GET", key],
            (Kind::Document, _) => words!["JSON.GET", key],
            (Kind::List, _) => words!["LINDEX", key, "0"],
            (Kind::Set, _) => words!["SSCAN", key, "0"],
            (Kind::SortedSet, _) => words!["ZRANGE", key, "0", "-1", "WITHSCORES"],
            (Kind::Hash, _) => words!["HSCAN", key, "0"],
            (Kind::Stream, _) if self.value_bytes.is_multiple_of(2) => words!["XINFO", "STREAM", key],
            (Kind::Stream, _) => words!["XREAD", "STREAMS", key, "0"],
            (Kind::Raw, _) => words!["RAW", "GET", key],
        })
    }

    /// One of the commands that must remove the element and reply with it, if its type has any.
    pub(super) fn pop(&self, harness: &Harness) -> Option<Words> {
        let key = self.key();
        let mut all = match self.kind {
            Kind::List => vec![
                words!["LPOP", key],
                words!["RPOP", key, "2"],
                words!["BLPOP", key, "0"],
                words!["LMPOP", "1", key, "LEFT"],
            ],
            Kind::Set => vec![words!["SPOP", key], words!["SPOP", key, "1"]],
            Kind::SortedSet => vec![
                words!["ZPOPMIN", key],
                words!["BZPOPMAX", key, "0"],
                words!["ZMPOP", "1", key, "MIN"],
            ],
            _ => return None,
        };
        Some(all.swap_remove(harness.below(all.len() as u64) as usize))
    }

    /// Whether a reply has the element's value.
    pub(super) fn is_in(&self, reply: &Reply) -> bool {
        match reply {
            Reply::Bulk(bytes) => *bytes == self.value().as_bytes(),
            Reply::Array(items) => items.iter().any(|item| self.is_in(item)),
            _ => false,
        }
    }
}

/// The command with which a restore writes a record.
pub(super) fn load(record: &Record) -> Words {
    let mut page = Vec::new();
    record.encode(&mut page);
    words![
        "QUORATE",
        "RESTORE",
        "LOAD",
        slot_of(&record.key).to_string(),
        page
    ]
}

/// Appends a string of equal bytes in Redis's compressed encoding (LZF): the byte, and references to the one before.
fn put_compressed(out: &mut Vec<u8>, byte: u8, length: usize) {
    const REFERENCE_BYTES_MAX: usize = 264;
    let (references, literals) = (
        (length - 1) / REFERENCE_BYTES_MAX,
        (length - 1) % REFERENCE_BYTES_MAX + 1,
    );
    let packed = [[0, byte].repeat(literals), [0xE0, 0xFF, 0].repeat(references)].concat();
    out.push(0xC3);
    put_length(out, packed.len() as u64);
    put_length(out, length as u64);
    out.extend(packed);
}
