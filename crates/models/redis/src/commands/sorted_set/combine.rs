//! Unions, intersections and differences of sorted sets. A plain set counts as one whose scores are all 1.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use quorate_model_common::txn::ROW_BYTES;
use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::range::put;
use super::{Args, Done, Failure, Function, Scored, SortedSet, Stop, commands, number};
use crate::collections::{Excluded, Members, Ordered, Set};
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
        added: DataTypes, since: "2.0.0",
        complexity: "O(N)+O(M log(M)) with N being the sum of the sizes of the input sorted sets, and M being the \
                     number of elements in the resulting sorted set",
    }

    /// Intersect multiple sorted sets and store the resulting sorted set in a new key
    "zinterstore" "destination:key numkeys:int key#1... [WEIGHTS weight:int...] [AGGREGATE aggregate(SUM | MIN | \
                   MAX | COUNT@8.8.0)]" => store_intersection {
        arity: -4, flags: "write denyoom movablekeys", keys: &[key(1, "OW update"), counted(2, "RO access")],
        order: Announces,
        later_options: &[(Redis8Behavior, has_count)], corrections: &[Redis88Results],
        added: DataTypes, since: "2.0.0",
        complexity: "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of \
                     input sorted sets and M being the number of elements in the resulting sorted set",
    }

    /// Subtract multiple sorted sets and store the resulting sorted set in a new key
    "zdiffstore" "destination:key numkeys:int key#1..." => store_difference {
        arity: -4, flags: "write denyoom movablekeys", keys: &[key(1, "OW update"), counted(2, "RO access")],
        order: Announces,
        added: DataTypes, since: "6.2.0",
        complexity: "O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the \
                     size of the first set, and K is the size of the result set",
    }

    /// Add multiple sorted sets
    "zunion" "numkeys:int key... [WEIGHTS weight:int...] [AGGREGATE aggregate(SUM | MIN | MAX | COUNT@8.8.0)] \
              [WITHSCORES]" => union {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        later_options: &[(Redis8Behavior, has_count)], corrections: &[Redis88Results],
        added: DataTypes, since: "6.2.0",
        complexity: "O(N)+O(M*log(M)) with N being the sum of the sizes of the input sorted sets, and M being the \
                     number of elements in the resulting sorted set",
    }

    /// Intersect multiple sorted sets
    "zinter" "numkeys:int key... [WEIGHTS weight:int...] [AGGREGATE aggregate(SUM | MIN | MAX | COUNT@8.8.0)] \
              [WITHSCORES]" => intersection {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        later_options: &[(Redis8Behavior, has_count)], corrections: &[Redis88Results],
        added: DataTypes, since: "6.2.0",
        complexity: "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of \
                     input sorted sets and M being the number of elements in the resulting sorted set",
    }

    /// Subtract multiple sorted sets
    "zdiff" "numkeys:int key... [WITHSCORES]" => difference {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        added: DataTypes, since: "6.2.0",
        complexity: "O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the \
                     size of the first set, and K is the size of the result set",
    }

    /// Intersect multiple sorted sets and return the cardinality of the result
    "zintercard" "numkeys:int key... [LIMIT limit:int]" => count_intersection {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        added: DataTypes, since: "7.0.0",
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
    fn iter<'k>(&'k self, keys: &'k Keys<'_, '_>) -> Result<Ordered<'k>, EngineError> {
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

/// Takes a member of the result, and returns whether it wants more.
type Found<'f> = &'f mut dyn FnMut(Scored) -> Result<bool, EngineError>;

/// Finds each member of the result once, in any order. It keeps none of its reads.
fn combine(keys: &Keys<'_, '_>, params: &Params, how: How, found: Found<'_>) -> Result<(), EngineError> {
    match how {
        How::Union => unite(keys, params, found),
        How::Intersection => intersect(keys, params, found),
        How::Difference => subtract(keys, params, found),
    }
}

/// Adds the scores up in memory if the members fit there. Otherwise each member is looked up in the other sets.
fn unite(keys: &Keys<'_, '_>, params: &Params, found: Found<'_>) -> Result<(), EngineError> {
    let (mut sums, mut bytes, bytes_max) = (BTreeMap::new(), 0, keys.one_step_bytes());
    try_each(&params.sources, |source| {
        let mut members = source.iter(keys)?;
        while bytes <= bytes_max
            && let Some((member, score)) = members.next().transpose()?
        {
            match sums.entry(member) {
                Entry::Occupied(mut sum) => *sum.get_mut() = params.aggregate.of(*sum.get(), score),
                Entry::Vacant(place) => {
                    bytes += (place.key().len() + ROW_BYTES) as u64;
                    keys.txn.note_buffer(bytes as usize);
                    place.insert(score);
                }
            }
        }
        Ok(())
    })?;
    if bytes <= bytes_max {
        for member in sums {
            if !found(member)? {
                break;
            }
        }
        return Ok(());
    }
    drop(sums);
    for (at, source) in params.sources.iter().enumerate() {
        'members: for member in source.iter(keys)? {
            let (member, mut sum) = member?;
            for (other, score) in params
                .sources
                .iter()
                .enumerate()
                .filter(|(other, _)| *other != at)
            {
                match absent_if_missed(score.get(keys, &member))? {
                    Some(_) if other < at => continue 'members,
                    Some(score) => sum = params.aggregate.of(sum, score),
                    None => {}
                }
            }
            if !found((member, sum))? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Scans only the smallest set. Scores are still added in the order of the sources, because rounding depends on
/// it.
fn intersect(keys: &Keys<'_, '_>, params: &Params, found: Found<'_>) -> Result<(), EngineError> {
    let sources = params.sources.iter().enumerate();
    let Some((smallest, driver)) = sources.clone().min_by_key(|(_, source)| source.len()) else {
        return Ok(());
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
        if let Some(sum) = sum.filter(|_| is_common)
            && !found((member, sum))?
        {
            break;
        }
    }
    Ok(())
}

/// Each further set is either scanned or probed per member, whichever is less work, as long as its members fit into memory.
fn subtract(keys: &Keys<'_, '_>, params: &Params, found: Found<'_>) -> Result<(), EngineError> {
    let Some((first, others)) = params.sources.split_first() else {
        return Ok(());
    };
    let (mut excluded, mut probed) = (Excluded::new(keys), Vec::new());
    try_each(others, |source| {
        if source.len() > first.len() || !excluded.add(keys, source.iter(keys)?)? {
            probed.push(source);
        }
        Ok(())
    })?;
    'members: for member in first.iter(keys)? {
        let member = member?;
        if excluded.contains(&member.0) {
            continue;
        }
        for source in &probed {
            if absent_if_missed(source.get(keys, &member.0))?.is_some() {
                continue 'members;
            }
        }
        if !found(member)? {
            break;
        }
    }
    Ok(())
}

fn sort(members: &mut [Scored]) {
    // 0.0 and -0.0 are the same score.
    members.sort_unstable_by(|a, b| (a.1 + 0.0).total_cmp(&(b.1 + 0.0)).then_with(|| a.0.cmp(&b.0)));
}

fn reply_with(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, how: How) -> Done {
    let params = parse(keys, args, 1, how, true)?;
    let mut all = Vec::new();
    keys.txn.set_holds_reads(false);
    combine(keys, &params, how, &mut |member| {
        keys.txn.hold(member.0.len() + ROW_BYTES / 2)?;
        all.push(member);
        Ok(true)
    })?;
    sort(&mut all);
    put(reply, all, params.with_scores);
    Ok(())
}

fn store(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, how: How) -> Done {
    let target = args.get(1)?;
    let params = parse(keys, args, 2, how, false)?;
    let stored = SortedSet::collect(keys, slot_of(target), sort, |keys, sink| {
        let mut found = |member: Scored| {
            let bytes = member.0.len();
            sink.add(keys, member, bytes)
        };
        combine(keys, &params, how, &mut found).map(|()| true)
    })?;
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
    let mut count = 0;
    keys.txn.set_holds_reads(false);
    intersect(keys, &params, &mut |_| {
        count += 1;
        Ok(count != params.limit)
    })?;
    reply.length(count);
    Ok(())
}
