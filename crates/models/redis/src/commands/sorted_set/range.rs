//! Commands on ranges of a sorted set: by rank, by score, or lexicographical.

use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::bounds::{By, Range};
use super::{Args, Done, Failure, Function, commands};
use crate::collections::{Ordered, Scored, SortedSet};
use crate::commands::limits::ReplyLimit;
use crate::keys::{Class, Keys, Sink};
use crate::layout::slot_of;
use crate::txn::Order;

commands! {
    for Function { group: "sorted-set", acl: "sortedset" }

    /// Store a range of members from sorted set into another key
    "zrangestore" "dst:key src:key#1 min max [sortby(BYSCORE | BYLEX)] [REV] [LIMIT offset_count(offset:int \
                   count:int)]" => store {
        arity: -5, flags: "write denyoom", keys: &[key(1, "OW update"), key(2, "RO access")], corrections: &[Corrections],
        order: Announces,
        added: DataTypes, since: "6.2.0",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     stored into the destination key",
    }

    /// Remove all members in a sorted set within the given indexes
    "zremrangebyrank" "key start:int stop:int" => remove_by_rank {
        arity: 4, flags: "write", keys: &[key(1, "RW delete")], frees: Always, corrections: &[Corrections], order: Plain,
        added: DataTypes, since: "2.0.0",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     removed by the operation",
    }

    /// Remove all members in a sorted set within the given scores
    "zremrangebyscore" "key min:float max:float" => remove_by_score {
        arity: 4, flags: "write", keys: &[key(1, "RW delete")], frees: Always, corrections: &[Corrections], order: Plain,
        added: DataTypes, since: "1.2.0",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     removed by the operation",
    }

    /// Remove all members in a sorted set between the given lexicographical range
    "zremrangebylex" "key min max" => remove_by_member {
        arity: 4, flags: "write", keys: &[key(1, "RW delete")], frees: Always, corrections: &[Corrections], order: Plain,
        added: DataTypes, since: "2.8.9",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     removed by the operation",
    }

    /// Count the members in a sorted set with scores within the given values
    "zcount" "key min:float max:float" => count_by_score {
        arity: 4, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: DataTypes, since: "2.0.0",
        complexity: "O(log(N)) with N being the number of elements in the sorted set",
    }

    /// Count the number of members in a sorted set between a given lexicographical range
    "zlexcount" "key min max" => count_by_member {
        arity: 4, flags: "readonly fast", keys: &[key(1, "RO access")], corrections: &[Corrections],
        added: DataTypes, since: "2.8.9",
        complexity: "O(log(N)) with N being the number of elements in the sorted set",
    }

    /// Return a range of members in a sorted set
    "zrange" "key start stop [sortby(BYSCORE | BYLEX)@6.2.0] [REV@6.2.0] [LIMIT offset_count(offset:int \
              count:int)@6.2.0] [WITHSCORES]" => range {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")], corrections: &[Corrections],
        added: DataTypes, since: "1.2.0",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     returned",
    }

    /// Return a range of members in a sorted set, by index, with scores ordered from high to low
    "zrevrange" "key start:int stop:int [WITHSCORES]" => reverse {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")], corrections: &[Corrections],
        added: DataTypes, since: "1.2.0",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     returned",
    }

    /// Return a range of members in a sorted set, by score
    "zrangebyscore" "key min:float max:float [WITHSCORES@2.0.0] [LIMIT offset_count(offset:int count:int)]" => by_score {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")], corrections: &[Corrections],
        added: DataTypes, since: "1.0.5",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you \
                     can consider it O(log(N))",
    }

    /// Return a range of members in a sorted set, by score, with scores ordered from high to low
    "zrevrangebyscore" "key max:float min:float [WITHSCORES] [LIMIT offset_count(offset:int count:int)]"
    => reverse_by_score {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")], corrections: &[Corrections],
        added: DataTypes, since: "2.2.0",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you \
                     can consider it O(log(N))",
    }

    /// Return a range of members in a sorted set, by lexicographical range
    "zrangebylex" "key min max [LIMIT offset_count(offset:int count:int)]" => by_member {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")], corrections: &[Corrections],
        added: DataTypes, since: "2.8.9",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you \
                     can consider it O(log(N))",
    }

    /// Return a range of members in a sorted set, by lexicographical range, ordered from higher to lower strings.
    "zrevrangebylex" "key max min [LIMIT offset_count(offset:int count:int)]" => reverse_by_member {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")], corrections: &[Corrections],
        added: DataTypes, since: "2.8.9",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements \
                     being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you \
                     can consider it O(log(N))",
    }
}

/// Replies with members, and their scores if they are wanted.
pub(super) fn put(reply: &mut ReplyWriter, members: Vec<Scored>, with_scores: bool) {
    if with_scores {
        reply.pairs(members.len());
    } else {
        reply.array(members.len());
    }
    for (member, score) in members {
        reply.bulk(&member);
        if with_scores {
            reply.double(score);
        }
    }
}

/// The parsed arguments of ZRANGE and its variants.
struct Params {
    range: Range,
    order: Order,
    limit: Option<(i64, i64)>,
    with_scores: bool,
}

impl Params {
    /// `bounds` is the index of the first bound. `by` and `order` are set if the command's name implies them;
    /// otherwise options decide.
    fn parse(
        args: &Args<'_>,
        bounds: usize,
        by: Option<By>,
        order: Option<Order>,
        stores: bool,
    ) -> Result<Self, Failure> {
        let (mut asked_by, mut asked_order, mut limit, mut with_scores) = (by, order, None, false);
        let mut at = bounds + 2;
        while at < args.len() {
            if !stores && args.is(at, "withscores") {
                with_scores = true;
            } else if args.is(at, "limit") && at + 2 < args.len() {
                limit = Some((args.int(at + 1)?, args.int(at + 2)?));
                at += 2;
            } else if asked_order.is_none() && args.is(at, "rev") {
                asked_order = Some(Order::Descending);
            } else if asked_by.is_none() && args.is(at, "bylex") {
                asked_by = Some(By::Member);
            } else if asked_by.is_none() && args.is(at, "byscore") {
                asked_by = Some(By::Score);
            } else {
                return Err(Failure::SYNTAX);
            }
            at += 1;
        }
        let (by, order) = (
            asked_by.unwrap_or(By::Rank),
            asked_order.unwrap_or(Order::Ascending),
        );
        // With ranks, Redis treats a count of -1 as if there were no LIMIT.
        let limit = limit.filter(|(_, count)| by != By::Rank || *count != -1);
        if limit.is_some() && by == By::Rank {
            return Err(Failure::new(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == By::Member {
            return Err(Failure::new(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        let (mut min, mut max) = (args.get(bounds)?, args.get(bounds + 1)?);
        if order == Order::Descending && by != By::Rank {
            (min, max) = (max, min);
        }
        Ok(Self {
            range: Range::parse(by, min, max)?,
            order,
            limit,
            with_scores,
        })
    }

    fn of<'k>(&'k self, keys: &'k Keys<'_, '_>, set: &'k SortedSet) -> Result<Ordered<'k>, EngineError> {
        let (offset, count) = match self.limit {
            None => (0, u64::MAX),
            Some((..0, _)) => (0, 0),
            // A negative count is no limit.
            Some((offset, count)) => (offset.unsigned_abs(), count.cast_unsigned()),
        };
        self.range.members(keys, set, self.order, offset, count)
    }
}

fn reply_with(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    by: Option<By>,
    order: Option<Order>,
) -> Done {
    let asked = Params::parse(args, 2, by, order, false)?;
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    let (mut found, mut bytes) = (Vec::new(), 0);
    for member in asked.of(keys, &set)? {
        let member = member?;
        bytes += member.0.len();
        ReplyLimit::of(reply).check(bytes)?;
        keys.txn.hold(size_of::<Scored>())?;
        found.push(member);
    }
    put(reply, found, asked.with_scores);
    Ok(())
}

fn range(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, None, None)
}

fn reverse(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, Some(By::Rank), Some(Order::Descending))
}

fn by_score(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, Some(By::Score), Some(Order::Ascending))
}

fn reverse_by_score(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, Some(By::Score), Some(Order::Descending))
}

fn by_member(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, Some(By::Member), Some(Order::Ascending))
}

fn reverse_by_member(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply_with(keys, args, reply, Some(By::Member), Some(Order::Descending))
}

fn store(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let target = args.get(1)?;
    let asked = Params::parse(args, 3, None, None, true)?;
    let set = keys.read::<SortedSet>(args.get(2)?)?;
    let stored = SortedSet::collect(
        keys,
        slot_of(target),
        |_| {},
        |keys, sink| sink.extend(keys, asked.of(keys, &set)?, |(member, _)| member.len()),
    )?;
    reply.length(stored.len());
    keys.store(target, stored, Class::SortedSet, "zrangestore")
}

fn count(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, by: By) -> Done {
    let range = Range::parse(by, args.get(2)?, args.get(3)?)?;
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    reply.length(range.count(keys, &set)?);
    Ok(())
}

fn count_by_score(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    count(keys, args, reply, By::Score)
}

fn count_by_member(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    count(keys, args, reply, By::Member)
}

fn remove(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, by: By) -> Done {
    let range = Range::parse(by, args.get(2)?, args.get(3)?)?;
    let key = args.get(1)?;
    let mut set = keys.open::<SortedSet>(key)?;
    let event = match by {
        By::Rank => "zremrangebyrank",
        By::Score => "zremrangebyscore",
        By::Member => "zremrangebylex",
    };
    let (all, ranks) = (
        0..set.value.len(),
        range.ranks(keys, &set.value, Order::Ascending)?,
    );
    if range.has_all(all.end) || ranks.is_some_and(|(_, ranks)| ranks == all) {
        reply.length(set.value.len());
        if keys.delete(key)? {
            keys.notify(Class::SortedSet, event, key);
            keys.notify(Class::Generic, "del", key);
        }
        return Ok(());
    }
    let scan = |set: &SortedSet, keys: &Keys<'_, '_>, sink: &mut Sink<'_, _>| {
        let found = range.members(keys, set, Order::Ascending, 0, u64::MAX)?;
        sink.extend(keys, found, |(member, _)| member.len())
    };
    let before = set.value.len();
    set.value.remove_found(keys, scan, |_, _| {})?;
    reply.length(before - set.value.len());
    if before == set.value.len() {
        return Ok(());
    }
    keys.close_with(key, set, Class::SortedSet, event);
    Ok(())
}

fn remove_by_rank(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    remove(keys, args, reply, By::Rank)
}

fn remove_by_score(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    remove(keys, args, reply, By::Score)
}

fn remove_by_member(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    remove(keys, args, reply, By::Member)
}
