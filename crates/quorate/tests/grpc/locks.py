"""The locks of TiKV's transactions on three nodes, by a generated client. usage: locks.py BINARY BASE_PORT"""

import subprocess
import sys
import time
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait

import grpc
import redis
from nodes import until
from regions import Cluster, Service

BINARY, BASE = sys.argv[1], int(sys.argv[2])
NEWEST = 2**64 - 1
TTL_MS = 600_000
PUSHED = 3
# FarmHash's Fingerprint64, as the Go client computes it.
FINGERPRINTS = {b"g": 4940667224093463419, b"x": 13942860475667539970}
CHECKS = []
check = CHECKS.append
pool = ThreadPoolExecutor(4)


def call(method, node=0, **fields):
    """Makes a call at a live node, and repeats it until an election is over."""

    def attempt():
        try:
            response = stores[node if node in cluster.processes else min(cluster.processes)].call(method, **fields)
        except grpc.RpcError as error:
            assert error.code() in (grpc.StatusCode.UNKNOWN, grpc.StatusCode.UNAVAILABLE), error
            return []
        return [] if response.HasField("region_error") else [response]

    return until(method, attempt)[0]


def succeeds(response):
    assert not response.ListFields(), response


def resp(*words):
    def attempt():
        try:
            return [redis.Redis("127.0.0.1", cluster.port(min(cluster.processes))).execute_command(*words)]
        except redis.ClusterDownError:
            return []

    return until(words[0], attempt)[0]


def now():
    return resp("TXN", "TIMESTAMP")


def prewrite(start, primary, key, value=b"new", assertion="None", **fields):
    mutations = [{"key": key, "value": value, "assertion": assertion}]
    return call("KvPrewrite", start_version=start, primary_lock=primary, mutations=mutations, lock_ttl=TTL_MS, **fields)


def commit(start, key, version):
    return call("KvCommit", start_version=start, keys=[key], commit_version=version)


def put(key, value):
    start = now()
    succeeds(prewrite(start, key, key, value))
    succeeds(commit(start, key, version := now()))
    return start, version


def status(primary, start, reader):
    return call("KvCheckTxnStatus", primary_key=primary, lock_ts=start, caller_start_ts=reader, current_ts=now())


def lock(start, primary, key, node=0, op="PessimisticLock", **fields):
    fields = {"for_update_ts": start, "lock_ttl": TTL_MS, "mutations": [{"op": op, "key": key}]} | fields
    return call("KvPessimisticLock", node, start_version=start, primary_lock=primary, **fields)


def wait_for(start, primary, key, node):
    """Asks again as long as the key is locked, as clients do. Returns the deadlock, or None when it has the lock."""
    while errors := lock(start, primary, key, node).errors:
        if not errors[0].HasField("locked"):
            assert errors[0].HasField("deadlock"), errors
            return errors[0].deadlock
    return None


def release(start):
    succeeds(call("KVPessimisticRollback", start_version=start, for_update_ts=start))


def locked_keys():
    return [one.key for one in call("KvScanLock", max_version=NEWEST).locks]


def first_of(waits):
    (ended,) = wait(waits, timeout=120, return_when=FIRST_COMPLETED).done
    return ended


@check
def a_rollback_without_keys_frees_a_dead_clients_keys():
    start, other = now(), now()
    for key in (b"a", b"b", b"z"):
        succeeds(lock(start, b"a", key, lock_ttl=100))
    succeeds(lock(other, b"c", b"c"))
    assert prewrite(now(), b"b", b"b").errors[0].locked.lock_version == start
    release(start)
    assert locked_keys() == [b"c"]
    put(b"b", b"mine")
    release(other)


@check
def a_reader_passes_a_live_writer_which_then_commits_later():
    put(b"z", b"old")
    start = now()
    for key in (b"a", b"z"):
        succeeds(prewrite(start, b"a", key, min_commit_ts=start + 1, txn_size=600))
    early, reader = now(), now()
    for version in (NEWEST, reader):
        met = call("KvGet", key=b"z", version=version).error.locked
        assert (met.lock_version, met.txn_size, met.min_commit_ts) == (start, 600, start + 1)
        assert status(b"a", start, version).action == PUSHED
        assert call("KvGet", key=b"z", version=version, context={"resolved_locks": [start]}).value == b"old"
    assert status(b"a", start, 0).action != PUSHED
    expired = commit(start, b"a", early).error.commit_ts_expired
    assert (expired.start_ts, expired.attempted_commit_ts, expired.key) == (start, early, b"a")
    assert expired.min_commit_ts > reader
    succeeds(commit(start, b"a", now()))


@check
def a_backup_reads_a_lock_with_options():
    assert locked_keys() == [b"z"]
    file = cluster.directory / "backup"
    subprocess.run([BINARY, "--endpoints", cluster.endpoints(), "backup", file], check=True)
    assert resp("TXN", "GET", now(), "z")[:2] == [b"z", b"a"]
    start = call("KvScanLock", max_version=NEWEST).locks[0].lock_version
    succeeds(call("KvResolveLock", start_version=start, commit_version=status(b"a", start, 0).commit_version))


@check
def a_writer_on_the_redis_port_is_never_pushed():
    start = now()
    resp("TXN", "PREWRITE", start, TTL_MS, "r", "PUT", "r", "new")
    early = now()
    assert status(b"r", start, now()).action != PUSHED
    assert resp("TXN", "COMMIT", start, early, "r") == b"OK"


@check
def reads_give_commit_timestamps_and_prewrites_check_assertions():
    start, version = put(b"d", b"old")
    found = call("KvGet", key=b"d", version=NEWEST, need_commit_ts=True)
    assert (found.value, found.commit_ts) == (b"old", version)
    pairs = call("KvBatchGet", keys=[b"d", b"e"], version=NEWEST, need_commit_ts=True).pairs
    assert [(pair.key, pair.commit_ts) for pair in pairs] == [(b"d", version)]
    later = now()
    failed = prewrite(later, b"d", b"d", assertion="NotExist", assertion_level="Fast").errors[0].assertion_failed
    assert (failed.start_ts, failed.key, failed.existing_start_ts, failed.existing_commit_ts) == (later, b"d", start, version)
    succeeds(prewrite(later, b"d", b"d", assertion="NotExist"))
    succeeds(commit(later, b"d", now()))


@check
def shared_locks_are_refused():
    assert "shared" in lock(now(), b"s", b"s", op="SharedPessimisticLock").errors[0].abort
    mutations = [{"op": "SharedLock", "key": b"s"}]
    assert "shared" in call("KvPrewrite", start_version=now(), primary_lock=b"s", mutations=mutations).errors[0].abort
    assert locked_keys() == []


@check
def neither_a_long_wait_nor_one_that_has_ended_is_a_deadlock():
    # They began a minute ago.
    older, younger = (now() - (60_000 << 18) for _ in range(2))
    succeeds(lock(older, b"f", b"f"))
    succeeds(lock(younger, b"w", b"w"))
    assert lock(younger, b"w", b"f", wait_timeout=300).errors[0].locked.lock_version == older
    assert lock(older, b"f", b"w", wait_timeout=500).errors[0].locked.lock_version == younger
    release(older)
    release(younger)


def end_a_cycle(before_it_closes):
    """The younger transaction waits for its own primary key, as when a client locks regions in parallel."""
    older, younger = now(), now()
    succeeds(lock(older, b"g", b"g"))
    succeeds(lock(younger, b"g", b"x"))
    waits = {pool.submit(wait_for, younger, b"g", b"g", 2): (younger, b"g")}
    before_it_closes()
    began = time.time()
    waits[pool.submit(wait_for, older, b"g", b"x", 3)] = (older, b"x")
    ended = first_of(waits)
    print(f"found after {time.time() - began:.2f} s")
    deadlock, (victim, wanted) = ended.result(), waits.pop(ended)
    ((surviving, (survivor, held)),) = waits.items()
    assert (deadlock.lock_ts, deadlock.lock_key, deadlock.deadlock_key) == (survivor, wanted, held)
    chain = [(entry.txn, entry.wait_for_txn, entry.key) for entry in deadlock.wait_chain]
    assert chain == [(survivor, victim, held), (victim, survivor, wanted)]
    assert deadlock.deadlock_key_hash == FINGERPRINTS[held]
    release(victim)
    assert surviving.result(timeout=120) is None
    release(survivor)


@check
def a_deadlock_across_nodes_and_regions_has_one_victim():
    end_a_cycle(lambda: None)


@check
def a_deadlock_is_found_after_the_detectors_node_has_died():
    until("a transfer", lambda: cluster.attempt("TRANSFER", 0, 1))
    end_a_cycle(lambda: cluster.stop(1))


with Cluster(BASE, flags=["--shards", "1", "--schedule", "off", "--request-timeout-ms", "30000"]) as cluster:
    cluster.serve(BINARY)
    stores = {number: Service("tikvpb.Tikv", cluster.address("txn", number)) for number in cluster.numbers}
    cluster.split("txn", [b"m"])
    for one in CHECKS:
        print(one.__name__, flush=True)
        one()
