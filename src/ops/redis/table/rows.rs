//! The table of all commands.
//!
//! A row has a command's name, group, arity, keys, handler and summary, followed by the columns that differ from their defaults.
//! Other modules read these columns instead of comparing names.

use super::command::Handler::{self, Channel, Flush, Read, Scan, Script, Transaction, Write};
use super::command::Keys::{
    self, All, AllButFirst, AllButLast, Counted, CountedFirst, CountedPairs, First, FirstAndCounted, FirstAndStore, FirstTwo,
    Pairs, Second,
};
use super::command::{Args, Command, Control, Local};
use super::property::Flag::{
    self, AllDatabases, AlwaysBlock, Blocking, FormsKeys, Function, Introspection, LargeValue, NoAuth, NoBlock, NotQueued,
    OneTransaction, PlainWrite, Publishes, ReadOnlyScript, ScriptByDigest, SerialOnly, WhileSubscribed,
};
use super::property::Group::{
    self, Bitmaps, Connection, Generic, Geo, Hashes, HyperLogLogs, Json, Lists, PubSub, Scripting, Server, Sets, SortedSets,
    Streams, Strings, Transactions,
};
use super::property::{Members, PlainForm, TypeGuard};
use crate::message::operation::Operation;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::commands::{
    algebra, atomic, bitfield, bits, channels, counters, expiry, field_expiry, flush, geo, hashes, hyperloglog, json, keys, lists,
    object, payloads, random, rename, scan, sets, sort, sorted_sets as zsets, streams, strings, subsequence, version,
};
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::formed_keys::FormedKeys;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandFuture, CommandResult, ReadAs, Response};
use crate::ops::redis::unsupported;
use bytes::Bytes;
use std::rc::Rc;

/// Turns a handler into a function that returns a future which owns the arguments.
macro_rules! run {
    ($handler:path) => {
        |db, args| Box::pin(async move { $handler(&db, &args).await })
    };
}

/// The handler of a command that is one operation on its first key, given the function that parses it.
macro_rules! operation {
    ($parse:path) => {
        |db, args| run_operation(db, args, $parse)
    };
}

/// The handler of a command that reads its whole key.
macro_rules! read {
    ($read_as:path) => {
        |db, args| run_read(db, args, $read_as)
    };
}

/// The handler of a command that only the serial port has.
macro_rules! on_workspace {
    ($handler:path) => {
        |db, args| run_on_workspace(db, args, $handler)
    };
}

/// Like `on_workspace!`, for a command that forms the names of further keys.
macro_rules! forming_keys {
    ($handler:path) => {
        |db, args| run_forming_keys(db, args, $handler)
    };
}

/// Takes a function pointer, so that all such commands share one type of future, which is compiled once for each backend.
fn run_operation<B: RedisBackend>(
    db: Rc<Database<B>>,
    args: Args,
    parse: fn(&[Bytes]) -> Result<Operation, Response>,
) -> CommandFuture {
    Box::pin(async move { db.run(&args[1], parse(&args)?).await })
}

fn run_read<B: RedisBackend>(db: Rc<Database<B>>, args: Args, read_as: ReadAs) -> CommandFuture {
    Box::pin(async move { read_as.read(&db, &args[1]).await })
}

fn run_on_workspace<B: RedisBackend>(
    db: Rc<Database<B>>,
    args: Args,
    handler: fn(&mut Workspace, &[Bytes]) -> CommandResult,
) -> CommandFuture {
    Box::pin(async move { handler(&mut db.workspace().expect("only the serial port admits the command"), &args) })
}

fn run_forming_keys<B: RedisBackend>(
    db: Rc<Database<B>>,
    args: Args,
    handler: fn(&mut Workspace, &FormedKeys, &[Bytes]) -> CommandResult,
) -> CommandFuture {
    Box::pin(
        async move { handler(&mut db.workspace().expect("only the serial port admits the command"), &FormedKeys::of(&db), &args) },
    )
}

const fn command<B>(
    name: &'static str,
    group: Group,
    arity: i64,
    keys: Keys,
    handler: Handler<B>,
    summary: &'static str,
) -> Command<B> {
    // Guarding values is always safe, so a command that may write has to opt in to guarding only types.
    let type_guard = if matches!(handler, Handler::Write(_) | Handler::Script) { TypeGuard::Never } else { TypeGuard::Always };
    Command {
        name,
        group,
        arity,
        keys,
        handler,
        summary,
        flags: &[],
        plain: None,
        members: None,
        type_guard,
        event: name,
        subcommands: &[],
    }
}

const fn serial<B>(
    name: &'static str,
    group: Group,
    arity: i64,
    keys: Keys,
    handler: Handler<B>,
    summary: &'static str,
) -> Command<B> {
    command(name, group, arity, keys, handler, summary).flags(&[SerialOnly])
}

const fn local<B>(name: &'static str, group: Group, arity: i64, local: Local, summary: &'static str) -> Command<B> {
    command(name, group, arity, Keys::None, Handler::Local(local), summary)
}

const fn refuse<B>(name: &'static str, reason: &'static str) -> Command<B> {
    refuse_in(name, Group::Other, reason)
}

const fn refuse_in<B>(name: &'static str, group: Group, reason: &'static str) -> Command<B> {
    command(name, group, -1, Keys::None, Handler::Unsupported(reason), "not supported")
}

/// The optional columns of a row.
impl<B> Command<B> {
    const fn flags(mut self, flags: &'static [Flag]) -> Command<B> {
        self.flags = flags;
        self
    }

    const fn plain(mut self, form: PlainForm) -> Command<B> {
        self.plain = Some(form);
        self
    }

    const fn members(mut self, members: Members) -> Command<B> {
        self.members = Some(members);
        self
    }

    const fn subcommands(mut self, names: &'static [&'static str]) -> Command<B> {
        self.subcommands = names;
        self
    }

    const fn event(mut self, name: &'static str) -> Command<B> {
        self.event = name;
        self
    }

    const fn type_guard(mut self, type_guard: TypeGuard) -> Command<B> {
        self.type_guard = type_guard;
        self
    }
}

impl<B: RedisBackend> Command<B> {
    /// Sorted by name for binary search.
    pub(in crate::ops::redis) const ALL: &'static [Command<B>] = &[
        local("acl", Server, -2, Local::Acl, "Returns the name of the connection's token (ACL WHOAMI only).")
            .subcommands(&["whoami"]),
        command("append", Strings, 3, First, Write(operation!(atomic::append)), "Appends to a value."),
        refuse("asking", unsupported::CLUSTER),
        local("auth", Connection, -2, Local::Auth, "Authenticates with a token.").flags(&[NoAuth, NoBlock]),
        refuse("bgrewriteaof", unsupported::SERVER),
        refuse("bgsave", unsupported::SERVER),
        command("bitcount", Bitmaps, -2, First, Read(run!(bits::bitcount)), "Counts the set bits of a string."),
        command("bitfield", Bitmaps, -2, First, Write(run!(bitfield::bitfield)), "Reads and writes integers within a string.")
            .flags(&[AlwaysBlock])
            .event("setbit"),
        command("bitfield_ro", Bitmaps, -2, First, Read(run!(bitfield::bitfield_ro)), "Reads integers within a string."),
        command("bitop", Bitmaps, -4, AllButFirst, Write(run!(bits::bitop)), "Combines strings bit by bit.")
            .flags(&[AlwaysBlock])
            .event("set"),
        command("bitpos", Bitmaps, -3, First, Read(run!(bits::bitpos)), "Finds the first set or clear bit."),
        serial("blmove", Lists, 6, FirstTwo, Write(on_workspace!(lists::blmove)), "LMOVE, waiting for an element.")
            .flags(&[SerialOnly, Blocking]),
        serial("blmpop", Lists, -5, Counted, Write(on_workspace!(lists::blmpop)), "LMPOP, waiting for an element.")
            .flags(&[SerialOnly, Blocking]),
        serial("blpop", Lists, -3, AllButLast, Write(on_workspace!(lists::blpop)), "LPOP, waiting for an element.")
            .flags(&[SerialOnly, Blocking]),
        serial("brpop", Lists, -3, AllButLast, Write(on_workspace!(lists::brpop)), "RPOP, waiting for an element.")
            .flags(&[SerialOnly, Blocking]),
        serial("brpoplpush", Lists, 4, FirstTwo, Write(on_workspace!(lists::brpoplpush)), "RPOPLPUSH, waiting for an element.")
            .flags(&[SerialOnly, Blocking]),
        serial("bzmpop", SortedSets, -5, Counted, Write(on_workspace!(zsets::bzmpop)), "ZMPOP, waiting for a member.")
            .flags(&[SerialOnly, Blocking]),
        serial("bzpopmax", SortedSets, -3, AllButLast, Write(on_workspace!(zsets::bzpopmax)), "ZPOPMAX, waiting for a member.")
            .flags(&[SerialOnly, Blocking]),
        serial("bzpopmin", SortedSets, -3, AllButLast, Write(on_workspace!(zsets::bzpopmin)), "ZPOPMIN, waiting for a member.")
            .flags(&[SerialOnly, Blocking]),
        local("client", Server, -2, Local::Client, "Inspects and configures client connections.")
            .flags(&[Introspection])
            .subcommands(&[
                "caching",
                "getname",
                "getredir",
                "id",
                "info",
                "kill",
                "list",
                "no-evict",
                "no-touch",
                "reply",
                "setinfo",
                "setname",
                "tracking",
                "trackinginfo",
                "unblock",
            ]),
        refuse("cluster", unsupported::CLUSTER),
        refuse("clusterscan", unsupported::CLUSTER),
        local("command", Server, -1, Local::Command, "Describes the supported commands.").flags(&[Introspection]).subcommands(&[
            "count",
            "docs",
            "getkeys",
            "getkeysandflags",
            "info",
            "list",
        ]),
        refuse("commandlog", unsupported::COMMANDLOG),
        local("config", Server, -2, Local::Config, "Returns some Redis options, or sets notify-keyspace-events.")
            .flags(&[Introspection])
            .subcommands(&["get"]),
        command("copy", Generic, -3, FirstTwo, Write(run!(rename::copy)), "Copies a key with its expiry.")
            .flags(&[AlwaysBlock])
            .event("copy_to"),
        command("dbsize", Generic, 1, Keys::None, Scan(run!(scan::dbsize)), "Returns the number of keys."),
        refuse("debug", unsupported::SERVER),
        command("decr", Strings, 2, First, Write(operation!(counters::decr)), "Decrements a number by one.")
            .plain(PlainForm::Update(counters::decr))
            .type_guard(TypeGuard::Always)
            .event("incrby"),
        command("decrby", Strings, 3, First, Write(operation!(counters::decrby)), "Decrements a number by an amount.")
            .plain(PlainForm::Update(counters::decrby))
            .type_guard(TypeGuard::Always)
            .event("incrby"),
        command("del", Generic, -2, All, Write(run!(keys::del)), "Deletes keys, not atomically.")
            .plain(PlainForm::Update(keys::del_one))
            .type_guard(TypeGuard::Always),
        command("delex", Strings, -2, First, Write(run!(atomic::delex)), "Deletes a key, with an optional condition."),
        command("delifeq", Strings, 3, First, Write(operation!(atomic::delifeq)), "Deletes a key if it has the given value."),
        command("digest", Strings, 2, First, Read(run!(strings::digest)), "Returns the XXH3 hash of a string."),
        command("discard", Transactions, 1, Keys::None, Transaction(Control::Discard), "Drops a block.").flags(&[NotQueued]),
        command("dump", Generic, 2, First, Read(run!(payloads::dump)), "Returns a value in the format of Redis."),
        local("echo", Server, 2, Local::Echo, "Returns its argument."),
        command("eval", Scripting, -3, Counted, Script, "Runs a Lua script atomically."),
        command("eval_ro", Scripting, -3, Counted, Script, "Runs a Lua script that only reads.").flags(&[ReadOnlyScript]),
        command("evalsha", Scripting, -3, Counted, Script, "Runs a cached script atomically.").flags(&[ScriptByDigest]),
        command("evalsha_ro", Scripting, -3, Counted, Script, "Runs a cached script that only reads.")
            .flags(&[ReadOnlyScript, ScriptByDigest]),
        command("exec", Transactions, 1, Keys::None, Transaction(Control::Exec), "Runs a block, atomically within one hash tag.")
            .flags(&[NotQueued]),
        command("exists", Generic, -2, All, Read(run!(keys::exists)), "Counts how many of the given keys exist."),
        command("expire", Generic, -3, First, Write(operation!(expiry::expire)), "Sets a key's TTL in seconds.")
            .plain(PlainForm::Update(expiry::expire))
            .type_guard(TypeGuard::WithoutOptions),
        command("expireat", Generic, -3, First, Write(run!(expiry::expireat)), "Sets a key's expiry as a Unix time in seconds.")
            .flags(&[PlainWrite])
            .type_guard(TypeGuard::WithoutOptions),
        command(
            "expiretime",
            Generic,
            2,
            First,
            Read(run!(expiry::expiretime)),
            "Returns a key's expiry as a Unix time in seconds.",
        ),
        refuse("failover", unsupported::SERVER),
        command("fcall", Scripting, -3, Counted, Script, "Runs a function of a library atomically.").flags(&[SerialOnly, Function]),
        command("fcall_ro", Scripting, -3, Counted, Script, "Runs a function that only reads.").flags(&[
            SerialOnly,
            Function,
            ReadOnlyScript,
        ]),
        command(
            "flushall",
            Server,
            -1,
            Keys::None,
            Flush(run!(flush::flushall)),
            "Deletes all keys and S3 buckets, not atomically; needs --resp-allow flush.",
        )
        .flags(&[AllDatabases]),
        command(
            "flushdb",
            Server,
            -1,
            Keys::None,
            Flush(run!(flush::flushdb)),
            "Deletes the database's keys outside S3 buckets, not atomically; needs --resp-allow flush.",
        ),
        command("function", Scripting, -2, Keys::None, Script, "Manages the libraries of functions.")
            .flags(&[SerialOnly, Function])
            .subcommands(&["delete", "dump", "flush", "kill", "list", "load", "restore", "stats"]),
        command("geoadd", Geo, -5, First, Write(operation!(geo::geoadd)), "Adds places to a sorted set.")
            .flags(&[PlainWrite])
            .event("zadd"),
        command("geodist", Geo, -4, First, Read(run!(geo::geodist)), "Returns the distance between two places."),
        command("geohash", Geo, -2, First, Read(run!(geo::geohash)), "Returns the geohashes of places."),
        command("geopos", Geo, -2, First, Read(run!(geo::geopos)), "Returns the coordinates of places."),
        command(
            "georadius",
            Geo,
            -6,
            FirstAndStore(geo::radius_destination),
            Write(run!(geo::georadius)),
            "GEOSEARCH around a point.",
        )
        .flags(&[AlwaysBlock])
        .event("georadiusstore"),
        command("georadius_ro", Geo, -6, First, Read(run!(geo::georadius_ro)), "GEORADIUS without STORE."),
        command(
            "georadiusbymember",
            Geo,
            -5,
            FirstAndStore(geo::member_radius_destination),
            Write(run!(geo::georadiusbymember)),
            "GEOSEARCH around a place.",
        )
        .flags(&[AlwaysBlock])
        .event("georadiusstore"),
        command("georadiusbymember_ro", Geo, -5, First, Read(run!(geo::georadiusbymember_ro)), "GEORADIUSBYMEMBER without STORE."),
        command("geosearch", Geo, -7, First, Read(run!(geo::geosearch)), "Returns the places in an area."),
        command("geosearchstore", Geo, -8, FirstTwo, Write(run!(geo::geosearchstore)), "Stores the places in an area.")
            .flags(&[AlwaysBlock]),
        command("get", Strings, 2, First, Read(run!(strings::get)), "Returns the value of a key.")
            .plain(PlainForm::Get(ReadAs::Text)),
        command("getbit", Bitmaps, 3, First, Read(run!(bits::getbit)), "Returns one bit of a string."),
        command("getdel", Strings, 2, First, Write(operation!(atomic::getdel)), "Deletes a key and returns its value."),
        command("getex", Strings, -2, First, Write(run!(atomic::getex)), "Returns a value and optionally changes its expiry."),
        command("getrange", Strings, 4, First, Read(run!(strings::getrange)), "Returns a byte range of a value."),
        command("getset", Strings, 3, First, Write(operation!(atomic::getset)), "Sets a value and returns the previous one.")
            .event("set"),
        command("hdel", Hashes, -3, First, Write(operation!(hashes::hdel)), "Deletes fields of a hash.")
            .plain(PlainForm::Update(hashes::hdel))
            .members(Members::All),
        local("hello", Connection, -1, Local::Hello, "Selects the protocol, authenticates and names the client.")
            .flags(&[NoAuth, NoBlock]),
        command("hexists", Hashes, 3, First, Read(run!(hashes::hexists)), "Tests whether a hash has a field.")
            .members(Members::First),
        serial("hexpire", Hashes, -6, First, Write(on_workspace!(field_expiry::hexpire)), "Sets TTLs of fields in seconds."),
        serial("hexpireat", Hashes, -6, First, Write(on_workspace!(field_expiry::hexpireat)), "Makes fields expire at a time.")
            .event("hexpire"),
        serial("hexpiretime", Hashes, -5, First, Read(on_workspace!(field_expiry::hexpiretime)), "Returns expiries of fields."),
        command("hget", Hashes, 3, First, Read(run!(hashes::hget)), "Returns the value of a field.").members(Members::First),
        command("hgetall", Hashes, 2, First, Read(read!(ReadAs::Hash)), "Returns the fields and values of a hash.")
            .plain(PlainForm::Get(ReadAs::Hash)),
        serial(
            "hgetdel",
            Hashes,
            -5,
            First,
            Write(on_workspace!(field_expiry::hgetdel)),
            "Deletes fields and returns their values.",
        )
        .event("hdel"),
        serial("hgetex", Hashes, -5, First, Write(on_workspace!(field_expiry::hgetex)), "Returns fields and changes their TTLs.")
            .event("hexpire"),
        command("hincrby", Hashes, 4, First, Write(operation!(hashes::hincrby)), "Increments a field atomically.")
            .members(Members::First)
            .type_guard(TypeGuard::Always),
        command("hincrbyfloat", Hashes, 4, First, Write(operation!(hashes::hincrbyfloat)), "Adds a float to a field atomically.")
            .members(Members::First),
        command("hkeys", Hashes, 2, First, Read(read!(ReadAs::FieldNames)), "Returns the fields of a hash.")
            .plain(PlainForm::Get(ReadAs::FieldNames)),
        command("hlen", Hashes, 2, First, Read(run!(hashes::hlen)), "Returns the number of fields in a hash."),
        command("hmget", Hashes, -3, First, Read(run!(hashes::hmget)), "Returns the values of several fields.")
            .members(Members::All),
        command("hmset", Hashes, -4, First, Write(run!(hashes::hmset)), "Sets fields of a hash.")
            .flags(&[PlainWrite])
            .members(Members::Pairs)
            .type_guard(TypeGuard::Always)
            .event("hset"),
        serial("hpersist", Hashes, -5, First, Write(on_workspace!(field_expiry::hpersist)), "Removes the TTLs of fields."),
        serial("hpexpire", Hashes, -6, First, Write(on_workspace!(field_expiry::hpexpire)), "HEXPIRE in milliseconds.")
            .event("hexpire"),
        serial("hpexpireat", Hashes, -6, First, Write(on_workspace!(field_expiry::hpexpireat)), "HEXPIREAT in milliseconds.")
            .event("hexpire"),
        serial("hpexpiretime", Hashes, -5, First, Read(on_workspace!(field_expiry::hpexpiretime)), "HEXPIRETIME in milliseconds."),
        serial("hpttl", Hashes, -5, First, Read(on_workspace!(field_expiry::hpttl)), "HTTL in milliseconds."),
        command("hrandfield", Hashes, -2, First, Read(run!(random::hrandfield)), "Returns random fields of a hash."),
        command("hscan", Hashes, -3, First, Read(run!(hashes::hscan)), "Iterates over the fields and values of a hash."),
        command("hset", Hashes, -4, First, Write(operation!(hashes::hset)), "Sets fields of a hash, and counts the new ones.")
            .plain(PlainForm::Update(hashes::hset))
            .members(Members::Pairs)
            .type_guard(TypeGuard::Always),
        serial("hsetex", Hashes, -6, First, Write(on_workspace!(field_expiry::hsetex)), "Sets fields with a TTL.").event("hset"),
        command("hsetnx", Hashes, 4, First, Write(operation!(hashes::hsetnx)), "Sets a field if it does not exist.")
            .members(Members::First)
            .event("hset"),
        command("hstrlen", Hashes, 3, First, Read(run!(hashes::hstrlen)), "Returns the length of a field's value in bytes.")
            .members(Members::First),
        serial("httl", Hashes, -5, First, Read(on_workspace!(field_expiry::httl)), "Returns TTLs of fields in seconds."),
        command("hvals", Hashes, 2, First, Read(read!(ReadAs::FieldValues)), "Returns the values of a hash.")
            .plain(PlainForm::Get(ReadAs::FieldValues)),
        command("incr", Strings, 2, First, Write(operation!(counters::incr)), "Increments a number by one.")
            .plain(PlainForm::Update(counters::incr))
            .type_guard(TypeGuard::Always)
            .event("incrby"),
        command("incrby", Strings, 3, First, Write(operation!(counters::incrby)), "Increments a number by an amount.")
            .plain(PlainForm::Update(counters::incrby))
            .type_guard(TypeGuard::Always),
        command("incrbyfloat", Strings, 3, First, Write(operation!(counters::incrbyfloat)), "Adds a float to a number atomically."),
        local("info", Server, -1, Local::Info, "Returns this peer's status and statistics.").flags(&[Introspection]),
        refuse_in("json.arrappend", Json, unsupported::JSON),
        refuse_in("json.arrindex", Json, unsupported::JSON),
        refuse_in("json.arrinsert", Json, unsupported::JSON),
        refuse_in("json.arrlen", Json, unsupported::JSON),
        refuse_in("json.arrpop", Json, unsupported::JSON),
        refuse_in("json.arrtrim", Json, unsupported::JSON),
        refuse_in("json.clear", Json, unsupported::JSON),
        command("json.del", Json, -2, First, Write(operation!(json::del)), "Deletes a document, or a path of it."),
        refuse_in("json.forget", Json, unsupported::JSON),
        command("json.get", Json, -2, First, Read(run!(json::get)), "Returns a document, or paths of it."),
        refuse_in("json.merge", Json, unsupported::JSON),
        refuse_in("json.mget", Json, unsupported::JSON),
        refuse_in("json.mset", Json, unsupported::JSON),
        refuse_in("json.numincrby", Json, unsupported::JSON),
        refuse_in("json.objkeys", Json, unsupported::JSON),
        refuse_in("json.objlen", Json, unsupported::JSON),
        command("json.set", Json, -4, First, Write(operation!(json::set)), "Sets a document, or a path of it."),
        refuse_in("json.strappend", Json, unsupported::JSON),
        refuse_in("json.strlen", Json, unsupported::JSON),
        refuse_in("json.toggle", Json, unsupported::JSON),
        refuse_in("json.type", Json, unsupported::JSON),
        command("keys", Generic, 2, Keys::None, Scan(run!(scan::keys)), "Returns all keys that match a pattern."),
        refuse("lastsave", unsupported::SERVER),
        local("latency", Server, -2, Local::Latency, "Replies as Redis does with latency monitoring turned off.").subcommands(&[
            "histogram",
            "history",
            "latest",
            "reset",
        ]),
        command("lcs", Strings, -3, FirstTwo, Read(run!(subsequence::lcs)), "Finds the longest common subsequence of two strings."),
        serial("lindex", Lists, 3, First, Read(on_workspace!(lists::lindex)), "Returns the element at an index."),
        serial("linsert", Lists, 5, First, Write(on_workspace!(lists::linsert)), "Inserts an element beside another."),
        serial("llen", Lists, 2, First, Read(on_workspace!(lists::llen)), "Returns the length of a list."),
        serial("lmove", Lists, 5, FirstTwo, Write(on_workspace!(lists::lmove)), "Moves an element between the ends of lists."),
        serial("lmpop", Lists, -4, CountedFirst, Write(on_workspace!(lists::lmpop)), "Pops from the first list that exists."),
        command(
            "lolwut",
            Server,
            -1,
            Keys::None,
            Read(|db, _| Box::pin(std::future::ready(version::lolwut(db.backend.as_ref())))),
            "Returns the version.",
        ),
        serial("lpop", Lists, -2, First, Write(on_workspace!(lists::lpop)), "Removes and returns the first elements."),
        serial("lpos", Lists, -3, First, Read(on_workspace!(lists::lpos)), "Returns the indexes of an element."),
        serial("lpush", Lists, -3, First, Write(on_workspace!(lists::lpush)), "Prepends elements."),
        serial("lpushx", Lists, -3, First, Write(on_workspace!(lists::lpushx)), "Prepends elements if the list exists.")
            .event("lpush"),
        serial("lrange", Lists, 4, First, Read(on_workspace!(lists::lrange)), "Returns a range of elements."),
        serial("lrem", Lists, 4, First, Write(on_workspace!(lists::lrem)), "Removes elements by value."),
        serial("lset", Lists, 4, First, Write(on_workspace!(lists::lset)), "Replaces the element at an index."),
        serial("ltrim", Lists, 4, First, Write(on_workspace!(lists::ltrim)), "Keeps only a range of elements."),
        command("memory", Server, -2, Second, Read(run!(keys::memory)), "Estimates the size of a key (MEMORY USAGE only).")
            .subcommands(&["usage"]),
        command(
            "mget",
            Strings,
            -2,
            All,
            Read(|db, args| Box::pin(strings::mget(db, args.into_vec()))),
            "Returns the values of several keys, read independently.",
        ),
        refuse("migrate", unsupported::MIGRATE),
        refuse("module", unsupported::SERVER),
        local("monitor", Server, 1, Local::Monitor, "Shows the commands of all peers' clients to an admin.").flags(&[NoBlock]),
        refuse("move", unsupported::MOVE),
        command("mset", Strings, -3, Pairs, Write(run!(strings::mset)), "Sets keys that share a hash tag.")
            .flags(&[PlainWrite])
            .type_guard(TypeGuard::Always)
            .event("set"),
        command("msetex", Strings, -4, CountedPairs, Write(run!(atomic::msetex)), "Sets several keys atomically, with an expiry.")
            .flags(&[AlwaysBlock])
            .event("set"),
        command(
            "msetnx",
            Strings,
            -3,
            Pairs,
            Write(run!(atomic::msetnx)),
            "Sets keys that share a hash tag, if none of them exists.",
        )
        .flags(&[OneTransaction])
        .event("set"),
        command("multi", Transactions, 1, Keys::None, Transaction(Control::Multi), "Starts a block of commands.")
            .flags(&[NotQueued]),
        command("object", Generic, -2, Second, Read(run!(object::object)), "Describes the value of a key.")
            .subcommands(&["encoding", "freq", "idletime", "refcount"]),
        command("persist", Generic, 2, First, Write(operation!(expiry::persist)), "Removes a key's expiry.")
            .plain(PlainForm::Update(expiry::persist)),
        command("pexpire", Generic, -3, First, Write(operation!(expiry::pexpire)), "Sets a key's TTL in milliseconds.")
            .plain(PlainForm::Update(expiry::pexpire))
            .type_guard(TypeGuard::WithoutOptions),
        command(
            "pexpireat",
            Generic,
            -3,
            First,
            Write(run!(expiry::pexpireat)),
            "Sets a key's expiry as a Unix time in milliseconds.",
        )
        .flags(&[PlainWrite])
        .type_guard(TypeGuard::WithoutOptions),
        command(
            "pexpiretime",
            Generic,
            2,
            First,
            Read(run!(expiry::pexpiretime)),
            "Returns a key's expiry as a Unix time in milliseconds.",
        ),
        command("pfadd", HyperLogLogs, -2, First, Write(run!(hyperloglog::pfadd)), "Adds elements to a HyperLogLog.")
            .flags(&[AlwaysBlock]),
        command("pfcount", HyperLogLogs, -2, All, Read(run!(hyperloglog::pfcount)), "Estimates the number of distinct elements."),
        refuse("pfdebug", unsupported::SERVER),
        command("pfmerge", HyperLogLogs, -2, All, Write(run!(hyperloglog::pfmerge)), "Merges HyperLogLogs into the first.")
            .flags(&[AlwaysBlock])
            .event("pfadd"),
        refuse("pfselftest", unsupported::SERVER),
        local("ping", Server, -1, Local::Ping, "Tests the connection.").flags(&[WhileSubscribed]),
        command("psetex", Strings, 4, First, Write(operation!(strings::psetex)), "Sets a value with a TTL in milliseconds.")
            .plain(PlainForm::Update(strings::psetex))
            .type_guard(TypeGuard::Always)
            .event("set"),
        local("psubscribe", PubSub, -2, Local::Psubscribe, "Subscribes to channels by pattern.").flags(&[NoBlock, WhileSubscribed]),
        refuse("psync", unsupported::SERVER),
        command("pttl", Generic, 2, First, Read(run!(expiry::pttl)), "Returns a key's remaining TTL in milliseconds."),
        command("publish", PubSub, 3, Keys::None, Channel(run!(channels::publish)), "Sends a message to a channel.")
            .flags(&[Publishes, LargeValue]),
        command("pubsub", PubSub, -2, Keys::None, Channel(run!(channels::pubsub)), "Lists or counts the cluster's subscriptions.")
            .subcommands(&["channels", "numpat", "numsub", "shardchannels", "shardnumsub"]),
        local("punsubscribe", PubSub, -1, Local::Punsubscribe, "Ends subscriptions to patterns.")
            .flags(&[NoBlock, WhileSubscribed]),
        local("quit", Connection, -1, Local::Quit, "Closes the connection.").flags(&[NoAuth, NotQueued, WhileSubscribed]),
        command("randomkey", Generic, 1, Keys::None, Scan(run!(random::randomkey)), "Returns a random key."),
        local("readonly", Server, 1, Local::Readonly, "Makes the connection's reads ask one replica."),
        local("readwrite", Server, 1, Local::Readwrite, "Restores the listener's read quorum."),
        command("rename", Generic, 3, All, Write(run!(rename::rename)), "Renames a key within its hash tag.").flags(&[AlwaysBlock]),
        command("renamenx", Generic, 3, All, Write(run!(rename::renamenx)), "Renames a key, unless the new name exists.")
            .flags(&[AlwaysBlock]),
        refuse("replconf", unsupported::SERVER),
        refuse("replicaof", unsupported::SERVER),
        local("reset", Connection, 1, Local::Reset, "Resets the connection state.").flags(&[NoAuth, NotQueued, WhileSubscribed]),
        command("restore", Generic, -4, First, Write(run!(payloads::restore)), "Creates a key from the reply of DUMP.")
            .flags(&[LargeValue]),
        command("restore-asking", Generic, -4, First, Write(run!(payloads::restore)), "RESTORE, as Redis Cluster sends it.")
            .flags(&[LargeValue])
            .event("restore"),
        local("role", Server, 1, Local::Role, "Returns the role of every peer: master."),
        serial("rpop", Lists, -2, First, Write(on_workspace!(lists::rpop)), "Removes and returns the last elements."),
        serial("rpoplpush", Lists, 3, FirstTwo, Write(on_workspace!(lists::rpoplpush)), "LMOVE from the right to the left."),
        serial("rpush", Lists, -3, First, Write(on_workspace!(lists::rpush)), "Appends elements."),
        serial("rpushx", Lists, -3, First, Write(on_workspace!(lists::rpushx)), "Appends elements if the list exists.")
            .event("rpush"),
        command("sadd", Sets, -3, First, Write(operation!(sets::sadd)), "Adds members to a set.")
            .plain(PlainForm::Update(sets::sadd))
            .members(Members::All)
            .type_guard(TypeGuard::Always),
        refuse("save", unsupported::SERVER),
        command("scan", Generic, -2, Keys::None, Scan(run!(scan::scan)), "Iterates over keys."),
        command("scard", Sets, 2, First, Read(run!(sets::scard)), "Returns the size of a set."),
        command("script", Scripting, -2, Keys::None, Script, "Loads, tests or forgets cached scripts.")
            .subcommands(&["exists", "flush", "kill", "load"]),
        command("sdiff", Sets, -2, All, Read(run!(algebra::sdiff)), "Returns the difference of sets."),
        command("sdiffstore", Sets, -3, All, Write(run!(algebra::sdiffstore)), "Stores the difference of sets.")
            .flags(&[AlwaysBlock]),
        local("select", Server, 2, Local::Select, "Selects a database, from 0 to 15."),
        local("sentinel", Server, -2, Local::Sentinel, "Names this peer as the master, if it is ready.").flags(&[NoBlock]),
        command("set", Strings, -3, First, Write(run!(strings::set)), "Sets a value, with an optional condition and expiry.")
            .plain(PlainForm::Update(strings::set_without_digest))
            .type_guard(TypeGuard::UnlessSetReads),
        command("setbit", Bitmaps, 4, First, Write(run!(bits::setbit)), "Sets or clears one bit of a string.")
            .flags(&[AlwaysBlock]),
        command("setex", Strings, 4, First, Write(operation!(strings::setex)), "Sets a value with a TTL in seconds.")
            .plain(PlainForm::Update(strings::setex))
            .type_guard(TypeGuard::Always)
            .event("set"),
        command("setnx", Strings, 3, First, Write(operation!(atomic::setnx)), "Sets a value if the key does not exist.")
            .type_guard(TypeGuard::Always)
            .event("set"),
        command("setrange", Strings, 4, First, Write(run!(strings::setrange)), "Overwrites a part of a string.")
            .flags(&[AlwaysBlock]),
        refuse("shutdown", unsupported::SERVER),
        command("sinter", Sets, -2, All, Read(run!(algebra::sinter)), "Returns the intersection of sets."),
        command("sintercard", Sets, -3, CountedFirst, Read(run!(algebra::sintercard)), "Counts the members of an intersection."),
        command("sinterstore", Sets, -3, All, Write(run!(algebra::sinterstore)), "Stores the intersection of sets.")
            .flags(&[AlwaysBlock]),
        command("sismember", Sets, 3, First, Read(run!(sets::sismember)), "Tests whether a set contains a member.")
            .members(Members::All),
        refuse("slaveof", unsupported::SERVER),
        local("slowlog", Server, -2, Local::Slowlog, "Returns or resets this peer's slow commands.")
            .flags(&[Introspection])
            .subcommands(&["get", "len", "reset"]),
        command("smembers", Sets, 2, First, Read(read!(ReadAs::Set)), "Returns the members of a set.")
            .plain(PlainForm::Get(ReadAs::Set)),
        command(
            "smismember",
            Sets,
            -3,
            First,
            Read(run!(sets::smismember)),
            "Tests whether a set contains each of several members.",
        )
        .members(Members::All),
        command("smove", Sets, 4, FirstTwo, Write(run!(sets::smove)), "Moves a member to another set.")
            .flags(&[AlwaysBlock])
            .members(Members::Moved)
            .event("srem"),
        command("sort", Generic, -2, FirstAndStore(sort::destination), Write(forming_keys!(sort::sort)), "Sorts a collection.")
            .flags(&[SerialOnly, FormsKeys]),
        command("sort_ro", Generic, -2, First, Read(forming_keys!(sort::sort_ro)), "SORT without STORE.")
            .flags(&[SerialOnly, FormsKeys]),
        command("spop", Sets, -2, First, Write(run!(sets::spop)), "Removes and returns random members."),
        command("spublish", PubSub, 3, Keys::None, Channel(run!(channels::spublish)), "Sends a message to a shard channel.")
            .flags(&[Publishes, LargeValue]),
        command("srandmember", Sets, -2, First, Read(run!(random::srandmember)), "Returns random members of a set."),
        command("srem", Sets, -3, First, Write(operation!(sets::srem)), "Removes members from a set.")
            .plain(PlainForm::Update(sets::srem))
            .members(Members::All),
        command("sscan", Sets, -3, First, Read(run!(sets::sscan)), "Iterates over the members of a set."),
        local("ssubscribe", PubSub, -2, Local::Ssubscribe, "Subscribes to shard channels.").flags(&[NoBlock, WhileSubscribed]),
        command("strlen", Strings, 2, First, Read(run!(strings::strlen)), "Returns the length of a value in bytes."),
        local("subscribe", PubSub, -2, Local::Subscribe, "Subscribes to channels.").flags(&[NoBlock, WhileSubscribed]),
        command("substr", Strings, 4, First, Read(run!(strings::getrange)), "Alias of GETRANGE."),
        command("sunion", Sets, -2, All, Read(run!(algebra::sunion)), "Returns the union of sets."),
        command("sunionstore", Sets, -3, All, Write(run!(algebra::sunionstore)), "Stores the union of sets.").flags(&[AlwaysBlock]),
        local("sunsubscribe", PubSub, -1, Local::Sunsubscribe, "Ends subscriptions to shard channels.")
            .flags(&[NoBlock, WhileSubscribed]),
        refuse("swapdb", unsupported::DATABASE),
        refuse("sync", unsupported::SERVER),
        local("time", Server, 1, Local::Time, "Returns this peer's wall-clock time."),
        command("touch", Generic, -2, All, Read(run!(keys::exists)), "Counts how many of the given keys exist."),
        refuse("trimslots", unsupported::CLUSTER),
        command("ttl", Generic, 2, First, Read(run!(expiry::ttl)), "Returns a key's remaining TTL in seconds."),
        command("type", Generic, 2, First, Read(run!(keys::kind)), "Returns the type of a key's value."),
        command("unlink", Generic, -2, All, Write(run!(keys::del)), "Deletes keys, not atomically.")
            .plain(PlainForm::Update(keys::del_one))
            .type_guard(TypeGuard::Always),
        local("unsubscribe", PubSub, -1, Local::Unsubscribe, "Ends subscriptions to channels.").flags(&[NoBlock, WhileSubscribed]),
        command("unwatch", Transactions, 1, Keys::None, Transaction(Control::Unwatch), "Forgets the watched keys."),
        local("wait", Server, 3, Local::Wait, "Counts the other replicas that are known to have the earlier writes."),
        local("waitaof", Server, 4, Local::Waitaof, "Counts the replicas that are known to have synced the earlier writes."),
        command("watch", Transactions, -2, All, Transaction(Control::Watch), "Makes the next EXEC depend on keys being unchanged.")
            .flags(&[NotQueued]),
        serial("xack", Streams, -4, First, Write(on_workspace!(streams::xack)), "Acknowledges entries for a group."),
        serial("xackdel", Streams, -6, First, Write(on_workspace!(streams::xackdel)), "Acknowledges and deletes entries."),
        serial("xadd", Streams, -5, First, Write(on_workspace!(streams::xadd)), "Appends an entry to a stream."),
        serial("xautoclaim", Streams, -6, First, Write(on_workspace!(streams::xautoclaim)), "Takes over idle pending entries."),
        serial("xclaim", Streams, -6, First, Write(on_workspace!(streams::xclaim)), "Takes over pending entries by id."),
        serial("xdel", Streams, -3, First, Write(on_workspace!(streams::xdel)), "Deletes entries by id."),
        serial("xdelex", Streams, -5, First, Write(on_workspace!(streams::xdelex)), "XDEL with regard to consumer groups."),
        serial("xgroup", Streams, -2, Second, Write(on_workspace!(streams::xgroup)), "Manages groups and their consumers.")
            .subcommands(&["create", "createconsumer", "delconsumer", "destroy", "setid"]),
        serial("xinfo", Streams, -2, Second, Read(on_workspace!(streams::xinfo)), "Describes a stream or its groups.")
            .subcommands(&["consumers", "groups", "stream"]),
        serial("xlen", Streams, 2, First, Read(on_workspace!(streams::xlen)), "Returns the length of a stream."),
        serial("xpending", Streams, -3, First, Read(on_workspace!(streams::xpending)), "Lists unacknowledged entries."),
        serial("xrange", Streams, -4, First, Read(on_workspace!(streams::xrange)), "Returns a range of entries."),
        serial("xread", Streams, -4, Keys::Streams, Read(on_workspace!(streams::xread)), "Returns or awaits later entries.")
            .flags(&[SerialOnly, Blocking]),
        serial(
            "xreadgroup",
            Streams,
            -7,
            Keys::Streams,
            Write(on_workspace!(streams::xreadgroup)),
            "XREAD for a consumer of a group.",
        )
        .flags(&[SerialOnly, Blocking]),
        serial("xrevrange", Streams, -4, First, Read(on_workspace!(streams::xrevrange)), "XRANGE in descending order."),
        serial("xsetid", Streams, -3, First, Write(on_workspace!(streams::xsetid)), "Sets the last id of a stream."),
        serial("xtrim", Streams, -4, First, Write(on_workspace!(streams::xtrim)), "Deletes the oldest entries."),
        command("zadd", SortedSets, -4, First, Write(operation!(zsets::zadd)), "Adds members, or changes their scores.")
            .plain(PlainForm::Update(zsets::zadd))
            .members(Members::Scored),
        command("zcard", SortedSets, 2, First, Read(run!(zsets::zcard)), "Returns the size of a sorted set."),
        command("zcount", SortedSets, 4, First, Read(run!(zsets::zcount)), "Counts the members in a range of scores."),
        command("zdiff", SortedSets, -3, CountedFirst, Read(run!(algebra::zdiff)), "Returns the difference of sorted sets."),
        command(
            "zdiffstore",
            SortedSets,
            -4,
            FirstAndCounted,
            Write(run!(algebra::zdiffstore)),
            "Stores the difference of sorted sets.",
        )
        .flags(&[AlwaysBlock]),
        command("zincrby", SortedSets, 4, First, Write(operation!(zsets::zincrby)), "Adds to a score atomically.")
            .members(Members::Scored),
        command("zinter", SortedSets, -3, CountedFirst, Read(run!(algebra::zinter)), "Returns the intersection of sorted sets."),
        command(
            "zintercard",
            SortedSets,
            -3,
            CountedFirst,
            Read(run!(algebra::zintercard)),
            "Counts the members of an intersection.",
        ),
        command(
            "zinterstore",
            SortedSets,
            -4,
            FirstAndCounted,
            Write(run!(algebra::zinterstore)),
            "Stores the intersection of sorted sets.",
        )
        .flags(&[AlwaysBlock]),
        command("zlexcount", SortedSets, 4, First, Read(run!(zsets::zlexcount)), "Counts the members in a range of names."),
        command("zmpop", SortedSets, -4, CountedFirst, Write(run!(zsets::zmpop)), "Pops from the first key that has members."),
        command("zmscore", SortedSets, -3, First, Read(run!(zsets::zmscore)), "Returns the scores of several members.")
            .members(Members::All),
        command("zpopmax", SortedSets, -2, First, Write(run!(zsets::zpopmax)), "Removes and returns the highest members."),
        command("zpopmin", SortedSets, -2, First, Write(run!(zsets::zpopmin)), "Removes and returns the lowest members."),
        command("zrandmember", SortedSets, -2, First, Read(run!(random::zrandmember)), "Returns random members of a sorted set."),
        command("zrange", SortedSets, -4, First, Read(run!(zsets::zrange)), "Returns a range by rank, score or name."),
        command("zrangebylex", SortedSets, -4, First, Read(run!(zsets::zrangebylex)), "Returns a range of names."),
        command("zrangebyscore", SortedSets, -4, First, Read(run!(zsets::zrangebyscore)), "Returns a range of scores."),
        command("zrangestore", SortedSets, -5, FirstTwo, Write(run!(zsets::zrangestore)), "Stores a range of a sorted set.")
            .flags(&[AlwaysBlock]),
        command("zrank", SortedSets, -3, First, Read(run!(zsets::zrank)), "Returns the rank of a member."),
        command("zrem", SortedSets, -3, First, Write(operation!(zsets::zrem)), "Removes members from a sorted set.")
            .plain(PlainForm::Update(zsets::zrem))
            .members(Members::All),
        command("zremrangebylex", SortedSets, 4, First, Write(run!(zsets::zremrangebylex)), "Removes a range of names."),
        command("zremrangebyrank", SortedSets, 4, First, Write(run!(zsets::zremrangebyrank)), "Removes a range of ranks."),
        command("zremrangebyscore", SortedSets, 4, First, Write(run!(zsets::zremrangebyscore)), "Removes a range of scores."),
        command("zrevrange", SortedSets, -4, First, Read(run!(zsets::zrevrange)), "ZRANGE in descending order."),
        command("zrevrangebylex", SortedSets, -4, First, Read(run!(zsets::zrevrangebylex)), "ZRANGEBYLEX in descending order."),
        command(
            "zrevrangebyscore",
            SortedSets,
            -4,
            First,
            Read(run!(zsets::zrevrangebyscore)),
            "ZRANGEBYSCORE in descending order.",
        ),
        command("zrevrank", SortedSets, -3, First, Read(run!(zsets::zrevrank)), "ZRANK in descending order."),
        command("zscan", SortedSets, -3, First, Read(run!(zsets::zscan)), "Iterates over members and their scores."),
        command("zscore", SortedSets, 3, First, Read(run!(zsets::zscore)), "Returns the score of a member.")
            .members(Members::First),
        command("zunion", SortedSets, -3, CountedFirst, Read(run!(algebra::zunion)), "Returns the union of sorted sets."),
        command(
            "zunionstore",
            SortedSets,
            -4,
            FirstAndCounted,
            Write(run!(algebra::zunionstore)),
            "Stores the union of sorted sets.",
        )
        .flags(&[AlwaysBlock]),
    ];
}
