"""The comparisons of docs/reference/performance.md. Each function is a subcommand, and its parameters are the options.

The published figures depend on these flags and on the order of the runs: measure again after changing either.
"""

from collections.abc import Callable

from generators import CpuTime, HengeBench, LuaScript, RedisBenchmark, RespLoad
from programs import OTHER_BUILD, REDIS_SERVER
from runner import Comparison, Workload
from systems import Henge, Redis

HENGE = Henge("henge")
BASELINE = Henge("baseline", OTHER_BUILD)
VALKEY = Redis("valkey")

RATE_LIMITER = LuaScript("local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 3600) end return n")


def valkey(rounds: int = 6, requests: int = 500_000, seconds: float = 3.0, keys: int = 50_000) -> Comparison:
    """Stock redis-benchmark at one of three peers, beside BASELINE and Valkey (or Redis 7.2+). All sync every write."""
    # Equal guarantees: a write is synced on two nodes. redis-benchmark cannot end a pipeline with another command.
    durable_set = RespLoad("SET durable:# VALUE", keys, seconds, first_node_only=True, after={VALKEY: "WAITAOF 1 1 0"})

    # The reads follow the writes, so that they find values.
    workloads = [
        Workload("SET", RedisBenchmark("SET key:# VALUE", requests, keys)),
        Workload("GET", RedisBenchmark("GET key:#", requests, keys)),
        Workload("MGET of 10", RedisBenchmark("MGET" + " key:#" * 10, requests // 5, keys)),
        Workload("SET EX", RedisBenchmark("SET session:# VALUE EX 3600", requests, keys)),
        Workload("INCR", RedisBenchmark("INCR counter:#", requests // 2, keys)),
        Workload("SET, WAITAOF", durable_set),
    ]
    return Comparison([HENGE, BASELINE, VALKEY], workloads, rounds, ratios=[(HENGE, BASELINE), (HENGE, VALKEY)])


def baseline(rounds: int = 6, seconds: float = 1.0, keys: int = 50_000, sync: str = "always") -> Comparison:
    """Redis commands at all of three peers, on distinct keys and on one hot key, beside BASELINE."""
    new = Henge("henge", flags=f"--sync {sync}")
    old = Henge("baseline", OTHER_BUILD, flags=f"--sync {sync}")

    def fill(script: str) -> RespLoad:
        return RespLoad(script, keys, once=True)

    def unpipelined(script: str, clients: int) -> RespLoad:
        return RespLoad(script, keys, seconds, clients, pipeline=1)

    workloads = []
    for pipeline in (16, 1):
        for script in ("SET key:# VALUE", "GET key:#", "INCR counter:#", "HSET hash:# field VALUE"):
            workloads.append(Workload(f"{script.split()[0]} c50 P{pipeline}", RespLoad(script, keys, seconds, pipeline=pipeline)))

        # Deleting a missing key would write nothing.
        delete = RespLoad("DEL deleted:#", keys, seconds, pipeline=pipeline, once=True)
        workloads.append(Workload(f"DEL c50 P{pipeline}", delete, prepare=fill("SET deleted:# VALUE")))

    workloads += [
        Workload("SET c1", unpipelined("SET key:# VALUE", clients=1)),
        Workload("INCR c1", unpipelined("INCR counter:#", clients=1)),
        Workload("hot block", unpipelined("MULTI; INCR limit; EXPIRE limit 3600 NX; EXEC", clients=48), relative_to="hot HINCRBY"),
        Workload("hot HINCRBY", unpipelined("HINCRBY hash field 1", clients=48)),
        Workload("hot INCR", unpipelined("INCR counter", clients=48)),
        Workload("hot SET", unpipelined("SET key VALUE", clients=48)),
    ]

    # Every run then finds its keys, whichever workloads are selected and however fast the build is.
    fills = [fill("SET key:# VALUE"), fill("INCR counter:#"), fill("HSET hash:# field VALUE")]
    return Comparison([new, old], workloads, rounds, ratios=[(new, old)], prepare=fills)


def scripts(rounds: int = 9, seconds: float = 1.0, keys: int = 50_000) -> Comparison:
    """A rate limiter's script from 48 clients at all of three peers, beside Valkey, where WAIT 1 follows each command."""
    henge = Henge("henge", flags="--resp-allow scripts")

    def load(command: str) -> RespLoad:
        return RespLoad(command, keys, seconds, clients=48, pipeline=1, after={VALKEY: "WAIT 1 0"})

    workloads = [
        Workload("hot HINCRBY", load("HINCRBY hash field 1")),
        Workload("hot script", load(f"EVALSHA {RATE_LIMITER.sha1()} 1 limit")),
        Workload("distinct keys", load(f"EVALSHA {RATE_LIMITER.sha1()} 1 limit:#")),
    ]
    return Comparison([henge, VALKEY], workloads, rounds, ratios=[(henge, VALKEY)], prepare=[RATE_LIMITER], rotates=False)


def cpu(rounds: int = 5, requests: int = 400_000, keys: int = 50_000, threads: int = 1) -> Comparison:
    """CPU time per SET and GET, with and without frontend threads, and with three and nine peers. Needs Linux and pgrep."""
    systems = [
        Henge("3 peers", flags="--frontend-threads 0"),
        Henge(f"3 peers, threads: {threads}", flags=f"--frontend-threads {threads}"),
        Henge("9 peers", peers=9, flags="--frontend-threads 0"),
    ]
    workloads = [
        Workload("SET", CpuTime(RedisBenchmark("SET key:# VALUE", requests, keys))),
        Workload("GET", CpuTime(RedisBenchmark("GET key:#", requests, keys))),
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
            load = HengeBench(operation, keys, seconds, connections, pipeline, refills=False)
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
        Workload("GET", RedisBenchmark("-d 100 -t GET", requests, keys)),
    ]
    return Comparison([plaintext, secured], workloads, rounds, ratios=[(secured, plaintext)])


COMPARISONS: list[Callable[..., Comparison]] = [valkey, baseline, scripts, cpu, native, client, tls]
