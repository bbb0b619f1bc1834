"""Runs the load generator, and splits its measurements into named stages."""

import json
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from peers import TIMEOUT_S, Cluster, require


@dataclass
class Window:
    """The requests that completed within about a second. Times are in seconds since the load began."""

    start: float
    end: float
    latency_us: Counter[int]
    failed: int
    error: str | None


def throughput(windows: list[Window]) -> float:
    """Successful requests per second."""
    return sum(window.latency_us.total() - window.failed for window in windows) / (windows[-1].end - windows[0].start)


def p99_ms(windows: list[Window]) -> float:
    """The percentile of all requests together; 0 if there are none."""
    merged = sum((window.latency_us for window in windows), Counter[int]())
    remaining = 0.99 * merged.total()
    for latency, count in sorted(merged.items()):
        remaining -= count
        if remaining <= 0:
            return latency / 1000
    return 0


class Traffic:
    """Load for the duration of a `with` block, after which `windows` is filled. Without a rate, the loop is closed."""

    def __init__(self, generator: Path, cluster: Cluster, keys: int, value_bytes: int, rate: int | None = None) -> None:
        self.windows: list[Window] = []
        self.stages: dict[str, tuple[float, float]] = {}
        self.output = cluster.directory / "traffic.jsonl"
        command = [str(part) for part in (generator, cluster.addresses(), keys, value_bytes, rate) if part is not None]
        with self.output.open("w") as output:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output)
        self.started = time.monotonic()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self.process.communicate(timeout=TIMEOUT_S)
        require(error or self.process.returncode == 0, "the load generator failed")
        for line in map(json.loads, self.output.read_text().splitlines()):
            start = self.windows[-1].end if self.windows else 0
            self.windows.append(Window(start, line["end"], Counter(dict(line["latency_us"])), line["failed"], line["error"]))

    @contextmanager
    def stage(self, name: str) -> Iterator[None]:
        start = time.monotonic() - self.started
        yield
        self.stages[name] = (start, time.monotonic() - self.started)

    def during(self, stage: str) -> list[Window]:
        start, end = self.stages[stage]
        return [window for window in self.windows if window.end > start and window.start < end]
