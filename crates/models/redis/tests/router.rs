//! Where the router sends each kind of request: to one shard, or to a coordinator, which runs commands over several
//! shards. A retried request must count as the same write on every route.

use bytes::Bytes;
use quorate_model_redis::request::router::{CrossSlot, address, address_for_cluster_client, route};
use quorate_model_redis::request::wire::{self, BodyView};
use quorate_model_redis::request::{
    Access, GatheredStep, Internal, Request, ScriptCall, ScriptMode, Step, Watches, Work,
};
use quorate_proto::{
    Attempt, Destination, ForwardBody, Session, SessionWrite, Unsplittable, UnsplittableSet,
};

/// Two shards: one has the key `a` (slot 15495), the other `b` (3300) and `c` (7365). The coordinators 0 and 5 can be reached.
const ATTEMPT: Attempt<'_> = Attempt {
    is_one_shard: &|slots| {
        Vec::from_iter(slots)
            .windows(2)
            .all(|pair| pair[0] / 8192 == pair[1] / 8192)
    },
    may_try_shard: true,
    coordinators: &[0, 5],
    required_coordinator: None,
};

fn none() -> UnsplittableSet {
    UnsplittableSet::NONE
}

/// The words `a`, `b` and `c` are keys.
fn step(line: &'static str) -> Step {
    let words = Vec::from_iter(line.split(' ').map(Bytes::from));
    let keys = Vec::from_iter(
        words
            .iter()
            .filter(|word| matches!(word[..], [b'a'..=b'c']))
            .cloned(),
    );
    match &words[0][..] {
        b"eval" => {
            let text = &words[0];
            let call = ScriptCall {
                caller: text,
                source: Some(text),
                mode: ScriptMode::Run,
                digest: text,
                function: None,
                keys: &keys,
                args: &[],
            };
            Step::script(call, Access::Write)
        }
        b"script" => Step::internal(Internal::ForgetScripts, []),
        _ => Step::command(keys, words, Access::Write),
    }
}

/// A command, or a transaction of commands that are separated by `;`. In it, `watch` watches keys of database 0.
fn request(database: u8, line: &'static str) -> Request {
    let keys = |line| step(line).keys().to_vec().into_iter();
    let work = if line == "snapshot" {
        Work::Snapshot {
            view: 0,
            databases: Vec::new(),
        }
    } else if line.starts_with("each") {
        Work::Each(keys(line).map(|key| (key, None)).collect())
    } else if line.contains(';') {
        let (watches, steps): (Vec<_>, Vec<_>) = line.split("; ").partition(|line| line.starts_with("watch"));
        let marks = watches.into_iter().flat_map(keys).map(|key| (key, 1)).collect();
        Work::Transaction {
            steps: steps.into_iter().map(step).collect(),
            watches: Watches { database: 0, marks },
        }
    } else {
        Work::Single(step(line))
    };
    Request::of_client(database, work, 7)
}

/// A slot, or `*` and the number of a coordinator.
fn shown(destination: Destination) -> String {
    match destination {
        Destination::Shard(slot) => slot.to_string(),
        Destination::Coordinator(number) => format!("*{number}"),
    }
}

/// Where the store sends a request that it gets with this address.
fn routed(request: Request, address: Destination, attempt: &Attempt<'_>) -> String {
    if address != Destination::ACROSS_SLOTS {
        return shown(address);
    }
    shown(route(&BodyView::of(&encoded(request, address)).unwrap(), attempt))
}

fn encoded(request: Request, destination: Destination) -> ForwardBody {
    wire::encode(request, destination, 1).0
}

#[test]
fn a_new_request_goes_to_a_shard_if_one_is_known_to_be_enough() {
    // The address for a cluster client, the address for any other, and the route if database 2 has a dedicated shard.
    for (database, line, expected) in [
        (0, "hset a f 1", "15495 15495 15495"),
        (0, "eval a", "15495 15495 15495"),
        (0, "publish news 1", "0 0 0"),
        (0, "time", "0 0 0"),
        (0, "script flush", "0 0 0"),
        (0, "rename a b", "cross *0 *0"),
        (0, "rename a c", "cross *0 *5"),
        (0, "rename c b", "cross *0 7365"),
        (0, "watch b; get c", "cross *0 7365"),
        (0, "watch b; ping", "3300 3300 3300"),
        (0, "each b c", "*0 *0 3300"),
        (0, "each a c", "*0 *0 *5"),
        (0, "snapshot", "*0 *0 *0"),
        (0, "sort a by {a}* get #", "15495 15495 15495"),
        (0, "sort a get w*", "15495 *0 *5"),
        (0, "sort b store c by w*", "cross *0 *0"),
        (0, "KEYS *", "0 *0 *0"),
        (0, "flushdb", "0 *0 *0"),
        (0, "select 1", "0 *0 *0"),
        (0, "move b 2", "3300 *0 *0"),
        (0, "move b 16", "3300 3300 3300"),
        (0, "copy b b db 0", "3300 3300 3300"),
        (1, "rename a b", "0 0 0"),
        (1, "sort a get w*", "0 0 0"),
        (1, "KEYS *; flushdb", "0 0 0"),
        (1, "move a 3", "0 0 0"),
        (1, "move a 2", "0 0 *0"),
        (1, "move a 2; eval", "0 0 0"),
        (1, "copy a a db 0", "0 *0 *0"),
        (1, "flushall", "0 *0 *0"),
        (1, "watch a; get a", "0 *0 *0"),
        (2, "get a", "0 0 0"),
    ] {
        let request = request(database, line);
        let dedicated = || none().with(Unsplittable::Database(2));
        let found = [
            address_for_cluster_client(&request).map_or_else(|CrossSlot| "cross".into(), shown),
            shown(address(&request, none)),
            routed(request.clone(), address(&request, dedicated), &ATTEMPT),
        ];
        assert_eq!(found.join(" "), expected, "{line} in database {database}");
    }
}

#[test]
fn the_order_of_a_connection_overrides_the_keys() {
    for (may_try_shard, required_coordinator, expected) in [
        (true, Some(3), "7365"),
        (false, None, "*0"),
        (false, Some(3), "*3"),
    ] {
        let attempt = Attempt {
            may_try_shard,
            required_coordinator,
            ..ATTEMPT
        };
        assert_eq!(
            routed(request(0, "rename c b"), Destination::ACROSS_SLOTS, &attempt),
            expected
        );
    }
}

#[test]
fn a_script_that_its_shard_has_returned_is_not_tried_there_again() {
    assert_eq!(
        routed(request(0, "eval a"), Destination::ACROSS_SLOTS, &ATTEMPT),
        "*5"
    );
}

#[test]
fn a_shard_runs_a_gathered_pipeline_only_without_exactly_once_steps() {
    let session = Session {
        client: 1,
        seq: 1,
        lowest: 0,
        position: 0,
    };
    let once = Some((
        3300,
        SessionWrite {
            session,
            fingerprint: 1,
        },
    ));
    // The connection's address, and the store's route.
    for (second, once, expected) in [
        ("incr b", None, ["3300", "3300"]),
        ("incr c", None, ["*0", "3300"]),
        ("incr a", None, ["*0", "*0"]),
        ("incr b", once, ["*0", "*0"]),
        ("incr c", once, ["*0", "*0"]),
    ] {
        let destination_of = |request: &Request| address(request, none);
        let steps = ["incr b", second]
            .map(|line| request(0, line))
            .map(|request| GatheredStep {
                destination: destination_of(&request),
                request,
                once,
            });
        let gathered = Request::gathered(steps.into(), false);
        let address = destination_of(&gathered);
        let found = [shown(address), routed(gathered, address, &ATTEMPT)];
        assert_eq!(found, expected, "{second} {once:?}");
    }
}

#[test]
fn readdressing_gives_the_same_body_as_encoding() {
    for (database, line) in [(0, "eval b c"), (0, "each b c"), (1, "move b 2")] {
        let (shard, coordinator) = (Destination::Shard(0), Destination::Coordinator(5));
        let mut body = encoded(request(database, line), shard);
        for destination in [coordinator, shard] {
            wire::readdress(&mut body, destination, 1);
            assert_eq!(body, encoded(request(database, line), destination));
        }
    }
}
