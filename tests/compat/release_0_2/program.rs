//! A program written against the library of commit 0969e6e. Do not adapt it to a change in the library: if it stops compiling, so
//! do users' programs. It uses nothing from the test harness. The glob imports check that no new name makes an old one ambiguous.

use henge::auth::{AccessReply, AccessRequest, Grant, Rights, TokenRecord};
use henge::builder::*;
use henge::client::*;
use henge::membership::{AdminReply, AdminRequest};
use henge::message::*;
use henge::*;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};

pub const SECRET: &str = "the secret of a test cluster";
const TIMEOUT: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3_600);
const ALL: Quorum = Quorum::All;

#[derive(Serialize, Deserialize, PartialEq, Debug)]
struct User {
    name: String,
    id: u128,
    score: f64,
    tags: BTreeSet<String>,
}

fn user(name: &str, tags: &[&str]) -> User {
    User { name: name.into(), id: u128::MAX, score: 1.5, tags: tags.iter().map(|tag| tag.to_string()).collect() }
}

/// Calls every method of `Db` and of its builders on an empty cluster of three peers.
pub async fn run(addresses: Vec<String>) {
    assert!(matches!(connect("").await, Err(Error::Connect(ClientError::NoAddress))));
    let connecting: ConnectBuilder = connect(addresses.join(",")).timeout(TIMEOUT).connect_timeout(TIMEOUT).hedging(false);
    let db: Db = connecting.await.unwrap();
    plain_values(&db).await;
    documents(&db).await;
    siblings(&db).await;
    scans(&db).await;
    conditional_writes(&db).await;
    swaps(&db).await;
    transactions(&db).await;
    mutations(db.client()).await;
    streams(&db).await;
    connectors(&addresses).await;
}

async fn expires(db: &Db, key: &'static str) -> bool {
    let outcome = db.transact([KeyOperation::new(key).returning_value()]).await.unwrap();
    outcome.results[0].previous.as_ref().unwrap().expiry_ms != 0
}

async fn plain_values(db: &Db) {
    let write: WriteBuilder = db.put("plain", b"one").quorum(ALL).strict().timeout(TIMEOUT).ttl(HOUR);
    let context: CausalContext = write.returning_context().await.unwrap();
    assert_eq!(CausalContext::from_bytes(context.as_bytes()), context);
    let read: GetBuilder<Bytes> = db.get(b"plain").quorum(Quorum::Exactly(1)).timeout(TIMEOUT).session(&context);
    assert_eq!(tokio::spawn(read.into_future()).await.unwrap().unwrap(), Some(Bytes::from("one")));
    assert!(expires(db, "plain").await);
    let delete: DeleteBuilder = db.delete("plain").context(&context).quorum(ALL).strict().timeout(TIMEOUT);
    let () = delete.await.unwrap();
    assert_eq!(db.get("plain").await.unwrap(), None);

    let () = db.increment("counter", 50).await.unwrap();
    db.increment("counter", -8).await.unwrap();
    assert_eq!(db.get_json::<i64>("counter").await.unwrap(), Some(42));

    let error: Error = db.put("plain", vec![0; 2 << 20]).await.unwrap_err();
    assert!(!error.is_outcome_unknown() && !error.is_condition_failed() && !error.is_permission_denied());
    assert!(matches!(error, Error::Request(Failure { kind: FailureKind::TooLarge, message: _, retry_after_ms: _ })));
}

async fn documents(db: &Db) {
    db.put_json("user", &user("Ada", &["a"])).await.unwrap();
    db.patch("user", "name", "Zoë").await.unwrap();
    db.patch("user", "home.city", "Oslo").await.unwrap();
    assert_eq!(db.get_json::<User>("user").await.unwrap(), Some(user("Zoë", &["a"])));
    assert_eq!(db.get_json::<String>("user").path("tags.0").await.unwrap().as_deref(), Some("a"));
    assert_eq!(db.get("user").path("home").await.unwrap().unwrap(), r#"{"city":"Oslo"}"#);
    db.delete("user").path("home").await.unwrap();
    assert_eq!(db.get("user").path("home").await.unwrap(), None);
    let Err(Error::Json(error)) = db.get_json::<bool>("user").await else { panic!("a user is not a bool") };
    assert!(serde_json::Error::is_data(&error));
}

async fn siblings(db: &Db) {
    let context = db.put("colour", "white").returning_context().await.unwrap();
    for colour in ["blue", "red"] {
        db.put("colour", colour).context(&context).quorum(ALL).await.unwrap();
    }
    assert!(matches!(db.get("colour").await, Err(Error::Conflict { key, .. }) if key == "colour"));
    assert_eq!(db.get("colour").last_writer_wins().await.unwrap().unwrap(), "red");
    let Siblings { mut values, .. } = db.get("colour").siblings().await.unwrap();
    values.sort();
    assert_eq!(values, ["blue", "red"]);
    let update: UpdateBuilder<'_, Bytes> = db.update("colour", |colours: Vec<Bytes>| colours.into_iter().min().unwrap());
    assert_eq!(update.quorum(ALL).strict().timeout(TIMEOUT).ttl(HOUR).await.unwrap(), "blue");
    assert_eq!(db.get("colour").await.unwrap().unwrap(), "blue");

    let context = db.get_json::<User>("user").siblings().await.unwrap().context;
    for tag in ["b", "c"] {
        db.patch("user", "tags", &[tag]).context(&context).await.unwrap();
    }
    let union = |mut users: Vec<User>| {
        let tags = users.iter().flat_map(|user| user.tags.clone()).collect();
        User { tags, ..users.remove(0) }
    };
    assert_eq!(db.update_json("user", union).await.unwrap(), user("Zoë", &["b", "c"]));
    assert_eq!(db.get_json("user").await.unwrap(), Some(user("Zoë", &["b", "c"])));
}

async fn scans(db: &Db) {
    for number in 1..=4 {
        db.put(format!("scan:{number}"), "").await.unwrap();
    }
    let mut scan: Scan = db.scan("scan:").after("scan:1").page_size(2).quorum(ALL).timeout(TIMEOUT);
    let mut keys: Vec<Bytes> = Vec::new();
    while let Some(key) = scan.next().await.unwrap() {
        keys.push(key);
    }
    assert_eq!(keys, ["scan:2", "scan:3", "scan:4"]);
}

async fn conditional_writes(db: &Db) {
    let write: ConditionalBuilder<WriteBuilder> = db.put("lock", "ada").if_absent().ttl(HOUR).timeout(TIMEOUT);
    let first: Committed = write.await.unwrap();
    let refused = db.put("lock", "bob").if_absent().await.unwrap_err();
    assert!(refused.is_condition_failed());
    assert!(matches!(refused, Error::ConditionFailed { key, current, .. } if key == "lock" && current == Some(first.etag)));
    let Versioned { value, etag, .. } = db.get("lock").linearizable().with_etag().await.unwrap().unwrap();
    assert_eq!((value, etag), ("ada".into(), first.etag));
    assert_eq!(etag.to_string().parse::<ETag>(), Ok(etag));
    assert!(matches!("x".parse::<ETag>(), Err(ParseETagError { .. })));

    let second = db.put_json("lock", &user("Bob", &[])).if_match(etag).await.unwrap();
    assert!(second.fencing_token > first.fencing_token);
    assert!(db.patch("lock", "name", "Eve").if_absent().await.unwrap_err().is_condition_failed());
    let delete: ConditionalBuilder<DeleteBuilder> = db.delete("lock").if_match(second.etag).path("tags").timeout(TIMEOUT);
    let third: Committed<Option<ETag>> = delete.await.unwrap();
    assert_eq!(db.delete("lock").if_match(third.etag.unwrap()).await.unwrap().etag, None);
    db.delete("lock").if_absent().await.unwrap();
}

async fn swaps(db: &Db) {
    let swap: SwapBuilder<'_, u32> = db.compare_and_swap_json("seats", |seats: Option<u32>| Some(seats.unwrap_or(2) - 1));
    let Swapped { value, etag, fencing_token, .. } = swap.ttl(HOUR).attempts(3).timeout(TIMEOUT).await.unwrap().unwrap();
    assert!(value == 1 && fencing_token > 0 && expires(db, "seats").await);
    assert_eq!(db.get("seats").with_etag().await.unwrap().unwrap().etag, etag);
    assert_eq!(db.compare_and_swap_json("seats", |seats: Option<u32>| seats?.checked_sub(2)).await.unwrap(), None);
    let swap = db.compare_and_swap("colour", |colour: Option<Bytes>| Some(colour?.to_ascii_uppercase()));
    assert_eq!(swap.persist().last_writer_wins().await.unwrap().unwrap().value, "BLUE");
    assert!(!expires(db, "colour").await);
}

async fn transactions(db: &Db) {
    let credit = || {
        let record = KeyOperation::new("{ada}:payment").when(Condition::Absent).then(Mutation::Add(5));
        [record, KeyOperation::new("{ada}:balance").then(Mutation::Add(5))]
    };
    let builder: TransactionBuilder = db.transact(credit()).timeout(TIMEOUT);
    let outcome: TransactionOutcome = builder.await.unwrap();
    assert!(outcome.succeeded() && outcome.fencing_token > 0);
    let KeyResult { previous_etag: None, previous: None, etag: Some(etag), receipt: Some(_), number: Some(5), .. } =
        outcome.results[1]
    else {
        panic!("{outcome:?}")
    };
    assert!(db.transact(credit()).await.unwrap_err().is_condition_failed());

    let mut transaction = Transaction::new(credit());
    transaction.deadline_ms = 30_000;
    assert!(!transaction.is_read_only() && transaction.bytes() > 0);
    let reply: TransactionReply = db.client().transact(transaction).await;
    assert_eq!(reply.unwrap().failed_condition, Some(0));

    let mut operation = KeyOperation::default();
    operation.key = "{ada}:balance".into();
    operation.conditions = vec![
        Condition::Present,
        Condition::Matches(vec![etag]),
        Condition::NoneMatches(vec![ETag::of(&[], false)]),
        Condition::Equals("5".into()),
        Condition::Differs("10".into()),
        Condition::NotASet,
        Condition::NotACounter,
        Condition::ExpiresAfter(Expiry::At(1)),
        Condition::Persistent,
        Condition::NoObjectAbove(0),
        Condition::LacksObject(ObjectId::new(b"other", 1)),
        Condition::DigestDiffers(0),
        Condition::HasType(ValueType::String),
    ];
    db.transact([operation]).await.unwrap();
    db.transact([KeyOperation::new("seats").when(Condition::ExpiresBefore(Expiry::Never))]).await.unwrap();
}

async fn mutations(client: &Client) {
    let apply = async |key: &'static str, mutations: Vec<Mutation>| {
        let writes = mutations.into_iter().map(|mutation| KeyOperation::new(key).then(mutation));
        let transaction = Transaction::new(writes.chain([KeyOperation::new(key).at("").returning_value()]));
        client.transact(transaction).await.unwrap().results.pop().unwrap().previous.unwrap()
    };
    let mutations = vec![
        Mutation::Put(Body::Json(r#"{"a":1,"b":2}"#.into()), Expiry::from_ttl(0)),
        Mutation::Set("c".into(), "3".into(), Expiry::Keep),
        Mutation::Merge(r#"{"d":4}"#.into(), Expiry::After(3_600_000)),
        Mutation::Delete("b".into()),
        Mutation::AddToField("a".into(), 10),
        Mutation::Expire(Expiry::At(4_102_444_800_000)),
    ];
    let found = apply("mutated", mutations).await;
    assert_eq!(found.value.as_ref().map(ValueType::of), Some(ValueType::Map));
    assert_eq!((found.value, found.expiry_ms), (Some(Value::Json(r#"{"a":11,"c":3,"d":4}"#.into())), 4_102_444_800_000));
    let replace = Mutation::PutWithContext(Body::Bytes("x".into()), Expiry::Never, found.context);
    assert_eq!(apply("mutated", vec![replace, Mutation::Append("y".into())]).await.value, Some(Value::Bytes("xy".into())));
    let add = Mutation::Elements(String::new(), vec!["m".into()], Vec::new(), Expiry::Never);
    assert_eq!(apply("members", vec![add]).await.value, Some(Value::Set(Members::new(["m"]))));
    assert_eq!(Restored::from_number(2), Some(Restored::Unchanged));
}

async fn read_to_end(mut reader: ValueReader) -> Vec<u8> {
    let mut data = Vec::new();
    reader.read_to_end(&mut data).await.unwrap();
    data
}

async fn streams(db: &Db) {
    let film: Vec<u8> = (0..1_200_000_u32).map(|index| (index % 251) as u8).collect();
    let upload: PutStreamBuilder<'_> = db.put_stream("film", &film[..]).content_type("video/mp4").length(1_200_000).ttl(HOUR);
    let Uploaded { length, checksum, etag, fencing_token, .. } = upload.if_absent().await.unwrap();
    assert!(length == 1_200_000 && fencing_token > 0);
    assert_eq!(checksum, twox_hash::XxHash3_64::oneshot(&film));

    let download: GetStreamBuilder = db.get_stream("film").range(1_000..=1_099).quorum(ALL).timeout(TIMEOUT);
    let reader = download.await.unwrap().unwrap();
    assert_eq!((reader.length(), reader.range(), reader.content_type()), (length, 1_000..1_100, Some("video/mp4")));
    assert_eq!(Some(reader.etag()), etag);
    assert_eq!(read_to_end(reader).await, film[1_000..1_100]);
    assert!(read_to_end(db.get_stream("film").linearizable().await.unwrap().unwrap()).await == film);
    assert!(matches!(db.get("film").await, Err(Error::Request(failure)) if failure.kind == FailureKind::TooLarge));
    assert!(matches!(db.put_stream("film", &film[..]).length(2_000_000).await, Err(Error::Source(_))));
    db.put_stream("film", &b"cut"[..]).if_match(etag.unwrap()).await.unwrap();

    let context = db.get_stream("film").siblings().await.unwrap().context;
    for data in [&film[..], b"last\n"] {
        db.put_stream("film", data).context(&context).await.unwrap();
    }
    let readers: Vec<ValueReader> = db.get_stream("film").siblings().await.unwrap().values;
    assert_eq!(readers.iter().map(ValueReader::length).collect::<BTreeSet<_>>(), [5, length].into());
    let last = db.get_stream("film").session(&context).last_writer_wins().await.unwrap().unwrap();
    assert_eq!(last.lines().next_line().await.unwrap().as_deref(), Some("last"));
    assert!(db.get_stream("absent").await.unwrap().is_none());
}

async fn connectors(addresses: &[String]) {
    let options = Options { secret: None, deadline: TIMEOUT, connect_timeout: TIMEOUT, hedges: true };
    let connector = Connector::from(options.clone());
    let mut connection = Connection::open_with(&addresses[0], &connector).await.unwrap();
    assert!(matches!(connection.request(&Request::Ring).await, Ok(Reply::Ring(_))));
    let db = Db::from(Client::connect_with(addresses, connector).await.unwrap());
    assert_eq!(db.clone().get("counter").await.unwrap().unwrap(), "42");
    db.client().object_usage_at(&addresses[0]).await.unwrap();

    let admin = Admin::connect(&addresses[0], &options).await.unwrap();
    assert!(admin.protocol() >= 4);
    let Ok(AdminReply::Report(report)) = admin.request(AdminRequest::Inspect).await else { panic!("expected a report") };
    assert_eq!((&report.me.address, report.ring.unwrap().config.members.len()), (&addresses[0], 3));
}

/// Uses a formed peer that has [`SECRET`] and these PEM files.
pub async fn run_secured(address: &str, ca: &[u8], certificate: &[u8], key: &[u8]) {
    assert!(matches!(connect(address).secret("short").await, Err(Error::Secret(_))));
    assert!(matches!(connect(address).token("").await, Err(Error::Token(_))));
    assert!(matches!(connect(address).tls("no certificate").await, Err(Error::Tls(_))));
    let _: TlsError = ClientTls::new(b"").unwrap_err();
    let _: TokenError = Token::new(b"").unwrap_err();

    let mut connector = Connector::default();
    connector.options.secret = Some(henge::wire::Secret::new(SECRET.as_bytes()).unwrap());
    connector.tls = Some(ClientTls::with_certificate(ca, certificate, key).unwrap());
    let admin = Admin::connect_with(address, &connector).await.unwrap();
    let token = Token::generate([7; 32]);
    let grant = Grant { rights: Rights::Write, prefixes: vec!["cart:".into()] };
    let record = TokenRecord { name: "shop".into(), hash: token.hash(), grant, created_ms: 1 };
    assert!(matches!(admin.access(AccessRequest::Create(record.clone())).await, Ok(AccessReply::Changed { .. })));
    assert_eq!(admin.access(AccessRequest::List).await, Ok(AccessReply::Tokens(vec![record])));

    let shop = connect(address).tls(ca).token(token.expose()).timeout(TIMEOUT).await.unwrap();
    shop.put("cart:ada", "tea").await.unwrap();
    assert!(shop.get("user:ada").await.unwrap_err().is_permission_denied());
    let owner = connect(address).tls(ca).secret(SECRET).timeout(TIMEOUT).await.unwrap();
    assert_eq!(owner.get("cart:ada").await.unwrap().unwrap(), "tea");

    admin.access(AccessRequest::Revoke("shop".into())).await.unwrap();
    connector.token = Some(token);
    assert!(Connection::open_with(address, &connector).await.is_err());
}
