#!/usr/bin/env python3
"""Sends Redis commands to several peers for a fixed time, and prints requests per second, median latency in ms, and errors.

Unlike redis-benchmark, it spreads its connections over the peers, can send a MULTI block, goes on after an error reply, and never
uses one key twice before it has used all.
"""

import argparse
import itertools
import selectors
import socket
import statistics
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

VALUE = "x" * 100
KEY_DIGITS = 8
TIMEOUT_SECONDS = 60


@dataclass
class Client:
    connection: socket.socket
    sent_at: float = 0.0
    received: bytes = b""


def encode(command: str) -> bytes:
    """Encodes a command as a format string with one integer for each `#`."""
    words = command.replace("VALUE", VALUE).replace("#", "#" * KEY_DIGITS).split()
    text = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
    return text.replace("#" * KEY_DIGITS, f"%0{KEY_DIGITS}d").encode()


def batches(script: str, pipeline: int, keys: int, once: bool, after: list[str]) -> Iterator[bytes]:
    template = b"".join(map(encode, script.split(";") * pipeline + after))
    count = script.count("#") * pipeline
    starts = range(0, keys, max(count, 1))
    for start in starts if once else itertools.cycle(starts):
        yield template % tuple(range(start, start + count))


def count_replies(data: bytes) -> int:
    """Counts complete replies without parsing them, which would take CPU time from the peers.

    Only VALUE and the two results of a block or of WAITAOF may span several lines.
    """
    return data.count(b"\n") - data.count(b"$%d\r\n" % len(VALUE)) - 2 * data.count(b"*2\r\n")


def run(clients: list[Client], requests: Iterator[bytes], replies: int, seconds: float) -> tuple[list[float], int]:
    """Keeps one batch in flight per client. Returns the latency of each batch in seconds, and the number of error replies."""
    latencies: list[float] = []
    errors = 0
    deadline = time.perf_counter() + seconds
    selector = selectors.DefaultSelector()

    def send(client: Client) -> None:
        client.sent_at, client.received = time.perf_counter(), b""
        if client.sent_at < deadline and (batch := next(requests, None)):
            client.connection.sendall(batch)
        else:
            selector.unregister(client.connection)

    for client in clients:
        selector.register(client.connection, selectors.EVENT_READ, client)
        send(client)
    while selector.get_map():
        for event, _ in selector.select(TIMEOUT_SECONDS) or sys.exit(f"no reply in {TIMEOUT_SECONDS} s"):
            client = event.data
            client.received += client.connection.recv(1 << 16) or sys.exit("a peer closed the connection")
            if count_replies(client.received) == replies:
                latencies.append(time.perf_counter() - client.sent_at)
                errors += client.received.startswith(b"-") + client.received.count(b"\n-")
                send(client)
    return latencies, errors


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("script", help="commands separated by semicolons; # is a key's number, and VALUE is 100 bytes")
    parser.add_argument("--ports", type=int, nargs="+", required=True, help="RESP ports on 127.0.0.1")
    parser.add_argument("--clients", type=int, default=50)
    parser.add_argument("--pipeline", type=int, default=16)
    parser.add_argument("--keys", type=int, default=50_000)
    parser.add_argument("--seconds", type=float, default=float("inf"))
    parser.add_argument("--once", action="store_true", help="stop after the last key")
    parser.add_argument("--after", action="append", default=[], help="a command that ends each pipeline, and is not counted")
    options = parser.parse_args()

    ports = itertools.islice(itertools.cycle(options.ports), options.clients)
    clients = [Client(socket.create_connection(("127.0.0.1", port))) for port in ports]
    for client in clients:
        client.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    requests = batches(options.script, options.pipeline, options.keys, options.once, options.after)
    started = time.perf_counter()
    replies = len(options.script.split(";")) * options.pipeline + len(options.after)
    latencies, errors = run(clients, requests, replies, options.seconds)
    rate = (len(latencies) * options.pipeline - errors) / (time.perf_counter() - started)
    print(f"{rate:.0f} {statistics.median(latencies) * 1000:.4f} {errors}")


if __name__ == "__main__":
    main()
