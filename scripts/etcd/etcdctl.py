"""Every served call through etcdctl: without a login, and then with users."""

import contextlib
import hashlib
import json
import pathlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

from etcd.clusters import Cluster, Etcd
from nodes import until


class Etcdctl:
    """A command is a string of words. Wrong results are printed and counted."""

    def __init__(self, program: str, nodes: Cluster) -> None:
        self.program, self.nodes = program, nodes
        self.passed = self.failed = 0

    def words(self, command: str) -> list[str]:
        """The command goes to all nodes, unless it names its own."""
        return [self.program, *[f"--endpoints={self.nodes.addresses()}"] * ("--endpoints" not in command), *command.split()]

    def run(self, command: str, given: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.words(command), input=given, capture_output=True, text=True, timeout=60, check=False)

    def json(self, command: str) -> Any:
        result = self.run(f"--write-out=json {command}")
        if result.returncode:
            raise SystemExit(f"etcdctl {command}: {result.stderr}")
        return json.loads(result.stdout)

    def note(self, holds: bool, what: str) -> None:
        self.passed += holds
        self.failed += not holds
        if not holds:
            print(f"FAIL {what}", flush=True)

    def prints(self, command: str, words: str, given: str = "") -> None:
        result = self.run(command, given)
        self.note(result.returncode == 0 and result.stdout.split() == words.split(), f"{command}: not {words!r}, but {result}")

    def mentions(self, command: str, text: str, times: int = 1) -> None:
        result = self.run(command)
        self.note(result.returncode == 0 and (result.stdout + result.stderr).count(text) == times, f"{command}: not {times} of {text!r}: {result}")

    def refuses(self, command: str, text: str) -> None:
        result = self.run(command)
        self.note(result.returncode != 0 and text in result.stderr, f"{command}: no error {text!r}, but {result}")

    @contextlib.contextmanager
    def running(self, command: str) -> Iterator[Callable[[], list[str]]]:
        """Gives a function for the words printed so far. At the end SIGTERM makes `lock` and `elect` give way."""
        with tempfile.NamedTemporaryFile("r") as reader, open(reader.name, "w") as output:
            process = subprocess.Popen(self.words(command), stdout=output, stderr=output)

            def printed() -> list[str]:
                reader.seek(0)
                return reader.read().split()

            try:
                yield printed
            finally:
                process.terminate()
                try:
                    process.wait(10)
                finally:
                    process.kill()

    def soon(self, what: str, look: Callable[[], Any], holds: Callable[[Any], bool]) -> None:
        deadline = time.time() + 10
        while not holds(found := look()) and time.time() < deadline:
            time.sleep(0.1)
        self.note(holds(found), f"{what}: {found}")


def keys(ctl: Etcdctl) -> None:
    ctl.prints("put /k/a 1", "OK")
    ctl.prints("put /k/b 2", "OK")
    ctl.prints("put /k/a 3 --prev-kv", "OK /k/a 1")
    ctl.prints("get /k/a", "/k/a 3")
    ctl.prints("get /k/a --rev=2", "/k/a 1")
    ctl.prints("get /k/ --prefix --sort-by=MODIFY --keys-only", "/k/b /k/a")
    ctl.prints("get /k/ --from-key --limit=1", "/k/a 3")
    ctl.prints("get /k/ --prefix --stream", "/k/a 3 /k/b 2")
    ctl.prints("txn", "SUCCESS OK /k/c 4", 'value("/k/a") = "3"\n\nput /k/c 4\nget /k/c\n\ndel /k/a\n\n')
    ctl.prints("txn", "FAILURE 1", 'mod("/k/a") = "2"\n\nput /k/c 5\n\ndel /k/c\n\n')
    with ctl.running("watch /k/ --prefix --rev=5 --prev-kv") as printed:
        ctl.prints("del /k/b --prev-kv", "1 /k/b 2")
        ctl.soon("watch", printed, lambda words: " ".join(words) == "PUT /k/c 4 DELETE /k/c 4 /k/c DELETE /k/b 2 /k/b")
    ctl.prints("compaction 4 --physical", "compacted revision 4")
    ctl.refuses("get /k/a --rev=3", "required revision has been compacted")
    ctl.refuses("watch /k/a --rev=3", "required revision has been compacted")
    ctl.refuses("get /k/a --rev=99", "required revision is a future revision")


def leases(ctl: Etcdctl) -> None:
    lease = f"{ctl.json('lease grant 600')['ID']:016x}"
    ctl.prints(f"put /leased 1 --lease={lease}", "OK")
    ctl.prints("lease list", f"found 1 leases {lease}")
    ctl.mentions(f"lease timetolive {lease} --keys", "attached keys([/leased])")
    ctl.prints(f"lease keep-alive {lease} --once", f"lease {lease} keepalived with TTL(600)")
    ctl.prints(f"lease revoke {lease}", f"lease {lease} revoked")
    ctl.prints("get /leased", "")
    ctl.refuses(f"lease revoke {lease}", "requested lease not found")
    lease = f"{ctl.json('lease grant 3')['ID']:016x}"
    with ctl.running(f"lease keep-alive {lease}"):
        ctl.prints(f"put /leased 2 --lease={lease}", "OK")
        time.sleep(4.5)
        ctl.prints("get /leased", "/leased 2")
    ctl.soon("expiry", lambda: ctl.run("get /leased"), lambda result: result.returncode == 0 and not result.stdout)


def recipes(ctl: Etcdctl) -> None:
    ctl.prints("lock /mutex echo held", "held")
    for first_command, second_command in (("lock /mutex", "lock /mutex"), ("elect /office one", "elect /office two")):
        name = first_command.split()[1]
        with contextlib.ExitStack() as first:
            ctl.soon(first_command, first.enter_context(ctl.running(first_command)), bool)
            with ctl.running(second_command) as printed:
                ctl.soon("both have a key", lambda name=name: ctl.json(f"get {name} --prefix").get("count"), lambda count: count == 2)  # type: ignore[misc]
                ctl.note(not printed(), f"{second_command} does not wait")
                first.close()
                ctl.soon(f"{second_command} follows", printed, lambda words: bool(words) and words[0].startswith(("/mutex/", "/office/")))
        ctl.prints(f"get {name} --prefix", "")
    with ctl.running("elect /office three"), ctl.running("elect --listen /office") as printed:
        ctl.soon("elect --listen", printed, lambda words: words[1:] == ["three"])


def cluster(ctl: Etcdctl) -> None:
    addresses = ctl.nodes.addresses().split(",")
    members = ctl.json("member list")["members"]
    urls = sorted(url for member in members for url in member["clientURLs"])
    ctl.note(urls == [f"http://{address}" for address in addresses], f"member list: {members}")
    ctl.mentions("member list", "started", len(addresses))
    statuses = [one["Status"] for one in ctl.json("endpoint status --cluster")]
    ids, leaders = {member["ID"] for member in members}, {status["leader"] for status in statuses}
    ctl.note({status["header"]["member_id"] for status in statuses} == ids, f"each member has a status: {statuses}")
    ctl.note(len({status["header"]["cluster_id"] for status in statuses}) == 1, f"all name one cluster: {statuses}")
    ctl.note(len(leaders) == 1 and leaders <= ids, f"all name one leader: {statuses}")
    ctl.mentions("endpoint status --write-out=table", "127.0.0.1", len(addresses))
    ctl.mentions("endpoint health --cluster", "is healthy", len(addresses))
    ctl.prints("alarm list", "")
    ctl.prints("alarm disarm", "")
    ctl.mentions("defrag", "Finished defragmenting", len(addresses))
    ctl.mentions("auth status", "Authentication Status: false")
    if not isinstance(ctl.nodes, Etcd):
        ctl.refuses("member remove 2", "Unimplemented")


def hashes(ctl: Etcdctl) -> None:
    def at(revision: int) -> set[int]:
        # Afterwards each member of etcd has applied the last write.
        ctl.mentions("endpoint health", "is healthy", len(ctl.nodes.numbers))
        return {one["HashKV"]["hash"] for one in ctl.json(f"endpoint hashkv --cluster --rev={revision}")}

    revision = ctl.json("put /hashed 1")["header"]["revision"]
    before = at(0)
    ctl.prints("put /hashed 2", "OK")
    after = at(0)
    ctl.note(len(before) == len(after) == 1, f"all nodes have one hash: {before}, {after}")
    ctl.note(before != after, "a put changes the hash")
    ctl.note(at(revision) == before, "a revision keeps its hash")
    ctl.refuses("endpoint hashkv --rev=3", "required revision has been compacted")
    ctl.refuses(f"endpoint hashkv --rev={revision + 99}", "required revision is a future revision")


def leader(ctl: Etcdctl) -> None:
    def leaders() -> set[int]:
        return {one["Status"]["leader"] for one in ctl.json("endpoint status")}

    for member in ctl.json("member list")["members"]:
        if {member["ID"]} != leaders():
            ctl.mentions(f"move-leader {member['ID']:x}", "Leadership transferred")
            ctl.soon(f"{member['name']} leads", leaders, {member["ID"]}.__eq__)
            ctl.prints("put /led 1", "OK")
    ctl.refuses("move-leader abcdef", "bad leader transferee")


def snapshot(ctl: Etcdctl, login: str = "") -> None:
    """The scene `snapshots` shows that etcd can restore such a file."""
    ctl.prints(f"{login} put /saved unmistakable", "OK")
    for address in ctl.nodes.addresses().split(","):
        with tempfile.TemporaryDirectory() as scratch:
            file = pathlib.Path(scratch, "snapshot.db")
            ctl.prints(f"{login} --endpoints={address} get /saved", "/saved unmistakable")
            ctl.mentions(f"{login} --endpoints={address} snapshot save {file}", "Snapshot saved")
            data = file.read_bytes() if file.exists() else b""
            ctl.note(hashlib.sha256(data[:-32]).digest() == data[-32:], f"the snapshot of {address} ends with its checksum")
            ctl.note(b"unmistakable" in data, f"the snapshot of {address} has the last write")


def datascale(ctl: Etcdctl) -> None:
    """It reads the node's memory from /metrics on the same port."""
    ctl.mentions("check datascale --load=s", "PASS: Approximate system memory used")


def roles(ctl: Etcdctl) -> None:
    """Users by etcd's own calls. None is left at the end, and no login is demanded."""
    admin, app = "--user=root:sesame", "--user=app:secret"
    for name, access in (("app", "readwrite"), ("reader", "read")):
        ctl.prints(f"user add {name}:secret", f"User {name} created")
        ctl.prints(f"role add {name}", f"Role {name} created")
        ctl.prints(f"role grant-permission {name} {access} /app/ --prefix", f"Role {name} updated")
        ctl.prints(f"user grant-role {name} {name}", f"Role {name} is granted to user {name}")
    ctl.prints("user get app", "User: app Roles: app")
    ctl.prints("role get reader", "Role reader KV Read: [/app/, /app0) (prefix /app/) KV Write:")
    ctl.prints("role list", "app reader")
    for command, error in {
        "user add app:other": "user name already exists",
        "role add app": "role name already exists",
        "user get nobody": "user name not found",
        "user grant-role app nothing": "role name not found",
        "user revoke-role app reader": "role is not granted to the user",
        "role revoke-permission app /other": "permission is not granted to the role",
        "auth enable": "root user does not exist",
    }.items():
        ctl.refuses(command, error)
    ctl.prints("user add root:sesame", "User root created")
    ctl.prints("user add certified --no-password", "User certified created")
    ctl.prints("user list", "app certified reader root")
    # etcdctl adds the role root, and grants it.
    ctl.prints("auth enable", "Authentication Enabled")
    permissions(ctl, admin)
    snapshot(ctl, admin)
    ctl.refuses("--user=certified:any get /app/a", "authentication failed")
    ctl.prints(f"{app} user get app", "User: app Roles: app")
    for command in ("user list", "user get root", "user add more:secret", "user grant-role app root", "user delete reader", "role add more",
                    "role grant-permission app read / --prefix", "auth disable", "endpoint hashkv"):
        ctl.refuses(f"{app} {command}", "permission denied")
    with tempfile.TemporaryDirectory() as scratch:
        ctl.refuses(f"{app} --endpoints={ctl.nodes.address(1)} snapshot save {scratch}/snapshot.db", "permission denied")
    for command in ("user delete root", "user revoke-role root root"):
        ctl.refuses(f"{admin} {command}", "invalid auth management")
    ctl.prints(f"{admin} user passwd app --interactive=false", "Password updated", "changed\n")
    ctl.refuses(f"{app} get /app/a", "authentication failed")
    ctl.prints("--user=app:changed put /app/a 1", "OK")
    ctl.mentions(f"{admin} role revoke-permission app /app/ --prefix", "is revoked from role app")
    ctl.refuses("--user=app:changed put /app/a 2", "permission denied")
    ctl.prints(f"{admin} user revoke-role reader reader", "Role reader is revoked from user reader")
    ctl.refuses("--user=reader:secret get /app/a", "permission denied")
    ctl.prints(f"{admin} auth disable", "Authentication Disabled")
    ctl.soon("no login is demanded", lambda: ctl.run("del /app/a"), lambda result: result.returncode == 0)
    ctl.mentions("auth status", "Authentication Status: false")
    for kind, names in {"role": "app reader root", "user": "app certified reader root"}.items():
        for name in names.split():
            ctl.prints(f"{kind} delete {name}", f"{kind.title()} {name} deleted")
        ctl.prints(f"{kind} list", "")


def acl_users(ctl: Etcdctl) -> None:
    """The same permissions by Quorate's rules."""
    if isinstance(ctl.nodes, Etcd):
        return
    with socket.create_connection(("127.0.0.1", ctl.nodes.port(1)), 30) as connection, connection.makefile("rb") as replies:
        for rules in ("app on >secret etcd=default ~/app/* +get +set +del", "reader on >secret keyspaces=etcd ~/app/* +get",
                      "default resetpass >sesame"):
            connection.sendall(f"ACL SETUSER {rules}\r\n".encode())
            if (reply := replies.readline()) != b"+OK\r\n":
                raise SystemExit(f"ACL SETUSER {rules}: {reply!r}")
    permissions(ctl, "--user=default:sesame")


def permissions(ctl: Etcdctl, admin: str) -> None:
    """`app` may read and write /app/, and `reader` read it."""
    app, reader = "--user=app:secret", "--user=reader:secret"
    until("logins are demanded", lambda: ctl.run("get /k/a").returncode, 10)
    ctl.mentions(f"{admin} auth status", "Authentication Status: true")
    for command in ("get /k/a", "put /k/a 1"):
        ctl.refuses(command, "user name is empty")
    for login in ("app:wrong", "nobody:secret"):
        ctl.refuses(f"--user={login} get /app/a", "authentication failed, invalid user ID or password")
    ctl.prints(f"{admin} put /other 1", "OK")
    ctl.mentions(f"{admin} endpoint health", "is healthy", len(ctl.nodes.numbers))
    ctl.mentions(f"{app} member list", "started", len(ctl.nodes.numbers))
    ctl.prints(f"{app} put /app/a 1", "OK")
    revision = ctl.json(f"{app} get /app/a")["header"]["revision"]
    for user in (app, reader):
        ctl.prints(f"{user} get /app/ --prefix", "/app/a 1")
        with ctl.running(f"{user} watch /app/ --prefix --rev={revision}") as printed:
            ctl.soon(f"{user} watch", printed, lambda words: words == ["PUT", "/app/a", "1"])
    for command in ("get /other", "get /app --prefix", "get /app/ --from-key", "get / --prefix --stream", "put /other 2", "del / --prefix"):
        ctl.refuses(f"{app} {command}", "permission denied")
    with ctl.running(f"{app} watch / --prefix --rev={revision - 1}") as printed:
        ctl.soon("a watch beyond the prefix", printed, lambda words: "permission denied" in " ".join(words) and "PUT" not in words)
    for command in ("put /app/a 2", "del /app/a"):
        ctl.refuses(f"{reader} {command}", "permission denied")
    for lines in ('value("/other") = "1"\n\n\n\n', "\nget /app/a\n\nput /other 2\n\n"):
        result = ctl.run(f"{app} txn", lines)
        ctl.note("permission denied" in result.stderr, f"a txn beyond the prefix: {result}")
    # A lease gives no way around the permissions of its keys.
    lease = f"{ctl.json(f'{admin} lease grant 600')['ID']:016x}"
    ctl.prints(f"{admin} put /other 1 --lease={lease}", "OK")
    for command in (f"lease revoke {lease}", f"lease timetolive {lease} --keys"):
        ctl.refuses(f"{app} {command}", "permission denied")
    ctl.prints(f"{app} lock /app/mutex echo held", "held")
    ctl.prints(f"{app} del /app/ --prefix", "1")
    ctl.prints(f"{admin} get /other", "/other 1")


def check_etcdctl(program: str, nodes: Cluster) -> None:
    ctl = Etcdctl(program, nodes)
    for part in (keys, leases, recipes, cluster, hashes, leader, snapshot, roles, datascale, acl_users):
        part(ctl)
    print(f"{ctl.passed} passed, {ctl.failed} failed")
    if ctl.failed:
        raise SystemExit(1)
