"""`clients.py NAME` writes for ever, and prints each write as failover-check expects."""

import os
import ssl
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import redis
from celery import Celery  # type: ignore[import-untyped]
from kombu.exceptions import OperationalError  # type: ignore[import-untyped]

PORTS = [int(port) for port in os.environ["PORTS"].split()]
PASSWORD = os.environ["PASSWORD"]
TLS = {"ssl_ca_certs": os.environ["SSL_CERT_FILE"], "ssl_cert_reqs": ssl.CERT_REQUIRED}
LOGIN: dict[str, Any] = {"password": PASSWORD, "ssl": True, **TLS}

app = Celery(broker=";".join(f"sentinel://:{PASSWORD}@127.0.0.1:{port}/2" for port in PORTS))
app.conf.broker_transport_options = {"master_name": "mymaster", "sentinel_kwargs": LOGIN}
app.conf.broker_use_ssl = TLS
# Otherwise the worker stops at the first error reply, which a node that is cut off may send before it closes the connection.
app.conf.broker_channel_error_retry = True
app.conf.worker_redirect_stdouts = False


@app.task(name="note")
def note(sent: float) -> None:
    """Celery's worker prints the line, without a port. The time of sending shows that the producer goes on too."""
    print("event Celery write", time.time(), sent, 0, flush=True)


def repeat(step: Callable[[], object]) -> None:
    while True:
        try:
            step()
        except (redis.RedisError, OperationalError) as error:
            print("event", sys.argv[1], "error", time.time(), 0, 0, flush=True)
            print(f"{sys.argv[1]}: {error!r}", file=sys.stderr, flush=True)
        time.sleep(0.1)


def write(client: Any) -> None:
    sent = time.time()
    client.incr(sys.argv[1])
    print("event", sys.argv[1], "write", time.time(), sent, client.info("server")["tcp_port"], flush=True)


def reach_master(client: Any) -> None:
    while True:
        with suppress(redis.RedisError):
            if client.info("server")["tcp_port"] == int(os.environ["MASTER"]):
                return
        client.connection_pool.disconnect()


def main() -> None:
    if sys.argv[1] == "Celery":
        repeat(lambda: note.delay(time.time()))
    client: Any
    if sys.argv[1] == "redis-py":
        sentinel = redis.Sentinel([("127.0.0.1", port) for port in PORTS], sentinel_kwargs=LOGIN)
        client = sentinel.master_for("mymaster", db=1, **LOGIN)
    else:
        client = redis.Redis("127.0.0.1", int(os.environ["BALANCER"]), db=1, **LOGIN)
        reach_master(client)
    repeat(lambda: write(client))


if __name__ == "__main__":
    main()
