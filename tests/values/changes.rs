//! The ways to change a value, and what each means. [`tables`](super::tables) combines them with the options that the product
//! lists for them, and fails for anything that it lists and this file does not.
//!
//! A request is a line of words. In HTTP, `?name=…` is in the query, `.name=…` is a member of the body or of its one entry,
//! `Name=…` is a header, and any other word is the body. `#` is the key, and `@` another with its hash tag. Words that begin with
//! `$` are [filled in](super::requests).

use super::model::Meaning::{
    self, Atomic, Context, ExpireKey, IfAbsent, IfDocument, IfKeyMatches, IfPathMatches, Neutral, Renew, Written,
};
use super::model::Step::{
    self, AddMember, Append, AppendElement, At, Delete, Expire, FirstByte, If, Increment, IncrementFloat, Needs, Only, Overwrite,
    Put, RemoveMember, Revise, Set, Update, With,
};
use super::model::Ttl::{Is, Keep, OfKey};
use super::model::{Key, MEMBER, Minutes, NEVER, Parts};

/// A request, and its effect.
pub type Way = (&'static str, &'static [Step]);

/// Every TTL that a change sets.
pub const TWO_HOURS: Minutes = 120;

const NEW_BYTES: Parts = &[("", "bytes new")];
const NEW_TEXT: Parts = &[("", "text/plain new")];
const NEW_DOCUMENT: Parts = &[("n", "json 20"), ("rank", "json 1")];
const NEW_SET: Parts = &[("new", MEMBER)];
/// The score of the place at 0° N, 0° E.
const PLACE: &str = "json 3377699720527872E-0";

const PUT_BYTES: &[Step] = &[Put(NEW_BYTES)];
const PUT_TEXT: &[Step] = &[Put(NEW_TEXT)];
const PUT_DOCUMENT: &[Step] = &[Put(NEW_DOCUMENT)];
const SET_N: &[Step] = &[Set("n", "json 20")];
const SET_RANK: &[Step] = &[Set("rank", "json 1")];
const MERGE: &[Step] = &[At(""), Set("n", "json 20"), Delete("name"), Set("rank", "json 1")];
const MERGE_AT_HOME: &[Step] = &[At("home"), Set("home.floor", "json 2")];
const COUNT: &[Step] = &[Increment("", 5, "counter 0")];
const COUNT_N: &[Step] = &[Increment("n", 5, "counter 0")];
const COUNT_RANK: &[Step] = &[Increment("rank", 5, "counter 0")];
const DELETE: &[Step] = &[Delete("")];
const DELETE_N: &[Step] = &[Delete("n")];
const EXPIRE: &[Step] = &[Expire(TWO_HOURS)];
/// A PUT would make a document of the JSON text that S3 has stored.
const CAN_PUT_BACK: Step = Only(|key| key.exists() && !key.is_large() && !key.is_from_s3());
const CAN_SWAP: Step = Needs(|key| !key.is_large() && !key.is_set() && key.kind() != "counter");

const HTTP: &[Way] = &[
    ("PUT /kv/# new", PUT_BYTES),
    ("PUT /kv/# Content-Type=text/plain new", PUT_TEXT),
    ("PUT /kv/# $LARGE", &[Put(&[("", "large 1200000")])]),
    ("PUT /kv/# Content-Type=$TYPE $EDITED", &[CAN_PUT_BACK, With(Is(NEVER)), Overwrite]),
    ("PATCH /kv/# ?expire=7200", &[Needs(Key::exists), Expire(TWO_HOURS)]),
    ("PATCH /kv/# ?expire=never", &[Needs(Key::exists), Expire(NEVER)]),
    ("DELETE /kv/#", DELETE),
    (r#"PUT /doc/# {"n":20,"rank":1}"#, PUT_DOCUMENT),
    ("PUT /doc/# ?path=rank 1", SET_RANK),
    ("PUT /doc/#/n 20", SET_N),
    (r#"PATCH /doc/# {"n":20,"name":null,"rank":1}"#, MERGE),
    ("PATCH /doc/# ?expire=never {}", &[Needs(Key::exists), Expire(NEVER)]),
    ("PATCH /doc/# ?path=n 20", SET_N),
    (r#"PATCH /doc/#/home {"floor":2}"#, MERGE_AT_HOME),
    ("POST /doc/# .increment=5", COUNT),
    ("POST /doc/# ?path=rank .increment=5", COUNT_RANK),
    ("POST /doc/#/n .increment=5", COUNT_N),
    (r#"POST /doc/# .add=["new"]"#, &[AddMember("")]),
    (r#"POST /doc/# .remove=["name"]"#, &[RemoveMember("")]),
    (r#"POST /doc/#/tags .add=["new"] .remove=["name"]"#, &[AddMember("tags"), RemoveMember("tags")]),
    ("POST /doc/# .append=[7]", &[AppendElement("")]),
    ("POST /doc/#/list .append=[7]", &[AppendElement("list")]),
    ("DELETE /doc/#", DELETE),
    ("DELETE /doc/# ?path=n", DELETE_N),
    ("DELETE /doc/#/n", DELETE_N),
    (r#"POST /batch/put .json={"n":20,"rank":1}"#, PUT_DOCUMENT),
    (r#"POST /batch/put .text="new""#, PUT_BYTES),
    (r#"POST /batch/put .base64="bmV3" .content_type="text/plain""#, PUT_TEXT),
    ("POST /batch/delete", &[Needs(|key| !key.is_from_s3()), Delete("")]),
    (r#"POST /transact .if_match="*""#, &[Needs(Key::exists)]),
    (r#"POST /transact .json={"n":20,"rank":1}"#, PUT_DOCUMENT),
    (r#"POST /transact .text="new""#, PUT_BYTES),
    (r#"POST /transact .base64="bmV3" .content_type="text/plain""#, PUT_TEXT),
    (r#"POST /transact .path="n" .json=20"#, SET_N),
    (r#"POST /transact .merge={"n":20,"name":null,"rank":1}"#, MERGE),
    ("POST /transact .increment=5", &[Increment("", 5, "json 0")]),
    (r#"POST /transact .path="n" .increment=5"#, &[Increment("n", 5, "json 0")]),
    (r#"POST /transact .path="list" .append=[7]"#, &[AppendElement("list")]),
    (r#"POST /transact .path="tags" .add=["new"] .remove=["name"]"#, &[AddMember("tags"), RemoveMember("tags")]),
    ("POST /transact .delete=true", DELETE),
    (r#"POST /transact .path="n" .delete=true"#, DELETE_N),
];

const COMMAND_LINE: &[Way] = &[
    (r#"henge put # {"n":20,"rank":1}"#, PUT_DOCUMENT),
    ("henge put # --raw new", PUT_BYTES),
    ("henge put # --type=text/plain --file=$FILE", PUT_TEXT),
    ("henge patch #.n 20", SET_N),
    (r#"henge patch # --merge={"n":20,"name":null,"rank":1}"#, MERGE),
    ("henge patch #.list --append 7", &[AppendElement("list")]),
    ("henge incr # 5", COUNT),
    ("henge incr # --path=n 5", COUNT_N),
    ("henge expire # 2h", &[Needs(Key::exists), Expire(TWO_HOURS)]),
    ("henge expire # never", &[Needs(Key::exists), Expire(NEVER)]),
    ("henge del #", DELETE),
    ("henge del #.n", DELETE_N),
    ("henge update # -- sed s/10/20/", &[Needs(Key::exists), CAN_SWAP, Revise]),
    ("henge update # --default=10 -- sed s/10/20/", &[Only(Key::is_missing), Put(&[("", "json 20")])]),
];

const RUST: &[Way] = &[
    ("Db::put", PUT_BYTES),
    ("Db::patch", SET_N),
    ("Db::increment", COUNT),
    ("Db::delete", DELETE),
    ("Db::update", &[Only(Key::exists), Needs(|key| !key.is_large()), Update]),
    ("Db::compare_and_swap", &[Only(Key::exists), CAN_SWAP, Revise]),
    ("Client::increment", COUNT_N),
    ("Client::elements", &[AddMember("")]),
    ("Mutation::Add", &[Increment("", 5, "bytes 0")]),
    ("Mutation::AddToField", &[Increment("n", 5, r#"json "0""#)]),
    ("Mutation::Append", &[Needs(|key| !key.is_large() && !key.is_set()), Append]),
    ("Mutation::Merge", MERGE),
    ("Mutation::Elements", &[AddMember("")]),
    ("Mutation::Expire", EXPIRE),
];

/// The library has no table that a test could read, so this stands for one.
pub const RUST_OPTIONS: &[(&str, &str)] = &[
    ("Db::put Db::patch", "ttl() persist() context() if_match() if_absent()"),
    ("Db::increment Db::update Db::compare_and_swap Mutation::Merge Mutation::Elements", "ttl() persist()"),
    ("Db::delete", "context() if_match() if_absent()"),
];

const STRING: Step = Needs(Key::fits_string);
const HASH: Step = Needs(Key::fits_hash);
const SET: Step = Needs(Key::fits_set);
const SORTED_SET: Step = Needs(Key::fits_sorted_set);
const JSON: Step = Needs(Key::fits_json);

const PUT_EXPIRING: &[Step] = &[With(Is(TWO_HOURS)), Put(NEW_BYTES)];
const PUT_IF_MISSING: &[Step] = &[If(Key::is_missing), Put(NEW_BYTES)];
const SET_FIELD: &[Step] = &[HASH, With(OfKey), Set("n", r#"json "20""#)];
const REMOVE_LOWEST: &[Step] = &[SORTED_SET, Delete("name")];
const STORE_SCORES: &[Step] = &[Put(&[("rank", PLACE)])];

/// The last command is the change. The table of commands does not list their options, so those that matter are spelled out.
const REDIS: &[Way] = &[
    ("SET # new", PUT_BYTES),
    ("SET # new EX 7200", PUT_EXPIRING),
    ("SET # new PXAT $MILLISECONDS", PUT_EXPIRING),
    ("SET # new KEEPTTL", &[With(Keep), Put(NEW_BYTES)]),
    ("SET # new NX", PUT_IF_MISSING),
    ("SET # new XX KEEPTTL", &[If(Key::exists), With(Keep), Put(NEW_BYTES)]),
    ("SET # new GET", &[STRING, Put(NEW_BYTES)]),
    ("SET # new IFNE x", &[STRING, Put(NEW_BYTES)]),
    ("SETEX # 7200 new", PUT_EXPIRING),
    ("PSETEX # 7200000 new", PUT_EXPIRING),
    ("SETNX # new", PUT_IF_MISSING),
    ("GETSET # new", &[STRING, Put(NEW_BYTES)]),
    ("MSET # new @ new", PUT_BYTES),
    ("MSETNX # new @ new", PUT_IF_MISSING),
    ("MSETEX 1 # new EX 7200", PUT_EXPIRING),
    ("APPEND # !", &[STRING, Append]),
    ("SETRANGE # 0 x", &[STRING, FirstByte(|_| b'x')]),
    ("BITFIELD # SET u8 0 120", &[STRING, FirstByte(|_| b'x')]),
    ("SETBIT # 5 1", &[STRING, FirstByte(|byte| byte | 4)]),
    ("INCR #", &[Increment("", 1, "counter 0")]),
    ("DECR #", &[Increment("", -1, "counter 0")]),
    ("INCRBY # 5", COUNT),
    ("DECRBY # -5", COUNT),
    ("INCRBYFLOAT # 5", &[IncrementFloat("", 5, "bytes 0")]),
    ("DEL #", DELETE),
    ("UNLINK #", DELETE),
    ("GETDEL #", &[STRING, Delete("")]),
    ("DELEX # IFNE x", &[STRING, Delete("")]),
    ("DELIFEQ # 10", &[STRING, If(|key| key.text() == "10"), Delete("")]),
    ("EXPIRE # 7200", EXPIRE),
    ("EXPIRE # 7200 NX", &[If(|key| key.ttl() == NEVER), Expire(TWO_HOURS)]),
    ("EXPIRE # 7200 GT", &[If(|key| key.ttl() < TWO_HOURS), Expire(TWO_HOURS)]),
    ("PEXPIRE # 7200000", EXPIRE),
    ("EXPIREAT # $SECONDS", EXPIRE),
    ("PEXPIREAT # $MILLISECONDS", EXPIRE),
    ("PERSIST #", &[Expire(NEVER)]),
    ("GETEX # EX 7200", &[STRING, Expire(TWO_HOURS)]),
    ("GETEX # PERSIST", &[STRING, Expire(NEVER)]),
    ("HSET # n 20", SET_FIELD),
    ("HMSET # n 20", SET_FIELD),
    ("HSETNX # rank 1", &[HASH, Set("rank", r#"json "1""#)]),
    ("HINCRBY # n 5", &[HASH, Increment("n", 5, r#"json "0""#)]),
    ("HINCRBYFLOAT # n 5", &[HASH, IncrementFloat("n", 5, r#"json "0""#)]),
    ("HDEL # n", &[HASH, Delete("n")]),
    (r#"JSON.SET # $ {"n":20,"rank":1}"#, &[JSON, With(OfKey), Put(NEW_DOCUMENT)]),
    ("JSON.SET # $.n 20", &[JSON, Needs(Key::exists), If(Key::is_object), With(OfKey), Set("n", "json 20")]),
    ("JSON.DEL # $.n", &[JSON, Delete("n")]),
    ("SADD # new", &[SET, AddMember("")]),
    ("SADD @ new; SMOVE @ # new", &[SET, AddMember("")]),
    ("SREM # name", &[SET, RemoveMember("")]),
    ("SPOP # 2", &[SET, Delete("")]),
    ("ZADD # 5 rank", &[SORTED_SET, Set("rank", "json 5E-0")]),
    ("ZADD # NX 5 rank", &[SORTED_SET, Set("rank", "json 5E-0")]),
    ("ZINCRBY # 5 rank", &[SORTED_SET, Set("rank", "json 5E-0")]),
    ("GEOADD # 0 0 rank", &[SORTED_SET, Set("rank", PLACE)]),
    ("ZREM # name", REMOVE_LOWEST),
    ("ZPOPMIN #", REMOVE_LOWEST),
    ("ZMPOP 1 # MIN", REMOVE_LOWEST),
    ("ZREMRANGEBYRANK # 0 0", REMOVE_LOWEST),
    ("ZREMRANGEBYSCORE # 0 5", REMOVE_LOWEST),
    ("ZREMRANGEBYLEX # - +", &[SORTED_SET, Delete("")]),
    ("ZPOPMAX #", &[SORTED_SET, Delete("n")]),
    ("SET @ new EX 7200; RENAME @ #", PUT_EXPIRING),
    ("SET @ new; RENAMENX @ #", PUT_IF_MISSING),
    ("SET @ new; COPY @ # REPLACE", PUT_BYTES),
    ("SET @ new; BITOP OR # @", PUT_BYTES),
    ("SADD @ new; SUNIONSTORE # @", &[Put(NEW_SET)]),
    ("SADD @ new; SINTERSTORE # @", &[Put(NEW_SET)]),
    ("SADD @ new; SDIFFSTORE # @", &[Put(NEW_SET)]),
    ("GEOADD @ 0 0 rank; ZUNIONSTORE # 1 @", STORE_SCORES),
    ("GEOADD @ 0 0 rank; ZINTERSTORE # 1 @", STORE_SCORES),
    ("GEOADD @ 0 0 rank; ZDIFFSTORE # 1 @", STORE_SCORES),
    ("GEOADD @ 0 0 rank; ZRANGESTORE # @ 0 -1", STORE_SCORES),
    ("GEOADD @ 0 0 rank; GEORADIUS @ 0 0 1 km STORE #", STORE_SCORES),
    ("GEOADD @ 0 0 rank; GEORADIUSBYMEMBER @ rank 1 km STORE #", STORE_SCORES),
    ("GEOADD @ 0 0 rank; GEOSEARCHSTORE # @ FROMMEMBER rank BYRADIUS 1 km", STORE_SCORES),
];

pub const WAYS: [&[Way]; 4] = [HTTP, COMMAND_LINE, RUST, REDIS];

/// Each is added to every request whose route or command has that parameter.
pub const OPTIONS: &[(&str, Meaning)] = &[
    ("?ttl=7200", Written(Is(TWO_HOURS))),
    ("?ttl=keep", Written(Keep)),
    ("?ttl=never", Written(Is(NEVER))),
    ("?expire=7200", Renew(TWO_HOURS)),
    ("?expire=never", Renew(NEVER)),
    ("?w=one", Neutral),
    ("?w=all", Neutral),
    ("?strict", Neutral),
    ("Henge-Context=$CONTEXT", Context),
    (r#"If-Match="$ETAG""#, IfPathMatches),
    ("If-None-Match=*", IfAbsent),
    ("?if=nothing missing", IfDocument),
    ("Idempotency-Key=#", Neutral),
    (".ttl=7200", Written(Is(TWO_HOURS))),
    (r#".ttl="keep""#, Written(Keep)),
    (r#".ttl="never""#, Written(Is(NEVER))),
    (".expire=7200", ExpireKey(TWO_HOURS)),
    (r#".expire="never""#, ExpireKey(NEVER)),
    (r#".context="$CONTEXT""#, Context),
    (r#".if_match="$ETAG""#, IfPathMatches),
    (".if_absent=true", IfAbsent),
    (r#".if="nothing missing""#, IfDocument),
    ("--ttl=2h", Written(Is(TWO_HOURS))),
    ("--keep-ttl", Written(Keep)),
    ("--persist", Written(Is(NEVER))),
    ("--w=one", Neutral),
    ("--w=all", Neutral),
    ("--strict", Neutral),
    ("--lww", Neutral),
    ("--context=$CONTEXT", Context),
    ("--if-match=$ETAG", IfKeyMatches),
    ("--if-absent", IfAbsent),
    ("--if=nothing missing", IfDocument),
    ("ttl()", Written(Is(TWO_HOURS))),
    ("persist()", Written(Is(NEVER))),
    ("context()", Context),
    ("if_match()", IfKeyMatches),
    ("if_absent()", IfAbsent),
    ("MULTI", Atomic),
    ("WATCH", Atomic),
    ("EVAL", Atomic),
];

/// A request must be refused if it has words that begin with each of these.
pub const CONTRADICTIONS: &[&str] = &[
    "?expire ?ttl",
    "?expire ?w=all",
    "?expire Henge-Context",
    "$LARGE ?w=all",
    ".append ?w=all",
    ".append Henge-Context",
    "--append --w",
    "--append --context",
    ".ttl .delete",
    r#".ttl .if_match="*""#,
    ".ttl=7200 .path .increment",
    r#".ttl="never" .path .increment"#,
];

/// Operations and parameters that are not crossed, and why.
pub const EXCLUDED: &[(&str, &str)] = &[
    ("POST /batch/get, POST /changes", "they only read"),
    ("henge get, henge query, henge why, henge scan, henge watch, henge export, henge backup, henge history", "they only read"),
    (
        "henge up, henge serve, henge config, henge check, henge form, henge status, henge ring, henge cluster, henge top, \
         henge token, henge tls, henge health, henge gen, henge completions, henge help",
        "they touch no key",
    ),
    ("henge load, henge restore", "they write whole keys, and are among the sources"),
    ("henge mirror", "it writes whole keys, as a restore does"),
    ("henge shell, henge bench", "they send the requests of other commands"),
    ("DELETE /keys, --prefix, --all, --yes, FLUSHDB, FLUSHALL", "they delete many keys, whatever those hold"),
    ("PFADD, PFMERGE, RESTORE, RESTORE-ASKING", "their bytes are binary, and tests/resp/payloads.rs compares them with Redis's"),
    ("?receipt, ?return, .return, --return, --verbose, --print-context, --etag", "they change only the output"),
    ("?deadline, --deadline, --attempts, Henge-Checksum", "they only decide whether a request fails"),
    (".key, --db", "they name the key"),
    ("?w=quorum", "it is the default"),
];
