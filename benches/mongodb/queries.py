"""Measures documents and queries on three henge peers and a MongoDB replica set of three, which take turns on this machine.

Both hold the same helpdesk tickets of 1 kB, and acknowledge a write once it is on two disks. MongoDB's indexes are declared, and
henge builds its own at the first query. One generator drives both, and checks each response. Its clients are spread over henge's
peers, and all go to MongoDB's primary. Data goes under TMPDIR, which should be a disk. Exits with 1 if a target is missed.

The rows are:
  matches    the ten tickets of a customer, under a prefix without a hash tag
  newest     a tenant's newest 20 open tickets, under a prefix with a hash tag
  count      the number of an assignee's tickets, which is 1,000
  page       ten tickets in the order of their keys, without a condition
  hundred    a hundred tickets likewise
  get        one ticket
  insert     a new ticket
  create     the same, if its key is absent
  patch      one field of a ticket
  increment  a counter in a ticket
  update     a patch with a condition on a field, which returns the ticket
  keyed      the same with an Idempotency-Key
  load       requests with 500 new tickets each, from four clients
  puts       henge's puts of new documents under two indexes, beside its puts under none
"""

import argparse
import json
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from statistics import median
from typing import Any
from urllib.parse import quote

from peers import (
    ENVIRONMENT,
    ROOT,
    TIMEOUT_S,
    Cluster,
    build,
    from_environment,
    require,
    temporary_cluster,
    wait_until,
)
from replica_set import message, replica_set, run
from tickets import (
    ASSIGNEE_TICKETS,
    BATCH_TICKETS,
    COLLECTION,
    CUSTOMER_TICKETS,
    DEADLINE_MS,
    LONG_PAGE_TICKETS,
    NEWEST_TICKETS,
    PAGE_TICKETS,
    PLACEHOLDER,
    TWO_DISKS,
    Helpdesk,
    Query,
    compact_json,
)

MEMBERS = 3
INSERT_BATCH = 1_000
INSERTS_IN_FLIGHT = 3
LINEARIZABLE = {"readConcern": {"level": "linearizable"}, "maxTimeMS": DEADLINE_MS}
INSTALL_MONGODB = "micromamba create -y -p target/mongodb -c conda-forge mongodb"
# The least ratios of henge's rate to MongoDB's by the number of clients, to that of its linearizable reads, and of puts.
TARGETS = {48: 1.0, 1: 0.4}
LINEARIZABLE_TARGET = 3.0
PUTS_TARGET = 0.8
WRITE_TARGETS = {48: 3.0, 1: 3.0}
NEWEST_INDEX = {"tenant": 1, "status": 1, "created": -1}
PUT_KEY = f"reply:{PLACEHOLDER}"


@dataclass
class Workload:
    title: str
    queries: Callable[[Helpdesk], Iterator[Query]]
    # What the generator requires of each response.
    expected: str
    # The fields of the index that MongoDB is given.
    index: dict[str, int]
    # The least ratio to MongoDB's rate, by the number of clients.
    targets: dict[int, float] = field(default_factory=dict)
    has_linearizable_side: bool = False
    # If given, these replace the numbers of --clients.
    clients: Sequence[int] = ()


WORKLOADS = {
    "matches": Workload("Ten matches by a field", Helpdesk.matches, f"tickets={CUSTOMER_TICKETS}", {"customer": 1}, TARGETS, True),
    "newest": Workload("A tenant's newest 20 open", Helpdesk.newest, f"tickets={NEWEST_TICKETS}", NEWEST_INDEX, TARGETS, True),
    "count": Workload("A count of 1,000 by a field", Helpdesk.counts, f"count={ASSIGNEE_TICKETS}", {"assignee": 1}),
    "page": Workload("A plain page of ten", Helpdesk.pages, f"tickets={PAGE_TICKETS}", {}),
    "hundred": Workload("A plain page of 100", Helpdesk.long_pages, f"tickets={LONG_PAGE_TICKETS}", {}, {48: 1, 1: 0.5}),
    "get": Workload("Get", Helpdesk.gets, "tickets=1", {}, {48: 3, 1: 0.5}),
    "insert": Workload("Insert", Helpdesk.insertions, "written=1", {}, WRITE_TARGETS),
    "create": Workload("Create if absent", Helpdesk.creations, "written=1", {}, {48: 4, 1: 2}),
    "patch": Workload("Patch", Helpdesk.patches, "written=1", {}, WRITE_TARGETS),
    "increment": Workload("Increment", Helpdesk.increments, "written=1", {}, WRITE_TARGETS),
    "update": Workload("Test, patch and return", Helpdesk.updates, "tickets=1", {}),
    "keyed": Workload("The same with a key", Helpdesk.keyed_updates, "tickets=1", {}),
    "load": Workload(f"Batches of {BATCH_TICKETS}", Helpdesk.batches, f"written={BATCH_TICKETS}", {}, {4: 4}, clients=[4]),
}
ROWS = [*WORKLOADS, "puts"]
# The workloads whose indexes cover all keys that begin with ALL_TENANTS.
GLOBALLY_INDEXED = ["matches", "count"]


@dataclass
class Sample:
    """The generator's output."""

    per_second: float
    p99_ms: float
    next_number: int


@dataclass
class Side:
    """One of the loads that take turns in a row."""

    name: str
    protocol: str
    addresses: list[str]
    requests: Path
    expected: str
    # Each round goes on where the last has ended, so that it neither repeats the same queries nor overwrites a key.
    next_number: int = 0


def get(address: str, url: str) -> dict[str, Any]:
    """The body of a response. A 503 stands for an index that is being built."""
    with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", url)
        response = connection.getresponse()
        body: dict[str, Any] = json.load(response)
    if response.status == HTTPStatus.SERVICE_UNAVAILABLE:
        return {**body, "index": "building"}
    require(response.status == HTTPStatus.OK, f"{url} gave {response.status}: {body}")
    require(body.get("index") != "refused", f"henge refused the index of {url}; raise --memory")
    return body


def http_request(method: str, url: str, body: str = "", header: str = "") -> bytes:
    content = ["Content-Type: application/json", f"Content-Length: {len(body.encode())}"] if body else []
    head = [f"{method} {url} HTTP/1.1", "Host: localhost", *content, *filter(None, [header])]
    return "\r\n".join([*head, "", body]).encode()


def timed(operation: Callable[[], object]) -> float:
    started = time.perf_counter()
    operation()
    return time.perf_counter() - started


@dataclass
class Comparison:
    options: argparse.Namespace
    generator: Path
    helpdesk: Helpdesk
    cluster: Cluster
    # The addresses of MongoDB's members, the primary's first. Empty if it is left out.
    mongodb: list[str]
    has_missed: bool = False

    def load_henge(self) -> None:
        command = [str(self.cluster.program), "--peer", self.cluster.addresses(), "load", "-", "--key", "_id"]
        log = self.cluster.directory / "load.log"
        with (
            log.open("wb") as output,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output, text=True, env=ENVIRONMENT) as loader,
        ):
            assert loader.stdin
            loader.stdin.writelines(compact_json(self.helpdesk.ticket(number)) + "\n" for number in range(self.helpdesk.size))
        require(loader.returncode == 0, f"henge load: {log.read_text()}")

    def insert_batch(self, first: int) -> None:
        documents = [self.helpdesk.ticket(number) for number in range(first, first + INSERT_BATCH)]
        run(self.mongodb[0], {"insert": COLLECTION, "documents": documents, "ordered": False, "writeConcern": TWO_DISKS})

    def load_mongodb(self) -> None:
        with ThreadPoolExecutor(INSERTS_IN_FLIGHT) as pool:
            list(pool.map(self.insert_batch, range(0, self.helpdesk.size, INSERT_BATCH)))

        # Otherwise a member would catch up, or write the load's checkpoint, during a measurement.
        count = {"count": COLLECTION, "$readPreference": {"mode": "nearest"}}
        wait_until("MongoDB to replicate", lambda: all(run(member, count)["n"] == self.helpdesk.size for member in self.mongodb))
        for member in self.mongodb:
            run(member, {"fsync": 1}, "admin")

    def is_ready(self, url: str) -> bool:
        return all(get(address, url).get("index", "ready") == "ready" for address in self.cluster.http_addresses)

    def build_henge_index(self, name: str) -> None:
        queries = WORKLOADS[name].queries(self.helpdesk)
        if name in GLOBALLY_INDEXED:
            # Until its index is ready, a query scans, which would slow the build. The first of these has only one key to scan.
            url = next(queries).url
            urls = [f"{url}&before={quote(self.helpdesk.key(0))}0", url]
        else:
            urls = [query.url for query in queries]
        for url in urls:
            wait_until(f"the index of {url}", partial(self.is_ready, url))

    def build_mongodb_index(self, name: str) -> None:
        indexes = [{"name": name, "key": WORKLOADS[name].index}]
        run(self.mongodb[0], {"createIndexes": COLLECTION, "indexes": indexes, "writeConcern": TWO_DISKS})

    def prepare(self) -> None:
        """Loads the tickets, and builds the indexes that the chosen rows need."""
        print("| Step | henge, seconds | MongoDB |\n|---|---|---|", flush=True)
        self.time_step("Generate and load", self.load_henge, self.load_mongodb)
        for name, workload in WORKLOADS.items():
            if workload.index and (name in self.options.rows or ("puts" in self.options.rows and name in GLOBALLY_INDEXED)):
                title = f"Index by {', '.join(workload.index)}"
                self.time_step(title, partial(self.build_henge_index, name), partial(self.build_mongodb_index, name))

    def time_step(self, title: str, ours: Callable[[], None], theirs: Callable[[], None]) -> None:
        print(f"| {title} | {timed(ours):.2f} | {f'{timed(theirs):.2f}' if self.mongodb else ''} |", flush=True)

    def require_same_answer(self, query: Query) -> None:
        """Compares whole documents, which the generator only counts."""
        ours, theirs = get(self.cluster.http_addresses[0], query.url), run(self.mongodb[0], query.command)
        if "count" in query.command:
            is_same = ours.get("count") == theirs["n"]
        else:
            documents = theirs["cursor"]["firstBatch"]
            if "sort" not in query.command:
                documents.sort(key=lambda document: document["_id"])
            is_same = [entry["value"] for entry in ours.get("entries", [])] == documents
        require(is_same, f"the answers to {query.url} differ:\nhenge: {str(ours)[:1000]}\nMongoDB: {str(theirs)[:1000]}")

    def side(self, name: str, protocol: str, requests: Iterable[bytes], expected: str) -> Side:
        path = self.cluster.directory / f"{name}.requests"
        path.write_bytes(b"".join(len(request).to_bytes(4, "little") + request for request in requests))
        return Side(name, protocol, self.cluster.http_addresses if protocol == "http" else self.mongodb[:1], path, expected)

    def sample(self, side: Side, clients: int, turn: int) -> Sample:
        # A lone client visits another peer in each round.
        first = turn % len(side.addresses)
        addresses = ",".join(side.addresses[first:] + side.addresses[:first])
        seconds = self.options.seconds / self.options.rounds
        command = [self.generator, side.protocol, addresses, side.requests, side.expected, clients, seconds, side.next_number]
        result = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False)
        require(result.returncode == 0, f"{side.name}: {result.stderr}")
        sample = Sample(**json.loads(result.stdout))
        side.next_number = sample.next_number
        return sample

    def compare(self, title: str, clients: int, sides: Sequence[Side], targets: Sequence[float | None]) -> None:
        """Prints a line for each side but the first, which they are compared with. Each of them has one of the `targets`."""
        samples: list[list[Sample]] = [[] for _ in sides]
        for turn in range(self.options.rounds):
            # The sides also take turns at going first, which cancels a drift in the machine's speed.
            for index in sorted(range(len(sides)), reverse=turn % 2 == 1):
                samples[index].append(self.sample(sides[index], clients, turn))

        rates = [median(sample.per_second for sample in runs) for runs in samples]
        cells = [f"{rate:,.0f} | {median(sample.p99_ms for sample in runs):.1f}" for rate, runs in zip(rates, samples, strict=True)]
        if len(sides) == 1:
            print(f"| {title} | {clients} | {cells[0]} | | | | | |", flush=True)
        for index, target in zip(range(1, len(sides)), targets, strict=False):
            ratio = rates[0] / rates[index]
            by_round = [ours.per_second / theirs.per_second for ours, theirs in zip(samples[0], samples[index], strict=True)]
            ratios = f"{ratio:.2f} ({min(by_round):.2f} to {max(by_round):.2f})"
            is_missed = target is not None and ratio < target
            self.has_missed |= is_missed
            verdict = "" if target is None else f"{target:g}, {'MISSED' if is_missed else 'met'}"
            print(f"| {title} | {clients} | {cells[0]} | {sides[index].name} | {cells[index]} | {ratios} | {verdict} |", flush=True)

    def measure_queries(self, workload: Workload) -> None:
        queries = list(workload.queries(self.helpdesk))
        random.Random(0).shuffle(queries)
        requests = (http_request(query.method, query.url, query.body, query.header) for query in queries)
        sides = [self.side("henge", "http", requests, workload.expected)]
        if self.mongodb and queries[0].url.startswith("/keys"):
            self.require_same_answer(queries[0])
        if self.mongodb:
            sides.append(self.side("MongoDB", "op_msg", (message(query.command) for query in queries), workload.expected))
        if self.mongodb and workload.has_linearizable_side:
            requests = (message(query.command | LINEARIZABLE) for query in queries)
            sides.append(self.side("MongoDB, linearizable", "op_msg", requests, workload.expected))

        for clients in workload.clients or self.options.clients:
            self.compare(workload.title, clients, sides, [workload.targets.get(clients), LINEARIZABLE_TARGET])

    def puts(self, name: str, tag: str) -> Side:
        requests = []
        for number in self.helpdesk.sample():
            url = "/doc/" + quote(f"{{{tag}{number % self.helpdesk.tenants}}}") + PUT_KEY
            requests.append(http_request("PUT", url, compact_json(self.helpdesk.ticket(number))))
        return self.side(name, "http", requests, "written=1")

    def measure_puts(self) -> None:
        # `{tenant7}reply:1` is under the two indexes of all tenants, but not under those of `{tenant7}ticket:`.
        # `{others7}reply:1` is under none.
        sides = [self.puts("henge, two indexes", "tenant"), self.puts("henge, no index", "others")]
        self.compare("Puts under two indexes", max(self.options.clients), sides, [PUTS_TARGET])
        for name in GLOBALLY_INDEXED:
            url = next(WORKLOADS[name].queries(self.helpdesk)).url
            require(self.is_ready(url), f"the index of {url} did not keep up with the puts, so their rate is too high")

    def measure(self) -> None:
        print("\n| Work | Clients | henge, per second | p99, ms | Beside | Per second | p99, ms | Ratio (by round) | Target |")
        print("|---" * 9 + "|", flush=True)
        for name, workload in WORKLOADS.items():
            if name in self.options.rows:
                self.measure_queries(workload)
        # They come last, since they add matches to the queries.
        if "puts" in self.options.rows:
            self.measure_puts()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--documents", type=int, nargs="+", default=[10_000], help="sizes, each on new clusters (default: 10000)")
    add("--rows", nargs="+", choices=ROWS, default=ROWS, metavar="ROW", help="those above (default: all)")
    add("--clients", type=int, nargs="+", default=list(TARGETS), help="puts use only the largest number (default: 48 1)")
    add("--seconds", type=float, default=3, help="of each side of a row, over all rounds (default: 3)")
    add("--rounds", type=int, default=3, help="turns of each side; their median is printed (default: 3)")
    add("--memory", type=int, default=3, metavar="GIB", help="each peer's --memory, and each mongod's cache (default: 3)")
    add("--henge", type=Path, default=from_environment("HENGE"), metavar="PATH", help="default: $HENGE, or it is built")
    mongod = from_environment("MONGOD") or ROOT / "target/mongodb/bin/mongod"
    add("--mongod", type=Path, default=mongod, metavar="PATH", help=f"default: $MONGOD, or that of `{INSTALL_MONGODB}`")
    add("--no-mongodb", action="store_true", help="measure only henge")

    options = parser.parse_args()
    if any(size <= 0 or size % ASSIGNEE_TICKETS for size in options.documents):
        parser.error(f"--documents must be positive multiples of {ASSIGNEE_TICKETS}")
    if not (0 < options.seconds <= TIMEOUT_S and min(options.rounds, options.memory, *options.clients) > 0):
        parser.error(f"--clients, --rounds, --memory and --seconds must be positive, and --seconds at most {TIMEOUT_S}")
    if options.henge and not options.henge.is_file():
        parser.error(f"there is no henge at {options.henge}")
    if not (options.no_mongodb or options.mongod.is_file()):
        parser.error(f"there is no mongod at {options.mongod}; run `{INSTALL_MONGODB}` in {ROOT}, or give --mongod or --no-mongodb")
    return options


def main() -> None:
    options = parse_options()
    program = options.henge.resolve() if options.henge else build("--bin", "henge")
    mongod = None if options.no_mongodb else options.mongod.resolve()
    for server in filter(None, (program, mongod)):
        print(f"{server.name}: {subprocess.check_output([server, '--version'], text=True).splitlines()[0]}")

    has_missed = False
    with tempfile.TemporaryDirectory() as directory:
        generator = Path(directory) / "query_load"
        subprocess.run(["rustc", "-O", "--edition=2024", "-o", generator, "benches/mongodb/load.rs"], cwd=ROOT, check=True)
        for size in options.documents:
            helpdesk = Helpdesk(size)
            print(f"\n{size:,} tickets of {helpdesk.tenants} tenants\n", flush=True)
            with ExitStack() as servers:
                cluster = servers.enter_context(temporary_cluster(program, [f"--memory={options.memory}GiB"], frontends=["http"]))
                cluster.form(MEMBERS)
                mongodb = []
                if mongod:
                    mongodb = servers.enter_context(replica_set(mongod, MEMBERS, options.memory, cluster.directory, cluster.ports))
                comparison = Comparison(options, generator, helpdesk, cluster, mongodb)
                comparison.prepare()
                comparison.measure()
                has_missed |= comparison.has_missed
    sys.exit(1 if has_missed else 0)


if __name__ == "__main__":
    main()
