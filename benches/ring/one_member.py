#!/usr/bin/env python3
"""Measures what one member of a collection costs, with 200 members and with 20,000.

One client sends one request at a time to one of three peers. The times are means, so they include writing collections back. The
binary is built from git, unless HENGE names it.
"""

import argparse
import http.client
import json
import random
import socket
import time
from collections.abc import Callable

from peers import build, from_environment, require, temporary_cluster

# The largest ratio that counts as independent of the size.
RATIO_MAX = 3


class Client:
    """A RESP connection and an HTTP connection to one peer."""

    def __init__(self, resp_port: int, http_address: str) -> None:
        connection = socket.create_connection(("127.0.0.1", resp_port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.resp = connection.makefile("rwb")
        self.http = http.client.HTTPConnection(http_address)

    def command(self, *arguments: str) -> None:
        """Sends a command whose reply is a number."""
        self.exchange([arguments], [b":"])

    def block(self, *arguments: str) -> None:
        """Sends such a command between MULTI and EXEC, as the default pipeline of redis-py does."""
        self.exchange([("MULTI",), arguments, ("EXEC",)], [b"+OK", b"+QUEUED", b"*1", b":"])

    def exchange(self, commands: list[tuple[str, ...]], line_starts: list[bytes]) -> None:
        for arguments in commands:
            self.resp.write((f"*{len(arguments)}\r\n" + "".join(f"${len(text)}\r\n{text}\r\n" for text in arguments)).encode())
        self.resp.flush()
        for start in line_starts:
            reply = self.resp.readline()
            require(reply.startswith(start), f"{commands}: {reply!r}")

    def request(self, method: str, path: str, document: object = None) -> None:
        body = None if document is None else json.dumps(document).encode()
        self.http.request(method, path, body, {"Content-Type": "application/json"} if body else {})
        response = self.http.getresponse()
        text = response.read()
        require(response.status < http.client.MULTIPLE_CHOICES, f"{method} {path}: {text!r}")


def measure(client: Client, size: int, requests: int) -> dict[str, float]:
    """Returns the mean milliseconds of each operation on collections of this size."""
    members = [f"m{number}" for number in range(size)]
    client.command("SADD", f"set{size}", *members)
    client.request("PUT", f"/doc/doc{size}", dict.fromkeys(members, "a"))
    operations: dict[str, Callable[[str], None]] = {
        "SADD": lambda member: client.command("SADD", f"set{size}", member),
        "SISMEMBER": lambda member: client.command("SISMEMBER", f"set{size}", member),
        "one-field patch": lambda member: client.request("PATCH", f"/doc/doc{size}", {member: "b"}),
        "HSET in MULTI": lambda member: client.block("HSET", f"doc{size}", member, "c"),
        "path read": lambda member: client.request("GET", f"/doc/doc{size}/{member}"),
        "EXPIRE": lambda _: client.command("EXPIRE", f"set{size}", "9000"),
    }
    means = {}
    for name, operation in operations.items():
        chosen = random.Random(1).choices(members, k=requests)
        started = time.perf_counter()
        for member in chosen:
            operation(member)
        means[name] = (time.perf_counter() - started) * 1000 / requests
    return means


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--requests", type=int, default=10_000, help="requests per operation and size")
    parser.add_argument("--sizes", type=int, nargs=2, default=[200, 20_000], help="the two numbers of members")
    parser.add_argument("--sync", default="always", help="the peers' sync mode")
    options = parser.parse_args()
    program = from_environment("HENGE") or build("--bin", "henge")
    with temporary_cluster(program, ["--sync", options.sync], frontends=["http"]) as cluster:
        resp_port = next(cluster.ports)
        cluster.form_from([cluster.start_peer("--resp", f"127.0.0.1:{resp_port}"), *cluster.start_peers(2)])
        client = Client(resp_port, cluster.http_addresses[0])
        small, large = (measure(client, size, options.requests) for size in options.sizes)
    print(f"| Mean, ms | {options.sizes[0]:,} members | {options.sizes[1]:,} members | Ratio |\n|---|---|---|---|")
    for name in small:
        print(f"| {name} | {small[name]:.2f} | {large[name]:.2f} | {large[name] / small[name]:.2f} |")
    require(all(large[name] <= RATIO_MAX * small[name] for name in small), f"a ratio exceeds {RATIO_MAX}")


if __name__ == "__main__":
    main()
