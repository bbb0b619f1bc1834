"""Reads the steps of an operating page, and runs them on hosts.

* In a `console` block, `ops# COMMAND` runs on the host `ops`, likewise for `app`, and `db-N# COMMAND` on each peer's host. The
  command must succeed and print the lines below it, in which `…` stands for any text. On a line of its own, it may also
  stand for no line. A backslash continues the command.
* A block that begins with `# PATH, on HOST` is a file to write. `each host` gets it with its own name in place of the first `db-1`.
* A comment `<!-- test: HOST# COMMAND -->` is a step that the reader does not take, such as causing the fault or checking the data.
"""

import re
import subprocess
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from hosts import Host

PAGES = Path(__file__).parents[3] / "docs/operate"
PEERS = ["db-1", "db-2", "db-3"]

BLOCK = re.compile(r"^ *```(?P<language>\w+)\n(?P<text>.*?)^ *```$|<!-- test:\s(?P<hidden>.*?)-->", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^(?P<host>ops|app|db-\w)# (?P<command>(?:.*\\\n)*.*)\n?", re.MULTILINE)
FILE = re.compile(r"# (?P<path>/\S+), on (?P<host>.+)\n")


@dataclass
class Command:
    host: str
    text: str
    printed: str

    def run(self, hosts: Mapping[str, Host]) -> None:
        for name in PEERS if self.host == "db-N" else [self.host]:
            started = time.monotonic()
            try:
                result = hosts[name].run(self.text)
            except subprocess.TimeoutExpired as timeout:
                # A loop that waits for the cluster prints nothing, so only the status says what it was waiting for.
                status = hosts["ops"].run("henge status").stdout
                printed = (timeout.stdout or b"").decode(errors="replace")
                raise AssertionError(f"timed out: {name}# {self.text}\n{printed}\nThe status is:\n{status}") from None

            report = f"{name}# {self.text}\n{result.stdout}"
            print(f"[{time.monotonic() - started:.1f} s] {report}", end="")
            assert result.returncode == 0, report
            assert matches(self.printed, result.stdout), f"{report}\nThe page has:\n{self.printed}"


@dataclass
class File:
    host: str
    path: str
    text: str

    def run(self, hosts: Mapping[str, Host]) -> None:
        for name in PEERS if self.host == "each host" else [self.host]:
            text = self.text.replace("db-1", name, 1) if self.host == "each host" else self.text
            hosts[name].path(self.path).write_text(text)


def matches(documented: str, printed: str) -> bool:
    """Ids are random, and the widths of a table's columns follow from its numbers."""

    def normalize(text: str) -> str:
        text = re.sub(r"\b(?:[0-9a-f]{8})+\b", "ID", text)
        return re.sub(r"([ ─═╌])\1+", r"\1", text).strip() + "\n"

    def line_pattern(line: str) -> str:
        return r"(?:.*?\n)?" if line == "…\n" else ".*?".join(map(re.escape, line.split("…")))

    pattern = "".join(map(line_pattern, normalize(documented).splitlines(keepends=True)))
    return re.fullmatch(pattern, normalize(printed), re.DOTALL) is not None


def steps(page: str) -> Iterator[Command | File]:
    for block in BLOCK.finditer(page):
        text = block["hidden"] or block["text"]
        if file := FILE.match(text):
            yield File(file["host"], file["path"], text)
        elif block["hidden"] or block["language"] == "console":
            before, *parts = COMMAND.split(text)
            assert not before.strip(), f"a block begins without a prompt: {before}"
            yield from map(Command, parts[0::3], parts[1::3], parts[2::3])


def follow(page: str, hosts: Mapping[str, Host]) -> None:
    found = list(steps((PAGES / page).read_text()))
    assert found, f"{page} has no steps"
    for step in found:
        step.run(hosts)
