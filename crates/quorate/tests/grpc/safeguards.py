"""Refusals, administrative calls, their audit, deadlines and shutdown, on three nodes. usage: safeguards.py BINARY BASE_PORT"""

import itertools
import queue
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import redis
from nodes import until
from regions import Cluster, Service

BINARY, BASE = sys.argv[1], int(sys.argv[2])
CHECKS = []
check = CHECKS.append
HEADERS, GOAWAY, END_STREAM = 1, 7, 1


def fails(code, call, *arguments, **fields):
    try:
        list(call(*arguments, **fields))
    except grpc.RpcError as error:
        assert error.code().name == code, error
        return error.details()
    raise AssertionError(f"no {code}")


def settled(call, **fields):
    """Repeats a call until no election is in its way."""

    def attempt():
        response = call(**fields)
        return not response.HasField("region_error") and [response]

    return until("an answer", attempt)[0]


def encoded(method, request):
    """Sends bytes, for the calls and fields that our proto files lack."""
    return tikv.channel.unary_unary(f"/tikvpb.Tikv/{method}")(request, timeout=120)


def field(key, value):
    return key + bytes([len(value)]) + value


def now():
    stamp = next(pd.Tso([{"count": 1}])).timestamp
    return stamp.physical << 18 | stamp.logical


def metric(name):
    lines = (line.split() for line in cluster.page(1, "metrics").splitlines())
    return sum(float(words[1]) for words in lines if words[0] == f"quorate_grpc_{name}")


def audited(command):
    return [line for line in cluster.log(1).splitlines() if "quorate_audit" in line and command in line]


def watch_health(timeout=None):
    """Begins a call that never ends by itself, and yields the types and flags of the HTTP/2 frames that arrive.

    gRPC libraries hide GOAWAY, and end a call at its deadline themselves.
    """

    def frame(kind, flags, stream, payload):
        return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload

    headers = {":method": "POST", ":scheme": "http", ":path": "/grpc.health.v1.Health/Watch", ":authority": "quorate"}
    headers |= {"grpc-timeout": timeout} if timeout else {}
    block = b"".join(field(b"\0", name.encode()) + field(b"", value.encode()) for name, value in headers.items())
    with socket.create_connection(("127.0.0.1", int(cluster.address("raw").split(":")[1])), timeout=120) as connection:
        frames = [frame(4, 0, 0, b""), frame(HEADERS, 4, 1, block), frame(0, END_STREAM, 1, bytes(5))]
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"".join(frames))
        stream = connection.makefile("rb")
        while head := stream.read(9):
            stream.read(int.from_bytes(head[:3], "big"))
            yield head[3], head[4]


@check
def refusals_name_their_cause_inside_the_response():
    assert "api_version" in tikv.RawPut(key=b"k", context={"api_version": 3}).error
    assert b"cluster_id" in encoded("RawPut", field(b"\x0a", b"\x98\x02\x05") + field(b"\x12", b"k"))
    assert settled(tikv.RawGet, key=b"k").not_found
    assert "shared locks" in tikv.KvPessimisticLock(mutations=[{"op": 8, "key": b"k"}]).errors[0].abort
    assert encoded("RawGetKeyTTL", b"") == field(b"\x12", b"raw keys cannot have a TTL (RawGetKeyTTL)")
    assert b"checksums" in encoded("RawChecksum", b"")
    # A response without a field for errors, in a batch, where a call has no status either.
    batch = next(tikv.BatchCommands([{"requests": [{"RawScan": {"cf": "other"}}], "request_ids": [1]}]))
    error = batch.responses[0].RawScan.region_error
    assert "column families" in error.message and error.HasField("raft_entry_too_large")
    assert "keyspaces" in fails("INVALID_ARGUMENT", pd.AdvanceTxnSafePoint, keyspace_scope={"keyspace_id": 7})


@check
def unknown_calls_and_fields_are_counted_and_named():
    assert "/tikvpb.Tikv/GetStoreSafeTS" in fails("UNIMPLEMENTED", encoded, "GetStoreSafeTS", b"")
    assert (metric("unknown_calls_total"), metric("unknown_fields_total")) == (0, 0)
    for _ in range(2):
        assert "/tikvpb.Tikv/Novel" in fails("UNIMPLEMENTED", encoded, "Novel", b"")
        until("the call is served", lambda: encoded("RawGet", field(b"\x12", b"k") + b"\x78\x01") == b"\x20\x01")
    tikv.stub.RawGet(tikv.request("RawGet"), metadata=[("novel", "1")])
    assert metric("unknown_calls_total") == 2 and metric("unknown_fields_total") >= 3
    for name in ("/tikvpb.Tikv/Novel", "field 15 of kvrpcpb.RawGetRequest", "header novel"):
        assert cluster.log(1).count(name) == 1, name


@check
def etcd_clients_are_sent_to_their_own_port():
    for method in ("Range", "Put"):
        call = tikv.channel.unary_unary(f"/etcdserverpb.KV/{method}")
        assert "--etcd-listen" in fails("UNIMPLEMENTED", call, field(b"\x0a", b"key"))


@check
def clients_split_regions_and_find_them():
    parts = tikv.SplitRegion(split_keys=[b"p", b"g"]).regions
    g, p, x = (letter + bytes(7) + b"\xf8" for letter in (b"g", b"p", b"x"))
    assert [(part.start_key, part.end_key) for part in parts] == [(b"", g), (g, p), (p, b"")]
    [last] = pd.SplitRegions(split_keys=[x]).regions_id
    assert "encoding" in fails("INVALID_ARGUMENT", pd.SplitRegions, split_keys=[b"plain"])
    assert "1 to 8192 bytes" in tikv.SplitRegion().region_error.message
    halves = tikv.SplitRegion(split_key=b"m", is_raw_kv=True)
    assert halves.left.end_key == halves.right.start_key == b"m" and audited("QUORATE SPLIT raw m")

    ids = [part.id for part in parts]
    found = next(pd.QueryRegion([{"keys": [p, b"", x], "prev_keys": [b"", x], "ids": [ids[1], 999, halves.left.id]}]))
    assert (found.key_id_map, found.prev_key_id_map) == ([ids[2], ids[0], last], [0, ids[2]])
    assert {entry.key: entry.value.region.start_key for entry in found.regions_by_id} == dict(zip([*ids, last], [b"", g, p, x]))
    assert all(entry.value.leader in entry.value.region.peers for entry in found.regions_by_id)
    scanned = pd.ScanRegions()
    assert [one.region for one in scanned.regions] == list(scanned.region_metas) and len(scanned.regions) == 4
    assert pd.ScatterRegion().finished_percentage == 100 and pd.GetOperator(region_id=last).region_id == last


@check
def a_follower_serves_what_is_forwarded_to_the_leader():
    region = cluster.scheduler("raw").GetRegion(region_key=b"k").region

    def put(store, headers):
        cluster.attempt("TRANSFER", region.id, 2)
        context = {"region_id": region.id, "region_epoch": region.region_epoch, "peer": {"store_id": store}}
        return tikv.stub.RawPut(tikv.request("RawPut", context=context, key=b"k", value=b"v"), metadata=headers)

    forwarded = [("tikv-forwarded-host", cluster.address("raw", 2))]
    until("the leader is named", lambda: put(3, forwarded).region_error.not_leader.leader.store_id == 2)
    assert put(2, []).region_error.HasField("store_not_match")
    until("the write is served", lambda: not put(2, forwarded).ListFields())
    assert settled(tikv.RawGet, key=b"k").value == b"v"


@check
def the_scheduler_reserves_ids_and_has_no_metadata():
    before, batch, after = pd.AllocID().id, pd.AllocID(count=10), pd.AllocID().id
    assert batch.count == 10 and before + 10 <= batch.id < after
    assert "at most" in fails("INVALID_ARGUMENT", pd.AllocID, count=2**20)
    assert pd.GetStore(store_id=1).store.version == "6.0.0"
    assert Service("meta_storagepb.MetaStorage", cluster.address("txn")).Get().header.cluster_id


@check
def both_schedulers_share_one_safe_point_which_barriers_hold():
    tiny = cluster.scheduler("txn", name="schedulerpb.Scheduler")
    first, held, last = now(), now(), now()
    assert tiny.UpdateGCSafePoint(safe_point=first).new_safe_point == tiny.GetGCSafePoint().safe_point == first
    assert "future" in fails("INVALID_ARGUMENT", tiny.UpdateGCSafePoint, safe_point=2**64 - 1)
    assert "has passed" in fails("FAILED_PRECONDITION", pd.SetGCBarrier, barrier_id="late", barrier_ts=first - 1, ttl_seconds=9)
    assert pd.SetGCBarrier(barrier_id="export", barrier_ts=held, ttl_seconds=600).new_barrier_info.barrier_ts == held
    blocked = pd.AdvanceTxnSafePoint(target=last, keyspace_scope={"keyspace_id": 2**32 - 1})
    assert (blocked.old_safe_point, blocked.new_safe_point) == (first, held) and blocked.blocker_description
    pd.DeleteGCBarrier(barrier_id="export")
    free = pd.AdvanceGCSafePoint(target=last)
    assert (free.old_safe_point, free.new_safe_point, free.blocker_description) == (held, last, "")
    state = pd.GetGCState(exclude_gc_barriers=True).gc_state
    assert state.txn_safe_point == state.gc_safe_point == last
    assert "barriers" in fails("UNIMPLEMENTED", pd.GetGCState)
    assert len(audited(f"TXN SAFEPOINT {first}")) == len(audited(f"TXN HOLD export {held} 600000")) == 2


@check
def a_range_delete_is_audited_once_however_many_regions_it_covers():
    raw = Service("tikvpb.Tikv", cluster.address("raw"))
    for key, cf in itertools.product([b"a", b"b", b"y", b"z"], ["default", "lock"]):
        settled(raw.RawPut, key=key, cf=cf)
    assert not raw.UnsafeDestroyRange(start_key=b"b", end_key=b"z").ListFields()
    settled(raw.RawDeleteRange, start_key=b"a\xff", cf="lock")
    left = [[pair.key for pair in settled(raw.RawScan, limit=9, cf=cf).kvs] for cf in ("default", "lock")]
    assert left == [[b"a", b"z"], [b"a"]]

    start = now()
    for key in (b"a", b"h", b"q"):
        settled(tikv.KvPrewrite, start_version=start, primary_lock=b"a", lock_ttl=600_000, mutations=[{"key": key}])
    assert not tikv.UnsafeDestroyRange(start_key=b"b", end_key=b"z").ListFields()
    assert [lock.key for lock in settled(tikv.KvScanLock, max_version=start).locks] == [b"a"]
    settled(tikv.KvDeleteRange, start_key=b"b")
    for call in ("UnsafeDestroyRange raw [b, z)", "UnsafeDestroyRange txn [b, z)", "RawDeleteRange [a", "KvDeleteRange [b, )"):
        begun, ended = audited(call)
        assert "begun" in begun and '"ok"' in ended and "default at 127.0.0.1:" in ended


@check
def a_slow_call_is_logged_with_its_first_key():
    start = now()
    waited = tikv.KvPessimisticLock(start_version=start, for_update_ts=start, mutations=[{"key": b"a"}], wait_timeout=50)
    assert waited.errors[0].locked.key == b"a"
    entries = redis.Redis("127.0.0.1", cluster.port(1)).slowlog_get(128)
    [entry] = [entry for entry in entries if entry["command"] == b"KvPessimisticLock a"]
    assert entry["duration"] >= 50_000 and entry["client_name"] == b"grpc"


@check
def a_call_ends_at_its_deadline():
    ends = (flags & END_STREAM for kind, flags in watch_health("200m") if kind == HEADERS)
    assert (next(ends), next(ends)) == (0, END_STREAM)


@check
def a_node_that_stops_answers_every_call_that_it_has_accepted():
    def write(writer):
        """Returns the number of answered writes, and the error of the next."""
        for number in itertools.count():
            try:
                settled(tikv.RawPut, key=b"stop/%d" % writer, value=b"%d" % (number + 1))
            except grpc.RpcError as error:
                return number, error.code().name
            started.add(writer)

    started, requests, frames = set(), queue.Queue(), watch_health()
    assert any(kind == HEADERS for kind, _ in frames)
    batches = tikv.BatchCommands(iter(requests.get, None))
    writers = ThreadPoolExecutor(16).map(write, range(16))
    until("all write", lambda: len(started) == 16)
    cluster.processes[1].terminate()
    kinds = [kind for kind, _ in frames]
    assert HEADERS in kinds[kinds.index(GOAWAY) :]
    assert "shutting down" in fails("UNAVAILABLE", list, batches)
    requests.put(None)
    other = Service("tikvpb.Tikv", cluster.address("raw", 2))
    for writer, (answered, code) in enumerate(writers):
        assert code == "UNAVAILABLE" and settled(other.RawGet, key=b"stop/%d" % writer).value == b"%d" % answered
    assert cluster.processes[1].wait() == 0


with Cluster(BASE, flags=["--shards", "1", "--schedule", "off", "--request-timeout-ms", "30000"]) as cluster:
    cluster.serve(BINARY)
    tikv, pd = Service("tikvpb.Tikv", cluster.address("txn")), cluster.scheduler("txn")
    for scheduler in (pd, cluster.scheduler("raw")):
        until("a region", lambda scheduler=scheduler: scheduler.GetRegion().HasField("region"))
    for one in CHECKS:
        began = time.time()
        one()
        print(f"{one.__name__}: {time.time() - began:.1f} s", flush=True)
