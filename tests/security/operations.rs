//! Every operation of every frontend, with the rights that it needs. Data operations touch only keys that start with `a:`,
//! or that are in the buckets `aaa` and `new`.

use super::connection::{Message, frame, parse};
use crate::harness::Frontend;
use crate::harness::http::{self, JSON};
use crate::harness::values::{bytes, get, put};
use crate::resp_client::encoded;
use bytes::Bytes;
use henge::message::{Body, ClusterId, Expire, Expiry, KeyOperation, List, Mutation, Quorum, Remove, Transaction, Update};
use henge::unstable::auth::{AccessRequest, Grant, Rights, S3Secret, TokenHash, TokenRecord};
use henge::unstable::changes::{ChangesRequest, Follower, Subject, encode_changes_request};
use henge::unstable::membership::{AdminRequest, Command, Consent, Proposal};
use henge::unstable::message::{BrowseQuery, BrowseRequest, Form, Request, Why};
use henge::unstable::ring::Change;
use henge::unstable::wire;
use henge::unstable::wire::{DownloadRequest, ExtensionKind, Kind, StreamRequest, UploadRequest, encode_browse_request};
use serde_json::Value;
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, PartialOrd, Debug)]
pub enum Need {
    Nothing,
    AnyToken,
    /// Read rights on `a:`.
    Read,
    /// Read rights on all keys.
    ReadAll,
    /// Write rights on `a:`.
    Write,
    Admin,
    Peer,
}

pub struct Operation {
    pub frontend: Frontend,
    /// As the frontend's own list has it.
    pub name: String,
    pub need: Need,
    pub request: Message,
}

const HTTP: &[(Need, &str, &str, &str)] = &[
    (Need::Nothing, "GET /", "/", ""),
    (Need::Nothing, "GET /console/{file}", "/console/main.js", ""),
    (Need::AnyToken, "GET /overview", "/overview", ""),
    (Need::AnyToken, "GET /grant", "/grant", ""),
    (Need::Admin, "GET /activity", "/activity", ""),
    (Need::Nothing, "GET /healthz", "/healthz", ""),
    (Need::Nothing, "GET /readyz", "/readyz", ""),
    (Need::Nothing, "GET /readyz/{port}", "/readyz/http", ""),
    (Need::AnyToken, "GET /openapi.json", "/openapi.json", ""),
    (Need::AnyToken, "GET /status", "/status", ""),
    (Need::AnyToken, "GET /cluster", "/cluster", ""),
    (Need::AnyToken, "GET /ring", "/ring", ""),
    (Need::AnyToken, "GET /metrics", "/metrics", ""),
    (Need::Read, "GET /kv/{key}", "/kv/a:k", ""),
    (Need::Read, "GET /kv/{key}", "/kv/a:k?redirect", ""),
    (Need::Read, "GET /kv/{key}", "/kv/a:k?linearizable", ""),
    (Need::Read, "GET /kv/{key}", "/kv/a:large?object=00000000000000000000000000000000", ""),
    (Need::Read, "HEAD /kv/{key}", "/kv/a:large", ""),
    (Need::Read, "GET /doc/{key}", "/doc/a:d", ""),
    (Need::Read, "HEAD /doc/{key}", "/doc/a:d", ""),
    (Need::Read, "GET /doc/{key}/{path}", "/doc/a:d/n", ""),
    (Need::Read, "HEAD /doc/{key}/{path}", "/doc/a:d/n", ""),
    (Need::Read, "GET /doc/{key}", "/doc/a:d?path=n&siblings", ""),
    (Need::Read, "GET /serial/keys", "/serial/keys?prefix=a:j", ""),
    (Need::Read, "GET /serial/queues", "/serial/queues?prefix=a:j", ""),
    (Need::Read, "GET /serial/value", "/serial/value?key=a:k", ""),
    (Need::ReadAll, "GET /serial/keys", "/serial/keys?db=1", ""),
    (Need::Read, "GET /why/{key}", "/why/a:k", ""),
    (Need::Read, "GET /keys", "/keys?prefix=a:", ""),
    (Need::ReadAll, "GET /keys", "/keys?prefix=a", ""),
    (Need::ReadAll, "GET /keys", "/keys?after=a:", ""),
    (Need::Read, "GET /keys", "/keys?prefix=a:&values&reverse", ""),
    (Need::ReadAll, "GET /keys", "/keys?prefix=a&where=n.m=1", ""),
    (Need::ReadAll, "GET /keys", "/keys?after=a:&before=a:z&values&reverse", ""),
    (Need::Read, "POST /transact", "/transact", r#"{"operations":[{"key":"both:{t}"},{"key":"a:{t}","if_match":"*"}]}"#),
    (Need::Write, "POST /transact", "/transact", r#"{"operations":[{"key":"both:{t}","json":1},{"key":"a:{t}","increment":1}]}"#),
    (Need::Read, "POST /batch/get", "/batch/get", r#"{"keys":["both:k","a:k"]}"#),
    (Need::Read, "POST /changes", "/changes", r#"{"key":"a:k","wait":0}"#),
    (Need::Read, "POST /changes", "/changes", r#"{"prefix":"a:","wait":0}"#),
    (Need::ReadAll, "POST /changes", "/changes", r#"{"prefix":"a","wait":0}"#),
    (Need::Write, "POST /batch/put", "/batch/put", r#"{"entries":[{"key":"both:k","text":"x"},{"key":"a:k","text":"x"}]}"#),
    (Need::Write, "PUT /kv/{key}", "/kv/a:k", "1"),
    (Need::Write, "PATCH /kv/{key}", "/kv/a:k?expire=never", ""),
    (Need::Write, "DELETE /kv/{key}", "/kv/a:k", ""),
    (Need::Write, "PUT /doc/{key}", "/doc/a:d", "{}"),
    (Need::Write, "PATCH /doc/{key}", "/doc/a:d", r#"{"n":2}"#),
    (Need::Write, "PUT /doc/{key}/{path}", "/doc/a:d/n", "{}"),
    (Need::Write, "PATCH /doc/{key}/{path}", "/doc/a:d/n", r#"{"m":2}"#),
    (Need::Write, "POST /doc/{key}", "/doc/a:d?path=count", r#"{"increment":1}"#),
    (Need::Write, "POST /doc/{key}/{path}", "/doc/a:d/tags", r#"{"add":["x"]}"#),
    (Need::Write, "DELETE /doc/{key}/{path}", "/doc/a:d/n", ""),
    (Need::Write, "DELETE /doc/{key}", "/doc/a:d", ""),
    (Need::Write, "POST /batch/delete", "/batch/delete", r#"{"entries":[{"key":"both:k"},{"key":"a:k"}]}"#),
    (Need::Write, "DELETE /keys", "/keys?prefix=a:d", ""),
];

/// Commands are separated by commas. A key that starts with `both:` is open to every token, and must not change either.
const RESP: &[(Need, &str)] = &[
    (Need::Nothing, "quit, reset"),
    (
        Need::AnyToken,
        "hello 2, client list, command count, config get port, echo x, info, ping, readonly, readwrite, select 0, time",
    ),
    (
        Need::Read,
        "get a:k, getrange a:k 0 1, substr a:k 0 1, strlen a:k, mget both:k a:k, exists both:k a:k, touch both:k a:k, type a:k",
    ),
    (Need::AnyToken, "role, sentinel masters, subscribe +switch-master, psubscribe *, unsubscribe, punsubscribe"),
    (Need::Read, "ttl a:k, pttl a:k, expiretime a:k, pexpiretime a:k, scan 0 match a:*, keys a:*"),
    (Need::Read, "scard a:s, sismember a:s x, smismember a:s x, smembers a:s, sscan a:s 0"),
    (Need::Read, "hget a:h f, hmget a:h f, hexists a:h f, hstrlen a:h f, hgetall a:h, hkeys a:h, hvals a:h, hlen a:h, hscan a:h 0"),
    (Need::AnyToken, "pubsub channels"),
    (Need::Read, "subscribe a:c, psubscribe a:*, pubsub numsub a:c"),
    (Need::Read, "zcard a:z, zcount a:z 0 1, zlexcount a:z - +, zscore a:z x, zmscore a:z x, zrank a:z x, zrevrank a:z x"),
    (Need::Read, "zrange a:z 0 1, zrangebyscore a:z 0 1, zrangebylex a:z - +, zscan a:z 0"),
    (Need::Read, "zrevrange a:z 0 1, zrevrangebyscore a:z 1 0, zrevrangebylex a:z + -"),
    (Need::Write, "publish a:c x, zadd a:z 1 x, zincrby a:z 1 x, zrem a:z x, zpopmin a:z, zpopmax a:z, zmpop 2 both:z a:z min"),
    (Need::Write, "zremrangebyrank a:z 0 1, zremrangebyscore a:z 0 1, zremrangebylex a:z - +"),
    (Need::Read, "json.get a:d, watch a:k, dump a:k, memory usage a:k, srandmember a:s, hrandfield a:h, zrandmember a:z"),
    (Need::Read, "getbit a:k 0, bitcount a:k, bitpos a:k 1, bitfield_ro a:k get u8 0, pfcount both:p a:p"),
    (Need::Read, "sunion both:s a:s, sinter both:s a:s, sdiff both:s a:s, sintercard 2 both:s a:s"),
    (Need::Read, "zunion 2 both:z a:z, zinter 2 both:z a:z, zdiff 2 both:z a:z, zintercard 2 both:z a:z"),
    (Need::AnyToken, "wait 0 0, waitaof 0 0 0, slowlog get, latency latest"),
    (Need::Admin, "slowlog reset, client kill id 999999999"),
    (Need::Write, "setrange a:k 0 1, setbit a:k 7 1, bitfield a:k set u1 7 1, bitop not a:{t} both:{t}, spop a:s, pfadd a:p x"),
    (Need::Write, "pfmerge a:{p} both:{p}, smove both:{s} a:{s} x, copy both:{t} a:{t}, restore a:k 0 x, restore-asking a:k 0 x"),
    (Need::Write, "sunionstore a:{s} both:{s}, sinterstore a:{s} both:{s}, sdiffstore a:{s} both:{s}"),
    (Need::Write, "zunionstore a:{z} 1 both:{z}, zinterstore a:{z} 1 both:{z}, zdiffstore a:{z} 1 both:{z}"),
    (Need::Write, "zrangestore a:{z} both:{z} 0 1"),
    (Need::AnyToken, "acl whoami, command getkeys get k, lolwut, sunsubscribe"),
    (Need::Admin, "monitor"),
    (Need::Read, "ssubscribe a:c, digest a:k, lcs both:k a:k, object encoding a:k"),
    (Need::Read, "geodist a:g x y, geohash a:g x, geopos a:g x, geosearch a:g fromlonlat 0 0 byradius 1 m"),
    (Need::Read, "georadius_ro a:g 0 0 1 m, georadiusbymember_ro a:g x 1 m"),
    (Need::Write, "spublish a:c x, msetex 2 both:{t} 1 a:{t} 1, geoadd a:g 0 0 x, georadius both:{g} 0 0 1 m store a:{g}"),
    (Need::Write, "georadiusbymember both:{g} x 1 m storedist a:{g}, geosearchstore a:{g} both:{g} fromlonlat 0 0 byradius 1 m"),
    // These peers do not allow flushing. tests/resp/multi.rs checks its rights, and those of queued commands.
    (Need::AnyToken, "multi, exec, discard, unwatch, flushdb, flushall"),
    // Nor do they allow scripts. tests/resp/scripts.rs checks the rights of their commands.
    (Need::AnyToken, "script flush"),
    (Need::Read, "eval x 1 a:k, eval_ro x 1 a:k, evalsha x 1 a:k, evalsha_ro x 1 a:k"),
    (Need::Write, "incrbyfloat a:f 1, hincrbyfloat a:h g 1, rename both:{t} a:{t}, renamenx a:{t} both:{t}"),
    (Need::Write, "hset a:h f 1, hmset a:h f 1, hsetnx a:h g 1, hincrby a:h f 1, hdel a:h f, json.set a:j $ 1, json.del a:j"),
    (Need::ReadAll, "dbsize, randomkey, scan 0, scan 0 match a*, keys *, keys [a]:*"),
    (Need::Write, "set a:k 1, setex a:k 99 1, psetex a:k 99000 1, setnx a:k 1, getset a:k 1, append a:k 1, getex a:k ex 99"),
    (Need::Write, "mset both:{t} 1 a:{t} 1, msetnx both:{t} 1 a:{t} 1, incr a:n, incrby a:n 2, decr a:n, decrby a:n 2"),
    (Need::Write, "sadd a:s x, srem a:s x"),
    (Need::Write, "expire a:k 99, pexpire a:k 99000, expireat a:k 1, pexpireat a:k 1, persist a:k"),
    (Need::Write, "getdel a:k, delex a:k, delifeq a:k 1, del both:k a:k, unlink both:k a:k"),
];

/// The method and subresource, and the request. `UPLOAD` stands for an id. The bucket `both` is open to every token.
const S3: &[(Need, &str, &str)] = &[
    (Need::AnyToken, "GET ", "GET /\n"),
    (Need::Read, "GET ", "GET /aaa\n"),
    (Need::Read, "GET ", "GET /aaa?list-type=2\n"),
    (Need::Read, "GET ", "GET /aaa/k\n"),
    (Need::Read, "HEAD ", "HEAD /aaa\n"),
    (Need::Read, "HEAD ", "HEAD /aaa/k\n"),
    (Need::Read, "GET versions", "GET /aaa?versions=\n"),
    (Need::Read, "GET uploads", "GET /aaa?uploads=\n"),
    (Need::Read, "GET location", "GET /aaa?location=\n"),
    (Need::Read, "GET acl", "GET /aaa?acl=\n"),
    (Need::Read, "GET acl", "GET /aaa/k?acl=\n"),
    (Need::Read, "GET tagging", "GET /aaa/k?tagging=\n"),
    (Need::Read, "GET policy", "GET /aaa?policy=\n"),
    (Need::Read, "GET cors", "GET /aaa?cors=\n"),
    (Need::Write, "PUT ", "PUT /aaa/copy x-amz-copy-source:both/k\n"),
    (Need::Write, "PUT ", "PUT /aaa/k x-amz-copy-source:aaa/k x-amz-metadata-directive:REPLACE\n"),
    (Need::Write, "PUT ", "PUT /aaa/k\nx"),
    (Need::Write, "PUT ", "PUT /aaa/k if-match:*\nx"),
    (Need::Write, "PUT ", "PUT /aaa/large expect:100-continue content-length:9000000\n"),
    (Need::Write, "PUT tagging", "PUT /aaa/k?tagging=\n<Tagging><TagSet><Tag><Key>a</Key></Tag></TagSet></Tagging>"),
    (Need::Write, "DELETE tagging", "DELETE /aaa/k?tagging=\n"),
    (Need::Write, "POST uploads", "POST /aaa/k?uploads=\n"),
    (Need::Write, "PUT uploadId", "PUT /aaa/k?uploadId=UPLOAD&partNumber=1\nx"),
    (Need::Write, "PUT uploadId", "PUT /aaa/k?uploadId=UPLOAD&partNumber=1 x-amz-copy-source:both/k\n"),
    (Need::Write, "GET uploadId", "GET /aaa/k?uploadId=UPLOAD\n"),
    (Need::Write, "POST uploadId", "POST /aaa/k?uploadId=UPLOAD\n<CompleteMultipartUpload/>"),
    (Need::Write, "DELETE uploadId", "DELETE /aaa/k?uploadId=UPLOAD\n"),
    (Need::Write, "POST delete", "POST /aaa?delete=\n<Delete><Object><Key>k</Key></Object></Delete>"),
    (Need::Write, "DELETE ", "DELETE /aaa/k\n"),
    (
        Need::Write,
        "PUT lifecycle",
        "PUT /aaa?lifecycle=\n<LifecycleConfiguration><Rule><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>\
         </LifecycleConfiguration>",
    ),
    (Need::Read, "GET lifecycle", "GET /aaa?lifecycle=\n"),
    (Need::Write, "DELETE lifecycle", "DELETE /aaa?lifecycle=\n"),
    (Need::Write, "PUT tagging", "PUT /aaa?tagging=\n<Tagging><TagSet><Tag><Key>a</Key></Tag></TagSet></Tagging>"),
    (Need::Read, "GET tagging", "GET /aaa?tagging=\n"),
    (Need::Write, "DELETE tagging", "DELETE /aaa?tagging=\n"),
    (Need::Write, "PUT acl", "PUT /aaa?acl= x-amz-acl:private\n"),
    (Need::Write, "PUT policy", "PUT /aaa?policy=\n{\"Statement\":[]}"),
    (Need::Write, "DELETE policy", "DELETE /aaa?policy=\n"),
    (
        Need::Write,
        "PUT cors",
        "PUT /aaa?cors=\n<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>\
         </CORSConfiguration>",
    ),
    (Need::Write, "DELETE cors", "DELETE /aaa?cors=\n"),
    (Need::Write, "PUT ", "PUT /new\n"),
    (Need::Write, "DELETE ", "DELETE /aaa\n"),
];

/// Messages that are not operations: they authenticate, answer, continue a stream, set an option of their connection, or travel
/// between peers.
const NOT_OPERATIONS: &str = "auth, Hello, Refused, Authenticate, Authenticated, AccessReply, AdminReply, TransactionReply, \
    StreamReply, StreamData, StreamRequest End, Control, Consensus, HttpAddress, TokenSync, PartialFetch, Lock, Heartbeat, \
    Fragment, Batch, Values, Channels, Forwarding, Rounds, Writes, WriteRefusal, Retired, Folders, BrowseReply, Slow, \
    ChangesReply, Feed, Queried, QueryRound";

pub fn all() -> Vec<Operation> {
    let mut all = native();
    for (need, name, target, body) in HTTP {
        let method = name.split(' ').next().unwrap();
        // Conditional writes take another path, as does a body that is announced as large.
        let mut requests = vec![http::Request::new(&format!("{method} {target}")).headers(&[JSON]).body(*body)];
        if *need == Need::Write && method != "POST" && *name != "DELETE /keys" {
            requests.push(requests[0].clone().header("If-Match", "*"));
        }
        for request in requests.into_iter().map(Message::Http) {
            all.push(Operation { frontend: Frontend::Http, name: name.to_string(), need: *need, request });
        }
    }
    let upload = http::Request::new("PUT /kv/a:large").header("Expect", "100-continue").header("Content-Length", 9_000_000);
    all.push(Operation {
        frontend: Frontend::Http,
        name: "PUT /kv/{key}".into(),
        need: Need::Write,
        request: Message::Http(upload),
    });
    for (need, commands) in RESP {
        for words in commands.split(", ").map(|command| command.split(' ').collect::<Vec<_>>()) {
            all.push(Operation {
                frontend: Frontend::Resp,
                name: words[0].into(),
                need: *need,
                request: Message::Encoded(encoded(&words)),
            });
        }
    }
    for (need, name, request) in S3 {
        let request = Message::Http(s3_request(&request.replace("UPLOAD", &"0".repeat(44))));
        all.push(Operation { frontend: Frontend::S3, name: format!("S3 {name}"), need: *need, request });
    }
    all
}

/// Parses `METHOD TARGET[ HEADER:VALUE]`, with a body on the next line.
fn s3_request(text: &str) -> http::Request {
    let (head, body) = text.split_once('\n').unwrap();
    let words: Vec<&str> = head.split(' ').collect();
    let headers: Vec<_> = words[2..].iter().map(|header| header.split_once(':').unwrap()).collect();
    http::Request::new(&words[..2].join(" ")).headers(&headers).body(body)
}

fn native() -> Vec<Operation> {
    let operation =
        |need, name: String, request| Operation { frontend: Frontend::Native, name, need, request: Message::Encoded(request) };
    let plain = |need, request: Request| {
        let request = frame(|out| wire::encode_request(1, &request, out));
        operation(need, format!("{:?}", Kind::from_number(parse(&request).kind()).unwrap()), request)
    };
    let variant =
        |kind: &str, request: &dyn std::fmt::Debug| format!("{kind} {}", format!("{request:?}").split('(').next().unwrap());
    let admin = |need, request| {
        operation(need, variant("AdminRequest", &request), frame(|out| wire::encode_admin_request(1, &request, out)))
    };
    let access = |need, request| {
        operation(need, variant("AccessRequest", &request), frame(|out| wire::encode_access_request(1, &request, out)))
    };
    let stream = |need, request| {
        operation(need, variant("StreamRequest", &request), frame(|out| wire::encode_stream_request(1, &request, out)))
    };
    let browse =
        |need, request| operation(need, variant("BrowseRequest", &request), frame(|out| encode_browse_request(1, &request, out)));
    let transaction = |need, steps: [KeyOperation; 2]| {
        operation(need, "Transaction".into(), frame(|out| wire::encode_transaction(1, &Transaction::new(steps), out)))
    };
    let write = |key| KeyOperation::new(key).then(Mutation::Put(Body::Bytes("x".into()), Expiry::Never));
    let list =
        |prefix: &'static str| List { prefix: prefix.into(), after: Bytes::new(), limit: 9, r: Quorum::Default, deadline_ms: 0 };
    let reverse = |need, list: List| operation(need, "ReverseList".into(), frame(|out| wire::encode_reverse_list(1, &list, out)));
    let query = |need, prefix: &str| {
        let none = [0; 0];
        let search = (prefix, none, (), "Keys", ("", ""), "Forward", 9, 9, 0);
        let query = rmp_serde::from_slice(&rmp_serde::to_vec(&(search, 0, 0, true, false, false)).unwrap()).unwrap();
        operation(need, "Query".into(), frame(|out| wire::encode_request(1, &Request::Query(query), out)))
    };
    let changes = |need, subject| {
        let request = ChangesRequest { limit: 1, wait_ms: 0, ..Follower::new(subject).request };
        operation(need, "ChangesRequest".into(), frame(|out| encode_changes_request(1, &request, out)))
    };
    let remove = Remove {
        key: Bytes::from("a:k"),
        path: String::new(),
        context: Bytes::from(""),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
    };
    let change = Change::Formed {
        cluster: ClusterId(1),
        secret: [1; 16],
        partitions: 1,
        replicas: 1,
        placement_rule: 1,
        founders: Vec::new(),
    };
    let record = TokenRecord { name: "made".into(), hash: TokenHash::of(b"made"), grant: Grant::of(Rights::Admin), created_ms: 0 };
    vec![
        plain(Need::AnyToken, Request::Ring),
        plain(Need::AnyToken, Request::Status),
        plain(Need::AnyToken, Request::Describe),
        plain(Need::Read, Request::from(get("a:k"))),
        plain(Need::Read, Request::Why(Why { key: Bytes::from("a:k"), path: String::new(), deadline_ms: 0 })),
        plain(Need::Read, Request::from(list("a:"))),
        plain(Need::ReadAll, Request::from(list(""))),
        reverse(Need::Read, list("a:")),
        reverse(Need::ReadAll, list("")),
        query(Need::Read, "a:"),
        query(Need::ReadAll, ""),
        changes(Need::Read, Subject::Key("a:k".into())),
        changes(Need::Read, Subject::Prefix("a:".into())),
        changes(Need::ReadAll, Subject::Prefix("a".into())),
        plain(Need::Write, Request::from(put("a:k", bytes(b"x")))),
        plain(Need::Write, Request::from(Update::increment(Bytes::from("a:n"), "", 1))),
        plain(Need::Write, Request::from(Expire::of(Bytes::from("a:k"), 1))),
        plain(Need::Write, Request::from(remove)),
        plain(Need::Peer, Request::Form(Form { change })),
        transaction(Need::Read, [KeyOperation::new("both:{t}"), KeyOperation::new("a:{t}").returning_value()]),
        transaction(Need::Write, [write("both:{t}"), write("a:{t}")]),
        stream(Need::AnyToken, StreamRequest::Usage),
        stream(Need::Read, StreamRequest::Download(Box::new(DownloadRequest::new("a:large")))),
        stream(Need::Write, StreamRequest::Upload(Box::new(UploadRequest::new("a:large")))),
        browse(Need::AnyToken, BrowseRequest::Databases),
        browse(Need::AnyToken, BrowseRequest::Continue),
        browse(Need::Read, BrowseRequest::Query(0, BrowseQuery::Value { name: "a:k".into(), from: 0, limit: 1 })),
        admin(Need::AnyToken, AdminRequest::Inspect),
        admin(Need::AnyToken, AdminRequest::RoundTrips),
        admin(Need::AnyToken, AdminRequest::Options),
        admin(Need::AnyToken, AdminRequest::Warnings),
        admin(Need::AnyToken, AdminRequest::Counters),
        admin(Need::AnyToken, AdminRequest::Time),
        admin(Need::AnyToken, AdminRequest::Followers),
        admin(Need::ReadAll, AdminRequest::BackupCompleted),
        admin(Need::ReadAll, AdminRequest::Follower("backup /b".into(), None)),
        admin(Need::ReadAll, AdminRequest::JournalTail(0)),
        admin(Need::Admin, AdminRequest::Activity(0)),
        admin(Need::Admin, AdminRequest::Propose(Proposal { epoch: 99, command: Command::Cancel, consent: Consent::default() })),
        admin(Need::Peer, AdminRequest::Exchange(None)),
        access(Need::AnyToken, AccessRequest::Report),
        access(Need::Admin, AccessRequest::List),
        access(Need::Admin, AccessRequest::ListWithSecrets),
        access(Need::Admin, AccessRequest::ListExpiries),
        access(Need::Admin, AccessRequest::Create(record.clone())),
        access(Need::Admin, AccessRequest::CreateExpiring(record.clone(), None, u64::MAX)),
        access(Need::Admin, AccessRequest::CreateWithSecret(record, S3Secret::generate([1, 2]))),
        access(Need::Admin, AccessRequest::Revoke("spare".into())),
    ]
}

/// The operations that the code, the OpenAPI document or `COMMAND LIST` has and the table lacks.
pub fn missing(table: &[Operation], openapi: &Value, commands: &str) -> Vec<String> {
    // Kinds from 32 up are responses and messages between peers, which a client connection does not decode.
    let mut known: Vec<String> = Kind::ALL.iter().filter(|kind| (**kind as u8) < 32).map(|kind| format!("{kind:?}")).collect();
    for kind in ExtensionKind::ALL {
        let variants = match kind {
            ExtensionKind::AdminRequest => variants::<AdminRequest>(),
            ExtensionKind::AccessRequest => variants::<AccessRequest>(),
            ExtensionKind::StreamRequest => variants::<StreamRequest>(),
            ExtensionKind::BrowseRequest => variants::<BrowseRequest>(),
            _ => vec![String::new()],
        };
        known.extend(variants.iter().map(|variant| format!("{kind:?} {variant}").trim_end().to_string()));
    }
    let paths = openapi["paths"].as_object().unwrap();
    for (path, item) in paths {
        let methods = item.as_object().unwrap().iter().filter(|(_, operation)| operation.get("responses").is_some());
        known.extend(methods.map(|(method, _)| format!("{} {path}", method.to_uppercase())));
    }
    let routes = include_str!("../../src/gateway/http/routes.rs").split(".route(\"").skip(1);
    let routes = routes.map(|rest| rest.split(['"', '{']).next().unwrap());
    known.extend(routes.filter(|route| paths.keys().all(|path| path.split('{').next() != Some(route))).map(String::from));
    known.extend(commands.lines().filter(|line| !line.starts_with(['*', '$'])).map(String::from));
    let arms = include_str!("../../src/gateway/s3/routes.rs").lines().filter_map(|line| line.trim().strip_prefix("(\""));
    let arms = arms.map(|arm| arm.split('"').collect::<Vec<_>>());
    known.extend(arms.filter(|words| words[1] == ", ").map(|words| format!("S3 {} {}", words[0], words[2])));
    let listed: BTreeSet<&str> = table.iter().map(|operation| operation.name.as_str()).chain(NOT_OPERATIONS.split(", ")).collect();
    known.retain(|name| !listed.contains(name.as_str()));
    known
}

/// The variants of an enum, which serde lists when it rejects an unknown one.
fn variants<T: serde::de::DeserializeOwned + std::fmt::Debug>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"").unwrap_err().to_string();
    let variants: Vec<String> = error.split('`').skip(3).step_by(2).map(String::from).collect();
    assert!(variants.len() > 2, "{error}");
    variants
}
