"""A queue of bare commands under ONCE. On Redis, which lacks that, the same commands are repeated without it.

usage: once_app.py work|produce
"""
import itertools, os, sys, time

import redis

from common import produce, record

URLS = os.environ["URLS"].split()


class Session:
    def __init__(self):
        self.clients = {url: redis.Redis.from_url(url, socket_timeout=10, retry=None, decode_responses=True) for url in URLS}
        self.id, self.seq = os.environ["ONCE"] and self.insist(URLS[0], "ONCE", "OPEN"), 0

    def insist(self, url, *words):
        """Asks one node after the other until one knows the outcome."""
        for url in itertools.islice(itertools.cycle(URLS), URLS.index(url), None):
            try:
                return self.clients[url].execute_command(*words)
            except (redis.ConnectionError, redis.TimeoutError, redis.exceptions.ClusterDownError) as error:
                print(words, error, file=sys.stderr)
            except redis.ResponseError as error:
                if not str(error).startswith(("UNKNOWN ", "NOTAPPLIED ")) or "forgotten" in str(error):
                    raise
                print(words, error, file=sys.stderr)
            time.sleep(0.05)

    def write(self, url, *words):
        self.seq += 1
        return self.insist(url, *(("ONCE", self.id, self.seq, "ACK", self.seq) if self.id else ()), *words)


def work(url):
    while True:
        if popped := session.write(url, "BLPOP", "once:jobs", 1):
            record(popped[1])
        if job := session.write(url, "BLMOVE", "once:jobs", "once:taken", "LEFT", "RIGHT", 1):
            record(job)
            session.write(url, "LREM", "once:taken", 1, job)


session = Session()
if sys.argv[1] == "work":
    work(os.environ["URL"])
else:
    produce(lambda url, job: session.write(url, "RPUSH", "once:jobs", job))
