"""A plugin of pytest. It appends each outcome to the file SUITE_OUTCOMES at once, so that a run which is cut off can be resumed."""
import json, os, re


def note(test, outcome, reason=""):
    with open(os.environ["SUITE_OUTCOMES"], "a") as file:
        file.write(json.dumps([test, outcome, reason]) + "\n")


def reason_of(report):
    crash = getattr(report.longrepr, "reprcrash", None)
    text = " ".join((crash.message if crash else str(report.longrepr).splitlines()[-1]).split())
    # Without ids and addresses, so that equal reasons can be counted together.
    return re.sub(r"[0-9a-f-]{32,}|0x[0-9a-f]+", "…", text)[:240]


def pytest_collection_finish(session):
    with open(os.environ["SUITE_OUTCOMES"]) as file:
        done = {test for test, outcome, _ in map(json.loads, file) if outcome != "not run"}
    session.items[:] = [item for item in session.items if item.nodeid not in done]
    for item in session.items:
        note(item.nodeid, "not run")


def pytest_runtest_logstart(nodeid):
    note(nodeid, "begun")


def pytest_collectreport(report):
    if report.failed:
        note(report.nodeid, "failed", reason_of(report))


def pytest_runtest_logreport(report):
    if report.failed:
        note(report.nodeid, "failed", reason_of(report))
    elif report.skipped or report.when == "call":
        note(report.nodeid, report.outcome)
