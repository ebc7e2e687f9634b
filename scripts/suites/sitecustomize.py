"""Python loads this into every process of a library's tests.

The tests take localhost:6379 for their own and flush it, and some try other addresses. That one is led to the server under test, whose port is
SUITE_PORT. What the process itself listens on stays open to it. All else is refused without being tried.
"""
import errno, os, socket

PORT, LOCAL = int(os.environ["SUITE_PORT"]), ("localhost", "127.0.0.1")
plain_bind, plain_connect, plain_lookup = socket.socket.bind, socket.socket.connect, socket.getaddrinfo
own = set()


def bind(self, address):
    if self.family == socket.AF_INET:
        address = ("127.0.0.1", address[1])
    plain_bind(self, address)
    own.add(self.getsockname())


def connect(self, address):
    if self.family == socket.AF_INET and address[0] in LOCAL:
        address = ("127.0.0.1", PORT if int(address[1]) == 6379 else int(address[1]))
    if address != ("127.0.0.1", PORT) and address not in own:
        raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
    plain_connect(self, address)


def connect_ex(self, address):
    try:
        connect(self, address)
        return 0
    except OSError as error:
        return error.errno


def lookup(host, *args, **named):
    if host is not None and host not in LOCAL:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return plain_lookup("127.0.0.1", *args, **named)


socket.socket.bind, socket.socket.connect, socket.socket.connect_ex, socket.getaddrinfo = bind, connect, connect_ex, lookup
