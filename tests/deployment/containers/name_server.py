"""`name_server.py IP` answers DNS queries from /etc/hosts, which HAProxy reads only at its start. See RFC 1035, section 4.1."""

import socket
import struct
import sys
from pathlib import Path

HEADER_BYTES = 12
RESPONSE_FLAGS = 0x8180
NO_SUCH_NAME = 3
TYPE_A_CLASS_IN = struct.pack("!HH", 1, 1)
POINTER_TO_QUESTION = struct.pack("!H", 0xC000 | HEADER_BYTES)


def respond(query: bytes) -> bytes:
    labels = []
    offset = HEADER_BYTES
    while length := query[offset]:
        labels.append(query[offset + 1 : offset + 1 + length].decode())
        offset += 1 + length
    question = query[HEADER_BYTES : offset + 1 + len(TYPE_A_CLASS_IN)]

    hosts = {name: ip for ip, name in map(str.split, Path("/etc/hosts").read_text().splitlines())}
    ip = hosts.get(".".join(labels))
    answers = []
    if ip and question.endswith(TYPE_A_CLASS_IN):
        answers.append(POINTER_TO_QUESTION + TYPE_A_CLASS_IN + struct.pack("!IH", 1, 4) + socket.inet_aton(ip))

    flags = RESPONSE_FLAGS if ip else RESPONSE_FLAGS | NO_SUCH_NAME
    return query[:2] + struct.pack("!5H", flags, 1, len(answers), 0, 0) + question + b"".join(answers)


def main() -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as listener:
        listener.bind((sys.argv[1], 53))
        while True:
            query, client = listener.recvfrom(4096)
            listener.sendto(respond(query), client)


if __name__ == "__main__":
    main()
