"""The calls of TinyKV and TiKV on three nodes, by a generated client. usage: calls.py BINARY BASE_PORT"""

import os
import queue
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
from nodes import until
from regions import Cluster, Service

BINARY, BASE = sys.argv[1], int(sys.argv[2])
NEWEST = 2**64 - 1
CHECKS = []
check = CHECKS.append


class Patient(Service):
    """Repeats a call that an election has kept from its shard, as every client does."""

    def call(self, method, stream=None, **fields):
        def settled():
            try:
                response = Service.call(self, method, **fields)
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.UNKNOWN:
                    return None
                raise
            return None if len(response.region_error.ListFields()) == 1 else response

        return Service.call(self, method, stream) if stream else until(method, settled)


def fails(code, call, *arguments, **fields):
    try:
        list(call(*arguments, **fields))
    except grpc.RpcError as error:
        assert error.code().name == code, error
        return error.details()
    raise AssertionError(f"no {code}")


def succeeds(response):
    assert not response.ListFields(), response


def keys(pairs):
    return [pair.key for pair in pairs]


def timestamps(*counts):
    def ask():
        try:
            return list(pd.Tso([{"count": count} for count in counts]))
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.UNAVAILABLE, error

    responses = until("timestamps", ask)
    assert tuple(one.count for one in responses) == counts
    return [
        one.timestamp.physical << 18 | one.timestamp.logical - back for one in responses for back in reversed(range(one.count))
    ]


def now():
    return timestamps(1)[0]


def context(region):
    return {"region_id": region.id, "region_epoch": region.region_epoch}


def at_leader(region, method, **fields):
    """Follows not_leader."""
    store = 1

    def ask():
        nonlocal store
        response = stores[store].call(method, context=context(region), **fields)
        store = response.region_error.not_leader.leader.store_id
        return None if store else response

    return until("a leader", ask)


def prewrite(service, start, *mutations, **fields):
    mutations = [{"op": op, "key": key, "value": key.upper()} for op, key in mutations]
    fields = {"primary_lock": mutations[0]["key"], "lock_ttl": 600_000} | fields
    return service.KvPrewrite(start_version=start, mutations=mutations, **fields)


def lock_for_update(start, primary, key, **fields):
    fields = {"for_update_ts": start, "lock_ttl": 600_000, "wait_timeout": 1} | fields
    return tikv.KvPessimisticLock(start_version=start, primary_lock=primary, mutations=[{"key": key}], **fields)


def metric(name):
    lines = (line.split() for line in cluster.page(1, "metrics").splitlines())
    return sum(float(words[1]) for words in lines if words[0] == f"quorate_grpc_{name}")


@check
def rg_03_and_rg_04_a_region_is_found_by_key_and_by_id():
    for one in (scheduler, pd):
        until("a region", lambda one=one: len(one.GetRegion(region_key=b"any").region.peers) == 3)
    found = scheduler.GetRegion(region_key=b"any")
    assert (found.region.start_key, found.region.end_key) == (b"", b"") and found.leader in found.region.peers
    until("the same", lambda: scheduler.GetRegionByID(region_id=found.region.id) == scheduler.GetRegion())
    assert not scheduler.GetRegionByID(region_id=999_999).HasField("region")
    assert scheduler.GetMembers().leader.client_urls == [f"http://{cluster.address('raw')}"]
    assert "mismatch cluster id" in fails("FAILED_PRECONDITION", scheduler.GetRegion, header={"cluster_id": 1})
    assert scheduler.IsBootstrapped().bootstrapped and scheduler.Bootstrap().header.error.type == 4
    assert scheduler.AllocID().id != scheduler.AllocID().id


@check
def rg_01_and_rg_02_timestamps_ascend_for_every_caller():
    alone = [now() for _ in range(100)]
    runs = [alone, *ThreadPoolExecutor(10).map(lambda count: timestamps(*[count] * 100), range(1, 11))]
    assert all(run == sorted(run) for run in runs) and alone[-1] < min(run[0] for run in runs[1:])
    assert len(set().union(*runs)) == sum(map(len, runs))
    fails("INVALID_ARGUMENT", pd.Tso, [{"count": 0}])


@check
def raw_calls_keep_column_families_apart():
    succeeds(tiny.RawPut(key=b"kiwi", value=b"9"))
    succeeds(tiny.RawPut(key=b"kiwi", value=b"", cf="write"))
    found = [tiny.RawGet(key=b"kiwi", cf=cf) for cf in ("default", "write", "lock")]
    assert [(one.value, one.not_found) for one in found] == [(b"9", False), (b"", False), (b"", True)]
    swapped = tikv.RawCompareAndSwap(key=b"kiwi", previous_not_exist=True, value=b"1")
    assert (swapped.succeed, swapped.previous_value) == (False, b"9")
    tikv.RawCompareAndSwap(key=b"kiwi", previous_value=b"9", value=b"1")
    assert tiny.RawGet(key=b"kiwi").value == b"1"
    assert not tikv.RawCompareAndSwap(key=b"kiwi", previous_value=b"9", delete=True).succeed
    assert tikv.RawCompareAndSwap(key=b"kiwi", previous_value=b"1", delete=True).succeed
    assert tikv.RawCompareAndSwap(key=b"kiwi", previous_not_exist=True, value=b"2").succeed
    succeeds(tiny.RawDelete(key=b"kiwi"))
    assert [keys(tiny.RawScan(limit=9, cf=cf).kvs) for cf in ("", "write")] == [[], [b"kiwi"]]
    assert "column families" in tiny.RawScan(cf="other").error
    assert "TTL" in tikv.RawPut(key=b"k", ttl=1).error


@check
def raw_11_a_scan_misses_nothing_at_a_border():
    written = [bytes([region, at]) for region in (0, 1) for at in range(30)]
    succeeds(tikv.RawBatchPut(pairs=[{"key": key, "value": b"v"} for key in written]))
    cluster.split("raw", [bytes([border]) for border in range(1, 10)])
    found, start = [], b""
    for expected in (30, 50):
        region = scheduler.GetRegion(region_key=start).region
        found += keys(at_leader(region, "RawScan", start_key=start, limit=50 - len(found)).kvs)
        assert found == written[:expected]
        start = region.end_key
    # A call without a region covers all that it concerns, or fails.
    assert keys(tiny.RawScan(limit=50).kvs) == written[:50]
    assert keys(tikv.RawScan(start_key=written[40], end_key=written[5], reverse=True, limit=99).kvs) == written[39:4:-1]
    ranges = [{"start_key": written[0]}, {"start_key": written[1]}]
    assert keys(tikv.RawBatchScan(ranges=ranges, each_limit=2).kvs) == written[:3]
    assert tikv.RawBatchDelete(keys=written).region_error.key_not_in_region.end_key == b"\1"
    succeeds(tikv.RawDeleteRange(start_key=written[1], end_key=written[-1]))
    assert keys(tiny.RawScan(limit=50).kvs) == [written[0], written[-1]]


@check
def rg_05_the_previous_region_is_the_left_neighbour():
    assert not scheduler.GetPrevRegion(region_key=b"\0").HasField("region")
    for border in range(1, 10):
        assert scheduler.GetPrevRegion(region_key=bytes([border, 7])).region.end_key == bytes([border])


@check
def tinykv_runs_a_transaction_with_its_own_numbers():
    start = now()
    assert prewrite(tiny, start, ("Rollback", b"a")).errors[0].abort
    succeeds(prewrite(tiny, start, ("Put", b"a"), ("Put", b"b"), ("Lock", b"c")))
    assert tiny.KvGet(key=b"b", version=now()).error.locked.primary_lock == b"a"
    assert tiny.KvCheckTxnStatus(primary_key=b"a", lock_ts=start, current_ts=now()).lock_ttl == 600_000
    late, commit = timestamps(2)
    succeeds(tiny.KvCommit(keys=[b"a"], start_version=start, commit_version=commit))
    assert [(pair.value, pair.error.locked.key) for pair in tiny.KvScan(limit=9, version=commit).pairs] == [
        (b"A", b""),
        (b"", b"b"),
    ]
    assert tikv.KvGet(key=b"b", version=commit, context={"committed_locks": [start]}).value == b"B"
    assert keys(tikv.KvScanLock(max_version=start).locks) == [b"b", b"c"]
    assert tiny.KvCheckTxnStatus(primary_key=b"a", lock_ts=start).commit_version == commit
    succeeds(tiny.KvResolveLock(start_version=start, commit_version=commit))
    assert tiny.KvGet(key=b"b", version=NEWEST).value == b"B" and tiny.KvGet(key=b"c", version=NEWEST).not_found
    assert tiny.KvBatchRollback(keys=[b"a"], start_version=start).error.abort
    conflict = prewrite(tiny, late, ("Del", b"a")).errors[0].conflict
    assert (conflict.start_ts, conflict.conflict_ts, conflict.key) == (late, start, b"a")
    assert "TxnLockNotFound" in tiny.KvCommit(keys=[b"d"], start_version=late, commit_version=commit).error.retryable


@check
def tikv_commits_in_one_phase_or_falls_back():
    start = now()
    both = [("Put", b"once/1"), ("Put", b"once/2")]
    commit = prewrite(tikv, start, *both, try_one_pc=True, use_async_commit=True).one_pc_commit_ts
    assert start < commit < now()
    assert prewrite(tikv, start, *both, try_one_pc=True).one_pc_commit_ts == commit
    # After a split, the client repeats it region by region and in two phases.
    succeeds(prewrite(tikv, start, both[1], primary_lock=b"once/1"))
    succeeds(tikv.KvCommit(keys=[b"once/2"], start_version=start, commit_version=now()))
    assert tikv.KvGet(key=b"once/2", version=commit).value == b"ONCE/2"
    assert tikv.KvGet(key=b"once/2", version=commit - 1).not_found
    assert prewrite(tikv, start - 1, *both, try_one_pc=True).errors[0].conflict.conflict_ts == start
    start = now()
    deletes = [("Del", key) for _, key in both]
    succeeds(prewrite(tikv, start, *deletes, try_one_pc=True, min_commit_ts=start + 1, max_commit_ts=start))
    assert tikv.KvGet(key=b"once/2", version=now()).error.locked.lock_version == start
    succeeds(tikv.KvCommit(keys=[key for _, key in both], start_version=start, commit_version=now()))


@check
def tikv_declines_async_commits_and_reports_on_locks():
    start = now()
    assert tikv.KvCheckTxnStatus(primary_key=b"e", lock_ts=start).error.txn_not_found.start_ts == start
    assert "not supported" in prewrite(tikv, start, ("Put", b"e"), use_async_commit=True).errors[0].abort
    assert prewrite(tikv, start, ("Insert", b"a")).errors[0].already_exist.key == b"a"
    succeeds(prewrite(tikv, start, ("Put", b"e"), use_async_commit=True, min_commit_ts=start + 1))
    assert tikv.KvTxnHeartBeat(primary_lock=b"e", start_version=start, advise_lock_ttl=700_000).lock_ttl == 700_000
    assert tikv.KvCheckTxnStatus(primary_key=b"e", lock_ts=start, current_ts=now()).lock_info.key == b"e"
    other = dict.fromkeys(["start_version", "for_update_ts"], now())
    lock = {"mutations": [{"key": b"e"}, {"key": b"a"}], "primary_lock": b"e", "return_values": True, "wait_timeout": 20}
    assert tikv.KvPessimisticLock(**lock, **other).errors[0].locked.lock_version == start
    succeeds(tikv.KvCleanup(key=b"e", start_version=start))
    locked = tikv.KvPessimisticLock(**lock, **other)
    assert (locked.values, locked.not_founds) == ([b"", b"A"], [True, False])
    succeeds(tikv.KVPessimisticRollback(keys=[b"e", b"a"], **other))
    assert not tikv.KvScanLock(max_version=NEWEST).locks


@check
def tx_70_a_commit_with_an_old_context_is_told_the_cure():
    start, old = now(), pd.GetRegion().region
    succeeds(prewrite(tiny, start, ("Put", b"yew")))
    cluster.split("txn", [b"pear"])
    commit = {"keys": [b"yew"], "start_version": start, "commit_version": now()}
    left, right = at_leader(old, "KvCommit", **commit).region_error.epoch_not_match.current_regions
    assert left.end_key.hex() == right.start_key.hex() == "7065617200000000fb"
    assert at_leader(left, "KvCommit", **commit).region_error.key_not_in_region.key == b"yew"
    assert tiny.KvCommit(context={"region_id": 999_999}, **commit).region_error.region_not_found.region_id == 999_999
    elsewhere = context(right) | {"peer": {"store_id": 2}}
    assert tiny.KvCommit(context=elsewhere, **commit).region_error.store_not_match.actual_store_id == 1
    assert cluster.address("raw") in tiny.RawGet(context=context(right), key=b"yew").error

    def redirected():
        cluster.attempt("TRANSFER", right.id, 2)
        return tiny.KvCommit(context=context(right)).region_error.not_leader.leader.store_id == 2

    until("not_leader", redirected)
    replica = context(right) | {"replica_read": True}
    assert tikv.KvGet(context=replica, key=b"yew", version=now()).error.locked.lock_version == start
    succeeds(at_leader(right, "KvCommit", **commit))
    assert tikv.KvGet(context=replica, key=b"yew", version=now()).value == b"YEW"


@check
def a_reader_rolls_a_dead_client_back_and_its_late_calls_fail():
    start, both = now(), [("Put", b"f"), ("Put", b"g")]
    succeeds(prewrite(tiny, start, *both, lock_ttl=1))
    lock = tiny.KvGet(key=b"g", version=now()).error.locked
    until("expiry", lambda: not tiny.KvCheckTxnStatus(primary_key=lock.primary_lock, lock_ts=start, current_ts=now()).lock_ttl)
    succeeds(tiny.KvResolveLock(start_version=lock.lock_version))
    assert [error.conflict.key for error in prewrite(tiny, start, *both).errors] == [b"f", b"g"]
    assert tiny.KvCommit(keys=[b"f"], start_version=start, commit_version=now()).error.retryable
    assert tiny.KvGet(key=b"g", version=now()).not_found


@check
def a_batch_answers_each_call_under_its_id():
    calls = [{"Get": {"key": [b"a", b"yew"][at % 2], "version": NEWEST}} for at in range(600)] + [{"RawGet": {"cf": "other"}}]
    batches = tikv.BatchCommands([{"requests": calls, "request_ids": range(601)}])
    answers = {at: one for batch in batches for at, one in zip(batch.request_ids, batch.responses, strict=True)}
    assert answers.pop(600).RawGet.error and len(answers) == 600
    assert {(at % 2, one.Get.value) for at, one in answers.items() if not one.Get.region_error.message} == {
        (0, b"A"),
        (1, b"YEW"),
    }
    fails("INVALID_ARGUMENT", tikv.BatchCommands, [{"requests": calls}])


@check
def what_is_too_large_or_malformed_is_refused():
    value = os.urandom(5 << 20)
    succeeds(tiny.RawPut(key=b"large", value=value))
    assert tiny.RawGet(key=b"large").value == tiny.RawScan(start_key=b"l", limit=9).kvs[0].value == value
    assert "a key may have" in tiny.RawPut(key=bytes(8193)).error
    assert "a key may have" in tikv.KvBatchGet(keys=[bytes(8193)]).pairs[0].error.abort
    assert "a value may have" in tiny.RawPut(key=b"k", value=bytes(11 << 20)).error
    assert "16384 keys" in prewrite(tikv, now(), *[("Put", b"k")] * 20_000).errors[0].abort
    assert "262144 keys" in fails("INVALID_ARGUMENT", tikv.RawBatchDelete, keys=[b""] * 300_000)
    assert "too large" in fails("OUT_OF_RANGE", tiny.RawPut, value=bytes(17 << 20))
    fails("INVALID_ARGUMENT", tiny.channel.unary_unary("/tinykvpb.TinyKv/RawGet"), b"\x12\x7f")
    fails("UNIMPLEMENTED", tiny.channel.unary_unary("/tinykvpb.TinyKv/Snapshot"), b"")
    fails("OUT_OF_RANGE", tikv.BatchCommands, [{"requests": [{"RawPut": {"value": bytes(17 << 20)}}]}])
    fails("OUT_OF_RANGE", Service("health.Health", cluster.address("raw")).Check, service="x" * 999)


@check
def requests_may_be_compressed_with_gzip():
    gzip, put = {"compression": grpc.Compression.Gzip}, {"value": bytes(9999), "ttl": 1}
    assert "TTL" in tikv.stub.RawPut(tikv.request("RawPut", **put), **gzip).error
    batch = tikv.request("BatchCommands", requests=[{"RawPut": put}], request_ids=[1])
    answers = tikv.stub.BatchCommands(iter([batch] * 2), **gzip)
    assert ["TTL" in one.RawPut.error for answer in answers for one in answer.responses] == [True, True]
    assert "size limit" in fails("RESOURCE_EXHAUSTED", tikv.stub.RawPut, tikv.request("RawPut", value=bytes(17 << 20)), **gzip)
    fails("UNIMPLEMENTED", tikv.stub.RawPut, tikv.request("RawPut", **put), compression=grpc.Compression.Deflate)


@check
def a_write_may_answer_with_a_long_value():
    value, (start, commit, later) = bytes(300 << 10), timestamps(3)
    succeeds(tikv.RawPut(key=b"long", value=value))
    assert tikv.RawCompareAndSwap(key=b"long", previous_not_exist=True).previous_value == value
    succeeds(tikv.KvPrewrite(start_version=start, primary_lock=b"long", mutations=[{"key": b"long", "value": value}]))
    succeeds(tikv.KvCommit(keys=[b"long"], start_version=start, commit_version=commit))
    assert lock_for_update(later, b"long", b"long", return_values=True).values == [value]
    succeeds(tikv.KVPessimisticRollback(keys=[b"long"], start_version=later))


@check
def an_idle_stream_holds_no_memory():
    requests = queue.Queue()
    answers = tikv.BatchCommands(iter(requests.get, None))
    requests.put({"requests": [{"RawBatchGet": {"keys": [b"long", b"l" * 5000]}}], "request_ids": [7]})
    assert next(answers).request_ids == [7]
    until("free memory", lambda: metric("message_bytes") == 0)
    requests.put(None)
    assert not list(answers)


@check
def cancelled_calls_give_their_places_and_memory_back():
    # In all, more calls than a node has places, and more bytes than a connection may hold.
    for request, count in [(tiny.request("RawGet", key=b"k"), 60), (tiny.request("RawGet", key=bytes(11 << 20)), 1)]:
        for _ in range(10):
            calls = [tiny.stub.RawGet.future(request) for _ in range(count)]
            tiny.RawGet(key=b"k")
            for call in calls:
                call.cancel()
    assert "a value may have" in tiny.RawPut(key=b"k", value=bytes(15 << 20)).error
    until("free memory", lambda: metric("message_bytes") == 0)


@check
def metrics_count_calls_by_their_results():
    for method, result in [("Tso", "ok"), ("RawPut", "refused"), ("KvCommit", "region_error"), ("GetRegion", "failed")]:
        assert metric(f'call_duration_seconds_count{{method="{method}",result="{result}"}}'), method
    assert metric("connections_open") >= 4


@check
def a_reader_older_than_the_safe_point_is_refused():
    old, held, new = timestamps(3)
    assert pd.UpdateServiceGCSafePoint(service_id=b"test", TTL=600, safe_point=held).min_safe_point == held
    assert pd.UpdateGCSafePoint(safe_point=new).new_safe_point == pd.GetGCSafePoint().safe_point == held
    until("a refusal", lambda: "safe point" in tikv.KvScan(limit=1, version=old).pairs[0].error.abort)
    assert tikv.KvGet(key=b"a", version=held).value == b"A"
    succeeds(tikv.KvDeleteRange(start_key=b"b"))
    assert keys(tikv.KvScan(limit=9, version=new).pairs) == [b"a"]
    assert (
        Service("etcdserverpb.KV", cluster.address("txn")).Range(key=b"/tidb/store/gcworker/saved_safe_point").header.cluster_id
    )


@check
def the_gc_worker_advances_the_safe_point_and_holds_nothing():
    first, second = timestamps(2)
    pd.UpdateServiceGCSafePoint(service_id=b"test", TTL=0)
    assert pd.UpdateServiceGCSafePoint(service_id=b"gc_worker", TTL=2**63 - 1, safe_point=first).min_safe_point == first
    assert pd.GetGCSafePoint().safe_point == first
    assert pd.UpdateGCSafePoint(safe_point=second).new_safe_point == second


@check
def rg_07_stores_are_up_leaving_or_gone():
    assert scheduler.GetStore(store_id=2).store.address == cluster.address("raw", 2)
    fails("UNKNOWN", scheduler.GetStore, store_id=99)
    cluster.join(BINARY, 4)
    for verb, state in [("UNDRAIN", 0), ("DRAIN", 1), ("REMOVE", 2)]:
        until(verb, lambda verb=verb: cluster.attempt("STORE", verb, 4))
        until(verb, lambda state=state: scheduler.GetStore(store_id=4).store.state == state)
    until("all stores", lambda: [store.state for store in scheduler.GetAllStores().stores] == [0, 0, 0, 2])
    assert [store.id for store in scheduler.GetAllStores(exclude_tombstone_stores=True).stores] == [1, 2, 3]


@check
def rg_06_regions_are_listed_in_order_also_without_a_leader():
    for end, limit, count in [(b"", 4, 4), (b"\7", 0, 5), (b"\7", 3, 3), (b"\2", 0, 0)]:
        found = scheduler.ScanRegions(start_key=b"\2", end_key=end, limit=limit)
        assert [region.start_key[0] for region in found.region_metas] == list(range(2, 2 + count)) and len(found.leaders) == count
    health = Service("health.Health", cluster.address("raw"))
    watch = health.Watch()
    assert any(update.status == 1 for update in watch)
    fails("NOT_FOUND", health.Check, service="other")
    cluster.stop(2)
    cluster.stop(3)
    until("no leaders", lambda: [leader.id for leader in scheduler.ScanRegions().leaders] == [0] * 10)
    assert next(watch).status == 2
    assert "NOTAPPLIED" in Service.call(tiny, "RawPut", key=b"k").region_error.message


with Cluster(BASE, flags=["--shards", "1", "--schedule", "off", "--workers", "2", "--request-timeout-ms", "30000"]) as cluster:
    cluster.serve(BINARY)
    stores = {number: Patient("tinykvpb.TinyKv", cluster.address("raw", number)) for number in cluster.numbers}
    tiny, tikv = stores[1], Patient("tikvpb.Tikv", cluster.address("txn"))
    scheduler, pd = cluster.scheduler("raw", name="schedulerpb.Scheduler"), cluster.scheduler("txn")
    for one in CHECKS:
        began = time.time()
        one()
        print(f"{one.__name__}: {time.time() - began:.1f} s", flush=True)
