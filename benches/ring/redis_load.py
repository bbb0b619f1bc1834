"""An open loop of Redis commands, in a process of its own, and a minimal client."""

import json
import random
import select
import socket
import sys
import time
from collections.abc import Sequence
from typing import NamedTuple

COMMANDS = ("GET", "SET", "INCR", "SET NX")
VALUE = "v" * 100
# `select` takes no more. Further commands count as failed.
CONNECTIONS_MAX = 900


class Sample(NamedTuple):
    # When the command was due, by `time.monotonic`. Latency counts from then, so a stall is charged to every command it delays.
    due: float
    command: str
    latency_ms: float
    is_error: bool


def encode(words: Sequence[str]) -> bytes:
    return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


def connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


class Client:
    """Runs commands whose replies are one line or a bulk string. A reply keeps its type and length prefix."""

    def __init__(self, port: int) -> None:
        self.stream = connect(port).makefile("rwb")

    def read_reply(self) -> bytes:
        reply = self.stream.readline()
        if reply.startswith(b"$") and not reply.startswith(b"$-"):
            reply += self.stream.read(int(reply[1:]) + 2)
        return reply.removesuffix(b"\r\n")

    def pipeline(self, commands: Sequence[Sequence[str]]) -> list[bytes]:
        self.stream.write(b"".join(map(encode, commands)))
        self.stream.flush()
        replies = [self.read_reply() for _ in commands]
        if errors := [reply for reply in replies if not reply or reply.startswith(b"-")]:
            raise RuntimeError(f"{commands[0][0]} failed: {errors[0]!r}")
        return replies

    def call(self, *words: str) -> bytes:
        return self.pipeline([words])[0]


def words_of(command: str, number: int, keys: int) -> list[str]:
    key = f"key:{random.randrange(keys)}"
    return {
        "GET": ["GET", key],
        "SET": ["SET", key, VALUE],
        "INCR": ["INCR", f"count:{random.randrange(10_000)}"],
        "SET NX": ["SET", f"lock:{number}", "holder", "NX"],
    }[command]


def is_complete(reply: bytes) -> bool:
    has_value = reply.startswith(b"$") and not reply.startswith(b"$-")
    return reply.count(b"\r\n") >= (2 if has_value else 1)


def generate(rate: int, keys: int, ports: Sequence[int]) -> list[Sample]:
    """Runs until the end of standard input. Each command has a connection to itself, so none waits behind another."""
    idle = {port: [connect(port) for _ in range(16)] for port in ports}
    pending: dict[socket.socket, tuple[int, float, str, bytes]] = {}
    samples: list[Sample] = []
    start, number, is_running = time.monotonic(), 0, True
    while is_running or pending:
        due = start + number / rate
        if is_running and time.monotonic() >= due:
            command, port = COMMANDS[number % len(COMMANDS)], random.choice(ports)
            if len(pending) < CONNECTIONS_MAX // len(ports):
                connection = idle[port].pop() if idle[port] else connect(port)
                connection.sendall(encode(words_of(command, number, keys)))
                pending[connection] = (port, due, command, b"")
            else:
                samples.append(Sample(due, command, 0, True))
            number += 1
            continue
        sources: list[socket.socket | int] = [*pending, sys.stdin.fileno()] if is_running else [*pending]
        for source in select.select(sources, [], [], max(0, due - time.monotonic()) if is_running else None)[0]:
            if isinstance(source, int):
                is_running = False
                continue
            port, sent, command, reply = pending.pop(source)
            if not (data := source.recv(4096)):
                sys.exit(f"the peer at port {port} closed a connection")
            if is_complete(reply := reply + data):
                samples.append(Sample(sent, command, (time.monotonic() - sent) * 1000, reply.startswith(b"-")))
                idle[port].append(source)
            else:
                pending[source] = (port, sent, command, reply)
    return samples


if __name__ == "__main__":
    rate_argument, keys_argument, *port_arguments = map(int, sys.argv[1:])
    json.dump(generate(rate_argument, keys_argument, port_arguments), sys.stdout)
