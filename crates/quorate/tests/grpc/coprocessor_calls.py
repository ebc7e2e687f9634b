"""TinyKV's Coprocessor call on real nodes. usage: coprocessor_calls.py BINARY BASE_PORT

What plans compute is tested in the coprocessor's crate. This is about what the call adds: ranges, regions, snapshots,
locks, permissions, large answers, and where a response reports each kind of error.
"""

import struct
import sys

import grpc
import redis
from nodes import until
from regions import Cluster, Service

BINARY, BASE = sys.argv[1], int(sys.argv[2])
QUERY, ANALYZE, NEWEST = 103, 104, 2**64 - 1
ROWS, LOADED = 3000, 20


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def message(*fields):
    """Encodes pairs of a field's number and its value, which is a number or bytes."""
    return b"".join(
        varint(tag << 3) + varint(value) if isinstance(value, int) else varint(tag << 3 | 2) + varint(len(value)) + value
        for tag, value in fields
    )


def read_varint(data, at):
    number = shift = 0
    while data[at] > 127:
        number, shift, at = number | (data[at] & 127) << shift, shift + 7, at + 1
    return number | data[at] << shift, at + 1


def fields(data, wanted):
    """The values of one field of an encoded message."""
    found, at = [], 0
    while at < len(data):
        key, at = read_varint(data, at)
        value, at = read_varint(data, at)
        if key & 7 == 2:
            value, at = data[at : at + value], at + value
        found += [value] * (key >> 3 == wanted)
    return found


def datums(response):
    """The integers and strings of all rows. None of the integers here is negative."""
    assert [field.name for field, _ in response.ListFields()] in ([], ["data"]) and not fields(response.data, 1), response
    found = []
    for chunk in fields(response.data, 3):
        data, at = fields(chunk, 3)[0], 0
        while at < len(data):
            kind, (zigzag, at) = data[at], read_varint(data, at + 1)
            length = zigzag // 2 if kind == 2 else 0
            found.append(data[at : at + length] if kind == 2 else zigzag // 2)
            at += length
    return found


def sortable(number):
    return struct.pack(">Q", number + 2**63)


def key(handle, table=1):
    return b"t" + sortable(table) + b"_r" + sortable(handle)


def rows(start, end, table=1):
    return {"start": key(start, table), "end": key(end, table)}


def row(text):
    """A row whose only column is a string."""
    return struct.pack("<BBHHII", 128, 1, 1, 0, 1, len(text)) + text


HANDLE, TEXT = message((1, 2), (2, 8), (21, 1)), message((1, 1), (2, 15))
FIRST_COLUMN = message((1, 201), (2, sortable(0)))
COUNT = message((1, 3), (5, message((2, message((1, 3001))))))


def scan(*columns, desc=False):
    return message((2, message(*[(2, column) for column in columns], (3, desc))))


def limit(count):
    return message((1, 5), (7, message((1, count))))


def where(signature, *arguments):
    condition = message((1, 10_000), (4, signature), *[(3, argument) for argument in arguments])
    return message((1, 2), (4, message((1, condition))))


def plan(*executors, output=(0,)):
    return message(*[(2, executor) for executor in executors], (4, 226), *[(5, offset) for offset in output])


def settled(method, service=None, **request):
    """Repeats a call that an election has kept from its shard, as every client does."""

    def attempt():
        try:
            response = (service or store).call(method, **request)
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.UNKNOWN:
                return None
            raise
        return None if len(response.region_error.ListFields()) == 1 else response

    return until(method, attempt)


def query(data, *ranges, **more):
    return settled("Coprocessor", **{"tp": QUERY, "data": data, "ranges": ranges, "start_ts": LOADED} | more)


def write(start, pairs, commits=True):
    mutations = [{"key": key, "value": value} for key, value in pairs.items()]
    prewrite = settled("KvPrewrite", start_version=start, primary_lock=min(pairs), lock_ttl=600_000, mutations=mutations)
    assert not prewrite.ListFields(), prewrite
    if commits:
        assert not settled("KvCommit", start_version=start, commit_version=start + 1, keys=list(pairs)).ListFields()


def metric(name):
    lines = (line.split() for line in cluster.page(1, "metrics").splitlines())
    return sum(float(words[1]) for words in lines if words[0] == f"quorate_coprocessor_{name}")


def ranges_are_read_in_order_in_both_directions():
    ranges = [rows(-5, 3), *[rows(at, at + 1) for at in range(10, 2400, 2)], rows(2400, 2990), rows(2998, 3002)]
    expected = [0, 1, 2, *range(10, 2400, 2), *range(2400, 2990), 2998, 2999]
    assert datums(query(plan(scan(HANDLE)), *ranges)) == expected
    assert datums(query(plan(scan(TEXT, desc=True)), *ranges)) == [b"%d" % handle for handle in reversed(expected)]
    assert datums(query(plan(scan(HANDLE, desc=True), limit(3)), *ranges)) == [2999, 2998, 2989]
    assert datums(query(plan(scan(HANDLE)))) == datums(query(plan(scan(HANDLE), COUNT), rows(9, 2))) == []


def a_query_sees_its_snapshot_and_a_limit_reads_no_more_than_it_needs():
    write(30, {key(ROWS): row(b"late")})
    counts = [datums(query(plan(scan(HANDLE), COUNT), rows(0, 9999), start_ts=ts)) for ts in (5, LOADED, NEWEST)]
    assert counts == [[], [ROWS], [ROWS + 1]]
    before = metric("rows_total")
    assert datums(query(plan(scan(HANDLE), limit(2)), rows(0, ROWS))) == [0, 1]
    assert metric("rows_total") - before == 2


def statistics_cover_all_pages():
    columns = message((1, 256), (2, 1000), (3, 10_000), (4, HANDLE), (4, TEXT), (5, 5), (6, 2048))
    answer = query(message((1, 1), (6, columns)), rows(0, ROWS), tp=ANALYZE, start_ts=NEWEST).data
    assert fields(fields(answer, 1)[0], 3) == fields(fields(answer, 2)[0], 1) == [ROWS]


def a_lock_ends_the_call_unless_it_is_beyond_a_satisfied_limit():
    write(40, {key(100): row(b"locked")}, commits=False)
    for ranges in ([rows(0, ROWS)], [rows(99, 100), rows(100, 101)]):
        response = query(plan(scan(TEXT)), *ranges, start_ts=50)
        assert (response.data, response.locked.key, response.locked.lock_version) == (b"", key(100), 40), response
    assert datums(query(plan(scan(HANDLE), where(3104, FIRST_COLUMN), limit(1)), rows(0, ROWS), start_ts=50)) == [0]
    assert datums(query(plan(scan(TEXT)), rows(100, 101))) == [b"100"]
    settled("KvBatchRollback", start_version=40, keys=[key(100)])


def bad_input_gets_an_error_in_the_response():
    write(10, {key(0, table=2): row(b"cut short")[:-1]})
    nested = FIRST_COLUMN
    for _ in range(2000):
        nested = message((1, 10_000), (4, 3104), (3, nested))
    refusals = {
        "invalid coprocessor request": query(b"\xff", rows(0, 1)),
        "request type 105": query(plan(scan(HANDLE)), rows(0, 1), tp=105),
        "function 4310": query(plan(scan(HANDLE), where(4310)), rows(0, 1)),
        "levels deep": query(plan(scan(HANDLE), where(3104, nested)), rows(0, 1)),
        "offsets do not match": query(plan(scan(TEXT)), rows(0, 1), rows(0, 1, table=2)),
        "at most 25000 key ranges": query(plan(scan(HANDLE)), *[{}] * 25_001),
    }
    for cause, response in refusals.items():
        assert cause in response.other_error and not response.data, (cause, response)
    # Rows that were found before the overflow are not sent.
    overflow = query(plan(scan(HANDLE), where(203, FIRST_COLUMN, message((1, 1), (2, sortable(2**63 - 2900))))), rows(0, ROWS))
    assert not overflow.other_error and not fields(overflow.data, 3) and fields(fields(overflow.data, 1)[0], 1) == [1690]
    causes = [metric(f'errors_total{{cause="{cause}"}}') for cause in ("sql", "request", "data", "limit")]
    assert causes == [1, 3, 1, 2], causes


def an_answer_may_exceed_32_mib():
    texts = [bytes([handle]) * 2**18 for handle in range(4)]
    write(10, {key(handle, table=3): row(text) for handle, text in enumerate(texts)})
    found = datums(query(plan(scan(TEXT), output=[0] * 40), rows(0, 99, table=3)))
    assert found == [text for text in texts for _ in range(40)]


def a_cancelled_call_stops_and_others_are_served_meanwhile():
    # The same rows again and again, each of them compared with a long list.
    slow = plan(scan(HANDLE), where(4001, message((1, 1), (2, sortable(-1))), *[FIRST_COLUMN] * 20_000))
    call = store.stub.Coprocessor.future(store.request("Coprocessor", tp=QUERY, data=slow, ranges=[rows(0, ROWS)] * 999, start_ts=LOADED))
    until("the plan's memory is charged", lambda: metric("memory_bytes"))
    assert datums(query(plan(scan(TEXT)), rows(7, 8))) == [b"7"]
    assert call.cancel()
    until("the memory is given back", lambda: not metric("memory_bytes"))


def each_region_answers_for_its_own_rows():
    def count(region):
        context = {"region_id": region.id, "region_epoch": region.region_epoch}
        return query(plan(scan(HANDLE), COUNT), rows(0, 995), rows(995, 1005), rows(1005, ROWS), context=context)

    scheduler = cluster.scheduler("txn", name="schedulerpb.Scheduler")
    whole = scheduler.GetRegion().region
    cluster.split("txn", [key(1000)])
    stale = count(whole)
    assert not stale.data and stale.region_error.HasField("epoch_not_match"), stale
    assert [datums(count(region)) for region in scheduler.ScanRegions().region_metas] == [[1000], [ROWS - 1000]]


def a_query_needs_the_rights_of_a_scan():
    def is_allowed(*ranges):
        try:
            return bool(datums(query(plan(scan(HANDLE)), *ranges)))
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.PERMISSION_DENIED, error
            return False

    admin = redis.Redis("127.0.0.1", cluster.port(1))
    for rules, allowed in [("resetkeys %R~t*", True), ("resetkeys ~other* %W~t*", False), ("allkeys -get", False)]:
        admin.execute_command("ACL", "SETUSER", "default", *rules.split())
        assert [is_allowed(rows(0, 1)), is_allowed(rows(0, 500))] == [allowed] * 2, rules


with Cluster(BASE, count=1, flags=["--shards", "1"]) as cluster:
    cluster.serve(BINARY)
    store = Service("tinykvpb.TinyKv", cluster.address("txn"))
    write(10, {key(handle): row(b"%d" % handle) for handle in range(ROWS)})
    for check in (
        ranges_are_read_in_order_in_both_directions,
        a_query_sees_its_snapshot_and_a_limit_reads_no_more_than_it_needs,
        statistics_cover_all_pages,
        a_lock_ends_the_call_unless_it_is_beyond_a_satisfied_limit,
        bad_input_gets_an_error_in_the_response,
        an_answer_may_exceed_32_mib,
        a_cancelled_call_stops_and_others_are_served_meanwhile,
        each_region_answers_for_its_own_rows,
        a_query_needs_the_rights_of_a_scan,
    ):
        print(check.__name__, flush=True)
        check()
