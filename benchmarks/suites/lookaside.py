"""Simulates look-aside clients that keep running through all faults of a cluster: they GET random keys and SET those they missed.

usage: python -m suites.lookaside KEYS VALUE_BYTES PORT ...

The clients are spread over the coordinators at these ports. A client that loses its connection continues at the next coordinator.
At the end of standard input, the results are printed as JSON."""

import json
import random
import re
import selectors
import socket
import sys
import time
from collections import Counter, defaultdict

from harness.servers import HOST, NUMBER, template

CLIENTS = 24
GETS = 9  # GETs that are sent together, followed by a SET of a random key and SETs of the keys missed before.
BIN_MS = 200
PATIENCE = 5  # Timeout for a reply, in seconds.
TRIES = 200  # Attempts to reach a coordinator, 10 ms apart.
KIND_CHARS = 80  # Length of an error's text that identifies its kind.
WHAT = ("answered", "gets", "hits", "errors", "longest_us")


class Client:
    """A connection with requests in flight."""

    def __init__(self, number, keys, value_bytes, ports):
        self.at, self.keys, self.ports = number, keys, ports
        self.get = template("GET", f"key:{NUMBER}") * GETS
        self.set = template("SET", f"key:{NUMBER}", "x" * value_bytes)
        self.missed = []
        self.connect()

    def connect(self):
        """Connects to the next coordinator that is available, and sends requests."""
        for tries in range(TRIES):
            self.at += 1
            try:
                self.socket = socket.create_connection((HOST, self.ports[self.at % len(self.ports)]), timeout=PATIENCE)
                self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return self.ask()
            except OSError:
                # Waiting here delays the other clients.
                if tries >= len(self.ports):
                    time.sleep(0.01)
        raise ConnectionRefusedError("no coordinator can be reached")

    def ask(self):
        """Sends the next requests."""
        self.asked = [int(random.random() * self.keys) for _ in range(GETS)]
        stored = [*self.missed, int(random.random() * self.keys)]
        self.count, self.got, self.began = GETS + len(stored), b"", time.monotonic()
        self.socket.sendall(self.get % tuple(self.asked) + self.set * len(stored) % tuple(stored))

    def take(self):
        """Reads data. Returns the first lines of all replies after the last one has arrived."""
        chunk = self.socket.recv(1 << 16)
        if not chunk:
            raise ConnectionResetError("connection closed")
        self.got += chunk
        # A value is on its own line. The last reply, to a SET, has none.
        heads = [line for line in self.got.split(b"\r\n")[:-1] if line[:1] != b"x"]
        if len(heads) < self.count:
            return None
        self.missed = [key for key, head in zip(self.asked, heads) if head == b"$-1"]
        return heads


class Clients:
    """All clients, and what they have observed."""

    def __init__(self, *shape):
        self.start, self.start_ms = time.monotonic(), round(time.time() * 1000)
        self.bins, self.kinds = defaultdict(Counter), defaultdict(Counter)
        self.selector = selectors.DefaultSelector()
        self.clients = [Client(number, *shape) for number in range(CLIENTS)]
        for client in self.clients:
            self.selector.register(client.socket, selectors.EVENT_READ, client)

    def now(self):
        """Returns the index of the current bin."""
        return int((time.monotonic() - self.start) * 1000 / BIN_MS)

    def note(self, client, errors, **counts):
        """Counts the results of a client's requests."""
        seen = self.bins[at := self.now()]
        seen.update(counts, errors=len(errors))
        seen["longest_us"] = max(seen["longest_us"], round((time.monotonic() - client.began) * 1e6))
        # Errors that differ only in slots, ports and other numbers are of the same kind.
        self.kinds[at].update(re.sub(r"\d[\d.:]*", "N", error)[:KIND_CHARS] for error in errors)

    def serve(self, client):
        """Reads the replies of a client, and sends its next requests."""
        try:
            if heads := client.take():
                errors = [head[1:].decode(errors="replace") for head in heads if head[:1] == b"-"]
                hits = sum(head[:1] == b"$" for head in heads) - len(client.missed)
                self.note(client, errors, answered=len(heads) - len(errors), gets=hits + len(client.missed), hits=hits)
                client.ask()
        except OSError as error:
            self.reconnect(client, str(error))

    def reconnect(self, client, why):
        """Reconnects a client. Counts one error, for the lost connection."""
        self.note(client, [why])
        self.selector.unregister(client.socket)
        client.socket.close()
        client.connect()
        self.selector.register(client.socket, selectors.EVENT_READ, client)

    def run(self):
        """Runs until the input ends."""
        self.selector.register(sys.stdin, selectors.EVENT_READ)
        looked = 0
        while True:
            for key, _ in self.selector.select(BIN_MS / 1000):
                if key.data is None:
                    return
                self.serve(key.data)
            if looked < self.now():
                looked = self.now()
                for client in self.clients:
                    if time.monotonic() - client.began > PATIENCE:
                        self.reconnect(client, "no reply")


def main():
    """Runs, and prints the results."""
    keys, value_bytes, *ports = map(int, sys.argv[1:])
    clients = Clients(keys, value_bytes, ports)
    clients.run()
    # Omit the last bin, which is incomplete.
    bins = [{what: clients.bins[at][what] for what in WHAT} | {"kinds": clients.kinds[at]} for at in range(clients.now())]
    print(json.dumps({"start_ms": clients.start_ms, "bin_ms": BIN_MS, "bins": bins}))


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    main()
