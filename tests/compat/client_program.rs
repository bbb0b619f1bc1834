//! A program written against the client library of commit 8fc7e31. Do not adapt it to a change in the library: if it stops
//! compiling, so do users' programs. It uses nothing from the test harness, so it also builds against that commit.

use bytes::Bytes;
use henge::client::{Client, ClientError, Connection, Options, Read};
use henge::message::*;
use henge::ring::{Change, ClusterId, Founder, MemberId};
use henge::vclock::{Actor, Dot, Dots, Start};
use henge::wire::{Kind, Secret, SecretError, Versions, WireError};
use std::time::Duration;

/// Forms a cluster of the fresh peer at `address` and sends it every kind of request.
pub async fn run(address: &str) {
    let timeout = Duration::from_secs(30);
    let options = Options { secret: None, deadline: timeout, connect_timeout: timeout, hedges: true };
    assert_eq!(Client::connect(&[], Options::default()).await.err(), Some(ClientError::NoAddress));
    assert_eq!(Secret::new(b"short").err(), Some(SecretError { bytes: 5 }));
    let client = Client::connect(&[address.to_string()], options.clone()).await.unwrap();
    administer(&client, address).await;
    write_and_read(&client).await;
    pipeline(address, &options).await;
}

async fn administer(client: &Client, address: &str) {
    assert_eq!(client.get(get("key")).await.unwrap_err().kind, FailureKind::NotFormed);
    let Description { founder, changes, starts: _ } = client.describe_at(address).await.unwrap();
    assert_eq!(changes, []);
    let (cluster, founders) = (ClusterId(7), vec![founder.clone()]);
    let change = Change::Formed { cluster, secret: [9; 16], partitions: 2, replicas: 1, placement_rule: 1, founders };
    client.form_at(address, change.clone()).await.unwrap();
    assert_eq!(client.request_at(address, Request::Form(Form { change })).await, Reply::Formed);
    assert_eq!(client.status().await.unwrap().member.member, founder.member);
    assert_eq!(client.status_at(address).await.unwrap().member.cluster, Some(cluster));
    let ring = RingTable { cluster, replicas: 1, members: vec![founder], owners: vec![vec![0], vec![0]] };
    assert_eq!(*client.ring_table().await.unwrap(), ring);
    assert_eq!(client.known_ring().as_deref(), Some(&ring));
}

async fn write_and_read(client: &Client) {
    let (w, deadline_ms, retry, strict) = (Quorum::All, 0, None, false);
    let key = || Bytes::from("document");
    let mut context = client.put(put("document", Body::Json(r#"{"a":1,"b":2}"#.into()))).await.unwrap().context;
    for patch in [PatchBody::Set { path: "a".into(), json: "3".into() }, PatchBody::Merge { json: r#"{"c":4}"#.into() }] {
        client.update(Update { key: key(), patch, context, w, deadline_ms, retry, strict, ttl_ms: 0 }).await.unwrap();
        context = read(client, "document").await.context;
    }
    client.remove(Remove { key: key(), path: "b".into(), context, w, deadline_ms, retry, strict }).await.unwrap();
    let expiry_ms = 4_102_444_800_000;
    client.expire(Expire { key: key(), expiry_ms, context: Bytes::new(), w, deadline_ms, retry, strict }).await.unwrap();
    let found = read(client, "document").await;
    assert_eq!((found.value, found.expiry_ms), (Some(Value::Json(r#"{"a":3,"c":4}"#.into())), expiry_ms));
    assert_eq!(client.expire(Expire::of("absent".into(), 0)).await, Ok(None));

    client.increment("counter".into(), "", 5).await.unwrap();
    let once = Update { retry: Some(Retry { session: 1, number: 1, first: None }), ..Update::increment("counter".into(), "", -2) };
    let first = Some(client.update(once.clone()).await.unwrap().coordinator);
    client.update(Update { retry: Some(Retry { session: 1, number: 1, first }), ..once }).await.unwrap();
    assert_eq!(read(client, "counter").await.value, Some(Value::Counter("3".into())));

    client.elements("set".into(), "", vec!["x".into(), "y".into()], Vec::new()).await.unwrap();
    client.update(Update::elements("set".into(), "", Vec::new(), vec!["x".into()])).await.unwrap();
    assert_eq!(read(client, "set").await.value, Some(Value::Set(Members::of(["y"]))));

    // Spawned, because users rely on the futures being `Send`.
    let (handle, body) = (client.clone(), Body::of_type("text/plain", "hi".into()).unwrap());
    let receipt = tokio::spawn(async move { handle.put(put("typed", body)).await }).await.unwrap().unwrap();
    assert_eq!(read(client, "typed").await.value, Some(Value::Typed(Typed::new("text/plain", b"hi").unwrap())));
    let why = client.request(Request::Why(Why { key: "typed".into(), path: String::new(), deadline_ms })).await;
    let Reply::Explained(explained) = why else { panic!("{why:?}") };
    assert_eq!((explained.versions[0].dot, explained.versions[0].fate), (receipt.dots[0], Fate::Shown));

    let list = List { prefix: Bytes::new(), after: "counter".into(), limit: 10, r: Quorum::Default, deadline_ms };
    assert_eq!(client.list(list).await.unwrap().keys, ["document", "set", "typed"]);
}

async fn pipeline(address: &str, options: &Options) {
    let mut connection = Connection::open(address, options).await.unwrap();
    assert_eq!(connection.address(), address);
    let id: u64 = connection.send(&Request::Put(put("bytes", Body::Bytes("value".into())))).unwrap();
    connection.flush().await.unwrap();
    let (answered, Reply::Written(receipt)) = connection.recv().await.unwrap() else { panic!("expected a receipt") };
    assert_eq!((answered, receipt.coordinator), (id, connection.attempt()));
    assert_eq!(connection.try_recv(), Ok(None));
    let absent = connection.request(&Request::Get(get("absent"))).await;
    assert!(matches!(absent, Ok(Reply::Missing(Missing { context: _, answered: 1 }))), "{absent:?}");
}

fn put(key: &'static str, body: Body) -> Put {
    let (key, context) = (key.into(), Bytes::new());
    Put { key, body, context, w: Quorum::Default, deadline_ms: 0, retry: None, strict: false, ttl_ms: 0, wants_context: true }
}

fn get(key: &'static str) -> Get {
    let (key, path, session) = (key.into(), String::new(), Bytes::new());
    Get { key, path, r: Quorum::Exactly(1), session, last_writer_wins: false, deadline_ms: 0, wants_context: true }
}

async fn read(client: &Client, key: &'static str) -> Found {
    match client.get(get(key)).await.unwrap() {
        Read::Found(found) => found,
        Read::Missing(missing) => panic!("{key}: {missing:?}"),
    }
}

/// Expands to a struct literal of each type. It compiles only if the struct has exactly these public fields.
macro_rules! structs {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {
        $(const _: fn($name) -> $name = |value| $name { $($field: std::convert::identity::<$type>(value.$field)),* };)*
    };
}

/// Expands to a match without a wildcard arm on each type. It compiles only if the enum has exactly these variants and fields.
macro_rules! enums {
    ($($name:ident { $($variant:ident $({ $($field:tt: $type:ty),* })?),* })*) => {
        $(const _: fn(&$name) = |value| match value {
            $($name::$variant $({ $($field: _),* })? => {
                $($(let _: Option<&$type> = match Some(value) {
                    Some($name::$variant { $field: field, .. }) => Some(field),
                    _ => None,
                };)*)?
            })*
        };)*
    };
}

const _: (MemberId, ClusterId, Actor, Start) = (MemberId(0_u128), ClusterId(0_u128), Actor(0_u64), Start(0_u32));

structs! {
    Options { secret: Option<Secret>, deadline: Duration, connect_timeout: Duration, hedges: bool }
    Retry { session: u64, number: u64, first: Option<Attempt> }
    Attempt { member: MemberId, start: Start }
    Put {
        key: Bytes, body: Body, context: Bytes, w: Quorum, deadline_ms: u32, retry: Option<Retry>, strict: bool, ttl_ms: u64,
        wants_context: bool
    }
    Remove { key: Bytes, path: String, context: Bytes, w: Quorum, deadline_ms: u32, retry: Option<Retry>, strict: bool }
    Update {
        key: Bytes, patch: PatchBody, context: Bytes, w: Quorum, deadline_ms: u32, retry: Option<Retry>, strict: bool, ttl_ms: u64
    }
    Expire { key: Bytes, expiry_ms: u64, context: Bytes, w: Quorum, deadline_ms: u32, retry: Option<Retry>, strict: bool }
    Get { key: Bytes, path: String, r: Quorum, session: Bytes, last_writer_wins: bool, deadline_ms: u32, wants_context: bool }
    List { prefix: Bytes, after: Bytes, limit: u32, r: Quorum, deadline_ms: u32 }
    Form { change: Change }
    Ack { member: MemberId, sync: SyncMode }
    Receipt { coordinator: Attempt, acks: Acks, dots: Dots, covered: Dots, context: Bytes, stood_in: Vec<StoodIn> }
    StoodIn { member: MemberId, owed: Vec<MemberId> }
    Found {
        value: Option<Value>, conflicts: Vec<Conflict>, hidden: u32, context: Bytes, answered: u8, agreed: u8, dots: Dots,
        stood_in: u8, expiry_ms: u64
    }
    Missing { context: Bytes, answered: u8 }
    Listed { keys: Vec<Bytes>, more: bool, resume_after: Bytes }
    RingTable { cluster: ClusterId, replicas: u8, members: Vec<Founder>, owners: Vec<Vec<u16>> }
    Description { founder: Founder, changes: Vec<Change>, starts: Vec<(MemberId, Start)> }
    Status { member: MemberStatus, links: Vec<LinkStatus>, comparisons: Vec<ComparisonStatus>, gossip: GossipStatus }
    GossipStatus { incarnation: u32, local_health: u8, clock_trouble: Option<String>, others: Vec<MemberView> }
    MemberView {
        member: MemberId, state: ViewState, since_ms: u64, start: Start, incarnation: u32, incomplete: u32,
        wall_offset_ms: Option<i64>
    }
    MemberStatus {
        member: MemberId, name: String, address: String, cluster: Option<ClusterId>, start: Start, version: String,
        sync: SyncMode, uptime_ms: u64, partitions: u32, keys: u64, contexts: u64, log_bytes: u64, trie_bytes: u64,
        memory_bytes_max: u64, memory_held_bytes: u64, memory_cache_bytes: u64, in_flight: u32, requests: RequestCounts,
        repairs: u64, debts: Vec<DebtStatus>, hints_full: bool, shared: u32, in_step: u32, hedges: u64, stood_in: u64,
        incomplete_partitions: u32, comparisons_done: u32, comparisons_needed: u32, open_gaps: u32, alarms: Vec<String>,
        scrub_rounds: u64, scrubbed_bytes: u64, scrub_damage: u64
    }
    DebtStatus { member: MemberId, name: String, hints: u64, bytes: u64, oldest_ms: u64, paid: u64, in_flight: u32 }
    ComparisonStatus {
        member: MemberId, partitions: u32, in_step: u32, all_within_ms: Option<u64>, pulls: u64, keys: u64, sent_bytes: u64,
        received_bytes: u64
    }
    RequestCounts { puts: u64, removes: u64, updates: u64, gets: u64, lists: u64, failed: u64 }
    LinkStatus { member: MemberId, name: String, address: String, up: bool }
    Failure { kind: FailureKind, message: String, retry_after_ms: u32 }
    Why { key: Bytes, path: String, deadline_ms: u32 }
    Explained {
        key: Bytes, path: String, group: Bytes, hash: u64, partition: u16, partitions: u16, replicas: Vec<Replica>,
        versions: Vec<Judged>, more: u32, quorums: Vec<Would>
    }
    Replica { member: MemberId, name: String, address: String, zone: String, is_owner: bool, is_live: bool, held: Option<Held> }
    Held { is_readable: bool, complete: bool, versions: u32, context_intervals: u32, owed: Vec<MemberId> }
    Judged {
        dot: Dot, author: Option<MemberId>, path: String, kind: u8, bytes: u32, wall_ms: u64, expiry_ms: u64,
        held_by: Vec<MemberId>, fate: Fate, gone_at: Vec<MemberId>, beside: Vec<Dot>
    }
    Would { r: u8, choices: Vec<Choice> }
    Choice { members: Vec<MemberId>, says: Says, same: bool }
    Founder { member: MemberId, name: String, address: String, zone: String, weight: u16 }
    Dot { actor: Actor, counter: u64 }
    Conflict { path: String, values: Vec<Value> }
    Versions { min: u16, max: u16 }
    SecretError { bytes: usize }
}

enums! {
    ClientError {
        NoAddress, Unreachable { tried: String }, Refused { address: String, message: String },
        Protocol { address: String, reason: String }, Lost { address: String }
    }
    Read { Found { 0: Found }, Missing { 0: Missing } }
    Request {
        Put { 0: Put }, Remove { 0: Remove }, Update { 0: Update }, Get { 0: Get }, List { 0: List }, Ring, Status, Describe,
        Form { 0: Form }, Why { 0: Why }, Expire { 0: Expire }
    }
    Quorum { Default, Exactly { 0: u8 }, All }
    Body { Bytes { 0: Bytes }, Json { 0: Bytes }, Typed { 0: Typed } }
    PatchBody {
        Set { path: String, json: Bytes }, Merge { json: Bytes }, Increment { path: String, amount: i64 },
        Elements { path: String, add: Vec<Bytes>, remove: Vec<Bytes> }
    }
    Reply {
        Written { 0: Receipt }, Found { 0: Found }, Missing { 0: Missing }, Listed { 0: Listed }, Ring { 0: RingTable },
        Status { 0: Box<Status> }, Description { 0: Description }, Formed, Failed { 0: Failure }, Explained { 0: Box<Explained> }
    }
    SyncMode { Always, Interval { 0: u32 }, Never }
    ViewState { Alive, Suspect, Dead }
    FailureKind {
        BadRequest, TooLarge, BadContext, TooManySiblings, Unavailable, Unknown, Overloaded, NotFormed, Storage, OutOfMemory
    }
    Fate { Shown, SiblingNewest, SiblingOlder, Expired, Replaced }
    Says { Unreachable, Missing, Found }
    Change {
        Formed {
            cluster: ClusterId, secret: [u8; 16], partitions: u16, replicas: u8, placement_rule: u16, founders: Vec<Founder>
        }
    }
    Value { Bytes { 0: Bytes }, Typed { 0: Typed }, Json { 0: Bytes }, Counter { 0: Bytes }, Set { 0: Members } }
    TypedError { Length { 0: usize }, Form { 0: String }, Truncated }
    WireError {
        FrameTooLarge { bytes: u64, max: usize }, BrokenHeader { bytes: u64, body_bytes: u64 },
        UnknownKind { number: u8, expected: &'static str }, Malformed { kind: Kind, what: String },
        Version { ours: Versions, theirs: Versions }, Io { 0: std::io::Error }
    }
}
