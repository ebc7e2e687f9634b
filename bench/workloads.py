"""The commands that redis-benchmark sends, and the data that they find."""

import json
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from redis_data import Command


class Workload(NamedTuple):
    name: str
    command: list[str]
    fill: Callable[[], Iterable[Command]] | None = None
    """Writes the data that the command reads, so that all servers have the same, however fast they are."""
    pipeline: int = 1


KEYS = 100_000
# redis-benchmark replaces this word by a random number below KEYS, with 12 digits.
RANDOM = "__rand_int__"
VALUE, PAGE = "v" * 128, "v" * 100_000
RATE_LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n"
ADD_JOB = "redis.call('HSET', KEYS[1], 'data', ARGV[1]) return redis.call('LPUSH', KEYS[2], KEYS[1])"
SLIDING_WINDOW = (
    "local t = redis.call('INCR', KEYS[2]) redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, t - 1000) "
    "redis.call('ZADD', KEYS[1], t, t) return redis.call('ZCARD', KEYS[1])"
)


def repeat(words: str, numbers: Iterable[int]) -> list[str]:
    return [word for number in numbers for word in words.format(number).split()]


def chunks(count: int, size: int = 1000) -> Iterator[range]:
    return (range(start, min(start + size, count)) for start in range(0, count, size))


def strings() -> Iterable[Command]:
    return (["MSET", *repeat("s:{0:012} " + VALUE, chunk)] for chunk in chunks(KEYS))


def hashes() -> Iterable[Command]:
    # Kvrocks syncs once for a transaction, but for each command of a script or pipeline.
    for chunk in chunks(KEYS):
        yield ["MULTI"]
        yield from (["HSET", f"h:{number:012}", "a", VALUE, "b", 1] for number in chunk)
        yield ["EXEC"]


def board() -> Iterable[Command]:
    return (["ZADD", "board", *repeat("{0} m:{0:012}", chunk)] for chunk in chunks(KEYS))


def collections() -> Iterable[Command]:
    yield ["RPUSH", "list", *[VALUE] * 1000]
    yield ["HSET", "hash100", *repeat("field{0} value{0}", range(100))]
    yield ["HSET", "hash", *repeat("field{0} value{0}", range(1000))]
    yield ["SADD", "set", *repeat("member{0}", range(1000))]
    yield ["SADD", "other", *repeat("member{0}", range(0, 2000, 2))]
    yield ["ZADD", "zset", *repeat("{0} member{0}", range(10_000))]
    yield ["SET", "page", PAGE]
    yield from (["XADD", "stream", "*", "a", f"value{number}"] for number in range(1000))


def document_workloads(kilobytes: int) -> list[Workload]:
    records = [
        {"id": n, "name": f"{n * 7919**3 % 10**12:012}", "price": n + 0.25, "active": n % 2 == 0, "tags": ["new", "sale"], "city": "Lisbon"}
        for n in range(10 * kilobytes)
    ]
    key, field = f"document{kilobytes}", f"$.records[{5 * kilobytes}].name"
    write = ["JSON.SET", key, "$", json.dumps({"version": RANDOM, "records": records}, separators=(",", ":"))]
    commands = {
        "set a document": write,
        "get a document": ["JSON.GET", key],
        "change one field": ["JSON.SET", key, field, f'"{RANDOM}"'],
        "get one field": ["JSON.GET", key, field],
    }
    return [Workload(f"{name} of {kilobytes} KB", command, lambda: [write]) for name, command in commands.items()]


def bloom_filter() -> Iterable[Command]:
    yield ["BF.RESERVE", "filter", 0.01, 1_000_000 + KEYS]
    yield from (["BF.MADD", "filter", *chunk] for chunk in chunks(1_000_000, 200_000))


EVERYDAY = [
    Workload("SET, pipelines of 16", ["SET", f"s:{RANDOM}", VALUE], strings, pipeline=16),
    Workload("SET", ["SET", f"s:{RANDOM}", VALUE], strings),
    Workload("GET", ["GET", f"s:{RANDOM}"], strings),
    Workload("GET, pipelines of 16", ["GET", f"s:{RANDOM}"], strings, pipeline=16),
    Workload("MGET of 10 keys", ["MGET", *[f"s:{RANDOM}"] * 10], strings),
    Workload("MSET of 10 keys", ["MSET", *[f"s:{RANDOM}", VALUE] * 10], strings),
    Workload("SET with EX, 4 KB", ["SET", f"e:{RANDOM}", "v" * 4096, "EX", "600"]),
    Workload("INCR, pipelines of 16", ["INCR", f"n:{RANDOM}"], pipeline=16),
    Workload("HSET of two fields, pipelines of 16", ["HSET", f"h:{RANDOM}", "a", VALUE, "b", RANDOM], hashes, pipeline=16),
    Workload("HGETALL of two fields", ["HGETALL", f"h:{RANDOM}"], hashes),
    Workload("LPUSH", ["LPUSH", "list", VALUE]),
    Workload("LRANGE of 100", ["LRANGE", "list", "0", "99"], collections),
    Workload("ZINCRBY", ["ZINCRBY", "board", "1", f"m:{RANDOM}"], board),
    Workload("ZREVRANGE of 10", ["ZREVRANGE", "board", "0", "9", "WITHSCORES"], board),
    Workload("XADD", ["XADD", "events", "MAXLEN", "~", "10000", "*", "a", VALUE]),
    Workload("PUBLISH", ["PUBLISH", f"c:{RANDOM}", VALUE]),
    Workload("script on one key", ["EVAL", RATE_LIMITER, "1", f"l:{RANDOM}"]),
    Workload("script on one key, pipelines of 16", ["EVAL", RATE_LIMITER, "1", f"l:{RANDOM}"], pipeline=16),
    Workload("script on two keys", ["EVAL", ADD_JOB, "2", f"j:{RANDOM}", "jobs", VALUE]),
]
MIXED = [workload for workload in EVERYDAY if workload.name in ("SET", "GET", "MGET of 10 keys", "MSET of 10 keys")]
LARGE = [
    Workload("HGETALL of 100", ["HGETALL", "hash100"], collections),
    Workload("HGETALL of 1,000", ["HGETALL", "hash"], collections),
    Workload("HINCRBY among 100, pipelines of 16", ["HINCRBY", "hash100", "count", "1"], collections, pipeline=16),
    Workload("SMEMBERS of 1,000", ["SMEMBERS", "set"], collections),
    Workload("SINTER of two of 1,000", ["SINTER", "set", "other"], collections),
    Workload("ZRANGEBYSCORE of 1,000", ["ZRANGEBYSCORE", "zset", "4001", "5000"], collections),
    Workload("XRANGE of 100", ["XRANGE", "stream", "-", "+", "COUNT", "100"], collections),
    Workload("GET of 100 KB", ["GET", "page"], collections),
    Workload("SET of 100 KB", ["SET", "page", PAGE]),
    Workload("PFADD, pipelines of 16", ["PFADD", "visitors", RANDOM], pipeline=16),
    Workload("RPUSH of 100", ["RPUSH", "log", *[VALUE[:20]] * 100]),
    Workload("ZADD of 100", ["ZADD", "board", *[RANDOM, f"m:{RANDOM}"] * 100], board),
    Workload("sliding window script", ["EVAL", SLIDING_WINDOW, "2", "{w}", "{w}t"]),
]
DOCUMENTS = [*document_workloads(1), *document_workloads(100), Workload("BF.ADD among a million", ["BF.ADD", "filter", RANDOM * 2], bloom_filter)]
