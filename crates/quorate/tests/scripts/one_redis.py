"""Libraries whose transactions and scripts use keys of any slots: `one_redis.py URL`. It passes against Redis, too.

Celery, RQ, BullMQ and Sidekiq are in `scripts/queues`.
"""

import asyncio
import sys

import arq
import django
import limits
from channels_redis.core import RedisChannelLayer
from django.conf import settings
from django.db import connection, models

URL = sys.argv[1]


async def double(_context, number):
    return 2 * number


async def check_arq():
    pool = await arq.create_pool(arq.connections.RedisSettings.from_dsn(URL))
    jobs = [await pool.enqueue_job("double", number, _job_id=str(number)) for number in range(5)]
    assert await pool.enqueue_job("double", 9, _job_id="0") is None
    worker = arq.Worker([double], redis_pool=pool, burst=True, poll_delay=0.05)
    await worker.main()
    assert [await job.result() for job in jobs] == [0, 2, 4, 6, 8]


async def check_channels():
    layer = RedisChannelLayer(hosts=[URL])
    for name in ("ada", "bob"):
        await layer.group_add("chat", name)
    await layer.send("ada", {"type": "alone"})
    await layer.group_send("chat", {"type": "all"})
    assert [(await layer.receive(name))["type"] for name in ("ada", "ada", "bob")] == ["alone", "all", "all"]
    await layer.send("bob", {"type": "flushed"})
    await layer.flush()
    await layer.send("bob", {"type": "kept"})
    assert await layer.receive("bob") == {"type": "kept"}


def check_limits():
    storage, twice = limits.storage.storage_from_string(URL), limits.parse("2/year")
    for strategy in limits.strategies.STRATEGIES.values():
        limiter = strategy(storage)
        assert [limiter.hit(twice, user) for user in "aaab"] == [True, True, False, True]
        assert storage.reset() == 2


def check_cacheops():
    settings.configure(
        INSTALLED_APPS=["cacheops"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        CACHEOPS_REDIS=URL,
        CACHEOPS={"shop.*": {"ops": "all", "timeout": 600}},
    )
    django.setup()

    class Item(models.Model):
        price = models.IntegerField()

        class Meta:
            app_label = "shop"

    with connection.schema_editor() as editor:
        editor.create_model(Item)
    Item.objects.create(price=1)
    assert Item.objects.filter(price=1).count() == 1
    connection.cursor().execute("INSERT INTO shop_item (price) VALUES (1)")
    assert Item.objects.filter(price=1).count() == 1, "from the cache"
    Item.objects.create(price=1)
    assert Item.objects.filter(price=1).count() == 3, "invalidated"


asyncio.run(check_arq())
asyncio.run(check_channels())
check_limits()
check_cacheops()
