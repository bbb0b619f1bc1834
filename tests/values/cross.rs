//! Every way to write a value meets every way to change it.

use super::changes::{Change, Failure};
use super::sources::Source;
use super::{Store, describe};
use crate::harness::sized;

const NUMBER: &str = "json 10";
const DIGITS: &str = "bytes 10";
const TYPED_DIGITS: &str = "text/plain 10";
const COUNTER: &str = "counter 10";
const DECIMAL: &str = "json 10.5";
const STRING: &str = r#"json "v10""#;
const BYTES: &str = "bytes v10";
const DOCUMENT: &str = r#"json {"n":10,"name":"ada"}"#;
const HASH: &str = r#"json {"n":"10","name":"ada"}"#;
const SET: &str = "set m10";

const SOURCES: [(Source, &[&str]); 7] = [
    (Source::Cli, &[NUMBER, DIGITS, COUNTER, DECIMAL, STRING, DOCUMENT]),
    (Source::Rust, &[NUMBER, DIGITS, COUNTER, DOCUMENT, SET]),
    (Source::Http, &[NUMBER, TYPED_DIGITS, BYTES, DOCUMENT]),
    (Source::JsonLines, &[NUMBER, STRING, DOCUMENT]),
    (Source::Csv, &[HASH]),
    (Source::Restore, &[NUMBER, DIGITS, COUNTER, DOCUMENT, SET]),
    (Source::Redis, &[DIGITS, COUNTER, BYTES, HASH, SET]),
];

/// Values before and after a change. Any other value is of the wrong type, and must be refused.
type Results = &'static [(&'static str, &'static str)];

const ADDED: Results = &[(NUMBER, "json 15"), (DIGITS, "bytes 15"), (TYPED_DIGITS, "text/plain 15"), (COUNTER, "counter 15")];
const ADDED_TO_FIELD: Results = &[(DOCUMENT, r#"json {"n":15,"name":"ada"}"#), (HASH, r#"json {"n":"15","name":"ada"}"#)];
const ADDED_TO_SET: Results = &[(SET, "set m10,new")];

const PATCHED: Results = &[(DOCUMENT, r#"json {"n":10,"name":"eve"}"#), (HASH, r#"json {"n":"10","name":"eve"}"#)];
/// By RFC 7396, a patch replaces what is not an object.
const ONLY_PATCH: &str = r#"json {"name":"eve"}"#;
const PATCHED_SCALARS: Results = &[(NUMBER, ONLY_PATCH), (COUNTER, ONLY_PATCH), (DECIMAL, ONLY_PATCH), (STRING, ONLY_PATCH)];
const PATCHED_BYTES: Results = &[(DIGITS, ONLY_PATCH), (TYPED_DIGITS, ONLY_PATCH), (BYTES, ONLY_PATCH)];

const UNCHANGED: Results = &[
    (NUMBER, NUMBER),
    (DIGITS, DIGITS),
    (TYPED_DIGITS, TYPED_DIGITS),
    (COUNTER, COUNTER),
    (DECIMAL, DECIMAL),
    (STRING, STRING),
    (BYTES, BYTES),
    (DOCUMENT, DOCUMENT),
    (HASH, HASH),
    (SET, SET),
];

/// Each read-modify-write replaces 10 by 20.
const REWRITTEN: Results = &[
    (NUMBER, "json 20"),
    (DIGITS, "bytes 20"),
    (DECIMAL, "json 20.5"),
    (STRING, r#"json "v20""#),
    (BYTES, "bytes v20"),
    (DOCUMENT, r#"json {"n":20,"name":"ada"}"#),
    (HASH, r#"json {"n":"20","name":"ada"}"#),
];
const REWRITTEN_WITH_TYPE: Results = &[(TYPED_DIGITS, "text/plain 20")];
const REWRITTEN_WITHOUT_TYPE: Results = &[(TYPED_DIGITS, "bytes 20")];
/// A put stores what its client has read, which is plain JSON.
const REWRITTEN_AS_JSON: Results = &[(COUNTER, "json 20"), (SET, r#"json ["m20"]"#)];
/// GET shows any document as its JSON text.
const REWRITTEN_BY_REDIS: Results = &[
    (NUMBER, "bytes 20"),
    (DIGITS, "bytes 20"),
    (TYPED_DIGITS, "bytes 20"),
    (COUNTER, "bytes 20"),
    (DECIMAL, "bytes 20.5"),
    (STRING, r#"bytes "v20""#),
    (BYTES, "bytes v20"),
    (DOCUMENT, r#"bytes {"n":20,"name":"ada"}"#),
    (HASH, r#"bytes {"n":"20","name":"ada"}"#),
];

/// The effect of a change on the expiry of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ttl {
    Kept,
    /// It becomes two hours.
    Set,
    /// The written values never expire.
    Cleared,
}

const CHANGES: [(Change, Ttl, &[Results]); 28] = [
    (Change::CliIncrement, Ttl::Kept, &[ADDED]),
    (Change::RustIncrement, Ttl::Kept, &[ADDED]),
    (Change::RustIncrementWithTtl, Ttl::Set, &[ADDED]),
    (Change::RustTransactionAdd, Ttl::Kept, &[ADDED]),
    (Change::Redis("INCRBY # 5"), Ttl::Kept, &[ADDED]),
    (Change::CliFieldIncrement, Ttl::Kept, &[ADDED_TO_FIELD]),
    (Change::RustFieldIncrement, Ttl::Kept, &[ADDED_TO_FIELD]),
    (Change::Redis("HINCRBY # n 5"), Ttl::Kept, &[ADDED_TO_FIELD]),
    (Change::CliPatch, Ttl::Kept, &[PATCHED, PATCHED_SCALARS]),
    (Change::RustPatch, Ttl::Cleared, &[PATCHED, PATCHED_SCALARS, PATCHED_BYTES]),
    (Change::RustTransactionMerge, Ttl::Kept, &[PATCHED, PATCHED_SCALARS, PATCHED_BYTES]),
    (Change::Http("PATCH /doc/#?ttl=keep", r#"{"name":"eve"}"#), Ttl::Kept, &[PATCHED, PATCHED_SCALARS, PATCHED_BYTES]),
    (Change::Http("PATCH /doc/#?expire=7200", r#"{"name":"eve"}"#), Ttl::Set, &[PATCHED]),
    (Change::Redis("HSET # name eve"), Ttl::Kept, &[PATCHED]),
    (Change::RustAddMember, Ttl::Cleared, &[ADDED_TO_SET]),
    (Change::RustTransactionAddMember, Ttl::Kept, &[ADDED_TO_SET]),
    (Change::Redis("SADD # new"), Ttl::Kept, &[ADDED_TO_SET]),
    (Change::CliExpire, Ttl::Set, &[UNCHANGED]),
    (Change::RustTransactionExpire, Ttl::Set, &[UNCHANGED]),
    (Change::Http("PATCH /kv/#?expire=7200", ""), Ttl::Set, &[UNCHANGED]),
    (Change::Http("PATCH /doc/#?expire=never", "{}"), Ttl::Cleared, &[UNCHANGED]),
    (Change::Redis("EXPIRE # 7200"), Ttl::Set, &[UNCHANGED]),
    (Change::CliUpdate, Ttl::Kept, &[REWRITTEN, REWRITTEN_WITH_TYPE]),
    (Change::RustSwap, Ttl::Kept, &[REWRITTEN, REWRITTEN_WITH_TYPE]),
    (Change::RustUpdate, Ttl::Cleared, &[REWRITTEN, REWRITTEN_WITHOUT_TYPE, REWRITTEN_AS_JSON]),
    (Change::HttpPutWithContext, Ttl::Kept, &[REWRITTEN, REWRITTEN_WITH_TYPE, REWRITTEN_AS_JSON]),
    (Change::HttpPutIfMatch, Ttl::Kept, &[REWRITTEN, REWRITTEN_WITH_TYPE, REWRITTEN_AS_JSON]),
    (Change::RedisWatch, Ttl::Kept, &[REWRITTEN_BY_REDIS]),
];

const HOUR: i64 = 3_600;

#[tokio::test]
async fn every_way_to_write_a_value_meets_every_way_to_change_it() {
    let mut store = Store::start("values-cross").await;
    let mut failures = Vec::new();

    for (source, values) in SOURCES {
        for (row, before) in values.iter().enumerate() {
            // The small run gives every other cell an expiry, in the pattern of a chessboard.
            for round in 0..sized(1, 2) {
                let prefix = format!("{source:?}-{row}-{round}-");
                let keys = Vec::from_iter((0..CHANGES.len()).map(|column| format!("{prefix}{column}")));
                source.write(&mut store, &prefix, &keys, before).await;

                for (column, (key, (change, ttl, results))) in keys.iter().zip(CHANGES).enumerate() {
                    let after = results.concat().into_iter().find(|(value, _)| value == before).map(|(_, after)| after);
                    let cell = Cell { before, change, after, ttl, expires: (row + column + round) % 2 == 0 };
                    if let Err(failure) = cell.check(&mut store, key).await {
                        failures.push(format!("{before} from {source:?}, then {change:?}: {failure}"));
                    }
                }
            }
        }
    }

    assert!(failures.is_empty(), "{} cells are wrong:\n{}", failures.len(), failures.join("\n"));
    store.cluster.check_events();
}

/// One value and one change.
struct Cell {
    before: &'static str,
    change: Change,
    /// `None` if the change must be refused.
    after: Option<&'static str>,
    ttl: Ttl,
    /// Whether the key starts with a TTL of an hour.
    expires: bool,
}

impl Cell {
    async fn check(&self, store: &mut Store, key: &str) -> Result<(), String> {
        if self.expires {
            assert_eq!(store.redis.call(&format!("EXPIRE {key} {HOUR}")).await, ":1");
        }
        let before = store.read(key).await;
        assert_eq!(describe(&before), self.before, "{key}");

        let result = self.change.apply(store, key, self.before).await;
        let after = store.read(key).await;
        match (self.after, &result) {
            (Some(expected), Ok(())) if describe(&after) == expected => {}
            (None, Err(Failure { is_refusal: true, .. })) if after.dots == before.dots => {}
            (expected, _) => {
                let outcome = result.as_ref().map_or_else(|failure| failure.message.trim_end(), |()| "success");
                return Err(format!("expected {expected:?}, but got {} after {outcome}", describe(&after)));
            }
        }

        let expected = match if result.is_ok() { self.ttl } else { Ttl::Kept } {
            Ttl::Kept if self.expires => 1..=HOUR,
            Ttl::Kept | Ttl::Cleared => -1..=-1,
            Ttl::Set => HOUR + 1..=2 * HOUR + 1,
        };
        let ttl = store.ttl(key).await;
        if expected.contains(&ttl) { Ok(()) } else { Err(format!("the TTL is {ttl}, and not in {expected:?}")) }
    }
}
