"""Imports of a real etcd under random writes, kills and compactions. Each ends with an equal key space, or with an error.

Also the split of a shared etcd into a key space for each team.
"""

import base64
import collections
import contextlib
import json
import random
import subprocess
import sys
import threading
import time
import urllib.error
import zlib
from collections.abc import Iterator
from typing import Any

from etcd.clusters import PASSWORD, Cluster, post

EVERYTHING = {"key": "AA==", "range_end": "AA=="}
MISHAPS = ["nothing", "importer", "importer", "source", "node", "compaction", "compaction"]


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def under(prefix: str) -> dict[str, str]:
    """The keys under a prefix that ends with a slash."""
    return {"key": encoded(prefix), "range_end": encoded(f"{prefix[:-1]}0")}


def log_in(api: str, name: str, password: str = PASSWORD) -> str:
    return post(f"{api}/auth/authenticate", {"name": name, "password": password})["token"]


def write_once(api: str, chance: random.Random, root: str, token: str) -> None:
    """Each `root` of keys has its own leases."""
    prefix, lease, kind = root + chance.choice("abcd"), zlib.crc32(root.encode()) + chance.randint(1, 8), chance.randrange(100)

    def put(number: int, length: int) -> Any:
        return {"key": encoded(f"{prefix}/{number}"), "value": encoded(str(chance.random()).ljust(length)), "lease": lease * (kind % 2)}

    if kind < 8:
        post(f"{api}/lease/grant", {"ID": lease, "TTL": chance.randint(3000, 4000)}, token)
    elif kind < 9:
        post(f"{api}/lease/revoke", {"ID": lease}, token)
    elif kind < 10:
        post(f"{api}/kv/deleterange", under(f"{prefix}/"), token)
    elif kind < 30:
        post(f"{api}/kv/txn", {"success": [{"request_put": put(number, 10)} for number in chance.sample(range(5000), 100)]}, token)
    else:
        post(f"{api}/kv/put", put(chance.randrange(3), 1_400_000) if kind == 30 else put(chance.randrange(5000), 100), token)


@contextlib.contextmanager
def writing(api: str, seed: float, root: str = "", token: str = "") -> Iterator[None]:
    def write() -> None:
        chance = random.Random(seed)
        while not stop.wait(0.005):
            # Leases come and go, and so does the source.
            with contextlib.suppress(OSError):
                write_once(api, chance, root, token)

    stop, thread = threading.Event(), threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def contents(api: str, token: str = "") -> Any:
    """Read by etcd's API, so that the check does not rest on `quorate compare`."""
    keys = post(f"{api}/kv/range", EVERYTHING, token)
    leases = post(f"{api}/lease/leases", {}, token).get("leases", [])
    ttls = {lease["ID"]: post(f"{api}/lease/timetolive", lease, token)["grantedTTL"] for lease in leases}
    return keys["header"]["revision"], keys.get("kvs"), ttls


def one_import(source: Cluster, nodes: Cluster, name: str, chance: random.Random) -> str:
    api, ours = (f"http://{side.address(1)}/v3" for side in (source, nodes))
    nodes.run("ctl", "etcd", "create", name)
    nodes.bind(name, ">secret")
    token = log_in(ours, name, "secret")
    sides = [f"etcd://{source.addresses()}", "--etcd-key-space", name]

    def start() -> subprocess.Popen[str]:
        return subprocess.Popen(nodes.command("import", *sides, "--follow"), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    importer, mishaps, is_early = start(), chance.choices(MISHAPS, k=5), chance.random() < 0.15
    try:
        with writing(api, chance.random()):
            for mishap in mishaps:
                time.sleep(chance.choice([0.03, 0.2, 1.5]) * chance.random())
                if mishap == "importer":
                    importer.kill()
                    importer.communicate()
                    time.sleep(chance.random())
                    importer = start()
                elif mishap == "compaction":
                    revision = int(post(f"{api}/kv/range", {"key": "AA=="})["header"]["revision"])
                    with contextlib.suppress(OSError):
                        post(f"{api}/kv/compaction", {"revision": revision - chance.choice([0, 50, 500])})
                elif mishap != "nothing":
                    side = source if mishap == "source" else nodes
                    side.strike("kill", chance.choice(side.numbers), chance.random())
            time.sleep(0.5)
            if is_early:
                importer.terminate()
                importer.wait()
        importer.terminate()
        said, _ = importer.communicate(timeout=120)
    finally:
        importer.kill()
    outcome = "equal"
    if importer.returncode:
        excuses = {"has compacted": "compaction" in mishaps, "still being written": is_early, "Check the address": "source" in mishaps}
        outcome = next((text for text, holds in excuses.items() if holds and text in said.splitlines()[-1]), "")
        if not outcome:
            sys.exit(f"after {mishaps}, the import fails without a cause: {said}")
        nodes.run("import", *sides, *["--copy-again"] * ("compaction" in mishaps))
    if contents(ours, token) != contents(api):
        sys.exit(f"after {mishaps}, the key space differs: {said}")
    nodes.run("compare", *sides)
    return outcome


def check_imports(source: Cluster, nodes: Cluster, rounds: int, seed: int) -> None:
    print(f"seed {seed}", flush=True)
    chance = random.Random(seed)
    outcomes = collections.Counter(one_import(source, nodes, f"round-{number}", chance) for number in range(rounds))
    print(f"{outcomes.pop('equal', 0)} imports ended equal; these failed, and ended equal when run again: {dict(outcomes)}")


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"{what}: {found!r:.1000}, and not {expected!r:.1000}")


def is_refused(url: str, body: object, token: str = "") -> bool:
    try:
        post(url, body, token)
    except urllib.error.HTTPError as error:
        return error.code in (400, 401, 403)
    return False


def share(api: str, teams: list[str]) -> None:
    """Gives each team a user and a role of its name, for its prefix."""
    for name in ["root", *teams]:
        post(f"{api}/auth/user/add", {"name": name, "password": PASSWORD})
        post(f"{api}/auth/role/add", {"name": name})
        post(f"{api}/auth/user/grant", {"user": name, "role": name})
    for name in teams:
        post(f"{api}/auth/role/grant", {"name": name, "perm": {"permType": "READWRITE", **under(f"/{name}/")}})
    post(f"{api}/auth/enable", {})


def check_team(source: Cluster, nodes: Cluster, team: str, other: str, report: Any) -> None:
    """The team's key space has its keys, their leases, its role and its user, and nothing else."""
    api, ours = (f"http://{side.address(1)}/v3" for side in (source, nodes))
    logins = {"roles": [team], "users": [team], "need_passwords": [team], "kept": [], "left_out": [], "disabled": [], "reach_further": []}
    expect(f"the logins of {team}", report["logins"], logins)
    nodes.run("shell", "ACL", "SETUSER", f"{team}-admin", "on", f"etcd={team}", "role=root", f">{PASSWORD}")
    admin, root = log_in(ours, f"{team}-admin"), log_in(api, "root")
    _, keys, ttls = contents(ours, admin)
    expected = post(f"{api}/kv/range", under(f"/{team}/"), root)["kvs"]
    expect(f"the keys of {team}", keys, expected)
    leases = {key["lease"] for key in expected if "lease" in key}
    expect(f"the leases of {team}", ttls, {lease: post(f"{api}/lease/timetolive", {"ID": lease}, root)["grantedTTL"] for lease in leases})
    permissions = [post(f"{side}/auth/role/get", {"role": team}, token)["perm"] for side, token in ((ours, admin), (api, root))]
    expect(f"the role {team}", *permissions)
    for password in ("", PASSWORD):
        expect(f"{team} is refused before it has a password", is_refused(f"{ours}/auth/authenticate", {"name": team, "password": password}), True)
    post(f"{ours}/auth/user/changepw", {"name": team, "password": PASSWORD}, admin)
    token = log_in(ours, team)
    expect(f"what {team} reads", post(f"{ours}/kv/range", under(f"/{team}/"), token)["kvs"], expected)
    expect(f"{team} is refused under /{other}/", is_refused(f"{ours}/kv/put", {"key": encoded(f"/{other}/new")}, token), True)
    revision = post(f"{ours}/kv/put", {"key": encoded(f"/{team}/new")}, token)["header"]["revision"]
    expect(f"the revisions of {team} go on", int(revision) > max(int(key["mod_revision"]) for key in expected), True)
    print(f"{team} has its {len(keys)} keys, {len(ttls)} leases, role and user", flush=True)


def check_split(source: Cluster, nodes: Cluster, seed: int) -> None:
    """`red` moves with --follow, and then `blue` without. Each is imported while the other writes to etcd.

    The keys of `red-2` begin like those of `red`, and stay behind.
    """
    api, chance = f"http://{source.address(1)}/v3", random.Random(seed)
    share(api, ["red", "red-2", "blue"])
    post(f"{api}/kv/put", {"key": encoded("/red-2/key")}, log_in(api, "red-2"))

    def writes_of(team: str) -> contextlib.AbstractContextManager[None]:
        return writing(api, chance.random(), f"/{team}/", log_in(api, team))

    def sides(team: str) -> list[str]:
        return [f"etcd://root:{PASSWORD}@{source.addresses()}", f"--etcd-prefix=/{team}/", f"--etcd-key-space={team}"]

    @contextlib.contextmanager
    def following() -> Iterator[subprocess.Popen[str]]:
        words = nodes.command("import", *sides("red"), "--follow", "--json")
        with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as importer:
            try:
                assert importer.stderr
                expect("the import of red catches up", any("caught up" in line for line in importer.stderr), True)
                yield importer
            finally:
                importer.kill()

    for team in ("red", "blue"):
        nodes.run("ctl", "etcd", "create", team)
    with writes_of("blue"), contextlib.ExitStack() as red_writes:
        red_writes.enter_context(writes_of("red"))
        time.sleep(2)
        with following():
            time.sleep(2 * chance.random())
        time.sleep(1)
        with following() as importer:
            nodes.run("compare", *sides("red"))
            time.sleep(1)
            red_writes.close()
            importer.terminate()
            report, said = importer.communicate(timeout=120)
        if importer.returncode:
            sys.exit(f"the import of red fails: {said}")
        nodes.run("compare", *sides("red"))
        check_team(source, nodes, "red", "blue", json.loads(report))
    with writes_of("red-2"):
        users = nodes.run("shell", "ACL", "USERS")
        preview = json.loads(nodes.run("import", *sides("blue"), "--dry-run", "--json"))
        expect("the users after a dry run", nodes.run("shell", "ACL", "USERS"), users)
        imported = json.loads(nodes.run("import", *sides("blue"), "--json"))
        for field in ("keys", "leases", "logins"):
            expect(f"the {field} of the dry run", preview[field], imported[field])
        nodes.run("compare", *sides("blue"))
        check_team(source, nodes, "blue", "red", imported)
