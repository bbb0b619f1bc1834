"""Peers with a serial port."""

import re
import socket
import subprocess

from processes import DEADLINE_SECONDS, Process, until


class Peer:
    def __init__(self, binary, directory, first_port, index, flags):
        self.binary = binary
        self.directory = directory
        self.flags = flags
        self.name = f"peer-{index + 1}"
        self.address = f"127.0.0.1:{first_port + 2 * index}"
        self.serial_port = first_port + 2 * index + 1
        self.start()

    def start(self):
        listeners = ["--listen", self.address, "--resp-serial", f"127.0.0.1:{self.serial_port}"]
        self.process = Process(self.name, [self.binary, "serve", "--dir", self.name, *listeners, *self.flags], self.directory)
        until(f"a response from {self.name}", lambda: self.ask("PING"), [self.process])

    def signal(self, number):
        self.process.child.send_signal(number)

    def ask(self, command):
        """The unparsed reply, which is empty if the peer refuses or closes the connection."""
        try:
            with socket.create_connection(("127.0.0.1", self.serial_port), DEADLINE_SECONDS) as connection:
                connection.sendall(f"{command}\r\nQUIT\r\n".encode())
                return connection.makefile().read()
        except ConnectionError:
            return ""

    def databases_in_use(self):
        """Omits database 0, which has only the driver's connections and those to sentinels."""
        at_this_peer = rf" laddr=\S+:{self.serial_port} .* db=(\d+)"
        return {int(number) for number in re.findall(at_this_peer, self.ask("CLIENT LIST"))} - {0}

    def evicted_keys(self) -> int:
        return int(re.findall(r"^evicted_keys:(\d+)", self.ask("INFO"), re.MULTILINE)[0])

    def is_ready(self):
        if "mymaster" not in self.ask("SENTINEL MASTERS"):
            return False

        status = subprocess.run([self.binary, "status", "--peer", self.address], capture_output=True, text=True, check=False)
        return "Health: OK" in status.stdout


class Cluster:
    def __init__(self, binary, directory, first_port, flags=()):
        self.binary = binary
        self.directory = directory
        self.first_port = first_port
        self.flags = flags
        self.peers = [Peer(binary, directory, first_port, index, flags) for index in range(3)]

        # With few partitions, a join is cheap in a debug build.
        self.administer("form", "--partitions", "16", *(peer.address for peer in self.peers))

    def join(self):
        peer = Peer(self.binary, self.directory, self.first_port, len(self.peers), self.flags)
        self.peers.append(peer)
        self.administer("cluster", "join", peer.address, "--yes", "--wait", "--peer", self.peers[0].address)

    def administer(self, *arguments):
        Process(f"henge-{arguments[0]}", [self.binary, *arguments], self.directory).finish()
        self.wait_until_ready()

    def wait_until_ready(self):
        for peer in self.peers:
            until(f"{peer.name} to be ready", peer.is_ready, [peer.process])
