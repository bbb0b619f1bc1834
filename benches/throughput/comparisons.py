"""The comparisons of docs/reference/performance.md. Each function is a subcommand, and its parameters are the options.

The published figures depend on these flags and on the order of the runs: measure again after changing either.
"""

from collections.abc import Callable
from dataclasses import replace

from callgrind import Instructions, UnderCallgrind
from common_commands import COMMANDS, MIXES, RATE_LIMITER, Row
from delays import DelayedHenge, DelayedRedis
from fan_out import FanOut
from generators import (
    CpuTime,
    Fill,
    HengeBench,
    Once,
    OneWriter,
    RedisBenchmark,
    RespLoad,
)
from job_libraries import BULLMQ, SIDEKIQ, Jobs
from programs import OTHER_BUILD, REDIS_SERVER
from runner import Comparison, Workload
from systems import SERIAL_PORT_OFFSET, Henge, Kvrocks, Redis

HENGE = Henge("henge", flags="--resp-allow scripts")
VALKEY = Redis("Valkey")


def with_baseline(henge: Henge) -> list[Henge]:
    """Adds the same cluster of another build, if BASELINE names one."""
    return [henge, replace(henge, name="baseline", program=OTHER_BUILD)] if OTHER_BUILD.is_chosen() else [henge]


def commands(rounds: int = 3, seconds: float = 1.0, keys: int = 50_000, pipeline: int = 16) -> Comparison:
    """Common commands and mixes from 50 clients at one or all of three peers, beside Valkey, Kvrocks and any BASELINE."""
    # As durable as henge: the client waits until two nodes have synced its writes.
    waiting = Redis("Valkey WAITAOF")
    spread = replace(HENGE, name="henge, spread", spreads_clients=True)
    systems = [*with_baseline(HENGE), spread, VALKEY, waiting, Kvrocks("Kvrocks")]

    workloads = []
    for row in COMMANDS + MIXES:
        load = replace(row.load(keys), seconds=seconds, pipeline=pipeline, after={waiting: "WAITAOF 1 1 0"})
        workloads.append(Workload(row.name, load, row.needs(keys)))
    for operation in ("put", "get"):
        workloads.append(Workload(f"Native {operation}", HengeBench(operation, keys, seconds, 50, pipeline, fills="first round")))
    return Comparison(systems, workloads, rounds, ratios=[(HENGE, other) for other in systems[1:]], waits_for_idle=True)


def serial(rounds: int = 3, requests: int = 50_000, keys: int = 50_000, backlog: int = 1_000_000) -> Comparison:
    """A queue, hashes and a script on the serial port, from 50 clients at one or all of three peers, beside Valkey with WAITAOF."""
    henge = Henge("henge", flags="--memory 2GiB", port_offset=SERIAL_PORT_OFFSET)
    spread = replace(henge, name="henge, spread", spreads_clients=True)
    waiting = Redis("Valkey WAITAOF")

    def workload(row: Row) -> Workload:
        # The number of requests is fixed, so that each pop finds a job.
        load = replace(row.load(keys), requests=requests, after={waiting: "WAITAOF 1 1 0"})
        return Workload(row.name, load, row.needs(keys))

    def queue(suffix: str) -> list[Workload]:
        rows = [Row(f"LPUSH{suffix}", "LPUSH jobs VALUE"), Row(f"RPOP{suffix}", "RPOP jobs")]
        return [replace(workload(row), needs=(), phase=suffix) for row in rows]

    push, pop = queue(" with a backlog")
    workloads = [
        *queue(""),
        *(workload(row) for row in COMMANDS if row.name in ("HINCRBY", "Rate-limit script")),
        replace(push, relative_to="LPUSH", prepare=Once(Fill("LPUSH jobs VALUE", backlog, first_node_only=True))),
        replace(pop, relative_to="RPOP"),
    ]
    return Comparison([henge, spread, waiting], workloads, rounds, [(henge, waiting), (spread, waiting)], waits_for_idle=True)


def applications(rounds: int = 3, seconds: float = 1.0, keys: int = 50_000) -> Comparison:
    """One client, pipelines, BullMQ and Sidekiq at one serial port of three, beside Valkey and any BASELINE. Needs .ci/install."""
    henge = Henge("henge", flags="--memory 2GiB --resp-allow flush", port_offset=SERIAL_PORT_OFFSET)
    waiting = Redis("Valkey WAITAOF")
    systems = [*with_baseline(henge), VALKEY, waiting]
    rows = {row.name: row for row in COMMANDS}

    def workload(name: str, clients: int, pipeline: int) -> Workload:
        load = replace(rows[name].load(keys), seconds=seconds, clients=clients, pipeline=pipeline, after={waiting: "WAITAOF 1 1 0"})
        return Workload(f"{name} c{clients} P{pipeline}", load, rows[name].needs(keys))

    workloads = [Workload("SET c1 P1", OneWriter(keys, seconds, waiting)), workload("GET", clients=1, pipeline=1)]
    workloads += [workload(name, clients=50, pipeline=16) for name in ("SET", "GET", "EXPIRE")]
    # The libraries cannot send WAITAOF.
    for library in (BULLMQ, SIDEKIQ):
        workloads.append(Workload(library.name, Jobs(library, 3 * seconds), phase="jobs", omits=[waiting]))
    return Comparison(systems, workloads, rounds, ratios=[(henge, other) for other in systems[1:]], waits_for_idle=True)


def delayed(rounds: int = 3, seconds: float = 1.0, keys: int = 100) -> Comparison:
    """One client of the serial port, with 2 ms more for each round trip between nodes and each sync. Needs Linux and cc."""
    henge = DelayedHenge("henge", port_offset=SERIAL_PORT_OFFSET)
    waiting = DelayedRedis("Valkey WAITAOF")
    systems = [*with_baseline(henge), DelayedRedis("Valkey"), waiting]

    # A GET at henge waits for round trips but no sync, and so shows the delay that its timers really add.
    [get] = (row for row in COMMANDS if row.name == "GET")
    workloads = [
        Workload("SET c1 P1", OneWriter(keys, seconds, waiting)),
        Workload("GET c1 P1", replace(get.load(keys), seconds=seconds, clients=1, pipeline=1), get.needs(keys)),
    ]
    return Comparison(systems, workloads, rounds, ratios=[(henge, other) for other in systems[1:]], waits_for_idle=True)


def valkey(rounds: int = 3, requests: int = 100_000, keys: int = 50_000, pipeline: int = 16) -> Comparison:
    """The same commands and MGET from stock redis-benchmark, beside Valkey and any BASELINE. It cannot send mixes or WAITAOF."""
    systems = [*with_baseline(HENGE), VALKEY]
    rows = [*COMMANDS, Row("MGET of 10", "MGET" + " key:#" * 10, fill="SET key:# VALUE")]

    workloads = [Workload(row.name, RedisBenchmark(row.script, requests, keys, pipeline), row.needs(keys)) for row in rows]
    return Comparison(systems, workloads, rounds, ratios=[(HENGE, other) for other in systems[1:]], waits_for_idle=True)


def instructions(rounds: int = 1, seconds: float = 10.0, keys: int = 10_000, pipeline: int = 16, least: float = 3.0) -> Comparison:
    """Instructions per request over three peers, and the functions that take them, beside any BASELINE. Needs valgrind."""
    henge = UnderCallgrind("henge", flags=f"{HENGE.flags} --sync interval:1000")
    # The peers are many times slower than usual. With more writes in flight, they would resend some before the acknowledgement.
    writers = max(1, min(50, 128 // pipeline))
    readers = 64

    workloads = []
    for row in [row for row in COMMANDS + MIXES if not row.lua]:
        load = replace(row.load(keys), seconds=seconds, pipeline=pipeline, clients=writers if row.writes else readers)
        workloads.append(Workload(row.name, Instructions(load, least), row.needs(keys, clients=8)))

    fill = HengeBench("get", keys, seconds=0.1, connections=8, warm_up_seconds=0)
    for operation, connections in (("put", writers), ("get", readers)):
        bench = HengeBench(operation, keys, seconds, connections, pipeline, fills="never", warm_up_seconds=0)
        workloads.append(Workload(f"native {operation}", Instructions(bench, least), [fill]))
    return Comparison(with_baseline(henge), workloads, rounds)


def baseline(rounds: int = 6, seconds: float = 1.0, keys: int = 50_000, sync: str = "always") -> Comparison:
    """Redis commands at all of three peers, on distinct keys and on one hot key, beside BASELINE."""
    new = Henge("henge", flags=f"--sync {sync}")
    old = Henge("baseline", OTHER_BUILD, flags=f"--sync {sync}")

    def unpipelined(script: str, clients: int) -> RespLoad:
        return RespLoad(script, keys, seconds, clients, pipeline=1)

    # Every run then finds its keys, whichever workloads are selected and however fast the build is.
    fills = [Fill(script, keys) for script in ("SET key:# VALUE", "INCR counter:#", "HSET hash:# field VALUE")]

    workloads = []
    for pipeline in (16, 1):
        for script in ("SET key:# VALUE", "GET key:#", "INCR counter:#", "HSET hash:# field VALUE"):
            load = RespLoad(script, keys, seconds, pipeline=pipeline)
            workloads.append(Workload(f"{script.split()[0]} c50 P{pipeline}", load, fills))

        # Deleting a missing key would write nothing.
        delete = RespLoad("DEL deleted:#", keys, seconds, pipeline=pipeline, requests=keys)
        workloads.append(Workload(f"DEL c50 P{pipeline}", delete, prepare=Fill("SET deleted:# VALUE", keys)))

    workloads += [
        Workload("SET c1", unpipelined("SET key:# VALUE", clients=1), fills),
        Workload("INCR c1", unpipelined("INCR counter:#", clients=1), fills),
        Workload("hot block", unpipelined("MULTI; INCR limit; EXPIRE limit 3600 NX; EXEC", clients=48), relative_to="hot HINCRBY"),
        Workload("hot HINCRBY", unpipelined("HINCRBY hash field 1", clients=48)),
        Workload("hot INCR", unpipelined("INCR counter", clients=48)),
        Workload("hot SET", unpipelined("SET key VALUE", clients=48)),
    ]
    return Comparison([new, old], workloads, rounds, ratios=[(new, old)])


def scripts(rounds: int = 9, seconds: float = 1.0, keys: int = 50_000) -> Comparison:
    """A rate limiter's script from 48 clients at all of three peers, beside Valkey, where WAIT 1 follows each command."""

    def load(command: str) -> RespLoad:
        return RespLoad(command, keys, seconds, clients=48, pipeline=1, after={VALKEY: "WAIT 1 0"})

    workloads = [
        Workload("hot HINCRBY", load("HINCRBY hash field 1")),
        Workload("hot script", load(f"EVALSHA {RATE_LIMITER.sha1()} 1 limit"), [RATE_LIMITER]),
        Workload("distinct keys", load(f"EVALSHA {RATE_LIMITER.sha1()} 1 limit:#"), [RATE_LIMITER]),
    ]
    return Comparison([HENGE, VALKEY], workloads, rounds, ratios=[(HENGE, VALKEY)], rotates=False)


def cpu(rounds: int = 5, requests: int = 400_000, keys: int = 50_000, threads: int = 1) -> Comparison:
    """CPU time per SET and GET, with and without frontend threads, and with three and nine peers. Needs Linux."""
    systems = [
        Henge("3 peers", flags="--frontend-threads 0"),
        Henge(f"3 peers, threads: {threads}", flags=f"--frontend-threads {threads}"),
        Henge("9 peers", peers=9, flags="--frontend-threads 0"),
    ]
    workloads = [
        Workload("SET", CpuTime(RedisBenchmark("SET key:# VALUE", requests, keys))),
        Workload("GET", CpuTime(RedisBenchmark("GET key:#", requests, keys)), [Fill("SET key:# VALUE", keys)]),
    ]
    return Comparison(systems, workloads, rounds, rotates=False)


def native(
    rounds: int = 3, seconds: float = 5.0, keys: int = 100_000, connections: int = 64, pipelines: tuple[int, ...] = (1, 16)
) -> Comparison:
    """The native protocol in two sync modes, beside a Redis primary that syncs every second and waits for one replica."""
    interval = Henge("interval:1000", flags="--sync interval:1000")
    always = Henge("always", flags="--sync always")
    redis = Redis("redis", REDIS_SERVER, appendfsync="everysec")

    workloads = []
    for pipeline in pipelines:
        for operation in ("put", "get"):
            load = HengeBench(operation, keys, seconds, connections, pipeline, fills="first round")
            workloads.append(Workload(f"{operation} P{pipeline}", load))
    return Comparison([interval, redis, always], workloads, rounds, ratios=[(interval, redis), (always, redis)])


def client(rounds: int = 5, seconds: float = 3.0, keys: int = 100_000) -> Comparison:
    """The Rust client beside raw connections, with 1,024 requests in flight at three peers."""
    workloads = []
    for operation in ("put", "get"):
        raw = Workload(f"{operation} raw c64 P16", HengeBench(operation, keys, seconds), phase=operation)
        workloads.append(raw)

        for clients, pipeline in ((64, 16), (1, 1024)):
            load = HengeBench(operation, keys, seconds, clients, pipeline, route="client")
            workloads.append(Workload(f"{operation} client c{clients} P{pipeline}", load, relative_to=raw.name, phase=operation))
    return Comparison([HENGE], workloads, rounds)


def tls(rounds: int = 6, requests: int = 500_000, seconds: float = 3.0, keys: int = 50_000) -> Comparison:
    """Three peers with TLS and tokens beside three without. Needs a redis-benchmark with TLS."""
    plaintext = Henge("plaintext")
    secured = Henge("TLS", flags="--tls")

    workloads = [
        Workload("put", HengeBench("put", keys, seconds)),
        Workload("get", HengeBench("get", keys, seconds)),
        Workload("SET", RedisBenchmark("-d 100 -t SET", requests, keys)),
        Workload("GET", RedisBenchmark("-d 100 -t GET", requests, keys), [RedisBenchmark("-d 100 -t SET", requests, keys)]),
    ]
    return Comparison([plaintext, secured], workloads, rounds, ratios=[(secured, plaintext)])


def zsets(rounds: int = 3, seconds: float = 1.0, keys: int = 50_000) -> Comparison:
    """ZADD beside HSET, and commands on one sorted set of 200 and of 20,000 members, beside Valkey."""
    workloads = [
        Workload("HSET", RespLoad("HSET hash:# field #", keys, seconds)),
        Workload("ZADD", RespLoad("ZADD zset:# # member", keys, seconds), relative_to="HSET"),
    ]

    scripts = {"ZADD": "ZADD $ # m#", "ZRANK": "ZRANK $ m#", "Range of ten": "ZRANGE $ # +inf BYSCORE LIMIT 0 10"}
    for name, script in scripts.items():
        for members in (200, 20_000):
            key = f"{{board}}{members}"
            load = RespLoad(script.replace("$", key), members, seconds, pipeline=1, order="uniform")
            smaller = f"{name} among 200" if members > 200 else None
            workloads.append(Workload(f"{name} among {members}", load, [Fill(f"ZADD {key} # m#", members)], relative_to=smaller))
    return Comparison([HENGE, VALKEY], workloads, rounds, ratios=[(HENGE, VALKEY)], waits_for_idle=True)


def channels(rounds: int = 3, subscribers: int = 100, messages: int = 32_000) -> Comparison:
    """Deliveries of one channel from 50 publishers, over three peers, beside Valkey."""
    workloads = [Workload(f"Pipeline of {pipeline}", FanOut(subscribers, messages, pipeline)) for pipeline in (1, 16)]
    return Comparison([HENGE, VALKEY], workloads, rounds, ratios=[(HENGE, VALKEY)], waits_for_idle=True)


COMPARISONS: list[Callable[..., Comparison]] = [
    commands,
    serial,
    applications,
    delayed,
    valkey,
    instructions,
    baseline,
    scripts,
    zsets,
    channels,
    cpu,
    native,
    client,
    tls,
]
