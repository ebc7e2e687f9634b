"""The workloads of everyday.py, as commands for redis-benchmark."""

from typing import NamedTuple


class Workload(NamedTuple):
    name: str
    requests: int
    """In one round. Slower commands have fewer, so that each round takes about a second."""
    command: list[str]
    pipeline: int = 1
    filled_by: str | None = None
    """The earlier workload that writes what this one reads."""


KEYS = 100_000
# redis-benchmark replaces this word by a random number below KEYS.
RANDOM = "__rand_int__"
VALUE = "v" * 128
RATE_LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n"
ADD_JOB = "redis.call('HSET', KEYS[1], 'data', ARGV[1]) return redis.call('LPUSH', KEYS[2], KEYS[1])"

STRINGS = "SET, pipelines of 16"
HASHES = "HSET of two fields, pipelines of 16"

WORKLOADS = [
    Workload(STRINGS, 200_000, ["SET", f"s:{RANDOM}", VALUE], pipeline=16),
    Workload("SET", 30_000, ["SET", f"s:{RANDOM}", VALUE]),
    Workload("GET", 60_000, ["GET", f"s:{RANDOM}"], filled_by=STRINGS),
    Workload("GET, pipelines of 16", 300_000, ["GET", f"s:{RANDOM}"], pipeline=16, filled_by=STRINGS),
    Workload("MGET of 10 keys", 20_000, ["MGET", *[f"s:{RANDOM}"] * 10], filled_by=STRINGS),
    Workload("MSET of 10 keys", 8_000, ["MSET", *[f"s:{RANDOM}", VALUE] * 10]),
    Workload("SET with EX, 4 KB", 10_000, ["SET", f"e:{RANDOM}", "v" * 4096, "EX", "600"]),
    Workload("INCR, pipelines of 16", 100_000, ["INCR", f"n:{RANDOM}"], pipeline=16),
    Workload(HASHES, 100_000, ["HSET", f"h:{RANDOM}", "a", VALUE, "b", "1"], pipeline=16),
    Workload("HGETALL of two fields", 50_000, ["HGETALL", f"h:{RANDOM}"], filled_by=HASHES),
    Workload("LPUSH", 30_000, ["LPUSH", "list", VALUE]),
    Workload("LRANGE of 100", 10_000, ["LRANGE", "list", "0", "99"], filled_by="LPUSH"),
    Workload("ZINCRBY", 20_000, ["ZINCRBY", "board", "1", f"m:{RANDOM}"]),
    Workload("ZREVRANGE of 10", 30_000, ["ZREVRANGE", "board", "0", "9", "WITHSCORES"], filled_by="ZINCRBY"),
    Workload("XADD", 30_000, ["XADD", "events", "MAXLEN", "~", "10000", "*", "a", VALUE]),
    Workload("PUBLISH", 40_000, ["PUBLISH", f"c:{RANDOM}", VALUE]),
    Workload("script on one key", 20_000, ["EVAL", RATE_LIMITER, "1", f"l:{RANDOM}"]),
    Workload("script on one key, pipelines of 16", 20_000, ["EVAL", RATE_LIMITER, "1", f"l:{RANDOM}"], pipeline=16),
    Workload("script on two keys", 15_000, ["EVAL", ADD_JOB, "2", f"j:{RANDOM}", "jobs", VALUE]),
]
