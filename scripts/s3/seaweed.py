"""A real S3 server on loopback, for checks of archives: SeaweedFS, whose program `weed` is named by QUORATE_SEAWEEDFS."""
import contextlib
import json
import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from typing import Self

# SeaweedFS's default ports. They are free, because the network namespace is new.
FILER, S3 = 8888, 8333
KEY, SECRET = "quorate", "only-for-checks"


def is_isolated() -> bool:
    """Whether this process is in the namespace that `isolate` has made."""
    return os.environ.get("ISOLATED_NETWORK") == os.readlink("/proc/self/ns/net")


def isolate() -> None:
    """Runs this script again in a network namespace of its own, from which nothing else can be reached."""
    if not is_isolated():
        as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
        shell = 'ip link set lo up && ISOLATED_NETWORK=$(readlink /proc/self/ns/net) exec "$@"'
        os.execvp("unshare", ["unshare", "--net", *as_root, "sh", "-c", shell, "sh", sys.executable, *sys.argv])


class Seaweed:
    """Within a `with`, the server runs and has the empty bucket `bucket`. `environment` has its address and keys."""

    bucket = "archives"

    def __init__(self) -> None:
        if not is_isolated():
            sys.exit("SeaweedFS runs only after isolate()")
        self.program = os.environ.get("QUORATE_SEAWEEDFS") or sys.exit("set QUORATE_SEAWEEDFS to the program `weed`")
        self.environment = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{S3}",
            "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{S3}",
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_SESSION_TOKEN": "",
        }
        self.cleanup = contextlib.ExitStack()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as cleanup:
            home = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
            user = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
            (home / "s3.json").write_text(json.dumps({"identities": [user]}))
            flags = [f"-dir={home}", "-ip=127.0.0.1", "-master.telemetry=false", "-master.peers=none"]
            flags += ["-master.volumeSizeLimitMB=256", "-volume.max=32", f"-filer.localSocket={home}/filer.sock"]
            flags += ["-s3", f"-s3.config={home}/s3.json", "-s3.port.iceberg=0", f"-s3.localSocket={home}/s3.sock"]
            log = cleanup.enter_context(open(home / "log", "w"))
            self.process = subprocess.Popen([self.program, "server", *flags], cwd=home, env={"HOME": str(home)}, stdout=log, stderr=log)
            cleanup.callback(self.process.wait)
            cleanup.callback(self.process.kill)
            deadline = time.time() + 120
            while not self.make_bucket():
                if self.process.poll() is not None or time.time() > deadline:
                    sys.exit("SeaweedFS has not started:\n" + (home / "log").read_text()[-2000:])
                time.sleep(0.25)
            self.cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def make_bucket(self) -> bool:
        """A bucket is a folder of the filer, which needs no signature. False while the server is starting."""
        try:
            socket.create_connection(("127.0.0.1", S3), timeout=5).close()
            request = urllib.request.Request(f"http://127.0.0.1:{FILER}/buckets/{self.bucket}/", method="POST")
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30).close()
        except OSError:
            return False
        return True
