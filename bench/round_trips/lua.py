"""The scripts and the function that the benchmarks call. The constants are the scripts' digests, for EVALSHA."""

import hashlib
import sys

from reference import ask

SOURCES: list[str] = []
LIBRARY = "#!lua name=trips\nredis.register_function('incr', function(keys) return redis.call('incr', keys[1]) end)"


def declare(source: str) -> str:
    SOURCES.append(source)
    return hashlib.sha1(source.encode()).hexdigest()


GET = declare("return redis.call('get', KEYS[1])")
INCR = declare("for _, key in ipairs(KEYS) do redis.call('incr', key) end")
INCR_UNDECLARED = declare("redis.call('incr', KEYS[1]) redis.call('incr', ARGV[1])")
SPIN_AND_INCR = declare("for i = 1, ARGV[1] do end for _, key in ipairs(KEYS) do redis.call('incr', key) end")
# Reads a chain of keys, each of which holds the name of the next.
FOLLOW = declare("local key = KEYS[1] for i = 1, ARGV[1] do key = redis.call('get', key) or key end redis.call('incr', KEYS[2])")


def load(port: int) -> None:
    for command in [("FUNCTION", "LOAD", LIBRARY), *(("SCRIPT", "LOAD", source) for source in SOURCES)]:
        if not (reply := ask(port, *command)).startswith(b"$"):
            sys.exit(f"{command[0]} LOAD failed: {reply!r}")
