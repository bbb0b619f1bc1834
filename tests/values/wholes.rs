//! Documents that are put whole and concurrently.

use super::Store;
use crate::harness::http::JSON;
use serde_json::{Value as Json, json};

impl Store {
    /// Sends each `METHOD /path` with its body and the same context, that of a read before the first.
    async fn race(&self, read: &str, writes: &[(&str, &str, &Json)]) {
        let read = self.http.get(read).await.ok();
        for (method, path, body) in writes {
            let headers = [JSON, ("Henge-Context", read.context())];
            self.http.request(method, path, &headers, Some(body.to_string().as_bytes())).await.ok();
        }
    }

    /// Asserts that a key has these siblings at one path, in any order, and no others. Returns the rest of its document.
    async fn assert_siblings(&self, key: &str, path: &str, expected: [&Json; 2]) -> Json {
        let body = self.http.get(&format!("/doc/{key}?r=all")).await.assert_status(300, "").json();
        let [first, second] = expected;
        let orders = [[first, second], [second, first]].map(|values| json!([{"path": path, "values": values}]));
        assert!(orders.contains(&body["conflicts"]), "{body}");
        body["value"].clone()
    }

    /// Gives the key `order` two siblings, of which the second is later. One also drops a field that the other keeps.
    async fn disputed_order(&self) -> [Json; 2] {
        let paid = json!({"id": 1, "paid": true});
        let cancelled = json!({"id": 1, "admin": true, "cancelled": true});
        self.http.call("PUT /doc/order", r#"{"id":1,"admin":true}"#, 201).await;
        self.race("/doc/order", &[("PUT", "/doc/order", &cancelled), ("PUT", "/kv/order", &paid)]).await;
        [cancelled, paid]
    }
}

#[tokio::test]
async fn whole_puts_with_one_context_are_siblings_as_they_were_written() {
    let mut store = Store::start("values-wholes").await;
    let [earlier, later] = store.disputed_order().await;
    store.assert_siblings("order", "", [&earlier, &later]).await;

    let siblings = store.db.get_json::<Json>("order").siblings().await.unwrap();
    assert!(siblings.values.len() == 2 && siblings.values.contains(&earlier) && siblings.values.contains(&later));

    // A reader that takes one value gets the later document, and nothing of the other.
    assert_eq!(store.http.get("/doc/order?lww").await.ok().json(), later);
    store.http.get("/doc/order/cancelled?lww").await.assert_status(404, "not-found");
    assert_eq!(store.run(&["get", "order", "--lww"]).await.parse::<Json>().unwrap(), later);
    assert_eq!(store.redis.call("GET order").await, later.to_string());
    assert_eq!(store.redis.call("HMGET order paid cancelled admin").await, "[true nil nil]");
    let export = store.cli(&["export"]).await;
    assert_eq!((export.code, &export.stdout.parse::<Json>().unwrap()["value"]), (Some(5), &later));

    store.db.put_json("order", &earlier).context(&siblings.context).await.unwrap();
    assert_eq!(store.http.get("/doc/order").await.assert_status(200, "").json(), earlier);
    store.cluster.check_events();
}

#[tokio::test]
async fn whole_puts_of_a_subtree_are_siblings_and_patches_of_it_merge() {
    let mut store = Store::start("values-whole-subtrees").await;
    let (rome, oslo) = (json!({"city": "Rome", "floor": 2}), json!({"city": "Oslo", "box": 7}));
    let (floor, post_box) = (json!({"floor": 2}), json!({"box": 7}));
    for key in ["put", "patched"] {
        store.http.call(&format!("PUT /doc/{key}"), r#"{"name":"ada","home":{"city":"London"}}"#, 201).await;
    }

    store.race("/doc/put", &[("PUT", "/doc/put/home", &rome), ("PUT", "/doc/put/home", &oslo)]).await;
    assert_eq!(store.assert_siblings("put", "home", [&rome, &oslo]).await, json!({"name": "ada"}));
    store.http.get("/doc/put/home").await.assert_status(300, "");
    assert_eq!(store.http.get("/doc/put/name").await.assert_status(200, "").json(), "ada");
    for (conditions, keys) in [("where=home.floor=2", json!(["put"])), ("where=home.floor=2&where=home.box=7", json!([]))] {
        assert_eq!(store.http.get(&format!("/keys?{conditions}")).await.ok().json()["keys"], keys);
    }
    assert_eq!(store.redis.call("GET put").await, json!({"home": oslo, "name": "ada"}).to_string());

    store.race("/doc/patched", &[("PATCH", "/doc/patched/home", &floor), ("PATCH", "/doc/patched/home", &post_box)]).await;
    let merged = json!({"city": "London", "floor": 2, "box": 7});
    assert_eq!(store.http.get("/doc/patched/home").await.assert_status(200, "").json(), merged);
    store.cluster.check_events();
}

#[tokio::test]
async fn a_patch_shows_in_both_siblings_and_a_restore_keeps_them_apart() {
    let store = Store::start("values-whole-restore").await;
    let [mut earlier, mut later] = store.disputed_order().await;

    store.http.call("PATCH /doc/order", r#"{"note":"call first"}"#, 204).await;
    earlier["note"] = "call first".into();
    later["note"] = "call first".into();
    store.assert_siblings("order", "", [&earlier, &later]).await;

    let file = store.cluster.folder.path().join("backup").display().to_string();
    store.run(&["backup", &file]).await;
    store.run(&["del", "order"]).await;
    store.http.get("/doc/order").await.assert_status(404, "not-found");

    // The second restore must recognize the key as the one in the backup.
    for _ in 0..2 {
        store.run(&["restore", &file]).await;
        store.assert_siblings("order", "", [&earlier, &later]).await;
        assert_eq!(store.http.get("/doc/order?lww").await.ok().json(), later);
    }
    store.cluster.check_events();
}

#[tokio::test]
async fn a_field_that_only_one_sibling_has_is_neither_read_nor_edited_as_undisputed() {
    let store = Store::start("values-whole-fields").await;
    // Larger documents are stored as collections, of which a read asks only for its part.
    for (key, at, padding) in [("small", "", 0), ("large", "", 300), ("nested", "/order", 0), ("nested-large", "/order", 300)] {
        let mut open = json!({"id": 1, "items": [1, 2], "tags": [{"new": true}], "total": 9});
        let mut cancelled = json!({"id": 1, "cancelled": true, "tags": [{}]});
        for document in [&mut open, &mut cancelled] {
            (0..padding).for_each(|field| document[format!("field{field}")] = field.into());
        }
        let path = format!("/doc/{key}{at}");
        store.http.call(&format!("PUT {path}"), "{}", 201).await;
        store.race(&path, &[("PUT", &format!("{path}?w=all"), &open), ("PUT", &format!("{path}?w=all"), &cancelled)]).await;

        for field in ["cancelled", "items", "items/0", "tags/0/new"] {
            // The write makes the key a collection again, after it was read whole.
            store.http.send_json("PATCH", &format!("{path}?w=all"), r#"{"id":1}"#).await.ok();
            store.http.get(&format!("{path}/{field}")).await.assert_status(300, "");
        }
        assert_eq!(store.http.get(&format!("{path}/id")).await.assert_status(200, "").json(), 1);
        store.http.get(&format!("{path}/total?lww")).await.assert_status(404, "");
        store.http.call(&format!("PUT {path}/items/0"), "7", 409).await;
        store.http.call(&format!("POST {path}/total"), r#"{"increment":1}"#, 409).await;
        store.assert_siblings(key, at.trim_start_matches('/'), [&open, &cancelled]).await;

        // A write of the field gives it to both.
        store.http.send_json("PUT", &format!("{path}/total"), "10").await.ok();
        assert_eq!(store.http.get(&format!("{path}/total")).await.assert_status(200, "").json(), 10);
    }

    store.http.call("PUT /doc/mixed", "{}", 201).await;
    store.race("/doc/mixed", &[("PUT", "/doc/mixed?w=all", &json!({"a": 1})), ("PUT", "/doc/mixed?w=all", &json!(5))]).await;
    store.http.get("/doc/mixed/a").await.assert_status(300, "");
    store.http.get("/doc/mixed/a?lww").await.assert_status(404, "");
    store.cluster.check_events();
}
