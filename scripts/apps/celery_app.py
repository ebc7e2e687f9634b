"""Celery's worker loads this as its application. Run by itself it is the producer."""
import functools, os

from celery import Celery

from common import produce, record


@functools.cache
def application(url):
    app = Celery(broker=url, backend=url, set_as_current=False)
    # Late acknowledgement is what Celery advises for jobs that must not be lost.
    app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1, broker_connection_retry_on_startup=True)
    return app


def enqueue(url, job):
    # Nobody waits for the result. Workers store and publish it all the same.
    app = application(url)
    with app.producer_or_acquire() as producer:
        app.amqp.send_task_message(producer, "record", app.amqp.create_task_message(str(job), "record", [job]), queue="celery", retry=False)


if __name__ == "__main__":
    produce(enqueue)
else:
    app = application(os.environ["URL"])

    @app.task(name="record")
    def run(job):
        record(job)
        return job
