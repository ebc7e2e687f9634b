//! The commands of the simulator's workload for cross-shard transactions, and their translation into Redis arguments.
//! They use the keys of a `KeySet`, and a key's index decides its type.

use std::ops::Range;

use quorate_client_core::resp::Reply;

/// The index of a key in a [`KeySet`].
pub(super) type Key = usize;
/// A unique number that a write adds to a value.
pub(super) type Token = u32;
pub(super) type Words = Vec<String>;

pub(super) const STRINGS: Range<Key> = 0..4;
/// The only string key that gets expiry times.
pub(super) const EXPIRING: Key = 4;
pub(super) const LISTS: Range<Key> = 5..8;
pub(super) const SORTED_SETS: Range<Key> = 8..10;
/// The number of keys that are no documents.
pub(super) const KEYS: usize = SORTED_SETS.end;
/// The hashes in the set's search index. A SET can turn one into a string.
pub(super) const DOCUMENTS: Range<Key> = KEYS..KEYS + 4;
/// The number of hash tags. Several keys share each tag.
pub(super) const TAGS: usize = 5;

pub(super) const TOKEN_BYTES: usize = 6;
/// One element of this length forces its collection into the multi-row encoding.
const LONG_BYTES: usize = 4_100;

/// Runs each argument as a command.
const RUN_ALL: &str = "local replies = {} for at, line in ipairs(ARGV) do local words = {} \
                       for word in line:gmatch('%S+') do words[#words + 1] = word end \
                       replies[at] = redis.pcall(unpack(words)) end return replies";
/// The script of `Command::Follow`. Its arguments are the token and the names of the strings.
const FOLLOW: &str =
    "return redis.call('append', ARGV[2 + redis.call('strlen', KEYS[1]) / #ARGV[1] % (#ARGV - 1)], ARGV[1])";

/// Keys that are checked together. All sets of a run use the same slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct KeySet {
    pub(super) first_tag: usize,
    pub(super) number: usize,
}

impl KeySet {
    pub(super) fn name(self, key: Key) -> String {
        format!("{{{}}}k{key}:{}", self.first_tag + key % TAGS, self.number)
    }

    pub(super) fn words(self, before: &str, keys: &[Key], after: &str) -> Words {
        let names = keys.iter().map(|key| self.name(*key));
        words(before)
            .into_iter()
            .chain(names)
            .chain(words(after))
            .collect()
    }
}

pub(super) fn words(line: &str) -> Words {
    line.split_ascii_whitespace().map(str::to_owned).collect()
}

pub(super) fn token_text(token: Token) -> String {
    format!("{token:05},")
}

/// A reply in one line, without the padding of long elements.
pub(crate) fn text(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text.clone(),
        Reply::Int(number) => number.to_string(),
        Reply::Bulk(bytes) => {
            String::from_utf8_lossy(bytes.split(|byte| *byte == b'_').next().unwrap_or(bytes)).into()
        }
        Reply::Nil => "nil".into(),
        Reply::Array(items) => array(items.iter().map(text)),
    }
}

pub(super) fn array(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", Vec::from_iter(items).join(" "))
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Command {
    /// GET, LRANGE or ZRANGE.
    Read(Key),
    /// APPEND, RPUSH or ZADD.
    Add(Key, Token),
    Set(Key, Token),
    /// Sets [`EXPIRING`] with a time to live in milliseconds.
    SetExpiring(Token, u64),
    MGet(Vec<Key>),
    MSet(Vec<Key>, Token),
    Exists(Vec<Key>),
    Del(Vec<Key>),
    Copy(Key, Key),
    Rename(Key, Key),
    /// LMOVE.
    Move(Key, Key),
    /// BLPOP.
    Pop(Vec<Key>),
    /// ZUNIONSTORE of both into the first.
    Unite(Key, Key),
    /// KEYS, with a pattern that matches only this key.
    Find(Key),
    Flush,
    /// HSET of a document, whose number and vector follow from the token.
    Put(Key, Token),
    /// FT.CREATE and FT.DROPINDEX of the set's index.
    CreateIndex,
    DropIndex,
    /// FT.SEARCH for all documents, by their numbers.
    Search,
    /// FT.SEARCH for the two whose vectors are shortest.
    Nearest,
    /// A script that appends to a string which it chooses by the length of this key.
    Follow(Key, Token),
    /// A script that declares only this many of its keys.
    Script(usize, Vec<Command>),
    /// MULTI and EXEC.
    Multi(Vec<Command>),
}

impl Command {
    /// Reads of all keys that never expire.
    pub(super) fn reads() -> Vec<Self> {
        (0..KEYS).filter(|key| *key != EXPIRING).map(Self::Read).collect()
    }

    /// The keys that the command declares.
    pub(super) fn keys(&self) -> Vec<Key> {
        match self {
            Self::Read(key)
            | Self::Add(key, _)
            | Self::Set(key, _)
            | Self::Follow(key, _)
            | Self::Put(key, _) => vec![*key],
            Self::SetExpiring(..) => vec![EXPIRING],
            Self::MGet(keys)
            | Self::MSet(keys, _)
            | Self::Exists(keys)
            | Self::Del(keys)
            | Self::Pop(keys) => keys.clone(),
            Self::Copy(a, b) | Self::Rename(a, b) | Self::Move(a, b) | Self::Unite(a, b) => vec![*a, *b],
            Self::Find(_)
            | Self::Flush
            | Self::CreateIndex
            | Self::DropIndex
            | Self::Search
            | Self::Nearest => Vec::new(),
            Self::Script(declared, commands) => {
                commands.iter().flat_map(Self::keys).take(*declared).collect()
            }
            Self::Multi(commands) => commands.iter().flat_map(Self::keys).collect(),
        }
    }

    /// The keys that the command always uses, declared or not.
    pub(super) fn used_keys(&self) -> Vec<Key> {
        match self {
            Self::Script(_, commands) | Self::Multi(commands) => {
                commands.iter().flat_map(Self::used_keys).collect()
            }
            Self::Find(key) => vec![*key],
            Self::Search | Self::Nearest => DOCUMENTS.collect(),
            _ => self.keys(),
        }
    }

    /// The keys that the command may use, depending on the data.
    pub(super) fn possible_keys(&self) -> Vec<Key> {
        match self {
            Self::Follow(..) => STRINGS.collect(),
            _ => self.used_keys(),
        }
    }

    pub(super) fn writes(&self) -> bool {
        match self {
            Self::Read(_)
            | Self::MGet(_)
            | Self::Exists(_)
            | Self::Find(_)
            | Self::Search
            | Self::Nearest => false,
            Self::Script(_, commands) | Self::Multi(commands) => commands.iter().any(Self::writes),
            _ => true,
        }
    }

    /// The commands to send. The last one's reply is the result.
    pub(super) fn lines(&self, set: KeySet) -> Vec<Words> {
        let mut lines = Vec::new();
        if let Self::Multi(commands) = self {
            lines.push(words("multi"));
            lines.extend(commands.iter().map(|command| command.words(set)));
        }
        lines.push(self.words(set));
        lines
    }

    pub(super) fn words(&self, set: KeySet) -> Words {
        let keys = self.keys();
        let around = |before, after: &str| set.words(before, &keys, after);
        let eval = |source: &str, args: Words| {
            let name = if self.writes() { "eval" } else { "eval_ro" };
            [
                vec![name.into(), source.into(), keys.len().to_string()],
                around("", ""),
                args,
            ]
            .concat()
        };
        let element = |token: Token| {
            token_text(token) + &"_".repeat(if token.is_multiple_of(10) { LONG_BYTES } else { 0 })
        };
        match self {
            Self::Read(key) if LISTS.contains(key) => around("lrange", "0 -1"),
            Self::Read(key) if SORTED_SETS.contains(key) => around("zrange", "0 -1"),
            Self::Read(_) => around("get", ""),
            Self::Add(key, token) if LISTS.contains(key) => around("rpush", &element(*token)),
            Self::Add(key, token) if SORTED_SETS.contains(key) => {
                around("zadd", &format!("0 {}", element(*token)))
            }
            Self::Add(_, token) => around("append", &token_text(*token)),
            Self::Set(_, token) => around("set", &token_text(*token)),
            Self::SetExpiring(token, ms) => around("set", &format!("{} px {ms}", token_text(*token))),
            Self::MGet(_) => around("mget", ""),
            Self::MSet(_, token) => {
                let pairs = keys.iter().flat_map(|key| [set.name(*key), token_text(*token)]);
                words("mset").into_iter().chain(pairs).collect()
            }
            Self::Exists(_) => around("exists", ""),
            Self::Del(_) => around("del", ""),
            Self::Copy(..) => around("copy", "replace"),
            Self::Rename(..) => around("rename", ""),
            Self::Move(..) => around("lmove", "left right"),
            Self::Pop(_) => around("blpop", "0.2"),
            Self::Unite(into, _) => set.words(&format!("zunionstore {} 2", set.name(*into)), &keys, ""),
            Self::Find(key) => words(&format!("keys *k{key}:{}", set.number)),
            Self::Flush => words("flushdb"),
            Self::Put(_, token) => around("hset", &format!("set {} n {token} v {token:05}", set.number)),
            Self::CreateIndex => set.words(
                &format!("ft.create i{} prefix {}", set.number, DOCUMENTS.len()),
                &Vec::from_iter(DOCUMENTS),
                "schema set tag n numeric v vector flat 6 type uint8 dim 5 distance_metric l2",
            ),
            Self::DropIndex => words(&format!("ft.dropindex i{}", set.number)),
            // A prefix also covers the keys of some later sets, which the tag leaves out.
            Self::Search => words(&format!(
                "ft.search i{0} @set:{{{0}}} sortby n return 1 n",
                set.number
            )),
            Self::Nearest => {
                let mut words = words(&format!(
                    "ft.search i{} nocontent params 2 v 00000 dialect 2",
                    set.number
                ));
                words.insert(2, format!("@set:{{{}}}=>[knn 2 @v $v]", set.number));
                words
            }
            Self::Follow(_, token) => eval(
                FOLLOW,
                set.words(&token_text(*token), &Vec::from_iter(STRINGS), ""),
            ),
            Self::Script(_, commands) => eval(
                RUN_ALL,
                commands
                    .iter()
                    .map(|command| command.words(set).join(" "))
                    .collect(),
            ),
            Self::Multi(_) => words("exec"),
        }
    }
}
