"""Large responses, large batches and stale routes, on three nodes. usage: scans.py BINARY BASE_PORT [MEGABYTES]

With MEGABYTES, at least 40, each key space gets that much data, and the slow checks run too; they need an optimized build.
A BASE_PORT of 0 stands for any that is free.
"""

import contextlib
import functools
import pathlib
import random
import sys
import threading
import time

import grpc
import tikv_client
from nodes import free_base, until
from regions import Cluster, Service

BINARY, BASE, RUNS_ALL = sys.argv[1], int(sys.argv[2]) or free_base(3), len(sys.argv) > 3
MEGABYTES = int(sys.argv[3]) if RUNS_ALL else 34
NEWEST = 2**64 - 1
# More keys than a shard takes at once.
MANY = [b"many%05d" % number for number in range(20_000)]
RAW = {b"large%07d" % number: random.Random(number).randbytes(4000) for number in range(250 * MEGABYTES * RUNS_ALL)}
TXN = {b"mDBs": b"schema"} | {b"t%04d" % number: random.Random(number).randbytes(1_000_000) for number in range(MEGABYTES)}
CHECKS = []
check = CHECKS.append
slow_check = check if RUNS_ALL else id


def succeeds(response):
    assert not response.ListFields(), response


def pairs(found):
    assert not any(pair.HasField("error") for pair in found)
    return [(pair.key, pair.value) for pair in found]


def now():
    timestamp = next(schedulers["txn"].Tso([{"count": 1}])).timestamp
    return timestamp.physical << 18 | timestamp.logical


def context(region):
    return {"region_id": region.id, "region_epoch": region.region_epoch}


def prewrite(start, primary, values):
    mutations = [{"key": key, "value": value} for key, value in values]
    succeeds(tikv.KvPrewrite(start_version=start, primary_lock=primary, mutations=mutations, lock_ttl=600_000))


def commit(start, keys):
    return tikv.KvCommit(start_version=start, commit_version=now(), keys=keys)


def metric(name):
    lines = (line.split() for line in cluster.page(1, "metrics").splitlines())
    return sum(float(words[1]) for words in lines if words[0] == f"quorate_grpc_{name}")


def wait_until_all_is_freed():
    until("no files and no messages", lambda: metric("temporary_file_bytes") == metric("message_bytes") == 0)


def measured(call, **fields):
    """Makes a call, and prints its duration and how far it has raised each node's resident memory."""

    def megabytes(name):
        lines = (line.split() for folder in folders for line in (folder / "status").read_text().splitlines())
        return [int(words[1]) // 1000 for words in lines if words[0] == f"{name}:"]

    folders = [pathlib.Path(f"/proc/{process.pid}") for process in cluster.processes.values()]
    for folder in folders:
        (folder / "clear_refs").write_text("5")
    before, began = megabytes("VmRSS"), time.time()
    response = call(**fields)
    print(f"  {call.args[0]}: {time.time() - began:.1f} s; MB before {before}, at the peak {megabytes('VmHWM')}")
    return response


class Unread:
    """Calls in a batch stream, on a connection of their own. The client takes no response until it is asked to."""

    def __init__(self, calls):
        self.service = Service("tikvpb.Tikv", cluster.address("raw"))
        self.stream = self.service.BatchCommands([{"requests": calls, "request_ids": range(len(calls))}])

    def read(self):
        responses = {at: one for batch in self.stream for at, one in zip(batch.request_ids, batch.responses, strict=True)}
        return [responses[at] for at in range(len(responses))]


def lead_elsewhere(space, key):
    """Moves the leader of a key's region to the next node, and waits until all nodes know."""
    found = schedulers[space].GetRegion(region_key=key)
    store = found.leader.store_id % 3 + 1
    views = [cluster.scheduler(space, number) for number in cluster.numbers]

    def has_moved():
        cluster.attempt("TRANSFER", found.region.id, store)
        return all(view.GetRegion(region_key=key).leader.store_id == store for view in views)

    until("a transfer", has_moved)


@slow_check
def a_raw_scan_or_batch_get_may_have_any_size():
    written = list(RAW.items())
    for at in range(0, len(written), 500):
        succeeds(tikv.RawBatchPut(pairs=[{"key": key, "value": value} for key, value in written[at : at + 500]]))
    assert pairs(measured(tiny.RawScan, start_key=b"l", limit=len(RAW) + 1).kvs) == written
    assert pairs(tikv.RawScan(start_key=b"m", reverse=True, limit=len(RAW) - 7).kvs) == written[:6:-1]
    assert pairs(measured(tikv.RawBatchGet, keys=[b"absent", *RAW]).pairs) == written
    wait_until_all_is_freed()


@check
def a_small_key_is_scanned_although_large_ones_follow():
    start = now()
    for pair in TXN.items():
        prewrite(start, b"mDBs", [pair])
    succeeds(commit(start, list(TXN)))
    region = context(schedulers["txn"].GetRegion().region)
    scanned = measured(tiny.KvScan, context=region, start_key=b"mDBs", limit=max(256, len(TXN)), version=now())
    assert pairs(scanned.pairs) == list(TXN.items())
    assert pairs(measured(tikv.KvBatchGet, keys=list(TXN), version=now()).pairs) == list(TXN.items())
    wait_until_all_is_freed()


@slow_check
def a_client_that_does_not_read_holds_up_nobody_else():
    scan = {"RawScan": {"start_key": b"l", "limit": 10_000}}
    late, cancelled = (Unread([scan, {"RawGet": {"key": b"absent"}}, scan]) for _ in range(2))
    # Only two scans at a time may read a long page, so these four must have given their permits back.
    until("responses in files", lambda: metric("temporary_file_bytes") > 100e6)
    expected = list(RAW.items())[:10_000]
    assert pairs(tikv.RawScan(start_key=b"l", limit=10_000).kvs) == expected
    until("little memory", lambda: metric("message_bytes") < 20e6)
    cancelled.stream.cancel()
    first, small, second = late.read()
    assert pairs(first.RawScan.kvs) == pairs(second.RawScan.kvs) == expected and small.RawGet.not_found
    wait_until_all_is_freed()


@slow_check
def a_raw_scan_of_ordinary_size_shows_one_moment():
    ends, is_done = [b"large0000000", b"large0000499"], threading.Event()

    def write():
        while not is_done.is_set():
            value = random.randbytes(random.randrange(1, 9000))
            succeeds(tikv.RawBatchPut(pairs=[{"key": key, "value": value} for key in ends]))

    succeeds(tikv.RawBatchPut(pairs=[{"key": key} for key in ends]))
    writer, seen = threading.Thread(target=write, daemon=True), set()
    writer.start()
    while len(seen) < 5:
        assert writer.is_alive()
        found = tikv.RawScan(start_key=ends[0], limit=500).kvs
        assert found[0].value == found[499].value
        seen.add(found[0].value)
    is_done.set()
    writer.join()


@check
def a_scan_may_take_a_sample():
    def sample(step, limit, **fields):
        found = tikv.KvScan(sample_step=step, limit=limit, version=now(), key_only=True, **fields).pairs
        return [pair.key for pair in found]

    assert sample(5, 99, start_key=b"t0000", end_key=b"t0010") == [b"t0000", b"t0005"]
    assert sample(3, 3, start_key=b"t0020", reverse=True) == [b"t0019", b"t0016", b"t0013"]
    assert sample(2**32 - 1, 9, start_key=b"t") == [b"t0000"]


@check
def large_raw_batches_are_divided():
    succeeds(tikv.RawBatchPut(pairs=[{"key": key, "value": key[-2:]} for key in MANY]))
    assert pairs(tikv.RawBatchGet(keys=MANY).pairs) == [(key, key[-2:]) for key in MANY]
    # A key that is refused keeps all parts from being written.
    assert "a key may have" in tikv.RawBatchDelete(keys=[*MANY, bytes(8193)]).error
    assert tikv.RawGet(key=MANY[0]).value == b"00"
    succeeds(tikv.RawBatchDelete(keys=MANY))
    succeeds(tikv.RawScan(start_key=b"many", end_key=b"manz", limit=9))


@slow_check
def pythons_client_may_send_large_batches():
    client = tikv_client.RawClient.connect(cluster.addresses("raw"))
    client.batch_put({key: key[-2:] for key in MANY})
    assert sorted(client.batch_get(MANY)) == [(key, key[-2:]) for key in MANY]
    client.batch_delete(MANY)
    assert client.scan(b"many", b"manz", 9) == []


@slow_check
def a_large_commit_or_rollback_is_decided_by_its_primary_key():
    def begin():
        start = now()
        for half in (MANY[:10_000], MANY[10_000:]):
            prewrite(start, MANY[-1], [(key, b"v") for key in half])
        return start

    def locks():
        return len(tikv.KvScanLock(max_version=NEWEST).locks)

    start = begin()
    succeeds(tikv.KvBatchRollback(start_version=start, keys=MANY[-1:]))
    assert "TxnLockNotFound" in commit(start, MANY).error.retryable and locks() == len(MANY) - 1
    succeeds(tikv.KvBatchRollback(start_version=start, keys=MANY))
    assert locks() == 0

    start, commit_ts = begin(), now()
    succeeds(tikv.KvCommit(start_version=start, commit_version=commit_ts, keys=MANY[-1:]))
    assert "committed" in tikv.KvBatchRollback(start_version=start, keys=MANY).error.abort and locks() == len(MANY) - 1
    succeeds(tikv.KvCommit(start_version=start, commit_version=commit_ts, keys=MANY))
    assert pairs(tikv.KvBatchGet(keys=MANY, version=now()).pairs) == [(key, b"v") for key in MANY]


ROWS = [(b"z%03d" % number, b"%d" % number) for number in range(100)]
KEYS = [key for key, _ in ROWS]


def route_changes(space):
    """A transfer, a split, and several splits of both halves."""
    yield functools.partial(lead_elsewhere, space, b"zz")
    for borders in ([b"z050"], [b"z020", b"z010", b"z030", b"z080", b"z090", b"z070"]):
        yield functools.partial(cluster.split, space, borders)


@check
def each_raw_call_of_pythons_client_survives_a_stale_route():
    def connect():
        client = tikv_client.RawClient.connect(cluster.addresses("raw"))
        assert client.scan(b"z", None, 999) == ROWS
        return client

    def changes(client, write, expected):
        write(client)
        is_right = client.scan(b"z", None, 999) == expected
        client.batch_put(dict(ROWS))
        return is_right

    calls = [
        lambda client: [client.scan(b"z", None, 999) for _ in range(2)] == [ROWS, ROWS],
        lambda client: client.scan(b"z015", b"z085", 999) == ROWS[15:85],
        lambda client: client.scan(b"z025", None, 50) == ROWS[25:75],
        lambda client: client.scan_keys(b"z", b"zz", 999) == KEYS,
        # The get renews the route of one region only.
        lambda client: client.get(b"z099") == b"99" and client.scan(b"z", None, 999) == ROWS,
        lambda client: sorted(client.batch_get(KEYS)) == ROWS,
        lambda client: changes(client, lambda client: client.put(b"z100", b"") or client.delete(b"z100"), ROWS),
        lambda client: changes(client, lambda client: client.delete(b"z099"), ROWS[:-1]),
        lambda client: changes(client, lambda client: client.batch_put(dict.fromkeys(KEYS, b"v")), [(key, b"v") for key in KEYS]),
        lambda client: changes(client, lambda client: client.batch_delete(KEYS[1:]), ROWS[:1]),
        lambda client: changes(client, lambda client: client.delete_range(b"z001", b"z099"), [ROWS[0], ROWS[-1]]),
    ]
    succeeds(tikv.RawBatchPut(pairs=[{"key": key, "value": value} for key, value in ROWS]))
    oldest, first_region = connect(), schedulers["raw"].GetRegion().region
    for step, change in enumerate(route_changes("raw")):
        clients = [connect() for _ in calls]
        change()
        for at, (call, client) in enumerate(zip(calls, clients, strict=True)):
            assert call(client), (step, at)
        assert oldest.scan(b"z", None, 999) == ROWS
    # Other clients handle region errors, and are told of a split. A stale leader alone does not fail their scans.
    assert tikv.RawScan(context=context(first_region), limit=1).region_error.HasField("epoch_not_match")
    last = context(schedulers["raw"].GetRegion(region_key=b"zz").region)
    for number in cluster.numbers:
        store = Service("tikvpb.Tikv", cluster.address("raw", number))
        assert pairs(store.RawScan(context=last, limit=99).kvs) == ROWS[90:]


@check
def a_raw_scan_of_pythons_client_survives_a_merge_and_a_restart():
    def scans():
        # The client's connections break with the nodes, and it raises nothing more specific.
        with contextlib.suppress(Exception):
            return [client.scan(b"z", None, 999)]

    client = tikv_client.RawClient.connect(cluster.addresses("raw"))
    assert client.scan(b"z", None, 999) == ROWS
    until("the merge", lambda: cluster.attempt("MERGE", "raw", b"z050"))
    assert client.scan(b"z", None, 999) == ROWS
    for number in cluster.numbers:
        cluster.stop(number)
    cluster.serve(BINARY)
    assert until("a scan", scans, 60) == [ROWS]


@check
def a_raw_scan_of_a_rust_client_never_gets_a_region_error():
    options = [("grpc.primary_user_agent", "tonic/0.10.2"), ("grpc.enable_http_proxy", 0)]
    scan = grpc.insecure_channel(cluster.address("raw"), options).unary_unary("/tikvpb.Tikv/RawScan")
    try:
        scan(tikv.request("RawScan", context={"region_id": 999_999}, limit=1).SerializeToString())
    except grpc.RpcError as error:
        assert error.code() == grpc.StatusCode.UNAVAILABLE and "no such region" in error.details(), error
    else:
        raise AssertionError("the scan has not failed")


@slow_check
def each_transactional_call_of_pythons_client_survives_a_stale_route():
    def connect():
        client = tikv_client.TransactionClient.connect(cluster.addresses("txn"))
        assert snapshot(client).scan(b"z", None, 999) == ROWS
        return client

    def snapshot(client):
        return client.snapshot(client.current_timestamp(), False)

    def rewrites(client, is_pessimistic):
        transaction = client.begin(is_pessimistic)
        for key, value in ROWS[::11]:
            transaction.put(key, value)
        transaction.commit()
        return snapshot(client).scan(b"z", None, 999) == ROWS

    def locks(client):
        transaction = client.begin(True)
        found = sorted(transaction.batch_get_for_update(KEYS))
        transaction.rollback()
        return found == ROWS and not tikv.KvScanLock(max_version=NEWEST, start_key=b"z").locks

    calls = [
        lambda client: snapshot(client).scan(b"z015", b"z085", 999) == ROWS[15:85],
        lambda client: snapshot(client).scan_keys(b"z", None, 999) == KEYS,
        lambda client: snapshot(client).get(b"z099") == b"99",
        lambda client: snapshot(client).key_exists(b"z099"),
        lambda client: sorted(snapshot(client).batch_get(KEYS)) == ROWS,
        locks,
        lambda client: rewrites(client, False),
        lambda client: rewrites(client, True),
    ]
    start = now()
    prewrite(start, KEYS[0], ROWS)
    succeeds(commit(start, KEYS))
    for step, change in enumerate(route_changes("txn")):
        clients = [connect() for _ in calls]
        change()
        for at, (call, client) in enumerate(zip(calls, clients, strict=True)):
            assert call(client), (step, at)


@slow_check
def a_node_without_free_space_serves_ordinary_scans_and_refuses_large_ones():
    cluster.stop(1)
    cluster.flags += ["--low-space-bytes", "1000000GiB"]
    cluster.serve(BINARY, 1)
    store = Service("tinykvpb.TinyKv", cluster.address("raw"))
    until("a scan", lambda: len(store.RawScan(start_key=b"l", limit=2000).kvs) == 2000)
    refused = store.RawScan(start_key=b"l", limit=10_000)
    assert "too little free space" in refused.error and not refused.kvs
    # Responses that wait in memory leave half of the connection's 96 MiB to other messages.
    unread = Unread([{"RawScan": {"start_key": b"l", "limit": 5000}}] * 4)
    until("a refusal", lambda: metric('call_duration_seconds_count{method="RawScan",result="region_error"}'))
    assert metric("message_bytes") < 52e6
    outcomes = {(len(one.RawScan.kvs), "try again" in one.RawScan.region_error.message) for one in unread.read()}
    assert outcomes == {(5000, False), (0, True)}, outcomes
    wait_until_all_is_freed()


# Elections are rare with this timeout, also on a busy machine.
FLAGS = ["--shards", "1", "--schedule", "off", "--request-timeout-ms", "30000", "--election-ticks", "30"]
with Cluster(BASE, flags=FLAGS) as cluster:
    cluster.serve(BINARY)
    tiny, tikv = Service("tinykvpb.TinyKv", cluster.address("raw")), Service("tikvpb.Tikv", cluster.address("txn"))
    schedulers = {space: cluster.scheduler(space) for space in ("raw", "txn")}
    for scheduler in schedulers.values():
        until("a region", lambda scheduler=scheduler: len(scheduler.GetRegion().region.peers) == 3)
    for one in CHECKS:
        began = time.time()
        one()
        print(f"{one.__name__}: {time.time() - began:.1f} s", flush=True)
