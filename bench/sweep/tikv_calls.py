"""TiKV's calls, beside the Redis commands that do the like on the same cluster. An element is a key under a common prefix.

Calls go through BatchCommands, as those of TiKV's Go client do, unless it does not carry them.
"""

import argparse
import bisect
import contextlib
import itertools
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

import grpc  # type: ignore[import-untyped]
from nodes import free_base, until
from regions import Cluster, Service
from workloads import chunks

from sweep import redis_cases
from sweep.clusters import attach_meter, builds
from sweep.comparison import Failure, Side, Trial, compare, key_count
from sweep.subjects import ELEMENT, element_index

UNMEASURED = {
    "BatchCommands": "it carries the others",
    "SplitRegion": "it would change the shards under the other cases",
}
SHARED = b"shared/"
VALUE = b"100000"
LOCK_TTL_MS = 600_000
ATTEMPTS = 20

Fields = dict[str, Any]


class Client:
    def __init__(self, nodes: Cluster, number: int) -> None:
        self.services = {space: Service("tikvpb.Tikv", nodes.address(space, number)) for space in ("raw", "txn")}
        self.schedulers = {space: nodes.scheduler(space, number) for space in self.services}
        self.serials = itertools.count(1)
        self.shared_sizes = {"raw": 0, "txn": 0}
        self.borders = {space: self.read_borders(space) for space in self.services}
        batched = grpc.protos("tikvpb.proto").BatchCommandsRequest.Request.DESCRIPTOR.fields
        methods = self.services["raw"].methods.values()
        self.batch_fields = {method.name: field.name for method in methods for field in batched if field.message_type == method.input_type}

    def read_borders(self, space: str) -> list[bytes]:
        regions = until(f"the key space {space} is made", lambda: self.schedulers[space].ScanRegions().region_metas)
        return [region.start_key for region in regions]

    def by_region(self, space: str, request: Fields) -> Iterator[Fields]:
        """Divides a request with several keys, as clients do."""
        field = next((name for name in ("keys", "pairs", "mutations") if name in request), None)
        if not field or len(self.borders[space]) == 1:
            yield request
            return
        parts: dict[int, list[Any]] = {}
        for item in request[field]:
            one = item if field == "keys" else item["key"]
            parts.setdefault(bisect.bisect(self.borders[space], one if space == "raw" else memcomparable(one)), []).append(item)
        for part in parts.values():
            # One phase needs one region, so each part becomes a transaction.
            yield request | {field: part} | ({"primary_lock": part[0]["key"]} if request.get("try_one_pc") else {})

    def call_all(self, method: str, requests: Iterable[Fields]) -> list[Any]:
        """Side by side. The responses are in any order. After a split all are sent again, and the meter has the round repeated."""
        space, requests = space_of(method), list(requests)
        for _ in range(ATTEMPTS):
            responses = self.send(method, [part for request in requests for part in self.by_region(space, request)])
            if not any(response.HasField("region_error") for response in responses):
                break
            time.sleep(0.25)
            self.borders[space] = self.read_borders(space)
        for response in responses:
            raise_errors(response)
        return responses

    def send(self, method: str, requests: list[Fields]) -> list[Any]:
        service = self.services[space_of(method)]
        try:
            if field := self.batch_fields.get(method):
                batch = [{field: request} for request in requests]
                parts = service.BatchCommands([{"requests": batch, "request_ids": range(len(batch))}])
                responses = [getattr(response, field) for part in parts for response in part.responses]
                if len(responses) != len(batch):
                    raise Failure(f"{len(responses)} responses to {len(batch)} requests")
            else:
                stub = getattr(service.stub, method)
                responses = [call.result() for call in [stub.future(service.request(method, **request), timeout=600) for request in requests]]
        except grpc.RpcError as error:
            raise Failure(error.details()) from error
        return responses

    def timestamps(self, count: int) -> range:
        (response,) = self.schedulers["txn"].Tso([{"count": count}])
        last = response.timestamp.physical << 18 | response.timestamp.logical
        return range(last - count + 1, last + 1)

    def prewrite(self, transactions: list[list[bytes]], **fields: Any) -> range:
        """Takes the keys of each, and returns their timestamps."""
        starts = self.timestamps(len(transactions))
        self.call_all("KvPrewrite", (locking(keys, start, "Put") | fields for keys, start in zip(transactions, starts, strict=True)))
        return starts

    def put(self, space: str, prefix: bytes, size: int) -> None:
        for chunk in chunks(size):
            keys = [key(prefix, index) for index in chunk]
            if space == "raw":
                self.call_all("RawBatchPut", [{"pairs": [{"key": one, "value": VALUE} for one in keys]}])
            else:
                self.prewrite([keys], try_one_pc=True)

    def new_prefix(self) -> bytes:
        return b"own%06d/" % next(self.serials)

    def reset(self, space: str, size: int) -> None:
        """Leaves only the keys under SHARED."""
        method = "RawDeleteRange" if space == "raw" else "KvDeleteRange"
        self.call_all(method, [under(b"own")])
        if self.shared_sizes[space] != size:
            self.call_all(method, [under(SHARED)])
            self.put(space, SHARED, size)
            self.shared_sizes[space] = size


def space_of(method: str) -> str:
    return "raw" if method.startswith("Raw") else "txn"


def memcomparable(plain: bytes) -> bytes:
    """A key as it is written in the borders of transactional regions."""
    groups = (plain[at : at + 8] for at in range(0, len(plain) + 1, 8))
    return b"".join(group.ljust(8, b"\0") + bytes([247 + len(group)]) for group in groups)


def raise_errors(response: Any) -> None:
    for field, value in response.ListFields():
        if field.name in ("region_error", "error", "errors", "not_found"):
            raise Failure(f"{field.name}: {value}")
        if field.name in ("pairs", "kvs") and (failed := next((pair for pair in value if pair.HasField("error")), None)):
            raise Failure(failed.error)


def key(prefix: bytes, index: int) -> bytes:
    return prefix + ELEMENT.format(index).encode()


def under(prefix: bytes) -> Fields:
    return {"start_key": prefix, "end_key": prefix + b"\xff"}


def locking(keys: list[bytes], start: int, operation: str) -> Fields:
    mutations = [{"op": operation, "key": one, "value": VALUE if operation == "Put" else b""} for one in keys]
    return {"mutations": mutations, "primary_lock": keys[0], "start_version": start, "lock_ttl": LOCK_TTL_MS}


class Case(NamedTuple):
    calls: str
    redis: redis_cases.Case
    prepare: Callable[[Client, int], Trial]

    @property
    def name(self) -> str:
        return f"{self.calls}, beside {self.redis.line}"


class Target(NamedTuple):
    """What one repetition works on."""

    keys: list[bytes]
    """Up to 100 of the shared keys."""
    size: int
    now: int


def on_shared(method: str, request: Callable[[Target], Fields], check: str = "") -> Callable[[Client, int], Trial]:
    """The field `check` of the response must not be empty."""

    def prepare(client: Client, size: int) -> Trial:
        now = client.timestamps(1)[0]
        keys = [key(SHARED, element_index(size, 0, nth)) for nth in range(min(size * 3 // 5, 10_000))]

        def send(numbers: range) -> None:
            firsts = (number * 101 % len(keys) for number in numbers)
            responses = client.call_all(method, (request(Target((keys[first : first + 100] + keys[:100])[: min(size, 100)], size, now)) for first in firsts))
            if check and not all(getattr(response, check) for response in responses):
                raise Failure(f"`{check}` is empty")

        return Trial(send)

    return prepare


def deleting(method: str, count: int) -> Callable[[Client, int], Trial]:
    def prepare(client: Client, size: int) -> Trial:
        step = min(count, size)
        client.put("raw", prefix := client.new_prefix(), 2000)
        groups = [[key(prefix, index) for index in chunk] for chunk in chunks(2000, step)]
        return Trial(lambda numbers: client.call_all(method, ({"keys": groups[n]} if count > 1 else {"key": groups[n][0]} for n in numbers)), len(groups))

    return prepare


def deleting_all(method: str) -> Callable[[Client, int], Trial]:
    def prepare(client: Client, size: int) -> Trial:
        prefixes = [client.new_prefix() for _ in range(key_count(size))]
        for prefix in prefixes:
            client.put(space_of(method), prefix, size)
        return Trial(lambda numbers: client.call_all(method, (under(prefixes[number]) for number in numbers)), len(prefixes))

    return prepare


class Transaction(NamedTuple):
    keys: list[bytes]
    start: int
    commit: int


STEPS: dict[str, Callable[[Transaction], Fields]] = {
    "KvPrewrite": lambda one: locking(one.keys, one.start, "Put"),
    "KvPessimisticLock": lambda one: locking(one.keys, one.start, "PessimisticLock") | {"for_update_ts": one.start},
    "KVPessimisticRollback": lambda one: {"keys": one.keys, "start_version": one.start, "for_update_ts": one.start},
    "KvCommit": lambda one: {"keys": one.keys, "start_version": one.start, "commit_version": one.commit},
    "KvBatchRollback": lambda one: {"keys": one.keys, "start_version": one.start},
    "KvResolveLock": lambda one: {"start_version": one.start, "commit_version": one.commit},
    "KvCleanup": lambda one: {"key": one.keys[0], "start_version": one.start},
    "KvTxnHeartBeat": lambda one: {"primary_lock": one.keys[0], "start_version": one.start, "advise_lock_ttl": 2 * LOCK_TTL_MS},
    "KvCheckTxnStatus": lambda one: {"primary_key": one.keys[0], "lock_ts": one.start, "current_ts": one.commit},
}


def transactions(*methods: str, count: int = 1, **first_fields: Any) -> Callable[[Client, int], Trial]:
    """Each writes `count` new keys, so that none conflict. They take each step together."""

    def prepare(client: Client, size: int) -> Trial:
        def send(numbers: range) -> None:
            prefix, stamps = client.new_prefix(), client.timestamps(2 * len(numbers))
            groups = chunks(len(numbers) * min(count, size), min(count, size))
            running = [Transaction([key(prefix, index) for index in group], stamps[at], stamps[len(numbers) + at]) for at, group in enumerate(groups)]
            for at, method in enumerate(methods):
                client.call_all(method, (STEPS[method](one) | ({} if at else first_fields) for one in running))

        return Trial(send)

    return prepare


def locked_keys(client: Client, size: int) -> Transaction:
    prefix, (start, commit) = client.new_prefix(), client.timestamps(2)
    for chunk in chunks(size):
        client.call_all("KvPrewrite", [locking([key(prefix, index) for index in chunk], start, "Put") | {"primary_lock": key(prefix, 0)}])
    return Transaction([], start, commit)


def scan_locks(client: Client, size: int) -> Trial:
    newest = locked_keys(client, size).commit
    return on_shared("KvScanLock", lambda _: under(b"own") | {"max_version": newest, "limit": 100}, "locks")(client, size)


def resolve_all(client: Client, size: int) -> Trial:
    locked = locked_keys(client, size)
    return Trial(lambda _: client.call_all("KvResolveLock", [STEPS["KvResolveLock"](locked)]), repetitions_max=1)


def case(calls: str, subject: str, redis: str, prepare: Callable[[Client, int], Trial]) -> Case:
    return Case(calls, redis_cases.Case.parse(subject, redis), prepare)


HGET, HMGET, HGETALL = "0 | HGET $key $element", "0 | HMGET $key <100 $element>", "0 | HGETALL $key"
PAGE, LAST_PAGE = "0 | HSCAN $key 0 COUNT 100", "0 | ZREVRANGE $key 0 99 WITHSCORES"
ADD, ADD_100, DELETE = "1 | HSET $key new$serial 1", "100 | HSET $key <100 new$serial 1>", "all | DEL $key"
ADD_AND_REMOVE = "0 | HSET $key new 1 ; HDEL $key new"
BACKWARDS = {"start_key": SHARED + b"\xff", "end_key": SHARED, "reverse": True, "limit": 100}
CASES = [
    case("RawGet", "hash", HGET, on_shared("RawGet", lambda at: {"key": at.keys[0]})),
    case("RawBatchGet of 100", "hash", HMGET, on_shared("RawBatchGet", lambda at: {"keys": at.keys}, "pairs")),
    case("RawScan of 100", "hash", PAGE, on_shared("RawScan", lambda _: under(SHARED) | {"limit": 100}, "kvs")),
    case("RawScan of all", "hash", HGETALL, on_shared("RawScan", lambda at: under(SHARED) | {"limit": at.size}, "kvs")),
    case("RawBatchScan of 100", "hash", PAGE, on_shared("RawBatchScan", lambda _: {"ranges": [under(SHARED)], "each_limit": 100}, "kvs")),
    case("KvGet", "hash", HGET, on_shared("KvGet", lambda at: {"key": at.keys[0], "version": at.now})),
    case("KvBatchGet of 100", "hash", HMGET, on_shared("KvBatchGet", lambda at: {"keys": at.keys, "version": at.now}, "pairs")),
    case("KvScan of 100", "hash", PAGE, on_shared("KvScan", lambda at: under(SHARED) | {"limit": 100, "version": at.now}, "pairs")),
    case("KvScan of all", "hash", HGETALL, on_shared("KvScan", lambda at: under(SHARED) | {"limit": at.size, "version": at.now}, "pairs")),
    case("RawPut", "hash", "0 | HMSET $key $element $serial", on_shared("RawPut", lambda at: {"key": at.keys[0], "value": VALUE})),
    case(
        "RawBatchPut of 100",
        "hash",
        "0 | HMSET $key <100 $element $serial>",
        on_shared("RawBatchPut", lambda at: {"pairs": [{"key": one, "value": VALUE} for one in at.keys]}),
    ),
    case(
        "RawCompareAndSwap",
        "hash",
        "0 | HINCRBY $key $element 1",
        on_shared("RawCompareAndSwap", lambda at: {"key": at.keys[0], "previous_value": VALUE, "value": VALUE}, "succeed"),
    ),
    case("RawDelete", "hash", "1 | HDEL $key $element", deleting("RawDelete", 1)),
    case("RawBatchDelete of 100", "hash", "100 | HDEL $key <100 $element>", deleting("RawBatchDelete", 100)),
    case("KvPrewrite in one phase", "hash", ADD, transactions("KvPrewrite", try_one_pc=True)),
    case("KvPrewrite and KvCommit", "hash", ADD, transactions("KvPrewrite", "KvCommit")),
    case("KvPrewrite and KvCommit of 100", "hash", ADD_100, transactions("KvPrewrite", "KvCommit", count=100)),
    case("KvPrewrite and KvResolveLock", "hash", ADD, transactions("KvPrewrite", "KvResolveLock")),
    case(
        "KvPrewrite, KvTxnHeartBeat, KvCheckTxnStatus and KvCommit", "hash", ADD, transactions("KvPrewrite", "KvTxnHeartBeat", "KvCheckTxnStatus", "KvCommit")
    ),
    case("KvPrewrite and KvBatchRollback", "hash", ADD_AND_REMOVE, transactions("KvPrewrite", "KvBatchRollback")),
    case("KvPrewrite and KvCleanup", "hash", ADD_AND_REMOVE, transactions("KvPrewrite", "KvCleanup")),
    case("KvPessimisticLock and KVPessimisticRollback", "hash", ADD_AND_REMOVE, transactions("KvPessimisticLock", "KVPessimisticRollback")),
    case("KvScanLock of 100", "hash", PAGE, scan_locks),
    case("KvResolveLock of all", "hash", "0 | COPY $key $dest REPLACE", resolve_all),
    case("RawDeleteRange of all", "hash", DELETE, deleting_all("RawDeleteRange")),
    case("KvDeleteRange of all", "hash", DELETE, deleting_all("KvDeleteRange")),
    case("UnsafeDestroyRange of all", "hash", DELETE, deleting_all("UnsafeDestroyRange")),
    case("RawScan of 100, in reverse", "zset", LAST_PAGE, on_shared("RawScan", lambda _: BACKWARDS, "kvs")),
    case("KvScan of 100, in reverse", "zset", LAST_PAGE, on_shared("KvScan", lambda at: BACKWARDS | {"version": at.now}, "pairs")),
]


def check_coverage() -> None:
    named = {word.rstrip(",") for one in CASES for word in one.calls.split()}
    if missing := sorted(set(grpc.protos("tikvpb.proto").DESCRIPTOR.services_by_name["Tikv"].methods_by_name) - named - set(UNMEASURED)):
        sys.exit(f"these calls have neither a case nor a reason to have none: {', '.join(missing)}")


def quorate_side(stack: contextlib.ExitStack, given: argparse.Namespace, name: str, binary: str) -> Side[Case]:
    nodes = stack.enter_context(Cluster(free_base(3), shards=None))
    nodes.serve(binary)
    client = Client(nodes, given.node)

    def prepare(one: Case, size: int) -> Trial:
        client.reset(space_of(one.calls), size)
        return one.prepare(client, size)

    return Side(name, attach_meter(given, name, binary, nodes), prepare)


def start(stack: contextlib.ExitStack, given: argparse.Namespace) -> list[Side[Case]]:
    check_coverage()
    own, *before = (quorate_side(stack, given, name, binary) for name, binary in builds(given))
    runner = redis_cases.Runner(own.meter.server.port(0))
    return [own, Side("Redis commands", own.meter, lambda one, size: runner.prepare(one.redis, size)), *before]


def measure(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    compare(stack, given, CASES, start)
