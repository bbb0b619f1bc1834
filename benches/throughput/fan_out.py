"""Publishes to many subscribers, and measures the deliveries per second."""

import selectors
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

from generators import VALUE, Metric, RespLoad, Sample, Turn
from peers import require
from redis_load import encode

CHANNEL = "news"
MESSAGE_BYTES = len(encode(["message", CHANNEL, VALUE]))
TIMEOUT_S = 30


@dataclass
class FanOut:
    """Subscribers and publishers are spread over the nodes that accept writes. Every message must arrive."""

    subscribers: int
    messages: int
    pipeline: int

    def run(self, turn: Turn) -> Sample:
        ports = turn.deployment.resp_ports
        publishers = RespLoad(f"PUBLISH {CHANNEL} VALUE", keys=1, pipeline=self.pipeline, requests=self.messages)

        with ExitStack() as cleanup:
            selector = cleanup.enter_context(selectors.DefaultSelector())
            for index in range(self.subscribers):
                subscriber = cleanup.enter_context(socket.create_connection(("127.0.0.1", ports[index % len(ports)])))
                subscriber.sendall(encode(["SUBSCRIBE", CHANNEL]))
                require(subscriber.recv(1024).endswith(b":1\r\n"), "a subscription was refused")
                selector.register(subscriber, selectors.EVENT_READ, subscriber)

            published = cleanup.enter_context(ThreadPoolExecutor()).submit(publishers.run, turn)
            seconds = receive(selector, self.subscribers * self.messages * MESSAGE_BYTES)
            published.result()
        return {Metric.RATE: self.subscribers * self.messages / seconds}


def receive(selector: selectors.BaseSelector, total_bytes: int) -> float:
    """Counts bytes without parsing them, and returns the seconds from the first to the last."""
    buffer = bytearray(1 << 20)
    selector.select(TIMEOUT_S)
    started = time.monotonic()

    while total_bytes > 0:
        ready = selector.select(TIMEOUT_S)
        require(ready, f"{total_bytes // MESSAGE_BYTES} messages are missing")
        for key, _ in ready:
            count = key.data.recv_into(buffer)
            require(count, "a subscriber was disconnected")
            total_bytes -= count
    return time.monotonic() - started
