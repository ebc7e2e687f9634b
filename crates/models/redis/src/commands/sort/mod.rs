//! SORT and SORT_RO. `pattern` has the patterns of BY and GET.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `hold` counts memory
//! against the request's limit. Tests such as `follows_redis_8` select the command's *revision*, so that old log
//! entries replay as before.

mod pattern;

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use self::pattern::Pattern;
use super::limits::{ReplyLimit, check_sources};
use super::spec::Reach;
use super::{Args, Done, Failure, Function, Stop, Words, commands};
use crate::collections::{End, List, Set, SortedSet};
use crate::keys::{Class, Keys};
use crate::layout::{Kind, slot_of};
use crate::text::decimal;
use crate::txn::Order;

commands! {
    for Function { group: "generic", acl: "set sortedset list dangerous" }

    /// Sort the elements in a list, set or sorted set
    "sort" "key [BY pattern#1] [LIMIT offset_count(offset:int count:int)] [GET pattern#1]... [order(ASC | DESC)] \
            [sorting:ALPHA] [STORE destination:key#2]" => sort {
        arity: -2, flags: "write denyoom movablekeys",
        keys: &[
            key(1, "RO access"),
            unknown("", "RO access")
                .notes("For the optional BY/GET keyword. It is marked 'unknown' because the key names derive from \
                        the content of the key we sort"),
            unknown("STORE", "OW update")
                .notes("For the optional STORE keyword. It is marked 'unknown' because the keyword can appear \
                        anywhere in the argument array"),
        ],
        returns_data: Always, corrections: &[Corrections, Redis8Behavior], order: Announces, reach: Some(reach),
        only_reads: If(lacks_store),
        added: Databases, since: "1.0.0",
        complexity: "O(N+M*log(M)) where N is the number of elements in the list or set to sort, and M the number of \
                     returned elements. When the elements are not sorted, complexity is O(N).",
    }

    /// Sort the elements in a list, set or sorted set. Read-only variant of SORT.
    "sort_ro" "key [BY pattern#1] [LIMIT offset_count(offset:int count:int)] [GET pattern#1]... [order(ASC | DESC)] \
               [sorting:ALPHA]" => sort {
        arity: -2, flags: "readonly movablekeys",
        keys: &[
            key(1, "RO access"),
            unknown("", "RO access")
                .notes("For the optional BY/GET keyword. It is marked 'unknown' because the key names derive from \
                        the content of the key we sort"),
        ],
        corrections: &[Corrections, Redis8Behavior], reach: Some(reach),
        added: Databases, since: "7.0.0",
        complexity: "O(N+M*log(M)) where N is the number of elements in the list or set to sort, and M the number of \
                     returned elements. When the elements are not sorted, complexity is O(N).",
    }
}

/// The memory for sorting an element, besides its text.
const ELEMENT_BYTES: usize = 112;

/// The parsed options of SORT.
struct Params {
    /// The BY pattern. Without one, the elements themselves are compared.
    by: Option<Pattern>,
    /// If false, the elements keep their order.
    sorts: bool,
    /// Whether texts are compared, not numbers.
    by_text: bool,
    order: Order,
    skip: i64,
    /// A negative count means no limit.
    count: i64,
    /// The GET patterns. Without any, the elements themselves are returned.
    get: Vec<Pattern>,
    target: Option<Bytes>,
}

fn sort(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    // Patterns name keys. In database 0, keys of other slots may be on other shards.
    let slot = (keys.database == 0 && !keys.spans_shards).then(|| slot_of(key));
    let mut params = Params::parse(args, slot)?;
    let kind = keys.find_uncounted(key)?.map(|stored| stored.kind);
    if kind == Some(Kind::Set) && !params.sorts && (params.target.is_some() || keys.is_in_script) {
        // A set has no order, but Redis makes a stored result deterministic, and what a script sees.
        (params.sorts, params.by_text, params.by) = (true, true, None);
    }
    let mut elements = params.elements(keys, key, kind)?;
    if params.sorts {
        elements = params.sort(keys, elements)?;
    }
    let skip = usize::try_from(params.skip).unwrap_or(0).min(elements.len());
    elements.drain(..skip);
    elements.truncate(usize::try_from(params.count).unwrap_or(usize::MAX));
    let results = params.results(keys, elements)?;
    match &params.target {
        Some(target) => store(keys, reply, target, results),
        None => {
            reply.array(results.len());
            for result in results {
                reply.bulk_or_nil(result.as_deref());
            }
            Ok(())
        }
    }
}

/// Whether a SORT has no STORE. A pattern may be that word too.
fn lacks_store(args: &dyn Words) -> bool {
    let mut at = 2;
    while at < args.count() && !args.is(at, "store") {
        at += if args.is(at, "by") || args.is(at, "get") {
            2
        } else {
            1
        };
    }
    at >= args.count()
}

/// Which keys a SORT may use. A pattern may name keys outside the slot of the sorted key, which shows in that the
/// options parse differently when they are confined to that slot.
fn reach(words: &[Bytes]) -> Reach {
    let (args, slot) = (Args(words), words.get(1).map(|key| slot_of(key)));
    if Params::parse(&args, slot).err() == Params::parse(&args, None).err() {
        Reach::NamedKeys
    } else {
        Reach::OwnDatabase
    }
}

/// Stores the results as a list. Missing values become empty strings.
fn store(
    keys: &mut Keys<'_, '_>,
    reply: &mut ReplyWriter,
    target: &Bytes,
    results: Vec<Option<Bytes>>,
) -> Done {
    let mut list = List::default();
    list.push(
        keys,
        slot_of(target),
        End::Right,
        results.into_iter().map(Option::unwrap_or_default),
    )?;
    reply.length(list.len());
    keys.store(target, list, Class::List, "sortstore")
}

impl Params {
    fn parse(args: &Args<'_>, slot: Option<u16>) -> Result<Self, Failure> {
        let mut params = Self {
            by: None,
            sorts: true,
            by_text: false,
            order: Order::Ascending,
            skip: 0,
            count: -1,
            get: Vec::new(),
            target: None,
        };
        let mut at = 2;
        while at < args.len() {
            at += 1 + params.take_option(args, at, slot)?;
        }
        Ok(params)
    }

    /// Parses the option at a position. Returns how many of the following arguments belong to it.
    fn take_option(&mut self, args: &Args<'_>, at: usize, slot: Option<u16>) -> Result<usize, Failure> {
        let has = |word: &str, values: usize| args.is(at, word) && at + values < args.len();
        if has("asc", 0) {
            self.order = Order::Ascending;
        } else if has("desc", 0) {
            self.order = Order::Descending;
        } else if has("alpha", 0) {
            self.by_text = true;
        } else if has("limit", 2) {
            (self.skip, self.count) = (args.int(at + 1)?, args.int(at + 2)?);
            return Ok(2);
        } else if has("store", 1) && super::unmarked(args.get(0)?).eq_ignore_ascii_case(b"sort") {
            self.target = Some(args.get(at + 1)?.clone());
            return Ok(1);
        } else if has("by", 1) {
            let pattern = Pattern::parse(args.get(at + 1)?, slot);
            let pattern = pattern.ok_or(Failure::new("ERR BY option of SORT denied in cluster mode."))?;
            // A pattern that names no keys turns sorting off.
            self.sorts &= matches!(pattern, Pattern::Key { .. });
            self.by = Some(pattern);
            return Ok(1);
        } else if has("get", 1) {
            let pattern = Pattern::parse(args.get(at + 1)?, slot);
            let pattern = pattern.ok_or(Failure::new("ERR GET option of SORT denied in cluster mode."))?;
            self.get.push(pattern);
            return Ok(1);
        } else {
            return Err(Failure::SYNTAX);
        }
        Ok(0)
    }

    /// Reads all elements. If they will not be sorted, they come in their own order, reversed for DESC.
    fn elements(&self, keys: &mut Keys<'_, '_>, key: &[u8], kind: Option<Kind>) -> Result<Vec<Bytes>, Stop> {
        let order = if self.sorts { Order::Ascending } else { self.order };
        let hold = |keys: &Keys<'_, '_>, count: u64| keys.txn.hold(count as usize * ELEMENT_BYTES);
        let elements: Result<Vec<Bytes>, _> = match kind {
            Some(Kind::SortedSet) => {
                let set = keys.read::<SortedSet>(key)?;
                hold(keys, set.len())?;
                let members = set.ordered(keys, order)?;
                members.map(|member| member.map(|(member, _)| member)).collect()
            }
            Some(Kind::Set) => {
                let set = keys.read::<Set>(key)?.for_listing(keys)?;
                hold(keys, set.0.len())?;
                let members = set.0.iter(keys);
                members.map(|member| member.map(|(member, _)| member)).collect()
            }
            _ => {
                let list = keys.read::<List>(key)?;
                hold(keys, list.len())?;
                list.range(keys, 0..list.len(), order).collect()
            }
        };
        Ok(elements?)
    }

    fn sort(&self, keys: &mut Keys<'_, '_>, elements: Vec<Bytes>) -> Result<Vec<Bytes>, Stop> {
        let (mut weighed, mut bytes) = (Vec::with_capacity(elements.len()), 0);
        for element in elements {
            let weight = match &self.by {
                Some(pattern) => pattern.value(keys, &element)?,
                None => Some(element.clone()),
            };
            bytes += weight.as_ref().map_or(0, Bytes::len);
            check_sources(bytes)?;
            let number = match &weight {
                Some(weight) if !self.by_text => number(keys, weight)?,
                _ => 0.0,
            };
            weighed.push((number, weight, element));
        }
        let by_number = |a: &(f64, _, Bytes), b: &(f64, _, Bytes)| {
            let order = a.0.partial_cmp(&b.0).unwrap_or(Ordering::Equal);
            order.then_with(|| a.2.cmp(&b.2))
        };
        weighed.sort_by(|a, b| {
            let order = if self.by_text {
                a.1.cmp(&b.1)
            } else {
                by_number(a, b)
            };
            match self.order {
                Order::Ascending => order,
                Order::Descending => order.reverse(),
            }
        });
        Ok(weighed.into_iter().map(|(_, _, element)| element).collect())
    }

    fn results(&self, keys: &mut Keys<'_, '_>, elements: Vec<Bytes>) -> Result<Vec<Option<Bytes>>, Stop> {
        if self.get.is_empty() {
            return Ok(elements.into_iter().map(Some).collect());
        }
        // `GET #` reads no row.
        keys.txn.charge(elements.len() as u64 * self.get.len() as u64)?;
        let (mut results, mut bytes) = (Vec::new(), 0);
        for element in elements {
            for pattern in &self.get {
                let value = pattern.value(keys, &element)?;
                // Patterns multiply the elements, and even a nil result takes memory.
                bytes += size_of_val(&value) + value.as_ref().map_or(0, Bytes::len);
                ReplyLimit::of_client().check(bytes)?;
                keys.txn.hold(size_of_val(&value))?;
                results.push(value);
            }
        }
        Ok(results)
    }
}

/// Parses a weight. Redis 7.0 leaves that to C, which ignores leading blanks and takes an empty text for 0.
fn number(keys: &Keys<'_, '_>, text: &[u8]) -> Result<f64, Failure> {
    let number = match text.trim_ascii_start() {
        _ if keys.follows_redis_8() => decimal::argument(text),
        [] => Some(0.0),
        text => decimal::argument(text),
    };
    number.ok_or(Failure::new(
        "ERR One or more scores can't be converted into double",
    ))
}
