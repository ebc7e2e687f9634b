"""The job queues: how they are run, and what became of each job."""
import collections, json, sys, time

import redis

from apps.children import App, Producer, url

PYTHON = sys.executable
# Between a pop and the record of its run, on a busy machine.
SLACK_S = 0.5
# So many jobs can be under way at once, and overtake each other.
NEIGHBOURS = 15


class Queue(App):
    producer = None
    # How many jobs one worker can have taken that the store knows nothing of. None if a lost connection is no excuse for a job that is gone.
    in_hand = None
    may_repeat = True

    def __init__(self, *args):
        super().__init__(*args)
        self.sent, self.acknowledged, self.refusals, self.at = [], set(), collections.Counter(), 0
        self.child = self.adopt(Producer(self.producer, self.directory / f"{self.name}-producer.log", self.environment))

    def enqueue(self):
        """Jobs are numbered in the order of the queue. One that fails is not sent again; the next goes to the next node."""
        job = len(self.sent)
        self.sent.append(time.time())
        said = self.child.enqueue(self.ports[self.at % len(self.ports)], job)
        if said == "ok":
            self.acknowledged.add(job)
        else:
            self.refusals[said[:120]] += 1
            self.at += 1
            time.sleep(0.1)

    nudge = enqueue

    def produce(self, count, per_second, ends):
        """In bursts that begin at whole seconds. So do the kills, which then meet pops under way."""
        goal = len(self.acknowledged) + count
        while len(self.acknowledged) < goal and not ends.wait(1 - time.time() % 1):
            burst, deadline = min(goal, len(self.acknowledged) + per_second), time.time() + 60
            # Producers, too, are to be on all nodes.
            self.at += 1
            while len(self.acknowledged) < burst and not ends.is_set():
                self.enqueue()
                if time.time() > deadline:
                    sys.exit(f"{per_second} jobs were not taken in a minute: {self.refusals.most_common(3)}")

    def client(self):
        return redis.Redis.from_url(url(self.ports[0]), decode_responses=True, socket_timeout=20)

    def runs(self):
        runs = collections.defaultdict(list)
        for line in self.record.lines():
            runs[int(line.words[0])].append(line)
        return runs

    def waiting(self, client):
        """The jobs that are in the queue, or that the library is about to put back."""
        raise NotImplementedError

    def held(self, client):
        """Where the library keeps the jobs that it has taken and not finished."""
        return {}

    def is_drained(self):
        runs = self.runs()
        if self.acknowledged <= runs.keys():
            return True
        with self.client() as client:
            return not set(self.waiting(client)) - runs.keys() and time.time() > self.record.lines()[-1].at + 3

    def cut_off(self, job, runs, kills, room):
        """A kill at which the job was at the head of the queue, and a worker that lost its connection then and has room for it."""
        before = [runs[other][0].at for other in range(job - NEIGHBOURS, job) if other in runs]
        behind = [runs[other][0].at for other in range(job + 1, job + 1 + NEIGHBOURS) if other in runs]
        begin, end = max(min(before, default=0), self.sent[job]), max(behind, default=self.stopped)
        for number, kill in enumerate(kills, 1):
            if begin - SLACK_S <= kill.at <= end + SLACK_S:
                for worker, connections in kill.cut[self.name].items():
                    if room[number, worker] < self.in_hand:
                        room[number, worker] += 1
                        return (f"it was at the head of the queue at kill {number}, {kill.at - self.sent[job]:.3f} s after it was sent; that cut "
                                f"{connections} connections of worker {worker} (job {room[number, worker]} of the {self.in_hand} it can have in hand)")

    def judge(self, kills):
        runs, room, notes = self.runs(), collections.Counter(), []
        missing, twice = sorted(self.acknowledged - runs.keys()), sorted(job for job in runs if len(runs[job]) > 1)
        with self.client() as client:
            waiting, held = set(self.waiting(client)), self.held(client)
        for job in missing:
            if job in waiting:
                self.failures.append(f"job {job} still waits, and no worker takes it")
            elif job in held:
                notes.append(f"job {job} has not run and is not lost: it is in {held[job]}")
            elif self.in_hand and (why := self.cut_off(job, runs, kills, room)):
                notes.append(f"job {job} is missing: {why}")
            else:
                self.failures.append(f"job {job} is lost, and no cut connection explains it")
        for job in twice:
            where = ", ".join(f"by worker {line.worker} after {line.at - self.sent[job]:.2f} s" for line in runs[job])
            (notes if self.may_repeat else self.failures).append(f"job {job} ran {where}")
        notes += [f"{count} not acknowledged: {why}" for why, count in self.refusals.most_common(3)]
        return f"{len(self.acknowledged)} acknowledged, {len(self.acknowledged) - len(missing)} run, {len(missing)} missing, {len(twice)} run twice", notes


class Sidekiq(Queue):
    name, in_hand = "sidekiq", 5
    worker, producer = ["sidekiq", "-r", "./sidekiq_app.rb", "-c", str(in_hand)], ["ruby", "sidekiq_app.rb"]

    def waiting(self, client):
        return [json.loads(job)["args"][0] for job in client.lrange("queue:default", 0, -1)]


class Celery(Queue):
    # It pops one job at a time, and then writes it into `unacked`.
    name, in_hand = "celery", 1
    worker = [PYTHON, "-m", "celery", "-A", "celery_app", "worker", "-c", "2", "-n", "worker{number}@localhost", "--without-mingle"]
    producer = [PYTHON, "celery_app.py"]

    def has_quit(self, worker):
        # Celery 5.7 may hang while it quits for this fault of its own, with Redis too: it waits for a child whose pipe it no longer reads.
        return worker.has_ended() or worker.has_said(b"Unrecoverable error: AttributeError")

    def waiting(self, client):
        return [int(json.loads(message)["headers"]["id"]) for message in client.lrange("celery", 0, -1)]

    def held(self, client):
        where = "Celery's hash `unacked`, until the visibility timeout"
        return {int(json.loads(entry)[0]["headers"]["id"]): where for entry in client.hvals("unacked")}


class Rq(Queue):
    name = "rq"
    worker, producer = [PYTHON, "-m", "rq.cli", "worker", "--url", "{url}", "--quiet"], [PYTHON, "rq_app.py"]

    def waiting(self, client):
        return map(int, client.lrange("rq:queue:default", 0, -1))

    def held(self, client):
        places = {"rq:queue:default:intermediate": client.lrange, "rq:wip:default": client.zrange, "rq:failed:default": client.zrange}
        return {int(entry.split(":")[0]): f"RQ's `{key}`" for key, read in places.items() for entry in read(key, 0, -1)}


class BullMq(Queue):
    name = "bullmq"
    worker, producer = ["node", "bullmq_app.js", "work"], ["node", "bullmq_app.js", "produce"]

    def waiting(self, client):
        # Active jobs whose lock has run out are put back within seconds.
        return [int(job.removeprefix("job-")) for state in ("wait", "active") for job in client.lrange(f"bull:jobs:{state}", 0, -1)]


class Once(Queue):
    name, may_repeat = "once", False
    worker, producer = [PYTHON, "once_app.py", "work"], [PYTHON, "once_app.py", "produce"]

    def waiting(self, client):
        return map(int, client.lrange("once:jobs", 0, -1))


class Ledger:
    """Plain writes beside the applications. A job's push that was lost at a kill could pass for a pop that was cut off; these cannot."""

    def __init__(self, ports):
        self.clients = [redis.Redis.from_url(url(port), socket_timeout=20, retry=None) for port in ports]
        self.acknowledged = set()

    def write(self, ends):
        number = at = 0
        while not ends.wait(0.005):
            number += 1
            try:
                self.clients[at % len(self.clients)].rpush("ledger", number)
                self.acknowledged.add(number)
            except redis.RedisError:
                at += 1

    def lost(self):
        return self.acknowledged - set(map(int, self.clients[0].lrange("ledger", 0, -1)))
