"""Single commands and scripts that move a large backlog, and clients that wait on many keys."""

import argparse
import contextlib
import statistics
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import report
from redis_data import Command, Connection
from servers import Server, start_quorate, start_valkey
from workloads import chunks

# What Laravel does before each pop: all due jobs go from a sorted set to a list, and back to the caller.
MOVE_DUE_JOBS = """
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', '+inf')
redis.call('ZREMRANGEBYRANK', KEYS[1], 0, #due - 1)
for first = 1, #due, 100 do redis.call('RPUSH', KEYS[2], unpack(due, first, math.min(first + 99, #due))) end
for _ = 1, #due do redis.call('RPUSH', KEYS[3], 1) end
return due"""
DELETE_JOBS = """
local cursor = '0'
repeat
  local page = redis.call('ZSCAN', KEYS[1], cursor)
  for at = 1, #page[2], 2 do
    local id = page[2][at]
    if redis.call('HGET', 'job:' .. id, 'data') then redis.call('DEL', 'job:' .. id) end
    redis.call('ZREM', KEYS[1], id)
  end
  cursor = page[1]
until cursor == '0'"""
JOBS, WORKERS = 200, 10


class Backlog(NamedTuple):
    name: str
    fill: Iterable[Command]
    command: Command


def sorted_set(key: str, members: int, length: int = 0) -> list[Command]:
    return [["ZADD", key, *(word for n in chunk for word in (n, str(n).ljust(length)))] for chunk in chunks(members, 500)]


def backlogs() -> Iterable[Backlog]:
    for queue, jobs, length in (("queue", 3500, 20_000), ("{queue}", 3500, 20_000), ("queue", 40_000, 600)):
        name = f"move {jobs:,} due jobs of {length:,} bytes{', with a hash tag' if '{' in queue else ''}"
        yield Backlog(name, sorted_set(f"{queue}:delayed", jobs, length), ["EVAL", MOVE_DUE_JOBS, 3, f"{queue}:delayed", queue, f"{queue}:notify"])
    hashes: list[Command] = [["HSET", f"job:{n}", "data", n] for n in range(8000)]
    yield Backlog("delete 8,000 jobs by ZSCAN", sorted_set("ids", 8000) + hashes, ["EVAL", DELETE_JOBS, 1, "ids"])


def drain_ms(server: Server, backlog: Backlog) -> float:
    server.send([["FLUSHALL"], *backlog.fill])
    server.wait_until_idle()
    began = time.monotonic()
    server.send([backlog.command])
    return (time.monotonic() - began) * 1000


def job_cpu_us(server: Server, queues: list[str]) -> float:
    """The processor time of a job that one of several blocked workers takes."""

    def work() -> None:
        connection = Connection(server.port(0))
        while connection.ask("BRPOP", *queues, 0)[1] != b"end":
            connection.ask("LPUSH", "done", 1)

    producer = Connection(server.port(0))
    with ThreadPoolExecutor(WORKERS) as pool:
        workers = [pool.submit(work) for _ in range(WORKERS)]
        server.wait_until_idle()
        before = server.cpu_seconds()
        for number in range(JOBS):
            producer.pipeline([["LPUSH", queues[number % len(queues)], number], ["BRPOP", "done", 0]])
        cpu_seconds = server.cpu_seconds() - before
        producer.ask("LPUSH", queues[0], *["end"] * WORKERS)
        for worker in workers:
            worker.result()
    return cpu_seconds / JOBS * 1e6


def measure(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    servers = [start_quorate(stack, given.binary, shards=8), start_valkey(stack, given.valkey)]
    if given.rows.search("BRPOP"):
        report.print_heading("queues of a BRPOP", "µs of CPU for a job", "ratio to one queue")
        costs: list[float] = []
        for count in (1, 5, 100):
            costs.append(statistics.median(job_cpu_us(servers[0], [f"jobs:{n}" for n in range(count)]) for _ in range(given.rounds)))
            report.print_row(count, report.rate(costs[-1]), report.ratio(costs[-1] / costs[0]))
    report.print_heading("one command", "ms", "ms on Valkey")
    for backlog in backlogs():
        if given.rows.search(backlog.name):
            report.print_row(backlog.name, *(report.rate(drain_ms(server, backlog)) for server in servers))
