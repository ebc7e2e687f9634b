//! Valkey's filters of CLIENT LIST and CLIENT KILL. They are checked against the line that describes a client, so they
//! select what an operator sees there.

use bytes::Bytes;
use quorate_model_redis::DATABASES;
use quorate_proto::{ClientCondition, ClientsQuery};
use quorate_store::RouteMode;

use crate::connection::identity::Label;
use crate::connection::{Client, CommandContext};
use crate::failure::{self, Failure, Handled, Text};
use crate::wire::{Args, parse_i64};

/// The filters that also exist with `NOT-` before them, and the others.
const NEGATABLE: &str = "id type user addr laddr ip name lib-name lib-ver db flags capa";
const OTHERS: &str = "maxage idle skipme";
/// The flags that Valkey's clients can have.
const FLAGS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";
/// The filters go to every node, and each is checked against every connection.
const WORDS_MAX: usize = 1024;
const WORD_BYTES_MAX: usize = 1024;

/// The filter that a word names, and whether it is negated.
fn named(word: &[u8]) -> Option<(&'static str, bool)> {
    let find = |names: &'static str, word: &[u8]| {
        names
            .split(' ')
            .find(|name| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    match word.split_at_checked(4) {
        Some((prefix, rest)) if prefix.eq_ignore_ascii_case(b"not-") => Some((find(NEGATABLE, rest)?, true)),
        _ => Some((find(NEGATABLE, word).or_else(|| find(OTHERS, word))?, false)),
    }
}

pub(super) fn is_name(word: &[u8]) -> bool {
    named(word).is_some()
}

/// Runs a CLIENT LIST or CLIENT KILL.
pub(super) fn ask(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let conditions = match parse(ctx, args) {
        Ok(conditions) => conditions,
        Err(text) => return ctx.reply_error(&text),
    };
    let killer = args.is(1, "kill").then_some(ctx.client().identity.number);
    let is_for_all_nodes = ctx.routing().mode == RouteMode::Proxy;
    ctx.ask_clients(ClientsQuery::Matching { conditions, killer }, is_for_all_nodes);
    Ok(())
}

fn parse(ctx: &CommandContext<'_>, args: &Args) -> Result<Vec<ClientCondition>, Text> {
    if args.len() > WORDS_MAX || args.iter().any(|word| word.len() > WORD_BYTES_MAX) {
        return Err("ERR filters have at most 1024 words of 1024 bytes".into());
    }
    let (mut conditions, mut skips_asker, mut at) = (Vec::new(), args.is(1, "kill"), 2);
    while at < args.len() {
        let found = named(args.get(at)).filter(|_| at + 1 < args.len());
        let (filter, is_negated) = found.ok_or_else(|| Failure::Syntax.to_string())?;
        let further_ids = args
            .iter()
            .skip(at + 2)
            .take_while(|word| filter == "id" && parse_i64(word).is_some());
        let end = at + 2 + further_ids.count();
        let values = Vec::from_iter((at + 1..end).map(|at| args.bytes(at)));
        values.iter().try_for_each(|value| check(ctx, filter, value))?;
        if filter == "skipme" {
            skips_asker = args.is(at + 1, "yes");
        } else {
            conditions.push(ClientCondition {
                filter: filter.into(),
                values,
                is_negated,
            });
        }
        at = end;
    }
    conditions.extend(skips_asker.then(|| ClientCondition {
        filter: "id".into(),
        values: vec![ctx.client().identity.number.to_string().into()],
        is_negated: true,
    }));
    Ok(conditions)
}

/// A mistyped value must be an error: negated, it would select every client.
fn check(ctx: &CommandContext<'_>, filter: &str, value: &[u8]) -> Result<(), Text> {
    let is_among = |words: &str| {
        words
            .split(' ')
            .any(|word| value.eq_ignore_ascii_case(word.as_bytes()))
    };
    let consists_of =
        |letters: &[u8]| !value.is_empty() && value.iter().all(|letter| letters.contains(letter));
    let is_valid = match filter {
        "id" | "idle" | "maxage" => parse_i64(value).is_some_and(|number| number > 0),
        "db" => parse_i64(value).is_some_and(|number| (0..i64::from(DATABASES)).contains(&number)),
        "type" => is_among("normal pubsub master primary replica slave"),
        "skipme" => is_among("yes no"),
        "user" => ctx.node.access.users.get(value).is_some(),
        "flags" => consists_of(FLAGS),
        "capa" => consists_of(b"r"),
        _ => true,
    };
    if is_valid {
        Ok(())
    } else {
        Err(failure::quoting(&format!("ERR invalid {filter} '"), value, "'"))
    }
}

/// Whether a client, which `line` describes, meets all conditions.
pub(crate) fn selects(conditions: &[ClientCondition], client: &Client, line: &str) -> bool {
    let fields = Vec::from_iter(
        line.split_ascii_whitespace()
            .filter_map(|field| field.split_once('=')),
    );
    let field = |name: &[u8]| {
        fields
            .iter()
            .find(|(own, _)| own.as_bytes() == name)
            .map_or("", |(_, value)| value)
    };
    let matches = |filter: &[u8], value: &Bytes| match filter {
        b"maxage" => parse_i64(field(b"age").as_bytes()) >= parse_i64(value),
        b"idle" => parse_i64(field(b"idle").as_bytes()) >= parse_i64(value),
        b"type" => value.eq_ignore_ascii_case(if client.subscriptions.is_empty() {
            b"normal"
        } else {
            b"pubsub"
        }),
        b"user" => value == client.auth.user_name(),
        b"flags" => value.iter().all(|flag| field(b"flags").as_bytes().contains(flag)),
        b"capa" => value
            .iter()
            .all(|letter| client.identity.label(Label::Capabilities).contains(letter)),
        b"ip" => field(b"addr")
            .rsplit_once(':')
            .is_some_and(|(host, _)| value == host.trim_matches(['[', ']'])),
        _ => value == field(filter),
    };
    conditions.iter().all(|condition| {
        condition
            .values
            .iter()
            .any(|value| matches(&condition.filter, value))
            != condition.is_negated
    })
}
