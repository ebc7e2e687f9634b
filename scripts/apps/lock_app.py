"""Takes redis-py's locks again and again, and records from when to when it was right to think that it held them."""
import os, random, sys, threading, time

import redis

from common import record

client = redis.Redis.from_url(os.environ["URL"], socket_timeout=10)


def contend(name, hold_s, lease_s):
    while True:
        time.sleep(random.uniform(0.01, 0.06))
        lock, asked = client.lock(name, timeout=lease_s), time.time()
        try:
            if lock.acquire(blocking=False):
                got = time.time()
                time.sleep(hold_s)
                # The lease began at some moment after it was asked for. The server counts in milliseconds.
                record(name, got, min(time.time(), asked + lease_s - 0.002))
                lock.extend(0.1)
                lock.release()
        except redis.RedisError as error:
            print(name, repr(error), file=sys.stderr)


# The long one is held while a leader dies and the next one begins to serve.
threading.Thread(target=contend, args=("lock:long", 3, 4), daemon=True).start()
contend("lock:short", 0.01, 2)
