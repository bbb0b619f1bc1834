"""A replica set of MongoDB on loopback, and as much of BSON and OP_MSG as it takes to send commands to it."""

import os
import socket
import struct
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from peers import TIMEOUT_S, require, wait_until

DATABASE = "helpdesk"
OP_MSG = 2013
# The length, two ids, the opcode, the flags, and the kind of the only section.
HEADER = struct.Struct("<iiiiIB")
INT32 = struct.Struct("<i")
STRING, DOCUMENT, ARRAY, BINARY, BOOLEAN, NULL, INT64 = 0x02, 0x03, 0x04, 0x05, 0x08, 0x0A, 0x12
# The types of a fixed size: double, object id, boolean, date, int32, timestamp and int64.
FORMATS = {0x01: "<d", 0x07: "12s", BOOLEAN: "?", 0x09: "<q", 0x10: "<i", 0x11: "<Q", INT64: "<q"}
# Members must not inherit settings from the shell.
ENVIRONMENT = {"PATH": os.environ["PATH"]}


def encode(document: Mapping[str, Any]) -> bytes:
    body = b""
    for name, value in document.items():
        if isinstance(value, str):
            text = value.encode()
            kind, data = STRING, INT32.pack(len(text) + 1) + text + b"\0"
        elif isinstance(value, bool):
            kind, data = BOOLEAN, bytes([value])
        elif isinstance(value, int):
            kind, data = INT64, struct.pack("<q", value)
        elif isinstance(value, list):
            kind, data = ARRAY, encode({str(index): element for index, element in enumerate(value)})
        else:
            kind, data = DOCUMENT, encode(value)
        body += b"%c%b\0%b" % (kind, name.encode(), data)
    return INT32.pack(len(body) + 5) + body + b"\0"


def decode(data: bytes, start: int) -> dict[str, Any]:
    """The document at the offset `start`."""
    document: dict[str, Any] = {}
    at = start + INT32.size
    while kind := data[at]:
        name_end = data.index(0, at)
        name, at = data[at + 1 : name_end].decode(), name_end + 1
        if kind == NULL:
            document[name] = None
        elif kind in FORMATS:
            (document[name],) = struct.unpack_from(FORMATS[kind], data, at)
            at += struct.calcsize(FORMATS[kind])
        elif kind in (DOCUMENT, ARRAY):
            inner = decode(data, at)
            document[name] = inner if kind == DOCUMENT else list(inner.values())
            at += INT32.unpack_from(data, at)[0]
        else:
            require(kind in (STRING, BINARY), f"MongoDB's field {name} has the unknown BSON type {kind}")
            end = at + INT32.size + INT32.unpack_from(data, at)[0] + (kind == BINARY)
            document[name] = data[at + INT32.size : end - 1].decode() if kind == STRING else data[at + INT32.size + 1 : end]
            at = end
    return document


def message(command: Mapping[str, Any], database: str = DATABASE) -> bytes:
    body = encode({**command, "$db": database})
    return HEADER.pack(HEADER.size + len(body), 0, 0, OP_MSG, 0, 0) + body


def attempt(address: str, command: Mapping[str, Any], database: str) -> dict[str, Any]:
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection, connection.makefile("rb") as replies:
        connection.sendall(message(command, database))
        header = replies.read(HEADER.size)
        require(len(header) == HEADER.size, f"MongoDB at {address} closed the connection; see its log")
        return decode(replies.read(HEADER.unpack(header)[0] - HEADER.size), 0)


def run(address: str, command: Mapping[str, Any], database: str = DATABASE) -> dict[str, Any]:
    """Sends a command that must succeed, and returns the reply."""
    reply = attempt(address, command, database)
    is_success = reply["ok"] and "writeErrors" not in reply and "writeConcernError" not in reply
    require(is_success, f"MongoDB's {next(iter(command))} gave {str(reply)[:1000]}")
    return reply


def hello(address: str, process: subprocess.Popen[bytes]) -> dict[str, Any]:
    """The member's view of its role, which is empty until it listens."""
    require(process.poll() is None, f"the mongod at {address} exited; see its log")
    try:
        return run(address, {"hello": 1}, "admin")
    except ConnectionError:
        return {}


@contextmanager
def replica_set(program: Path, count: int, cache_gib: int, directory: Path, ports: Iterator[int]) -> Iterator[list[str]]:
    """Yields the members' addresses, the primary's first. The processes always end."""
    processes = {}
    with ExitStack() as cleanup:
        for number in range(count):
            port = next(ports)
            path = directory / f"mongod-{number + 1}"
            path.mkdir()
            # The members must stop even if this process is killed.
            command = ["setpriv", "--pdeathsig", "KILL", str(program), "--replSet=bench", f"--dbpath={path}"]
            command += ["--bind_ip=127.0.0.1", f"--port={port}", "--nounixsocket"]
            # By default it logs each query that takes 100 ms, which would slow a busy member further.
            command += [f"--wiredTigerCacheSizeGB={cache_gib}", "--oplogSize=2048", "--quiet", "--slowms=60000"]
            with path.with_suffix(".log").open("wb") as log:
                process = cleanup.enter_context(subprocess.Popen(command, stdout=log, stderr=log, env=ENVIRONMENT))
            cleanup.callback(process.kill)
            processes[f"127.0.0.1:{port}"] = process
        wait_until("MongoDB to listen", lambda: all(hello(*member) for member in processes.items()))

        # Only the first member can be elected, so the clients need not look for the primary.
        primary = next(iter(processes))
        members = [{"_id": number, "host": host, "priority": int(host == primary)} for number, host in enumerate(processes)]
        run(primary, {"replSetInitiate": {"_id": "bench", "members": members}}, "admin")
        # By itself, the member would first wait ten seconds for another primary.
        wait_until("MongoDB to hold an election", lambda: attempt(primary, {"replSetStepUp": 1}, "admin")["ok"])
        roles = {address: "isWritablePrimary" if address == primary else "secondary" for address in processes}
        wait_until("MongoDB's members to be ready", lambda: all(hello(host, processes[host]).get(roles[host]) for host in roles))
        yield list(processes)
