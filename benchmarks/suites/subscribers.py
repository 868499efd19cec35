"""Clients that have subscribed to one channel: those that only count messages, in a process of their own, and those that
measure how long a message takes."""

import multiprocessing
import select
import socket
import time

from harness.servers import HOST, BenchError, exchange, request

CHANNEL = "news"
SUBSCRIBED = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
MESSAGE = b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$3\r\nxxx\r\n"
LIMIT_SECONDS = 120
BATCH = 100  # Number of connections to open at the same time. A server accepts no more than some hundred.
TIME_DIGITS = 20  # The time in nanoseconds, the content of a timed message.
TIMED = len(MESSAGE) - len(b"$3\r\nxxx") + len(b"$20\r\n") + TIME_DIGITS  # Length of such a message.


def connect(port, count, words, expected):
    """Opens `count` connections, sends a request on each, and checks the reply."""
    socks = []
    while len(socks) < count:
        more = [socket.create_connection((HOST, port), timeout=LIMIT_SECONDS) for _ in range(min(BATCH, count - len(socks)))]
        for sock in more:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.sendall(request(*words))
        for sock in more:
            exchange(sock, b"", expected)
        socks += more
    return socks


def listen(socks):
    """Returns a function that waits for data, and yields it for each connection that has any."""
    poll, by_number = select.epoll(), {sock.fileno(): sock for sock in socks}
    for number in by_number:
        poll.register(number, select.EPOLLIN)

    def read(seconds):
        for number, _ in poll.poll(seconds):
            data = by_number[number].recv(1 << 16)
            if not data:
                raise BenchError("a subscriber's connection was closed")
            yield data

    return read


def count_messages(port, count, received):
    """Runs in a process of its own, since the number of open files of a process is limited."""
    read = listen(connect(port, count, ("SUBSCRIBE", CHANNEL), SUBSCRIBED))
    received.value = 0
    while True:
        # All messages have the same length.
        received.value += sum(map(len, read(LIMIT_SECONDS)))


class Subscribers:
    """A process with connections that have subscribed."""

    def __init__(self, port, count):
        self.received = multiprocessing.Value("q", -1, lock=False)  # Bytes, or -1 before all have subscribed.
        self.process = multiprocessing.Process(target=count_messages, args=(port, count, self.received), daemon=True)
        self.process.start()
        self.count, self.expected = count, 0
        self.wait_for(0)

    def wait_for(self, messages):
        """Waits until this number of messages has arrived at each of them since the last call."""
        self.expected += messages * self.count
        end = time.monotonic() + LIMIT_SECONDS
        while self.received.value < self.expected * len(MESSAGE):
            if time.monotonic() > end or not self.process.is_alive():
                raise BenchError(f"{self.received.value // len(MESSAGE)} of {self.expected} messages came")
            time.sleep(0.001)

    def close(self):
        """Ends the process."""
        self.process.kill()
        self.process.join()


def time_messages(port, count, rate, messages):
    """Publishes at a fixed rate to `count` subscribers. Returns the milliseconds from each PUBLISH to each arrival,
    sorted."""
    socks = connect(port, count, ("SUBSCRIBE", CHANNEL), SUBSCRIBED)
    (publisher,) = connect(port, 1, ("PING",), b"+PONG\r\n")
    read, waits, sent = listen(socks), [], 0
    began = time.monotonic()
    while len(waits) < messages * count:
        pause = began + sent / rate - time.monotonic() if sent < messages else LIMIT_SECONDS
        if pause <= 0:
            # Nobody reads the replies, which are a few bytes each.
            publisher.sendall(request("PUBLISH", CHANNEL, f"{time.monotonic_ns():0{TIME_DIGITS}}"))
            sent += 1
            continue
        arrived = len(waits)
        for data in read(pause):
            now = time.monotonic_ns()
            for end in range(TIMED, len(data) + 1, TIMED):
                waits.append((now - int(data[end - 2 - TIME_DIGITS : end - 2])) / 1e6)
        if len(waits) == arrived and sent == messages:
            raise BenchError(f"{arrived} of {messages * count} messages came")
    for sock in (*socks, publisher):
        sock.close()
    return sorted(waits)
