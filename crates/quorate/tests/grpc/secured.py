"""gRPC is no way around a password. usage: secured.py BINARY BASE_PORT"""

import subprocess
import sys

import grpc
import redis
from nodes import until
from regions import Cluster, Service

BINARY, BASE = sys.argv[1], int(sys.argv[2])


def connect(user, name="tikvpb.Tikv", folder="ours"):
    identity = [(cluster.directory / f"{folder}/client.{user}.{end}").read_bytes() for end in ("key", "crt") if user]
    return Service(name, cluster.address("raw"), grpc.ssl_channel_credentials((ours / "ca.crt").read_bytes(), *identity))


def code(call, *stream, **fields):
    try:
        response = call(*stream, **fields)
        return "OK" if not stream or list(response) else "no response"
    except grpc.RpcError as error:
        return error.code().name


with Cluster(BASE, count=1) as cluster:
    ours = cluster.directory / "ours"
    for folder, made in [("ours", "ca,node 127.0.0.1,client app,client nobody"), ("theirs", "ca,client app")]:
        for what in made.split(","):
            subprocess.check_output([BINARY, "cert", "--dir", cluster.directory / folder, *what.split()])
    locks = f"--shards 1 --requirepass secret --tls-cert {ours}/node.crt --tls-key {ours}/node.key --tls-client-ca {ours}/ca.crt".split()
    cluster.flags = [*locks, "--tls-listen", cluster.endpoints()]
    cluster.serve(BINARY)
    admin = redis.Redis("127.0.0.1", cluster.port(1), password="secret")
    admin.execute_command("ACL SETUSER app on keyspaces=raw,txn ~app:* %R~shared:* ~a?b* +get +set")
    app, pd, plain = connect("app"), connect("app", "pdpb.PD"), Service("tikvpb.Tikv", cluster.address("raw"))
    until("a write", lambda: code(app.RawPut, key=b"app:1", value=b"v") == "OK" and app.RawGet(key=b"app:1").value)

    batch = [{"requests": [{"RawGet": {"key": b"other"}}], "request_ids": [1]}]
    for stranger in (plain, connect("nobody")):
        assert code(stranger.RawGet, key=b"app:1") == code(stranger.BatchCommands, batch) == "UNAUTHENTICATED"
    assert code(Service("pdpb.PD", cluster.address("raw")).GetMembers) == "UNAUTHENTICATED"
    assert code(connect(None).RawGet) == code(connect("app", folder="theirs").RawGet) == "UNAVAILABLE"
    assert code(Service("health.Health", cluster.address("raw")).Check) == "OK"

    members = pd.GetMembers()
    assert members.leader.client_urls[0].startswith("https://")
    assert app.RawScan(start_key=b"app:", end_key=b"app;", limit=9).kvs[0].value == b"v"
    assert app.RawGet(key=b"shared:1").not_found
    denied = [
        code(app.RawGet, key=b"other"),
        code(app.BatchCommands, batch),
        code(app.RawPut, key=b"shared:1"),
        code(app.RawDelete, key=b"app:1"),
        code(app.RawBatchPut, pairs=[{"key": b"app:2"}, {"key": b"other"}]),
        code(app.RawScan, start_key=b"app:", limit=1),
        code(app.RawScan, start_key=b"app:", end_key=b"app;\0", limit=1),
        code(app.RawScan, start_key=b"app:9", reverse=True, limit=1),
        code(app.KvPrewrite, primary_lock=b"other", mutations=[{"key": b"app:1"}]),
        code(app.KvResolveLock, start_version=1),
        code(pd.UpdateGCSafePoint, header={"cluster_id": members.header.cluster_id}, safe_point=1),
    ]
    assert set(denied) == {"PERMISSION_DENIED"}, denied
    assert {entry["username"] for entry in admin.acl_log(99)} == {"app", "nobody"}

    # Range deletes and the safe point need the right to dangerous commands.
    def dangerous():
        raw, txn = connect("app"), connect("app", "pdpb.PD")
        txn.common = {"header": {"cluster_id": members.header.cluster_id}}
        calls = [(raw.RawDeleteRange, {}), (raw.KvDeleteRange, {}), (raw.UnsafeDestroyRange, {})]
        calls += [(txn.UpdateGCSafePoint, {"safe_point": 1}), (txn.AdvanceTxnSafePoint, {"target": 1})]
        codes = {code(call, **fields) for call, fields in calls}
        try:
            redis.Redis("127.0.0.1", cluster.port(1), username="app", password="app").execute_command("TXN SAFEPOINT 1")
            return codes | {"OK"}
        except redis.exceptions.NoPermissionError:
            return codes | {"PERMISSION_DENIED"}

    admin.execute_command("ACL SETUSER app >app allkeys +@all -@dangerous")
    assert code(app.SplitRegion, split_key=b"m", is_raw_kv=True) == "PERMISSION_DENIED"
    assert dangerous() == {"PERMISSION_DENIED"} and code(app.RawDelete, key=b"app:1") == "OK"
    admin.execute_command("ACL SETUSER app +flushall +quorate|split")
    assert dangerous() == {"OK"} and code(app.SplitRegion, split_key=b"m", is_raw_kv=True) == "OK"
    assert any("RawDeleteRange" in line and "app at 127.0.0.1" in line for line in cluster.log(1).splitlines())

    admin.execute_command("ACL SETUSER app off")
    assert (
        code(app.RawGet, key=b"app:1") == code(app.RawGet, context={"region_id": 99}) == code(pd.GetMembers) == "UNAUTHENTICATED"
    )

    cluster.stop(1)
    cluster.flags = locks
    cluster.serve(BINARY)
    assert code(Service("tikvpb.Tikv", cluster.address("raw")).RawGet) == "UNAVAILABLE"
