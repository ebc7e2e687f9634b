"""The data on which Redis commands run. Each function yields the commands that give a key so many elements."""

import json
import random
from collections.abc import Callable, Iterable

from redis_data import Command
from workloads import chunks, repeat

ELEMENT = "element{0:07}"
BYTES_PER_ELEMENT = 10
# A prime, so that steps of this length reach every element.
STRIDE = 7919
SCRIPT = "return redis.call('HGET', KEYS[1], ARGV[1])"
# Its one function has its name, which is the reply of FUNCTION LOAD.
LIBRARY = f"#!lua name=sweep\nredis.register_function{{function_name='sweep', callback=function(KEYS, ARGV) {SCRIPT} end, flags={{'no-writes'}}}}"

Fill = Callable[[str, int], Iterable[Command]]


def element_index(size: int, changed: int, nth: int) -> int:
    """Scatters over the inner three fifths, which pops do not reach, and passes over the elements that earlier cases have changed."""
    inner = max(size * 3 // 5, 1)
    place = changed + nth % max(inner - changed, 1)
    return size // 5 + (inner // 2 + place * STRIDE) % inner


def adding(command: str, words: str) -> Fill:
    return lambda key, size: ([command, key, *repeat(words, chunk)] for chunk in chunks(size))


def with_other(fill: Fill) -> Fill:
    """Adds a second key of half the size, for commands that combine two."""
    return lambda key, size: [*fill(key, size), *fill(f"{key}:other", max(size // 2, 1))]


def keys(_: str, size: int) -> Iterable[Command]:
    """Each element is a key of its own, in any slot."""
    return (["MSET", *repeat(ELEMENT + " {0}", chunk)] for chunk in chunks(size))


def keys_in_database_1(key: str, size: int) -> Iterable[Command]:
    return [["SELECT", 1], *keys(key, size), ["SELECT", 0]]


def text(size: int) -> str:
    return random.Random(size).randbytes(size * BYTES_PER_ELEMENT // 2).hex()


def string(key: str, size: int) -> Iterable[Command]:
    yield ["SET", key, text(size)]


def expiring_hash(key: str, size: int) -> Iterable[Command]:
    return (["HSETEX", key, "EX", 90_000, "FIELDS", len(chunk), *repeat(ELEMENT + " {0}", chunk)] for chunk in chunks(size))


def places(key: str, size: int) -> Iterable[Command]:
    """In a square of two degrees around 10 east, 50 north."""
    chance = random.Random(size)
    for chunk in chunks(size):
        yield ["GEOADD", key, *(word for number in chunk for word in (chance.uniform(9, 11), chance.uniform(49, 51), ELEMENT.format(number)))]


def stream(key: str, size: int) -> Iterable[Command]:
    """The group `unread` has read nothing."""
    yield from (["XADD", key, f"{number}-1", "field", ELEMENT.format(number)] for number in range(size))
    yield ["XGROUP", "CREATE", key, "unread", 0]


def pending_stream(key: str, size: int) -> Iterable[Command]:
    """All entries are pending for the consumer `reader` of `group`."""
    yield from stream(key, size)
    yield ["XGROUP", "CREATE", key, "group", 0]
    yield from (["XREADGROUP", "GROUP", "group", "reader", "COUNT", len(chunk), "STREAMS", key, ">"] for chunk in chunks(size))


def json_array(key: str, size: int) -> Iterable[Command]:
    yield ["JSON.SET", key, "$", json.dumps({"number": 1, "flag": True, "text": "a", "items": repeat(ELEMENT, range(size))})]


def json_object(key: str, size: int) -> Iterable[Command]:
    yield ["JSON.SET", key, "$", json.dumps({ELEMENT.format(number): number for number in range(size)})]


def bloom(key: str, size: int) -> Iterable[Command]:
    yield ["BF.RESERVE", key, 0.01, 2 * size]
    yield from adding("BF.MADD", ELEMENT)(key, size)


SUBJECTS: dict[str, Fill] = {
    "keys": keys,
    "keys-in-database-1": keys_in_database_1,
    "string": string,
    "hyperloglog": with_other(adding("PFADD", ELEMENT)),
    "list": adding("RPUSH", ELEMENT),
    "set": adding("SADD", ELEMENT),
    "sets": with_other(adding("SADD", ELEMENT)),
    "hash": adding("HSET", ELEMENT + " {0}"),
    "expiring-hash": expiring_hash,
    "zset": adding("ZADD", "{0} " + ELEMENT),
    "zsets": with_other(adding("ZADD", "{0} " + ELEMENT)),
    "lex-zset": adding("ZADD", "0 " + ELEMENT),
    "geo": places,
    "stream": stream,
    "pending-stream": pending_stream,
    "json-array": json_array,
    "json-object": json_object,
    "bloom": bloom,
}
# What a server needs for the subjects that not all have.
NEEDS = {"json-array": "JSON.SET", "json-object": "JSON.SET", "bloom": "BF.RESERVE", "expiring-hash": "HSETEX"}
