//! The commands of search indexes, which `quorate_model_search` implements.
//!
//! FT.CREATE and the other commands that change a definition run at the coordinator of cross-shard transactions, which locks all
//! shards for them. A query such as FT.SEARCH is sent to the shards by the client's node. It reaches a handler in this file only
//! inside a transaction or a script.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use bytes::Bytes;
use quorate_model_search::{self as search, Dropping, Error, Refusal, Scratch};
use quorate_proto::{ReplyWriter, ScanIn};

use super::listing::{everything, page};
use super::{Args, Done, Failure, Function, Stop, commands};
use crate::documents::{Documents, parse_path};
use crate::keys::Keys;
use crate::keys::misses::try_each;
use crate::layout::Space;

commands! {
    for Function {
        group: "search", acl: "search", flags: "readonly", route: ToIndexes, alone: true,
        reach: Some(|_| Reach::OwnDatabase), added: Search, since: "8.0.0", complexity: "O(S), S being the number of shards"
    }

    /// Create an index over the hashes or JSON documents with some prefixes
    "ft.create" "index [on(ON source(HASH | JSON))] [prefixes(PREFIX count:int prefix...)] [FILTER filter] [LANGUAGE language] \
                 [SCORE score] [SCORE_FIELD score_field] [PAYLOAD_FIELD payload_field] [stopwords(STOPWORDS count:int [word...])] \
                 [SKIPINITIALSCAN] SCHEMA field..." => define {
        arity: -2, flags: "write denyoom", order: Plain, is_audited: true,
    }

    /// Add fields to an index
    "ft.alter" "index [SKIPINITIALSCAN] SCHEMA ADD field..." => define {
        arity: -5, flags: "write denyoom", order: Plain, is_audited: true,
    }

    /// Remove an index, and with DD its documents
    "ft.dropindex" "index [DD]" => drop_index {
        arity: -2, flags: "write", acl: "search dangerous", frees: Always, order: Plain, is_audited: true,
    }

    /// Give an index another name
    "ft.aliasadd" "alias index" => define { arity: 3, flags: "write denyoom", order: Plain, }

    /// Give an index another name, which another index may have had
    "ft.aliasupdate" "alias index" => define { arity: 3, flags: "write denyoom", order: Plain, }

    /// Remove another name of an index
    "ft.aliasdel" "alias" => define { arity: 2, flags: "write", frees: Always, order: Plain, }

    /// Change only an index whose keys the user may read
    DefineIndex => define_within { arity: -4, flags: "write denyoom", order: Plain, }

    /// List the indexes
    "ft._list" => list { arity: 1, }

    /// Describe an index, its size and its progress
    "ft.info" "index" => read { arity: 2, }

    /// List the tags in a field of an index
    "ft.tagvals" "index field" => read { arity: 3, complexity: "O(N), N being the number of documents", }

    /// Show how a query is parsed
    "ft.explain" "index query [option...]" => read { arity: -3, }

    /// Show how a query is parsed, line by line
    "ft.explaincli" "index query [option...]" => read { arity: -3, }

    /// Find documents by their text, tags, numbers, places and vectors
    "ft.search" "index query [NOCONTENT] [VERBATIM] [WITHSCORES] [return(RETURN count:int field...)] \
                 [sort(SORTBY field [order(ASC | DESC)])] [limit(LIMIT offset:int count:int)] \
                 [params(PARAMS count:int name_or_value...)] [DIALECT dialect:int] [option...]" => read {
        arity: -3, complexity: "O(N), N being the number of documents that may match",
    }

    /// Group, compute and sort over the documents that match a query
    "ft.aggregate" "index query [step...]" => read {
        arity: -3, complexity: "O(N), N being the number of documents that may match",
    }

    /// Read or close the cursor of an aggregation
    "ft.cursor" "action(READ | DEL) index cursor:int [COUNT count:int]" => cursor {
        arity: -4, complexity: "O(N), N being the number of rows",
    }
}

/// The most keys that an index may cover if it is read inside a transaction or a script.
const NESTED_KEYS_MAX: usize = 10_000;

/// The error of any of these commands in the databases 1 to 15.
pub const ONLY_DATABASE_0: &str =
    "Cannot create index on db != 0: search works only in database 0, and not in single mode";
const ONE_SHARD: Failure =
    Failure::new("ERR in cluster mode, the commands of search work only outside of transactions and scripts");
const TOO_MANY: Failure = Failure::new(
    "ERR inside a transaction or script, a query can use an index of at most 10000 keys; send it on its own",
);

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(Refusal(text)) => Failure::from(text).into(),
            Error::Engine(error) => error.into(),
        }
    }
}

/// Locks all shards. Returns the prefix of their rows, and their slots.
fn all_shards(keys: &Keys<'_, '_>) -> Result<(Space, Vec<std::ops::Range<u16>>), Stop> {
    match (keys.database, keys.spans_shards) {
        (1.., _) => Err(Failure::new(ONLY_DATABASE_0).into()),
        (_, false) => Err(ONE_SHARD.into()),
        _ => Ok((keys.sharded_space()?, keys.lock_all_shards()?)),
    }
}

fn define(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    change_catalog(keys, (args.0, &[Bytes::new()]), reply)
}

fn define_within(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let count = str::from_utf8(args.get(1)?)
        .ok()
        .and_then(|count| count.parse().ok());
    let Some((readable, words)) = count.and_then(|count| args.from(2).split_at_checked(count)) else {
        return Err(Failure::new("ERR syntax error").into());
    };
    change_catalog(keys, (words, readable), reply)
}

/// `command` has its words, and the prefixes of the keys that its user may read.
fn change_catalog(keys: &mut Keys<'_, '_>, command: (&[Bytes], &[Bytes]), reply: &mut ReplyWriter) -> Done {
    let ((space, shards), id) = (all_shards(keys)?, keys.random.next_u64());
    search::define(keys.txn, (space, &shards), command, id, &|path| {
        Ok(parse_path(path).map(drop)?)
    })?;
    reply.ok();
    Ok(())
}

fn drop_index(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    match Dropping::parse(args.from(2)).map_err(Error::from)? {
        Dropping::IndexOnly => define(keys, args, reply),
        Dropping::WithDocuments => {
            Err(Failure::new("ERR FT.DROPINDEX DD works only outside of transactions and scripts").into())
        }
    }
}

fn cursor(_: &mut Keys<'_, '_>, _: &Args<'_>, _: &mut ReplyWriter) -> Done {
    Err(Failure::new(search::NESTED_CURSOR).into())
}

fn list(keys: &mut Keys<'_, '_>, _: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (space, shards) = all_shards(keys)?;
    let names = search::names(keys.txn, (space, &shards))?;
    reply.set(names.len());
    names.iter().for_each(|name| reply.bulk(name));
    Ok(())
}

/// The shards' indexes lack what the transaction has written so far. So the index is built anew in memory, from the keys as the
/// transaction sees them.
fn read(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (space, shards) = all_shards(keys)?;
    let documents = Documents(space);
    let mut scratch = Scratch::new(keys.txn, (space, &shards), &documents, args.get(1)?)?;
    let mut covered = Vec::new();
    for prefix in scratch.prefixes() {
        let asked = ScanIn {
            pattern: Some(
                prefix
                    .iter()
                    .flat_map(|byte| [b'\\', *byte])
                    .chain(*b"*")
                    .collect(),
            ),
            ..everything()
        };
        match page(keys, &asked)? {
            (None, found, _) if covered.len() + found.len() <= NESTED_KEYS_MAX => covered.extend(found),
            _ => return Err(TOO_MANY.into()),
        }
    }
    try_each(&covered, |key: &Bytes| -> Done {
        Ok(keys.txn.hold(scratch.add(key)?)?)
    })?;
    let now_ms = keys
        .read_times()
        .iter()
        .map(|(_, time)| time.wall_ms)
        .max()
        .unwrap_or_default();
    let [two, three] = [false, true].map(|is_resp3| scratch.reply(args.0, is_resp3, now_ms));
    let (two, three) = (two?, three?);
    reply.versioned(|reply| reply.reply(&two), |reply| reply.reply(&three));
    Ok(())
}
