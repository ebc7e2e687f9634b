"""A Kubernetes goes from etcd to Quorate, and back to a new etcd, by snapshot files."""

import pathlib
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from etcd.clusters import Cluster, Etcd
from etcd.imports import contents, expect
from etcd.kubernetes import OBJECTS, WRITERS, ApiServer
from nodes import until

# Their keys have leases.
EVENTS = "/api/v1/namespaces/default/events"


def must(server: ApiServer, verb: str, path: str, body: object = None) -> Any:
    return server.ask(verb, path, body) or sys.exit(f"{verb} {path} has failed")


def config_map(name: str, text: str) -> Any:
    return {"metadata": {"name": name}, "data": {"text": text, "padding": "x" * 200}}


def fill(server: ApiServer, count: int) -> None:
    def create(number: int) -> None:
        must(server, "POST", OBJECTS, config_map(f"object-{number}", "first"))

    with ThreadPoolExecutor(WRITERS) as threads:
        list(threads.map(create, range(count)))


def listed(server: ApiServer) -> dict[str, Any]:
    """The objects by their paths, with their resourceVersions."""
    return {f"{path}/{item['metadata']['name']}": item for path in (OBJECTS, EVENTS) for item in must(server, "GET", path)["items"]}


def change(server: ApiServer, stage: str, newest: int) -> int:
    """Writes in each way, and expects a watch to report just that, with versions above `newest`. Returns the last version."""
    must(server, "POST", EVENTS, {"metadata": {"name": stage}, "involvedObject": {"namespace": "default"}})
    start = must(server, "GET", f"{OBJECTS}?limit=1")["metadata"]["resourceVersion"]
    kept, gone = (must(server, "POST", OBJECTS, config_map(f"{stage}-{name}", stage)) for name in ("kept", "gone"))
    # The update names the resourceVersion that it has read, so the store compares the key's revision.
    old = must(server, "GET", f"{OBJECTS}/object-0")
    updated = must(server, "PUT", f"{OBJECTS}/object-0", old | {"data": {"text": stage}})
    must(server, "DELETE", f"{OBJECTS}/{stage}-gone")
    events = server.watch(OBJECTS, start, 4)
    expect(f"the watch on {stage}", [event["type"] for event in events], ["ADDED", "ADDED", "MODIFIED", "DELETED"])
    expect(f"the watched objects on {stage}", [event["object"] for event in events[:3]], [kept, gone, updated])
    versions = [newest, *(int(event["object"]["metadata"]["resourceVersion"]) for event in events)]
    expect(f"the versions on {stage}", versions, sorted(set(versions)))
    return versions[-1]


def stored(nodes: Cluster) -> tuple[Any, Any]:
    """All keys with their revisions and versions, and the leases."""
    _, keys, ttls = contents(f"http://{nodes.address(1)}/v3")
    return keys, ttls


def check_snapshots(server: ApiServer, source: Etcd, nodes: Cluster, etcdctl: str, etcdutl: str, count: int) -> None:
    def wait_serving() -> None:
        until("kube-apiserver serves", lambda: all(server.ask("GET", path) for path in ("/api/v1/namespaces/default", f"{OBJECTS}?limit=1")))

    def leave(store: Cluster) -> tuple[pathlib.Path, dict[str, Any], tuple[Any, Any]]:
        objects, file = listed(server), store.directory / "snapshot.db"
        server.kill()
        keys = stored(store)
        words = [etcdctl, f"--endpoints={store.address(1)}", "snapshot", "save", str(file)]
        if (result := subprocess.run(words, capture_output=True, text=True, check=False)).returncode:
            sys.exit(f"etcdctl saves no snapshot: {result.stderr}")
        store.check_alive()
        store.kill()
        return file, objects, keys

    def arrive(stage: str, store: Cluster, file: pathlib.Path, objects: dict[str, Any], keys: tuple[Any, Any]) -> None:
        expect(f"the keys and leases on {stage}", stored(store), keys)
        server.start(store)
        wait_serving()
        found = listed(server)
        expect(f"the objects that differ on {stage}", [path for path in found | objects if found.get(path) != objects.get(path)], [])
        print(f"{stage}: {len(found)} objects and {len(keys[0])} keys are equal, from a file of {file.stat().st_size >> 10} KiB", flush=True)

    wait_serving()
    fill(server, count)
    # kube-apiserver closes a connection that is idle for 90 s, as this thread's may have been.
    wait_serving()
    newest = change(server, "etcd", 0)

    file, objects, keys = leave(source)
    print(nodes.run("import", str(file)), end="", flush=True)
    arrive("quorate", nodes, file, objects, keys)
    # The history has not come along, so a client that goes on watching must be told to list again.
    events = server.watch(OBJECTS, str(newest - 1), 1)
    expect("a watch from before the import", [(event["type"], event["object"].get("code")) for event in events], [("ERROR", 410)])
    newest = change(server, "quorate", newest)

    file, objects, keys = leave(nodes)
    restored = Etcd(source.binary)
    restored.restore(etcdutl, file)
    with restored:
        arrive("new-etcd", restored, file, objects, keys)
        change(server, "new-etcd", newest)
        restored.check_alive()
    print("writes and watches work at each stage")
