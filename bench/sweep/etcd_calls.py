"""etcd's calls on keys, leases, locks and elections, beside etcd. An element is a key under a common prefix."""

import argparse
import contextlib
import itertools
import pathlib
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

import grpc  # type: ignore[import-untyped]
from etcd.clusters import Cluster, Etcd
from regions import OPTIONS
from servers import as_server
from workloads import chunks

from sweep.clusters import attach_meter, builds
from sweep.comparison import Failure, Side, Trial, compare, key_count
from sweep.meter import Meter
from sweep.subjects import ELEMENT, element_index

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "crates/models/etcd/proto"))
MESSAGES = grpc.protos("etcd.proto")
# Those that are not named after their method.
REQUESTS = {
    "KV/RangeStream": "RangeRequest",
    "KV/Compact": "CompactionRequest",
    "Lease/LeaseRevoke": "LeaseId",
    "Lease/LeaseKeepAlive": "LeaseId",
    "Lease/LeaseLeases": "Empty",
    "Election/Observe": "LeaderRequest",
    "Maintenance/Status": "Empty",
}
RESPONSES = {"Lease/LeaseKeepAlive": "LeaseGrantResponse", "Election/Observe": "LeaderResponse"}
PACKAGES = {"Lock": "v3lockpb", "Election": "v3electionpb"}
# etcd's default limit.
TXN_OPS_MAX = 128
VALUE = b"v" * 100
TIMEOUT_S = 600
# etcd's heartbeats and the commits of its backend are 100 ms apart.
ETCD_WINDOW_S = 0.11

Fields = dict[str, Any]


class Client:
    def __init__(self, address: str) -> None:
        self.channel, self.serials = grpc.insecure_channel(address, OPTIONS), itertools.count(1)
        self.shared_size = 0

    def stub(self, method: str, kind: str) -> Any:
        """Its requests are dicts."""
        service, name = method.split("/")
        request = getattr(MESSAGES, REQUESTS.get(method, f"{name}Request"))
        response = getattr(MESSAGES, RESPONSES.get(method, f"{name}Response"), MESSAGES.Done)
        path = f"/{PACKAGES.get(service, 'etcdserverpb')}.{method}"
        return getattr(self.channel, kind)(path, lambda fields: request(**fields).SerializeToString(), response.FromString)

    def call_all(self, method: str, requests: Iterable[Fields]) -> list[Any]:
        """Side by side."""
        stub = self.stub(method, "unary_unary")
        with failing_on_errors():
            return [call.result() for call in [stub.future(request, timeout=TIMEOUT_S) for request in requests]]

    def call(self, method: str, **fields: Any) -> Any:
        return self.call_all(method, [fields])[0]

    def stream(self, method: str, requests: Iterable[Fields]) -> Iterator[Any]:
        call = self.stub(method, "stream_stream")(iter(requests), timeout=TIMEOUT_S)
        try:
            with failing_on_errors():
                yield from call
        finally:
            call.cancel()

    def put(self, prefix: bytes, size: int, **fields: Any) -> int:
        """Returns the last revision."""
        puts = ({"success": [{"request_put": {"key": key(prefix, n), "value": VALUE, **fields}} for n in chunk]} for chunk in chunks(size, TXN_OPS_MAX))
        revision = 0
        while batch := list(itertools.islice(puts, 16)):
            revision = max(response.header.revision for response in self.call_all("KV/Txn", batch))
        return revision

    def new_prefix(self) -> bytes:
        return b"own%06d/" % next(self.serials)

    def lease(self) -> int:
        return self.call("Lease/LeaseGrant", TTL=9000).ID

    def reset(self, size: int) -> None:
        """Leaves no history, and only the keys under SHARED."""
        if self.shared_size != size:
            self.call("KV/DeleteRange", **under(SHARED))
            self.put(SHARED, size)
            self.shared_size = size
        self.call("KV/DeleteRange", **under(b"own"))
        self.call("KV/Compact", revision=self.call("KV/Put", key=b"revision").header.revision, physical=True)


SHARED = b"shared/"


@contextlib.contextmanager
def failing_on_errors() -> Iterator[None]:
    try:
        yield
    except grpc.RpcError as error:
        raise Failure(error.details()) from error


def key(prefix: bytes, index: int) -> bytes:
    return prefix + ELEMENT.format(index).encode()


def under(prefix: bytes) -> Fields:
    return {"key": prefix, "range_end": prefix + b"\xff"}


def expect(condition: object) -> None:
    if not condition:
        raise Failure("the response lacks what the call should have found or done")


class Case(NamedTuple):
    name: str
    prepare: Callable[[Client, int], Trial]


def calling(client: Client, method: str, request: Callable[[int], Fields], check: str, repetitions_max: int = sys.maxsize) -> Trial:
    """`request` takes the number of the repetition. The field `check` of the response must not be empty."""

    def send(numbers: range) -> None:
        expect(all(getattr(response, check) for response in client.call_all(method, map(request, numbers))))

    return Trial(send, repetitions_max)


def on_shared(name: str, method: str, request: Callable[[bytes], Fields], check: str = "header") -> Case:
    """`request` takes one of the shared keys."""
    return Case(name, lambda client, size: calling(client, method, lambda number: request(key(SHARED, element_index(size, 0, number))), check))


def one_by_one(step: Callable[[int], object], repetitions_max: int = sys.maxsize) -> Trial:
    return Trial(lambda numbers: [step(number) for number in numbers], repetitions_max)


def range_stream(client: Client, size: int) -> Trial:
    return one_by_one(lambda _: expect(sum(len(part.range_response.kvs) for part in client.stream("KV/RangeStream", [under(SHARED)])) == size))


def old_page(client: Client, size: int) -> Trial:
    revision = client.call("KV/Range", key=SHARED).header.revision
    client.put(SHARED, size)
    return calling(client, "KV/Range", lambda _: under(SHARED) | {"limit": 500, "revision": revision}, "kvs")


def delete_one(client: Client, _: int) -> Trial:
    client.put(prefix := client.new_prefix(), 1000)
    return calling(client, "KV/DeleteRange", lambda number: {"key": key(prefix, number)}, "deleted", 1000)


def delete_all(client: Client, size: int) -> Trial:
    prefixes = [client.new_prefix() for _ in range(key_count(size))]
    for prefix in prefixes:
        client.put(prefix, size)
    return calling(client, "KV/DeleteRange", lambda number: under(prefixes[number]), "deleted", len(prefixes))


def compact(client: Client, size: int) -> Trial:
    revisions = [client.put(SHARED, size) for _ in range(key_count(size))]
    return one_by_one(lambda number: client.call("KV/Compact", revision=revisions[number], physical=True), len(revisions))


def watch_history(client: Client, size: int) -> Trial:
    first = client.call("KV/Range", key=SHARED).header.revision + 1
    client.put(SHARED, size)

    def watch(_: int) -> None:
        responses = client.stream("Watch/Watch", [{"create_request": under(SHARED) | {"start_revision": first}}])
        expect(size in itertools.accumulate(len(response.events) for response in responses))

    return one_by_one(watch)


def watched_put(client: Client, size: int) -> Trial:
    responses = client.stream("Watch/Watch", [{"create_request": under(SHARED)}])
    expect(next(responses).created)
    puts = calling(client, "KV/Put", lambda number: {"key": key(SHARED, element_index(size, 0, number)), "value": VALUE}, "header")

    def send(numbers: range) -> None:
        puts.send(numbers)
        expect(len(numbers) in itertools.accumulate(len(response.events) for response in responses))

    return Trial(send)


def leases_with_keys(client: Client, size: int, count: int) -> list[int]:
    leases = [client.lease() for _ in range(count)]
    for lease in leases:
        client.put(client.new_prefix(), size, lease=lease)
    return leases


def revoke(client: Client, size: int) -> Trial:
    leases = leases_with_keys(client, size, key_count(size))
    return calling(client, "Lease/LeaseRevoke", lambda number: {"ID": leases[number]}, "header", len(leases))


def keep_alive(client: Client, size: int) -> Trial:
    (lease,) = leases_with_keys(client, size, 1)

    def send(numbers: range) -> None:
        responses = itertools.islice(client.stream("Lease/LeaseKeepAlive", [{"ID": lease}] * len(numbers)), len(numbers))
        expect(sum(response.TTL > 0 for response in responses) == len(numbers))

    return Trial(send)


def time_to_live(client: Client, size: int) -> Trial:
    (lease,) = leases_with_keys(client, size, 1)
    return calling(client, "Lease/LeaseTimeToLive", lambda _: {"ID": lease, "keys": True}, "keys")


def grant(client: Client, _: int) -> Trial:
    def send(numbers: range) -> None:
        granted = client.call_all("Lease/LeaseGrant", [{"TTL": 9000}] * len(numbers))
        client.call_all("Lease/LeaseRevoke", [{"ID": lease.ID} for lease in granted])

    return Trial(send)


def list_leases(client: Client, _: int) -> Trial:
    """The servers differ in how many leases earlier cases have left them."""
    client.call_all("Lease/LeaseRevoke", [{"ID": lease.ID} for lease in client.call("Lease/LeaseLeases").leases])
    client.call_all("Lease/LeaseGrant", [{"TTL": 9000}] * 100)
    return calling(client, "Lease/LeaseLeases", lambda _: {}, "leases")


def lock(client: Client, _: int) -> Trial:
    lease = client.lease()

    def send(numbers: range) -> None:
        locks = client.call_all("Lock/Lock", [{"name": b"own-lock%d" % number, "lease": lease} for number in numbers])
        client.call_all("Lock/Unlock", [{"key": held.key} for held in locks])

    return Trial(send)


def election(client: Client, _: int) -> Trial:
    lease = client.lease()

    def term(_: int) -> None:
        leader = client.call("Election/Campaign", name=b"own-election", lease=lease, value=b"first").leader
        client.call("Election/Proclaim", leader=leader, value=b"second")
        expect(client.call("Election/Leader", name=leader.name).kv.value == b"second")
        expect(next(client.stream("Election/Observe", [{"name": leader.name}])).kv.value == b"second")
        client.call("Election/Resign", leader=leader)

    return one_by_one(term)


def put_if(comparison: Fields, *keys: bytes) -> Fields:
    exists = comparison | {"target": "MOD", "result": "GREATER", "mod_revision": 1}
    return {"compare": [exists], "success": [{"request_put": {"key": one, "value": VALUE}} for one in keys]}


CASES = [
    on_shared("Range of a key", "KV/Range", lambda one: {"key": one}, "kvs"),
    on_shared("Range of a key, serializable", "KV/Range", lambda one: {"key": one, "serializable": True}, "kvs"),
    on_shared("Range, a page of 500", "KV/Range", lambda _: under(SHARED) | {"limit": 500}, "kvs"),
    on_shared("Range of all", "KV/Range", lambda _: under(SHARED), "kvs"),
    on_shared("Range of all, keys only", "KV/Range", lambda _: under(SHARED) | {"keys_only": True}, "kvs"),
    on_shared("Range of all, count only", "KV/Range", lambda _: under(SHARED) | {"count_only": True}, "count"),
    on_shared("Range, the last key", "KV/Range", lambda _: under(SHARED) | {"limit": 1, "sort_order": "DESCEND"}, "kvs"),
    on_shared("Range, the oldest key", "KV/Range", lambda _: under(SHARED) | {"limit": 1, "sort_order": "ASCEND", "sort_target": "CREATE"}, "kvs"),
    Case("RangeStream of all", range_stream),
    on_shared("Status", "Maintenance/Status", lambda _: {}, "dbSize"),
    on_shared("Put", "KV/Put", lambda one: {"key": one, "value": VALUE}),
    on_shared("Put with prev_kv", "KV/Put", lambda one: {"key": one, "value": VALUE, "prev_kv": True}),
    on_shared("Txn: compare a key, and put it", "KV/Txn", lambda one: put_if({"key": one}, one), "succeeded"),
    on_shared("Txn: compare all, and put one", "KV/Txn", lambda one: put_if(under(SHARED), one), "succeeded"),
    on_shared("Txn of 100 puts", "KV/Txn", lambda one: put_if({"key": one}, *(key(b"own" + one, n) for n in range(100))), "succeeded"),
    Case("Put, with a Watch of all", watched_put),
    Case("Watch of all, from an old revision", watch_history),
    Case("Range, a page of 500 at an old revision", old_page),
    Case("DeleteRange of a key", delete_one),
    Case("DeleteRange of all", delete_all),
    Case("Compact of one old version of each", compact),
    Case("LeaseGrant and LeaseRevoke", grant),
    Case("LeaseKeepAlive of a lease with all", keep_alive),
    Case("LeaseTimeToLive, with all keys", time_to_live),
    Case("LeaseRevoke of a lease with all", revoke),
    Case("LeaseLeases of 100", list_leases),
    Case("Lock and Unlock", lock),
    Case("Campaign, Proclaim, Leader, Observe and Resign", election),
]


def as_side(name: str, meter: Meter, client: Client) -> Side[Case]:
    def prepare(case: Case, size: int) -> Trial:
        client.reset(size)
        return case.prepare(client, size)

    return Side(name, meter, prepare)


def quorate_side(stack: contextlib.ExitStack, given: argparse.Namespace, name: str, binary: str) -> Side[Case]:
    nodes = Cluster(binary)
    nodes.first_shards = None
    stack.enter_context(nodes)
    return as_side(name, attach_meter(given, name, binary, nodes), Client(nodes.address(given.node)))


def etcd_side(stack: contextlib.ExitStack, given: argparse.Namespace) -> Side[Case]:
    """The client knows the leader, as Valkey's knows the master."""
    nodes = stack.enter_context(Etcd(given.etcd))
    clients = [Client(nodes.address(number)) for number in nodes.numbers]
    leader = next(client for client in clients if (status := client.call("Maintenance/Status")).leader == status.header.member_id)
    return as_side("etcd", Meter(as_server(nodes, "etcd"), ETCD_WINDOW_S), leader)


def start(stack: contextlib.ExitStack, given: argparse.Namespace) -> list[Side[Case]]:
    own, *before = (quorate_side(stack, given, name, binary) for name, binary in builds(given))
    return [own, etcd_side(stack, given), *before]


def measure(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    compare(stack, given, CASES, start)
