//! Every command on keys stays within the complexity that Redis documents, give or take a logarithm.
//!
//! Each case of `cases.txt` runs at two sizes a factor of ten apart, after each history of its subjects, on new and on converted
//! data. With `--nocapture` the counts are printed.
//!
//! A *subject* is a kind of value, and a *history* the writes and deletes that have produced it; see `subjects.rs`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::commands::{self, Spec};
use quorate_proto::{Resp, Token};
use quorate_testing::RedisServer;

use super::engine::Cost;
use super::shard::Shard;
use super::subjects::{History, SIZES, SUBJECTS, Subject};
use crate::redis::{line, peer::Redis};

/// The allowed cost at ten times the elements, for a command that touches few: a factor, plus a constant. One more
/// level of a tree fits into that.
const FEW: (usize, Cost) = (2, Cost { rows: 4, bytes: 3000 });
/// The same for a command that touches all elements.
const ALL: (usize, Cost) = (16, Cost { rows: 0, bytes: 0 });
/// What a history may cost, compared with a fresh key of that size. A removal may have to take a step of a renewal, or
/// go down a stream's tree of gaps a few times for each queue.
const WORN: (usize, Cost) = (
    6,
    Cost {
        rows: 250,
        bytes: 32_000,
    },
);

/// Commands that pick at random count by their average.
const PICKS: usize = 16;

struct Case {
    subjects: Vec<&'static str>,
    documented: &'static str,
    growth: (usize, Cost),
    request: &'static str,
    reply: Option<&'static str>,
}

fn cases() -> Vec<Case> {
    let (mut cases, mut subjects) = (Vec::new(), Vec::new());
    for line in include_str!("cases.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        if line.starts_with('[') {
            subjects = line.trim_matches(['[', ']']).split(' ').collect();
            assert!(
                subjects
                    .iter()
                    .all(|name| SUBJECTS.iter().any(|subject| subject.name == *name)),
                "{line}"
            );
            continue;
        }
        let cells: Vec<_> = line
            .split('|')
            .flat_map(|cell| cell.split("=>"))
            .map(str::trim)
            .collect();
        cases.push(Case {
            subjects: subjects.clone(),
            documented: cells[0],
            growth: match cells[1] {
                "few" => FEW,
                "all" => ALL,
                _ => panic!("{line}"),
            },
            request: cells[2],
            reply: cells.get(3).copied(),
        });
    }
    cases
}

impl Case {
    fn spec(&self) -> &'static Spec {
        let words: Vec<_> = self.request.split(' ').take(2).collect();
        let name = words.join("|");
        let subcommand = commands::all().find(|spec| spec.name == name);
        subcommand
            .or_else(|| commands::find(words[0].as_bytes()))
            .unwrap()
    }

    /// In database 0 these are no work of a shard's keys: the store drops a space, or the coordinator copies.
    /// RANDOMKEY reads the counts of slots there, which `listings.rs` bounds.
    fn runs_in(&self, database: u8) -> bool {
        database > 0 || !["flushdb", "flushall", "swapdb", "move", "randomkey"].contains(&self.spec().name)
    }

    /// Returns the cost of the case, or why its command had no effect.
    fn measure(&self, shard: &mut Shard, elements: &[usize]) -> Result<Cost, String> {
        let mut args = line(&filled_in(self.request, elements));
        if let Some(payload) = args.iter_mut().find(|word| *word == "$dump") {
            *payload = text_of(&shard.probe(line("dump k"))[0]).unwrap();
        }
        let spec = self.spec();
        let runs = if spec.name.contains("rand") || spec.name == "spop" {
            PICKS
        } else {
            1
        };
        shard.cost();
        let reply: Vec<_> = (0..runs).flat_map(|_| shard.probe(args.clone())).collect();
        let (Cost { rows, bytes }, has_written) = (shard.full_cost(), std::mem::take(&mut shard.has_written));
        let wanted = self.reply.map(|wanted| filled_in(wanted, elements));
        let mut texts = reply.iter().filter_map(text_of);
        let has_worked = match (&reply[..], wanted.as_deref()) {
            ([Token::Error(text)], wanted) => {
                wanted.is_some_and(|wanted| String::from_utf8_lossy(text).contains(wanted))
            }
            (_, wanted) if spec.has_flag("write") && !has_written && wanted != Some("0") => false,
            (_, Some(wanted)) => texts.any(|text| text == wanted),
            (_, None) => texts.any(|text| !matches!(&text[..], b"" | b"0" | b"-1" | b"-2" | b"none")),
        };
        let cost = Cost {
            rows: rows / runs,
            bytes: bytes / runs,
        };
        has_worked
            .then_some(cost)
            .ok_or_else(|| format!("replies {:.200}", format!("{reply:?}")))
    }
}

fn text_of(token: &Token) -> Option<Bytes> {
    match token {
        Token::Status(text) | Token::Bulk(text) | Token::Number(text) => Some(text.clone()),
        Token::Int(number) => Some(number.to_string().into()),
        Token::Bool(is_true) => Some(u8::from(*is_true).to_string().into()),
        Token::Versioned(tokens) => Some(tokens.clone()),
        Token::Double(number) => Some(number.to_string().into()),
        _ => None,
    }
}

fn filled_in(text: &str, elements: &[usize]) -> String {
    let (count, half) = (elements.len(), elements.len() / 2);
    let places = [("$a", 0), ("$b", half - 1), ("$m", half), ("$z", count - 1)];
    let named = places.map(|(name, at)| (name, elements[at])).into_iter();
    named
        .chain([("$n", count), ("$h", half), ("$t", count - 3)])
        .fold(text.to_owned(), |text, (name, number)| {
            text.replace(name, &number.to_string())
        })
}

fn within(cost: Cost, base: Cost, (factor, more): (usize, Cost)) -> Result<(), String> {
    let fits = cost.rows <= factor * base.rows + more.rows && cost.bytes <= factor * base.bytes + more.bytes;
    fits.then_some(())
        .ok_or_else(|| format!("{cost:?} is more than {factor} times {base:?}"))
}

/// The database, and whether the data is converted, for each history. Those that take long to build alternate.
fn settings(subject: &Subject) -> Vec<(History, u8, bool)> {
    let mut all = Vec::new();
    for is_converted in [false, true] {
        for history in subject.histories.iter().copied() {
            let has_turn = |database: &u8| {
                history == History::Fresh || *database == (history as u8 + u8::from(is_converted)) % 2
            };
            all.extend(
                (0..2)
                    .filter(has_turn)
                    .map(|database| (history, database, is_converted)),
            );
        }
    }
    all
}

fn check(name: &str) {
    let subject = SUBJECTS.iter().find(|subject| subject.name == name).unwrap();
    let mut cases = cases();
    cases.retain(|case| case.subjects.contains(&subject.name));
    let (mut fresh, mut faults) = (BTreeMap::new(), Vec::new());
    for (history, database, is_converted) in settings(subject) {
        let mut empty = Shard::of_old_forms(database);
        if !is_converted {
            empty.upgrade();
        }
        let mut shards = subject.build(&empty, history);
        let elements = SIZES.map(|size| history.left(size));
        for (shard, elements) in shards.iter_mut().zip(&elements) {
            shard.run(&filled_in(subject.end, elements));
            shard.upgrade();
        }
        shards[1].tries_budgets = !is_converted;
        for case in cases.iter().filter(|case| case.runs_in(database)) {
            let forms = if is_converted { "converted" } else { "new" };
            let what = format!(
                "{} ({}, {history:?}, database {database}, {forms})",
                case.request, subject.name
            );
            let mut judge = || {
                let large = case.measure(&mut shards[0], &elements[0])?;
                let small = case.measure(&mut shards[1], &elements[1])?;
                println!("{what}: {small:?}, {large:?}");
                let base = *fresh.entry((case.request, database)).or_insert([large, small]);
                if history == History::Fresh {
                    within(large, small, case.growth)?;
                }
                within(large, base[0], WORN)?;
                within(small, base[1], WORN)
            };
            faults.extend(judge().err().map(|fault| format!("{what}: {fault}")));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

macro_rules! a_test_for_each {
    ($($subject:ident)+) => {
        const _: () = assert!([$(stringify!($subject)),+].len() == SUBJECTS.len());

        mod commands_cost_what_redis_documents {
            $(#[test]
            fn $subject() {
                super::check(stringify!($subject));
            })+
        }
    };
}

a_test_for_each!(string counter keys list set hash timed zset lex geo json bloom stream);

#[test]
fn every_command_on_keys_has_a_case() {
    let covered: BTreeSet<_> = cases().iter().map(|case| case.spec().name).collect();
    let on_keys = commands::all()
        .filter(|spec| !spec.keys.is_empty() && !spec.is_in("pubsub") || spec.is_in("keyspace"));
    let names = on_keys
        .map(|spec| spec.name)
        .chain(["dbsize", "keys", "randomkey", "scan"]);
    let missing: Vec<_> = names.filter(|name| !covered.contains(name)).collect();
    assert!(missing.is_empty(), "cases.txt lacks {missing:?}");
}

#[test]
#[ignore = "needs Redis 8 in QUORATE_REDIS_8"]
fn the_cases_quote_what_redis_documents() {
    let mut redis = Redis::of(RedisServer::start(), Resp::Two);
    // This Redis may lack the modules.
    for case in cases()
        .into_iter()
        .filter(|case| !["json", "bloom"].contains(&case.spec().group))
    {
        let docs =
            String::from_utf8(redis.run(&line(&format!("command docs {}", case.spec().name)))).unwrap();
        let documented = docs
            .lines()
            .skip_while(|line| *line != "complexity")
            .nth(2)
            .unwrap_or("nothing");
        assert!(
            case.documented
                .split(", ")
                .all(|bound| documented.contains(bound)),
            "{}: {documented}",
            case.request
        );
    }
}
