"""PyPI's tikv-client, unmodified. usage: bank.py BINARY BASE_PORT ROUNDS

Ten writers move money between twenty accounts, and a reader adds them up. Each round splits a region, moves one, and kills a
leader's node and some writers. Every snapshot must have the same sum, and every acknowledged transfer its receipt.
"""

import asyncio
import contextlib
import os
import random
import subprocess
import sys

import tikv_client
from nodes import until

ACCOUNTS = [b"account%02d" % number for number in range(20)]
TOTAL = 100 * len(ACCOUNTS)


async def transfer(client, is_pessimistic):
    transaction, amount, receipt = await client.begin(is_pessimistic), random.randint(-9, 9), f"receipt{os.urandom(8).hex()}"
    try:
        for account, change in zip(sorted(random.sample(ACCOUNTS, 2)), (amount, -amount), strict=True):
            balance = await (transaction.get_for_update if is_pessimistic else transaction.get)(account)
            await transaction.put(account, b"%d" % (int(balance) + change))
        await transaction.put(receipt.encode(), b"1")
        await transaction.commit()
    except Exception as error:
        # After any other error of a commit, it may have happened.
        if "KeyError" in str(error) or "lock" in str(error):
            with contextlib.suppress(Exception):
                await transaction.rollback()
        raise
    return receipt


async def add_up(client):
    snapshot = client.snapshot(await client.current_timestamp(), False)
    pairs = await (snapshot.batch_get(ACCOUNTS) if random.getrandbits(1) else snapshot.scan(b"a", b"b", 99))
    return f"{len(pairs)}:{sum(int(balance) for _, balance in pairs)}"


async def work(role, addresses):
    """Prints a line for each success."""
    client, parent = None, os.getppid()
    while os.getppid() == parent:
        try:
            client = client or await tikv_client.asynchronous.TransactionClient.connect(addresses)
            print(await (add_up(client) if role == "reader" else transfer(client, role == "pessimistic")), flush=True)
        except Exception as error:  # noqa: BLE001 - the library has no other kind
            print(role, str(error)[:200], file=sys.stderr)
            client = client if "KeyError" in str(error) else None
        await asyncio.sleep(random.random() / 2)


async def work_together(role, count, *addresses):
    await asyncio.gather(*(work(role, list(addresses)) for _ in range(int(count))))


def eventually(call):
    """What it returns once it raises nothing."""

    def attempt():
        try:
            return [call()]
        except Exception as error:  # noqa: BLE001
            print(str(error)[:200], file=sys.stderr)

    return until(call.__name__, attempt)[0]


def raw_calls_work_across_regions(cluster):
    cluster.split("raw", [b"c"])

    def calls():
        raw = tikv_client.RawClient.connect(cluster.addresses("raw"))
        raw.batch_put({key: key.upper() for key in (b"a", b"b", b"c", b"d", b"e", b"f", b"g")})
        raw.put(b"a", b"other", cf="write")
        raw.delete_range(b"b", b"d")
        raw.batch_delete([b"f"])
        raw.delete(b"g")
        return raw.get(b"a", cf="write"), raw.get(b"b"), dict(raw.batch_get([b"a", b"c", b"e"])), raw.scan_keys(b"a", None, 9)

    found = eventually(calls)
    assert found == (b"other", None, {b"a": b"A", b"e": b"E"}, [b"a", b"d", b"e"]), found


def tx_71_the_sum_never_changes(cluster, binary, rounds, stack):
    counts, addresses = {"optimistic": 4, "doomed": 4, "pessimistic": 2, "reader": 1}, cluster.addresses("txn")

    def open_accounts():
        client = tikv_client.TransactionClient.connect(addresses)
        transaction = client.begin()
        for account in ACCOUNTS:
            transaction.put(account, b"100")
        transaction.commit()
        return client, client.current_timestamp()

    def start(role):
        with open(cluster.directory / role, "a") as out:
            process = stack.enter_context(
                subprocess.Popen([sys.executable, "-B", __file__, "work", role, str(counts[role]), *addresses], stdout=out)
            )
        stack.callback(process.kill)
        return process

    def printed(role):
        return (cluster.directory / role).read_text().split()

    def progress():
        before = {role: len(printed(role)) for role in counts}
        until("all make progress", lambda: all(len(printed(role)) >= count + 2 for role, count in before.items()))

    def holders(region):
        return {peer.store_id for peer in cluster.scheduler("txn").GetRegionByID(region_id=region).region.peers}

    def move(region):
        before = until("three replicas", lambda: len(found := holders(region)) == 3 and found)
        (target,), source = set(cluster.numbers) - before, min(before)
        until("a move", lambda: cluster.attempt("REPLICA", "MOVE", region, source, target) or source not in holders(region))
        until("its end", lambda: source not in holders(region))

    def page(start, limit):
        def scan():
            return opener.snapshot(opened, False).scan(start, b"b", limit)

        return eventually(scan)

    def region_ids():
        return {region.id for region in cluster.scheduler("txn").ScanRegions().region_metas}

    def leader():
        return random.choice(cluster.scheduler("txn").ScanRegions().leaders).store_id

    def everything():
        client = tikv_client.TransactionClient.connect(addresses)
        return dict(client.snapshot(client.current_timestamp(), False).scan(b"a", b"z", 10_000))

    cluster.split("txn", ACCOUNTS[2:16:2])
    opener, opened = eventually(open_accounts)
    workers = {role: start(role) for role in counts}
    for border in ACCOUNTS[1::2][:rounds]:
        progress()
        # A scan of the first snapshot goes on in a region that has been split off and moved since its last page.
        pairs = page(b"a", ACCOUNTS.index(border))
        regions = region_ids()
        cluster.split("txn", [border])
        move(min(region_ids() - regions))
        assert pairs + page(border, 99) == [(account, b"100") for account in ACCOUNTS]
        cluster.stop(victim := leader())
        workers["doomed"].kill()
        workers["doomed"] = start("doomed")
        progress()
        cluster.serve(binary, victim)
    stack.close()
    stored, receipts = eventually(everything), [line.encode() for role in counts if role != "reader" for line in printed(role)]
    assert set(printed("reader")) == {f"{len(ACCOUNTS)}:{TOTAL}"}, printed("reader")
    assert sum(int(stored[account]) for account in ACCOUNTS) == TOTAL and set(receipts) <= set(stored)
    print({role: len(printed(role)) for role in counts})


if sys.argv[1] == "work":
    asyncio.run(work_together(*sys.argv[2:]))
else:
    from regions import Cluster

    with (
        Cluster(int(sys.argv[2]), count=4, flags=["--shards", "1", "--schedule", "off"]) as nodes,
        contextlib.ExitStack() as workers,
    ):
        nodes.serve(sys.argv[1])
        raw_calls_work_across_regions(nodes)
        tx_71_the_sum_never_changes(nodes, sys.argv[1], int(sys.argv[3]), workers)
