"""For the applications in Python. children.py says what workers and producers do."""
import os, sys, time


def record(*words):
    with open(os.environ["RECORD"], "a") as file:
        file.write(" ".join(map(str, (time.time(), os.environ["WORKER"], *words))) + "\n")


def produce(enqueue):
    for url, job in map(str.split, sys.stdin):
        try:
            enqueue(url, int(job))
            said = "ok"
        except Exception as error:
            said = " ".join(f"{type(error).__name__}: {error}".split())
        os.write(1, f"{said}\n".encode())
