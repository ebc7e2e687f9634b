"""Nodes that serve gRPC, and a client generated from the proto files. Needs grpcio-tools and redis."""

import functools
import pathlib
import subprocess
import sys
from typing import Any

import grpc  # type: ignore[import-untyped]
import redis
from nodes import Nodes, until

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "crates/frontends/tikv/proto"))
OFFSETS = {"raw": 50, "txn": 150}
OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]


class Service:
    """`Service("tikvpb.Tikv", address).RawGet(key=b"k")`. A stream takes its requests as a list of dicts."""

    def __init__(self, name: str, address: str, tls: Any = None, **common: Any) -> None:
        file, service = name.split(".")
        messages, stubs = grpc.protos_and_services(f"{file}.proto")
        self.channel = grpc.secure_channel(address, tls, OPTIONS) if tls else grpc.insecure_channel(address, OPTIONS)
        self.stub, self.common = getattr(stubs, f"{service}Stub")(self.channel), common
        self.methods = messages.DESCRIPTOR.services_by_name[service].methods_by_name

    def request(self, method: str, **fields: Any) -> Any:
        kind = self.methods[method].input_type
        return getattr(grpc.protos(kind.file.name), kind.name)(**self.common | fields)

    def call(self, method: str, stream: Any = None, **fields: Any) -> Any:
        sent = (self.request(method, **one) for one in stream) if stream else self.request(method, **fields)
        return getattr(self.stub, method)(sent, timeout=120)

    def __getattr__(self, method: str) -> Any:
        return functools.partial(self.call, method)


class Cluster(Nodes):
    def address(self, space: str, number: int = 1) -> str:
        return f"127.0.0.1:{self.port(number) + OFFSETS[space]}"

    def addresses(self, space: str) -> list[str]:
        return [self.address(space, number) for number in self.numbers]

    def serve(self, binary: str, *numbers: int) -> None:
        """Starts these nodes, or all, with gRPC."""
        for number in numbers or self.numbers:
            settings = [f"QUORATE_GRPC_{space.upper()}={self.address(space, number)}" for space in OFFSETS]
            self.start("env", *settings, binary, only=number)
        self.wait_ready()

    def join(self, binary: str, number: int) -> None:
        """Adds a node without gRPC."""
        words = [binary, "serve", f"--data={self.directory}/{number}", f"--join={self.endpoints()}", *self.flags]
        words += [f"--{flag}=127.0.0.1:{self.port(number) + 100 * at}" for at, flag in enumerate(["listen", "peer", "http"])]
        with open(self.directory / f"{number}.log", "a") as log:
            self.processes[number] = subprocess.Popen(words, stdout=log, stderr=log)
        self.wait_ready()

    def stop(self, number: int) -> None:
        process = self.processes.pop(number)
        process.kill()
        process.wait()

    def attempt(self, *words: Any) -> bool:
        """Whether a QUORATE command succeeds."""
        try:
            return redis.Redis("127.0.0.1", self.port(min(self.processes))).execute_command("QUORATE", *words) is not None
        except redis.RedisError as error:
            print(words, error, file=sys.stderr)
            return False

    def scheduler(self, space: str, number: int = 0, name: str = "pdpb.PD") -> Service:
        service = Service(name, self.address(space, number or min(self.processes)))

        def members() -> Any:
            try:
                return service.GetMembers()
            except grpc.RpcError:
                return None

        service.common = {"header": {"cluster_id": until("the scheduler answers", members).header.cluster_id}}
        return service

    def split(self, space: str, keys: list[bytes]) -> None:
        """Splits the key space at these keys, and waits until all nodes know them."""
        scheduler = self.scheduler(space)
        count = len(until("the key space is made", lambda: scheduler.ScanRegions().region_metas)) + len(keys)
        for key in keys:
            until("a split", functools.partial(self.attempt, "SPLIT", space, key))
        schedulers = [self.scheduler(space, number) for number in self.processes]
        until("all know the regions", lambda: all(len(one.ScanRegions().region_metas) >= count for one in schedulers))
