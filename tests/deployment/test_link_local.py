"""A worker with a link-local IPv6 address. Runs in a new network namespace, with the program that HENGE names."""

import os
import socket
import subprocess
import time
from pathlib import Path

import peers
from haproxy import get
from peers import Peer, temporary_cluster, wait_until
from redis_load import Client, encode

peers.TIMEOUT_S = 120
PORT = 7801
# Longer than a host may take to acknowledge a reply.
WORK_S = 1


def held_pops(peer: Peer) -> int:
    lines = get(peer.frontend("http"), "/metrics")[1].splitlines()
    return next(int(line.split()[-1]) for line in lines if line.startswith("henge_serial_held_pops"))


def test_a_finished_job_does_not_return() -> None:
    subprocess.run(["ip", "-batch", "-"], input="link set lo up\naddress add fe80::1/64 dev lo nodad\n", text=True, check=True)
    flags = ["--resp-serial", f"[::]:{PORT}", "--insecure"]
    with temporary_cluster(Path(os.environ["HENGE"]), flags, frontends=["http"]) as cluster:
        cluster.form_from(cluster.start_peers(1), "--replicas", "1")
        [peer] = cluster.members
        producer = Client(PORT)
        assert producer.call("LPUSH", "jobs", "first") == b":1"

        with socket.create_connection(("fe80::1%lo", PORT)) as worker, worker.makefile("rb") as replies:
            worker.sendall(encode(["RPOP", "jobs"]))
            assert [replies.readline(), replies.readline()] == [b"$5\r\n", b"first\r\n"]
            time.sleep(WORK_S)

        wait_until("the pop to be confirmed or undone", lambda: held_pops(peer) == 0)
        assert producer.call("LLEN", "jobs") == b":0"
        assert "cannot tell whether a job" not in peer.log.read_text()
