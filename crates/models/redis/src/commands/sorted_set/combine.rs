//! Unions, intersections and differences of sorted sets. A plain set counts as one whose scores are all 1.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::range::put;
use super::{Args, Done, Failure, Function, Scored, SortedSet, Stop, commands, number};
use crate::collections::{Members, Ordered, Set};
use crate::commands::Words;
use crate::keys::misses::{is_in_all, try_each};
use crate::keys::{Class, Keys, absent_if_missed};
use crate::layout::{Kind, slot_of};
use crate::txn::Order;

commands! {
    for Function { group: "sorted-set", acl: "sortedset" }

    /// Add multiple sorted sets and store the resulting sorted set in a new key
    "zunionstore" "destination:key numkeys:int key#1... [WEIGHTS weight:int...] [AGGREGATE aggregate(SUM | MIN | \
                   MAX | COUNT@8.8.0)]" => store_union {
        arity: -4, flags: "write denyoom movablekeys", keys: &[key(1, "OW update"), counted(2, "RO access")],
        order: Announces,
        later_options: &[(Redis8Behavior, has_count)], corrections: &[Redis88Results],
        feature: DataTypes, since: "2.0.0",
        complexity: "O(N)+O(M log(M)) with N being the sum of the sizes of the input sorted sets, and M being the \
                     number of elements in the resulting sorted set",
    }

    /// Intersect multiple sorted sets and store the resulting sorted set in a new key
    "zinterstore" "destination:key numkeys:int key#1... [WEIGHTS weight:int...] [AGGREGATE aggregate(SUM | MIN | \
                   MAX | COUNT@8.8.0)]" => store_intersection {
        arity: -4, flags: "write denyoom movablekeys", keys: &[key(1, "OW update"), counted(2, "RO access")],
        order: Announces,
        later_options: &[(Redis8Behavior, has_count)], corrections: &[Redis88Results],
        feature: DataTypes, since: "2.0.0",
        complexity: "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of \
                     input sorted sets and M being the number of elements in the resulting sorted set",
    }

    /// Subtract multiple sorted sets and store the resulting sorted set in a new key
    "zdiffstore" "destination:key numkeys:int key#1..." => store_difference {
        arity: -4, flags: "write denyoom movablekeys", keys: &[key(1, "OW update"), counted(2, "RO access")],
        order: Announces,
        feature: DataTypes, since: "6.2.0",
        complexity: "O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the \
                     size of the first set, and K is the size of the result set",
    }

    /// Add multiple sorted sets
    "zunion" "numkeys:int key... [WEIGHTS weight:int...] [AGGREGATE aggregate(SUM | MIN | MAX | COUNT@8.8.0)] \
              [WITHSCORES]" => union {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        later_options: &[(Redis8Behavior, has_count)], corrections: &[Redis88Results],
        feature: DataTypes, since: "6.2.0",
        complexity: "O(N)+O(M*log(M)) with N being the sum of the sizes of the input sorted sets, and M being the \
                     number of elements in the resulting sorted set",
    }

    /// Intersect multiple sorted sets
    "zinter" "numkeys:int key... [WEIGHTS weight:int...] [AGGREGATE aggregate(SUM | MIN | MAX | COUNT@8.8.0)] \
              [WITHSCORES]" => intersection {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        later_options: &[(Redis8Behavior, has_count)], corrections: &[Redis88Results],
        feature: DataTypes, since: "6.2.0",
        complexity: "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of \
                     input sorted sets and M being the number of elements in the resulting sorted set",
    }

    /// Subtract multiple sorted sets
    "zdiff" "numkeys:int key... [WITHSCORES]" => difference {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        feature: DataTypes, since: "6.2.0",
        complexity: "O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the \
                     size of the first set, and K is the size of the result set",
    }

    /// Intersect multiple sorted sets and return the cardinality of the result
    "zintercard" "numkeys:int key... [LIMIT limit:int]" => count_intersection {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        feature: DataTypes, since: "7.0.0",
        complexity: "O(N*K) worst case with N being the smallest input sorted set, K being the number of input \
                     sorted sets",
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum How {
    Union,
    Intersection,
    Difference,
}

/// How the scores of a member in several sets become one.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the sets that have the member.
    Count,
}

impl Aggregate {
    fn of(self, a: f64, b: f64) -> f64 {
        match self {
            // Opposite infinities cancel each other.
            Aggregate::Sum | Aggregate::Count => zero_if_nan(a + b),
            // Of 0 and -0, `min` and `max` take either, depending on the platform.
            Aggregate::Min | Aggregate::Max if a == b => a,
            Aggregate::Min => a.min(b),
            Aggregate::Max => a.max(b),
        }
    }
}

fn has_count(args: &dyn Words) -> bool {
    (3..args.count()).any(|at| args.is(at - 1, "aggregate") && args.is(at, "count"))
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// A set to combine.
struct Source {
    set: Input,
    weight: f64,
    /// Whether each member counts with the weight, whatever its score is.
    ignores_scores: bool,
    /// Whether an infinity times 0 stays NaN instead of counting as 0. It then resets a sum to 0, and MIN and MAX ignore it.
    keeps_nan: bool,
}

enum Input {
    Plain(Members),
    Sorted(SortedSet),
}

impl Source {
    fn read(keys: &mut Keys<'_, '_>, key: &[u8]) -> Result<Self, Stop> {
        let set = match keys.find_uncounted(key)?.map(|stored| stored.kind) {
            Some(Kind::Set) => Input::Plain(keys.read::<Set>(key)?.0),
            _ => Input::Sorted(keys.read(key)?),
        };
        Ok(Self {
            set,
            weight: 1.0,
            ignores_scores: false,
            keeps_nan: false,
        })
    }

    fn len(&self) -> u64 {
        match &self.set {
            Input::Plain(members) => members.len(),
            Input::Sorted(set) => set.len(),
        }
    }

    /// The members with their weighted scores.
    fn iter<'k>(&'k self, keys: &'k Keys<'_, '_>) -> Result<Ordered<'k>, Stop> {
        let all: Ordered<'k> = match &self.set {
            Input::Plain(members) => Box::new(members.iter(keys).map(|found| Ok((found?.0, 1.0)))),
            Input::Sorted(set) => set.ordered(keys, Order::Ascending)?,
        };
        Ok(Box::new(all.map(|found| {
            found.map(|(member, score)| (member, self.weigh(score)))
        })))
    }

    /// The weighted score of a member.
    fn get(&self, keys: &Keys<'_, '_>, member: &[u8]) -> Result<Option<f64>, EngineError> {
        let score = match &self.set {
            Input::Plain(members) => members.get(keys, member)?.map(|_| 1.0),
            Input::Sorted(set) => set.score(keys, member)?,
        };
        Ok(score.map(|score| self.weigh(score)))
    }

    fn weigh(&self, score: f64) -> f64 {
        if self.ignores_scores {
            self.weight
        } else if self.keeps_nan {
            score * self.weight
        } else {
            zero_if_nan(score * self.weight)
        }
    }
}

/// The parsed arguments.
struct Params {
    sources: Vec<Source>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: u64,
}

/// `at` is the index of the number of keys.
fn parse(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    at: usize,
    how: How,
    replies: bool,
) -> Result<Params, Stop> {
    let count = args.int(at)?;
    if count < 1 {
        let name = String::from_utf8_lossy(args.get(0)?).to_lowercase();
        return Err(Failure::from(format!("ERR at least 1 input key is needed for '{name}' command")).into());
    }
    let names = args.from(at + 1);
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    if count > names.len() {
        return Err(Failure::SYNTAX.into());
    }
    crate::commands::limits::check_repeats(&names[..count])?;
    let mut params = Params {
        sources: names[..count]
            .iter()
            .map(|key| Source::read(keys, key))
            .collect::<Result<_, _>>()?,
        aggregate: Aggregate::Sum,
        with_scores: false,
        limit: 0,
    };
    let counts = args.is(0, "zintercard");
    let mut at = at + 1 + count;
    while at < args.len() {
        let left = args.len() - at - 1;
        if how != How::Difference && !counts && left >= count && args.is(at, "weights") {
            for (source, weight) in params.sources.iter_mut().zip(args.from(at + 1)) {
                source.weight =
                    number(weight).map_err(|_| Failure::new("ERR weight value is not a float"))?;
            }
            at += count;
        } else if how != How::Difference && !counts && left >= 1 && args.is(at, "aggregate") {
            at += 1;
            params.aggregate = if args.is(at, "sum") {
                Aggregate::Sum
            } else if args.is(at, "min") {
                Aggregate::Min
            } else if args.is(at, "max") {
                Aggregate::Max
            } else if args.is(at, "count") && keys.follows_redis_8() {
                Aggregate::Count
            } else {
                return Err(Failure::SYNTAX.into());
            };
        } else if replies && !counts && args.is(at, "withscores") {
            params.with_scores = true;
        } else if counts && left >= 1 && args.is(at, "limit") {
            at += 1;
            params.limit = args.at_least(at, 0, "ERR LIMIT can't be negative")?;
        } else {
            return Err(Failure::SYNTAX.into());
        }
        at += 1;
    }
    for source in &mut params.sources {
        source.ignores_scores = matches!(params.aggregate, Aggregate::Count);
    }
    if how != How::Difference && keys.follows_redis_8_8() {
        // Rounding depends on the order of a sum, and Redis begins with the smallest set.
        params.sources.sort_by_key(Source::len);
        for later in &mut params.sources[1..] {
            later.keeps_nan = how == How::Intersection;
        }
    }
    Ok(params)
}

/// The resulting members, sorted by score.
fn combine(keys: &Keys<'_, '_>, params: &Params, how: How) -> Result<Vec<Scored>, Stop> {
    let mut found = match how {
        How::Union => unite(keys, params)?,
        How::Intersection => intersect(keys, params)?,
        How::Difference => subtract(keys, params)?,
    };
    // 0.0 and -0.0 are the same score.
    found.sort_unstable_by(|a, b| (a.1 + 0.0).total_cmp(&(b.1 + 0.0)).then_with(|| a.0.cmp(&b.0)));
    Ok(found)
}

fn unite(keys: &Keys<'_, '_>, params: &Params) -> Result<Vec<Scored>, Stop> {
    let mut found: BTreeMap<Bytes, f64> = BTreeMap::new();
    try_each(&params.sources, |source| {
        for member in source.iter(keys)? {
            let (member, score) = member?;
            found
                .entry(member)
                .and_modify(|sum| *sum = params.aggregate.of(*sum, score))
                .or_insert(score);
        }
        Ok(())
    })?;
    Ok(Vec::from_iter(found))
}

/// Scans only the smallest set. Scores are still added in the order of the sources, because rounding depends on
/// it.
fn intersect(keys: &Keys<'_, '_>, params: &Params) -> Result<Vec<Scored>, Stop> {
    let (mut found, sources) = (Vec::new(), params.sources.iter().enumerate());
    let Some((smallest, driver)) = sources.clone().min_by_key(|(_, source)| source.len()) else {
        return Ok(found);
    };
    for member in driver.iter(keys)? {
        let ((member, known), mut sum) = (member?, None);
        let is_common = is_in_all(sources.clone(), |(at, source)| {
            let score = if at == smallest {
                Some(known)
            } else {
                source.get(keys, &member)?
            };
            sum = score.map(|score| sum.map_or(score, |sum| params.aggregate.of(sum, score)));
            Ok(sum.is_some())
        })?;
        if !is_common {
            continue;
        }
        found.extend(sum.map(|sum| (member, sum)));
        if found.len() as u64 == params.limit {
            break;
        }
    }
    Ok(found)
}

/// Each further set is either scanned or probed per member, whichever is less work.
fn subtract(keys: &Keys<'_, '_>, params: &Params) -> Result<Vec<Scored>, Stop> {
    let Some((first, others)) = params.sources.split_first() else {
        return Ok(Vec::new());
    };
    let mut left: BTreeMap<Bytes, f64> = first.iter(keys)?.collect::<Result<_, _>>()?;
    try_each(others, |source| {
        if source.len() <= left.len() as u64 {
            for member in source.iter(keys)? {
                left.remove(&member?.0);
            }
        } else {
            for (member, score) in std::mem::take(&mut left) {
                if absent_if_missed(source.get(keys, &member))?.is_none() {
                    left.insert(member, score);
                }
            }
        }
        Ok(())
    })?;
    Ok(Vec::from_iter(left))
}

fn reply_with(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, how: How) -> Done {
    let params = parse(keys, args, 1, how, true)?;
    put(reply, combine(keys, &params, how)?, params.with_scores);
    Ok(())
}

fn store(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, how: How) -> Done {
    let target = args.get(1)?;
    let params = parse(keys, args, 2, how, false)?;
    let found = combine(keys, &params, how)?;
    let stored = SortedSet::of(keys, slot_of(target), found)?;
    reply.length(stored.len());
    let event = match how {
        How::Union => "zunionstore",
        How::Intersection => "zinterstore",
        How::Difference => "zdiffstore",
    };
    keys.store(target, stored, Class::SortedSet, event)
}

fn union(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, How::Union)
}

fn intersection(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, How::Intersection)
}

fn difference(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, How::Difference)
}

fn store_union(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    store(keys, args, reply, How::Union)
}

fn store_intersection(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    store(keys, args, reply, How::Intersection)
}

fn store_difference(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    store(keys, args, reply, How::Difference)
}

fn count_intersection(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let params = parse(keys, args, 1, How::Intersection, true)?;
    reply.length(intersect(keys, &params)?.len() as u64);
    Ok(())
}
