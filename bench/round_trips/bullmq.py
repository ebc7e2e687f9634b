"""The round trips of one BullMQ job, from `add` until its worker has completed it."""

import asyncio
import json
import pathlib
import subprocess

import report

from round_trips.cluster import DelayedCluster

PROGRAM = pathlib.Path(__file__).with_name("bullmq_job.js")


def run_jobs(cluster: DelayedCluster, node: int, database: int, prefix: str) -> list[float]:
    """The seconds until a job is added, started and completed."""
    pause_ms = 25 * cluster.trip_s * 1000
    words = ["node", PROGRAM, cluster.port(node), database, prefix, pause_ms]
    return list(json.loads(subprocess.check_output(list(map(str, words)), timeout=300)))


async def measure(cluster: DelayedCluster) -> None:
    report.print_heading("a BullMQ job in", "added", "started", "completed")
    for name, database, prefix in [("database 0", 0, "bull"), ("database 0, with a hash tag", 0, "{bull}"), ("database 1", 1, "bull")]:
        by_node = [await asyncio.to_thread(run_jobs, cluster, node, database, prefix) for node in cluster.numbers]
        report.print_row(name, *map(cluster.best_and_worst, zip(*by_node, strict=True)))
