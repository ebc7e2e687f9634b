"""Every field that the manual lists as served changes a result. usage: fields.py BINARY BASE_PORT

A case sends a request, and then variants that differ from it in one field. Each variant must get another response, or leave
other data behind. The script fails if a served field, or a served value of a field, has no such variant. It reads them from
docs/internals/grpc-fields.md, which a unit test keeps equal to the table that the nodes enforce.
"""

import copy
import gzip
import pathlib
import re
import socket
import struct
import sys

import grpc
from nodes import until
from regions import Cluster, Service

BINARY, BASE = sys.argv[1], int(sys.argv[2])
PAGE = pathlib.Path(__file__).resolve().parents[4] / "docs/internals/grpc-fields.md"
NEWEST, LATE, NO_KEYSPACE = 2**64 - 1, 2**50, 2**32 - 1
RC = {"isolation_level": 1}
# Served values that mean the same as another one, so that no result can tell them apart.
SYNONYMS = {
    "kvrpcpb.Context.api_version=1": "V1TTL is V1 while no TTL is set",
}
# The fields, and the values of fields, that have changed a result.
shown = set()
ignored = []


def served():
    for subject, names, values in re.findall(
        r"(?m)^\| `?([\w.]+)`? \| (.*) \| served(?: for ([\d, ]+))?", PAGE.read_text()
    ):
        for name in re.findall("`(.*?)`", names):
            yield f"{subject}.{name}"
            yield from (
                f"{subject}.{name}={value}" for value in re.findall(r"\d+", values)
            )


def send(service, method, /, **request):
    """The response or the status. Repeats a call that an election has kept from its shard."""

    def attempt():
        try:
            if service.methods[method].client_streaming:
                return list(service.call(method, [request]))
            response = service.call(method, **request)
        except grpc.RpcError as error:
            is_transient = (
                error.code().name in ("UNAVAILABLE", "UNKNOWN")
                and "no such region" not in error.details()
            )
            return None if is_transient else [error.code()]
        return (
            None
            if hasattr(response, "region_error")
            and len(response.region_error.ListFields()) == 1
            else [response]
        )

    return until(method, attempt)[0]


def do(service, method, **request):
    response = send(service, method, **request)
    assert not response.ListFields(), (method, response)


def write(start, keys, value, commit=0):
    mutations = [{"key": key, "value": value + key} for key in keys]
    do(
        tikv,
        "KvPrewrite",
        start_version=start,
        primary_lock=keys[0],
        lock_ttl=9000,
        min_commit_ts=start + 1,
        mutations=mutations,
    )
    if commit:
        do(tikv, "KvCommit", start_version=start, commit_version=commit, keys=keys)


def reset_raw():
    do(raw, "UnsafeDestroyRange")
    do(
        raw,
        "RawBatchPut",
        pairs=[{"key": key, "value": key} for key in (b"a", b"b", b"c")],
    )


def raw_data():
    return [send(raw, "RawScan", limit=99, cf=cf) for cf in ("", "write")]


def reset_txn():
    """Commits a, b, l and m at 20. Transaction 30 has prewritten l and m, and 32 has pessimistic locks on p and q."""
    do(tikv, "UnsafeDestroyRange")
    write(10, [b"a", b"b", b"l", b"m"], b"old ", commit=20)
    write(30, [b"l", b"m"], b"new ")
    mutations = [{"key": b"p"}, {"key": b"q"}]
    do(
        tikv,
        "KvPessimisticLock",
        start_version=32,
        for_update_ts=34,
        primary_lock=b"p",
        lock_ttl=9000,
        mutations=mutations,
    )


def txn_data():
    """The locks, and the values at two timestamps. The second scan shows what transaction 40 has prewritten."""
    scans = [
        send(
            tikv, "KvScan", limit=99, version=version, context={"committed_locks": [40]}
        )
        for version in (35, 99)
    ]
    return [send(tikv, "KvScanLock", max_version=NEWEST), *scans]


def varied(kind, request, path, value):
    """The request with one field changed, and the names of what that tests. A path leads through a list's first element."""
    request = inner = copy.deepcopy(request)
    *outer, last = path.split("__")
    names = set()
    for name in outer:
        names.add(f"{kind.full_name}.{name}")
        kind, inner = kind.fields_by_name[name].message_type, inner.setdefault(name, {})
        inner = inner[0] if isinstance(inner, list) else inner
    field = f"{kind.full_name}.{last}".replace("grpc.health.v1", "health")
    names |= {field} | {
        f"{field}={str(one).strip('[]')}" for one in (inner.get(last, 0), value)
    }
    inner[last] = value
    return request, names


def case(
    service,
    method,
    request,
    /,
    reset=lambda: None,
    state=lambda: None,
    view=lambda response: response,
    **variants,
):
    """Tests each variant, which is a field's path with another value, or with a tuple of values that must all differ."""

    def result(request):
        reset()
        response = send(service, method, **request)
        return response if isinstance(response, grpc.StatusCode) else view(
            response
        ), state()

    kind = service.methods[method].input_type
    if "context" in kind.fields_by_name and f"{kind.full_name}.context" not in shown:
        variants["context__region_id"] = 999_999
    if "header" in kind.fields_by_name:
        variants["header__cluster_id"] = 1
    if "keyspace_scope" in kind.fields_by_name:
        request, variants["keyspace_scope__keyspace_id"] = (
            request | {"keyspace_scope": {"keyspace_id": NO_KEYSPACE}},
            1,
        )
    plain = result(request)
    assert not isinstance(plain[0], grpc.StatusCode) and result(request) == plain, (
        f"{method} fails or varies: {plain}"
    )
    for path, values in variants.items():
        results = [plain]
        for value in values if isinstance(values, tuple) else [values]:
            variant, names = varied(kind, request, path, value)
            results.append(result(variant))
            if results[-1] in results[:-1]:
                ignored.append(f"{method}: {path} = {value}")
            else:
                shown.update(names)


def raw_write(method, request, **variants):
    case(raw, method, request, reset_raw, raw_data, cf="write", **variants)


def txn_write(method, request, service=None, **variants):
    case(service or tikv, method, request, reset_txn, txn_data, **variants)


def raw_calls():
    reset_raw()
    case(raw, "RawGet", {"key": b"a"}, key=b"b", cf="write", context__api_version=2)
    assert send(raw, "RawGet", key=b"a", context={"api_version": 1}).value == b"a"
    case(raw, "RawBatchGet", {"keys": [b"a"]}, keys=[b"b"], cf="write")
    case(tiny, "RawScan", {"limit": 9}, start_key=b"b", limit=1, cf="write")
    options = {"key_only": True, "cf": "write", "reverse": True}
    case(raw, "RawScan", {"limit": 9}, start_key=b"b", end_key=b"b", limit=1, **options)
    ranges = {"ranges": [{}], "each_limit": 9}
    case(
        raw,
        "RawBatchScan",
        ranges,
        ranges__start_key=b"b",
        ranges__end_key=b"b",
        each_limit=1,
        **options,
    )
    batch = {"requests": [{"RawGet": {"key": b"a"}}], "request_ids": [1]}
    case(raw, "BatchCommands", batch, requests__RawGet__key=b"b", request_ids=[2])
    raw_write("RawPut", {"key": b"a", "value": b"1"}, key=b"b", value=b"2")
    raw_write(
        "RawBatchPut",
        {"pairs": [{"key": b"a", "value": b"1"}]},
        pairs__key=b"b",
        pairs__value=b"2",
    )
    raw_write("RawDelete", {"key": b"a"}, key=b"b")
    raw_write("RawBatchDelete", {"keys": [b"a"]}, keys=[b"b"])
    raw_write("RawDeleteRange", {}, start_key=b"b", end_key=b"b")
    swap = {"key": b"a", "previous_value": b"a", "value": b"1"}
    raw_write(
        "RawCompareAndSwap",
        swap,
        key=b"b",
        value=b"2",
        previous_not_exist=True,
        previous_value=b"x",
        delete=True,
    )


def reads():
    reset_txn()
    locks = {
        "context__isolation_level": 1,
        "context__resolved_locks": [30],
        "context__committed_locks": [30],
    }
    case(
        tikv,
        "KvGet",
        {"key": b"a", "version": 50},
        key=b"b",
        version=15,
        need_commit_ts=True,
    )
    case(tikv, "KvGet", {"key": b"m", "version": 50}, **locks)
    case(
        tikv,
        "KvBatchGet",
        {"keys": [b"a", b"m"], "version": 50},
        keys=[b"b"],
        version=15,
        need_commit_ts=True,
        **locks,
    )
    scan = {"limit": 9, "version": 50}
    case(
        tikv,
        "KvScan",
        scan,
        start_key=b"b",
        end_key=b"b",
        limit=1,
        version=15,
        key_only=True,
        reverse=True,
        sample_step=2,
    )
    case(tikv, "KvScan", scan, **locks)
    case(
        tikv,
        "KvScanLock",
        {"max_version": 50},
        max_version=31,
        start_key=b"m",
        end_key=b"m",
        limit=1,
    )

    # Rows without columns, and plans that list their handles in ascending or descending order.
    rows, empty = (
        [
            b"t" + struct.pack(">Q2sQ", 2**63 + 1, b"_r", 2**63 + handle)
            for handle in range(4)
        ],
        b"\x80\0\0\0\0\0",
    )
    up, down = (
        bytes.fromhex(f"120d 120b 1207 0802 1008 a80101 180{desc} 2800")
        for desc in (0, 1)
    )
    for start, keys in [(10, rows), (30, rows[1:2])]:
        do(
            tikv,
            "KvPrewrite",
            start_version=start,
            primary_lock=keys[0],
            mutations=[{"key": k, "value": empty} for k in keys],
        )
        do(tikv, "KvCommit", start_version=10, commit_version=20, keys=rows)
    query = {
        "tp": 103,
        "data": up,
        "start_ts": 25,
        "ranges": [{"start": rows[0], "end": rows[3]}],
    }
    case(
        tiny,
        "Coprocessor",
        query,
        tp=104,
        data=down,
        start_ts=15,
        ranges__start=rows[1],
        ranges__end=rows[1],
    )
    case(tiny, "Coprocessor", query | {"start_ts": 50}, **locks)
    assert send(tiny, "Coprocessor", **query | {"start_ts": 50, "context": RC}) == send(
        tiny, "Coprocessor", **query
    )


def read_committed_sees_what_a_snapshot_before_the_locks_sees():
    reset_txn()
    keys = [b"k%04d" % number for number in range(1500)]
    write(10, keys[::2], bytes(300), commit=20)
    # Locks of several transactions, on keys with and without a value, over more than one page.
    for start in range(3):
        write(40 + start, keys[start::5], b"new ")
    assert (
        send(
            tikv, "KvGet", key=b"m", version=50, context=RC | {"committed_locks": [30]}
        ).value
        == b"old m"
    )
    assert send(tikv, "KvGet", key=b"m", version=15, context=RC).not_found
    scans = [
        {},
        {"limit": 7},
        {"reverse": True},
        {"key_only": True},
        {"sample_step": 3},
    ]
    calls = [("KvGet", {"key": key, "need_commit_ts": True}) for key in keys[:7]]
    calls += [("KvBatchGet", {"keys": keys, "need_commit_ts": True})] + [
        ("KvScan", {"limit": 9999} | scan) for scan in scans
    ]
    for method, request in calls:
        before = send(tikv, method, version=25, **request)
        for version in (50, NEWEST):
            assert (
                send(tikv, method, version=version, context=RC, **request) == before
            ), (method, list(request), version)


def prewrites():
    put = {
        "start_version": 40,
        "primary_lock": b"a",
        "lock_ttl": 9000,
        "mutations": [{"key": b"a", "value": b"1"}],
    }
    common = {
        "start_version": 41,
        "primary_lock": b"b",
        "lock_ttl": 1,
        "mutations__key": b"b",
        "mutations__value": b"2",
    }
    txn_write("KvPrewrite", put, tiny, mutations__op=(1, 2, 3), **common)
    txn_write("KvPrewrite", put, mutations__op=(1, 2, 3, 4), **common)
    txn_write(
        "KvPrewrite",
        put,
        txn_size=5,
        for_update_ts=45,
        min_commit_ts=45,
        use_async_commit=True,
        try_one_pc=True,
    )
    txn_write(
        "KvPrewrite",
        put | {"mutations": [{"key": b"x", "op": 4}]},
        mutations__op=(5, 6),
    )
    txn_write(
        "KvPrewrite",
        put | {"try_one_pc": True, "min_commit_ts": 41, "max_commit_ts": 41},
        max_commit_ts=0,
    )
    late = {"start_version": 15, "for_update_ts": 45, "pessimistic_actions": [0]}
    txn_write("KvPrewrite", put | late, pessimistic_actions=([1], [2]))
    for key, wrong in [(b"x", 1), (b"a", 2)]:
        asserting = put | {
            "mutations": [{"key": key, "assertion": wrong}],
            "assertion_level": wrong,
        }
        txn_write("KvPrewrite", asserting, assertion_level=0, mutations__assertion=0)


def endings():
    own = {"start_version": 30, "keys": [b"l"]}
    txn_write(
        "KvCommit",
        own | {"commit_version": 33},
        start_version=31,
        keys=[b"m"],
        commit_version=50,
    )
    txn_write("KvBatchRollback", own, start_version=31, keys=[b"m"])
    txn_write(
        "KvResolveLock", own, start_version=31, keys=[b"m"], commit_version=(33, 50)
    )
    txn_write(
        "KvResolveLock",
        {"txn_infos": [{"txn": 30}]},
        txn_infos__txn=31,
        txn_infos__status=(33, 50),
    )
    status, common = (
        {"primary_key": b"l", "lock_ts": 30},
        {"primary_key": b"a", "lock_ts": 10, "current_ts": LATE},
    )
    txn_write("KvCheckTxnStatus", status, tiny, **common)
    txn_write("KvCheckTxnStatus", status, caller_start_ts=50, **common)
    missing = {"primary_key": b"x", "lock_ts": 30, "rollback_if_not_exist": True}
    txn_write(
        "KvCheckTxnStatus",
        missing,
        rollback_if_not_exist=False,
        resolving_pessimistic_lock=True,
    )
    txn_write(
        "KvCleanup",
        {"key": b"l", "start_version": 30, "current_ts": 50},
        key=b"a",
        start_version=10,
        current_ts=LATE,
    )
    beat = {"primary_lock": b"l", "start_version": 30}
    txn_write(
        "KvTxnHeartBeat",
        beat,
        primary_lock=b"a",
        start_version=31,
        advise_lock_ttl=20_000,
    )
    txn_write("KvDeleteRange", {}, start_key=b"b", end_key=b"b", notify_only=True)
    txn_write("UnsafeDestroyRange", {}, start_key=b"b", end_key=b"b")


def pessimistic_locks():
    lock = {
        "start_version": 40,
        "for_update_ts": 45,
        "primary_lock": b"a",
        "lock_ttl": 9000,
        "mutations": [{"key": b"a"}],
    }
    txn_write(
        "KvPessimisticLock",
        lock,
        start_version=41,
        for_update_ts=46,
        primary_lock=b"b",
        lock_ttl=1,
        mutations__key=b"b",
    )
    txn_write(
        "KvPessimisticLock",
        lock,
        return_values=True,
        check_existence=True,
        mutations__assertion=2,
    )
    held = {"start_version": 32, "for_update_ts": 34, "keys": [b"p"]}
    txn_write(
        "KVPessimisticRollback", held, start_version=31, for_update_ts=33, keys=[b"q"]
    )

    # A call that does not wait is answered. One that waits for a second runs into a shorter deadline.
    reset_txn()
    blocked, hurried = lock | {"mutations": [{"key": b"p"}]}, {"grpc-timeout": "500m"}
    until(
        "an answer without a wait",
        lambda: with_headers(
            1, "KvPessimisticLock", blocked | {"wait_timeout": -1}, hurried
        ),
    )
    assert not with_headers(
        1, "KvPessimisticLock", blocked | {"wait_timeout": 1000}, hurried
    )
    assert with_headers(1, "KvPessimisticLock", blocked | {"wait_timeout": 1000}, {})
    shown.update(
        ["kvrpcpb.PessimisticLockRequest.wait_timeout", "headers.grpc-timeout"]
    )


def with_headers(node, method, request, headers, is_compressed=False):
    """The encoded response, or nothing if there is only a status. Speaks HTTP/2 itself, since grpcio reserves most headers."""

    def frame(kind, flags, stream, payload):
        return struct.pack(">IBBI", len(payload), kind, flags, stream)[1:] + payload

    body = tikv.request(method, **request).SerializeToString()
    body = gzip.compress(body) if is_compressed else body
    usual = {
        ":method": "POST",
        ":scheme": "http",
        ":path": f"/tikvpb.Tikv/{method}",
        "content-type": "application/grpc",
    }
    block = "".join(
        f"\0{len(name):c}{name}{len(value):c}{value}"
        for name, value in (usual | headers).items()
    ).encode()
    with socket.create_connection(
        tuple(cluster.address("txn", node).split(":")), timeout=120
    ) as connection:
        connection.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + frame(4, 0, 0, b"")
            + frame(1, 4, 1, block)
        )
        connection.sendall(
            frame(0, 1, 1, struct.pack(">?I", is_compressed, len(body)) + body)
        )
        frames, data = connection.makefile("rb"), b""
        while True:
            length, kind, flags, _ = struct.unpack(">IBBI", b"\0" + frames.read(9))
            data += frames.read(length) * (kind == 0)
            # Headers that end the stream.
            if kind == 1 and flags & 1:
                return data


def routes():
    reset_txn()
    found = pd.GetRegion()
    leader, follower = found.leader.store_id, found.leader.store_id % 3 + 1
    context = {
        "region_id": found.region.id,
        "region_epoch": {"version": found.region.region_epoch.version},
    }
    get = {"key": b"a", "version": 50, "context": context}
    at_leader, at_follower = (
        Service("tikvpb.Tikv", cluster.address("txn", node))
        for node in (leader, follower)
    )
    case(
        at_leader,
        "KvGet",
        get,
        context__region_epoch__version=99,
        context__peer__store_id=follower,
    )
    case(
        at_follower, "KvGet", get, context__replica_read=True, context__stale_read=True
    )

    reset_raw()
    old = raw_pd.GetRegion().region
    cluster.split("raw", [b"b"])
    stale = {
        "limit": 9,
        "context": {"region_id": old.id, "region_epoch": old.region_epoch},
    }
    for_leader = get | {"context": context | {"peer": {"store_id": leader}}}
    for header, value, method, request, answer in [
        ("grpc-encoding", "gzip", "KvGet", get | {"context": {}}, b"old a"),
        (
            "tikv-forwarded-host",
            cluster.address("txn", leader),
            "KvGet",
            for_leader,
            b"old a",
        ),
        ("user-agent", "tonic/0.10", "RawScan", stale, b"\x12\1c\x1a\1c"),
    ]:
        responses = [
            with_headers(follower, method, request, headers, value == "gzip")
            for headers in ({}, {header: value})
        ]
        assert [answer in response for response in responses] == [False, True], (
            header,
            responses,
        )
        shown.add(f"headers.{header}")


def splits():
    def starts(response):
        return [region.start_key for region in response.regions]

    # A split cannot be undone, so each variant has a case of its own.
    for variant in [
        {},
        {"split_key": b"d"},
        {"split_keys": [b"e"]},
        {"is_raw_kv": False},
    ]:
        case(
            raw,
            "SplitRegion",
            {"split_key": b"c", "is_raw_kv": True},
            view=starts,
            **variant,
        )
    case(raw_pd, "SplitRegions", {"split_keys": [b"c"]}, split_keys=[b"f"])


def placement_driver():
    first, second = (region.id for region in raw_pd.ScanRegions().region_metas[:2])
    case(raw_pd, "GetRegion", {}, view=lambda found: found.region, region_key=b"b")
    case(
        raw_pd,
        "GetRegionByID",
        {"region_id": first},
        view=lambda found: found.region,
        region_id=second,
    )
    case(raw_pd, "QueryRegion", {}, ids=[first], keys=[b"b"], prev_keys=[b"b"])
    case(
        raw_pd,
        "ScanRegions",
        {},
        view=lambda found: list(found.region_metas),
        start_key=b"b",
        end_key=b"b",
        limit=1,
    )
    case(pd, "GetOperator", {"region_id": first}, region_id=second)
    case(pd, "GetStore", {"store_id": 1}, store_id=2)
    for method in ("Tso", "AllocID"):
        case(pd, method, {"count": 1}, view=lambda response: response.count, count=2)
    for method in ("ScatterRegion", "IsBootstrapped", "Bootstrap", "GetGCSafePoint"):
        case(pd, method, {})
    address = cluster.address("txn")
    case(Service("meta_storagepb.MetaStorage", address), "Get", {})
    case(
        Service("etcdserverpb.KV", address),
        "Range",
        {"key": b"/tidb/store/gcworker/saved_safe_point"},
        key=b"other",
    )
    case(
        Service("health.Health", address),
        "Check",
        {},
        view=lambda _: "known",
        service="other",
    )
    cluster.join(BINARY, 4)
    for verb in ("DRAIN", "REMOVE"):
        until(verb, lambda verb=verb: cluster.attempt("STORE", verb, 4))
    until(
        "a tombstone",
        lambda: any(store.state == 2 for store in pd.GetAllStores().stores),
    )
    case(pd, "GetAllStores", {}, exclude_tombstone_stores=True)


def safe_points():
    def hold(name, at, ttl=600):
        return send(
            pd, "UpdateServiceGCSafePoint", service_id=name, safe_point=at, TTL=ttl
        ).min_safe_point

    def reset():
        hold(b"one", 500)
        hold(b"other", 0, ttl=0)

    def lowest():
        return hold(b"last", 900)

    service = {"service_id": b"one", "safe_point": 600, "TTL": 600}
    case(
        pd,
        "UpdateServiceGCSafePoint",
        service,
        reset,
        lowest,
        service_id=b"other",
        safe_point=700,
        TTL=0,
    )
    # The response only repeats the request.
    barrier = {"barrier_id": "one", "barrier_ts": 600, "ttl_seconds": 600}
    case(
        pd,
        "SetGCBarrier",
        barrier,
        reset,
        lowest,
        lambda _: None,
        barrier_id="other",
        barrier_ts=700,
        ttl_seconds=0,
    )
    send(pd, "SetGCBarrier", **barrier | {"ttl_seconds": 1})
    until("the barrier's end", lambda: lowest() == 900)
    case(
        pd, "DeleteGCBarrier", {"barrier_id": "one"}, reset, lowest, barrier_id="other"
    )
    case(pd, "GetGCState", {"exclude_gc_barriers": True}, exclude_gc_barriers=False)
    # The safe point never falls, so each case tests the variants that must fail before the one that raises it.
    for method, field, at in [
        ("UpdateGCSafePoint", "safe_point", 100),
        ("AdvanceGCSafePoint", "target", 200),
    ]:
        for variant in [{}, {field: at + 1}]:
            case(
                pd,
                method,
                {field: at},
                view=lambda response: response.new_safe_point,
                **variant,
            )


FLAGS = [
    "--shards",
    "1",
    "--schedule",
    "off",
    "--election-ticks",
    "60",
    "--request-timeout-ms",
    "30000",
]
with Cluster(BASE, flags=FLAGS) as cluster:
    cluster.serve(BINARY)
    raw, tikv = (
        Service("tikvpb.Tikv", cluster.address(space)) for space in ("raw", "txn")
    )
    tiny, raw_pd, pd = (
        Service("tinykvpb.TinyKv", cluster.address("txn")),
        cluster.scheduler("raw"),
        cluster.scheduler("txn"),
    )
    until(
        "regions",
        lambda: all(len(one.GetRegion().region.peers) == 3 for one in (raw_pd, pd)),
    )
    raw_calls()
    reads()
    read_committed_sees_what_a_snapshot_before_the_locks_sees()
    prewrites()
    endings()
    pessimistic_locks()
    routes()
    splits()
    placement_driver()
    safe_points()

listed = set(served())
assert "kvrpcpb.Context.isolation_level=1" in listed, (
    f"the table in {PAGE} has another form"
)
untested = sorted(listed - shown - SYNONYMS.keys())
assert not ignored and not untested, (
    f"without an effect: {ignored}; served without a test: {untested}"
)
print(f"{len(listed & shown)} served fields and values change a result")
