"""Crosses every kind of identity with every port and key space. usage: access.py BINARY

It must run in a network namespace of its own, where a second address stands for another host.
"""

import base64
import contextlib
import http.client
import json
import pathlib
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Any, NamedTuple

import grpc
from nodes import until
from regions import Service

BINARY, LOCAL, REMOTE = sys.argv[1], "127.0.0.1", "10.9.0.1"
PORTS = {"listen": 7001, "sentinel-listen": 7031, "grpc-raw": 7051, "etcd-listen": 7071, "grpc-txn": 7151, "http": 7201}
# All have the rules `~* &* +@all`, and the password `pw`. The name `nobody` has a certificate, but no user.
USERS = {
    "app": "on",
    "raw": "on keyspaces=raw",
    "txn": "on keyspaces=txn",
    "all": "on keyspaces=redis,raw,txn,etcd",
    "kube": "on etcd=default",
    "tenant": "on etcd=alpha",
    "off": "off keyspaces=redis,raw,txn,etcd",
}


class Who(NamedTuple):
    host: str = REMOTE
    certificate: str = ""
    user: str = ""
    password: str = "pw"


# What an identity can read. `redis`, `RAW` and `TXN` are commands at the Redis port, `default` and `alpha` are key spaces at
# etcd's port, and `raw` and `txn` are TiKV's ports, which take no passwords.
REDIS, EVERYTHING = "redis sentinel http", "redis sentinel http RAW TXN default raw txn"
BY_PASSWORD = {
    Who(user="app"): REDIS,
    Who(user="raw"): "RAW",
    Who(user="txn"): "TXN",
    Who(user="all"): f"{REDIS} RAW TXN default",
    Who(user="kube"): "default",
    Who(user="tenant"): "alpha",
    Who(user="off"): "",
    Who(user="nobody"): "",
    Who(user="all", password="wrong"): "",
}
DEFAULT_WITH_PASSWORD = BY_PASSWORD | {
    Who(): "",
    Who(LOCAL): "",
    Who(user="default"): f"{REDIS} RAW TXN default",
    Who(certificate="default"): "default raw txn",
    Who(certificate="app"): "",
    Who(certificate="raw"): "raw",
    Who(certificate="txn"): "txn",
    Who(certificate="all"): "default raw txn",
    Who(certificate="kube"): "default",
    Who(certificate="tenant"): "alpha",
    Who(certificate="off"): "",
    Who(certificate="nobody"): "",
    Who(certificate="tenant", user="app"): REDIS,
    Who(certificate="tenant", user="default", password="wrong"): "",
}
DEFAULT_WITHOUT_PASSWORD = BY_PASSWORD | {
    Who(): "",
    Who(LOCAL): EVERYTHING,
    Who(user="default"): "",
    Who(LOCAL, user="default"): EVERYTHING,
    Who(certificate="default"): EVERYTHING,
    Who(certificate="app"): REDIS,
    Who(certificate="raw"): "RAW raw",
    Who(certificate="txn"): "TXN txn",
    Who(certificate="all"): EVERYTHING,
    Who(certificate="kube"): "default",
    Who(certificate="tenant"): "alpha",
    Who(LOCAL, certificate="tenant"): "alpha",
    Who(certificate="off"): "",
    Who(certificate="nobody"): f"{REDIS} RAW TXN raw txn",
    Who(certificate="tenant", user="default"): "",
    Who(LOCAL, certificate="tenant", user="default"): "",
}
OPENED = {Who(): EVERYTHING, Who(certificate="tenant"): "alpha", Who(certificate="tenant", user="default"): ""}


def connect(who: Who, port: str) -> socket.socket:
    plain = socket.create_connection((who.host, PORTS[port]), 60)
    if not who.certificate:
        return plain
    tls = ssl.create_default_context(cafile="certs/ca.crt")
    tls.load_cert_chain(f"certs/client.{who.certificate}.crt", f"certs/client.{who.certificate}.key")
    return tls.wrap_socket(plain, server_hostname=who.host)


def command(who: Who, line: str, port: str = "listen") -> str:
    """The reply, or the first line of one that is not a bulk string. The command is sent even if the login fails."""
    with connect(who, port) as connection, connection.makefile("r", newline="\r\n") as replies:
        if who.user:
            connection.sendall(f"AUTH {who.user} {who.password}\r\n".encode())
            replies.readline()
        connection.sendall(f"{line}\r\n".encode())
        reply = replies.readline()
        return (replies.readline() if reply.startswith("$") and reply != "$-1\r\n" else reply).strip()


def request(who: Who, port: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
    with contextlib.closing(http.client.HTTPConnection(who.host, PORTS[port])) as connection:
        connection.sock = connect(who, port)
        headers["Content-Type"] = "application/json"
        connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, json.load(response)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def etcd(who: Who, path: str, **body: str) -> tuple[int, Any]:
    if not who.user:
        return request(who, "etcd-listen", f"/v3/{path}", body)
    status, login = request(who, "etcd-listen", "/v3/auth/authenticate", {"name": who.user, "password": who.password})
    return request(who, "etcd-listen", f"/v3/{path}", body, Authorization=login["token"]) if status == 200 else (status, login)


def tikv(who: Who, space: str) -> Service:
    files = ["ca.crt", f"client.{who.certificate}.key", f"client.{who.certificate}.crt"]
    tls = who.certificate and grpc.ssl_channel_credentials(*(pathlib.Path("certs", name).read_bytes() for name in files))
    return Service("tikvpb.Tikv", f"{who.host}:{PORTS[f'grpc-{space}']}", tls)


def reached(who: Who) -> Iterator[str]:
    """Every failure must be a refusal, so that a node which does not serve cannot pass."""
    now = command(Who(user="all"), "TXN TIMESTAMP").removeprefix(":")
    for name, line, port in (
        ("redis", "GET k", "listen"),
        ("RAW", "RAW GET k", "listen"),
        ("TXN", f"TXN GET {now} k", "listen"),
        ("sentinel", "SENTINEL MYID", "sentinel-listen"),
    ):
        if not (reply := command(who, line, port)).startswith("-"):
            assert reply == name.lower() or name == "sentinel", (who, line, reply)
            yield name
        else:
            assert reply.split()[0] in ("-NOAUTH", "-NOPERM", "-DENIED"), (who, line, reply)
    login = {"Authorization": f"Basic {encoded(f'{who.user}:{who.password}')}"} if who.user else {}
    statuses = {request(who, "http", path, **login)[0] for path in ("/status", "/v1/stores")}
    assert statuses in ({200}, {401}, {403}), (who, statuses)
    if statuses == {200}:
        yield "http"
    status, answer = etcd(who, "kv/range", key=encoded("k"))
    assert status in (200, 400, 401, 403), (who, answer)
    if status == 200:
        yield base64.b64decode(answer["kvs"][0]["value"]).decode()
    # Each of TiKV's ports has the calls of both key spaces.
    for port in ("raw", "txn"):
        for method, fields in (("RawGet", {}), ("KvGet", {"version": int(now)})):
            try:
                if value := tikv(who, port).call(method, key=b"k", **fields).value:
                    yield value.decode()
            except grpc.RpcError as error:
                assert error.code().name in ("UNAUTHENTICATED", "PERMISSION_DENIED"), (who, method, error)


def check(table: dict[Who, str]) -> None:
    found = {who: set(reached(who)) for who in table}
    wrong = [f"{who} reaches {sorted(found[who])}, not [{table[who]}]" for who in table if found[who] != set(table[who].split())]
    assert not wrong, "\n".join(wrong)


def serve(*flags: str) -> list[str]:
    tls = ["--tls-cert=certs/node.crt", "--tls-key=certs/node.key", "--tls-client-ca=certs/ca.crt", "--tls-listen=0.0.0.0:7001"]
    return [BINARY, "serve", "--data=data", "--shards=1", *tls, *(f"--{name}=0.0.0.0:{port}" for name, port in PORTS.items()), *flags]


@contextlib.contextmanager
def node(admin: Who, *flags: str) -> Iterator[None]:
    def serves() -> bool:
        with contextlib.suppress(OSError):
            return all(not command(admin, line).startswith("-") for line in ("RAW GET k", "GET k", "TXN GET 1 k"))
        return False

    process = subprocess.Popen(serve("--log-level=error", *flags))
    try:
        until("the node serves", serves)
        yield
    finally:
        process.kill()
        process.wait()


def assert_no_start(*flags: str, advice: str) -> None:
    ended = subprocess.run(serve(*flags), capture_output=True, text=True, timeout=120, check=False)
    assert ended.returncode == 2 and advice in ended.stderr, ended


def fill(admin: Who) -> None:
    lines = [f"ACL SETUSER {name} {rules} >pw ~* &* +@all" for name, rules in USERS.items()]
    lines += ["SET k redis", "RAW PUT k raw", "QUORATE ETCD CREATE alpha", f"TXN WRITE {command(admin, 'TXN TIMESTAMP')[1:]} 60000 k PUT k txn"]
    for line in lines:
        until(line, lambda line=line: not command(admin, line).startswith("-"))
    for user, space in (("kube", "default"), ("tenant", "alpha")):
        assert etcd(Who(user=user), "kv/put", key=encoded("k"), value=encoded(space))[0] == 200


def check_web_pages() -> None:
    """A browser on the node's own host, where no password is needed."""
    browser, page = Who(LOCAL), "http://page.example"
    for port in ("listen", "sentinel-listen"):
        for start in ("POST /", "SET /k", "GET /" + "long" * 20_000):
            with connect(browser, port) as connection:
                connection.sendall(f"{start} HTTP/1.1\r\nHost: {LOCAL}\r\n\r\nSET /k page\r\n".encode())
                assert connection.makefile("rb").read().endswith(b"not HTTP\r\n")
    assert command(browser, "EXISTS /k") == ":0"
    assert request(browser, "etcd-listen", "/v3/kv/deleterange", {"key": encoded("k")}, Origin=page)[0] == 403
    assert request(browser, "http", "/v1/etcd-delete", {"name": "alpha"}, Origin=page)[0] == 403
    raw = tikv(browser, "raw")
    refusal = raw.stub.RawDelete.future(raw.request("RawDelete", key=b"k"), metadata=[("origin", page)]).exception()
    assert refusal.code().name == "PERMISSION_DENIED"


def main() -> None:
    assert [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en"))] == [], __doc__
    for words in ("link set lo up", f"address add {REMOTE}/32 dev lo"):
        subprocess.run(["ip", *words.split()], check=True)
    for words in ("ca", f"node {LOCAL} {REMOTE}", *(f"client {name}" for name in (*USERS, "default", "nobody"))):
        subprocess.run([BINARY, "cert", *words.split()], check=True, stdout=subprocess.DEVNULL)
    admin = Who(LOCAL, user="default")

    assert_no_start(advice="--open-clients")
    assert_no_start("--requirepass=pw", f"--peer={REMOTE}:7101", advice="--open-peers")
    assert not pathlib.Path("data").exists()
    with node(admin, "--requirepass=pw"):
        fill(admin)
        check(DEFAULT_WITH_PASSWORD)
    # The cluster keeps its password without the setting.
    with node(admin):
        assert command(admin, "ACL SETUSER default nopass") == "+OK"
        assert command(Who(), "PING").startswith("-DENIED")
        assert "certificate of a deleted user" in command(admin, "ACL DELUSER tenant")
        check_web_pages()
        check(DEFAULT_WITHOUT_PASSWORD)
    # The other nodes may have a password by now, so this one must be able to start.
    with node(admin):
        assert command(Who(), "PING").startswith("-DENIED")
    with node(admin, "--open-clients", f"--peer={REMOTE}:7101", "--open-peers"):
        check(OPENED)


with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(scratch):
    main()
