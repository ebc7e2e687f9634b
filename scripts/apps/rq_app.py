"""The producer for RQ. Its workers need only the job's function."""
import functools

from redis import Redis
from rq import Queue

from common import produce


@functools.cache
def queue(url):
    return Queue(connection=Redis.from_url(url, socket_timeout=10))


produce(lambda url, job: queue(url).enqueue("common.record", job, job_id=str(job)))
