"""The rows of the main table. Different write commands have different keys, so that no row changes what another measures."""

from dataclasses import dataclass

from generators import Fill, KeyOrder, Load, LuaScript, RespLoad

RATE_LIMITER = LuaScript("local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 3600) end return n")


@dataclass
class Row:
    name: str
    # See `resp_load --help`.
    script: str
    # Creates each key beforehand, so that slow and fast systems do the same work. The default is the script itself.
    fill: str | None = None
    lua: LuaScript | None = None
    order: KeyOrder = "uniform"
    writes: bool = True
    misses_percent_max: float = 0

    def load(self, keys: int) -> RespLoad:
        return RespLoad(self.script, keys, order=self.order, misses_percent_max=self.misses_percent_max, first_node_only=True)

    def needs(self, keys: int, clients: int = 50) -> list[Load]:
        fill = Fill(self.fill or self.script, keys, clients, first_node_only=True)
        return [self.lua, fill] if self.lua else [fill]


COMMANDS = [
    Row("SET", "SET key:# VALUE"),
    Row("SET EX", "SET cached:# VALUE EX 86400"),
    Row("INCR", "INCR counter:#"),
    Row("EXPIRE", "EXPIRE refreshed:# 86400", fill="SET refreshed:# VALUE EX 86400"),
    # Replacing a field returns 0.
    Row("HSET", "HSET hash:# field VALUE", misses_percent_max=100),
    # Most locks expire before their key recurs: at 100,000 a second, 2% of 50,000 are held.
    Row("SET NX PX", "SET lock:# VALUE NX PX 10", misses_percent_max=50),
    Row("HINCRBY", "HINCRBY totals:# field 1"),
    Row("Rate-limit script", f"EVALSHA {RATE_LIMITER.sha1()} 1 limit:#", lua=RATE_LIMITER),
    Row("HGETALL", "HGETALL hash:#", fill="HSET hash:# field VALUE", writes=False),
    Row("GET", "GET key:#", fill="SET key:# VALUE", writes=False),
]

# These have YCSB's proportions and skew, but a record is one string. The read and the write of F count as one request. They travel
# in the same pipeline, and as in YCSB they are not a transaction.
MIXES = [
    Row("YCSB A", "50% GET record:# | 50% SET record:# VALUE", fill="SET record:# VALUE", order="zipfian"),
    Row("YCSB B", "95% GET record:# | 5% SET record:# VALUE", fill="SET record:# VALUE", order="zipfian"),
    Row("YCSB F", "50% GET record:# | 50% GET record:#; SET record:# VALUE", fill="SET record:# VALUE", order="zipfian"),
]
