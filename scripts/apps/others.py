"""The applications that are no queues. Their workers go on by themselves until they are stopped."""
import collections, itertools, sys

from apps.children import App


class Lock(App):
    name, worker = "lock", [sys.executable, "lock_app.py"]

    def judge(self, kills):
        holds = sorted((line.words[0], float(line.words[1]), float(line.words[2]), line.worker) for line in self.record.lines())
        for name, of_one in itertools.groupby(holds, lambda hold: hold[0]):
            held_until, holder = 0, None
            for _, begin, end, worker in of_one:
                if begin < min(held_until, end):
                    self.failures.append(f"worker {worker} got {name} {held_until - begin:.3f} s before worker {holder} had done")
                held_until, holder = max((held_until, holder or 0), (end, worker))
        across = sum(any(begin < kill.at < end for kill in kills) for _, begin, end, _ in holds)
        return f"{len(holds)} times held, {across} of them across a kill, {len(self.failures)} times held twice", []


class Limiter(App):
    name, worker = "limiter", ["node", "limiter_app.js"]
    POINTS = 20

    def __init__(self, *args):
        super().__init__(*args)
        self.environment["POINTS"] = str(self.POINTS)

    def judge(self, kills):
        lines = self.record.lines()
        allowed = collections.Counter(line.words[1] for line in lines if line.words[0] == "allowed")
        over = [f"{key} was allowed {count} times, with a limit of {self.POINTS}" for key, count in allowed.items() if count > self.POINTS]
        self.failures += over
        if self.POINTS not in allowed.values():
            self.failures.append("no key was allowed exactly its limit")
        return f"{allowed.total()} allowed, {len(lines) - allowed.total()} refused, {len(over)} of {len(allowed)} keys over their limit", []


class SocketIo(App):
    """A broadcast has to arrive once and in order, unless the sender or the receiver was without its node about then."""
    name, worker = "socketio", ["node", "socketio_app.js"]
    # For messages that are under way when a connection breaks, and for subscriptions to become known again.
    MARGIN_S = 1

    def is_sign_of_life(self, line):
        # The adapter finds the other servers by PUBSUB NUMSUB.
        return line.words == ["sockets", str(len(self.ports))]

    def judge(self, kills):
        lines, gaps = self.record.lines(), collections.defaultdict(list)
        for kill in kills:
            for number, port in enumerate(self.ports, 1):
                if port == kill.port:
                    back = next((line.at for line in lines if line.worker == number and line.words == ["up"] and line.at > kill.at), self.stopped)
                    gaps[number].append((kill.at - self.MARGIN_S, back + self.MARGIN_S))
        begin = max(min(line.at for line in lines if line.worker == number and self.is_sign_of_life(line)) for number in range(1, len(self.ports) + 1))
        sent = [(line.worker, int(line.words[1]), line.at) for line in lines if line.words[0] == "sent" and begin < line.at < self.stopped - 2]
        arrivals = collections.defaultdict(list)
        for position, line in enumerate(lines):
            if line.words[0] == "got":
                arrivals[int(line.words[1]), int(line.words[2]), line.worker].append(position)
        answers = {(line.worker, int(line.words[1])): (line.at, " ".join(line.words[2:])) for line in lines if line.words[0] == "answered"}
        due, excused, latest = 0, collections.Counter(), {}
        for (sender, message, at), receiver in itertools.product(sent, range(1, len(self.ports) + 1)):
            if sender == receiver:
                continue
            positions = arrivals[sender, message, receiver]
            # PUBLISH takes effect at some time before its answer, and may wait for an election.
            answered, answer = answers.get((sender, message), (at, "no answer"))
            if any(since <= answered and at <= to for since, to in gaps[sender] + gaps[receiver]):
                excused[min(len(positions), 2)] += 1
                continue
            due += 1
            if len(positions) != 1:
                events = [(kill.at, f"kill of {self.ports.index(kill.port) + 1}") for kill in kills if kill.port in self.ports]
                events += [(line.at, f"{line.worker} connected") for line in lines if line.words == ["up"]]
                events += [(line.at, f"subscriber {line.worker} closed") for line in lines if line.words == ["closed"]]
                events.append((answered, f"PUBLISH got {answer}"))
                around = ", ".join(f"{what} at {when - at:+.1f} s" for when, what in sorted(events) if abs(when - at) < 6)
                self.failures.append(f"message {message} of server {sender} came {len(positions)} times to server {receiver}; {around}")
            elif positions[0] < latest.get((sender, receiver), 0):
                self.failures.append(f"message {message} of server {sender} came to server {receiver} before an earlier one")
            else:
                latest[sender, receiver] = positions[0]
        if not due:
            self.failures.append("no message was sent between two servers that were connected")
        return (f"{due} messages between connected servers, {len(self.failures)} wrong; "
                f"{excused.total()} around a lost connection, {excused[0]} missing, {excused[2]} twice"), []
