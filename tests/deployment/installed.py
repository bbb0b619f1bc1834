"""Runs a cluster on loopback with an installed binary, and uses each frontend. `.ci/release crate` passes the binary's path."""

import socket
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import peers
from peers import Cluster, require, temporary_cluster, wait_until

peers.TIMEOUT_S = 120


def check_redis(address: str, command: str, expected: str) -> None:
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), peers.TIMEOUT_S) as connection, connection.makefile() as replies:
        connection.sendall(f"{command}\r\n".encode())
        reply = replies.readline().strip()
    require(reply == expected, f"{command} at {address} returned {reply!r} instead of {expected!r}")


def check_http(address: str, path: str, expected: str) -> None:
    with closing(HTTPConnection(address, timeout=peers.TIMEOUT_S)) as connection:
        connection.request("GET", path, headers={"Accept": "text/html"})
        body = connection.getresponse().read().decode()
    require(expected in body, f"GET {path} at {address} lacks {expected!r}: {body[:500]}")


def write(cluster: Cluster) -> None:
    peer = cluster.members[0]
    cluster.run("put", "greeting", "hello")
    check_redis(peer.frontend("resp"), "INCRBY visits 7", ":7")
    check_redis(peer.frontend("resp-serial"), "RPUSH jobs a b", ":2")


def read(cluster: Cluster) -> None:
    peer = cluster.members[-1]
    [found] = cluster.run("get", "greeting")
    require(found.get("value") == "hello", f"henge get returned {found}")
    check_redis(peer.frontend("resp"), "INCRBY visits 0", ":7")
    check_redis(peer.frontend("resp-serial"), "EVAL \"return redis.call('LLEN', KEYS[1])\" 1 jobs", ":2")
    check_http(peer.frontend("http"), "/", "<html")
    check_http(peer.frontend("s3"), "/", "<Code>AccessDenied</Code>")


def main() -> None:
    program = Path(sys.argv[1]).resolve()
    with temporary_cluster(program, ["--resp-allow", "scripts"], frontends=["http", "resp", "resp-serial", "s3"]) as cluster:
        cluster.form(3)
        write(cluster)
        read(cluster)

        for peer in cluster.members:
            peer.kill()
        for peer in cluster.members:
            peer.start(program)
        wait_until("links between all members", cluster.is_healthy)
        read(cluster)

        for peer in cluster.members:
            peer.stop()
    print(f"passed: {program} serves every frontend, and keeps its data when all peers are killed")


if __name__ == "__main__":
    main()
