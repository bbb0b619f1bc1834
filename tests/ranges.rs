//! Scans with values, deletes of many keys, and the counters, sets and transactions of HTTP.

use crate::harness::http::{Endpoint, JSON};
use crate::harness::{Cluster, Frontend, assert_contains, henge};
use henge::{Comparison, Db};
use serde_json::{Value, json};

async fn start(name: &str) -> (Cluster, Endpoint) {
    let cluster = Cluster::new(name, 3).serving(&[Frontend::Http]).flags(&["--sync", "never"]).form().await;
    let http = cluster.peers[0].http();
    (cluster, http)
}

async fn connect(cluster: &Cluster) -> Db {
    cluster.client().await.into()
}

/// Runs `henge`, and returns its output and its diagnostics.
async fn run(cluster: &Cluster, line: &str, code: i32) -> (String, String) {
    let output = henge(&Vec::from_iter(line.split(' ').chain(["--peer", &cluster.peers[0].address]))).await;
    assert_eq!(output.code, Some(code), "{line}: {output:?}");
    (output.stdout.trim_end().to_string(), output.stderr)
}

/// Sends a request, and follows `next`.
async fn pages(http: &Endpoint, method: &str, path: &str) -> Vec<Value> {
    let mut pages = vec![http.request(method, path, &[], None).await.ok().json()];
    while let Some(next) = pages.last().unwrap()["next"].as_str().map(String::from) {
        pages.push(http.request(method, &next, &[], None).await.ok().json());
    }
    pages
}

fn all(pages: &[Value], member: &str) -> Vec<Value> {
    pages.iter().flat_map(|page| page[member].as_array().unwrap().clone()).collect()
}

async fn call(http: &Endpoint, line: &str, body: Value, status: u16) -> Value {
    serde_json::from_str(&http.call(line, &body.to_string(), status).await).unwrap_or_default()
}

#[tokio::test]
async fn every_client_filters_and_reverses_a_scan() {
    let (cluster, http) = start("ranges-scan").await;
    let db = connect(&cluster).await;
    let order = |number: u64| json!({"status": if number.is_multiple_of(2) { "open" } else { "paid" }, "total": number});
    for number in 10..40 {
        db.put_json(format!("order:{number}"), &order(number)).await.unwrap();
    }
    db.put("order:25b", "no document").await.unwrap();
    let expected = [30, 28, 26, 24, 22];
    let keys = expected.map(|number| format!("order:{number}"));

    let query =
        "/keys?prefix=order:&after=order:12&before=order:32&reverse&values&limit=2&where=total%3E20&where=status=%22open%22";
    let listed = pages(&http, "GET", query).await;
    assert_eq!((all(&listed, "keys"), &listed[0]["cursor"]), (keys.clone().map(Value::from).to_vec(), &json!("order:28")));
    let entries = all(&listed, "entries");
    assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry["value"].clone())), expected.map(order));
    assert_eq!(entries[0]["etag"], http.get("/doc/order:30").await.etag());

    let line = r#"scan order: --after order:12 --before order:32 --reverse --where total>20 --where status="open""#;
    assert_eq!(run(&cluster, line, 0).await.0, keys.join("\n"));
    assert_eq!(run(&cluster, &format!("{line} --values -l 1"), 0).await.0, format!("order:30\t{}", order(30)));

    let scan = db.scan("order:").after("order:12").reverse().before("order:32").page_size(2);
    let mut scan = scan.filter("total", Comparison::Greater, 20).filter("status", Comparison::Equal, "open").entries::<Value>();
    for (key, number) in keys.iter().zip(expected) {
        let entry = scan.next().await.unwrap().unwrap();
        assert_eq!((&entry.key[..], entry.values), (key.as_bytes(), vec![order(number)]));
    }
    assert_eq!(scan.next().await.unwrap(), None);

    // A value of another type fails only its own call.
    let mut scan = db.scan("order:25").reverse().entries::<Value>();
    assert!(matches!(scan.next().await, Err(henge::Error::Json(_))));
    assert_eq!(scan.next().await.unwrap().unwrap().key, "order:25");

    assert_contains(&http.call("GET /keys?where=a=1&where=status=open", "", 400).await, &["condition 2", "at character 8"]);
    assert_contains(&http.call(&format!("GET /keys?{}", "where=a=1&".repeat(9)), "", 400).await, &["at most 8 conditions"]);
    assert_contains(&run(&cluster, "scan --where status=open", 2).await.1, &["at character 8"]);
    assert!(db.scan("").filter("a", Comparison::Less, true).next().await.is_err());
}

/// Ticket `n` is open if `n` is even. Their keys sort in another order than their times.
async fn put_tickets(db: &Db) {
    for number in 0..12 {
        let status = if number % 2 == 0 { "open" } else { "closed" };
        let mut ticket = json!({"status": status, "created": number, "tags": [format!("tag{}", number % 3)], "age": "31"});
        if number < 4 {
            ticket["owner"] = json!({"name": "ada", "room": number});
        }
        db.put_json(format!("ticket:{number}"), &ticket).await.unwrap();
    }
}

#[tokio::test]
async fn every_client_orders_documents_and_returns_some_of_their_fields() {
    let (cluster, http) = start("ranges-order").await;
    let db = connect(&cluster).await;
    put_tickets(&db).await;
    let keys = [10, 8, 6, 4, 2, 0].map(|number| format!("ticket:{number}"));

    let query = "/keys?prefix=ticket:&where=status+in+%5B%22open%22,%22held%22%5D&order=created&reverse&limit=4";
    assert_eq!(all(&pages(&http, "GET", query).await, "keys"), keys.clone().map(Value::from));
    let entries = all(&pages(&http, "GET", &format!("{query}&fields=created,owner.room")).await, "entries");
    assert_eq!(
        [&entries[0]["value"], &entries[4]["value"]],
        [&json!({"created": 10}), &json!({"created": 2, "owner": {"room": 2}})]
    );

    let line = r#"scan ticket: --where status="open" --order created --reverse"#;
    assert_eq!(run(&cluster, line, 0).await.0, keys.join("\n"));
    assert_eq!(run(&cluster, &format!("{line} --fields created -l 1"), 0).await.0, "ticket:10\t{\"created\":10}");

    let newest = || db.scan("ticket:").filter("status", Comparison::In, ["open", "held"]).order_by("created").reverse();
    let mut scan = newest().fields(["created"]).entries::<Value>();
    assert_eq!(scan.next().await.unwrap().unwrap().values, [json!({"created": 10})]);
    assert_eq!(newest().before(scan.cursor()).next().await.unwrap().unwrap(), keys[1]);

    for query in ["order=created&after=held", "order=a..b", "fields=", "count&order=created", "count&limit=1", "counted=1"] {
        http.call(&format!("GET /keys?{query}"), "", 400).await;
    }
}

#[tokio::test]
async fn every_client_counts_documents_and_learns_why_none_can_match() {
    let (cluster, http) = start("ranges-count").await;
    let db = connect(&cluster).await;
    put_tickets(&db).await;

    let count = async |query: &str| http.get(&format!("/keys?prefix=ticket:&count&{query}")).await.ok().json();
    assert_eq!(count("where=tags+has+%22tag0%22&where=owner+missing").await, json!({"count": 2, "index": "ready"}));
    assert_eq!(count("after=ticket:7&counted=100").await, json!({"count": 102}));
    assert_eq!(run(&cluster, "scan ticket: --count", 0).await, ("12".into(), String::new()));
    assert_eq!(run(&cluster, "scan ticket: --count --json --where created>99", 0).await, (r#"{"count":0}"#.into(), String::new()));
    let mut scan = db.scan("ticket:").filter("tags", Comparison::Has, "tag0").exists("owner").missing("closed");
    assert_eq!(scan.count().await.unwrap(), 2);

    let page = http.get("/keys?where=age%3E30").await.ok().json();
    assert_contains(page["note"].as_str().unwrap(), &["(12)", "a number at age", "--parse"]);
    assert_contains(count("where=Status=%22open%22").await["note"].as_str().unwrap(), &["some have status"]);
    assert_contains(&run(&cluster, r#"scan --where tags="tag0""#, 0).await.1, &["nothing matches", "`has`"]);
    let mut scan = db.scan("ticket:").order_by("owner");
    assert_eq!(scan.next().await.unwrap(), None);
    assert_contains(&scan.note().unwrap(), &["an object"]);
}

#[tokio::test]
async fn a_page_of_large_values_ends_early_and_loses_none() {
    let (_cluster, http) = start("ranges-large").await;
    for number in 0..10 {
        http.put(&format!("/kv/large{number}"), &"x".repeat(400_000)).await.assert_status(201, "");
    }

    let listed = pages(&http, "GET", "/keys?values").await;
    assert_eq!(all(&listed, "keys"), Vec::from_iter((0..10).map(|number| json!(format!("large{number}")))));
    assert!(listed.iter().all(|page| page["entries"].as_array().unwrap().len() <= 3));
}

#[tokio::test]
async fn a_delete_passes_over_a_bucket_without_listing_it() {
    let (cluster, http) = start("ranges-pass").await;
    let db = connect(&cluster).await;
    let objects = Vec::from_iter((1..=9).map(|number| format!("files/a{number}")));
    for key in objects.iter().map(String::as_str).chain([".buckets/files", "files0"]) {
        db.put(key, "value").await.unwrap();
    }

    // In the first case, the end of the bucket lies behind the whole prefix.
    for (prefix, deleted) in [("files/a", 0), ("files", 1)] {
        let pages = pages(&http, "DELETE", &format!("/keys?prefix={prefix}&limit=2")).await;
        let counts = Vec::from_iter(pages.iter().map(|page| json!([page["deleted"], page["skipped"]])));
        assert_eq!(counts, [json!([0, 2]), json!([deleted, 0])], "{prefix}");
        assert!(pages[0]["cursor"].is_string());
    }
    assert_eq!(run(&cluster, "scan files", 0).await.0, objects.join("\n"));
}

#[tokio::test]
async fn a_delete_of_many_keys_spares_buckets_and_other_databases() {
    let (cluster, http) = start("ranges-delete").await;
    let db = connect(&cluster).await;
    let kept = [".buckets/acme-files", "acme-files/1", "acmf"];
    let fill = async || {
        for key in kept.into_iter().chain(["acme", "acme/1", "acme/2"]) {
            db.put(key, "value").await.unwrap();
        }
    };
    let assert_only_kept = async || assert_eq!(run(&cluster, "scan", 0).await.0, kept.join("\n"));
    run(&cluster, "put acme/1 value --db 1", 0).await;

    fill().await;
    assert_contains(&run(&cluster, "del --prefix acme", 2).await.1, &["This deletes 3 keys", "not those of S3", "--yes"]);
    assert_contains(&run(&cluster, "del acme*", 2).await.1, &["--prefix"]);
    assert_eq!(run(&cluster, "del --prefix acme --yes --json", 0).await.0, r#"{"deleted":3,"prefix":"acme","skipped":1}"#);
    assert_only_kept().await;

    fill().await;
    let deleted = db.delete_prefix("acme").await.unwrap();
    assert_eq!((deleted.deleted, deleted.skipped), (3, 1));
    assert_only_kept().await;

    fill().await;
    let counts = pages(&http, "DELETE", "/keys?prefix=acme&limit=2").await;
    assert_eq!(["deleted", "skipped"].map(|name| counts.iter().map(|page| page[name].as_u64().unwrap()).sum::<u64>()), [3, 1]);
    assert_only_kept().await;

    fill().await;
    let entries = ["acme", "acme-files/1", ".buckets/acme-files", "acme/1", "acme/2"].map(|key| json!({"key": key}));
    let results = call(&http, "POST /batch/delete", json!({"entries": entries}), 200).await;
    assert_eq!(Vec::from_iter(all(&[results], "results").iter().map(|result| result["status"].clone())), [204, 409, 409, 204, 204]);

    // An empty prefix is usually a mistake.
    assert!(db.delete_prefix("").await.is_err());
    run(&cluster, "del --yes --prefix=", 2).await;
    for query in ["", "prefix=", "prefix=a&all", "prefix=a&where=n=1"] {
        http.call(&format!("DELETE /keys?{query}"), "", 400).await;
    }
    assert_only_kept().await;

    assert_eq!(pages(&http, "DELETE", "/keys?all").await[0]["deleted"], 1);
    assert_eq!(run(&cluster, "del --all --yes --db 1", 0).await.0, "deleted 1 key in database 1");
}

#[tokio::test]
async fn http_increments_changes_sets_and_returns_whole_siblings() {
    let (_cluster, http) = start("ranges-updates").await;
    call(&http, "PUT /doc/page", json!({"stats": {"likes": 10}}), 201).await;
    for (path, body) in [
        ("/stats/likes", json!({"increment": 5})),
        ("?path=stats.views", json!({"increment": 2})),
        ("/stats?path=views", json!({"increment": -1})),
        ("/tags", json!({"add": ["a", "b"]})),
        ("/tags", json!({"add": ["c"], "remove": ["a"]})),
    ] {
        call(&http, &format!("POST /doc/page{path}"), body, 204).await;
    }
    for invalid in [json!({}), json!({"increment": 1.5}), json!({"increment": 1, "add": []}), json!({"add": [1]})] {
        call(&http, "POST /doc/page/other", invalid, 400).await;
    }
    assert_eq!(http.get("/doc/page").await.json(), json!({"stats": {"likes": 15, "views": 1}, "tags": ["b", "c"]}));

    let empty = http.get("/doc/cart?siblings").await.ok().json();
    assert_eq!(empty["values"], json!([]));
    for body in [r#"{"item":"milk"}"#, r#"{"item":"tea","note":1}"#] {
        let headers = [JSON, ("Henge-Context", empty["context"].as_str().unwrap())];
        http.request("PUT", "/doc/cart", &headers, Some(body.as_bytes())).await.assert_status(201, "");
    }
    let mut values = all(&[http.get("/doc/cart?siblings").await.ok().json()], "values");
    values.sort_by_key(Value::to_string);
    assert_eq!(values, [json!({"item": "milk"}), json!({"item": "tea", "note": 1})]);
    assert_eq!(http.get("/keys?where=item=%22tea%22").await.json()["keys"], json!(["cart"]));
}

#[tokio::test]
async fn an_http_transaction_applies_all_of_its_operations_or_none() {
    let (_cluster, http) = start("ranges-transact").await;
    let transact = async |operations: Value, status| call(&http, "POST /transact", json!({"operations": operations}), status).await;
    let opening = json!([
        {"key": "{a}count", "increment": 1},
        {"key": "{a}user", "if_absent": true, "json": {"name": "Ada"}},
        {"key": "{a}user", "path": "visits", "increment": 2},
        {"key": "{a}count", "increment": 4},
    ]);
    let opened = transact(opening.clone(), 200).await;
    assert_eq!([0, 2, 3].map(|index| opened["results"][index]["sum"].as_i64()), [1, 2, 5].map(Some));
    assert_eq!(transact(opening, 412).await["operation"], 1);
    assert_eq!(http.get("/doc/%7Ba%7Duser").await.json(), json!({"name": "Ada", "visits": 2}));
    assert_eq!(http.get("/doc/%7Ba%7Dcount").await.json(), 5);

    for (path, detail) in [("name", "`name`, which is not a 64-bit integer"), ("name.length.max", "`name` is not an object")] {
        let refusal = transact(json!([{"key": "{a}user", "path": path, "increment": 1}]), 400).await;
        assert_contains(&refusal.to_string(), &[detail]);
    }
    transact(json!([{"key": "{a}bytes", "text": "x"}, {"key": "{a}bytes", "path": "n", "increment": 1}]), 400).await;

    let etag = &call(&http, "POST /batch/get", json!({"keys": ["{a}user"]}), 200).await["results"][0]["etag"];
    let closing = json!([{"key": "{a}count", "delete": true}, {"key": "{a}user", "if_match": etag, "merge": {"visits": null}}]);
    transact(closing.clone(), 200).await;
    transact(closing, 412).await;
    assert_eq!(all(&pages(&http, "GET", "/keys?values").await, "entries")[0]["value"], json!({"name": "Ada"}));

    transact(json!([{"key": "one", "json": 1}, {"key": "other", "json": 1}]), 400).await;
    transact(json!([{"key": "one", "json": 1, "delete": true}]), 400).await;
    transact(Value::from(vec![json!({"key": "one", "json": 1}); 257]), 413).await;
    http.get("/doc/one").await.assert_status(404, "not-found");
}
