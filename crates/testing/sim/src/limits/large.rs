//! A simulated client that checks commands on collections that are several times larger than the *budget*, the memory that
//! one write may use. It builds them, and then copies, renames, sorts and trims them (A13, A14). These simulations shrink
//! the budget, so that this is cheap.
//!
//! Codes such as A13 name rules in `docs/internals/rules.md`.

use std::ops::Range;

use quorate_client_core::resp::Reply;
use quorate_proto::limits;

use super::client::{Client, Words, words};
use super::programs::{Ended, THINK_US_MAX, UNCHANGED, is_refusal};
use crate::violation::Violation;

const SUCCEEDS: &str = "a copy, a rename or a trim succeeds at any size";
const KEEPS_ELEMENTS: &str = "a large collection has the elements that its commands leave";

/// On slower links a collection is only as large as one budget. Building it and moving it to another shard sends it over them many
/// times, and two such rounds must fit into the time that clients get after the faults.
const SLOW_BYTES_PER_MS: u64 = 1000;

const CALL: &str = "return redis.call(unpack(ARGV))";

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    List,
    SortedSet,
    Stream,
    Hash,
}

/// A key whose elements are consecutive numbers.
#[derive(Clone, Debug)]
struct Large {
    key: String,
    kind: Kind,
    /// The length of an element, with its leading zeros.
    width: usize,
    numbers: Range<usize>,
}

impl Large {
    fn element(&self, number: usize) -> String {
        format!("{number:0width$}", width = self.width)
    }

    fn add(&self, numbers: Range<usize>) -> Vec<Words> {
        let (key, elements) = (
            &self.key,
            numbers.map(|number| (number.to_string(), self.element(number))),
        );
        let (mut line, is_paired) = match self.kind {
            Kind::List => (words!["RPUSH", key], false),
            Kind::SortedSet => (words!["ZADD", key], true),
            Kind::Hash => (words!["HSET", key], true),
            Kind::Stream => {
                let adds = elements.map(|(id, element)| words!["XADD", key, id, "f", element]);
                return [words!["MULTI"]]
                    .into_iter()
                    .chain(adds)
                    .chain([words!["EXEC"]])
                    .collect();
            }
        };
        for (number, element) in elements {
            line.extend(
                is_paired
                    .then_some(number)
                    .into_iter()
                    .chain([element])
                    .map(String::into_bytes),
            );
        }
        vec![line]
    }

    fn count(&self) -> Words {
        let name = match self.kind {
            Kind::List => "LLEN",
            Kind::SortedSet => "ZCARD",
            Kind::Stream => "XLEN",
            Kind::Hash => "HLEN",
        };
        words![name, self.key]
    }

    fn get(&self, number: usize) -> Words {
        let (key, id, rank) = (
            &self.key,
            number.to_string(),
            (number - self.numbers.start).to_string(),
        );
        match self.kind {
            Kind::List => words!["LINDEX", key, rank],
            Kind::SortedSet => words!["ZRANGE", key, rank, rank],
            Kind::Stream => words!["XRANGE", key, id, id],
            Kind::Hash => words!["HGET", key, id],
        }
    }

    /// The command that removes the elements before this one.
    fn trim(&self, first: usize) -> Option<Words> {
        let (key, count) = (&self.key, first - self.numbers.start);
        Some(match self.kind {
            Kind::List => words!["LTRIM", key, count.to_string(), "-1"],
            Kind::SortedSet => words!["ZREMRANGEBYRANK", key, "0", (count - 1).to_string()],
            Kind::Stream => words!["XTRIM", key, "MINID", first.to_string()],
            Kind::Hash => return None,
        })
    }

    /// Checks its length, and some of its elements.
    async fn check(&self, client: &mut Client) -> Result<(), Violation> {
        let wrong = |reply| Violation::err(KEEPS_ELEMENTS, format!("{self:?} gives {reply:?}"));
        let count = client.repeat(&[self.count()]).await;
        if count != Reply::Int(self.numbers.len() as i64) {
            return wrong(count);
        }
        let any = self.numbers.start + client.harness.below(self.numbers.len() as u64) as usize;
        for number in [any, self.numbers.end - 1] {
            let found = client.repeat(&[self.get(number)]).await;
            if !has_text(&found, self.element(number).as_bytes()) {
                return wrong(found);
            }
        }
        Ok(())
    }
}

fn has_text(reply: &Reply, text: &[u8]) -> bool {
    match reply {
        Reply::Array(replies) => replies.iter().any(|reply| has_text(reply, text)),
        reply => matches!(reply, Reply::Bulk(found) if found == text),
    }
}

/// Takes one collection after the other through its life.
pub(super) async fn change_large_collections(mut client: Client) -> Result<(), Violation> {
    for round in 0.. {
        let is_last = !client.harness.think(THINK_US_MAX).await;
        client.reconnect();
        let keys = ["{large #}", "{large #} copy", "{large #} sorted", "renamed #"];
        let keys = keys.map(|key| key.replace('#', &round.to_string()));
        if let Err(Ended::Violation(violation)) = live_through(&mut client, &keys).await {
            return Err(violation);
        }
        for key in keys {
            client.repeat(&[words!["DEL", key]]).await;
        }
        if is_last {
            break;
        }
    }
    Ok(())
}

async fn live_through(
    client: &mut Client,
    [key, copied, sorted, renamed]: &[String; 4],
) -> Result<(), Ended> {
    let (harness, limits) = (client.harness.clone(), limits::current());
    let kind = [Kind::List, Kind::SortedSet, Kind::Stream, Kind::Hash][harness.below(4) as usize];
    let width = [200, 1000][harness.below(2) as usize];
    let is_slow = (1..SLOW_BYTES_PER_MS).contains(&harness.link_bytes_per_ms);
    let count = (1 + harness.below(if is_slow { 1 } else { 3 }) as usize) * limits.budget_min / width;
    let mut large = Large {
        key: key.clone(),
        kind,
        width,
        numbers: 1..1 + count,
    };
    let step = limits.value / (width + 100);
    for first in large.numbers.clone().step_by(step) {
        let reply = client
            .write(large.add(first..(first + step).min(large.numbers.end)))
            .await?;
        expect_success(&large, &reply)?;
    }

    succeed(client, &large, words!["COPY", key, copied]).await?;
    let mut copy = Large {
        key: copied.clone(),
        ..large.clone()
    };
    copy.check(client).await?;
    // To another slot, which may be another shard's.
    expect_success(
        &copy,
        &client.write(vec![words!["RENAME", copied, renamed]]).await?,
    )?;
    copy.key.clone_from(renamed);
    copy.check(client).await?;

    if matches!(kind, Kind::List | Kind::SortedSet) {
        let mark = words!["SET", sorted, "mark"];
        let sort = vec![
            words!["MULTI"],
            mark,
            words!["SORT", key, "STORE", sorted],
            words!["EXEC"],
        ];
        let reply = client.write(sort).await?;
        let exists = client.repeat(&[words!["EXISTS", sorted]]).await;
        if is_refusal(&reply) && exists != Reply::Int(0) {
            return Err(Violation::new(UNCHANGED, format!("SORT of {large:?} gets {reply:?}")).into());
        }
        client.counts().over_budget += u64::from(is_refusal(&reply));
    }

    let first = 2 + count / 2 + harness.below(count as u64 / 2 - 2) as usize;
    if let Some(trim) = large.trim(first) {
        succeed(client, &large, trim).await?;
        large.numbers.start = first;
    }
    large.check(client).await?;
    client.counts().large += 1;
    Ok(())
}

/// Runs a command alone, in a transaction or in a script.
async fn succeed(client: &mut Client, large: &Large, command: Words) -> Result<(), Ended> {
    let lines = match client.harness.below(3) {
        0 => vec![command],
        1 => vec![words!["MULTI"], command, words!["EXEC"]],
        _ => vec![[words!["EVAL", CALL, "1", large.key], command].concat()],
    };
    Ok(expect_success(large, &client.write(lines).await?)?)
}

fn expect_success(large: &Large, reply: &Reply) -> Result<(), Violation> {
    match is_refusal(reply) {
        true => Violation::err(SUCCEEDS, format!("{large:?} gets {reply:?}")),
        false => Ok(()),
    }
}
